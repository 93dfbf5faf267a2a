"""The errors of commands. Only this module defines exit codes.

An error has three parts: what happened, why (with the numbers), and what to do next.
"""

import errno
from collections.abc import Sequence
from typing import Final

from raftnode.cli_common.advice import command_lines
from raftnode.cli_common.text import printable
from raftnode.core.errors import permission_denied as permission_denied
from raftnode.core.errors import system_error as system_error

EXIT_OK: Final = 0
EXIT_INTERNAL: Final = 1
EXIT_USAGE: Final = 2
EXIT_FALSE: Final = 3
EXIT_UNREACHABLE: Final = 4
EXIT_NO_LEADER: Final = 5
EXIT_REFUSED: Final = 6
EXIT_UNKNOWN: Final = 7
EXIT_CONFLICT: Final = 8
EXIT_NOT_ALLOWED: Final = 9
EXIT_INTERRUPTED: Final = 130

EXIT_LOCK_LOST: Final = 123
EXIT_LOCK_TAKEN: Final = 124
EXIT_NOT_RUN: Final = 125
EXIT_CANNOT_RUN: Final = 126
EXIT_NO_PROGRAM: Final = 127
"""The exit codes of `raftctl lock` and `elect` beside those of the program that they run. Their manual lists them."""

PLUGIN_OK: Final = 0
PLUGIN_WARNING: Final = 1
PLUGIN_CRITICAL: Final = 2
PLUGIN_UNKNOWN: Final = 3
"""The exit codes of monitoring plugins for Nagios and Icinga. Only commands with --check use them."""

EXIT_STATUS: Final = frozenset({*range(EXIT_OK, EXIT_NOT_ALLOWED + 1), EXIT_INTERRUPTED})
"""The exit codes that raftctl and raftnode share. The reference of each program explains them."""


class CommandError(Exception):
    """A failure that is reported to the user in three parts. `code` is stable text for scripts."""

    exit_code = EXIT_INTERNAL
    code = "E_INTERNAL"

    def __init__(self, what: str, why: str, next_step: str, *, code: str = "") -> None:
        self.what = what
        self.why = why
        self.next_step = next_step
        self.details: Sequence[str] = ()
        """More lines below `why`, such as the end of a log."""
        if code:
            self.code = code
        super().__init__(what)

    def lines(self, *, splits_commands: bool = False) -> list[str]:
        """Return the error as it is printed on standard error. `splits_commands`: each gets its own line."""
        head = f"error: {self.what}  [{self.code}, exit {self.exit_code}]"
        rest = (self.why, *self.details, self.next_step)
        lines = [line for text in rest for line in command_lines(text)] if splits_commands else rest
        return [printable(head), *(f"  {printable(line)}" for line in lines if line)]

    def record(self) -> dict[str, object]:
        """Return the error as the JSON object of `-o json`."""
        return {
            "schema": "raftctl.error/1",
            "code": self.code,
            "exit": self.exit_code,
            "error": self.what,
            "why": "\n".join((self.why, *self.details)),
            "next": self.next_step,
        }


class UsageError(CommandError):
    """The command line or a file that it names is invalid. Nothing was done."""

    exit_code = EXIT_USAGE
    code = "E_USAGE"


class NotFound(CommandError):
    """The requested object does not exist."""

    exit_code = EXIT_FALSE
    code = "E_NOT_FOUND"


class ConditionFalse(CommandError):
    """The requested condition does not hold."""

    exit_code = EXIT_FALSE
    code = "E_CONDITION"


class Unreachable(CommandError):
    """No node answered."""

    exit_code = EXIT_UNREACHABLE
    code = "E_UNREACHABLE"


class NoLeaderError(CommandError):
    """Nodes answered, but there was no leader or no quorum in time. Nothing was done."""

    exit_code = EXIT_NO_LEADER
    code = "E_NO_LEADER"


class RefusedError(CommandError):
    """A safety check forbids the request. Nothing was done."""

    exit_code = EXIT_REFUSED
    code = "E_REFUSED"


class NotCaughtUpError(RefusedError):
    """A learner is too far behind to become a voter. The same command may succeed later."""


class UnknownOutcomeError(CommandError):
    """The time is over: the request may have taken effect, or may still do so."""

    exit_code = EXIT_UNKNOWN
    code = "E_UNKNOWN"


class ConflictError(CommandError):
    """A precondition of the command did not hold. Nothing was done."""

    exit_code = EXIT_CONFLICT
    code = "E_CONFLICT"


class NotAllowedError(CommandError):
    """A node and this program do not trust each other, or the caller lacks a right. Trying again does not help."""

    exit_code = EXIT_NOT_ALLOWED
    code = "E_DENIED"


class OutputFailed(CommandError):
    """Standard output cannot be written."""

    code = "E_OUTPUT"


class InternalError(CommandError):
    """A node, or this program, did something that it must never do."""

    code = "E_INTERNAL"


class LockLostError(CommandError):
    """A program ran under a lock, which was lost. The program was stopped."""

    exit_code = EXIT_LOCK_LOST
    code = "E_LOCK_LOST"


class LockTakenError(CommandError):
    """Another client has the lock. The program was not run."""

    exit_code = EXIT_LOCK_TAKEN
    code = "E_LOCK_TAKEN"


class NotRunError(CommandError):
    """A program was not run because of another error, which gives the code and the text."""

    exit_code = EXIT_NOT_RUN


class CannotRunError(CommandError):
    """A program exists, but the system does not run it."""

    exit_code = EXIT_CANNOT_RUN
    code = "E_CANNOT_RUN"


class NoProgramError(CommandError):
    """There is no such program."""

    exit_code = EXIT_NO_PROGRAM
    code = "E_NO_PROGRAM"


class ExitWith(Exception):
    """Ends a command that has printed everything, with an exit code that is not in EXIT_STATUS."""

    def __init__(self, exit_code: int) -> None:
        self.exit_code = exit_code
        super().__init__(exit_code)


class PluginVerdict(ExitWith):
    """Ends a monitoring plugin that has printed its line."""


_LOCAL: Final = (UsageError, NotFound, ConditionFalse, ConflictError, InternalError)
"""The errors that may concern this machine's files and sockets. Errors from other nodes keep their codes."""

_DENIED: Final = (EXIT_NOT_ALLOWED, "E_PERMISSION")
_FULL: Final = (EXIT_REFUSED, "E_NO_SPACE")
_CAUSES: Final = {errno.EACCES: _DENIED, errno.EPERM: _DENIED, errno.ENOSPC: _FULL, errno.EDQUOT: _FULL}


def settle_code(error: CommandError) -> None:
    """Replace an error's code if the system denied permission or a disk is full: that is neither damage nor misuse.

    Both programs call it before they report an error.
    """
    cause = system_error(error)
    if isinstance(error, _LOCAL) and cause in _CAUSES:
        exit_code, error.code = _CAUSES[cause]
        # After a change, the exit code must not say that nothing was done.
        if error.exit_code != EXIT_UNKNOWN:
            error.exit_code = exit_code


def access_error(error: PermissionError) -> UsageError:
    """Return the error for a file that this user may not access. Raise it from `error`, which decides the exit code."""
    advice = "check its permissions, and those of the directories above it"
    return UsageError(f"cannot access {error.filename}", error.strerror or str(error), advice)


def linux_error(subject: str, why: str, next_step: str) -> UsageError:
    """Return the error for work that this system cannot do, because it is not Linux."""
    next_step += "; see MACOS in raftctl(1)"
    return UsageError(f"{subject} needs Linux", why, next_step, code="E_NEEDS_LINUX")
