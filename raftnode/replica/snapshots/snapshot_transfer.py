"""Takes snapshots of the state machine, sends them to members, and receives them from a leader.

This work advances a little in every turn, so that it does not delay the node's other work.
"""

from collections.abc import Callable, Iterator
from typing import Final

from raftnode.core.membership import Configuration
from raftnode.core.messages import InstallSnapshotRequest, InstallSnapshotResponse
from raftnode.core.types import NodeId
from raftnode.machine.protocol import Loader
from raftnode.machine.sessions.machine import SessionMachine
from raftnode.machine.sessions.session import SESSION_OVERHEAD_BYTES
from raftnode.storage.snapshot_file import StoredSnapshot
from raftnode.storage.snapshots import SnapshotReceiver, SnapshotRejected, SnapshotStore, SnapshotWriter
from raftnode.wire.calls import EXACT_LEVEL
from raftnode.wire.window import Window

CHUNK_BYTES: Final = 512 * 1024
"""How much data one InstallSnapshot message carries."""

STEP_SECONDS: Final = 0.002
"""How long one turn works on a snapshot that is being taken, so that requests do not wait for it."""

CATCH_UP_STEPS: Final = 4
"""How many times longer a turn may work on a snapshot that has fallen behind the writes, or that a client awaits."""

BURST_SECONDS: Final = 0.03
"""How much unused time of the send rate a late turn may make up for."""

RESEND_SECONDS: Final = 1.0
"""A chunk without an answer is sent again if nothing has arrived at the member for this long."""


def verify_step(chunks: Iterator[object], clock: Callable[[], float], steps: int = 1) -> bool:
    """Read a snapshot for `steps` times STEP_SECONDS. Return whether all was read and is intact. Raises StorageError.

    It is read before it is sent, because the receiver would refuse a damaged snapshot only after a long transfer.
    """
    until = clock() + steps * STEP_SECONDS
    return all(clock() < until for _ in chunks)


_DOUBTFUL_TRIES: Final = frozenset(3 * 10**power for power in range(9))


class SnapshotTaking:
    """Writes the state after entry `index` to disk. Call `step()` until it returns the stored snapshot."""

    def __init__(
        self, store: SnapshotStore, machine: SessionMachine, index: int, term: int, configuration: Configuration
    ) -> None:
        self.index = index
        self.due_bytes = 0
        """How much should be written by now."""
        self.due_seconds = 0.0
        """How long the next step should take, if that is more than STEP_SECONDS."""
        self.seconds = 0.0
        """How long all steps have taken."""
        self._writer: SnapshotWriter = store.writer(index, term, configuration, is_exact=machine.level >= EXACT_LEVEL)
        self._chunks = machine.snapshot()
        self._session_bytes = machine.session_count * SESSION_OVERHEAD_BYTES

    @property
    def written_bytes(self) -> int:
        return self._writer.size_bytes

    @property
    def is_behind(self) -> bool:
        """Whether less than `due_bytes` is written.

        Sessions count with their size in memory. In the file they are so small that a node could not write them fast
        enough, and would never rest.
        """
        return self._session_bytes + self.written_bytes < self.due_bytes

    def step(self, clock: Callable[[], float]) -> StoredSnapshot | None:
        """Write for about STEP_SECONDS, or up to CATCH_UP_STEPS times as long while more bytes or seconds are due.

        Return the snapshot when it is complete and durable. Raises StorageError.
        """
        began = clock()
        try:
            for chunk in self._chunks:
                self._writer.write(chunk)
                now = clock()
                is_due = self.is_behind or now < began + self.due_seconds
                if now >= began + STEP_SECONDS * (CATCH_UP_STEPS if is_due else 1):
                    return None
            return self._writer.finish()
        finally:
            self.seconds += clock() - began

    def abort(self) -> None:
        """Give up, and remove what was written."""
        self._chunks.close()
        self._writer.abort()


class SnapshotSending:
    """Sends one snapshot to one member. Each answer names the first byte that the member lacks.

        | answered | in flight | not sent |
        0          offset      _next_offset

    The member stores chunks only in order. So after a loss, sending begins again at `offset`, with a single chunk.
    """

    def __init__(self, stored: StoredSnapshot, bytes_per_second: int, window_bytes_max: int) -> None:
        """With 0 `bytes_per_second`, only the window limits the rate."""
        self.stored = stored
        self.offset = 0
        self.tries = 0
        """How often the chunk at `offset` was sent alone."""
        self.is_doubtful = True
        """Whether to check the file before more of it is sent: at first, and if the member does not accept chunks."""
        self.unchecked: Iterator[bytes] | None = None
        """The rest of the file to check before more of it is sent; None: no check is under way."""
        # At a low rate, a chunk is the data of one second, so the member still answers often.
        self._chunk_bytes = min(CHUNK_BYTES, bytes_per_second or CHUNK_BYTES)
        self._chunk_seconds = self._chunk_bytes / bytes_per_second if bytes_per_second else 0.0
        self._window = Window(window_bytes_max // self._chunk_bytes)
        self._in_flight: dict[int, float] = {}
        """When each unanswered chunk was sent, by the offset of its end."""
        self._next_at = 0.0
        """When the rate allows the next chunk."""
        self._lost_at = 0.0
        """When the chunks in flight count as lost."""

    @property
    def _next_offset(self) -> int:
        return max(self._in_flight, default=self.offset)

    def request(self, store: SnapshotStore, term: int, leader: NodeId, group: int) -> InstallSnapshotRequest:
        """Return the next chunk. Raises StorageError."""
        offset = self._next_offset
        data = store.read_raw(self.stored, offset, self._chunk_bytes)
        done = offset + len(data) >= self.stored.size_bytes
        return InstallSnapshotRequest(
            term,
            leader,
            self.stored.index,
            self.stored.term,
            offset,
            data,
            done,
            group,
            self.stored.configuration if done else None,
            checksum=self.stored.checksum,
        )

    @property
    def done(self) -> bool:
        """Whether the member has answered for every byte."""
        return self.offset >= self.stored.size_bytes

    @property
    def due_at(self) -> float:
        """When to call `expire()` and send the next chunk."""
        has_room = len(self._in_flight) < self._window.size and self._next_offset < self.stored.size_bytes
        return self._next_at if has_room else self._lost_at

    def expire(self, now: float) -> None:
        """Give up the chunks in flight if their answer is overdue."""
        if self._in_flight and now >= self._lost_at:
            self._rewind()

    def sent(self, now: float) -> None:
        """Record that the next chunk was sent."""
        if not self._in_flight:
            self.tries += 1
            # After 3 tries, then 30 and so on: most members that do not answer are gone.
            self.is_doubtful = self.is_doubtful or self.tries in _DOUBTFUL_TRIES
            self._lost_at = now + RESEND_SECONDS
        self._in_flight[min(self._next_offset + self._chunk_bytes, self.stored.size_bytes)] = now
        self._next_at = max(self._next_at, now - BURST_SECONDS) + self._chunk_seconds

    def still_arriving(self, now: float) -> None:
        """Wait longer for the answers to the chunks in flight."""
        self._lost_at = now + RESEND_SECONDS

    def answered(self, response: InstallSnapshotResponse, now: float) -> bool:
        """Go on at the offset in the member's answer. Return whether the answer was about this snapshot.

        An answer may repeat the last offset: it is a duplicate, or a chunk was lost. In both cases the chunk is sent
        again only after RESEND_SECONDS, so that duplicate answers do not double the traffic.
        """
        if response.last_included_index != self.stored.index:
            return False
        wanted = min(response.next_offset, self.stored.size_bytes)
        if wanted == self.offset:
            return True
        if wanted in self._in_flight:
            self._window.answered(now - self._in_flight[wanted])
            self._in_flight = {end: at for end, at in self._in_flight.items() if end > wanted}
            self.still_arriving(now)
        else:
            # The member has a part from an earlier leader or connection, or has lost its part.
            self.is_doubtful = self.is_doubtful or wanted < self.offset
            self._rewind()
        self.offset, self.tries = wanted, 0
        return True

    def _rewind(self) -> None:
        self._in_flight.clear()
        self._window.reset()


class SnapshotReceiving:
    """Stores the snapshot that is arriving, if there is one. The core decides which chunk is next."""

    def __init__(self, store: SnapshotStore, loader: Callable[[], Loader | None] = lambda: None) -> None:
        """`loader()` returns an object that loads the snapshot into the machine while it arrives."""
        self._store = store
        self._loader = loader
        self._receiver: SnapshotReceiver | None = None

    @property
    def index(self) -> int:
        """The last entry that the arriving snapshot covers; 0: none is arriving."""
        return 0 if self._receiver is None else self._receiver.index

    def store(self, request: InstallSnapshotRequest) -> StoredSnapshot | None:
        """Store a chunk that the core wants. Return the snapshot when it is complete and durable.

        Raises SnapshotRejected if the bytes are not a snapshot; StorageError. Both remove what has arrived.
        """
        if request.offset == 0:
            self.abort()
            self._receiver = self._store.receiver(
                request.last_included_index, request.last_included_term, loader=self._loader()
            )
        if self._receiver is None:
            raise SnapshotRejected(f"snapshot bytes from {request.offset}: the earlier bytes are missing")
        try:
            self._receiver.write(request.offset, request.data)
            if not request.done:
                return None
            stored = self._receiver.finish()
        except BaseException:
            # The next try needs the disk space of these chunks.
            self.abort()
            raise
        self._receiver = None
        return stored

    def abort(self) -> None:
        """Remove what has arrived."""
        receiver, self._receiver = self._receiver, None
        if receiver is not None:
            receiver.abort()
