"""The blocking connections that no call uses: idle ones, suspect ones (see liveness.py), and unfinished handshakes.

No thread reads them. They catch up with their input when a caller needs a connection to their address.
Other calls also advance the handshakes, and drop the connections that a node has closed.

There is no lock, which a fork or a signal could leave locked. Each step is one call of a list or a dictionary, which no
other thread can interrupt, and a thread owns a connection once it has removed it from its list.
"""

import math
import select
import time
from collections.abc import Iterator
from typing import Final

from raftnode.client.connections.connection import Connection
from raftnode.client.connections.failure_detector import REUSE_SILENCE_S_MAX
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.liveness import may_be_balancer

UNCHECKED_REUSE_S: Final = 0.01
"""For this time after an answer, a connection is reused without a check that it is still open."""

HANDSHAKES_MAX: Final = 16
"""How many unfinished handshakes are kept for one address."""


class ConnectionPool:
    """The connection pool of one process. Threads may share it: each takes out the connection that it uses."""

    def __init__(self) -> None:
        self._idle: dict[str, list[Connection]] = {}
        """The connections that have a Welcome, by address. The last one is used first."""
        self._handshakes: dict[str, list[Connection]] = {}
        self._sampled_at = self._swept_at = -math.inf
        """When `_drop_closed()` last checked one idle connection of each address, and when all of them."""
        self.is_closed = False

    def take(self, address: str) -> Connection | None:
        """Return a usable connection that has its Welcome, if there is one. The caller owns it."""
        now = time.monotonic()
        if now - self._sampled_at >= UNCHECKED_REUSE_S:
            self._drop_closed(now)
        idle = self._idle.get(address)
        suspects: list[Connection] = []
        try:
            while idle:
                try:
                    connection = idle.pop()
                except IndexError:
                    # Another thread took the last one.
                    break
                liveness = connection.liveness
                is_fresh = liveness.due_at is None and now - connection.used_at < UNCHECKED_REUSE_S
                if not (is_fresh or connection.catch_up()) or not connection.serves(address):
                    connection.close()
                elif is_fresh or not liveness.is_suspect:
                    return connection
                else:
                    suspects.append(connection)
                    self._ping_if_suspect(connection)
            return None
        finally:
            for suspect in suspects:
                self._put_back(suspect)

    def _drop_closed(self, now: float) -> None:
        """Close the idle connections that their nodes have closed, at every address.

        A node that stops closes all its connections, so one sample for each address usually shows it. The rarer check
        of all connections finds the rest, for example behind a balancer.
        """
        self._sampled_at = now
        lists = list(self._idle.values())
        samples = [oldest for idle in lists for oldest in idle[:1]]
        if now - self._swept_at < REUSE_SILENCE_S_MAX and not _readable(samples):
            return
        self._swept_at = now
        for idle in lists:
            for connection in _readable(idle.copy()):
                if _claim(idle, connection):
                    self._catch_up_or_close(connection)

    def _catch_up_or_close(self, connection: Connection) -> None:
        if connection.catch_up():
            self._put_back(connection)
        else:
            connection.close()

    def take_or_dial(self, address: str, guard: ClusterGuard) -> Connection:
        """Return a usable connection, a handshake to continue, or a new connection. Raises ConnectionFailed."""
        connection = self.take(address) or self._take_handshake(address)
        if connection is not None:
            return connection
        idle = self._idle.get(address, [])
        suspects = [each for each in idle.copy() if each.liveness.is_suspect]
        # The new connection replaces one of several suspects, so that repeated timeouts do not grow the pool.
        if len(suspects) > 1 and _claim(idle, suspects[0]):
            suspects[0].close()
        connection = Connection(address, guard)
        connection.start()
        return connection

    def _take_handshake(self, address: str) -> Connection | None:
        for connection in _claim_each(self._handshakes.get(address, [])):
            if not connection.catch_up():
                connection.close()
            elif connection.serves(address) or connection.is_worth_continuing(address):
                return connection
            else:
                self._put_back(connection)
        return None

    def advance_handshakes(self) -> None:
        """Continue the handshakes without waiting. With TLS, their nodes wait for this client's next message."""
        if not any(self._handshakes.values()):
            return
        for handshakes in list(self._handshakes.values()):
            for connection in _claim_each(handshakes):
                self._catch_up_or_close(connection)

    def keep(self, connection: Connection) -> None:
        """Take a connection back after its request was answered."""
        connection.used_at = time.monotonic()
        idle = self._idle.get(connection.address)
        if idle is None:
            idle = self._idle.setdefault(connection.address, [])
        idle.append(connection)
        if self.is_closed:
            self.close()

    def keep_unanswered(self, connection: Connection) -> None:
        """Take a connection back whose caller no longer waits for the Welcome, or has called `give_up()`."""
        if not connection.can_be_kept:
            connection.close()
            return
        self._ping_if_suspect(connection)
        # The next caller looks at this one first, and so notices if it has stayed silent.
        self._put_back(connection, is_next=True)

    def discard(self, connection: Connection, guard: ClusterGuard) -> None:
        """Close a connection that has failed, and keep the next try from failing on another one for the same reason."""
        connection.close()
        if not connection.is_welcomed:
            return
        if connection.has_failed_poll and may_be_balancer(connection.address, guard):
            self.retire(connection.address, connection.node_id)
        self._ping_unused(connection.address, time.monotonic())

    def _ping_if_suspect(self, connection: Connection) -> None:
        liveness = connection.liveness
        if liveness.due_at is not None and liveness.is_suspect and liveness.pinged_at is None:
            connection.ping()
            self._ping_unused(connection.address, liveness.due_at)

    def _ping_unused(self, address: str, since: float) -> None:
        """Make the idle connections to an address suspect, unless they were used or pinged `since` then."""
        idle = self._idle.get(address, [])
        for connection in idle.copy():
            checked_at = connection.liveness.pinged_at or connection.used_at
            if checked_at > since or not _claim(idle, connection):
                continue
            if connection.catch_up():
                connection.ping()
                self._put_back(connection)
            else:
                connection.close()

    def _put_back(self, connection: Connection, *, is_next: bool = False) -> None:
        if connection.is_welcomed:
            idle = self._idle.setdefault(connection.address, [])
            idle.insert(len(idle) if is_next else 0, connection)
        elif len(handshakes := self._handshakes.setdefault(connection.address, [])) < HANDSHAKES_MAX:
            handshakes.append(connection)
        else:
            connection.close()
        if self.is_closed:
            self.close()

    def retire(self, address: str, node_id: int | None) -> None:
        """Close the idle connections to an address. With `node_id`, close only the connections to that node."""
        idle = self._idle.get(address, [])
        for connection in idle.copy():
            if node_id in (None, connection.node_id) and _claim(idle, connection):
                connection.close()

    def close(self) -> None:
        """Close all connections. A connection that is returned later is closed as well."""
        self.is_closed = True
        for connection in self._remove_all():
            connection.close()

    def close_after_fork(self) -> None:
        """Close this process's copies of its parent's connections."""
        for connection in self._remove_all():
            connection.close_after_fork()

    def _remove_all(self) -> Iterator[Connection]:
        for kept in [*self._idle.values(), *self._handshakes.values()]:
            yield from _claim_each(kept)


def _readable(connections: list[Connection]) -> list[Connection]:
    """Return the connections that have unread bytes, or have ended. Other threads may take or close them."""
    poll = select.poll()
    by_descriptor: dict[int, Connection] = {}
    for connection in connections:
        sock = connection.socket
        if sock is not None and (descriptor := sock.fileno()) >= 0:
            by_descriptor[descriptor] = connection
            poll.register(descriptor, select.POLLIN)
    return [by_descriptor[descriptor] for descriptor, _ in poll.poll(0)]


def _claim(kept: list[Connection], connection: Connection) -> bool:
    """Remove a connection from its list. Return False if another thread took it."""
    try:
        kept.remove(connection)
    except ValueError:
        return False
    return True


def _claim_each(kept: list[Connection]) -> Iterator[Connection]:
    for connection in kept.copy():
        if _claim(kept, connection):
            yield connection
