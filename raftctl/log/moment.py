"""The options --at and --revision: the revision of a time, and the time of a revision."""

import math
from typing import Final, NamedTuple

from raftctl.cli.context import CommandContext
from raftctl.output.text import shown_time
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import NoLeaderError, NotFound, UsageError
from raftnode.command_line.command import Opt
from raftnode.config.values import rfc3339
lazy from raftctl.log.reach import Past
lazy from raftctl.log.source import LogSource, from_first
lazy from raftctl.log.times import Doubt, Edge, TimeSearch, first_command
lazy from raftctl.offline.log_entries import stamp, timestamp

COMMITTED: Final = "committed"
ALL: Final = "all"
"""The choices of --entries: up to which entry a data directory's log is replayed."""

AT: Final = Opt("--at", "Use the state of this time or age, such as 03:10 or 10m.", "WHEN")


class Moment(NamedTuple):
    """A revision, and its time as RFC 3339 if that is known."""

    revision: int
    ts: str | None = None

    def __str__(self) -> str:
        return f"revision {self.revision} " + (f"of {shown_time(self.ts)}" if self.ts else "(time unknown)")


def require_one(**options: object) -> None:
    """Raise UsageError if several of these options, which each choose a state, have a value."""
    given = [f"--{name}" for name, value in options.items() if value is not None]
    if len(given) > 1:
        what = f"{given[0]} and {given[1]} cannot be used together"
        raise UsageError(what, "each of them chooses a revision", "use only one of them")


def moment_of(source: LogSource, revision: int) -> Moment:
    """Return a revision with the time of its last command, or of its snapshot. Raises CommandError."""
    if view := first_command(source, range(revision, source.first_index - 1, -1)):
        return Moment(revision, timestamp(stamp(view).time_ms))
    return Moment(revision, dict(source.snapshots()).get(revision))


def revision_at(ctx: CommandContext, past: Past, time: float) -> int:
    """Return the last command that was written up to a time. Raises CommandError, also if that is ambiguous."""
    source, limit_ms, what = past.source, round(time * 1000), f"the state of {shown_time(rfc3339(time))}"

    def edges(first: int) -> tuple[int, Edge, Edge]:
        search = TimeSearch(ctx, source, first, source.committed_to)
        return first, search.last_up_to(limit_ms), search.first_from(limit_ms + 1)

    first, before, after = from_first([source], edges)
    if after.position is None and past.may_lack_writes:
        raise NoLeaderError(
            f"{what} is not known",
            f"no leader answers, and writes after revision {source.committed_to} may have been acknowledged by then",
            "use the newest known state: " + ctx.command_line(at=None, revision=source.committed_to),
        )
    end = after.position or source.committed_to + 1
    # A snapshot has the time of the member's clock, so it counts only if no entry says more.
    is_after_base = past.bases[past.oldest] <= rfc3339(time) and (before.stop or math.inf) > past.oldest
    known = before.position or (past.oldest if is_after_base else None)
    if end <= past.oldest or (known is None and after.stop is None):
        raise past.gone(what)
    if possible := first_command(source, range(end - 1, max(known or 0, first - 1), -1)):
        low, high = max(known or 0, first - 1), possible.entry.index
        raise UsageError(
            f"{what} is ambiguous",
            f"{(before.doubt or Doubt.CLOCK).value}, so it lies between the revisions {low} and {high}",
            advise("choose one with --revision; see them", "log range", low + 1, high),
            code="E_AMBIGUOUS",
        )
    if known is None:
        raise past.gone(what)
    last = first_command(source, range(known, past.oldest, -1))
    if revision := last.entry.index if last else past.oldest:
        return revision
    earliest = first_command(source, range(end, source.committed_to + 1))
    why = f"the first write is {moment_of(source, earliest.entry.index)}" if earliest else "nothing was written yet"
    raise NotFound(f"{what} is empty", why, "use a later time")
