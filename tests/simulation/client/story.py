"""A program with callers, mirrors and a lock lives through a fault, while `Contract` measures it."""

import itertools
import random
from contextlib import suppress
from dataclasses import dataclass, fields
from functools import partial

from raftnode.client import ClientError, LockLost
from raftnode.client.deadline import TIMEOUT_S
from raftnode.wire import kv
from raftnode.wire.client import Watch, Written
from tests.simulation.client.contract import IDLE_BUDGET, LIMITS, OUTAGE_BUDGET, TIMED_RULES, Contract
from tests.simulation.client.faults import NODE_FAULTS
from tests.simulation.client.routes import ROUTES
from tests.simulation.client.world import KINDS, World
from tests.support.replicas import local_value, put

SINGLE_FAULTS = [f"{fault}-{victim}" for fault in NODE_FAULTS for victim in ("leader", "watched")]
OUTAGES = ["kill-most", "kill-all", "freeze-all", "unplug-most", "isolate-all", "cut-client"]
FAULTS = [*SINGLE_FAULTS, *OUTAGES, "forget-client"]

LOOK_S = 0.1
CHANGE_S = 2.0
CALM_S, RECOVERY_S = 2.0, 15.0
"""A story ends after this much availability: if the program has recovered, and otherwise."""


@dataclass(frozen=True)
class Story:
    kind: str = "blocking"
    route: str = "direct"
    fault: str = "kill-leader"
    timeout: float = TIMEOUT_S
    """With another than the default, the callers, the mirrors and the lock have separate clients."""
    begins_s: float = 9.5
    """By default, the fault comes shortly before the lock's renewal."""
    lasts_s: float = 18.0
    earlier: str = ""
    """A short fault before that one, which leaves its state in the clients."""
    callers: int = 1
    operation: str = "incr"
    mirrors: int = 3
    """The first one's key keeps changing. The others are idle, except for one change during the fault."""
    order: str = "123"
    own: str = "drop"
    round_trip_s: float = 0.001
    tls: bool = True
    old: bool = False
    """Whether the nodes run 0.9.0."""
    jitter: int = 0

    @property
    def command(self):
        changed = [field.name for field in fields(self) if getattr(self, field.name) != field.default]
        words = [f"{name}={getattr(self, name)}" for name in changed]
        return " ".join([".venv/bin/python -m tests.simulation.client --trace", *words])

    @property
    def rules(self):
        """The rules that must hold. The figures of the others are only recorded."""
        rules = set(LIMITS)
        if self.route == "distant" or self.round_trip_s > 0.02:
            rules -= set(TIMED_RULES)
        if self.old and self.route not in ("direct", "distant"):
            rules -= {"stale", "mirror"}
        return rules


def table(kind, route):
    """Yield a story for each fault and timeout. Each outage also gets a client without callers, for its load."""
    for fault, timeout in itertools.product(FAULTS, (0.1, 5.0)):
        yield Story(kind, route, fault, timeout, lasts_s=10.0 if fault in OUTAGES else Story.lasts_s)
    for fault in OUTAGES:
        yield Story(kind, route, fault, callers=0, mirrors=1)


def random_story(seed):
    rng = random.Random(seed)
    ids = rng.choice(["123", "123", "123", "12345"])
    return Story(
        kind=rng.choice(KINDS),
        route=rng.choice(["direct", *ROUTES]),
        fault=rng.choice([*FAULTS, *OUTAGES]),
        timeout=rng.choice([0.1, 1.0, 5.0, 5.0, 5.0]),
        begins_s=round(rng.uniform(0.5, 10), 2),
        lasts_s=round(rng.uniform(1, 16), 2),
        earlier=rng.choice(FAULTS) if rng.random() < 0.2 else "",
        callers=rng.choice([0, 1, 1, 3]),
        operation=rng.choice(["incr", "incr", "linearizable", "local"]),
        mirrors=rng.choice([0, 1, 1, 3]),
        order="".join(rng.sample(ids, len(ids))),
        own=rng.choice(["drop", "drop", "refuse", "open"]),
        round_trip_s=rng.choice([0.001, 0.001, 0.001, 0.02, 0.07, 0.15]),
        tls=rng.random() < 0.7,
        old=rng.random() < 0.1,
        jitter=seed,
    )


class Run:
    def __init__(self, story):
        self.story = story
        self.world = world = World(
            story.kind,
            route=story.route,
            own=story.own,
            round_trip_s=story.round_trip_s,
            tls=story.tls,
            order=tuple(map(int, story.order)),
            seed=story.jitter,
        )
        self.contract = Contract(world, story.timeout)
        self._writer = world.cluster.client()
        self._writes = {}
        self._written = set()
        self._calls = {}
        self._is_over = self._has_recovered = False

    def check(self):
        """Play the story. Raises AssertionError if it breaks the contract."""
        try:
            with self.world:
                self._play()
            figures = self.contract.figures
            broken = [f"{rule}: {figures[rule]:.3g}" for rule in self.story.rules if figures[rule] > LIMITS[rule]]
            assert not broken, ", ".join(sorted(broken))
        except Exception as error:
            error.add_note(f"For its trace: {self.story.command}")
            raise

    def _play(self):
        story, world, contract = self.story, self.world, self.contract
        world.net.old = set(range(10)) if story.old else set()
        lock = self._begin_program()
        if story.earlier:
            self._strike(story.earlier)
            world.run_for(4.0)
            self._recover()
        quiet_from = world.clock.now + 3
        world.run_for(story.begins_s)
        if story.begins_s > 6:
            contract.check_load(quiet_from, IDLE_BUDGET)
        self._strike(story.fault)
        self._change_keys()
        slow_from = world.clock.now + 5
        world.run_for(story.lasts_s)
        if story.fault in OUTAGES and story.lasts_s >= 10:
            contract.check_load(slow_from, OUTAGE_BUDGET)
        self._recover()
        self._is_over = True
        contract.mirrors.clear()
        world.run_until(lambda: all(call.done() for call in self._calls.values()))
        contract.check_count(int(local_value(world.cluster, world.cluster.leader(), b"count") or 0))
        with suppress(LockLost):  # The contract has judged the loss.
            world.call(lock.release)

    def _begin_program(self):
        story, world, contract = self.story, self.world, self.contract
        holder = watcher = caller = world.client()
        if story.timeout != TIMEOUT_S:
            # A renewal would find the leader for the short calls.
            watcher, caller = world.client(timeout=story.timeout), world.client(timeout=story.timeout)
        for client in (holder, caller):
            world.call(client.put, "count", "0", timeout=60)
        for key in (b"flag%d" % number for number in range(story.mirrors)):
            contract.mirrors[key] = world.enter(watcher.mirror, key, timeout=60)
        lock = holder.lock("job", value="me", on_lost=contract.on_lost_lock)
        assert world.call(lock.acquire, timeout=60)
        for number in range(story.callers):
            self._call(caller, number)
        world.kernel.on_wait = contract.look_at_mirrors
        contract.on_fault()
        self._look()
        return lock

    def _look(self):
        if not self._is_over:
            self._has_recovered = self.contract.look()
            self.world.clock.after(LOOK_S, self._look)

    def _call(self, client, number):
        world, began_at, is_increment = self.world, self.world.clock.now, self.story.operation == "incr"

        def on_end(call):
            error = call.exception()
            world.log(f"call of {number} after {world.clock.now - began_at:.3f} s:", repr(error) if error else "ok")
            if not isinstance(error, ClientError | None):
                world.kernel.errors.append(error)
            self.contract.on_call(number, began_at, error, is_increment=is_increment)
            world.clock.after(0.1 if error else 0.5, self._call, client, number)

        if not self._is_over:
            operation = client.incr if is_increment else partial(client.get, consistency=self.story.operation)
            self._calls[number] = world.start(operation, "count")
            self._calls[number].add_done_callback(on_end)

    def _change_keys(self):
        """Write to the mirrors' keys from beside the leader."""
        cluster, writer = self.world.cluster, self._writer
        writer.on_answer = self._on_written
        leader = cluster.leading()
        for key in self.contract.mirrors:
            if leader and not cluster.nodes[leader].paused and (key == b"flag0" or key not in self._written):
                value = len(self._writes) + 1
                request = put(writer, key, b"%d" % value)
                self._writes[request.id] = key, value
                writer.send(leader, request)
        self.world.clock.after(CHANGE_S, self._change_keys)

    def _on_written(self, answer):
        if isinstance(answer, Written):
            key, value = self._writes[answer.id]
            self._written.add(key)
            self.contract.on_change(key, value)

    def _strike(self, fault):
        cluster, (what, whom) = self.world.cluster, fault.split("-")
        leader = cluster.leader()
        voters = sorted(cluster.replica(leader).node.configuration.voters)
        watched = voters[-1]
        for _, node, request in self.world.net.requests:
            if isinstance(request, Watch) and kv.decode_query(request.query).prefix == b"flag0" and node in voters:
                watched = node
        most = voters[: len(voters) // 2 + 1]
        victims = {"leader": [leader], "watched": [watched], "most": most, "all": voters, "client": []}
        self.contract.on_fault()
        self.world.faults.strike(what, *victims[whom])
        self.contract.on_fault()

    def _recover(self):
        world, contract = self.world, self.contract
        world.faults.heal()
        contract.on_fault()
        until = world.clock.now + RECOVERY_S
        world.run_until(lambda: world.clock.now > until or (self._has_recovered and contract.available_s > CALM_S))
