"""What must hold for the boot line. The rules read the disks and the committed entries, which no node can all see."""

import math
from collections import Counter
from collections.abc import Set

from raftnode.config.cluster_file import ClusterFile
from raftnode.core.membership import Configuration
from raftnode.core.types import LogEntry
from raftnode.daemon.network.links import RECONNECT_MAX
from raftnode.replica.membership.address_book import member_context
from raftnode.wire.client import Answer, ChangeMembers, MemberAction, NodeStatus, Written
from raftnode.wire.hello import Waiting
from tests.simulation.boot.site import FormedCluster, Machine, Site
from tests.support.replicas import LEADER, Node, Observer


class History(Observer):
    """Follows and checks one cluster from its forming on."""

    def __init__(self, site: Site, cluster_id: str, file: ClusterFile, configuration: Configuration) -> None:
        self._site, self.cluster_id = site, cluster_id
        self.configuration, self._index = configuration, 0
        """The newest committed members."""
        self._proposed = configuration
        """The members according to the last leader, which may not be committed."""
        self._term = 0
        self.names = {node: member_context(configuration, node).name for node in configuration.members()}
        """Of all members that there have been."""
        self._awaited = {voter.name for voter in file.voters} - set(self.names.values())
        self._opened_at: int | None = None
        """An index at which a write had been acknowledged."""
        self.acknowledged: list[bytes] = []
        self.demoted: dict[int, int] = {}
        """The index of each member's demotion."""
        self.votes_asked: Counter[int] = Counter()
        """How many requests to promote each member have had no effect so far."""
        self.operator_promotes: Counter[int] = Counter()
        """How many of the operator's requests to promote each member may still arrive."""
        self.removed_by_operator: set[int] = set()
        self.removed_by_line: set[int] = set()
        """Like `removed_by_operator`, the members whose removal was requested."""
        self.met: dict[int, set[str]] = {}
        """The instance ids of the directories that know a directory of each member."""

    def has_quorum(self, without: Set[str] = frozenset()) -> bool:
        """Return whether a majority of the voters would have their disks, without these machines."""
        kept = {node for node, machine in self._site.holders(self.cluster_id).items() if machine.name not in without}
        sides = [side for each in (self.configuration, self._proposed) for side in (each.voters, each.voters_outgoing)]
        return all(2 * len(kept.intersection(side)) > len(side) for side in sides if side)

    def member_named(self, name: str) -> int | None:
        return next((node for node in self.configuration.members() if self.names[node] == name), None)

    def started(self, node: Node) -> None:
        members = node.running.members
        real = members.apply

        def apply(entry: LogEntry, asked_by: dict[str, str]) -> Configuration:
            configuration = real(entry, asked_by)
            if entry.index > self._index:
                self._committed(entry.index, configuration)
            return configuration

        members.apply = apply

    def _committed(self, index: int, after: Configuration) -> None:
        before, self.configuration, self._index = self.configuration, after, index
        self.names |= {node: member_context(after, node).name for node in after.members()}
        self._site.note("members", f"of {self.cluster_id} at {index}: {self._describe(after)}")
        for node in set(before.members()) - set(after.members()):
            if node in self.removed_by_operator:
                self._site.note("removed by the operator", self.names[node])
                continue
            assert node in self.removed_by_line, f"nobody has asked to remove node {node}"
            assert node not in self._site.holders(self.cluster_id), f"the line removes node {node}, which has its data"
            self._site.note("replaced", self.names[node])
        for node in set(after.voters) - set(before.voters):
            name = self.names[node]
            assert self.votes_asked[node], f"{name} gets a vote that nobody has asked for"
            self.votes_asked[node] -= 1
            if self.demoted.pop(node, None):
                assert self.operator_promotes[node], f"a late request of {name} undoes its demotion"
            assert self._site.kinds[name] == "voter", f"{name} has a vote, but no file lists it as a voter"
            self._awaited.discard(name)
        for node in set(before.voter_union()) & set(after.learners):
            self.demoted[node] = index
            self._site.note("demoted", self.names[node])

    def _describe(self, configuration: Configuration) -> str:
        kinds = {kind: getattr(configuration, kind) for kind in ("voters", "voters_outgoing", "learners", "observers")}
        named = {kind: " ".join(f"{self.names[node]}={node}" for node in nodes) for kind, nodes in kinds.items()}
        return "; ".join(f"{kind} {names}" for kind, names in named.items() if names)

    def acted(self, node: Node) -> None:
        replica = node.running
        core = replica.node
        for known in replica.admission.known:
            self.met.setdefault(known, set()).add(replica.address_book.identity.instance_id)
        if core.role is LEADER and core.current_term >= self._term:
            self._term, self._proposed = core.current_term, core.configuration
        if core.role is LEADER and (unlisted := self._awaited - node.process.listed_voters()):
            self._awaited -= unlisted
            self._site.note("awaited voter unlisted", sorted(unlisted))
        if self._opened_at is not None and core.last_applied >= self._opened_at:
            assert not replica.write_gate.awaited, f"the gate of node {node.id} is closed again"

    def answers(self, node: Node, answer: Answer) -> None:
        if isinstance(answer, Written) and self._opened_at is None:
            assert not self._awaited, f"a write is acknowledged before {sorted(self._awaited)} have had a vote"
            self._opened_at = answer.index
            self._site.note("first write", self.cluster_id)

    def ends(self, node: Node) -> None:
        raise AssertionError(f"node {node.id} fails")


class Rules:
    """Checks the steps of the nodes, and keeps the history of each cluster."""

    def __init__(self, site: Site, *, rejoin: bool) -> None:
        self._site, self._rejoin = site, rejoin
        self.histories: dict[str, History] = {}

    def answered(self, machine: Machine, answer: Waiting) -> None:
        """A node that a member dials must object, even if it has restarted since then. So must one that saw data."""
        if self._site.clock.now - machine.dialed_at < RECONNECT_MAX:
            assert answer.objection, f"{machine.name} agrees to a new cluster while a member dials it"
            self._site.happened["objects while dialed"] += 1
        elif machine.has_seen_data:
            assert answer.objection, f"{machine.name} agrees to a new cluster after it has seen data"
            self._site.happened["objects after seeing data"] += 1

    def may_form(
        self, machine: Machine, file: ClusterFile, began: float, cluster_id: str, configuration: Configuration
    ) -> None:
        """Check a founder whose survey `began` then.

        An answer is no promise: a node may get data after it, which the founder cannot know. The gate then holds back
        the writes, because that node does not join.
        """
        site = self._site
        for other in (site.machines[node.name] for node in file.nodes):
            if other.identity is not None:
                assert other.formatted_at >= began, f"{machine.name} forms a cluster while {other.name} has data"
                site.note("got data after its answer", other.name)
        if any(history.has_quorum() for history in self.histories.values()):
            site.note("forms beside a cluster", machine.name)
        site.note("forms", f"{machine.name}: {cluster_id} with {[node.name for node in file.nodes]}")
        cluster = site.clusters[cluster_id] = FormedCluster(site)
        cluster.observer = self.histories[cluster_id] = History(site, cluster_id, file, configuration)

    def asks(self, machine: Machine, leader: NodeStatus, request: ChangeMembers) -> None:
        """A node changes only the member with its own name, and accepts a demotion that `leader` has made."""
        history = self.histories[leader.cluster_id]
        for operation in request.operations:
            name = operation.name or history.names[operation.node_id]
            assert name == machine.name, f"{machine.name} asks to {operation.action.value} another member, {name}"
            if operation.action is MemberAction.REMOVE:
                (former,) = (each for each in leader.members if each.id == operation.node_id)
                is_unused = former.kind in ("learner", "observer") and not former.instance_id
                assert self._rejoin or is_unused, f"{machine.name} removes a member with data without --rejoin"
                if not self._rejoin:
                    self._site.note("replaces an unused member", machine.name)
                history.removed_by_line.add(operation.node_id)
            if operation.action is MemberAction.PROMOTE:
                demoted_at = history.demoted.get(operation.node_id, math.inf)
                assert leader.configuration_index < demoted_at, f"{name} was demoted, and asks for a vote again"
                history.votes_asked[operation.node_id] += 1

    def takes_id(self, machine: Machine, cluster_id: str, node_id: int) -> None:
        """A member that knows another directory of this id would refuse the node for good."""
        history = self.histories[cluster_id]
        for member, other in self._site.holders(cluster_id).items():
            if member in history.configuration.members() and other.identity.instance_id in history.met.get(node_id, ()):
                raise AssertionError(f"{machine.name} takes the id {node_id}, whose directory {other.name} knows")
