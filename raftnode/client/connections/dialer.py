"""Looks up a host without waiting, and connects to its first address that accepts (happy eyeballs, RFC 8305).

The system's resolver may take a minute for a name whose server is silent, and cannot be interrupted. So a thread calls
it. All lookups of a name share one thread, and neither a deadline nor the end of the process waits for it.

With one dead name server, each search succeeds, but takes longer than a dial may. After such a slow search, lookups get
its addresses at once, while the next search runs in the background. So a name that moves is still followed.
"""

import errno
import os
import select
import socket
import time
from itertools import chain, zip_longest
from threading import RLock, Thread
from typing import Any, Final

NEXT_ADDRESS_DELAY_S: Final = 0.25
"""How long an address may take before the next address is dialed as well."""

DIAL_POLL_S: Final = 0.01
"""How often to check the earlier addresses while several are dialed: the caller waits only for the last one."""

DIAL_S: Final = 1.0
"""How long connecting to a node, or one round of finding the leader, may take."""

WELCOME_S: Final = DIAL_S / 3
"""How long a node may take to send its Welcome if its name has more addresses to try."""

LOOPBACK: Final = "127.0.0.1"
FORWARDED_PORTS: Final[dict[tuple[str, int], int]] = {}
"""By host and port: the port on LOOPBACK to dial instead, while raftctl forwards it over its own ssh login."""


class Dialer:
    """Looks up a host and dials its addresses. Call `advance()` whenever `fileno()` is ready or `wait_s` is over.

    If no node answers at the connected address, `advance()` continues with the other addresses. Close it after use.
    """

    def __init__(self, host: str, port: int, *, is_direct: bool = False) -> None:
        """`is_direct` ignores FORWARDED_PORTS. Raises OSError if there is no descriptor left."""
        self._is_forwarded = not is_direct and (host, port) in FORWARDED_PORTS
        if self._is_forwarded:
            host, port = LOOPBACK, FORWARDED_PORTS[host, port]
        self._port = port
        self._lookup: Lookup | None = Lookup(host)
        self._targets: list[Target] = []
        self._dialing: dict[int, socket.socket] = {}
        self._next_at = self._looked_at = 0.0
        self._error = OSError(f"the name {host} has no address")

    def fileno(self) -> int:
        """Return the descriptor to wait for. Each call of `advance()` may change it."""
        return next(reversed(self._dialing)) if self._lookup is None else self._lookup.descriptor

    @property
    def wants_to_write(self) -> bool:
        """Whether the descriptor is ready when it becomes writable, instead of readable."""
        return self._lookup is None

    @property
    def missing(self) -> str:
        """What it still waits for: a word for the error at a deadline."""
        return "connection" if self._lookup is None else "address for its name"

    @property
    def has_more(self) -> bool:
        """Whether there are addresses that have neither failed nor been returned."""
        return bool(self._targets or self._dialing)

    @property
    def wait_s(self) -> float | None:
        """How long to wait for the descriptor; None: no limit."""
        if len(self._dialing) > 1:
            return max(0.0, self._looked_at + DIAL_POLL_S - time.monotonic())
        return max(0.0, self._next_at - time.monotonic()) if self._targets else None

    def advance(self) -> socket.socket | None:
        """Return a connected, non-blocking socket, which the caller must close; None: not yet.

        Raises OSError with the reason of the last address if no address is left.
        """
        if self._lookup is not None:
            found = self._lookup.result()
            if found is None:
                return None
            self._targets = _alternate(_without_missing_loopback(found))
            self._end_lookup()
        self._looked_at = time.monotonic()
        poll = select.poll()
        for descriptor in self._dialing:
            poll.register(descriptor, select.POLLOUT)
        for descriptor, _ in poll.poll(0) if self._dialing else ():
            connected = self._dialing.pop(descriptor)
            code = connected.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
            if not code:
                return connected
            self._failed(connected, code)
        while self._targets and (not self._dialing or time.monotonic() >= self._next_at):
            self._dial(*self._targets.pop(0))
        if not self._dialing:
            raise _copy(self._error)
        return None

    def _dial(self, family: int, target: tuple[object, ...]) -> None:
        self._next_at = time.monotonic() + NEXT_ADDRESS_DELAY_S
        try:
            dialed = socket.socket(family, socket.SOCK_STREAM)
        except OSError as error:
            # For example, this machine may have no IPv6.
            self._error = _copy(error)
            return
        dialed.setblocking(False)
        code = dialed.connect_ex((target[0], self._port, *target[2:]))
        if code not in (0, errno.EINPROGRESS):
            self._failed(dialed, code)
            return
        self._dialing[dialed.fileno()] = dialed

    def _failed(self, dialed: socket.socket, code: int) -> None:
        dialed.close()
        if self._is_forwarded:
            # A refusal would suggest that the node is stopped.
            self._error = OSError("its forward over ssh has ended")
        else:
            self._error = OSError(code, os.strerror(code))

    def _end_lookup(self) -> None:
        if self._lookup is not None:
            self._lookup.close()
            self._lookup = None

    def close(self) -> None:
        """Cancel the lookup and all connection attempts."""
        self._end_lookup()
        while self._dialing:
            self._dialing.popitem()[1].close()


def _copy(error: OSError) -> OSError:
    """Return an equal error. The traceback of a stored error would form a reference cycle with its owner."""
    return OSError(*error.args)


def _without_missing_loopback(targets: list[Target]) -> list[Target]:
    """Leave out ::1 if IPv6 is off, because its error would hide the outcome at the name's other addresses."""
    others = [target for target in targets if target[1][0] != "::1"]
    if others and len(others) < len(targets):
        try:
            with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as probe:
                probe.bind(("::1", 0))
        except OSError:
            return others
    return targets


def _alternate(targets: list[Target]) -> list[Target]:
    """Alternate between IPv4 and IPv6, beginning with the first address's family: a whole family may be unreachable."""
    first = [t for t in targets if t[0] == targets[0][0]]
    other = [t for t in targets if t[0] != targets[0][0]]
    return [t for t in chain.from_iterable(zip_longest(first, other)) if t is not None]


type Target = tuple[int, tuple[Any, ...]]
"""An address family, and a socket address with port 0."""

LOOKUP_CACHE_S: Final = 1.0
"""How long to keep the result of a search after all its callers gave up: they soon ask again."""

LOOKUP_TIMEOUT: Final = 20.0
"""The longest search that a node waits for. The addresses from a slow search last as long, to bridge the next one."""

_lock = RLock()
_searches: dict[str, _Resolution] = {}
_slow_searches: dict[str, _Resolution] = {}
"""The last finished search for each host, if it found addresses and took longer than DIAL_S."""


def _begin_anew() -> None:
    """Forget the parent process's searches. Their threads do not exist here, and one of them may have held the lock."""
    global _lock, _searches, _slow_searches
    _lock = RLock()
    _searches, _slow_searches = {}, {}


os.register_at_fork(after_in_child=_begin_anew)


def lookup_seconds(host: str) -> float:
    """Return how long the present search for a host, or the slow one before it, has taken; 0 if there is neither."""
    searches = _searches.get(host), _slow_searches.get(host)
    return max((search.seconds for search in searches if search is not None), default=0.0)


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
                if time.monotonic() < search.ended_at + LOOKUP_CACHE_S:
                    self._search = search
                    return
                search = self._search
            if search is self._search:
                search.start()
                _searches[host] = search
            slow = _slow_searches.get(host)
            if slow is not None and time.monotonic() < slow.ended_at + LOOKUP_TIMEOUT:
                self._search = slow
                return
            self.descriptor = os.dup(search.ended)
            search.waiting += 1
            self._search = search

    def result(self) -> list[Target] | None:
        """Return the addresses; None: they are not known yet. Raises OSError if the host has none."""
        if isinstance(self._search.found, OSError):
            raise _copy(self._search.found)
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
        self._began_at = self.ended_at = 0.0
        self._host = host

    @property
    def seconds(self) -> float:
        """How long the search has taken so far."""
        return (self.ended_at or time.monotonic()) - self._began_at

    def start(self) -> None:
        """Begin. Raises OSError."""
        self._began_at = time.monotonic()
        self.ended, self._end = os.pipe()
        try:
            Thread(target=self._run, name="raftnode-resolver", daemon=True).start()
        except RuntimeError as error:
            os.close(self.ended)
            os.close(self._end)
            raise OSError(f"cannot resolve the name {self._host}: {error}") from error

    def _run(self) -> None:
        found: list[Target] | OSError
        try:
            answers = socket.getaddrinfo(self._host, None, type=socket.SOCK_STREAM)
            found = [(family, target) for family, _, _, _, target in answers]
        except Exception as error:  # of any kind, because all lookups of this name wait for the result
            found = OSError(f"cannot resolve the name {self._host}: {getattr(error, 'strerror', None) or error}")
        with _lock:
            self.found = found
            self.ended_at = time.monotonic()
            is_slow = isinstance(found, list) and self.seconds > DIAL_S
            if is_slow:
                _slow_searches[self._host] = self
            else:
                _slow_searches.pop(self._host, None)
            if self.waiting or is_slow:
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
        except OSError, ValueError:
            continue
        return [(family, (host, 0))]
    return None
