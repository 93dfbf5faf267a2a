"""Finds entries by their time.

A clock may be set back, and each leader has its own. So the times in a log are not sorted, and cannot be bisected.
"""

import math
from collections.abc import Iterable
from typing import NamedTuple

from raftctl.cli.context import CommandContext
from raftctl.cli.time_range import Range
from raftctl.log.source import LogSource, pages_backward
from raftctl.offline.log_entries import stamp
from raftctl.output.output import note
from raftnode.wire.client import LogEntryView


class _Mark(NamedTuple):
    """What the search needs of an entry. A `time_ms` of 0 is unknown."""

    position: int
    time_ms: int
    is_command: bool


class _Edge(NamedTuple):
    """The first entry that may lie in a period, in the direction of a search."""

    position: int | None
    """None: no entry may lie in it."""
    has_untimed_command: bool
    """Whether a command is included only because its time is unknown."""
    passed_earlier: bool
    """Whether the search passed an entry from before the period."""


def indexes_between(ctx: CommandContext, source: LogSource, first: int, last: int, times: Range) -> tuple[int, int]:
    """Return the part of `first`..`last` from the first to the last entry that may lie within `times`.

    The entries between these two belong to it, whatever their times say. A missing bound leaves that end as it is.
    Raises CommandError.
    """
    since = -math.inf if times.since is None else round(times.since * 1000)
    until = math.inf if times.until is None else round(times.until * 1000)
    now, begin, is_uncertain = round(ctx.now * 1000), first, False
    if times.since is not None:
        may_be_cut = 1 < first == source.begins_at()
        edge = _find_edge(map(_mark, source.read(first, last)), -math.inf, now, since, until)
        if may_be_cut and not edge.passed_earlier:
            ctx.note(f"the log may not reach back that far: it begins at entry {first}")
        if edge.position is None:
            return max(first, last + 1), last
        begin, is_uncertain = edge.position, edge.has_untimed_command
    if times.until is not None:
        marks = (mark for page in pages_backward(source, first, last) for mark in reversed(list(map(_mark, page))))
        edge = _find_edge(marks, now, -math.inf, since, until)
        last = edge.position or begin - 1
        is_uncertain |= edge.has_untimed_command
    if is_uncertain:
        note("warning: commands without a time may lie outside the period; leaders before 0.5.0 record none")
    return begin, last


def _mark(view: LogEntryView) -> _Mark:
    return _Mark(view.entry.index, stamp(view).time_ms, view.entry.is_command)


def _find_edge(marks: Iterable[_Mark], previous: float, final: float, since: float, until: float) -> _Edge:
    """Return the first of `marks` that may lie in the period. They may run forward or backward.

    Entries without a time lie between the times of their neighbors. `previous` and `final` are the times that stand for
    the missing neighbors of the first and the last mark.
    """

    def overlaps(one: float, other: float) -> bool:
        return min(one, other) < until and max(one, other) >= since

    untimed: int | None = None  # the first entry after the one with the time `previous`, if it has no time
    has_command = passed_earlier = False
    for index, time_ms, is_command in marks:
        if not time_ms:
            untimed, has_command = untimed or index, has_command or is_command
        elif untimed and overlaps(previous, time_ms):
            return _Edge(untimed, has_command, passed_earlier)
        elif since <= time_ms < until:
            return _Edge(index, False, passed_earlier)
        else:
            previous, untimed, has_command = time_ms, None, False
            passed_earlier |= time_ms < since
    if untimed and overlaps(previous, final):
        return _Edge(untimed, has_command, passed_earlier)
    return _Edge(None, False, passed_earlier)
