"""Handles clients' requests to take a snapshot, to list the snapshots, and to read one piece by piece."""

import zlib
from collections.abc import Callable, Hashable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Final

from raftnode.core.errors import StorageError
from raftnode.replica.component import ReplicaContext
from raftnode.replica.requests.pending import PendingRequest, PendingRequests
from raftnode.replica.requests.replies import Replies, refused, unreadable
from raftnode.replica.snapshots.scheduler import Snapshots, snapshot_info
from raftnode.replica.snapshots.snapshot_transfer import CATCH_UP_STEPS, verify_step
from raftnode.replica.timers import Timers
from raftnode.storage.filesystem import NoSpaceError, OpenFilesError
from raftnode.storage.snapshot_file import StoredSnapshot
from raftnode.storage.snapshots import SnapshotStore
from raftnode.wire import client as wire
from raftnode.wire.client import (
    SNAPSHOT_LEASE_S,
    SNAPSHOT_PIECE_BYTES_MAX,
    ErrorCode,
    Failed,
    ReadSnapshot,
    SnapshotInfo,
    SnapshotPiece,
)
from raftnode.wire.codes import Refusal

VERIFIED_CACHE_SECONDS: Final = 10.0
"""How long a checked snapshot is not checked again."""


class SnapshotFiles:
    """Reads pieces of stored snapshots. A snapshot that was read lately is pinned: a newer one does not remove it.

    Leases do not belong to connections, so a client can continue over a new connection.
    """

    def __init__(self, store: SnapshotStore, clock: Callable[[], float], timers: Timers) -> None:
        self._store = store
        self._clock = clock
        self._timer = timers.timer(self.expire)
        self._leases: dict[tuple[int, int], tuple[StoredSnapshot, float]] = {}
        self._read_out: set[tuple[int, int]] = set()
        """The snapshots whose last byte was sent, but which no client has confirmed since."""

    def read(self, request: ReadSnapshot) -> SnapshotPiece | Failed:
        """Answer a request for a piece. Raises StorageError if the disk fails."""
        stored = self.find(request.index, request.term)
        if stored is None:
            named = f"of index {request.index} and term {request.term}" if request.index else "at all"
            return Failed(request.id, ErrorCode.NOT_FOUND, f"this node has no snapshot {named}")
        if request.offset > stored.size_bytes:
            return Failed(
                request.id,
                ErrorCode.BAD_REQUEST,
                f"the snapshot has {stored.size_bytes} bytes: offset {request.offset} is out of range",
            )
        self._renew(stored)
        data = self._store.read_raw(stored, request.offset, min(request.bytes_max, SNAPSHOT_PIECE_BYTES_MAX))
        if data and request.offset + len(data) == stored.size_bytes:
            self._read_out.add((stored.index, stored.term))
        return SnapshotPiece(request.id, snapshot_info(stored), request.offset, data, zlib.crc32(data))

    def confirmed(self, piece: SnapshotPiece) -> bool:
        """Return whether `piece` answers a client that has the whole file: it asked for data after the last byte.

        Returns True only once for each time that the last byte was sent.
        """
        snapshot = piece.snapshot
        key = (snapshot.index, snapshot.term)
        if piece.offset != snapshot.size_bytes or key not in self._read_out:
            return False
        self._read_out.remove(key)
        return True

    def expire(self, now: float) -> None:
        """Unpin snapshots that were not read for a while."""
        for key, (stored, until) in list(self._leases.items()):
            if until <= now:
                del self._leases[key]
                self._read_out.discard(key)
                self._store.unpin(stored)
        if self._leases:
            self._timer.set(min(until for _, until in self._leases.values()))

    def find(self, index: int, term: int) -> StoredSnapshot | None:
        """Return the snapshot that a request names: of an entry, or the newest if `index` is 0."""
        if not index:
            return self._store.latest()
        if (index, term) in self._leases:
            return self._leases[index, term][0]
        return self._store.find(index, term)

    def _renew(self, stored: StoredSnapshot) -> None:
        key = (stored.index, stored.term)
        if key not in self._leases:
            self._store.pin(stored)
        until = self._clock() + SNAPSHOT_LEASE_S
        self._leases[key] = (stored, until)
        self._timer.set(until)


@dataclass(slots=True, eq=False)
class PendingSnapshot(PendingRequest):
    """A request for a snapshot of entry `index` or a later one."""

    index: int


class SnapshotRequests(PendingRequests[PendingSnapshot]):
    """The waiting requests for a new snapshot. Also lists and reads the existing snapshots."""

    def __init__(
        self,
        context: ReplicaContext,
        *,
        snapshots: Snapshots,
        files: SnapshotFiles,
        store: SnapshotStore,
        replies: Replies,
        on_saved: Callable[[Hashable, SnapshotInfo], None],
    ) -> None:
        """`on_saved(client, snapshot)` is called when a client has confirmed that it has the whole file."""
        super().__init__(context, replies)
        self._snapshots = snapshots
        snapshots.is_awaited = lambda: bool(self)
        self._files = files
        self._store = store
        self._on_saved = on_saved
        self._unread: dict[str, Iterator[bytes]] = {}
        """The rest of each snapshot that must be checked before clients get it, by its path."""
        self._whole: dict[str, float] = {}
        """Until when the last checked snapshot counts as intact, by its path."""

    def trigger(self, client: Hashable, request: wire.TriggerSnapshot) -> None:
        """Answer when a snapshot on disk has every entry that is applied now. Take one if the newest does not."""
        pending = PendingSnapshot(client, request.id, self._node.last_applied)
        self._wait(pending)
        if self._snapshots.begin_taking() or not self:
            # The snapshot is being taken; or the disk is full, and every waiting request was answered.
            return
        newest = self._snapshots.newest
        if newest is not None:
            self._answer(pending, wire.SnapshotTaken(request.id, False, snapshot_info(newest)))
        else:
            message = "there is no state to snapshot yet: nothing is applied, or this node only just joined"
            self._answer(pending, refused(request.id, Refusal.NOTHING_APPLIED, message))

    def list_snapshots(self, client: Hashable, request: wire.ListSnapshots) -> None:
        """Name the snapshots on this node's disk."""
        self._replies.answer_when_writable(client, request.id, lambda: self._name_all(request.id))

    def _name_all(self, request_id: int) -> wire.SnapshotsResult:
        found, damaged = self._store.intact()
        for error in damaged:
            self._snapshots.found_damaged(error.file, error)
        return wire.SnapshotsResult(request_id, [snapshot_info(stored) for stored in found])

    def read(self, client: Hashable, request: wire.ReadSnapshot) -> None:
        """Answer with a piece of a snapshot. Raises StorageError if the disk fails."""
        self._replies.answer_when_writable(client, request.id, lambda: self._read(client, request))

    def _read(self, client: Hashable, request: wire.ReadSnapshot) -> SnapshotPiece | Failed | None:
        """Return a piece. Before the first piece, this node checks the whole file, which may take many turns.

        If several clients begin at the same time, the file is checked only once.
        """
        stored = self._files.find(request.index, request.term) if request.offset == 0 else None
        if stored is None or self._whole.get(stored.path, 0.0) > self._clock():
            return self._read_piece(client, request)
        try:
            unread = self._unread.setdefault(stored.path, self._store.chunks(stored))
            is_whole = verify_step(unread, self._clock, CATCH_UP_STEPS)
        except StorageError as error:
            del self._unread[stored.path]
            if isinstance(error, OpenFilesError):
                return Failed(request.id, ErrorCode.BUSY, str(error))
            is_newest = stored == self._snapshots.newest
            self._snapshots.found_damaged(stored.path, error)
            if not is_newest:
                return unreadable(request.id, error)
            message = f"the snapshot of entry {stored.index} is damaged, and this node is taking a new one"
            return Failed(request.id, ErrorCode.BUSY, message)
        if not is_whole:
            self._replies.answer_next_turn(client, request.id, partial(self._read, client, request))
            return None
        del self._unread[stored.path]
        self._whole = {stored.path: self._clock() + VERIFIED_CACHE_SECONDS}
        return self._read_piece(client, request)

    def _read_piece(self, client: Hashable, request: wire.ReadSnapshot) -> SnapshotPiece | Failed:
        answer = self._files.read(request)
        if isinstance(answer, SnapshotPiece) and self._files.confirmed(answer):
            self._on_saved(client, answer.snapshot)
        return answer

    def taken(self, stored: StoredSnapshot) -> None:
        """Answer the requests that this snapshot satisfies. Those that need later entries get the next snapshot."""
        # The file may have replaced a damaged one that a client had begun to read.
        self._unread.pop(stored.path, None)
        satisfied = [pending for pending in self.waiting if pending.index <= stored.index]
        for pending in satisfied:
            self._replies.count_work(pending.client, self._snapshots.taking_seconds / len(satisfied))
            self._answer(pending, wire.SnapshotTaken(pending.request_id, True, snapshot_info(stored)))
        if self:
            self._snapshots.begin_taking()

    def failed(self, error: StorageError) -> None:
        """Answer the requests for a snapshot, because it could not be stored."""
        code = ErrorCode.NO_SPACE if isinstance(error, NoSpaceError) else ErrorCode.REFUSED
        for pending in self.take_all():
            self._replies.fail(pending.client, pending.request_id, code, str(error))

    def installed(self) -> None:
        """Answer the requests for a snapshot, because one from the leader arrived first."""
        for pending in self.take_all():
            message = "a snapshot from the leader arrived meanwhile"
            self._replies.fail(pending.client, pending.request_id, ErrorCode.BUSY, message)
