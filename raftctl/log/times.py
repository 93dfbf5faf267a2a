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
from raftctl.log.source import LogSource, pages_backward
from raftctl.offline.log_entries import stamp
from raftctl.output.output import note
from raftnode.config.values import FUTURE_S
from raftnode.wire.client import LogEntryView

SKEW_MS: Final = 1000
"""Times that fall by less are no sign of a wrong clock: the clocks of two leaders differ a little."""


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


def indexes_between(ctx: CommandContext, source: LogSource, first: int, last: int, times: Range) -> tuple[int, int]:
    """Return the part of `first`..`last` from the first to the last entry that may lie within `times`.

    A missing bound leaves that end as it is. Raises CommandError.
    """
    now, doubts = round(ctx.now * 1000), []
    if times.since is not None:
        since = round(times.since * 1000)
        may_be_cut = 1 < first == source.begins_at()
        marks = (Mark.of(view, since, now) for view in source.read(first, last))
        # No entry was written after now.
        before = last_up_to(chain(marks, [Mark(max(first - 1, last), now)]), since - 1)
        if before.position is not None:
            first = before.position + 1
        elif may_be_cut:
            ctx.note(f"the log may not reach back that far: it begins at entry {first}")
        doubts.append(before.doubt)
    if times.until is not None:
        until = round(times.until * 1000)
        views = (view for page in pages_backward(source, first, last) for view in reversed([*page]))
        after = first_from((Mark.of(view, until, now) for view in views), until)
        last = last if after.position is None else after.position - 1
        doubts.append(after.doubt)
    if first <= last and (doubt := next(filter(None, doubts), None)):
        note(f"warning: some of these entries may lie outside the period: {doubt.value}")
    return first, last
