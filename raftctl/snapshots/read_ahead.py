"""Requests a window of a snapshot's pieces on one connection, so that a download does not wait for each round trip."""

import time
from collections import deque

from raftctl.cluster.connection import Cluster
from raftnode.client.connections.connection import Connection
from raftnode.client.dispatch.discovery import SILENT_S
from raftnode.client.errors import ConnectionFailed
from raftnode.wire.client import Answer, ReadSnapshot, SnapshotInfo, SnapshotPiece
from raftnode.wire.window import Window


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

    def start(self, snapshot: SnapshotInfo, offset: int, piece_bytes: int) -> None:
        """Read from `offset` on, over the connection that has just brought a piece. Does nothing while it reads."""
        if self._connection is None:
            self._connection = self._pool.take(self._address)
            offsets = range(offset, snapshot.size_bytes, piece_bytes)
            self._unsent = deque(ReadSnapshot(0, snapshot.index, snapshot.term, at, piece_bytes) for at in offsets)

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
            self._sent.append((connection.send(self._unsent.popleft()), time.monotonic()))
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
