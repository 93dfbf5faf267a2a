"""Clients that take locks and make transactions, while nodes fail, stand still, and change their version and clocks.

A holder measures its time with the library's `LeaseTime`. Requests and answers are late or lost, and are repeated in
sessions. `lock_rules.py` checks every event. In the end, the history of all clients must be linearizable.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from itertools import count

import msgspec

from raftnode.client.locks.lease import LeaseTime
from raftnode.core.types import NodeRole
from raftnode.storage.data_dir import DataDirError
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.client import Answer, Failed, KeepAlive, KeptAlive, SessionOpened, Written
from tests.simulation.commands import command_of, output_of
from tests.simulation.history import Operation, OperationName, Output, Step
from tests.simulation.linearizability import violations
from tests.simulation.lock_rules import EARLIEST, LOCK, RATES, REPORT, TTL, LockRules
from tests.support.full_disk import fill, make_room
from tests.support.replicas import SETTINGS, Cluster, Node
from tests.support.verification import assert_equal, verify_simulated

STEPS = 30
"""How many things go wrong in one run."""
NANOSECONDS = 1_000_000_000
TTL_MS, TTL_NS = round(TTL * 1000), int(EARLIEST * NANOSECONDS)
PATIENCE = 0.7
"""How long a client waits for an answer before it sends its request again."""


class Caller:
    """A client with a session and one operation at a time, which it repeats until it is answered or given up."""

    def __init__(self, world: "Locks", name: str) -> None:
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
                output, results = _outputs(operation, result)
                now_ns = round(self.clock.now * NANOSECONDS)
                history[position] = msgspec.structs.replace(
                    operation, outcome="ok", output=output, results=results, return_ns=now_ns
                )
            self.world.happened[f"{operation.op}: {history[position].outcome}"] += 1
            then(result)

        self._ask(request, done)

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


def _outputs(operation: Operation, result: kv.KvResult | int) -> tuple[Output, tuple[Output, ...]]:
    if isinstance(result, int):
        return result > 0, ()
    if isinstance(result, kv.Transacted):
        steps = operation.then if result.held else operation.otherwise
        return result.held, tuple(output_of(step.op, each) for step, each in zip(steps, result.results, strict=True))
    return output_of(operation.op, result), ()


class Contender(Caller):
    """Takes the lock, renews it, writes under it, and releases it or dies. It also writes when it has lost it."""

    token = 0
    time: LeaseTime | None = None
    """None: it does not work under the lock."""
    _value = ""

    @property
    def holds(self) -> bool:
        return self.time is not None and not self.time.is_lost(self.clock.now)

    def act(self) -> None:
        chance = self.rng.random()
        if not self.token:
            self._acquire()
        elif self.time is not None and not self.holds:
            self.world.happened["lost"] += 1
            # As if it had been frozen after its last look at the clock.
            self.silent_until = self.clock.now + self.rng.choice([0.0, 3.0])
            self._under_lock(self._report() if chance < 0.5 else Step("delete", LOCK.decode()), last=True)
        elif self.time is None or chance < 0.65:
            operation = self.operation("renew", LOCK.decode(), expected=self._value)
            self.call(operation, KeepAlive(0, [(LOCK, self.token)]), self._renewed)
        elif chance < 0.85:
            self._under_lock(self._report(), last=False)
        elif chance < 0.96:
            self.world.happened["released"] += 1
            self._under_lock(Step("delete", LOCK.decode()), last=True)
        else:
            self.token, self.time = 0, None
            self.act_later()

    def _acquire(self) -> None:
        self._value = f"{self.name}.{next(self.world.ids)}"
        if not self.world.rules.token and not self.world.is_healed and self.rng.random() < 0.15:
            # The session will repeat that it has the lock, perhaps after its end.
            self.deaf_until = self.clock.now + self.rng.uniform(0.5, 1.3) * TTL
        operation = self.operation("cas", LOCK.decode(), arg=self._value, ttl_ns=TTL_NS)
        self.call(operation, self.write(kv.PutExpiring(LOCK, self._value.encode(), TTL_MS, 0)), self._acquired)

    def _acquired(self, result: object) -> None:
        if isinstance(result, kv.PutResult):
            self.token = result.revision
            self.world.rules.promise(LOCK, self.token, self.first_sent)
            self._start()
        self.act_later(0.3 if self.token else 1.5)

    def _start(self) -> None:
        """Begin to work, unless the answer came so late that a renewal must come first."""
        time = LeaseTime(TTL, 1.0, self.first_sent)
        if time.may_start(self.clock.now):
            self.time = time
            self.world.acquired(self.token)
        else:
            self.world.happened["answered late"] += 1

    def _renewed(self, ttl_ms: object) -> None:
        if ttl_ms == 0:
            assert not self.holds, f"{self.name} holds the lock, and hears that it has ended"
            self.token, self.time = 0, None
        elif isinstance(ttl_ms, int):
            if self.time is None:
                self._start()
            else:
                self.time.take_answer(self.first_sent, ttl_ms / 1000, self.clock.now)
        self.act_later(TTL / 4)

    def _report(self) -> Step:
        return Step("put", REPORT.decode(), str(self.token))

    def _under_lock(self, step: Step, *, last: bool) -> None:
        def done(result: object) -> None:
            self.world.happened["fenced"] += isinstance(result, kv.Transacted) and not result.held
            self.act_later()

        operation = self.operation("txn", step.key, when=((LOCK.decode(), self._value),), then=(step,))
        command = kv.Transact([kv.CreateRevisionIs(LOCK, self.token)], [_operation_of(step)])
        if last:
            self.token, self.time = 0, None
        self.call(operation, self.write(command), done)


class Transactor(Caller):
    """Reads and writes a few keys, alone and in transactions, with and without a time to live."""

    KEYS = ("a", "b", "c")

    def act(self) -> None:
        one, other = self.rng.sample(self.KEYS, 2)
        chance = self.rng.random()
        request: wire.AnyRequest
        if chance < 0.3:
            operation, request = self.operation("get", one), wire.Read(0, kv.encode(kv.Get(one.encode())))
        elif chance < 0.45:
            step = self._step(one)
            operation = self.operation(step.op, one, arg=step.arg, ttl_ns=step.ttl_ns)
            request = self.write(_operation_of(step))
        else:
            then = (self._step(one), self._step(other), Step("get", one), Step("incr", "n", 1))
            otherwise = (Step("get", one), Step("get", other), Step("incr", "n", 1000))
            operation = self.operation("txn", one, when=((one, None),), then=then, otherwise=otherwise)
            sides = ([_operation_of(step) for step in side] for side in (then, otherwise))
            request = self.write(kv.Transact([kv.ValueIs(one.encode(), None)], *sides))
        self.call(operation, request, lambda result: self.act_later(1.5))

    def _step(self, key: str) -> Step:
        if self.rng.random() < 0.2:
            return Step("delete", key)
        return Step("put", key, f"{self.name}.{next(self.world.ids)}", self.rng.choice([TTL_NS] * 6 + [None, 0]))


def _operation_of(step: Step) -> kv.Operation:
    if step.op == "get":
        return kv.GetKey(step.key.encode())
    if step.ttl_ns is not None:
        return kv.PutExpiring(step.key.encode(), str(step.arg).encode(), step.ttl_ns and TTL_MS)
    return command_of(step.op, step.key, step.arg)


class Locks:
    """One run: a seed gives the same one each time."""

    def __init__(self, seed: int) -> None:
        settings = replace(SETTINGS, heartbeat_interval=0.25, snapshot_entries=20, snapshot_trailing=2)
        self.cluster = Cluster(3, seed=seed, settings=settings)
        self.rng = self.cluster.rng
        self.rules = LockRules(self.cluster)
        self.happened = self.rules.happened
        self.history: list[Operation] = []
        self.ids = count(1)
        self.ended = False
        self._token = 0
        self.is_healed = False
        if seed % 2:
            self._replace(self.cluster.nodes[3], 1)
            self.cluster.clock.after(5.0, self._replace, self.cluster.nodes[3], 2)
        self.contenders = [Contender(self, f"c{number}") for number in range(3)]
        for number in range(2):
            Transactor(self, f"t{number}")

    def delay(self) -> float:
        """Return how long a request or an answer travels."""
        return self.rng.uniform(0.0, 0.01 if self.is_healed or self.rng.random() < 0.95 else 1.5 * TTL)

    def some_leader(self) -> int:
        """Return a node that believes that it leads, if there is one: it may have been deposed."""
        nodes = self.cluster.nodes.values()
        believe = [n.id for n in nodes if n.replica is not None and n.replica.node.role is NodeRole.LEADER]
        return self.rng.choice(believe or list(self.cluster.nodes))

    def acquired(self, token: int) -> None:
        """Check a new holder's token: it is above all earlier ones."""
        assert token > self._token, "a later holder has a lower token"
        self._token = token
        self.happened["acquired"] += 1

    def run(self) -> Counter[str]:
        """Run with faults, then without: the lock is taken again, and all nodes have one state."""
        cluster = self.cluster
        faults = [self._crash, self._cut, self._heal, self._pause, self._slow, self._silence, self._set_clock]
        for _ in range(STEPS):
            self._run_for(self.rng.choice([0.01, 0.5, 2.0, 7.0]))
            self.rng.choice(faults)(cluster.nodes[self.rng.choice([self.some_leader(), *cluster.nodes])])
        self.is_healed = True
        cluster.heal()
        for node in cluster.nodes.values():
            self._resume(node)
            if node.level == 1 or node.replica is None:
                self._replace(node, 2)
        before = self._token
        for _ in range(10):
            self._run_for(TTL)
            if self._token > before:
                break
        assert self._token > before or any(each.holds for each in self.contenders), "the lock stays taken"
        self.ended = True
        self._run_for(TTL)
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
            self.cluster.step()
            # So there is one holder at most.
            for each in self.contenders:
                assert not each.holds or each.token == self.rules.token, f"{each.name} holds a lock that is not its own"
        self.cluster.clock.now = until

    # Faults.

    def _crash(self, node: Node) -> None:
        if node.replica is not None and not self.is_healed:
            self.happened["leader killed"] += node.replica.node.role is NodeRole.LEADER
            self._resume(node)
            self.cluster.crash(node.id)
            self.cluster.clock.after(self.rng.uniform(0.0, 4.0), self._start, node, self.rng.choice([1, 2, 2]))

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
                assert level == 1, "the later version reads everything"
                self.happened["start refused"] += 1
                self._start(node, 2)

    def _cut(self, node: Node) -> None:
        others = [other for other in self.cluster.nodes if other != node.id]
        self.cluster.network.cut(node.id, *self.rng.sample(others, self.rng.choice([1, 2])))
        self.cluster.clock.after(self.rng.choice([1.0, 4.0, 15.0]), self._heal, node)

    def _heal(self, node: Node) -> None:
        self.cluster.heal()

    def _slow(self, node: Node) -> None:
        delay = self.rng.choice([0.02, 0.1, 0.3])
        self.cluster.network.delay = (delay / 2, delay)

    def _silence(self, node: Node) -> None:
        """Hold up the holder's requests until about the time when its lock ends. Then the disks may be full."""
        for each in self.contenders:
            if each.time is not None:
                each.silent_until = each.time.until + self.rng.uniform(-0.3, 0.9)
                if self.rng.random() < 0.5:
                    self.cluster.clock.after(max(each.time.until - self.cluster.clock.now, 0.0), self._fill_disks)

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
