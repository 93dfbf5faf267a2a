"""Options that several groups of commands share."""

import sys
from typing import Final

from raftctl.cli.command import Opt
from raftnode.cli_common.errors import UsageError
from raftnode.cli_common.interrupts import Interrupted
from raftnode.cli_common.text import printable

FOLLOW: Final = Opt("-f/--follow", "Keep running, and show new ones as they arrive.")


CHECK: Final = Opt("--check", "Print one line, and use the exit codes of Nagios and Icinga plugins.")


YES: Final = Opt("-y/--yes", "Do not ask for confirmation.")


def require_yes(yes: bool, what: str, what_next: str) -> None:
    """Raise UsageError if a command must ask but there is no terminal: `what` then needs --yes."""
    # sys.stdin is None if the descriptor is closed.
    if not yes and (sys.stdin is None or not sys.stdin.isatty()):
        raise UsageError(what, "standard input is not a terminal", what_next)


def confirm(question: str) -> None:
    """Ask the person at the terminal. Raises UsageError unless the answer is yes, Interrupted."""
    sys.stderr.write(f"{printable(question, keep=chr(10))} [y/N] ")
    sys.stderr.flush()
    answer = ""
    try:
        answer = sys.stdin.readline()
    except KeyboardInterrupt:
        raise Interrupted("interrupted", "nothing was changed", "answer y or n, or pass --yes") from None
    finally:
        if not answer.endswith("\n"):
            sys.stderr.write("\n")
    if answer.strip().lower() not in ("y", "yes"):
        raise UsageError("not confirmed", "nothing was changed", "answer y, or pass --yes")
