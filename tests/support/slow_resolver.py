"""A resolver whose lookups take as long as a test says, on the test's clock."""

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from queue import SimpleQueue

import pytest

from raftnode.client.connections import dialer
from tests.support.clock import Clock


class SlowResolver:
    def __init__(self, clock: Clock) -> None:
        self.calls = 0
        self._clock = clock
        self._threads: list[threading.Thread] = []
        self._answers: SimpleQueue[str | None] = SimpleQueue()

    def thread(self, **arguments) -> threading.Thread:
        self.calls += 1
        self._threads.append(threading.Thread(**arguments))
        return self._threads[-1]

    def look_up(self, *_: object, **__: object) -> list[tuple[object, ...]]:
        if (ip := self._answers.get()) is None:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (ip, 0))]

    def answer(self, ip: str | None, seconds: float) -> None:
        """End all running lookups after `seconds`. Without an `ip`, they fail."""
        self._clock.advance(seconds)
        for _ in self._threads:
            self._answers.put(ip)
        while self._threads:
            self._threads.pop().join()


@contextmanager
def slow_resolver(clock: Clock) -> Iterator[SlowResolver]:
    """Replace the system's resolver during the block, and forget its answers afterward."""
    resolver = SlowResolver(clock)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(socket, "getaddrinfo", resolver.look_up)
        patch.setattr(dialer, "Thread", resolver.thread)
        try:
            yield resolver
        finally:
            resolver.answer(None, 0.0)
            dialer._begin_anew()
