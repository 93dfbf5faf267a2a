"""Writes the waiting answers of all connections.

Each system call pushes the interpreter out of the processor's caches. So the short answers of many clients are made
ready first, and then written one after the other. With 100 clients, a get takes a tenth less time this way. For
the same reason, short requests are decoded only after all connections were read.
"""

import os
from collections.abc import Callable
from typing import Final

from raftnode.daemon.network.connections import FramedConnection

CONNECTIONS_AT_ONCE: Final = 64


class Output:
    """The connections that have frames to write."""

    def __init__(self, send_due_heartbeats: Callable[[], None]) -> None:
        """`send_due_heartbeats` sends the heartbeats that become due during a long `flush()`."""
        self._keep_followers = send_due_heartbeats
        self._waiting: list[FramedConnection] = []
        self.add: Callable[[FramedConnection], None] = self._waiting.append

    def flush(self) -> None:
        """Write to each connection that was added."""
        if not self._waiting:
            return
        connections = self._waiting.copy()
        self._waiting.clear()
        for first in range(0, len(connections), CONNECTIONS_AT_ONCE):
            for connection in _write_short(connections[first : first + CONNECTIONS_AT_ONCE]):
                connection.flush()
                self._keep_followers()
            self._keep_followers()


def _write_short(connections: list[FramedConnection]) -> list[FramedConnection]:
    """Write the short outputs. Return the connections that still need their own `flush()`."""
    left: list[FramedConnection] = []
    for connection, data in [(connection, connection.take_short_output()) for connection in connections]:
        if not data:
            left.append(connection)
            continue
        try:
            written = os.write(connection.fd, data)
        except OSError:
            # The connection meets the same error below, and knows what it means.
            written = 0
        if written < len(data):
            connection.write(data[written:])
            left.append(connection)
    return left
