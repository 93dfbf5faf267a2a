"""Decides when a replica takes, receives and sends snapshots.

The work itself is in `snapshot_transfer.py`, and what follows for the log in `compaction.py`.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Final, Protocol

from msgspec.structs import replace

from raftnode.config.settings import NodeSettings
from raftnode.core.errors import InvalidRequest, SerializationError, StorageError
from raftnode.core.messages import InstallSnapshotRequest, InstallSnapshotResponse
from raftnode.core.types import NodeId
from raftnode.machine.errors import StateNotSaved
from raftnode.machine.sessions.machine import SessionMachine
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.membership.applied_config import AppliedMembers
from raftnode.replica.reporting.events import EventValue
from raftnode.replica.snapshots.compaction import Compaction
from raftnode.replica.snapshots.retention import Retention
from raftnode.replica.snapshots.snapshot_transfer import (
    STEP_SECONDS,
    SnapshotReceiving,
    SnapshotSending,
    SnapshotTaking,
    verify_step,
)
from raftnode.storage.filesystem import NoSpaceError, OpenFilesError
from raftnode.storage.snapshot_file import SnapshotDamaged, StoredSnapshot
from raftnode.storage.snapshots import SnapshotStore
from raftnode.storage.wal import Wal
from raftnode.wire.client import SnapshotInfo

SNAPSHOT_RETRY_SECONDS: Final = 10.0
"""How long to wait before the next try after a snapshot did not fit on the disk."""

BUSY_SHARE: Final = 0.1
"""How much of its time a node spends on taking a snapshot while it also has requests to answer. But see PACE."""

AWAITED_SHARE: Final = 0.5
"""The same while a client waits for the snapshot."""

PACE: Final = 8
"""A snapshot does not rest until it has written this many bytes for each byte of commands applied since it began.

A replaced value stays in memory until the snapshot has written it, and the process keeps that memory afterward. With
this pace, such values take at most about an eighth of the state's size.
"""

BYTES_PER_ENTRY: Final = 512
"""Between two snapshots, there is at least one entry for this many bytes of the last one, so that they cost little."""

COSTLY_SHARE: Final = 0.05
"""If the snapshots of a large state would take more than this share of a node's time, it skips every other one."""


class SnapshotListener(Protocol):
    """Gets the results of taking and receiving snapshots."""

    def snapshot_taken(self, stored: StoredSnapshot) -> None:
        """Called when a snapshot of this node's state is durable."""

    def snapshot_failed(self, error: StorageError) -> None:
        """Called if a snapshot of this node's state could not be stored."""

    def snapshot_installed(self, index: int) -> None:
        """Called when the machine has the state of a leader's snapshot."""


class Snapshots(Component):
    """The newest snapshot on disk, and the snapshots being taken, received or sent. Any call may raise StorageError."""

    def __init__(
        self,
        context: ReplicaContext,
        *,
        machine: SessionMachine,
        members: AppliedMembers,
        store: SnapshotStore,
        wal: Wal,
        retention: Retention,
        listener: SnapshotListener,
        window_bytes_max: int,
    ) -> None:
        super().__init__(context)
        self._machine = machine
        self._members = members
        self._store = store
        self._wal = wal
        self.retention = retention
        self.compaction = Compaction(context, wal=wal, newest=lambda: self.newest)
        self._listener = listener
        self._window_bytes_max = window_bytes_max
        self.on_damaged: Callable[[str, StorageError], None] = lambda path, error: None
        """Called with the path of a snapshot that cannot be read, and the error."""
        self.is_awaited: Callable[[], bool] = lambda: False
        """Returns whether a client waits for a new snapshot."""
        self._send_timer = context.timers.timer(self._send_due)
        self._resume_timer = context.timers.timer(self._resume)
        self._closed = False
        self.has_work = True
        """Whether `advance_taking()` may have something to do."""
        self.busy = False
        """Whether anything has arrived since the last step of taking a snapshot."""
        self._rests_until = 0.0
        self._step_ended_at = 0.0
        self.newest: StoredSnapshot | None = None
        """The newest snapshot on this node's disk."""
        self._newest_damaged = False
        """Whether the newest snapshot is damaged. It is then not sent, and another one is taken as soon as possible."""
        self.failure = ""
        """Why the latest try to take a snapshot failed; empty: it did not. The node then keeps trying."""
        self.bytes_since = 0
        """How many bytes of commands were applied since the newest snapshot."""
        self._bytes_covered = 0
        """How many of these bytes are in the snapshot that is being taken."""
        self._not_before = 0.0
        self._costly_until = 0.0
        """Until this time, another snapshot would exceed COSTLY_SHARE."""
        self.taking_seconds = 0.0
        """How long this node has worked on the last snapshot that it took."""
        self._taking: SnapshotTaking | None = None
        self._sending: dict[NodeId, SnapshotSending] = {}
        self._receiving = SnapshotReceiving(self._store, machine.loader)

    def open(self) -> StoredSnapshot | None:
        """Find the newest snapshot. Called once, before anything else."""
        self.newest = self._store.latest()
        latest = self._events.newest(("snapshot.failed", "snapshot.taken", "snapshot.installed"))
        if latest is not None and latest.type == "snapshot.failed":
            # A restart does not remove the cause.
            self.failure = str(latest.data.get("reason"))
        return self.newest

    def load(self, stored: StoredSnapshot) -> None:
        """Replace the machine's state and the applied members by a snapshot's. Raises StorageError."""
        try:
            self._machine.restore(self._store.chunks(stored))
        except SerializationError as error:
            raise StorageError(f"{stored.path} does not fit this program's machine: {error}") from error
        self._members.load(stored.configuration)

    def configure(self, settings: NodeSettings) -> None:
        """Apply new settings. `snapshot_keep` counts from the next snapshot on."""
        self._settings = settings
        self._store.keep = settings.snapshot_keep
        self.compaction.configure(settings)
        self.retention.configure(settings)

    def close(self) -> None:
        """Give up the snapshot that is being taken, and take no other: this node is stopping."""
        self._closed = True
        self.stop_taking()

    def abandon(self) -> None:
        """Close the files of unfinished snapshots, because this node has ended. Its process may go on."""
        # The next start removes what a failed disk leaves behind.
        with suppress(StorageError):
            self.close()
        with suppress(StorageError):
            self._receiving.abort()

    @property
    def sending_to(self) -> tuple[NodeId, ...]:
        """The members that a snapshot is being sent to."""
        return tuple(self._sending)

    def sent_to(self, peer: NodeId) -> tuple[int, int]:
        """Return the index of the snapshot being sent to `peer`, and how many bytes `peer` has; 0 and 0: none."""
        sending = self._sending.get(peer)
        return (0, 0) if sending is None else (sending.stored.index, sending.offset)

    def progress_of(self, peer: NodeId) -> tuple[int, int]:
        """Return how many bytes `peer` has of the snapshot being sent to it, and its size; 0 and 0: none."""
        sending = self._sending.get(peer)
        return (0, 0) if sending is None else (sending.offset, sending.stored.size_bytes)

    # Taking.

    @property
    def has_any(self) -> bool:
        """Whether this node has a snapshot, or is taking one."""
        return self.newest is not None or self._taking is not None

    @property
    def written(self) -> tuple[int, int]:
        """The index of the snapshot that is being taken, and how many bytes are written; 0 and 0: none."""
        return (0, 0) if self._taking is None else (self._taking.index, self._taking.written_bytes)

    def begin_taking(self) -> bool:
        """Begin to take a snapshot of the applied state. Return whether a snapshot is being taken now.

        False: no new entry is applied, the members at that entry are not known yet, or the disk is full.
        """
        if self._taking is not None:
            return True
        node = self._node
        index = node.last_applied
        if not index or self.has_intact(index):
            return False
        if not node.knows_configuration_at(index):
            # This node joined, and its log does not contain its own addition yet. A snapshot must name the members.
            return False
        try:
            self._wal.expect_snapshot(index)
            self._taking = SnapshotTaking(
                self._store, self._machine, index, node.term_at(index), node.configuration_at(index)
            )
        except NoSpaceError as error:
            self._taking_failed(error)
            return False
        self._bytes_covered = self.bytes_since
        self.has_work = True
        return True

    @property
    def period(self) -> int:
        """A snapshot is taken after each entry whose index is a multiple of this; 0: never.

        It grows with the state (thesis 5.1.2), so that the work for each entry does not. It grows by doubling: nodes
        whose newest snapshots differ in size still take every other snapshot at the same index.

        It doubles once more only if snapshots would exceed COSTLY_SHARE, because a longer log slows a restart.
        """
        period = least = self._settings.snapshot_entries
        if self.newest is not None:
            while 0 < period * BYTES_PER_ENTRY < self.newest.size_bytes:
                period *= 2
        return 2 * period if period > least and self._clock() < self._costly_until else period

    @property
    def survives_next(self) -> bool:
        """Whether the present state is expected to stay replayable after the next automatic snapshot."""
        progress = 0.0
        if self.period:
            progress = self._entries_since / self.period
        if self._bytes_due:
            progress = max(progress, self.bytes_since / self._bytes_due)
        return self.retention.survives_next_snapshot(progress)

    @property
    def _entries_since(self) -> int:
        """How many entries were applied after the newest snapshot."""
        return self._node.last_applied - (0 if self.newest is None else self.newest.index)

    @property
    def _bytes_due(self) -> int:
        """A snapshot is taken after this many bytes of commands; 0: never."""
        if not self._settings.snapshot_bytes or self.newest is None:
            return self._settings.snapshot_bytes
        return max(self._settings.snapshot_bytes, 2 * self.newest.size_bytes)

    def take_at(self, index: int) -> None:
        """Begin the snapshot that every node takes after entry `index`, which is applied.

        Called if `index` is a multiple of `period`. All nodes write the same bytes at the same index, so another node
        can continue to send a snapshot.
        """
        self._node.advance_applied(index)
        self.take_if_allowed()

    def take_if_allowed(self) -> None:
        """Begin a snapshot, unless this node is stopping or the last try has just failed."""
        if self._may_take():
            self.begin_taking()

    def has_intact(self, index: int) -> bool:
        """Return whether the newest snapshot has the entries up to `index`, and is not known to be damaged."""
        return not self._newest_damaged and index <= (0 if self.newest is None else self.newest.index)

    def advance_taking(self) -> bool:
        """Work on the snapshot that is being taken, or begin one that is due. Return whether to go on at once."""
        if self._receiving.index and self._receiving.index <= self._node.last_applied:
            # This node already has these entries, so the arriving snapshot would only take memory.
            self._node.abort_incoming_snapshot()
            self._receiving.abort()
        self.has_work = self._advance_taking()
        return self.has_work

    def _advance_taking(self) -> bool:
        if self._taking is None and (not self._is_due() or not self.begin_taking()):
            return False
        assert self._taking is not None
        began = self._clock()
        self._taking.due_bytes = PACE * (self.bytes_since - self._bytes_covered)
        if began < self._rests_until and not self._taking.is_behind:
            return False
        # The other work may have taken longer than the rest, for example with a slow fsync.
        earned = (began - self._step_ended_at) * AWAITED_SHARE / (1 - AWAITED_SHARE)
        self._taking.due_seconds = earned if self.is_awaited() else 0.0
        try:
            stored = self._taking.step(self._clock)
        except (NoSpaceError, SnapshotDamaged, StateNotSaved) as error:
            self._taking_failed(error)
            return False
        self._step_ended_at = self._clock()
        if stored is None:
            return not self._rest(began)
        self.taking_seconds = self._taking.seconds
        self._costly_until = self._clock() + self.taking_seconds / COSTLY_SHARE
        self._taking = None
        self._not_before = 0.0
        self.bytes_since -= self._bytes_covered
        self.newest, self._newest_damaged, self.failure = stored, False, ""
        self.compaction.run_if_allowed()
        self.retention.add(stored)
        begins = self._wal.archive.first_index
        self._emit("snapshot.taken", index=stored.index, size_bytes=stored.size_bytes, log_begins=begins)
        self._listener.snapshot_taken(stored)
        return True

    def _rest(self, began: float) -> bool:
        """If there are requests, leave them time after the step that began at `began`. Return whether to rest."""
        if not self.busy:
            return False
        self.busy = False
        now = self._clock()
        # A longer step waited for the disk or for the processor, so that time does not count.
        seconds = min(now - began, STEP_SECONDS)
        share = AWAITED_SHARE if self.is_awaited() else BUSY_SHARE
        self._rests_until = now + seconds * (1 / share - 1)
        self._resume_timer.set(self._rests_until)
        return self._rests_until > now

    def _taking_failed(self, error: StorageError) -> None:
        """Give up a snapshot that could not be stored. Keep the log, and try again later."""
        self.stop_taking()
        if isinstance(error, NoSpaceError):
            self.retention.make_room()
        self._costly_until = 0.0
        self.back_off()
        self.failure = str(error)
        self._emit("snapshot.failed", reason=str(error))
        self._listener.snapshot_failed(error)

    def back_off(self) -> None:
        """Begin no automatic snapshot for SNAPSHOT_RETRY_SECONDS."""
        self._not_before = self._clock() + SNAPSHOT_RETRY_SECONDS
        self._resume_timer.set(self._not_before)

    def _resume(self, now: float) -> None:
        """Go on after a rest or a failure. A timer keeps only its earliest time, so set it again for a later one."""
        self.has_work = True
        for until in (self._rests_until, self._not_before):
            if until > now:
                self._resume_timer.set(until)

    def _may_take(self) -> bool:
        return not self._closed and self._clock() >= self._not_before

    def _is_due(self) -> bool:
        """Return whether to take a snapshot at any index: after many bytes, or if `take_at` missed a snapshot.

        `take_at` misses a snapshot while another is being taken. After a failure, the next try waits for no index.
        """
        periods = 1 if self._not_before else 2
        has_grown = 0 < periods * self.period <= self._entries_since or 0 < self._bytes_due <= self.bytes_since
        return (has_grown or self._newest_damaged or bool(self.failure)) and self._may_take()

    def stop_taking(self) -> None:
        """Give up the snapshot that is being taken, if any."""
        if self._taking is not None:
            self._taking.abort()
            self._taking = None

    # Receiving.

    def handle_chunk(self, request: InstallSnapshotRequest) -> InstallSnapshotResponse:
        """Store the chunk first, because the core may use a snapshot only when it is durable and in the machine."""
        node = self._node
        stored = self._store_chunk(request) if node.wants_chunk(request) else None
        if stored is not None:
            # Use the configuration in the stored bytes: they were checked, unlike the copy in the message.
            request = replace(request, configuration=stored.configuration)
        response = node.handle_install_snapshot(request)
        if not node.snapshot_arriving:
            self._receiving.abort()
        if stored is not None and response.installed:
            self._install(stored)
        return response

    def _store_chunk(self, request: InstallSnapshotRequest) -> StoredSnapshot | None:
        """Store the chunk. Return the snapshot when it is complete. Raises InvalidRequest if that is impossible.

        After such an error, the leader is asked for the snapshot from its beginning.
        """
        try:
            if request.done:
                self._wal.expect_snapshot(request.last_included_index)
            return self._receiving.store(request)
        except InvalidRequest:
            self._node.abort_incoming_snapshot()
            raise
        except NoSpaceError as error:
            self._node.abort_incoming_snapshot()
            self.retention.make_room()
            raise InvalidRequest(
                f"there is not enough free space for the snapshot of entry {request.last_included_index}"
            ) from error

    def _install(self, stored: StoredSnapshot) -> None:
        self.stop_taking()
        self.newest, self._newest_damaged, self.failure = stored, False, ""
        self.bytes_since = 0
        self.retention.add(stored, is_received=True)
        self._members.load(stored.configuration)
        self._listener.snapshot_installed(stored.index)
        self._emit("snapshot.installed", index=stored.index, size_bytes=stored.size_bytes)

    # Sending.

    def start_sending(self, peer: NodeId) -> None:
        """Send the newest snapshot to a member, unless it is already getting one.

        A damaged snapshot is not sent. The core asks again, and by then there is a new snapshot.
        """
        if peer in self._sending or self._newest_damaged:
            return
        if self.newest is None:
            raise StorageError("the log was compacted, and there is no snapshot to send")
        self._store.pin(self.newest)
        self.compaction.hold(peer, self.newest)
        self._sending[peer] = SnapshotSending(self.newest, self._settings.snapshot_send_rate, self._window_bytes_max)
        self._send_timer.set(self._clock())
        self._emit(
            "snapshot.sending",
            peer=self._address_book.name_of(peer),
            index=self.newest.index,
            size_bytes=self.newest.size_bytes,
        )

    def stop_sending(self) -> None:
        """Stop sending to all members: this node no longer leads."""
        for peer in list(self._sending):
            self._end_sending(peer)

    def members_changed(self) -> None:
        """Stop sending to nodes that are no longer members."""
        members = self._node.configuration.members()
        for peer in [peer for peer in self._sending if peer not in members]:
            self._end_sending(peer)

    def _send_due(self, now: float) -> None:
        """Send the chunks that are due."""
        node = self._node
        for peer, sending in list(self._sending.items()):
            if self._sending.get(peer) is not sending:
                # This transfer ended together with another transfer of the same snapshot.
                continue
            if sending.offset == 0 and sending.tries and sending.stored != self.newest:
                # The transfer is still at its beginning, so send the newest snapshot instead.
                self._end_sending(peer)
                self.start_sending(peer)
                continue
            sending.expire(now)
            while now >= sending.due_at and self._is_whole(sending):
                try:
                    request = sending.request(self._store, node.current_term, node.node_id, node.group_id)
                except StorageError as error:
                    self.found_damaged(sending.stored.path, error)
                    break
                sending.sent(now)
                self._transport.send_request(peer, request)
        if self._sending:
            self._send_timer.set(min(sending.due_at for sending in self._sending.values()))

    def _is_whole(self, sending: SnapshotSending) -> bool:
        """Check more of a snapshot before it is sent. Return whether the check is complete and found no damage."""
        if sending.is_doubtful:
            sending.is_doubtful = False
            sending.unchecked = self._store.chunks(sending.stored)
        if sending.unchecked is not None:
            try:
                if not verify_step(sending.unchecked, self._clock):
                    return False
            except StorageError as error:
                self.found_damaged(sending.stored.path, error)
                return False
            sending.unchecked = None
        return True

    def found_damaged(self, path: str, error: StorageError) -> None:
        """Stop sending a snapshot that cannot be read. If it is the newest, take another one."""
        for peer in [peer for peer, sending in self._sending.items() if sending.stored.path == path]:
            self._end_sending(peer)
        if isinstance(error, OpenFilesError):
            # That proves nothing about the file. The core asks for the snapshot again.
            return
        self._store.distrust(path)
        self.retention.forget(path)
        self.on_damaged(path, error)
        if self.newest is not None and self.newest.path == path:
            self._newest_damaged = self.has_work = True

    def replace_missing(self) -> None:
        """Take another snapshot if the newest one was deleted. Without it, this node could not start again."""
        newest = self.newest
        if newest is None or self._newest_damaged:
            return
        try:
            is_there = self._store.covers(newest.index)
        except StorageError:
            # The directory cannot be read now, which proves nothing.
            return
        if not is_there:
            self.found_damaged(newest.path, StorageError(f"{newest.path} was deleted"))

    def handle_answer(self, peer: NodeId, response: InstallSnapshotResponse) -> None:
        """Handle a member's response to a chunk of a snapshot."""
        self._node.handle_install_snapshot_response(peer, response)
        sending = self._sending.get(peer)
        if sending is None or not sending.answered(response, self._clock()):
            return
        if response.installed or sending.done:
            # Done without "installed": the member already had all entries of the snapshot.
            self._emit(
                "snapshot.sent",
                peer=self._address_book.name_of(peer),
                index=sending.stored.index,
                size_bytes=sending.stored.size_bytes,
            )
            self._end_sending(peer)
        else:
            self._send_timer.set(sending.due_at)

    def note_receiving(self, peer: NodeId) -> None:
        """Note that data is still arriving at `peer`, so its chunk is not lost."""
        if (sending := self._sending.get(peer)) is not None:
            sending.still_arriving(self._clock())

    def _end_sending(self, peer: NodeId) -> None:
        self._store.unpin(self._sending.pop(peer).stored)

    def _emit(self, event: str, **data: EventValue) -> None:
        self._events.emit(event, self._node.current_term, **data)


def snapshot_info(stored: StoredSnapshot) -> SnapshotInfo:
    """Return the description of a stored snapshot for the client protocol."""
    return SnapshotInfo(
        stored.index,
        stored.term,
        stored.size_bytes,
        stored.created_at,
        stored.path.rpartition("/")[2],
        list(stored.configuration.voters),
    )
