"""Random histories of a simulated cluster with a writer, and the truth about them.

Faults overlap and follow each other quickly. Nothing in the truth comes from events.
"""

import random
from collections.abc import Callable, Iterable
from functools import partial
from itertools import pairwise

from raftnode.wire.client import Answer, EventRecord, MembersChanged, TransferLeadership, Written
from tests.raftctl.test_incidents import timeline
from tests.support.replicas import Cluster, Node, Observer, add_learner, change, put, remove

INF = float("inf")
STEP_S = 0.1
VOTERS = (1, 2, 3)
Times = list[tuple[float, float]]


def union(*times: Iterable[tuple[float, float]]) -> Times:
    """Return the times that are in any of these."""
    found: Times = []
    for begun, ended in sorted(time for some in times for time in some):
        if found and begun <= found[-1][1]:
            begun, ended = found[-1][0], max(ended, found.pop()[1])
        found.append((begun, ended))
    return found


def outside(times: Times) -> Times:
    """Return all other times."""
    return [(a, b) for (_, a), (b, _) in pairwise([(-INF, -INF), *union(times), (INF, INF)]) if a < b]


def common(*times: Times) -> Times:
    """Return the times that are in all of these."""
    return outside(union(*map(outside, times)))


class History(Observer):
    """A history, with the events that could be read during it and after it.

    `self[fact]` gives the times in which a fact held: "n1 exists" (its process), "n1 paused", "n1 full", "n1 stopped",
    "n1 killed", "n1 follows n2" (also if it leads: "n1 follows n1"), "n1 cut n2" (from n1 to n2), "n1 asked" (to hand
    over), "n4 added" and "n4 removed".
    """

    def __init__(self, seed: int, faults: int = 4) -> None:
        self._facts: dict[str, Times] = {}
        self._leaders: dict[int, str] = {}
        self._rng = rng = random.Random(seed)
        self._cluster = cluster = Cluster(seed=seed)
        cluster.observer = self
        self.acknowledged: list[float] = []
        self.views: list[tuple[float, list[EventRecord]]] = []
        self.did: list[str] = []
        self._busy: set[object] = set()
        self._writer, self._operator = cluster.client(), cluster.client("10.0.0.99:5000")
        self._writer.on_answer = self._operator.on_answer = self._take
        for node in VOTERS:
            self._note(f"n{node} exists", True)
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

    def __getitem__(self, fact: str) -> Times:
        return self._facts.get(fact, [])

    def _note(self, fact: str, holds: bool) -> None:
        times, now = self._facts.setdefault(fact, []), self._cluster.clock.now
        if holds != (bool(times) and times[-1][1] == INF):
            times.append((now, INF) if holds else (times.pop()[0], now))
            if "follows" not in fact:
                self.did.append(f"{now:.2f} {'' if holds else 'no longer '}{fact}")

    def _moment(self, fact: str) -> None:
        self._note(fact, True)
        self._note(fact, False)

    def acted(self, node: Node) -> None:
        leader = node.replica.node.leader_id if node.replica else None
        fact, before = f"n{node.id} follows n{leader}", self._leaders.get(node.id, "")
        if fact != before:
            self._note(before, False)
            self._note(fact, True)
            self._leaders[node.id] = fact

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
            self._note("n4 exists", True)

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
            return any(ended == INF for _, ended in self[f"n{node} stopping"])
        is_full = any(ended > self._cluster.clock.now - 1.5 for _, ended in self[f"n{node} full"])
        return is_full and kind in ("kill", "stop")

    def _ask(self, kind: str, leader: int) -> None:
        client = self._operator
        if kind == "transfer":
            self._moment(f"n{leader} asked")
            client.send(leader, TransferLeadership(client.next_id()))
        else:
            is_new = 4 not in self._cluster.nodes
            self._note("n4 added" if is_new else "n4 removed", True)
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
        self._note(f"n{node} full", on)

    def _cut(self, pair: tuple[int, int], on: bool) -> None:
        blocked = self._cluster.network.blocked
        (blocked.add if on else blocked.discard)(pair)
        self._note(f"n{pair[0]} cut n{pair[1]}", on)

    def _freeze(self, node: int, on: bool) -> None:
        self._cluster.nodes[node].paused = on
        self._note(f"n{node} paused", on)
        if not on:
            self._cluster.nodes[node].turn()

    def _kill(self, node: int, on: bool, how: str = "killed") -> None:
        if on:
            self._cluster.kill(node)
            self._moment(f"n{node} {how}")
            self.acted(self._cluster.nodes[node])
        else:
            # A process does not start on a full disk.
            self._fill(node, False)
            self._cluster.restart(node)
        self._note(f"n{node} exists", not on)

    def _stop(self, node: int, on: bool) -> None:
        machine = self._cluster.nodes[node]
        if not on:
            self._kill(node, False)
            return
        replica = machine.running
        self._note(f"n{node} stopping", True)
        replica.begin_shutdown()
        machine.schedule_turn(0.0)

        def end() -> None:
            if not replica.shutdown_ready:
                self._cluster.clock.after(0.02, end)
                return
            self._note(f"n{node} stopping", False)
            replica.events.emit("node.stopped", replica.node.current_term)
            self._kill(node, True, "stopped")

        end()

    def runs(self, node: str) -> Times:
        """Return when a node's process ran."""
        return common(self[f"{node} exists"], outside(self[f"{node} paused"]))

    def cut(self, node: str) -> Times:
        """Return when a node was cut off from any other one, in any direction."""
        return union(*(times for fact, times in self._facts.items() if " cut " in fact and node in fact))

    def leads(self, node: str) -> Times:
        """Return when a node was in the role of the leader."""
        return self[f"{node} follows {node}"]

    def contact(self, one: str, other: str) -> Times:
        """Return when two nodes ran, and the network between them worked."""
        cuts = union(self[f"{one} cut {other}"], self[f"{other} cut {one}"])
        removed = self["n4 removed"] if "n4" in (one, other) else []
        return common(self.runs(one), self.runs(other), outside(union(cuts, removed)))

    def led(self, node: str) -> Times:
        """Return when a node certainly had a leader: it led while writes succeeded, or was in contact with its own."""
        others = [f"n{other}" for other in VOTERS if f"n{other}" != node]
        followed = (common(self[f"{node} follows {o}"], self.leads(o), self.contact(node, o)) for o in others)
        answered = union(*(common(self[f"{o} follows {node}"], self.contact(node, o)) for o in others))
        return union(common(self.leads(node), answered, self.writable), *followed)

    @property
    def writable(self) -> Times:
        """The times in which writes were acknowledged without a gap."""
        return union((a, b) for a, b in pairwise(self.acknowledged) if b - a < 2.5 * STEP_S)
