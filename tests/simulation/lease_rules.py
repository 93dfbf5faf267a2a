"""Checks every result, state, read and end of a lease against the model. `test_leases.py` has the table."""

from bisect import bisect_right
from collections import Counter
from operator import attrgetter

from raftnode.machine.sessions.machine import Applied
from raftnode.wire import kv
from raftnode.wire.client import Answer, KeepAlive, KeptAlive, ReadResult, Written
from raftnode.wire.leases import NEEDS_LOG
from tests.machine.lease_commands import DELETED_MAX, assert_state
from tests.machine.lease_model import Model, name_of
from tests.simulation.checks import reply_of
from tests.simulation.lock_rules import RATES
from tests.simulation.reference import Reference
from tests.support.replicas import Cluster, Node, Observer


class LeaseReference(Reference):
    """The sessions of `Reference` around the model of level 4."""

    def __init__(self, rules: LeaseRules) -> None:
        super().__init__()
        self._rules = rules

    def _change(self, index: int, command: kv.KvCommand) -> kv.KvResult:
        return self._rules.advance(index, command)


class LeaseRules(Observer):
    """Follows a cluster from its first event on. The model gets each entry when the first node applies it."""

    def __init__(self, cluster: Cluster) -> None:
        cluster.observer = self
        self.happened: Counter[str] = Counter()
        self.models = [Model(DELETED_MAX)]
        self.answered_index = 0
        """The last entry that an answer has shown."""
        self._clock = cluster.clock
        self._reference = LeaseReference(self)
        self._arrived: dict[int, tuple[float, KeepAlive]] = {}
        self._promised: dict[tuple[bytes, int], float] = {}
        """By name and creation: until when a key or a lease must not expire."""
        self._expired: dict[tuple[bytes, int], float] = {}

    def model_at(self, index: int) -> Model:
        return self.models[bisect_right(self.models, index, key=attrgetter("index")) - 1]

    # Machines.

    def advance(self, index: int, command: kv.KvCommand) -> kv.KvResult:
        """Apply a command to the model."""
        before = self.models[-1]
        model, result = before.after(index, command)
        self.models.append(model)
        self.happened[f"{type(command).__name__}: {type(result).__name__}"] += 1
        self.happened["ending"] += any(lease.has_ended for lease in model.leases.values())
        for lease, granted in before.leases.items() if isinstance(command, kv.Expire) else ():
            if not granted.has_ended and not model.renewal(lease, None):
                self.happened["expired"] += 1
                self._expired[name_of(lease), granted.granted] = self._clock.now
                self._check_whole_ttl((name_of(lease), granted.granted))
        for name, (ttl_ms, _) in model.ttls.items():
            if model.revisions(name)[0] == index:
                self._promise((name, index), self._clock.now, ttl_ms)
        return result

    def applied(self, node: Node, index: int, data: bytes, outcome: Applied) -> None:
        if index > self._reference.index:
            self._reference.apply(index, data)
        found, expected = reply_of(outcome), self._reference.replies[index]
        assert found == expected, f"node {node.id} applies entry {index} with {found}, not {expected}"
        self.happened["applied by an older version"] += node.level < 4
        self._check_state(node, index, f"node {node.id}")

    def raised(self, node: Node, index: int, level: int) -> None:
        if index > self.models[-1].index:
            self.models.append(self.models[-1].raised(index, level))
            self.happened["converted"] += any(record.lease for record in self.models[-1].records())
        self._check_state(node, index, f"node {node.id}, after the upgrade,")

    def restored(self, node: Node) -> None:
        # A leader's snapshot is loaded before it is stored for good.
        stored = node.running.snapshots._receiving._receiver or node.running.snapshots.newest
        assert stored is not None
        self.happened["snapshot with leases"] += bool(self.model_at(stored.index).leases)
        self._check_state(node, stored.index, f"node {node.id}, from a snapshot,")

    def _check_state(self, node: Node, index: int, whose: str) -> None:
        assert_state(node.running.machine.inner, self.model_at(index), whose)

    # Answers.

    def renewal_arrives(self, node: int, request: KeepAlive) -> None:
        self._arrived[request.id] = self._clock.now, request

    def stood_still(self, node: int) -> None:
        """No rule here limits how late a lease ends during the faults."""

    def answers(self, node: Node, answer: Answer) -> None:
        if isinstance(answer, Written | ReadResult):
            index = answer.index if isinstance(answer, Written) else answer.applied_index
            self.answered_index = max(self.answered_index, index)
        elif isinstance(answer, KeptAlive):
            model, (arrived, request) = self.model_at(node.running.node.last_applied), self._arrived[answer.id]
            expected = [model.renewal(*each) for each in request.leases]
            for got, ttl_ms in zip(answer.ttls_ms[len(request.keys) :], expected, strict=True):
                is_deferred = got == NEEDS_LOG and request.without_log and ttl_ms > 0
                assert got == ttl_ms or is_deferred, f"{request} gets {answer}, not {expected}"
            names = [name for name, _ in request.keys] + [name_of(lease) for lease, _ in request.leases]
            for name, ttl_ms in zip(names, answer.ttls_ms, strict=True):
                if ttl_ms > 1:
                    self.happened["renewed"] += 1
                    self._promise((name, model.revisions(name)[0]), arrived, ttl_ms)

    def check_list(self, query: kv.List, answer: ReadResult, least_index: int) -> None:
        """Check a linearizable list that began after an answer had shown the entry `least_index`."""
        assert answer.applied_index >= least_index, f"a stale list at {answer.applied_index}, after {least_index}"
        found, newest = kv.decode_result(answer.result), self.model_at(answer.applied_index).revision
        assert found.revision in (query.revision, newest), f"{query} shows revision {found.revision}"
        expected = self.model_at(found.revision).items(query.prefix)
        assert found.items == expected, f"the list of revision {found.revision} is {found.items}, not {expected}"
        self.happened["past list"] += found.revision < newest

    def _promise(self, lease: tuple[bytes, int], since: float, ttl_ms: int) -> None:
        self._promised[lease] = max(self._promised.get(lease, 0.0), since + ttl_ms / 1000 / max(RATES))
        self._check_whole_ttl(lease)

    def _check_whole_ttl(self, lease: tuple[bytes, int]) -> None:
        early = self._promised[lease] - self._expired.get(lease, float("inf"))
        assert early <= 0, f"{lease} expired {early:.2f} s early"
