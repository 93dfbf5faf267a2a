"""Clusters in which each node is restarted with either version at any moment, while clients use the later commands."""

from collections import Counter
from dataclasses import replace

from raftnode.machine.sessions.machine import Applied
from raftnode.storage.data_dir import DataDirError
from raftnode.wire import client as wire
from raftnode.wire.kv import (
    DeletePrefix,
    GetKey,
    Increment,
    KvCommand,
    ModRevisionIs,
    Put,
    PutExpiring,
    Transact,
    encode,
)
from tests.support.filesystem import SimulatedCrash
from tests.support.replicas import SETTINGS, Cluster, Node, Observer
from tests.support.verification import assert_equal, verify_simulated

STEPS = 60
"""How many things one run does."""

KEYS = (b"a", b"a/1", b"a/2", b"b")


class MixedVersions(Observer):
    """One run: a seed gives the same one each time. It counts in `happened` what came about."""

    def __init__(self, seed: int, voters: int = 3) -> None:
        settings = replace(SETTINGS, snapshot_entries=16, snapshot_trailing=2, snapshot_retain=30.0 * (seed % 4 == 3))
        self.cluster = Cluster(voters, seed=seed, settings=settings)
        self.cluster.observer = self
        self.rng = self.cluster.rng
        self.client = self.cluster.client()
        self.happened: Counter[str] = Counter()
        self.outcomes: dict[int, Applied] = {}

    def applied(self, node: Node, index: int, data: bytes, outcome: Applied) -> None:
        known = self.outcomes.setdefault(index, outcome)
        assert known == outcome, f"node {node.id} of level {node.level} answers {outcome} at {index}, not {known}"
        self.happened["applied by an older version"] += node.level == 1

    def run(self) -> Counter[str]:
        """Run, then start every node with the later version: all have one state."""
        cluster = self.cluster
        for _ in range(STEPS):
            cluster.run_for(self.rng.choice([0.001, 0.01, 0.1, 1.0, 3.0]))
            self.rng.choice([self._write, self._write, self._write, self._restart, self._cut, self._race])()
        cluster.heal()
        for node in cluster.nodes.values():
            if node.level == 1 or node.replica is None:
                self._start(node, 2)
        leader = cluster.leader()
        cluster.settle()
        digests = {cluster.replica(node).machine.digest() for node in cluster.nodes}
        assert len(digests) == 1, "the states differ"
        assert_equal(verify_simulated(cluster))
        self.happened["raised"] += cluster.replica(leader).machine.level == 2
        self.happened.update(f"rejected: {r.code}" for node in cluster.nodes.values() for r in node.rejections)
        for (answer,) in self.client.answers.values():
            kind = answer.reason_code if isinstance(answer, wire.Failed) else "written"
            self.happened[kind or "failed"] += 1
        return self.happened

    def _race(self) -> None:
        """Replace another node by the earlier version while the leader proposes the level and reaches nobody."""
        leader = self.cluster.leading()
        if leader is None or self.cluster.levels:
            return
        others = [node for node in self.cluster.nodes if node != leader]
        self.cluster.network.cut(leader, *others)
        self.client.send(leader, wire.Write(self.client.next_id(), 0, 1, 0, encode(DeletePrefix(b"b"))))
        self.cluster.run_for(0.001)
        self._start(self.cluster.nodes[self.rng.choice(others)], 1)
        self.cluster.heal()
        self.happened["race"] += 1

    def _write(self) -> None:
        key = self.rng.choice(KEYS)
        commands: list[KvCommand] = [
            Put(key, b"1"),
            Increment(key),
            PutExpiring(key, b"2", 700_000),
            DeletePrefix(b"a/"),
            Transact([ModRevisionIs(key, 0)], [Put(key, b"3")], [GetKey(key), Increment(b"b")]),
        ]
        command = encode(self.rng.choice(commands[: self.rng.choice([2, 5])]))
        node = self.cluster.leading() or self.rng.choice(list(self.cluster.nodes))
        self.client.send(node, wire.Write(self.client.next_id(), 0, 1, 0, command))

    def _cut(self) -> None:
        if self.rng.random() < 0.5:
            self.cluster.heal()
        else:
            one, other = self.rng.sample(list(self.cluster.nodes), 2)
            self.cluster.network.cut(one, other)

    def _restart(self) -> None:
        node = self.cluster.nodes[self.rng.choice(list(self.cluster.nodes))]
        self._start(node, self.rng.choice([1, 2]))

    def _start(self, node: Node, level: int) -> None:
        """End a node's process or its machine, and start a version; where it refuses, the later one."""
        if self.rng.random() < 0.5 or isinstance(node.failure, SimulatedCrash):
            self.cluster.crash(node.id)
        else:
            self.cluster.kill(node.id)
        node.level = level
        try:
            self.cluster.restart(node.id)
        except DataDirError:
            assert level == 1, "the later version reads everything"
            self.happened["start refused"] += 1
            node.level = 2
            self.cluster.restart(node.id)
