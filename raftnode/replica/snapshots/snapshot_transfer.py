"""Takes snapshots of the state machine, sends them to members, and receives them from a leader.

This work advances a little in every turn, so that it does not delay the node's other work.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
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

CHUNK_BYTES: Final = 512 * 1024
"""How much data one InstallSnapshot message carries."""

STEP_SECONDS: Final = 0.002
"""How long one turn works on a snapshot that is being taken, so that requests do not wait for it."""

CATCH_UP_STEPS: Final = 4
"""How many times longer a turn may work on a snapshot that has fallen behind the writes."""

RESEND_SECONDS: Final = 1.0
"""A chunk without an answer is sent again if nothing has arrived at the member for this long."""


def verify_step(chunks: Iterator[object], clock: Callable[[], float]) -> bool:
    """Read a snapshot for about STEP_SECONDS. Return whether all of it was read and is intact. Raises StorageError.

    It is read before it is sent, because the receiver would refuse a damaged snapshot only after a long transfer.
    """
    until = clock() + STEP_SECONDS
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
        """Write for about STEP_SECONDS, or up to CATCH_UP_STEPS times as long while the snapshot is behind.

        Return the snapshot when it is complete and durable. Raises StorageError.
        """
        began = clock()
        try:
            for chunk in self._chunks:
                self._writer.write(chunk)
                if clock() >= began + STEP_SECONDS * (CATCH_UP_STEPS if self.is_behind else 1):
                    return None
            return self._writer.finish()
        finally:
            self.seconds += clock() - began

    def abort(self) -> None:
        """Give up, and remove what was written."""
        self._chunks.close()
        self._writer.abort()


@dataclass(slots=True)
class SnapshotSending:
    """Sends one snapshot to one member, a chunk at a time. An answer to a chunk asks for the next one."""

    peer: NodeId
    stored: StoredSnapshot
    bytes_per_second: int = 0
    """How fast to send at most; 0: as fast as the member answers."""
    offset: int = 0
    resend_at: float = 0.0
    """When the chunk at `offset` is to be sent, for the first time or again."""
    _next_at: float = 0.0
    tries: int = 0
    """How often the chunk at `offset` was sent."""
    is_doubtful: bool = True
    """Whether to check the file before more of it is sent: at first, and if the member does not accept chunks."""
    unchecked: Iterator[bytes] | None = None
    """The rest of the file to check before more of it is sent; None: no check is under way."""

    @property
    def _chunk_bytes(self) -> int:
        """At a low rate, a chunk is the data of one second, so the member still answers often."""
        return min(CHUNK_BYTES, self.bytes_per_second or CHUNK_BYTES)

    def request(self, store: SnapshotStore, term: int, leader: NodeId, group: int) -> InstallSnapshotRequest:
        """Return the chunk at `offset`. Raises StorageError."""
        data = store.read_raw(self.stored, self.offset, self._chunk_bytes)
        done = self.offset + len(data) >= self.stored.size_bytes
        return InstallSnapshotRequest(
            term,
            leader,
            self.stored.index,
            self.stored.term,
            self.offset,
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

    def is_due(self, now: float) -> bool:
        """Return whether to send the chunk at `offset` now."""
        return now >= self.resend_at

    def sent(self, now: float) -> None:
        """Record that the chunk at `offset` was sent."""
        self.tries += 1
        # After 3 tries, then 30 and so on: most members that do not answer are gone.
        self.is_doubtful = self.is_doubtful or self.tries in _DOUBTFUL_TRIES
        self.resend_at = now + RESEND_SECONDS
        self._next_at = now + (self._chunk_bytes / self.bytes_per_second if self.bytes_per_second else 0.0)

    def still_arriving(self, now: float) -> None:
        """Wait longer for the answer to a chunk that was sent."""
        if self.tries:
            self.resend_at = now + RESEND_SECONDS

    def answered(self, response: InstallSnapshotResponse) -> bool:
        """Go on at the offset in the member's answer. Return whether the answer was about this snapshot.

        An answer may ask for the chunk that was just sent: it is a duplicate, or the chunk was lost. In both cases the
        chunk is sent again only after RESEND_SECONDS, so that duplicate answers do not double the traffic.
        """
        if response.last_included_index != self.stored.index:
            return False
        wanted = min(response.next_offset, self.stored.size_bytes)
        if wanted != self.offset:
            self.is_doubtful = self.is_doubtful or wanted < self.offset
            self.offset, self.resend_at, self.tries = wanted, self._next_at, 0
        return True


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
