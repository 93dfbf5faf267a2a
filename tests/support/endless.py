"""A standard input that never ends, as from `yes`."""

import io
import sys
from collections.abc import Buffer

import pytest


class Endless(io.RawIOBase):
    """Gives `begin`, then `repeated` again and again. The test fails if more than `bytes_max` are read."""

    def __init__(self, begin: bytes, repeated: bytes, bytes_max: int) -> None:
        self._waiting = begin
        self._block = repeated * (65536 // len(repeated) + 1)
        self._room = bytes_max

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Buffer) -> int:
        if self._room < 0:
            pytest.fail("the command still reads its input")
        view = memoryview(buffer)
        waiting = self._waiting or self._block
        data, self._waiting = waiting[: len(view)], waiting[len(view) :]
        view[: len(data)] = data
        self._room -= len(data)
        return len(data)


def feed_endlessly(monkeypatch: pytest.MonkeyPatch, begin: bytes, repeated: bytes, bytes_max: int = 2 << 20) -> None:
    """Replace standard input by an `Endless`."""
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BufferedReader(Endless(begin, repeated, bytes_max))))
