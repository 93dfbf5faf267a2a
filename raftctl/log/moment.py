"""The options --at and --revision: the revision of a time, and the time of a revision."""

import math
from typing import Final, NamedTuple

from raftctl.cli.command import Opt
from raftctl.cli.context import CommandContext
from raftctl.log.reach import Past
from raftctl.log.source import PART_ENTRIES, LogSource
from raftctl.log.times import Doubt, Mark, Samples, first_command, first_from, last_up_to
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
    if view := first_command(source, range(revision, source.first_index - 1, -1)):
        return Moment(revision, timestamp(stamp(view).time_ms))
    return Moment(revision, dict(source.snapshots()).get(revision))


def revision_at(ctx: CommandContext, past: Past, time: float) -> int:
    """Return the last command that was written up to a time. Raises CommandError, also if that is ambiguous."""
    limit_ms, what = round(time * 1000), f"the state of {shown_time(rfc3339(time))}"
    marks = _commands_around(ctx, past, limit_ms)
    before, after = last_up_to(marks, limit_ms), first_from(reversed(marks), limit_ms + 1)
    is_reached = any(mark.time_ms and mark.time_ms <= limit_ms for mark in marks)
    if not (is_reached or past.bases[past.oldest] <= rfc3339(time)) or after.position == past.oldest:
        raise past.gone(what)
    certain = before.position or past.oldest
    possible = max((mark.position for mark in marks if mark.position < (after.position or math.inf)), default=certain)
    if possible > certain:
        raise UsageError(
            f"{what} is ambiguous",
            f"{(before.doubt or Doubt.CLOCK).value}, so it lies between the revisions {certain} and {possible}",
            advise("choose one with --revision; see them", "log range", certain + 1, possible),
            code="E_AMBIGUOUS",
        )
    if not certain:
        first = after.position
        why = f"the first write is {moment_of(past.source, first)}" if first else "nothing was written yet"
        raise NotFound(f"{what} is empty", why, "use a later time")
    return certain


def _commands_around(ctx: CommandContext, past: Past, limit_ms: int) -> list[Mark]:
    """Return the commands around a time."""
    source, progress, now_ms = past.source, ctx.progress(), round(ctx.now * 1000)
    samples = Samples(source, past.bases, max(source.first_index, past.oldest), source.committed_to)
    begin, end = samples.part_around(limit_ms, now_ms)
    marks = []
    for view in source.read(begin, end):
        # A change of members has a time too, but it changes no key.
        if view.entry.is_command:
            marks.append(Mark.of(view, limit_ms, now_ms))
        if not view.entry.index % PART_ENTRIES:
            progress(f"looking for the time: entry {view.entry.index} of {end}")
    return marks
