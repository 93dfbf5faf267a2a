"""What the simulations of locks and of leases share: clients with sessions, and faults that last as long as a TTL.

Nodes fail, stand still, and change their version and clocks. Requests and answers are late or lost, and are repeated.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from itertools import count

import msgspec

from raftnode.core.types import NodeRole
from raftnode.storage.data_dir import DataDirError
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.client import Answer, Failed, KeepAlive, KeptAlive, SessionOpened, Written
from tests.simulation.commands import output_of
from tests.simulation.history import Operation, OperationName, Output
from tests.simulation.lease_rules import LeaseRules
from tests.simulation.linearizability import violations
from tests.simulation.lock_rules import EARLIEST, RATES, TTL, LockRules
from tests.support.full_disk import fill, make_room
from tests.support.replicas import SETTINGS, Cluster, Node
from tests.support.verification import assert_equal, verify_simulated

NANOSECONDS = 1_000_000_000
TTL_MS, TTL_NS = round(TTL * 1000), int(EARLIEST * NANOSECONDS)
PATIENCE = 0.7
"""How long a client waits for an answer before it sends its request again."""


class Caller:
    """A client with a session and one operation at a time, which it repeats until it is answered or given up."""

    def __init__(self, world: TimedWorld, name: str) -> None:
        self.world = world
        self.name = name
        self.rng, self.clock = world.rng, world.cluster.clock
        self.client = world.cluster.client(name)
        self.client.on_answer = lambda answer: self.clock.after(world.delay(), self._take, answer)
        self.silent_until = 0.0
        """Until when its requests are held up."""
        self.deaf_until = 0.0
        """Until when its answers are lost."""
        self.first_sent = 0.0
        self._session = self._sequence = 0
        self._tries: set[int] = set()
        self._done: Callable[[Answer | None], None] = self._opened
        self._ask(wire.OpenSession(0), self._opened)

    def act(self) -> None:
        """Begin the next operation."""
        raise NotImplementedError

    def act_later(self, delay: float = 0.6) -> None:
        if not self.world.ended:
            self.clock.after(self.rng.uniform(0.01, delay), self.act)

    def operation(self, op: OperationName, key: str, **fields: object) -> Operation:
        """Return an operation that begins now."""
        now_ns = round(self.clock.now * NANOSECONDS)
        return Operation(client=self.name, key=key, op=op, outcome="unknown", call_ns=now_ns, **fields)

    def write(self, command: kv.KvCommand) -> wire.Write:
        self._sequence += 1
        return wire.Write(0, self._session, self._sequence, self._sequence - 1, kv.encode(command))

    def call(self, operation: Operation, request: wire.AnyRequest, then: Callable[[object], None]) -> None:
        """Do an operation and record it. `then` gets its result or the TTL of a renewal; None if that is unknown."""
        history = self.world.history
        position = len(history)
        history.append(operation)

        def done(answer: Answer | None) -> None:
            result: kv.KvResult | int | None = None
            if answer is not None:
                assert isinstance(answer, KeptAlive | Written | wire.ReadResult), answer
                result = answer.ttls_ms[0] if isinstance(answer, KeptAlive) else kv.decode_result(answer.result)
                output, results = self.outputs(operation, result)
                now_ns = round(self.clock.now * NANOSECONDS)
                history[position] = msgspec.structs.replace(
                    operation, outcome="ok", output=output, results=results, return_ns=now_ns
                )
            self.world.happened[f"{operation.op}: {history[position].outcome}"] += 1
            then(result)

        self._ask(request, done)

    def outputs(self, operation: Operation, result: kv.KvResult | int) -> tuple[Output, tuple[Output, ...]]:
        """Return the output of an operation for the history, and those of its steps."""
        if isinstance(result, int):
            return result > 0, ()
        if isinstance(result, kv.Transacted):
            steps = operation.then if result.held else operation.otherwise
            return result.held, tuple(
                output_of(step.op, each) for step, each in zip(steps, result.results, strict=True)
            )
        return output_of(operation.op, result), ()

    def _opened(self, answer: Answer | None) -> None:
        if isinstance(answer, SessionOpened):
            self._session = answer.session
            self.act_later()
        else:
            self._ask(wire.OpenSession(0), self._opened)

    def _ask(self, request: wire.AnyRequest, done: Callable[[Answer | None], None]) -> None:
        self.first_sent, self._done, self._tries = self.clock.now, done, set()
        self._try(request, self._tries)

    def _try(self, request: wire.AnyRequest, tries: set[int]) -> None:
        if tries is not self._tries:
            return
        if tries and self.rng.random() < 0.03:
            self._finish(None)
            return
        sent = msgspec.structs.replace(request, id=next(self.world.ids))
        tries.add(sent.id)
        self.clock.after(max(self.world.delay(), self.silent_until - self.clock.now), self._arrive, sent)
        self.clock.after(PATIENCE, self._try, request, tries)

    def _arrive(self, request: wire.AnyRequest) -> None:
        node = self.world.some_leader()
        if isinstance(request, KeepAlive):
            self.world.rules.renewal_arrives(node, request)
        self.client.send(node, request)

    def _take(self, answer: Answer) -> None:
        if isinstance(answer, Failed):
            self.world.happened[answer.reason_code or "failed"] += 1
        elif answer.id in self._tries and self.clock.now >= self.deaf_until:
            self._finish(answer)

    def _finish(self, answer: Answer | None) -> None:
        self._tries = set()
        self._done(answer)


class TimedWorld:
    """Three nodes, and the rules that follow them."""

    OLD: int
    NEW: int
    """The feature levels of the two versions that a node may run."""

    def __init__(self, seed: int, rules: type[LockRules | LeaseRules]) -> None:
        settings = replace(SETTINGS, heartbeat_interval=0.25, snapshot_entries=20, snapshot_trailing=2)
        self.cluster = Cluster(3, seed=seed, settings=settings)
        self.rng = self.cluster.rng
        self.rules = rules(self.cluster)
        self.happened = self.rules.happened
        self.history: list[Operation] = []
        self.ids = count(1)
        self.ended = False
        self.is_healed = False

    def delay(self) -> float:
        """Return how long a request or an answer travels."""
        return self.rng.uniform(0.0, 0.01 if self.is_healed or self.rng.random() < 0.95 else 1.5 * TTL)

    def some_leader(self) -> int:
        """Return a node that believes that it leads, if there is one: it may have been deposed."""
        nodes = self.cluster.nodes.values()
        believe = [n.id for n in nodes if n.replica is not None and n.replica.node.role is NodeRole.LEADER]
        return self.rng.choice(believe or list(self.cluster.nodes))

    def _run_faults(self, steps: int, faults: list[Callable[[Node], None]]) -> None:
        """Let so many things go wrong. Then heal everything, and run the later version on all nodes."""
        cluster = self.cluster
        for _ in range(steps):
            self._run_for(self.rng.choice([0.01, 0.5, 2.0, 7.0]))
            self.rng.choice(faults)(cluster.nodes[self.rng.choice([self.some_leader(), *cluster.nodes])])
        self.is_healed = True
        cluster.heal()
        for node in cluster.nodes.values():
            self._resume(node)
            if node.level == self.OLD or node.replica is None:
                self._replace(node, self.NEW)

    def _finish(self) -> Counter[str]:
        """Check that all nodes have one state, and that the history is linearizable. Return what happened."""
        cluster = self.cluster
        cluster.settle()
        assert len({cluster.replica(node).machine.digest() for node in cluster.nodes}) == 1, "the states differ"
        wrong = violations(self.history)
        assert not wrong, "\n".join(map(str, wrong))
        assert_equal(verify_simulated(cluster))
        self.happened.update(event for node in cluster.nodes.values() for event in node.event_types())
        return self.happened

    def _run_for(self, seconds: float) -> None:
        until = self.cluster.clock.now + seconds
        while self.cluster.clock.next_time() <= until:
            self._step()
        self.cluster.clock.now = until

    def _step(self) -> None:
        self.cluster.step()

    # Faults.

    def _crash(self, node: Node) -> None:
        if node.replica is not None and not self.is_healed:
            self.happened["leader killed"] += node.replica.node.role is NodeRole.LEADER
            self._resume(node)
            self.cluster.crash(node.id)
            self.cluster.clock.after(
                self.rng.uniform(0.0, 4.0), self._start, node, self.rng.choice([self.OLD, self.NEW, self.NEW])
            )

    def _replace(self, node: Node, level: int) -> None:
        self._resume(node)
        self.cluster.kill(node.id)
        self._start(node, level)

    def _start(self, node: Node, level: int) -> None:
        """Start a version; where it refuses, the later one."""
        if node.replica is None:
            node.level, node.fs.capacity_bytes = level, None
            try:
                node.start()
            except DataDirError:
                assert level == self.OLD, "the later version reads everything"
                self.happened["start refused"] += 1
                self._start(node, self.NEW)

    def _cut(self, node: Node) -> None:
        others = [other for other in self.cluster.nodes if other != node.id]
        self.cluster.network.cut(node.id, *self.rng.sample(others, self.rng.choice([1, 2])))
        self.cluster.clock.after(self.rng.choice([1.0, 4.0, 15.0]), self._heal, node)

    def _heal(self, node: Node) -> None:
        self.cluster.heal()

    def _slow(self, node: Node) -> None:
        delay = self.rng.choice([0.02, 0.1, 0.3])
        self.cluster.network.delay = (delay / 2, delay)

    def _fill_disks(self) -> None:
        """Followers with full disks confirm their leader, but store no Expire."""
        spared = self.rng.choice([self.some_leader(), self.some_leader(), 0])
        for node in self.cluster.nodes.values():
            if node.id != spared and node.replica is not None and not self.is_healed:
                fill(self.cluster, node.id, room=0)
                self.cluster.clock.after(2.0, make_room, self.cluster, node.id)

    def _set_clock(self, node: Node) -> None:
        """Let a clock run at another speed, and set the time of day."""
        if not node.paused:
            node.set_clock(rate=self.rng.choice(RATES), wall_offset=self.rng.uniform(-3600.0, 3600.0))

    def _pause(self, node: Node) -> None:
        """Freeze a process, or suspend its machine so that its clock stands still too."""
        if node.replica is not None and not node.paused:
            node.paused = True
            is_suspended = self.rng.random() < 0.5
            if is_suspended:
                node.set_clock(rate=0.0)
            self.happened["suspended" if is_suspended else "frozen"] += 1
            self.cluster.clock.after(self.rng.choice([1.0, 4.0, 10.0]), self._resume, node)

    def _resume(self, node: Node) -> None:
        if node.paused:
            node.paused = False
            self.rules.stood_still(node.id)
            node.set_clock(rate=self.rng.choice(RATES))
