"""Records what happened on a node. Operators can filter the events and continue reading after a restart.

A cursor is "<node id>:<sequence>". The sequence grows by one with each event of a run. Its upper part is the number of
the run, so it also grows at a restart, even if the last events before it were lost.
"""

from collections.abc import Callable, Collection, Mapping
from datetime import datetime
from fnmatch import fnmatchcase
from functools import cache
from math import inf

import msgspec

from raftnode.config.values import rfc3339
from raftnode.core.clock import BOOT_CLOCK
from raftnode.replica.reporting.repeats import EventValue as EventValue
from raftnode.replica.reporting.repeats import Occurrence, Repeats
from raftnode.storage.event_files import EVENTS_PER_BOOT, EventFiles, KeptEvent, StoredEvent
from raftnode.wire.client import EventRecord


class EventLog:
    """The events of this node that `files` still has. `sink` is called with each new event.

    `boot` counts the runs of this data directory. Events get their times from `wall_clock`. The monotonic `clock`
    decides which events recur.

    Attributes:
        previous_end: How the run before this one ended: "stop" (in order), "failure" (the node stopped itself) or
            "crash" (it was killed, or the machine went down); "first": there was none; "unknown": it left no events.
        alive_until: Until when the previous run worked, see `note_alive()`; empty: unknown.
    """

    def __init__(
        self,
        node_name: str,
        node_id: int,
        boot: int,
        wall_clock: Callable[[], float],
        files: EventFiles | None = None,
        sink: Callable[[EventRecord], None] | None = None,
        *,
        clock: Callable[[], float] = BOOT_CLOCK,
    ) -> None:
        self._node_name, self._node_id = node_name, node_id
        self._wall_clock = wall_clock
        self._clock = clock
        self._sink = sink
        self._files = EventFiles() if files is None else files
        # A start on a full disk is not counted, so the next run has the same number. It continues that run's sequence.
        self._last = max(boot * EVENTS_PER_BOOT, self._files.last_sequence)
        self._repeats = Repeats()
        self._saved = True
        self._term = 0
        """The highest term of this run's events."""
        self.previous_end = self._previous_end(boot)
        self.alive_until = self._files.alive_until

    def emit(self, type: str, term: int, **data: EventValue) -> None:
        """Record that `type` (dotted: "leader.changed") happened in `term`. A recurring event may be held back."""
        event = Occurrence(type, term, data, self._wall_clock())
        if not self._repeats.hold(event, self._clock()):
            self._record_all([*self._repeats.release(), event])

    def record_due(self) -> None:
        """Record the held events if they are due. Called in each turn."""
        if self._repeats.held and self._repeats.is_due(self._clock()):
            self._record_all(self._repeats.release())

    def keep(self, type: str, term: int, **data: EventValue) -> EventRecord:
        """Record an event that the sink already has."""
        self._record_all(self._repeats.release())
        return self._append(Occurrence(type, term, data, self._wall_clock()))

    def _record_all(self, events: list[Occurrence]) -> None:
        for event in events:
            record = self._append(event)
            if self._sink is not None:
                self._sink(record)
        if self._saved and self._files.problem:
            self._saved = False
            self.emit("events.not_saved", self._term, reason=self._files.problem)
        self._saved = not self._files.problem

    def _append(self, event: Occurrence) -> EventRecord:
        self._last += 1
        # An event about a log entry has the entry's term, which may be old.
        self._term = max(self._term, event.term)
        record = EventRecord(
            self._cursor(self._last), rfc3339(event.at), self._node_name, event.type, event.term, dict(event.data)
        )
        self._files.append(StoredEvent(*msgspec.structs.astuple(record)))
        return record

    def note_alive(self, seconds_ago: float | None) -> None:
        """Save until when this node worked, for the event of its next start; None: erase it."""
        self._files.note_alive("" if seconds_ago is None else rfc3339(self._wall_clock() - seconds_ago))

    def save(self) -> None:
        """Try again to write what did not fit on the disk, if anything."""
        if self._files.problem:
            self._files.save()
            self._saved = not self._files.problem

    def after(self, cursor: str, types_glob: str = "", limit: int = 1000) -> tuple[list[EventRecord], str, int]:
        """Return (events, next cursor, number of lost events) after `cursor`; empty: from the oldest event.

        Only types that match `types_glob` are returned (empty: all), at most `limit`. Lost events come after `cursor`
        but are no longer stored; -1: an unknown number. If more events are missing later, the result ends before the
        gap, and the next result reports it. Raises ValueError for a cursor of another node.
        """
        position, lost = self._resume(cursor)
        matches = _matcher(types_glob)
        found: list[EventRecord] = []
        begins = True
        for event in self._files.after(position):
            if len(found) >= limit or not (begins or event.follows(position)):
                break
            begins, position = False, event.sequence
            if matches(event.type):
                found.append(self._record(event))
        else:
            position = self._last
        return found, self._cursor(position), lost

    def select(
        self, cursor: str, types_glob: str, limit: int, newest: Mapping[str, int]
    ) -> tuple[list[EventRecord], str, int, str]:
        """Like `after()`, but return only the events that `newest` selects, and add `EventsResult.omitted_until`."""
        position, lost = self._resume(cursor)
        matches = _matcher(types_glob)
        page = self._files.index.select(newest, position, limit)
        found = [self._record(event) for event in map(self._files.at, page.sequences) if matches(event.type)]
        return found, self._cursor(page.position), lost, self._cursor(page.omitted_until) if page.omitted_until else ""

    def _resume(self, cursor: str) -> tuple[int, int]:
        """Return the sequence after which a reader continues, and how many events it has lost."""
        if not cursor:
            return self._before_oldest, 0
        asked = self._sequence(cursor)
        # The cursor is ahead of the last event if the data directory was replaced by an older copy.
        return self._before_oldest if asked > self._last else asked, self._lost_after(asked)

    def newest(self, types: Collection[str]) -> EventRecord | None:
        """Return the newest event that has one of these types."""
        return next((self._record(event) for event in self._files.newest_first() if event.type in types), None)

    def seconds_since(self, type: str) -> float:
        """Return the age of the newest event of a type, or else of the node's first start; infinity: unknown."""
        newest, oldest = self.newest([type]), next(self._files.after(0), None)
        if oldest is None:
            return 0.0 if self.previous_end == "first" else inf
        if newest is None and self.complete_since:
            return inf
        try:
            age = self._wall_clock() - datetime.fromisoformat((newest or oldest.event).ts).timestamp()
        except ValueError:
            return inf
        # Times are rounded. An event that is further ahead shows that the clock was set back.
        return max(age, 0.0) if age > -1 else inf

    @property
    def complete_since(self) -> str:
        """The time before which events are missing; empty: none are missing since the node's first start."""
        oldest = next(self._files.after(0), None)
        return "" if oldest is None or oldest.sequence == EVENTS_PER_BOOT + 1 else oldest.event.ts

    @property
    def last_cursor(self) -> str:
        """The cursor of the newest event."""
        return self._cursor(self._last)

    def _previous_end(self, boot: int) -> str:
        last = next(self._files.newest_first(), None)
        if last is None:
            return "first" if boot == 1 else "unknown"
        return {"node.stopped": "stop", "node.failed": "failure"}.get(last.type, "crash")

    @property
    def _before_oldest(self) -> int:
        oldest = next(self._files.after(0), None)
        return self._last if oldest is None else oldest.sequence - 1

    def _lost_after(self, sequence: int) -> int:
        """Return how many events are lost between this event and the next stored event; -1: an unknown number."""
        if sequence > self._last:
            return -1
        following = next(self._files.after(sequence), None)
        number = self._last + 1 if following is None else following.sequence
        if _run_of(sequence) != _run_of(number):
            # The next stored event is of a later run. If this event is stored, it is the last event of its run.
            kept = next(self._files.after(sequence - 1), None)
            if kept is None or kept.sequence != sequence:
                return -1
        return number - max(sequence, _run_of(number)) - 1

    def _record(self, kept: KeptEvent) -> EventRecord:
        event = kept.event
        return EventRecord(self._cursor(kept.sequence), event.ts, event.node, event.type, event.term, event.data)

    def _cursor(self, sequence: int) -> str:
        return f"{self._node_id}:{sequence}"

    def _sequence(self, cursor: str) -> int:
        node, separator, sequence = cursor.partition(":")
        if not (
            separator
            and node.isascii()
            and node.isdigit()
            and sequence.isascii()
            and sequence.isdigit()
            and len(cursor) <= 40
        ):
            raise ValueError(f"{cursor[:60]!r} is not an event cursor: the format is <node id>:<number>")
        if int(node) != self._node_id:
            raise ValueError(f"the cursor {cursor} is from node {int(node)}; this is node {self._node_id}")
        return int(sequence)


def _matcher(types_glob: str) -> Callable[[str], bool]:
    return cache(lambda type: not types_glob or fnmatchcase(type, types_glob))


def _run_of(sequence: int) -> int:
    """Return the number before the first event of the same run."""
    return sequence - sequence % EVENTS_PER_BOOT
