"""Looks up host names without waiting for them.

The system's resolver may take a minute for a name whose server is silent, and cannot be interrupted. So a thread calls
it. All lookups of a name share one thread, and neither a deadline nor the end of the process waits for it.
"""

from __future__ import annotations

# Not `socket` and `threading`: loading each takes longer than most lookups, and a tenth of a short command's time.
import _socket as socket
import os
import time
from _thread import RLock, start_new_thread
from typing import Any, Final, TypeAlias

Target: TypeAlias = "tuple[int, tuple[Any, ...]]"
"""An address family, and a socket address with port 0."""

KEPT_S: Final = 1.0
"""How long to keep the result of a search after all its callers gave up: they soon ask again."""

_lock = RLock()
_searches: dict[str, _Resolution] = {}


def _begin_anew() -> None:
    """Forget the parent process's searches. Their threads do not exist here, and one of them may have held the lock."""
    global _lock, _searches
    _lock = RLock()
    _searches = {}


os.register_at_fork(after_in_child=_begin_anew)


class Lookup:
    """The addresses of a host, the best one first. An IP address needs no search. Close the lookup after use."""

    def __init__(self, host: str) -> None:
        """Raises OSError if there is no thread or descriptor left."""
        self.descriptor = -1
        """Becomes readable when the addresses are known; -1: they were known at once."""
        self._search = _Resolution(host)
        if self._search.found is not None:
            return
        with _lock:
            search = _searches.get(host, self._search)
            if search.found is not None:
                # This search ended after all its callers had given up.
                _searches.pop(host, None)
                if time.monotonic() < search.ended_at + KEPT_S:
                    self._search = search
                    return
                search = self._search
            if search is self._search:
                search.start()
                _searches[host] = search
            self.descriptor = os.dup(search.ended)
            search.waiting += 1
            self._search = search

    def result(self) -> list[Target] | None:
        """Return the addresses; None: they are not known yet. Raises OSError if the host has none."""
        if isinstance(self._search.found, OSError):
            raise self._search.found
        return self._search.found

    def close(self) -> None:
        """Stop waiting. A second call does nothing."""
        if self.descriptor >= 0:
            os.close(self.descriptor)
            self.descriptor = -1
            with _lock:
                self._search.waiting -= 1


class _Resolution:
    """A call of the system's resolver, and how many lookups wait for it."""

    def __init__(self, host: str) -> None:
        self.found: list[Target] | OSError | None = _ip_address(host)
        self.waiting = 0
        self.ended = -1
        self.ended_at = 0.0
        self._host = host

    def start(self) -> None:
        """Begin. Raises OSError."""
        self.ended, self._end = os.pipe()
        try:
            start_new_thread(self._run, ())
        except RuntimeError as error:
            os.close(self.ended)
            os.close(self._end)
            raise OSError(f"cannot resolve the name {self._host}: {error}") from error

    def _run(self) -> None:
        found: list[Target] | OSError
        try:
            # An ASCII name is passed as bytes, because a str loads the codec for international names, which takes 2 ms.
            name = self._host.encode() if self._host.isascii() else self._host
            answers = socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)
            found = [(family, target) for family, _, _, _, target in answers]
        except Exception as error:  # of any kind, because all lookups of this name wait for the result
            found = OSError(f"cannot resolve the name {self._host}: {getattr(error, 'strerror', None) or error}")
        with _lock:
            self.found = found
            self.ended_at = time.monotonic()
            if self.waiting:
                # A signal handler that looked up the same name may have removed it.
                _searches.pop(self._host, None)
            # The byte stays in the pipe, so every lookup with a copy of the other end sees it.
            os.write(self._end, b".")
            os.close(self._end)
            os.close(self.ended)


def _ip_address(host: str) -> list[Target] | None:
    """Return the socket address of an IP address; None for a name."""
    for family in (socket.AF_INET, socket.AF_INET6):
        try:
            socket.inet_pton(family, host)
        except (OSError, ValueError):
            continue
        return [(family, (host, 0))]
    return None
