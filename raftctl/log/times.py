"""Places a time of day in the log, whose order is that of the indexes.

Each leader has its own clock, and a clock may be wrong for a while. So an entry's time proves something only if the
entries around it agree. If the times fall, either the earlier ones were ahead or the later ones are behind, and the log
does not show which. A time in the future was ahead for sure, and counts as unknown.

Any entry may contradict the others, so a search covers the whole log: from its beginning to the first later time, and
from its end to the last earlier time. It skips a span of entries only if the lowest and the highest time of that span
prove that reading it would not change the result.
"""

import math
from collections.abc import Iterable, Iterator
from enum import Enum
from typing import Final

from raftctl.cli.context import CommandContext
from raftctl.cli.time_range import Range
from raftctl.log.source import LogSource, from_first
from raftctl.offline.log_entries import stamp
from raftctl.output.output import note
from raftnode.config.values import FUTURE_S
from raftnode.wire.client import LogEntryView
from raftnode.wire.entries import SPAN_ENTRIES

SKEW_MS: Final = 1000
"""Times that fall by less are no sign of a wrong clock: the clocks of two leaders differ a little."""

PROGRESS_ENTRIES: Final = 100


class Doubt(Enum):
    """Why a command may lie on either side of a time."""

    UNTIMED = "a leader before 0.5.0 recorded no times"
    CLOCK = "a clock was wrong, a leader's or this machine's"


_CLOCK: Final = Doubt.CLOCK

Span = tuple[int, int]
"""The first and the last index of entries that are read or skipped together."""

Mark = tuple[int, int | None, Doubt | None]
"""An entry's index, its time if that is known, and the doubt that it raises if its time proves nothing."""


class Edge:
    """Finds the last entry that was certainly written up to a time, among entries in the order of a search.

    A search from the end of the log negates all times. It finds the first entry that was certainly written since.
    """

    def __init__(self, limit_ms: int) -> None:
        self.limit_ms = limit_ms
        self.latest_ms = -math.inf
        """The highest time so far."""
        self.position: int | None = None
        """That entry, if there is one."""
        self.doubt: Doubt | None = None
        """Why the entries between `position` and `stop` may have been written up to that time too."""
        self.stop: int | None = None
        """The first entry with a later time, if there is one. It ends the search."""

    def advance(self, marks: Iterable[Mark]) -> None:
        """Take the next entries, up to `stop`."""
        for index, time_ms, doubt in marks:
            if time_ms is not None and time_ms > self.limit_ms:
                self.stop = index
                return
            if time_ms is not None and time_ms > self.latest_ms - SKEW_MS:
                self.position, self.doubt, self.latest_ms = index, None, max(self.latest_ms, time_ms)
            else:
                self.doubt = self.doubt or doubt


def first_command(source: LogSource, indexes: range) -> LogEntryView | None:
    """Return the first command at these indexes. It is usually the first entry, so each is read alone."""
    views = (next(source.read(index, index)) for index in indexes)
    return next((view for view in views if view.entry.is_command), None)


class TimeSearch:
    """Finds times among the entries `first`..`last` of a log. Any call may raise CommandError."""

    def __init__(self, ctx: CommandContext, source: LogSource, first: int, last: int) -> None:
        self._source = source
        self._future_ms = round(1000 * (ctx.now + FUTURE_S))
        self._progress = ctx.progress()
        begins = range(first - (first - 1) % SPAN_ENTRIES, last + 1, SPAN_ENTRIES)
        self._spans = [(max(begin, first), min(begin + SPAN_ENTRIES - 1, last)) for begin in begins if first <= last]
        self._known = {(span.first, span.last): span for span in source.time_spans()} if len(begins) > 1 else {}
        self._passed = 0
        """How many spans were read or skipped."""

    def last_up_to(self, limit_ms: int) -> Edge:
        """Find the last entry that was certainly written up to a time."""
        return self._find(limit_ms, 1)

    def first_from(self, limit_ms: int) -> Edge:
        """Find the first entry that was certainly written at a time or later."""
        return self._find(limit_ms, -1)

    def _find(self, limit_ms: int, sign: int) -> Edge:
        # Only a limit in the future trusts such times.
        trusted_ms = self._future_ms if limit_ms <= self._future_ms else math.inf
        edge = Edge(sign * limit_ms)
        # The next spans, which have no later time, and their highest time.
        unread: list[Span] = []
        unread_ms = -math.inf
        for span in self._spans[::sign]:
            peak_ms = self._peak(span, sign, trusted_ms)
            if peak_ms > edge.limit_ms:
                edge.advance(self._marks([*unread, span], sign, trusted_ms))
                if edge.stop is not None:
                    return edge
                unread, unread_ms = [], -math.inf
                continue
            if peak_ms > max(edge.latest_ms, unread_ms) - SKEW_MS:
                # An entry of this span will be the position, so only the highest time of the spans before it matters.
                self._passed += len(unread)
                edge.latest_ms, unread = max(edge.latest_ms, unread_ms), []
            unread.append(span)
            unread_ms = max(unread_ms, peak_ms)
        edge.advance(self._marks(unread, sign, trusted_ms))
        return edge

    def _peak(self, span: Span, sign: int, trusted_ms: float) -> float:
        """Return the highest time among a span's marks; infinity if only reading can show it."""
        known = self._known.get(span)
        if known is None or known.highest_ms > trusted_ms:
            return math.inf
        if not known.highest_ms:
            return -math.inf
        return max(sign * known.lowest_ms, sign * known.highest_ms)

    def _marks(self, spans: list[Span], sign: int, trusted_ms: float) -> Iterator[Mark]:
        for span in spans:
            marks = self._read(span, sign, trusted_ms)
            yield from marks if sign > 0 else reversed([*marks])
            self._passed += 1

    def _read(self, span: Span, sign: int, trusted_ms: float) -> Iterator[Mark]:
        share = min(self._passed / len(self._spans), 1.0)
        for view in self._source.read(*span):
            index, time_ms = view.entry.index, stamp(view).time_ms
            if not time_ms:
                yield index, None, Doubt.UNTIMED if view.entry.is_command else None
            else:
                yield index, None if time_ms > trusted_ms else sign * time_ms, _CLOCK
            if not index % PROGRESS_ENTRIES:
                self._progress(f"looking for the time: {share:.0%}, entry {index}", share)


def indexes_between(ctx: CommandContext, source: LogSource, first: int, last: int, times: Range) -> tuple[int, int]:
    """Return the part of `first`..`last` from the first to the last entry that may lie within `times`.

    A missing bound leaves that end as it is. Raises CommandError.
    """
    if (times.since is None and times.until is None) or first < source.first_index:
        # If the user has named a discarded entry, reading it says so.
        return first, last
    begin, end = from_first([source], lambda oldest: _search(ctx, source, oldest, max(first, oldest), last, times))
    return (first if times.since is None else begin), end


def _search(
    ctx: CommandContext, source: LogSource, oldest: int, first: int, last: int, times: Range
) -> tuple[int, int]:
    """Return that part. The entries outside `first`..`last` count too, because they may show a wrong clock."""
    search = TimeSearch(ctx, source, oldest, source.last_index)
    doubt, may_be_cut = None, False
    if times.since is not None:
        since = round(times.since * 1000)
        before = search.last_up_to(since - 1)
        if before.stop is None and since > round(ctx.now * 1000):
            # No entry was written after now.
            return max(first, source.last_index + 1), last
        may_be_cut = before.position is None and 1 < first == source.begins_at()
        first = max(first, (before.position or 0) + 1)
        if before.stop is None or before.stop > first:
            doubt = before.doubt
    if times.until is not None:
        after = search.first_from(round(times.until * 1000))
        if after.position is not None:
            last = min(last, after.position - 1)
        if after.stop is None or after.stop < last:
            doubt = doubt or after.doubt
    if times.since is not None and (intact := source.intact_from(first, last)) > first:
        first, may_be_cut = intact, True
    if may_be_cut:
        note(f"the log may not reach back that far: it begins at entry {first}")
    if first <= last and (doubt := doubt or _doubt_within(TimeSearch(ctx, source, first, last), times)):
        note(f"warning: some of these entries may lie outside the period: {doubt.value}")
    return first, last


def _doubt_within(selected: TimeSearch, times: Range) -> Doubt | None:
    """Return CLOCK if one of the selected entries has a time outside the period."""
    if times.since is not None and selected.first_from(round(times.since * 1000) - SKEW_MS).stop is not None:
        return _CLOCK
    if times.until is not None and selected.last_up_to(round(times.until * 1000) + SKEW_MS).stop is not None:
        return _CLOCK
    return None
