"""The table of events on a terminal: a sentence for each event, or with -o wide all events with all fields."""

import time
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from raftctl.events.fields import seconds_of
from raftctl.events.routine import Routine
from raftctl.events.sentences import fields_text, sentence
from raftctl.events.stream import LostEvents, StreamedEvent
from raftctl.output.output import Output, note
from raftctl.output.terminal import Row
from raftctl.output.text import escape_text, local_time
from raftnode.config.event_types import EVENT_LEVELS
from raftnode.config.values import rfc3339
from raftnode.wire.client import EventRecord
from raftnode.wire.counted import counted

LEVEL_STYLES: Final = {"warn": "yellow", "error": "bold red"}

BURST_S: Final = 3.0
"""Routine events within this time share one line, even if other events are between them."""

HEADER: Final = ("TIME", "NODE", "LEVEL", "EVENT")
WIDE_HEADER: Final = ("TIME", "NODE", "TERM", "LEVEL", "TYPE", "DATA")


def level_of(event: EventRecord) -> str:
    """Return an event's level; "-" if this version does not know its type."""
    return EVENT_LEVELS.get(event.type, "-")


def day_and_time(ts: str) -> tuple[str, str]:
    """Return the local date and time of day. A time that cannot be read has no date."""
    day, _, clock = local_time(ts).rpartition(" ")
    return day, clock


def short_time(ts: str, now: float) -> str:
    """Return the local time of day if `ts` is from the same day as `now`, else its date."""
    day, clock = day_and_time(ts)
    return clock if day in ("", day_and_time(rfc3339(now))[0]) else day


class EventTable:
    """Prints events, oldest first. `folds`: routine events are only counted. `cursors`: -o wide shows the cursors."""

    def __init__(self, output: Output, *, folds: bool, cursors: bool = False) -> None:
        self._output = output
        self._is_wide = output.format == "wide"
        self._cursors = cursors
        self._table = output.flowing_table(WIDE_HEADER if self._is_wide else HEADER, [len("00:00:00")])
        self._routine = Routine() if folds and not self._is_wide else None
        self._day = day_and_time(rfc3339(time.time()))[0]
        self._folded: Counter[str] = Counter()
        """The types of the routine events that no line has counted yet."""
        self._burst_ends = 0.0
        """When that line is due, by the times of the events."""
        self._wait_ends = 0.0
        """When it is due at the latest, by `time.monotonic()`."""
        self._has_folded = self._has_explained = False

    @property
    def folds(self) -> bool:
        """Whether routine events are only counted."""
        return self._routine is not None

    def show(self, found: Sequence[LostEvents | StreamedEvent], *, last: int | None = None) -> None:
        """Print the events that the nodes have now. `last` limits the events, without those that are folded."""
        items = [(item, self._is_routine(item)) for item in found]
        if last is not None:
            news = [at for at, (item, routine) in enumerate(items) if isinstance(item, StreamedEvent) and not routine]
            begin = len(items) if last == 0 else news[-last] if last < len(news) else 0
            items = [item for at, item in enumerate(items) if at >= begin or isinstance(item[0], LostEvents)]
        self._print([*self._rows(items), *self._count()])

    def follow(self, found: Sequence[LostEvents | StreamedEvent]) -> None:
        """Print new events. Call it regularly, also without events, and `show()` at the end."""
        rows = list(self._rows([(item, self._is_routine(item)) for item in found]))
        self._print([*rows, *self._count()] if time.monotonic() >= self._wait_ends else rows)

    def _is_routine(self, item: LostEvents | StreamedEvent) -> bool:
        return self._routine is not None and isinstance(item, StreamedEvent) and self._routine.covers(item.event)

    def _print(self, rows: Sequence[Row]) -> None:
        self._output.emit_lines(self._table.lines(rows))
        if self._has_folded and not self._has_explained:
            self._has_explained = True
            note("routine events are folded; -o wide shows all")

    def _rows(self, items: Sequence[tuple[LostEvents | StreamedEvent, bool]]) -> Iterator[Row]:
        for item, is_routine in items:
            if isinstance(item, LostEvents):
                yield self._remark(f"-- {item.text} --", "yellow")
            elif is_routine:
                if not self._folded:
                    self._burst_ends, self._wait_ends = seconds_of(item.event) + BURST_S, time.monotonic() + BURST_S
                self._folded[item.event.type] += 1
            else:
                if seconds_of(item.event) > self._burst_ends:
                    yield from self._count()
                yield from self._event_rows(item)

    def _event_rows(self, shown: StreamedEvent) -> Iterator[Row]:
        event, level = shown.event, level_of(shown.event)
        day, clock = day_and_time(event.ts)
        if day and day != self._day:
            self._day = day
            yield self._remark(f"-- {day} --", "bold")
        if self._is_wide:
            data = f"{fields_text(event)} cursor={shown.cursor}".lstrip() if self._cursors else fields_text(event)
            cells = [str(event.term), level, escape_text(event.type), data]
        else:
            cells = [level, sentence(event)]
        yield Row([clock, escape_text(event.node), *cells], LEVEL_STYLES.get(level, ""))

    def _count(self) -> list[Row]:
        """Return the line that counts the routine events since the last such line, if there were any."""
        folded, self._folded = self._folded, Counter()
        if not folded:
            return []
        self._has_folded = True
        (commonest, _), *others = folded.most_common()
        types = f"{commonest} and {counted(len(others), 'more type')}" if others else commonest
        return [self._remark(f"+ {counted(folded.total(), 'routine event')}: {types}", "dim")]

    def _remark(self, text: str, style: str) -> Row:
        return Row([*[""] * (len(WIDE_HEADER if self._is_wide else HEADER) - 1), text], style)
