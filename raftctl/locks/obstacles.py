"""Which errors raftctl lock and raftctl elect wait out, and how they report that."""

import sys
from typing import Final

from raftctl.cli.context import CommandContext
from raftctl.cluster.errors import WHO_IS_UP
from raftctl.local.programs import tell_systemd
from raftctl.locks.terms import Terms
from raftctl.output.text import escape_key
from raftnode.cli_common.errors import CommandError
from raftnode.cli_common.text import printable
from raftnode.client import errors as client
from raftnode.wire.client import ErrorCode
from raftnode.wire.codes import Refusal

OUTAGE_CODES: Final = ("E_UNREACHABLE", "E_NO_LEADER", "E_UNKNOWN")
"""These errors alternate during one outage, so they are reported as one."""


def is_temporary(error: CommandError) -> bool:
    """Return whether this error can pass while the command line, its credentials and all versions stay the same."""
    match error.__cause__:
        case client.NoNodeAnswers(failures=failures) if failures:
            return not all(isinstance(failure, client.UnknownProtocol) for failure in failures.values())
        case client.NotDone() | client.OutcomeUnknown():
            return True
        case client.Refused(code=code, reason_code=refusal):
            return code is ErrorCode.NO_SPACE or refusal == Refusal.UNKNOWN_MEMBER
    return False


def is_restore(error: CommandError) -> bool:
    """Return whether an error says that only a restored cluster answers. A running command never switches to it."""
    cause = error.__cause__
    if not isinstance(cause, client.WrongCluster) or not cause.statuses:
        return False
    return all(status.restored_index and status.cluster_id != cause.expected for status in cause.statuses)


class Obstacles:
    """Reports each reason for waiting once, and reports when the last one is gone.

    systemd always gets the reason. `lock` prints it only on a terminal, because cron mails all output.
    """

    def __init__(self, ctx: CommandContext, terms: Terms) -> None:
        self._ctx = ctx
        self._key = escape_key(terms.key)
        self._prints = terms.is_election or sys.stderr.isatty()
        self._reported: set[str] = set()

    def report(self, error: CommandError) -> None:
        """Report that this host waits because of an error."""
        tell_systemd("READY=1", printable(f"STATUS=waits for {self._key}: {error.what}"))
        kind = "outage" if error.code in OUTAGE_CODES else error.code
        if self._prints and kind not in self._reported:
            # The usual advice for these errors is about repeating the command.
            advice = WHO_IS_UP if error.code in ("E_NO_LEADER", "E_UNKNOWN") else error.next_step
            self._ctx.note(f"waiting for {self._key}: {error.what}  [{error.code}]", f"  {error.why}", "  " + advice)
        self._reported.add(kind)

    def clear(self, state: str) -> None:
        """Report the new state, if an error was reported before."""
        if self._prints and self._reported:
            self._ctx.note(state)
        self._reported.clear()
