"""The options --at and --revision: the revision of a time, and the time of a revision."""

from itertools import takewhile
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
from raftnode.wire.client import LogEntryView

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
    if view := _last_command(source, revision):
        return Moment(revision, timestamp(stamp(view).time_ms))
    return Moment(revision, dict(source.snapshots()).get(revision))


def _last_command(source: LogSource, revision: int) -> LogEntryView | None:
    for index in range(revision, source.first_index - 1, -1):
        if (view := next(source.read(index, index))).entry.is_command:
            return view
    return None


def revision_at(ctx: CommandContext, past: Past, time: float) -> int:
    """Return the last command that was written up to a time. Raises CommandError, also if that is ambiguous.

    The times of entries come from the leaders' clocks, and decide. Those of snapshots come from the member's clock, and
    only choose the entries to read. A clock that went backwards may have shown this time more than once. So this reads
    past the last snapshot that is not later, and on to a base where the entries are later.
    """
    source, limit_ms, progress = past.source, round(time * 1000), ctx.progress()
    what = f"the state of {shown_time(rfc3339(time))}"
    fitting = [index for index, taken in past.bases.items() if taken <= rfc3339(time)]
    ends = [index for index in past.bases if index > max(fitting, default=past.oldest)]
    last_before = past.oldest if past.oldest in fitting else -1
    first_after = last_after = last_untimed = 0
    begin = _first_to_read(past, fitting, limit_ms)
    for end in (*ends, source.committed_to):
        for view in source.read(begin, end):
            # A change of members has a time too, but it changes no key.
            index, time_ms = view.entry.index, stamp(view).time_ms if view.entry.is_command else 0
            if time_ms > limit_ms:
                first_after, last_after = first_after or index, index
            elif time_ms:
                last_before = index
            elif view.entry.is_command and not first_after:
                last_untimed = index
            if not index % PART_ENTRIES:
                progress(f"looking for the time: entry {index} of {source.committed_to}")
        if 0 < first_after < end and last_before < last_after:
            break
        begin = end + 1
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


def _first_to_read(past: Past, fitting: list[int], limit_ms: int) -> int:
    """Return a command that is not later than a time, at a base before the first later one; else the oldest entry.

    `fitting` are the bases whose snapshots are not later.
    """
    earlier = list(takewhile(fitting.__contains__, past.bases))
    for base in reversed(earlier[1:]):
        view = _last_command(past.source, base)
        if view and view.entry.index > past.oldest and 0 < stamp(view).time_ms <= limit_ms:
            return view.entry.index
    return max(past.source.first_index, past.oldest)


def _ambiguous(what: str, why: str, first: int, last: int) -> UsageError:
    return UsageError(
        f"{what} is ambiguous",
        f"{why}, so it lies between the revisions {first} and {last}",
        advise("choose one with --revision; see them", "log range", first + 1, last),
        code="E_AMBIGUOUS",
    )
