"""A cluster of 0.3.0 with a gateway is upgraded under faults, and its clients then use leases and etcd's transactions.

There are two independent checks. `lease_rules.py` compares every event with a model of the log. The history of the
`Tenant` clients must also be linearizable, which needs no log.
"""

from collections import Counter
from collections.abc import Iterator
from functools import partial

from msgspec.structs import replace

from raftnode.wire import kv
from raftnode.wire.client import Answer, KeepAlive, Read, ReadResult
from raftnode.wire.leases import Grant, Revoke
from raftnode.wire.txn import Aborted, Assign, Cause, Compare, Decided, DeleteRange, Relation, Target, Txn
from tests.machine.lease_commands import LEASES, OWNERS, Commands, few_deletions
from tests.machine.lease_model import name_of
from tests.simulation.history import Operation, Output, Step
from tests.simulation.lease_rules import LeaseRules
from tests.simulation.lock_rules import TTL
from tests.simulation.timed_world import TTL_MS, TTL_NS, Caller, TimedWorld
from tests.support.replicas import Node

STEPS = 16
"""How many things go wrong in one run."""


class Gateway(Caller):
    """Sends random commands, renewals and lists. Before `upgraded_at` all are those of 0.3.0, and later a few."""

    def __init__(self, world: Leases, name: str, upgraded_at: float) -> None:
        super().__init__(world, name)
        self._upgraded_at = upgraded_at
        self._commands = Commands(self.rng, end=b"c")

    def act(self) -> None:
        rng, rules = self.rng, self.world.rules
        model, chance, lease = rules.models[-1], rng.random(), rng.choice(LEASES)
        is_old = self.clock.now < self._upgraded_at or rng.random() < 0.2
        if chance < 0.15:
            query = kv.List(rng.choice([b"", b"a"]), revision=rng.choice(rules.models[-15:]).index)
            self._ask(Read(0, kv.encode(query)), partial(self._listed, query, rules.answered_index))
        elif chance < 0.22 and is_old:
            self._ask(KeepAlive(0, [(name_of(lease), model.revisions(name_of(lease))[0])]), self._go_on)
        elif chance < 0.22:
            self._ask(
                KeepAlive(0, [], [(lease, rng.choice([None, *OWNERS]))], without_log=bool(lease % 2)), self._go_on
            )
        else:
            self._ask(self.write(self._commands.old() if is_old else self._commands.new(model.revision)), self._go_on)

    def _listed(self, query: kv.List, least_index: int, answer: Answer | None) -> None:
        if isinstance(answer, ReadResult):
            self.world.rules.check_list(query, answer, least_index)
        self._go_on(answer)

    def _go_on(self, answer: Answer | None) -> None:
        self.act_later(0.5)


class Tenant(Caller):
    """Shares three keys and two leases with the other tenants, and records what it sees."""

    KEYS = ("t/a", "t/b", "t/c")
    LEASES = ("8", "9")

    _last_write: tuple[Operation, int] | None = None
    """Its last answered transaction, and the revision in the answer."""

    def act(self) -> None:
        chance, lease = self.rng.random(), self.rng.choice(self.LEASES)
        if chance < 0.15:
            self._do(self.operation("cas", lease, arg="", ttl_ns=TTL_NS), self.write(Grant(int(lease), TTL_MS)))
        elif chance < 0.17:
            self._do(self.operation("delete", lease), self.write(Revoke(int(lease))))
        elif chance < 0.23:
            self._do(self.operation("renew", lease, expected=""), KeepAlive(0, [], [(int(lease), None)]))
        elif chance < 0.4:
            self._do(self._listing(), Read(0, kv.encode(kv.List(b"t/"))))
        elif chance < 0.55 and self._last_write is not None:
            self._ask(Read(0, kv.encode(kv.List(b"t/", revision=self._last_write[1]))), self._listed_the_past)
        else:
            step = self._deletion() if chance < 0.6 else self._transaction(nested=self._transaction(self._deletion()))
            self._do(self.operation("txn", self.KEYS[0], then=(step,)), self.write(_command_of(step)))

    def _do(self, operation: Operation, request: object) -> None:
        position = len(self.world.history)

        def done(result: object) -> None:
            if isinstance(result, Decided) and result.revision:
                self._last_write = self.world.history[position], result.revision
            self.act_later()

        self.call(operation, request, done)

    def _listing(self) -> Operation:
        return self.operation("txn", self.KEYS[0], then=tuple(Step("get", key) for key in self.KEYS))

    def _listed_the_past(self, answer: Answer | None) -> None:
        """A list of the revision that a write has returned counts as a read during that write."""
        (write, revision), listing = self._last_write, self._listing()
        if answer is not None and (found := kv.decode_result(answer.result)).revision == revision:
            self.world.history.append(replace(write, then=listing.then, results=self.outputs(listing, found)[1]))
        self.act_later()

    def _range(self) -> tuple[str, ...]:
        start, end = sorted(self.rng.sample(range(len(self.KEYS) + 1), 2))
        return self.KEYS[start:end]

    def _deletion(self) -> Step:
        keys = self._range()
        return Step("delete_range", keys[0], span=keys)

    def _transaction(self, nested: Step) -> Step:
        """Return "if a range is empty", with two puts and `nested` spread over its sides."""
        steps = [nested]
        for key in self.rng.sample(self.KEYS, 2):
            lease = self.rng.choice([None, *self.LEASES])
            steps.append(Step("put", key, f"{self.name}.{next(self.world.ids)}", lease=lease))
        self.rng.shuffle(steps)
        when, cut = tuple((key, None) for key in self._range()), self.rng.randrange(3)
        return Step("txn", when[0][0], when=when, then=tuple(steps[:cut]), otherwise=tuple(steps[cut:]))

    def outputs(self, operation: Operation, result: kv.KvResult | int) -> tuple[Output, tuple[Output, ...]]:
        match operation.op, result:
            case "txn", kv.ListResult(items):
                values = {item.key.decode(): item.value.decode() for item in items}
                return True, tuple(map(values.get, self.KEYS))
            case "txn", Decided(path=path, counts=counts):
                return True, tuple(_results(operation.then, iter(path), iter(counts)))
            case "txn", kv.Deleted(count=count, more=False):
                return True, (count,)
            case "txn", Aborted(Cause.LEASE_NOT_FOUND):
                return None, ()
            case ("cas", Aborted(Cause.LEASE_EXISTS)) | ("delete", Aborted(Cause.LEASE_NOT_FOUND)):
                return False, ()
            case "delete", kv.Deleted():
                return True, ()
        return super().outputs(operation, result)


def _command_of(step: Step) -> Assign | DeleteRange | Txn:
    if step.op == "put":
        return Assign(step.key.encode(), str(step.arg).encode(), int(step.lease or 0))
    if step.op == "delete_range":
        return DeleteRange(step.key.encode(), step.span[-1].encode() + b"\0")
    is_empty = Compare(step.key.encode(), step.when[-1][0].encode() + b"\0", Target.VERSION, Relation.EQUAL, 0)
    return Txn([is_empty], list(map(_command_of, step.then)), list(map(_command_of, step.otherwise)))


def _results(steps: tuple[Step, ...], path: Iterator[bool], counts: Iterator[int]) -> Iterator[Output]:
    for step in steps:
        if step.op == "txn":
            yield (held := next(path))
            yield from _results(step.then if held else step.otherwise, path, counts)
        else:
            count = next(counts)
            yield None if step.op == "put" else count


class Leases(TimedWorld):
    """One run: a seed gives the same one each time."""

    OLD, NEW = 3, 4

    def __init__(self, seed: int, rules: type[LeaseRules] = LeaseRules) -> None:
        super().__init__(seed, rules)
        after = self.cluster.clock.after
        for node in self.cluster.nodes.values():
            self._replace(node, self.OLD)
            after(self.rng.uniform(3.0, 15.0), self._upgrade, node)
        for number in range(3):
            Gateway(self, f"g{number}", upgraded_at=self.cluster.clock.now + 12.0 + 6.0 * number)
            after(15.0, Tenant, self, f"t{number}")

    def _upgrade(self, node: Node) -> None:
        """Upgrade a node, and again if it has returned to the old version after a crash."""
        if node.level == self.OLD:
            self._replace(node, self.NEW)
        if not self.is_healed:
            self.cluster.clock.after(5.0, self._upgrade, node)

    def run(self) -> Counter[str]:
        """Run with faults, then without. After the clients have stopped, every short lease must end."""
        with few_deletions():
            self._run_faults(STEPS, [self._crash, self._cut, self._heal, self._pause, self._set_clock, self._stall])
            self._run_for(2 * TTL)
            self.ended = True
            self._run_for(2.5 * TTL)
            left = [name for name, (_, deadline) in self.rules.models[-1].ttls.items() if not deadline]
            assert not left, f"these leases and keys never end: {left}"
            return self._finish()

    def _stall(self, node: Node) -> None:
        """Let entries wait for a quorum, so that renewals meet an Expire that is under way."""
        if self.rng.random() < 0.5:
            self._fill_disks()
        else:
            self._slow(node)
            self.cluster.clock.after(TTL, setattr, self.cluster.network, "delay", (0.001, 0.002))
