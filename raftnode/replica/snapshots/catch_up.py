"""Decides how a member catches up if it lacks entries that Raft has compacted, and sends them from the archive.

The core asks for a snapshot then. But a member loses its past with a snapshot, and a rolling restart must not cost
that. So the member gets the archived entries, unless a snapshot is the better choice:

- Its log is empty, so it has no past to lose.
- It lacks more than both `LACKING_BYTES_MAX` and the snapshot's size.
- The archive does not reach back far enough, or cannot be read.

The entries travel in ordinary AppendEntries requests. The core sees the acknowledgements too, and takes over when the
member has reached the end of the archive.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from raftnode.core.errors import StorageError
from raftnode.core.messages import AppendEntriesRequest, AppendEntriesResponse
from raftnode.core.progress import Progress, ProgressState
from raftnode.core.storage import data_bytes
from raftnode.core.types import LogEntry, NodeId, NodeRole
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.snapshots.scheduler import Snapshots
from raftnode.storage.archive import Place
from raftnode.storage.wal import Wal

LACKING_BYTES_MAX: Final = 256 << 20

ENTRIES_AT_ONCE: Final = 2000
BYTES_AT_ONCE: Final = 512 * 1024
"""How much one request has. A member gets one request in a turn."""

WINDOW_REQUESTS: Final = 16
WINDOW_BYTES: Final = WINDOW_REQUESTS * BYTES_AT_ONCE
"""How much may be unacknowledged."""


@dataclass(slots=True)
class _Member:
    """A member that catches up in this term."""

    progress: Progress
    term: int
    ask_at: float
    """When to send an empty request, whose refusal would show that another request was lost."""
    step: int = 1
    """How far the next refusal moves the probe back at least. It doubles, because a conflicting tail may be long."""


class CatchUp(Component):
    """Answers the core's requests for a snapshot. `send` sends a leader's request, as the replica does."""

    def __init__(
        self,
        context: ReplicaContext,
        *,
        wal: Wal,
        snapshots: Snapshots,
        send: Callable[[NodeId, AppendEntriesRequest], None],
    ) -> None:
        super().__init__(context)
        self._wal = wal
        self._snapshots = snapshots
        self._send = send
        self._timer = context.timers.timer(self._send_due)
        self._members: dict[NodeId, _Member] = {}

    def begin(self, peer: NodeId) -> None:
        """Let a member catch up, unless that is under way. The first probe finds out what it lacks."""
        archive, now, term = self._wal.archive, self._clock(), self._node.current_term
        known = self._members.get(peer)
        if known is not None and known.term == term:
            return
        if not len(archive) or peer in self._snapshots.sending_to:
            self._snapshots.start_sending(peer)
            return
        progress = Progress(peer, archive.end.index + 1, now, WINDOW_REQUESTS, WINDOW_BYTES)
        self._members[peer] = _Member(progress, term, now)
        self._timer.set(now)

    def handle_answer(self, peer: NodeId, response: AppendEntriesResponse) -> None:
        """Handle a response that the core has accepted. It may also answer a heartbeat."""
        member = self._members.get(peer)
        if member is None or response.term != member.term or not self._is_current(peer, member):
            return
        progress = member.progress
        progress.cannot_store = response.cannot_store
        if response.success:
            progress.acknowledged(response.last_log_index)
        elif not response.last_log_index:
            self._send_snapshot(peer)
        elif response.rejected_index < progress.next_index:
            hint = min(response.conflict_index + 1, response.rejected_index + 1 - member.step)
            # A step may go back too far, so it stops at the archive's start once.
            hint = max(hint, min(self._wal.archive.first_index, response.conflict_index + 1, response.rejected_index))
            if progress.rejected(response.rejected_index, hint):
                member.step *= 2
                member.ask_at = self._clock()
        self._timer.set(self._clock())

    def _is_current(self, peer: NodeId, member: _Member) -> bool:
        node = self._node
        return node.role is NodeRole.LEADER and node.current_term == member.term and node.configuration.holds(peer)

    def _send_snapshot(self, peer: NodeId) -> None:
        del self._members[peer]
        self._snapshots.start_sending(peer)

    def _send_due(self, now: float) -> None:
        for peer, member in list(self._members.items()):
            if not self._is_current(peer, member) or member.progress.match_index >= self._wal.archive.end.index:
                del self._members[peer]
                continue
            try:
                needs_snapshot = not self._advance(member, now)
            except StorageError:
                # The log has reported the damage to the healer.
                needs_snapshot = True
            if needs_snapshot:
                self._send_snapshot(peer)

    def _advance(self, member: _Member, now: float) -> bool:
        """Send a member's next request if it is due. Return False if the member should get a snapshot."""
        archive, progress = self._wal.archive, member.progress
        previous = progress.next_index - 1
        if previous < archive.start.index:
            return False
        is_probing = progress.state is ProgressState.PROBE
        has_entries = previous < archive.end.index and not is_probing and not progress.cannot_store
        sends_entries = has_entries and progress.window_is_open()
        if not sends_entries and now < member.ask_at:
            self._timer.set(member.ask_at)
            return True

        # Each turn takes one step, also of indexing.
        self._timer.set(now)
        place = self._place(previous)
        if place is None:
            return True
        if self._lacks_too_much(place) and not is_probing:
            return False
        entries: list[LogEntry] = []
        if sends_entries:
            entries = archive.read(previous + 1, previous + ENTRIES_AT_ONCE, BYTES_AT_ONCE)
        if entries or is_probing:
            progress.sent(previous + len(entries), data_bytes(entries))
        node = self._node
        request = AppendEntriesRequest(
            member.term, node.node_id, previous, place.term, entries, node.commit_index, node.group_id
        )
        self._send(progress.peer, request)
        member.ask_at = now + self._settings.heartbeat_interval
        return True

    def _place(self, index: int) -> Place | None:
        """Return the place of an entry that is not discarded; None: the archive needs more steps of indexing."""
        if index >= self._wal.archive.end.index:
            return Place(self._node.term_at(index), self._wal.position_after(index))
        return self._wal.archive.look_up(index)

    def _lacks_too_much(self, place: Place) -> bool:
        newest = self._snapshots.newest
        assert newest is not None, "a snapshot covers the archive"
        lacking = self._wal.position_after(self._wal.last_index) - place.position
        return lacking > max(LACKING_BYTES_MAX, newest.size_bytes)
