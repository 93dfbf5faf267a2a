"""Keeps a new cluster of embedded nodes from serving until its leader has met every founder.

Founders format their empty directories themselves, and have their votes at once. So a majority that has lost its
directories elects a leader and looks like a new cluster, while the data is on a founder that is down. That leader must
accept no command and confirm no read.

A node has *met* a founder if that founder has welcomed it, and has had no command. A founder with an earlier cluster's
data fails this test: it refuses the new directories, or else its Welcome shows its commands. A connection from the
founder proves nothing, because an empty node accepts any directory.

The wait ends for good with the log's first command, which opens a session. A machine never drops its last session, so
snapshots and backups of every version show that too. A leader that has met every founder opens one itself. Otherwise
the followers and the next leader would wait for a founder that has stopped since.
"""

from raftnode.core.errors import ProposalRejected
from raftnode.core.membership import Configuration
from raftnode.core.types import NodeId, NodeRole
from raftnode.machine.sessions.machine import SessionMachine, encode_open_session
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.durability import Durability
from raftnode.replica.leadership.connectivity import Connectivity
from raftnode.replica.membership.address_book import member_context
from raftnode.replica.membership.conf_change import ChangeRefused
from raftnode.replica.membership.write_gate import WriteGate
from raftnode.wire.codes import Refusal
from raftnode.wire.hello import REJECT_INSTANCE, Welcome


class Founders(Component):
    """Closes the write gate for the founders that this node has not met. A removed founder no longer counts."""

    def __init__(
        self,
        context: ReplicaContext,
        *,
        machine: SessionMachine,
        durability: Durability,
        gate: WriteGate,
        connectivity: Connectivity,
    ) -> None:
        super().__init__(context)
        self._connectivity = connectivity
        self._machine = machine
        self._durability = durability
        self._gate = gate
        identity = context.address_book.identity
        self.is_new = identity.machine is not None
        """Whether this is an embedded node that has applied no command. It never becomes true again."""
        self._unmet = set(identity.configuration.voters) - {identity.node_id}
        """A node that has joined takes the voters of that time for the founders."""
        self._recorded_in = 0
        """The term in which this node last proposed the first command."""

    @property
    def has_commands(self) -> bool:
        """Whether this node has applied a command."""
        return self._machine.session_count > 0

    def welcomed(self, peer: NodeId, welcome: Welcome) -> None:
        """Note that a member has accepted this node."""
        if not welcome.has_commands:
            self._unmet.discard(peer)

    def update(self) -> None:
        """Follow the meetings, the members and the applied entries. Called in each turn while `is_new`."""
        self.is_new = not self.has_commands
        configuration = self._node.configuration
        awaited = sorted(self._unmet.intersection(configuration.members())) if self.is_new else []
        self._gate.await_founders(tuple(member_context(configuration, node).name for node in awaited))

    def check_members(self, target: Configuration) -> None:
        """Raise ChangeRefused if a change would end the wait for a founder that is running with other data."""
        for node in sorted(self._unmet.difference(target.members()) if self.is_new else ()):
            if self._connectivity.dial_codes.get(node) == REJECT_INSTANCE:
                name = self._address_book.name_of(node)
                raise ChangeRefused(
                    Refusal.IMPOSSIBLE,
                    f"{name} has the data of an earlier cluster, and without {name} the cluster would begin empty: "
                    f"see A LOST DIRECTORY in raftnode-embedded(7); only to give up that data, stop {name} first",
                )

    def record(self) -> None:
        """Propose the first command, if this node leads other members and has met every founder."""
        node = self._node
        if not self.is_new or self._gate.awaited or node.role is not NodeRole.LEADER:
            return
        if self._recorded_in == node.current_term or self._durability.full or len(node.configuration.members()) == 1:
            return
        try:
            node.propose(encode_open_session(time_ms=self._time_ms()))
        except ProposalRejected as error:
            # The leadership is being transferred, and a later turn tries again.
            if not error.temporary:
                raise
        else:
            self._recorded_in = node.current_term
