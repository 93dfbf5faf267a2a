"""Reacts to a new role, a new leader or a change of the members."""

from typing import Final

from raftnode.core.causes import RoleCause
from raftnode.core.membership import Configuration
from raftnode.core.types import NodeId, NodeRole
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.durability import Durability
from raftnode.replica.leadership.connectivity import Connectivity
from raftnode.replica.leadership.failure_detector import FailureDetector
from raftnode.replica.leadership.leadership_transfer import BY_CONNECTIONS, BY_DISK, AutoTransfer, Transfers
from raftnode.replica.membership.address_book import DRAINED_PRIORITY, member_context
from raftnode.replica.membership.applied_config import AddressUpdater
from raftnode.replica.membership.removals import Removals
from raftnode.replica.membership.write_gate import WriteGate
from raftnode.replica.reporting.events import EventValue
from raftnode.replica.reporting.outages import FailoverTimer, QuorumWatch, WriteWatch
from raftnode.replica.requests.router import Router
from raftnode.replica.revocations.spreading import Spreading
from raftnode.replica.snapshots.scheduler import Snapshots
from raftnode.replica.stalls import StallDetector

_CAMPAIGNS: Final = (NodeRole.PRE_CANDIDATE, NodeRole.CANDIDATE, NodeRole.LEADER)


class Transitions(Component):
    """Compares the core's state with that of the last turn, and adapts the components that depend on it."""

    def __init__(
        self,
        context: ReplicaContext,
        *,
        requests: Router,
        snapshots: Snapshots,
        failure_detector: FailureDetector,
        connectivity: Connectivity,
        auto_transfer: AutoTransfer,
        address_updater: AddressUpdater,
        write_gate: WriteGate,
        transfers: Transfers,
        durability: Durability,
        quorum_watch: QuorumWatch,
        failover_timer: FailoverTimer,
        write_watch: WriteWatch,
        stall_detector: StallDetector,
        spreading: Spreading,
        removals: Removals,
    ) -> None:
        """`settings.priority` is this node's priority in elections while it is not drained."""
        super().__init__(context)
        self._priority = context.settings.priority
        self._requests = requests
        self._snapshots = snapshots
        self._failure_detector = failure_detector
        self._connectivity = connectivity
        self._auto_transfer = auto_transfer
        self._address_updater = address_updater
        self._write_gate = write_gate
        self._transfers = transfers
        self._durability = durability
        self._quorum_watch = quorum_watch
        self._failover_timer = failover_timer
        self._write_watch = write_watch
        self._stall_detector = stall_detector
        self._spreading = spreading
        self._removals = removals
        self._seen: tuple[NodeRole, int, NodeId | None] = (NodeRole.FOLLOWER, 0, None)
        self._configuration: Configuration | None = None
        self._elected_at = 0.0
        """When the turn began in which this node was last elected. Earlier delays cannot have cost it the lead."""
        self._leaderless = {context.node.node_id}
        """This node, and the peers that knew no leader when it connected. Empty once this node has known a leader."""

    def peer_is_leaderless(self, peer: NodeId) -> None:
        """Campaign soon after the start if no voter knows a leader. A node with a lower priority waits as usual.

        A majority would prove nothing: it may have restarted while the leader kept running.
        """
        if not self._leaderless:
            return
        self._leaderless.add(peer)
        node = self._node
        is_preferred = self._priority == 1 and not member_context(node.configuration, node.node_id).drained
        if is_preferred and self._leaderless.issuperset(node.configuration.voter_union()):
            node.on_leader_unreachable()

    def notice(self) -> None:
        """Emit events for a new role or leader, and adapt the components that depend on them or on the members."""
        node = self._node
        role, term, leader = node.role, node.current_term, node.leader_id
        if (role, term, leader) == self._seen and self._configuration is node.configuration:
            return
        old_role, old_term, old_leader = self._seen
        if self._configuration is not node.configuration:
            self.members_changed()
        if (role, term) != (old_role, old_term):
            self._failure_detector.forget()
        if role is not old_role:
            self._role_changed(old_role, role)
        if leader != old_leader:
            self._leaderless.clear()
            name_of = self._address_book.name_of
            data: dict[str, EventValue] = {"from": name_of(old_leader), "to": name_of(leader)}
            if (silent := self._failover_timer.silence_of(old_leader)) is not None:
                data["silent_seconds"] = round(silent, 3)
            self._events.emit("leader.changed", term, **data)
            self._quorum_watch.leader_changed(old_leader)
            self._failover_timer.leader_changed(old_leader)
            self._spreading.leader_changed()
        self._seen = (role, term, leader)

    def _role_changed(self, was: NodeRole, now: NodeRole) -> None:
        reason = self._node.status().role_change
        assert reason is not None, "the role has changed"
        data: dict[str, EventValue] = {"reason": str(reason), "code": reason.cause.value}
        if reason.voters:
            data["voters"] = list(reason.voters)
        by_transfer = reason.cause is RoleCause.TRANSFER
        if was is NodeRole.LEADER:
            if by_transfer:
                data["by"] = self._transfers.latest_by
                if self._transfers.latest_by in (BY_DISK, BY_CONNECTIONS):
                    self._counters["transfers_unplanned"] += 1
            elif stalled := self._durability.stalled(self._elected_at) or self._stall_detector.stalled(
                self._elected_at
            ):
                data |= {"reason": f"{stalled}; then {reason}", "code": stalled.cause.value}
            transfer_at = self._transfers.latest_at if by_transfer else None
            if (seconds := self._write_watch.leadership_lost(transfer_at)) is not None:
                data["no_writes_seconds"] = round(seconds, 3)
        self._events.emit("role.changed", self._node.current_term, was=was.value, now=now.value, **data)
        if was is NodeRole.LEADER:
            self._requests.leadership_lost()
            self._snapshots.stop_sending()
            self._connectivity.forget_reports()
        if was is NodeRole.FOLLOWER and now in _CAMPAIGNS:
            self._counters["elections_transfer" if by_transfer else "elections_no_leader"] += 1
        if now is NodeRole.LEADER:
            self._counters["elections_won"] += 1
            self._elected_at = self._stall_detector.turn_at
            self._auto_transfer.leadership_won()
            self._address_updater.leadership_won()

    def members_changed(self) -> None:
        """Connect to the core's present members, and to no other node. If drained, lead only if no other voter can."""
        self._configuration = self._node.configuration
        others = self._address_book.others()
        self._transport.set_members(others)
        self._connectivity.members_changed(others)
        self._snapshots.members_changed()
        self._write_gate.members_changed()
        self._spreading.members_changed()
        self._removals.members_changed()
        drained = member_context(self._configuration, self._node.node_id).drained
        if not self._address_book.shut_out:
            self._node.set_priority(DRAINED_PRIORITY if drained else self._priority)
        self._auto_transfer.members_changed()
