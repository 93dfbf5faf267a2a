"""The members according to the applied entries, and new addresses for members that moved."""

from collections.abc import Callable, Mapping, Set

from msgspec.structs import replace

from raftnode.config.event_types import MEMBER_CHANGES
from raftnode.core.errors import ProposalRejected
from raftnode.core.membership import ConfChange, Configuration, decode_configuration
from raftnode.core.types import LogEntry, NodeId, NodeRole
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.membership.address_book import member_context
from raftnode.replica.membership.conf_change import describe_changes
from raftnode.replica.reporting.events import EventLog
from raftnode.storage.data_dir import NodeIdentity


class AppliedMembers:
    """The newest applied configuration. Unlike the core's, it is committed and never rolled back."""

    def __init__(self, identity: NodeIdentity, events: EventLog, on_removed: Callable[[Set[NodeId]], None]) -> None:
        """`on_removed` is called with the nodes that a committed change removed."""
        self.configuration: Configuration = identity.configuration
        self._identity = identity
        self._events = events
        self._on_removed = on_removed
        self._reported_to = 0
        """The last log entry whose changes were already recorded as events."""
        self.has_had_vote = False
        """Whether a configuration that was applied in this run shows that this node is or was a voter."""
        self.is_added = identity.capacity == "voter"
        """Whether this node is one of the first voters, or has applied its own addition."""
        if not self.is_added:
            # A joining node got this list of members from the cluster. The list may include a change that is rolled
            # back, so it proves no removal. It includes the node itself, although its addition is not applied yet.
            first, me = identity.configuration, identity.node_id
            self.configuration = replace(
                first,
                highest_id=0,
                learners=tuple(node for node in first.learners if node != me),
                observers=tuple(node for node in first.observers if node != me),
            )

    def restored(self, commit_index: int, last_log_index: int) -> None:
        """Treat changes that were committed before this start as reported, because they will be applied again.

        The events may show a later change than the saved commit index, which is written a little after an event.
        Version 0.1.0 saved neither, so all changes in its log count as reported.
        """
        newest = self._events.newest(MEMBER_CHANGES)
        index = newest.data.get("index") if newest is not None else 0
        known = last_log_index if self._events.previous_end == "unknown" else commit_index
        self._reported_to = max(known, index if isinstance(index, int) else 0)

    def load(self, configuration: Configuration) -> None:
        """Use the configuration of a snapshot."""
        before, self.configuration = self.configuration, configuration
        gone = set(before.members()).difference(configuration.members())
        # A snapshot may be older than a joining node's list of members. Members added after it were not removed.
        if removed := {node for node in gone if node <= configuration.highest_id}:
            self._on_removed(removed)
        me = self._identity.node_id
        self.is_added = self.is_added or me in configuration.members()
        if me in configuration.voter_union() or member_context(configuration, me).demoted:
            self.has_had_vote = True

    def apply(self, entry: LogEntry, asked_by: Mapping[str, str]) -> Configuration:
        """Apply a configuration entry, emit an event for each member that it changes, and return its configuration.

        An entry from before this start already has its events. `asked_by` describes the client in the events.
        """
        before, after = self.configuration, decode_configuration(entry.data)
        self.load(after)
        # Changes from before a joining node's own addition are not reported.
        news = describe_changes(before, after) if self.is_added and entry.index > self._reported_to else []
        for event, node, kind in news:
            known = member_context(after if event != "member.removed" else before, node)
            self._events.emit(
                event,
                entry.term,
                member=known.name or str(node),
                id=node,
                kind=kind,
                address=known.address,
                index=entry.index,
                **asked_by,
            )
        return after


class AddressUpdater(Component):
    """Proposes one change for all members that moved, as soon as this node leads and may change members."""

    def __init__(self, context: ReplicaContext) -> None:
        super().__init__(context)
        self._interval = context.settings.heartbeat_interval
        """How many seconds to wait before another attempt."""
        self._timer = context.timers.timer(self._propose)

    def leadership_won(self) -> None:
        """Begin, if any member moved."""
        if self._address_book.moved():
            self._timer.set(self._clock())

    def _propose(self, now: float) -> None:
        moved = self._address_book.moved()
        if self._node.role is not NodeRole.LEADER or not moved:
            return
        changes = []
        for node, address in moved.items():
            known = member_context(self._node.configuration, node)
            changes.append(ConfChange.update(node, replace(known, address=address).encode()))
        try:
            self._node.propose_conf_change(changes, time_ms=self._time_ms())
        except ProposalRejected as error:
            if error.temporary:
                self._timer.set(now + self._interval)
