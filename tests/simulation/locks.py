"""Clients that take locks and make transactions, while nodes fail, stand still, and change their version and clocks.

A holder measures its time with the library's `LeaseTime`. Requests and answers are late or lost, and are repeated in
sessions. `lock_rules.py` checks every event. In the end, the history of all clients must be linearizable.
"""

from collections import Counter

from raftnode.client.locks.lease import LeaseTime
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.client import KeepAlive
from tests.simulation.commands import command_of
from tests.simulation.history import Step
from tests.simulation.lock_rules import LOCK, REPORT, TTL, LockRules
from tests.simulation.timed_world import TTL_MS, TTL_NS, Caller, TimedWorld
from tests.support.replicas import Node

STEPS = 30
"""How many things go wrong in one run."""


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


class Locks(TimedWorld):
    """One run: a seed gives the same one each time."""

    OLD, NEW = 1, 2

    def __init__(self, seed: int) -> None:
        super().__init__(seed, LockRules)
        self._token = 0
        if seed % 2:
            self._replace(self.cluster.nodes[3], 1)
            self.cluster.clock.after(5.0, self._replace, self.cluster.nodes[3], 2)
        self.contenders = [Contender(self, f"c{number}") for number in range(3)]
        for number in range(2):
            Transactor(self, f"t{number}")

    def acquired(self, token: int) -> None:
        """Check a new holder's token: it is above all earlier ones."""
        assert token > self._token, "a later holder has a lower token"
        self._token = token
        self.happened["acquired"] += 1

    def run(self) -> Counter[str]:
        """Run with faults, then without: the lock is taken again, and all nodes have one state."""
        faults = [self._crash, self._cut, self._heal, self._pause, self._slow, self._silence, self._set_clock]
        self._run_faults(STEPS, faults)
        before = self._token
        for _ in range(10):
            self._run_for(TTL)
            if self._token > before:
                break
        assert self._token > before or any(each.holds for each in self.contenders), "the lock stays taken"
        self.ended = True
        self._run_for(TTL)
        return self._finish()

    def _step(self) -> None:
        super()._step()
        # So there is one holder at most.
        for each in self.contenders:
            assert not each.holds or each.token == self.rules.token, f"{each.name} holds a lock that is not its own"

    def _silence(self, node: Node) -> None:
        """Hold up the holder's requests until about the time when its lock ends. Then the disks may be full."""
        for each in self.contenders:
            if each.time is not None:
                each.silent_until = each.time.until + self.rng.uniform(-0.3, 0.9)
                if self.rng.random() < 0.5:
                    self.cluster.clock.after(max(each.time.until - self.cluster.clock.now, 0.0), self._fill_disks)
