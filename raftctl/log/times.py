"""Places a time of day in the log, whose order is that of the indexes.

Each leader has its own clock, and a clock may be wrong for a while. So an entry's time proves something only if the
entries around it agree. If the times fall, either the earlier ones were ahead or the later ones are behind, and the log
does not show which. A time in the future was ahead for sure, and counts as unknown.
"""

import math
from collections.abc import Iterable
from enum import Enum
from itertools import chain
from typing import Final, NamedTuple

from raftctl.cli.context import CommandContext
from raftctl.cli.time_range import Range
from raftctl.log.source import LogSource, from_first, pages_backward
from raftctl.offline.log_entries import stamp
from raftctl.output.output import note
from raftnode.config.values import FUTURE_S
from raftnode.wire.client import LogEntryView

SKEW_MS: Final = 1000
"""Times that fall by less are no sign of a wrong clock: the clocks of two leaders differ a little."""

NEIGHBORS: Final = 1000
"""How many more entries the search for a time reads on each side."""


class Doubt(Enum):
    """Why a command may lie on either side of a time."""

    UNTIMED = "a leader before 0.5.0 recorded no times"
    CLOCK = "a clock was wrong, a leader's or this machine's"


class Mark(NamedTuple):
    """What a search needs of an entry. A `time_ms` of None is unknown, and `doubt` says why if it is a command."""

    position: int
    time_ms: float | None
    doubt: Doubt | None = None

    @classmethod
    def of(cls, view: LogEntryView, limit_ms: float, now_ms: float) -> "Mark":
        """Return the mark of an entry for a search of `limit_ms`. Only a limit in the future trusts such times."""
        time_ms = stamp(view).time_ms
        if not time_ms:
            return cls(view.entry.index, None, Doubt.UNTIMED if view.entry.is_command else None)
        return cls(view.entry.index, None if limit_ms <= now_ms + 1000 * FUTURE_S < time_ms else time_ms, Doubt.CLOCK)


class Edge(NamedTuple):
    """How far the entries certainly lie on one side of a time."""

    position: int | None
    """The last such entry in the direction of the search; None: there is none."""
    doubt: Doubt | None
    """Why the next commands may lie on that side too; None: the next time is on the other side."""


def last_up_to(marks: Iterable[Mark], limit_ms: float) -> Edge:
    """Return the last of `marks` that was certainly written up to a time. Stops at the first later time."""
    position, doubt, latest = None, None, -math.inf
    for mark in marks:
        if mark.time_ms is not None and mark.time_ms > limit_ms:
            break
        if mark.time_ms is not None and mark.time_ms > latest - SKEW_MS:
            position, doubt, latest = mark.position, None, max(latest, mark.time_ms)
        else:
            doubt = doubt or mark.doubt
    return Edge(position, doubt)


def first_from(marks_backward: Iterable[Mark], limit_ms: float) -> Edge:
    """Return the first entry that was certainly written at a time or later. The last entry comes first."""
    mirrored = (mark if mark.time_ms is None else mark._replace(time_ms=-mark.time_ms) for mark in marks_backward)
    return last_up_to(mirrored, -limit_ms)


def first_command(source: LogSource, indexes: range) -> LogEntryView | None:
    """Return the first command at these indexes. It is usually the first entry, so each is read alone."""
    views = (next(source.read(index, index)) for index in indexes)
    return next((view for view in views if view.entry.is_command), None)


class Samples:
    """The commands at the bases and at both ends of `first`..`last`. They choose the part in which to search.

    The times of snapshots play no part: they come from the member's clock, and those of entries from the leaders'.
    """

    def __init__(self, source: LogSource, bases: Iterable[int], first: int, last: int) -> None:
        """Read them. Raises CommandError."""
        self._first, self._last = first, last
        inside = [index for index in bases if index <= last]
        self._last_base = max(inside, default=0)
        found = [first_command(source, range(first, last + 1))]
        found += [first_command(source, range(end, first - 1, -1)) for end in sorted({*inside, last})]
        self._views = [view for view in found if view]

    def part_around(self, limit_ms: int, now_ms: int) -> tuple[int, int]:
        """Return the first and the last index of the part in which the times pass this one."""
        marks = [Mark.of(view, limit_ms, now_ms) for view in self._views]
        begin = last_up_to((mark for mark in marks if mark.position <= self._last_base), limit_ms).position
        end = first_from(reversed(marks), limit_ms + 1).position
        # Only its neighbors show that the time of a sample is wrong.
        return max((begin or 0) - NEIGHBORS, self._first), min((end or self._last) + NEIGHBORS, self._last)


def indexes_between(ctx: CommandContext, source: LogSource, first: int, last: int, times: Range) -> tuple[int, int]:
    """Return the part of `first`..`last` from the first to the last entry that may lie within `times`.

    A missing bound leaves that end as it is. Raises CommandError.
    """
    if times.since is None and times.until is None:
        return first, last
    if first < source.first_index:
        # The user has named a discarded entry, and reading it says so.
        return _search(ctx, source, first, last, times)
    begin, end = from_first([source], lambda oldest: _search(ctx, source, max(first, oldest), last, times))
    return (first if times.since is None else begin), end


def _search(ctx: CommandContext, source: LogSource, first: int, last: int, times: Range) -> tuple[int, int]:
    now, doubts, may_be_cut = round(ctx.now * 1000), [], False
    # A bundle lists no snapshots.
    is_long = last - first > NEIGHBORS and ctx.recording is None
    samples = Samples(source, source.bases(), first, last) if is_long else None
    if times.since is not None:
        since = round(times.since * 1000)
        may_be_cut = 1 < first == source.begins_at()
        begin = samples.part_around(since - 1, now)[0] if samples else first
        before = _last_before(source, begin, last, since, now)
        if before.position is None and begin > first:
            # The sample had a wrong time.
            before = _last_before(source, first, last, since, now)
        if before.position is not None:
            first, may_be_cut = before.position + 1, False
        doubts.append(before.doubt)
    if times.until is not None:
        until = round(times.until * 1000)
        end = samples.part_around(until - 1, now)[1] if samples else last
        after = _first_since(source, first, end, until, now)
        if after.position is None and end < last:
            after = _first_since(source, first, last, until, now)
        last = last if after.position is None else after.position - 1
        doubts.append(after.doubt)
    if times.since is not None and (intact := source.intact_from(first, last)) > first:
        first, may_be_cut = intact, True
    if may_be_cut:
        note(f"the log may not reach back that far: it begins at entry {first}")
    if first <= last and (doubt := next(filter(None, doubts), None)):
        note(f"warning: some of these entries may lie outside the period: {doubt.value}")
    return first, last


def _last_before(source: LogSource, first: int, last: int, limit_ms: int, now_ms: int) -> Edge:
    marks = (Mark.of(view, limit_ms, now_ms) for view in source.read(first, last))
    # No entry was written after now.
    return last_up_to(chain(marks, [Mark(max(first - 1, last), now_ms)]), limit_ms - 1)


def _first_since(source: LogSource, first: int, last: int, limit_ms: int, now_ms: int) -> Edge:
    views = (view for page in pages_backward(source, first, last) for view in reversed([*page]))
    return first_from((Mark.of(view, limit_ms, now_ms) for view in views), limit_ms)
