"""Stories of the boot line on real processes, under a writer. The cluster must be healthy again after each fault.

They are drawn like those of tests/simulation/boot, which also cuts links and lets faults overlap.
"""

import contextlib
import itertools
import random
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import pytest

from raftctl.cluster.connection import Cluster
from raftctl.cluster.verification import verify_members
from raftnode.cli_common.errors import RefusedError
from raftnode.client import Client
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import ask_all
from raftnode.client.dispatch.leader_search import settled_leader
from raftnode.client.errors import NotDone, OutcomeUnknown
from raftnode.wire.client import ChangeMembers, MemberAction, MemberOperation, MemberStatus, NodeStatus
from tests.faults.boot_machines import PATIENCE, BootMachines, Found
from tests.simulation.boot.story import Fault, Story, draw_story
from tests.support.scale import BOOT_PROCESS_STORIES, SECONDS_MAX
from tests.support.verification import assert_equal, no_progress

FIRST_SEED = 7
"""This story and the next have all the main faults, one with --rejoin and one without."""
LENGTH = 7
FAULTS = {"grow": 3, "reorder": 1, "shrink": 2, "stale file": 2, "wipe": 4, "kill all": 1}
MOMENTS = ("listens", "is a member", "has data", "runs")
"""How far a boot has come at least when its process is killed."""


class Writer:
    """Puts new keys until it is stopped, and keeps those that were acknowledged."""

    def __init__(self, machines: BootMachines) -> None:
        self._machines = machines
        self.acknowledged: list[bytes] = []
        self._stopping = threading.Event()
        self._result: Future[None] = Future()

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        with ThreadPoolExecutor(1) as pool:
            self._result = pool.submit(self._write)
            try:
                yield
            finally:
                self._stopping.set()
        self._result.result()

    def await_write(self) -> None:
        count = len(self.acknowledged)
        self._machines.wait_for("a write", lambda found: len(self.acknowledged) > count or self._result.done())
        if self._result.done():
            self._result.result()

    def _write(self) -> None:
        for number in itertools.count():
            if self._stopping.wait(0.05):
                return
            key = b"key %d" % number
            # A new client would also write to a second cluster. Faults may leave a write undone, or in doubt.
            with contextlib.suppress(NotDone, OutcomeUnknown), client_of(self._machines, 10.0) as client:
                client.put(key, key)
                self.acknowledged.append(key)


def client_of(machines: BootMachines, timeout: float) -> Client:
    return Client(list(machines.addresses.values()), credentials=machines.credentials, timeout=timeout)


class Play:
    """Carries out a story. Every node that boots without data is killed once on its way."""

    def __init__(self, story: Story, machines: BootMachines, rng: random.Random) -> None:
        self._story, self._machines, self._rng = story, machines, rng
        self._current = story.first
        self._writer = Writer(machines)
        self._cluster_id = ""
        self._ids: dict[str, int] = {}
        """The id of each member that has kept its disk."""
        self.happened: Counter[str] = Counter()

    def run(self) -> None:
        machines = self._machines
        for name in machines.addresses:
            machines.give_file(name, self._current)
        with self._writer.running():
            for name in self._current:
                machines.start(name)
            for name in self._current:
                self._interrupt_boot(name)
            leader = self._await_health()
            for fault in self._story.faults:
                self._inject(fault)
                leader = self._await_health()
        with client_of(machines, PATIENCE) as client:
            stored = {item.key for item in client.list()}
        assert not [key for key in self._writer.acknowledged if key not in stored], "acknowledged writes are lost"
        with Cluster([leader.address], Deadline(PATIENCE), trust=machines.trust) as cluster:
            assert_equal(verify_members(cluster, PATIENCE, no_progress))

    def _inject(self, fault: Fault) -> None:
        machines, name = self._machines, fault.names[0]
        if fault.kind == "shrink":
            self._shrink(name)
        self._current = fault.current
        for each, listing in fault.files.items():
            machines.give_file(each, listing)
        voters = [each for each in self._current if self._story.kinds[each] == "voter"]
        kind = "kill" if fault.kind == "wipe" and name in voters and len(voters) == 2 else fault.kind
        match kind:
            case "grow":
                machines.start(name)
                self._interrupt_boot(name)
            case "wipe":
                self._wipe(name)
            case "kill" | "stale file":
                machines.kill(name)
                machines.start(name)
            case "kill all":
                machines.kill()
                for each in self._current:
                    machines.start(each)
        self.happened[kind] += 1

    def _shrink(self, name: str) -> None:
        process = self._machines.release(name)
        try:
            self._remove(self._ids.pop(name))
            assert process.wait(PATIENCE) == RefusedError.exit_code
        finally:
            process.kill()
            process.wait()
        assert self._machines.has_data(name), "the line never deletes data"
        self._machines.wipe(name)

    def _wipe(self, name: str) -> None:
        machines, former = self._machines, self._ids.pop(name)
        machines.kill(name)
        machines.wipe(name)
        machines.start(name)
        file = machines.files[name]
        if name not in file or not self._ids.keys() & set(file):
            self.happened["file leads nowhere"] += 1
            machines.give_file(name, self._current)
        if not self._story.rejoin:
            machines.wait_for(f"{name} waits", lambda found: "already a member" in self._reason(found, name))
            self._remove(former)
        self._interrupt_boot(name)

    def _reason(self, found: Found, name: str) -> str:
        waiting = found.waiting.get(self._machines.addresses[name])
        return "" if waiting is None else waiting.reason

    def _remove(self, node: int) -> None:
        """Repeat `member remove` until a leader has committed it, because a slow machine makes members seem down."""
        request = ChangeMembers(0, [MemberOperation(MemberAction.REMOVE, node)])

        def is_removed(found: Found) -> bool:
            if (leader := self._leader(found)) is None:
                return False
            if all(member.id != node for member in leader.members):
                return True
            ask_all([leader.address], request, Deadline(10.0), trust=self._machines.trust)
            return False

        self._machines.wait_for(f"the removal of node {node}", is_removed)

    def _interrupt_boot(self, name: str) -> None:
        machines, moment = self._machines, self._rng.choice(MOMENTS)
        address = machines.addresses[name]

        def has_come(found: Found) -> bool:
            member = self._members(found).get(name)
            signs = {
                "listens": address in found.waiting,
                "is a member": member is not None and not member.instance_id,
                "has data": machines.has_data(name),
                "runs": address in found.answers,
            }
            return any(signs[later] for later in MOMENTS[MOMENTS.index(moment) :])

        machines.wait_for(f"{name} {moment}", has_come)
        time.sleep(self._rng.choice((0.0, self._rng.uniform(0.0, 0.4))))
        machines.kill(name)
        machines.start(name)

    def _leader(self, found: Found) -> NodeStatus | None:
        statuses = [answer.status for answer in found.answers.values()]
        for status in statuses:
            self._cluster_id = self._cluster_id or status.cluster_id
            assert status.cluster_id == self._cluster_id, f"{status.node_name} belongs to a second cluster"
        return settled_leader(statuses, self._cluster_id)

    def _members(self, found: Found) -> dict[str, MemberStatus]:
        leader = self._leader(found)
        return {} if leader is None else {member.name: member for member in leader.members}

    def _await_health(self) -> NodeStatus:
        """Wait until the nodes of the file, and no others, run as members of their kinds. Return the leader."""
        kinds = {name: self._story.kinds[name] for name in self._current}

        def is_healthy(found: Found) -> bool:
            members = self._members(found)
            following = {a.status.node_name: a.status.node_id for a in found.answers.values() if a.status.leader_id}
            ids = {name: member.id for name, member in members.items()}
            return {name: member.kind for name, member in members.items()} == kinds and following == ids

        found = self._machines.wait_for(f"the members are {kinds}", is_healthy)
        for name, member in self._members(found).items():
            assert self._ids.setdefault(name, member.id) == member.id, f"{name} was replaced, but had its data"
        self._writer.await_write()
        return self._leader(found)


@pytest.mark.timeout(SECONDS_MAX)
@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + BOOT_PROCESS_STORIES))
def test_one_line_keeps_one_cluster_and_all_its_writes(tmp_path: Path, seed: int) -> None:
    """Odd seeds have TLS."""
    story = draw_story(seed, LENGTH, FAULTS, machines=5)
    machines = BootMachines(tmp_path, story.kinds, rejoin=story.rejoin, tls=seed % 2 == 1)
    play = Play(story, machines, random.Random(seed))
    try:
        play.run()
    except Exception as error:
        error.add_note(f"seed {seed}, after {dict(play.happened)}\n{machines.log_ends()}")
        raise
    finally:
        machines.kill()
    if seed < FIRST_SEED + 2:
        assert not [kind for kind in ("grow", "shrink", "stale file", "wipe") if not play.happened[kind]]
