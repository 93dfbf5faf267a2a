"""Decides which TLS handshake goes on next. Each takes a millisecond of computing, and must not delay heartbeats.

Each iteration of the event loop makes a few steps, for members' machines first. The loop does other work in between:
after a restart, ten thousand clients may connect at once.

A handshake of an accepted connection takes two steps, and a third if the Hello comes later. All steps must end within
HELLO_TIMEOUT. If too many handshakes wait for that, those that have begun are finished first, and then the newest
begins. If the oldest began first, each would run out of time before its end, and no client could connect.
"""

import asyncio
from collections.abc import Callable
from typing import Final, Protocol

STEPS_PER_ITERATION: Final = 4


class PendingHandshake(Protocol):
    """A connection whose handshake waits for its step."""

    def shake_hands(self) -> None:
        """Make one step."""


class _Queue:
    """Some of the waiting handshakes. New ones and those that have begun take turns.

    A client that sends its handshake byte by byte needs many steps, and each waits behind all others that have begun.
    """

    def __init__(self) -> None:
        self.new: dict[PendingHandshake, None] = {}
        self.begun: dict[PendingHandshake, None] = {}
        self._was_new = False

    def __len__(self) -> int:
        return len(self.new) + len(self.begun)

    def pop(self) -> PendingHandshake:
        """Remove the next one."""
        self._was_new = bool(self.new) and not (self.begun and self._was_new)
        if self._was_new:
            return self.new.popitem()[0]
        waiting = next(iter(self.begun))
        del self.begun[waiting]
        return waiting


class Handshakes:
    """The waiting handshakes."""

    def __init__(self, after_step: Callable[[], None] = lambda: None) -> None:
        """`after_step` is called after each step."""
        self._after_step = after_step
        self._members, self._others = _Queue(), _Queue()
        self._is_scheduled = False

    def __len__(self) -> int:
        return len(self._members) + len(self._others)

    def add(self, waiting: PendingHandshake, *, is_member: bool, has_begun: bool = False) -> None:
        """Let a connection wait for one step. `is_member`: it comes from a member's machine, so it is served first."""
        queue = self._members if is_member else self._others
        (queue.begun if has_begun else queue.new)[waiting] = None
        self._schedule()

    def forget(self, waiting: PendingHandshake) -> None:
        """Forget a connection that is closed."""
        for queue in (self._members, self._others):
            queue.new.pop(waiting, None)
            queue.begun.pop(waiting, None)

    def _schedule(self) -> None:
        if not self._is_scheduled and len(self):
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._run_steps)

    def _run_steps(self) -> None:
        self._is_scheduled = False
        for _ in range(min(STEPS_PER_ITERATION, len(self))):
            queue = self._members if len(self._members) else self._others
            if len(queue):
                queue.pop().shake_hands()
                self._after_step()
        self._schedule()
