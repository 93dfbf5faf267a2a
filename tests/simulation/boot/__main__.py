"""Runs stories of the boot line: many, and prints what has happened in them, or one, and prints its trace."""

import argparse
from collections import Counter

from tests.simulation.boot.world import World


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.boot", description=__doc__)
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--scale", type=int, default=1, help="how many seeds to run")
    options = parser.parse_args()
    happened: Counter[str] = Counter()
    for seed in range(options.seed, options.seed + options.scale):
        world = World(seed)
        try:
            happened += world.run()
        finally:
            if options.scale == 1:
                print("\n".join(world.site.trace))
    for what, count in sorted(happened.items()):
        print(f"{count:8} {what}")


if __name__ == "__main__":
    main()
