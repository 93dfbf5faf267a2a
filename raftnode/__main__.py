"""Where the raftnode program begins."""

import gc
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
    if sys.platform != "linux":
        _refuse_system()
    if sys.argv[1:2] in (["run"], ["gateway"]):
        # Do this first, because loading everything else takes a while.
        from raftnode.daemon.signals import take_signals

        take_signals()
    # Loading modules creates many objects but no garbage. The default threshold makes the start a tenth longer.
    gc.set_threshold(50_000)
    from raftnode.main import main as start

    start()


def _refuse_system() -> None:
    from raftnode.cli_common.errors import linux_error

    why = "nodes and gateways use /proc and other features of Linux"
    error = linux_error("raftnode", why, "run it on a Linux machine, and operate it from here with raftctl")
    print(*error.lines(), sep="\n", file=sys.stderr)
    sys.exit(error.exit_code)


if __name__ == "__main__":
    main()
