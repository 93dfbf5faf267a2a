"""How many chunks of a snapshot may be in flight, to a member or to raftctl.

A distant link needs many chunks to be full. On a narrow link they would only queue up, and delay the messages behind
them. So the window begins with one chunk, grows with each prompt answer, and shrinks with each late one.
"""

from typing import Final

WINDOW_CHUNKS_MAX: Final = 16
"""With chunks of 512 KiB, this fills 1 Gbit/s up to a round trip of about 70 ms."""

PROMPT_SECONDS: Final = 0.4
"""Longer than a round trip between continents, and shorter than the time in which a member must answer a probe."""


class Window:
    """`size` is the number of chunks that may be unanswered: at least 1, and at most `size_max`."""

    def __init__(self, size_max: int = WINDOW_CHUNKS_MAX) -> None:
        self._size_max = min(size_max, WINDOW_CHUNKS_MAX)
        self.size = 1

    def answered(self, seconds: float) -> None:
        """Note that a chunk was answered after this time."""
        size = self.size + 1 if seconds <= PROMPT_SECONDS else self.size - 1
        self.size = max(1, min(size, self._size_max))

    def reset(self) -> None:
        """Begin again with one chunk, after a loss."""
        self.size = 1
