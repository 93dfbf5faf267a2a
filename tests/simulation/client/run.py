"""Plays a story. A program with callers, mirrors and a lock lives through a fault, while `Contract` measures it."""

from contextlib import suppress
from functools import partial

from raftnode.client import ClientError, LockLost
from raftnode.client.deadline import TIMEOUT_S
from raftnode.wire import kv
from raftnode.wire.client import Watch, Written
from tests.simulation.client.contract import Contract
from tests.simulation.client.helpers import read_to_end
from tests.simulation.client.story import OUTAGES
from tests.simulation.client.world import World
from tests.support.replicas import local_value, put

BUSY_KEY = b"flag0"
LOOK_S = 0.1
CHANGE_S = 2.0
RECOVERY_S = 15.0
"""How long a story waits for the program after the fault. That is more than the contract allows."""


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
        self.contract = Contract(world, story)
        self._writer = world.cluster.client()
        self._writer.on_answer = self._on_written
        self._writes, self._written = {}, set()
        self._calls = {}
        """The latest call of each caller."""
        self._lock = None
        self._is_over = False
        self._calm_s = 0.0
        """For how long the program has had no trouble."""

    def check(self):
        """Play the story. Raises AssertionError if it breaks the contract."""
        try:
            with self.world:
                self._play()
            self.contract.check()
        except Exception as error:
            error.add_note(f"For its trace: {self.story.command}")
            raise

    def _play(self):
        story, world, contract = self.story, self.world, self.contract
        client = self._begin_program()
        if story.timed_watch:
            self._read_timed_watch()
        began_at = world.clock.now
        world.run_for(story.idle_s)
        if story.idle_s > 5:
            contract.check_idle_load(began_at + 3)
        for number in range(story.callers):
            self._call(client, number)
        if story.earlier:
            self._strike(story.earlier)
            world.run_for(4.0)
            self._heal()
        if story.callers:
            self._wait_for_next_call()
        self._strike(story.fault)
        self._change_keys()
        began_at = world.clock.now
        self._run_until_calm(3 * CHANGE_S, story.lasts_s)
        if story.fault in OUTAGES and story.lasts_s >= 10:
            contract.check_outage_load(began_at)
        self._heal()
        self._end_program()

    def _begin_program(self):
        """Start the mirrors, take the lock, and return the callers' client."""
        story, world, contract = self.story, self.world, self.contract
        holder = watcher = caller = world.client()
        if story.timeout != TIMEOUT_S:
            # A renewal or a watch would find the leader for the short calls.
            watcher, caller = world.client(timeout=story.timeout), world.client(timeout=story.timeout)
        world.call(caller.put, "count", "0", timeout=60)
        for key in (b"flag%d" % number for number in range(story.mirrors)):
            contract.mirrors[key] = world.enter(watcher.mirror, key, timeout=60)
        if story.lock:
            world.call(holder.get, "job", timeout=60)
            self._lock = holder.lock("job", value="me", on_lost=contract.on_lost_lock)
            assert world.call(self._lock.acquire, timeout=60)
        world.kernel.on_wait = contract.look_at_mirrors
        contract.on_fault()
        self._look()
        return caller

    def _read_timed_watch(self):
        world, client = self.world, self.world.client()
        watch = world.enter(client.watch, "idle", after=0)
        for _ in range(6):
            began_at = world.clock.now
            if self.story.timed_watch == "next":
                timeout, call = 1, world.start(watch.next, timeout=1)
            else:
                watch = world.call(client.watch, "idle", after=0, timeout=3)
                timeout, call = 3, world.start(read_to_end, watch)
            world.run_until(call.done)
            self.contract.on_timed_watch(world.clock.now - began_at - timeout, call.exception() or watch.failure)

    def _end_program(self):
        world, self._is_over = self.world, True
        self.contract.mirrors.clear()
        world.run_until(lambda: all(call.done() for call in self._calls.values()))
        self.contract.check_count(int(local_value(world.cluster, world.cluster.leader(), b"count")))
        if self._lock is not None:
            with suppress(LockLost):  # The contract has judged the loss.
                world.call(self._lock.release)

    def _look(self):
        if self._is_over:
            return
        now, lease = self.world.clock.now, self._lock and self._lock._held.lease
        is_renewing = lease is not None and lease.renew_at < now < lease.until
        self._calm_s = self._calm_s + LOOK_S if self.contract.look() and not is_renewing else 0.0
        self.world.clock.after(LOOK_S, self._look)

    def _run_until_calm(self, calm_s, most_s):
        clock, self._calm_s = self.world.clock, 0.0
        until = clock.now + most_s
        while clock.now < until and self._calm_s < calm_s:
            self.world.run_for(min(LOOK_S, until - clock.now))

    def _call(self, client, number):
        world, began_at, name = self.world, self.world.clock.now, self.story.operation

        def on_end(call):
            error = call.exception()
            world.log(f"call of {number} after {world.clock.now - began_at:.3f} s:", error or "ok")
            if not isinstance(error, ClientError | None):
                world.kernel.errors.append(error)
            self.contract.on_call(number, began_at, error)
            world.clock.after(0.2 if error else 1.0, self._call, client, number)

        if not self._is_over:
            operation = client.incr if name == "incr" else partial(client.get, consistency=name)
            self._calls[number] = world.start(operation, "count")
            self._calls[number].add_done_callback(on_end)

    def _wait_for_next_call(self):
        world, last = self.world, self._calls[0]
        world.run_until(lambda: self._calls[0] is not last)
        if self.story.mid_call:
            # The followers have a write by then, but the leader has not answered it.
            world.run_for(world.route.round_trip_to(world.cluster.leading()) / 2 + 0.0008)
        else:
            world.run_until(self._calls[0].done)

    def _change_keys(self):
        """Write to the mirrors' keys from beside the leader."""
        cluster = self.world.cluster
        leader = cluster.leading()
        for key in self.contract.mirrors:
            if leader and not cluster.nodes[leader].paused and (key == BUSY_KEY or key not in self._written):
                value = len(self._writes) + 1
                request = put(self._writer, key, b"%d" % value)
                self._writes[request.id] = key, value
                self._writer.send(leader, request)
        self.world.clock.after(CHANGE_S, self._change_keys)

    def _on_written(self, answer):
        if isinstance(answer, Written):
            key, value = self._writes[answer.id]
            self._written.add(key)
            self.contract.on_change(key, value)

    def _strike(self, fault):
        cluster, (name, target) = self.world.cluster, fault.split("-")
        leader = cluster.leader()
        voters = sorted(cluster.replica(leader).node.configuration.voters)
        watched = voters[-1]
        for _, node, request in self.world.net.requests:
            if isinstance(request, Watch) and kv.decode_query(request.query).prefix == BUSY_KEY and node in voters:
                watched = node
        most = voters[: len(voters) // 2 + 1]
        victims = {"leader": [leader], "watched": [watched], "most": most, "all": voters, "client": []}
        victims["survivors"] = voters[len(most) :]
        self.contract.on_fault()
        self.world.faults.strike(name, *victims[target])

    def _heal(self):
        self.world.faults.heal()
        self.contract.on_fault()
        self._run_until_calm(1.0, RECOVERY_S)
