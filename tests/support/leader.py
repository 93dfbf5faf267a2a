"""A leader that decides one request about the members, by raftnode's own code.

It and the other members are bare cores in memory, so a decision takes a few milliseconds.
"""

import random
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from typing import Final

import msgspec

from raftnode.core.membership import Configuration, SnapshotMeta, decode_configuration, make_configuration
from raftnode.core.node import RaftNode
from raftnode.core.ready import Ready, TransferOutcome
from raftnode.core.types import EntryKind, LogEntry, NodeId, NodeRole
from raftnode.replica.membership.conf_change import member_statuses
from raftnode.replica.requests.leadership import LeadershipRequests
from raftnode.replica.requests.members import MemberRequests
from raftnode.testing import Process, Stage
from raftnode.wire import client as wire
from raftnode.wire.peer import encode_member_context
from tests.replica.requests.parts import Parts

DECISION_SECONDS: Final = 60.0
"""How much simulated time a decision may take."""


def configuration_of(members: Sequence[wire.MemberStatus], highest_id: NodeId) -> Configuration:
    """Return the configuration with these members, where no id up to `highest_id` is free."""
    voters, learners, observers = ([m.id for m in members if m.kind == k] for k in ("voter", "learner", "observer"))
    contexts = {m.id: encode_member_context(m.name, m.address, drained=m.drained) for m in members}
    made = make_configuration(voters, learners, observers, contexts)
    return msgspec.structs.replace(made, highest_id=max(made.highest_id, highest_id))


class _Member(Process):
    """The program of one member. The leader's replica is told what it applies, and how its transfers end."""

    on_configuration: Callable[[LogEntry], None] = staticmethod(lambda entry: None)
    on_transfers: Callable[[Sequence[TransferOutcome]], None] = staticmethod(lambda outcomes: None)

    def apply(self, entries: Sequence[LogEntry]) -> None:
        super().apply(entries)
        for entry in entries:
            if entry.kind is EntryKind.CONFIGURATION:
                self.on_configuration(entry)

    def turn(self) -> Ready:
        ready = super().turn()
        if ready.transfers:
            self.on_transfers(ready.transfers)
        return ready


class _Members(Stage):
    """Members that have a snapshot of the term before `term`."""

    def __init__(self, configuration: Configuration, term: int) -> None:
        self._snapshot = SnapshotMeta(1, term - 1, configuration)
        super().__init__(first=configuration)

    def make_process(self, node: NodeId) -> _Member:
        made = _Member(self.config_of(node), clock=self.clock, send=self.send, rng=random.Random(node))
        made.snapshot = self._snapshot
        return made


class Leader(Parts):
    """Node `node_id`, which leads the cluster `name` in `term`.

    All `members` have caught up, and those in `down` no longer answer.
    """

    def __init__(
        self,
        node_id: NodeId,
        members: Sequence[wire.MemberStatus],
        *,
        highest_id: NodeId,
        term: int,
        down: Collection[NodeId],
        name: str,
    ) -> None:
        self._stage = stage = _Members(configuration_of(members, highest_id), term)
        super().__init__(node=stage.elect(node_id), cluster_name=name)
        self._changes = MemberRequests(
            **self.handed_in("admin_requests", "durability", "quota", "replies", "transferees")
        )
        self._leadership = LeadershipRequests(**self.handed_in("admin_requests", "replies", "transferees", "transfers"))
        process = stage.processes[node_id]
        assert isinstance(process, _Member)
        process.on_configuration = self._apply_configuration
        process.on_transfers = self.transfers.ended
        for node in down:
            stage.crash(node)
            self.connectivity.closed(node)

    def clock(self) -> float:
        return self._stage.clock.now

    def answer(self, request: wire.ChangeMembers | wire.TransferLeadership) -> wire.Answer:
        """Decide about the request, and wait until the members have done it."""
        if isinstance(request, wire.ChangeMembers):
            self._changes.change("operator", request)
        else:
            self._leadership.transfer("operator", request)
        self._stage.settle()
        self._stage.until(self._is_answered, DECISION_SECONDS)
        ((_, answer),) = self.desk.take()
        return answer

    @property
    def successor(self) -> RaftNode:
        """The node that leads now: this one, unless it handed over or was removed."""
        self._stage.until(lambda: any(node.role is NodeRole.LEADER for node in self._stage.nodes.values()))
        return self._stage.leader()

    @property
    def members(self) -> list[wire.MemberStatus]:
        """The members now, as a follower shows them."""
        node = self.successor
        return member_statuses(replace(node.status(), peers=()), node.configuration)

    def _is_answered(self) -> bool:
        self.timers.expire(self.clock())
        if self.node.role is NodeRole.LEADER:
            self.admin_requests.retry()
            self._stage.settle()
        return bool(self.desk.answers)

    def _apply_configuration(self, entry: LogEntry) -> None:
        self._changes.configuration_applied(entry, decode_configuration(entry.data))
