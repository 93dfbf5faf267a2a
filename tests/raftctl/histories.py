"""Random histories of a simulated cluster with a writer. Faults overlap and follow each other quickly."""

import random
from collections.abc import Callable
from functools import partial
from itertools import pairwise

from raftnode.wire.client import Answer, EventRecord, MembersChanged, TransferLeadership, Written
from tests.raftctl.scenarios import timeline
from tests.support.replicas import Cluster, add_learner, change, put, remove

INF = float("inf")
STEP_S = 0.1
VOTERS = (1, 2, 3)


class History:
    """A history. `views` has the events that could be read during it and after it, each with the time."""

    def __init__(self, seed: int, faults: int = 4) -> None:
        self._rng = rng = random.Random(seed)
        self._cluster = cluster = Cluster(seed=seed)
        self.acknowledged: list[float] = []
        self.views: list[tuple[float, list[EventRecord]]] = []
        self._stopping: set[int] = set()
        self._full_until: dict[int, float] = {}
        self._busy: set[object] = set()
        self._writer, self._operator = cluster.client(), cluster.client("10.0.0.99:5000")
        self._writer.on_answer = self._operator.on_answer = self._take
        cluster.leader()
        self._write()
        cluster.run_for(2.0)
        for _ in range(faults):
            self._fault()
            cluster.run_for(rng.choice([0.2, 1.0, 3.0, 6.0]) * rng.uniform(0.7, 1.3))
            self._look()
        cluster.run_until(lambda: not self._busy)
        cluster.run_for(6.0)
        self._look()

    def _look(self) -> None:
        """Read the events of the nodes that would answer."""
        silent = {f"n{node.id}" for node in self._cluster.nodes.values() if node.paused}
        if events := [event for event in timeline(self._cluster) if event.node not in silent]:
            self.views.append((self._cluster.clock.now, events))

    def _write(self) -> None:
        for node in self._cluster.nodes.values():
            if node.replica and not node.paused and node.replica.node.leader_id == node.id:
                self._writer.send(node.id, put(self._writer, b"k"))
        self._cluster.clock.after(STEP_S, self._write)

    def _take(self, answer: Answer) -> None:
        if isinstance(answer, Written):
            self.acknowledged.append(self._cluster.clock.now)
        elif isinstance(answer, MembersChanged) and 4 not in self._cluster.nodes:
            self._cluster.clock.after(0.0, self._join, answer)

    def _join(self, answer: MembersChanged) -> None:
        if 4 not in self._cluster.nodes:
            self._cluster.join(4, answer.members)

    def _fault(self) -> None:
        rng, leader = self._rng, self._cluster.leading()
        kind = rng.choice(["kill", "stop", "freeze", "cut", "one-way cut", "full", "transfer", "change"])
        one = leader if leader and rng.random() < 0.4 else rng.choice(VOTERS)
        nodes = rng.choice([[one], [one], [one], rng.sample(VOTERS, 2), VOTERS])
        seconds = rng.choice([0.7, 2.5, 5.0, 8.0]) * rng.uniform(0.8, 1.2)
        if kind in ("transfer", "change"):
            if leader and not self._cluster.nodes[leader].paused:
                self._ask(kind, leader)
            return
        for node in nodes:
            others = [other for other in (*VOTERS, 4) if other != node]
            if self._loses_events(kind, node):
                continue
            if kind == "full":
                self._hold(("disk", node), partial(self._fill, node), seconds)
            elif "cut" in kind:
                ways = [[(node, other) for other in others], [(other, node) for other in others]]
                for pair in ways[0] + ways[1] if kind == "cut" else rng.choice(ways):
                    self._hold(pair, partial(self._cut, pair), seconds)
            else:
                how = {"kill": self._kill, "stop": self._stop, "freeze": self._freeze}[kind]
                # A node may need two seconds to stop.
                self._hold(node, partial(how, node), seconds + 2.2 * (kind == "stop"))

    def _loses_events(self, kind: str, node: int) -> bool:
        """Whether a process would end with a full disk. Its last events are then gone without a trace."""
        if kind == "full":
            return node in self._stopping
        is_full = self._full_until.get(node, -INF) > self._cluster.clock.now - 1.5
        return is_full and kind in ("kill", "stop")

    def _ask(self, kind: str, leader: int) -> None:
        client = self._operator
        if kind == "transfer":
            client.send(leader, TransferLeadership(client.next_id()))
        else:
            is_new = 4 not in self._cluster.nodes
            client.send(leader, change(client, add_learner(4) if is_new else remove(4)))

    def _hold(self, what: object, switch: Callable[[bool], None], seconds: float) -> None:
        """Switch a fault on, and later off, unless `what` already has one."""

        def undo() -> None:
            switch(False)
            self._busy.remove(what)

        if what not in self._busy:
            self._busy.add(what)
            switch(True)
            self._cluster.clock.after(seconds, undo)

    def _fill(self, node: int, on: bool) -> None:
        disk = self._cluster.nodes[node].fs
        disk.capacity_bytes = sum(len(disk.contents(path)) for path in disk.files()) + 100 if on else None
        if on or self._full_until.get(node) == INF:
            self._full_until[node] = INF if on else self._cluster.clock.now

    def _cut(self, pair: tuple[int, int], on: bool) -> None:
        blocked = self._cluster.network.blocked
        (blocked.add if on else blocked.discard)(pair)

    def _freeze(self, node: int, on: bool) -> None:
        self._cluster.nodes[node].paused = on
        if not on:
            self._cluster.nodes[node].turn()

    def _kill(self, node: int, on: bool) -> None:
        if on:
            self._cluster.kill(node)
        else:
            # A process does not start on a full disk.
            self._fill(node, False)
            self._cluster.restart(node)

    def _stop(self, node: int, on: bool) -> None:
        machine = self._cluster.nodes[node]
        if not on:
            self._kill(node, False)
            return
        replica = machine.running
        self._stopping.add(node)
        replica.begin_shutdown()
        machine.schedule_turn(0.0)

        def end() -> None:
            if not replica.shutdown_ready:
                self._cluster.clock.after(0.02, end)
                return
            self._stopping.remove(node)
            replica.events.emit("node.stopped", replica.node.current_term)
            self._kill(node, True)

        end()

    @property
    def writable(self) -> list[tuple[float, float]]:
        """The periods in which writes were acknowledged without a gap."""
        periods: list[tuple[float, float]] = []
        for at, later in pairwise(self.acknowledged):
            if later - at < 2.5 * STEP_S:
                periods.append((periods.pop()[0] if periods and periods[-1][1] == at else at, later))
        # Writes that have waited may be acknowledged in one instant, although the leader refuses new ones.
        return [(begun, ended) for begun, ended in periods if ended - begun > STEP_S / 2]
