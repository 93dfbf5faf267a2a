"""Limits the memory for clients' incomplete frames and unread answers. All clients share one budget.

    below BUDGET_BYTES      all connections go on
    above BUDGET_BYTES      only the oldest long frames go on, so that they are completed one after the other
    above twice as much      the connection that has held memory for the longest time is closed

Who a client is does not matter: a normal client finishes quickly, and a slow one is cut off before it harms others.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, Protocol

BUDGET_BYTES: Final = 96 * 1024 * 1024
BUDGET_BYTES_MIN: Final = 16 * 1024 * 1024
"""A node with little memory has a smaller budget, but the longest frame always fits."""

FRAME_TIMEOUT: Final = 30.0
"""How long a frame may make no progress, and how long it may take while others wait for it."""

BYTES_PER_SECOND_MIN: Final = 4096
"""For each this many bytes that have arrived, a frame may take a second longer than FRAME_TIMEOUT."""

CONTENDED_FRAME_TIMEOUT: Final = 2.0
"""How long a frame may make no progress while others wait for it."""

LONG_BYTES: Final = 64 * 1024
"""A frame never waits until more than this has arrived."""

GOING_MIN: Final = 4
"""How many long frames may always go on."""

READ_BYTES: Final = 256 * 1024
"""How much a connection reads at once."""


class Holder(Protocol):
    """A client's connection."""

    def set_over_budget(self, is_over: bool) -> None:
        """Pause or resume reading."""

    def fail(self, counter: str, reason: str) -> None: ...


@dataclass(slots=True)
class _Usage:
    """`since`: when the frame or the answers began; `moved`: when their size last changed."""

    size: int
    since: float
    moved: float


class BufferBudget:
    """The bytes that clients make this node hold. Call `check()` every second."""

    def __init__(self, clock: Callable[[], float], bytes_max: int = BUDGET_BYTES) -> None:
        self._clock = clock
        self._bytes_max = bytes_max
        # Both have the oldest entry first.
        self._frames: dict[Holder, _Usage] = {}
        self._answers: dict[Holder, _Usage] = {}
        # The connections with long frames: some go on, and the others wait.
        self._going: dict[Holder, None] = {}
        self._waiting: dict[Holder, None] = {}
        self.total = 0

    def __len__(self) -> int:
        return len(self._frames) + len(self._answers)

    def note_frame(self, holder: Holder, size: int, *, begun: bool) -> None:
        """Note that `size` bytes of an incomplete frame are held; 0: none. `begun`: this is a new frame."""
        if begun or not size:
            self._forget(self._frames, holder)
        if size:
            self._note(self._frames, holder, size)
            if size > LONG_BYTES and holder not in self._waiting:
                self._going[holder] = None
            if self.total > self._bytes_max:
                for late in list(self._going)[GOING_MIN:]:
                    del self._going[late]
                    self._waiting[late] = None
                    late.set_over_budget(True)
        self._enforce_budget()

    def note_answers(self, holder: Holder, size: int) -> None:
        """Note that `size` bytes of answers wait for a slow client; 0: none."""
        if size:
            self._note(self._answers, holder, size)
        else:
            self._forget(self._answers, holder)
        self._enforce_budget()

    def forget(self, holder: Holder) -> None:
        """Forget a connection that is closed or belongs to a member."""
        self._forget(self._frames, holder)
        self._forget(self._answers, holder)
        self._enforce_budget()

    def check(self) -> None:
        """Close connections whose frame stalls or arrives too slowly. The limits are stricter if clients wait."""
        now = self._clock()
        for holder, frame in list(self._frames.items()):
            if holder in self._waiting:
                continue
            allowed = FRAME_TIMEOUT + (0 if self._waiting else frame.size // BYTES_PER_SECOND_MIN)
            if now - frame.since >= allowed:
                self._close(holder, f"a frame was not complete after {allowed:g} s")
            elif now - frame.moved >= FRAME_TIMEOUT:
                self._close(holder, f"a partial frame made no progress for {FRAME_TIMEOUT:g} s")
            elif self._waiting and now - frame.moved >= CONTENDED_FRAME_TIMEOUT:
                self._close(
                    holder,
                    f"a partial frame made no progress for {CONTENDED_FRAME_TIMEOUT:g} s, and other clients wait",
                )
        self._enforce_budget()

    def _note(self, usages: dict[Holder, _Usage], holder: Holder, size: int) -> None:
        now = self._clock()
        known = usages.setdefault(holder, _Usage(0, now, now))
        self.total += size - known.size
        known.size, known.moved = size, now

    def _forget(self, usages: dict[Holder, _Usage], holder: Holder) -> None:
        known = usages.pop(holder, None)
        if known is not None:
            self.total -= known.size
        if usages is self._frames:
            self._going.pop(holder, None)
            if holder in self._waiting:
                del self._waiting[holder]
                holder.set_over_budget(False)

    def _enforce_budget(self) -> None:
        """Close the oldest connections while the total is far too high, then resume the clients whose data fits."""
        while self.total > 2 * self._bytes_max:
            oldest = [next(iter(usages.items())) for usages in (self._frames, self._answers) if usages]
            holder, _ = min(oldest, key=lambda item: item[1].since)
            self._close(holder, f"client buffers hold {self.total} bytes in total, and this client's is the oldest")
        free_bytes = self._bytes_max - self.total
        while self._waiting and (free_bytes > 0 or len(self._going) < GOING_MIN):
            free_bytes -= READ_BYTES
            holder = next(iter(self._waiting))
            del self._waiting[holder]
            self._going[holder] = None
            frame = self._frames[holder]
            frame.since = frame.moved = self._clock()
            holder.set_over_budget(False)

    def _close(self, holder: Holder, reason: str) -> None:
        self._forget(self._frames, holder)
        self._forget(self._answers, holder)
        holder.fail("clients_slow", reason)
