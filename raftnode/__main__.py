"""Where the raftnode program begins."""

import sys


def main() -> None:
    """Run raftnode with the process's arguments and exit."""
    try:
        _start()
    except (KeyboardInterrupt, SystemExit) as end:
        from raftnode.cli_common.interrupts import die_by_sigint, is_by_sigint

        if is_by_sigint(end):
            die_by_sigint()
        raise


def _start() -> None:
    if sys.argv[1:2] in (["run"], ["gateway"]):
        # Do this first, because loading everything else takes a while.
        from raftnode.daemon.signals import take_signals

        take_signals()
    from raftnode.main import main as start

    start()


if __name__ == "__main__":
    main()
