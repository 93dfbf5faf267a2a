"""The options --at and --revision: the revision of a time, and the time of a revision."""

from typing import Final, NamedTuple

from raftctl.cli.command import Opt
from raftctl.cli.context import CommandContext
from raftctl.log.reach import Past
from raftctl.log.source import PART_ENTRIES, LogSource
from raftctl.offline.log_entries import stamp, timestamp
from raftctl.output.text import shown_time
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import NotFound, UsageError
from raftnode.config.values import rfc3339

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
    for index in range(revision, source.first_index - 1, -1):
        if (view := next(source.read(index, index))).entry.is_command:
            return Moment(revision, timestamp(stamp(view).time_ms))
    return Moment(revision, dict(source.snapshots()).get(revision))


def revision_at(ctx: CommandContext, past: Past, time: float) -> int:
    """Return the last entry that was written up to a time. Raises CommandError, also if that is ambiguous.

    It reads the whole log, because a clock that went backwards may have shown this time more than once.
    """
    source, limit_ms, progress = past.source, round(time * 1000), ctx.progress()
    what = f"the state of {shown_time(rfc3339(time))}"
    last_before = past.oldest if past.bases[past.oldest] <= rfc3339(time) else -1
    first_after = last_untimed = 0
    for view in source.read(max(source.first_index, past.oldest), source.committed_to):
        index, time_ms = view.entry.index, stamp(view).time_ms
        if time_ms > limit_ms:
            first_after = first_after or index
        elif time_ms:
            last_before = index
        elif view.entry.is_command and not first_after:
            last_untimed = index
        if not index % PART_ENTRIES:
            progress(f"looking for the time: entry {index} of {source.committed_to}")
    if last_before < 0 or 0 < first_after == last_before:
        raise past.gone(what)
    if 0 < first_after < last_before:
        raise _ambiguous(what, "the leaders' clocks went backwards", first_after - 1, last_before)
    if last_untimed > last_before:
        raise _ambiguous(what, "a leader before 0.5.0 recorded no times", last_before, last_untimed)
    if not last_before:
        why = f"the first write is {moment_of(source, first_after)}" if first_after else "nothing was written yet"
        raise NotFound(f"{what} is empty", why, "use a later time")
    return last_before


def _ambiguous(what: str, why: str, first: int, last: int) -> UsageError:
    return UsageError(
        f"{what} is ambiguous",
        f"{why}, so it lies between the revisions {first} and {last}",
        advise("choose one with --revision; see them", "log range", first + 1, last),
        code="E_AMBIGUOUS",
    )
