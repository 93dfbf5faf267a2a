"""One heap with all deadlines of a replica.

Everything that waits has a `Timer`, set to its earliest deadline. So a turn checks only one number to know whether
anything is due, however many requests, snapshots and retries wait.
"""

import heapq
from collections.abc import Callable
from typing import Final

NEVER: Final = float("inf")

LENGTH_MIN: Final = 64
"""Replaced deadlines are removed when the heap exceeds this length plus twice its length after the last removal."""


class Timer:
    """Calls `callback(now)` at its deadline, or earlier: `callback` must accept that nothing is due yet."""

    __slots__ = ("_at", "_callback", "_timers")

    def __init__(self, timers: Timers, callback: Callable[[float], None]) -> None:
        self._timers = timers
        self._callback = callback
        self._at = NEVER

    def set(self, deadline: float) -> None:
        """Fire at `deadline` at the latest. After that the timer is off until it is set again."""
        if deadline < self._at:
            self._at = deadline
            self._timers.push(deadline, self)

    def is_set_to(self, deadline: float) -> bool:
        """Return whether this deadline is the present one, not one that an earlier deadline replaced."""
        return self._at == deadline

    def cancel(self) -> None:
        """Never fire again, and release the objects that `callback` refers to."""
        self._at = NEVER
        self._callback = _cancelled

    def fire(self, now: float) -> None:
        """Switch the timer off, and call its function."""
        self._at = NEVER
        self._callback(now)


def _cancelled(now: float) -> None:
    raise AssertionError("a cancelled timer fires")


class Timers:
    """The timers of one replica."""

    def __init__(self) -> None:
        self._heap: list[tuple[float, int, Timer]] = []
        self._count = 0
        self._length_max = LENGTH_MIN

    def __len__(self) -> int:
        """Return the length of the heap, which may include replaced deadlines."""
        return len(self._heap)

    def timer(self, callback: Callable[[float], None]) -> Timer:
        """Return a new timer, which is off."""
        return Timer(self, callback)

    def push(self, deadline: float, timer: Timer) -> None:
        """Add a deadline. Timers call this."""
        self._count += 1
        heap = self._heap
        heapq.heappush(heap, (deadline, self._count, timer))
        if len(heap) > self._length_max:
            heap[:] = [entry for entry in heap if entry[2].is_set_to(entry[0])]
            heapq.heapify(heap)
            self._length_max = 2 * len(heap) + LENGTH_MIN

    def next_deadline(self) -> float:
        """Return when the next timer fires; NEVER: none is set."""
        heap = self._heap
        while heap and not heap[0][2].is_set_to(heap[0][0]):
            heapq.heappop(heap)
        return heap[0][0] if heap else NEVER

    def expire(self, now: float) -> None:
        """Fire every timer that is due, once, in the order of their deadlines."""
        heap = self._heap
        if not heap or heap[0][0] > now:
            return
        due: list[tuple[float, Timer]] = []
        while heap and heap[0][0] <= now:
            deadline, _, timer = heapq.heappop(heap)
            due.append((deadline, timer))
        for deadline, timer in due:
            if timer.is_set_to(deadline):
                timer.fire(now)
