"""Plays stories of the clients. Prints the violations of the contract, and the worst figures on each route."""

import argparse
import logging
import sys
from ast import literal_eval
from collections import Counter, defaultdict
from dataclasses import replace

from tests.simulation.client.contract import LIMITS
from tests.simulation.client.run import Run
from tests.simulation.client.story import Story, random_story


def field(word):
    name, _, text = word.partition("=")
    if name not in Story.__dataclass_fields__:
        raise argparse.ArgumentTypeError(f"a story has no field {name!r}: see story.py")
    return name, text if isinstance(getattr(Story, name), str) else literal_eval(text)


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.client", description=__doc__)
    parser.add_argument("fields", nargs="*", type=field, metavar="FIELD=VALUE", help="such as route=haproxy")
    parser.add_argument("--seed", type=int, help="the first seed; with it, the other fields are random")
    parser.add_argument("--scale", type=int, default=1, help="how many seeds to run")
    parser.add_argument("--trace", action="store_true", help="print each dial, request and answer")
    options = parser.parse_args()
    logging.disable(logging.WARNING)
    worst, failures = defaultdict(Counter), 0
    for number in range(options.scale):
        story = Story(jitter=number) if options.seed is None else random_story(options.seed + number)
        run = Run(replace(story, **dict(options.fields)))
        try:
            run.check()
        except AssertionError as error:
            failures += 1
            print(error, *error.__notes__, sep="\n", file=sys.stderr)
        finally:
            if options.trace:
                print(run.world.trace())
        worst[run.story.route] |= run.contract.figures
    print(f"{'route':12}", *(f"{rule:>8}" for rule in LIMITS))
    for route, figures in sorted(worst.items()):
        print(f"{route:12}", *(f"{figures[rule]:8.2f}" for rule in LIMITS))
    sys.exit(failures > 0)


if __name__ == "__main__":
    main()
