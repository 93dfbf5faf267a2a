"""Requests a window of a snapshot's pieces on one connection, so that a download does not wait for each round trip."""

import time
from collections import deque
from typing import Final

from raftctl.cluster.connection import Cluster
from raftnode.client.connections.connection import Connection
from raftnode.client.dispatch.discovery import SILENT_S
from raftnode.client.errors import ConnectionFailed
from raftnode.wire.client import SNAPSHOT_LEASE_S, Answer, ReadSnapshot, SnapshotInfo, SnapshotPiece
from raftnode.wire.window import Window

RENEW_S: Final = SNAPSHOT_LEASE_S / 6
"""After this time without a request, the snapshot's lease is renewed."""


class ReadAhead:
    """Gives the pieces that follow a full piece, in order.

    It stops at any failure. The caller then asks for that piece alone, with the retries and errors of `ask_member()`.
    """

    def __init__(self, cluster: Cluster, address: str) -> None:
        self._cluster = cluster
        self._pool = cluster.pool
        self._address = address
        self._connection: Connection | None = None
        self._window = Window()
        self._unsent: deque[ReadSnapshot] = deque()
        self._sent: deque[tuple[int, float]] = deque()
        """The id and the time of each request whose piece the caller has not taken."""
        self._arrived: dict[int, Answer] = {}
        self._renewal = ReadSnapshot(0, 0, 0, 0, 1)
        """A request for one byte, whose answer is ignored."""
        self._requested_at = 0.0

    def start(self, snapshot: SnapshotInfo, offset: int, piece_bytes: int) -> None:
        """Read from `offset` on, over the connection that has just brought a piece. Does nothing while it reads."""
        if self._connection is None:
            self._connection = self._pool.take(self._address)
            offsets = range(offset, snapshot.size_bytes, piece_bytes)
            self._unsent = deque(ReadSnapshot(0, snapshot.index, snapshot.term, at, piece_bytes) for at in offsets)
            self._renewal = ReadSnapshot(0, snapshot.index, snapshot.term, offset, 1)

    def next_piece(self) -> SnapshotPiece | None:
        """Return the next piece within the cluster's deadline, or None if this has stopped."""
        if self._connection is None:
            return None
        try:
            answer = self._next_answer(self._connection)
        except ConnectionFailed:
            answer = None
        if isinstance(answer, SnapshotPiece):
            return answer
        self.close()
        return None

    def _next_answer(self, connection: Connection) -> Answer:
        while self._unsent and len(self._sent) < self._window.size:
            self._requested_at = time.monotonic()
            self._sent.append((connection.send(self._unsent.popleft()), self._requested_at))
        # Only a request renews the lease, and none is due while the window shrinks or the last pieces arrive.
        if time.monotonic() - self._requested_at > RENEW_S:
            self._requested_at = time.monotonic()
            connection.send(self._renewal)
        connection.flush()
        number, sent_at = self._sent.popleft()
        deadline = self._cluster.deadline.idle_limit(SILENT_S)
        while number not in self._arrived:
            if self._cluster.deadline.passed:
                raise connection.silence(deadline)
            self._arrived |= {answer.id: answer for answer in connection.receive(number, deadline)}
        self._window.answered(time.monotonic() - sent_at)
        return self._arrived.pop(number)

    def close(self) -> None:
        """Stop, and drop the pieces in flight."""
        if self._connection is not None:
            if self._connection.is_idle():
                self._pool.keep(self._connection)
            else:
                self._connection.close()
        self._connection = None
        self._sent.clear()
        self._arrived.clear()
        self._window.reset()
