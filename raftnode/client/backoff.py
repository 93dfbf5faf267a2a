"""Capped exponential backoff with jitter: how long a client waits before it retries a request or redials a node."""

import os
from typing import Final

RETRY_S_MIN: Final = 0.025
RETRY_S_MAX: Final = 0.1
"""The cap is far below an election timeout, because a waiting call notices a new leader only with its next try."""


class Backoff:
    """The delays between the tries of one operation. They double from `first_s` up to `cap_s`."""

    __slots__ = ("_cap_s", "_first_s", "_next_s", "retries")

    def __init__(self, first_s: float = RETRY_S_MIN, cap_s: float = RETRY_S_MAX) -> None:
        self.retries = 0
        """How many delays were returned."""
        self._first_s = self._next_s = first_s
        self._cap_s = cap_s

    def next_delay(self) -> float:
        """Return the seconds to wait now. Jitter takes off up to half, so that clients do not retry in step."""
        delay, self._next_s = self._next_s, min(2 * self._next_s, self._cap_s)
        self.retries += 1
        # The `random` module's generator belongs to the program, which may have seeded it.
        return delay * (1 - os.urandom(1)[0] / 512)

    def reset(self) -> None:
        """Begin with the shortest delay again, after a success."""
        self._next_s = self._first_s
