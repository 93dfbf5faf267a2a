"""raftctl lock and elect on real nodes, while nodes and holders fail. This runs for an hour, and prints its figures:

RAFT_TEST_DEEP=60 .venv/bin/pytest -s tests/faults/test_locks_processes.py -k machines
"""

import contextlib
import itertools
import os
import random
import re
import shutil
import signal
import statistics
import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftnode.client import Client
from tests.faults.clusters import assert_members_equal
from tests.faults.lock_hosts import HOSTS, Fault, Line, LockHosts
from tests.support.processes import READY_SECONDS, ProcessCluster, frozen, python_module
from tests.support.scale import FAULT_ROUNDS, SECONDS_MAX, counted, scaled

pytestmark = [pytest.mark.timeout(SECONDS_MAX)]

TTL = 3.0
SETTINGS: dict[str, dict[str, object]] = {"raft": {"election_timeout_min": "500ms", "election_timeout_max": "1s"}}
"""The shortest with which a cluster accepts this TTL."""

CANDIDATES = 3
FAULTS = counted(6, 40)

JOB = 'while :; do read uptime _ </proc/uptime; echo "$uptime $RAFT_LOCK_TOKEN" >>"$0"; sleep 0.02; done'
"""Writes when it runs, and with which token, until it is stopped."""


class Candidates:
    """Processes that run one job whenever they are elected. `log` has what the jobs wrote."""

    def __init__(self, cluster: ProcessCluster, path: Path) -> None:
        self.log = path / "log"
        self.log.touch()
        self._environment = os.environ | {"RAFTCTL_ENDPOINTS": ",".join(cluster.endpoints)}
        self._errors = path / "errors"
        self.running = [self._start(number) for number in range(CANDIDATES)]

    def _start(self, number: int) -> subprocess.Popen[bytes]:
        options = ["--ttl", f"{TTL:g}s", "--value", str(number)]
        words = python_module("raftctl", "elect", "job", *options, "--", "sh", "-c", JOB, str(self.log))
        with self._errors.open("ab") as errors:
            return subprocess.Popen(words, env=self._environment, stdin=subprocess.DEVNULL, stderr=errors)

    def tokens(self) -> list[int]:
        """Return the token of each line in the log, in the order of their times."""
        lines = [line.split() for line in self.log.read_text().splitlines() if line.count(" ") == 1]
        return [int(token) for _, token in sorted(lines, key=lambda line: float(line[0]))]

    def kill_holder(self, client: Client) -> None:
        """Kill the candidate that has the lock, and start it again. The system has to end its job."""
        holder = client.get("job")
        assert holder is not None, "a job runs"
        number = int(holder.value)
        self.running[number].kill()
        self.running[number].wait()
        self.running[number] = self._start(number)
        self.wait_for_work(after=holder.create_revision)

    def wait_for_work(self, after: int = 0) -> None:
        """Wait until a job writes something, with a token above `after`."""
        count, until = len(self.tokens()), time.monotonic() + READY_SECONDS
        while max(self.tokens()[count:], default=0) <= after:
            assert time.monotonic() < until, self._errors.read_text()
            time.sleep(0.05)


@contextlib.contextmanager
def candidates(cluster: ProcessCluster, path: Path) -> Iterator[Candidates]:
    found = Candidates(cluster, path)
    try:
        yield found
    finally:
        for process in found.running:
            process.kill()
            process.wait()


@pytest.mark.parametrize("seed", range(FAULT_ROUNDS))
def test_one_host_at_a_time_has_the_lock(tmp_path: Path, seed: int) -> None:
    """No job writes after one with a higher token. After each fault, a job runs again, or still."""
    dice = random.Random(seed)
    cluster = ProcessCluster(tmp_path, settings=SETTINGS)
    cluster.start(*cluster.names)
    cluster.wait_leader()
    faults = ["kill the leader", "freeze the leader", "kill the holder", "freeze all nodes"]
    try:
        with Client(cluster.endpoints, timeout=READY_SECONDS) as client, candidates(cluster, tmp_path) as hosts:
            for number in range(FAULTS):
                leader = cluster.wait_leader()
                hosts.wait_for_work()
                match faults[number % len(faults)]:
                    case "kill the leader":
                        cluster.kill(leader)
                        hosts.wait_for_work()
                        cluster.start(leader)
                    case "freeze the leader":
                        with frozen(cluster, leader):
                            time.sleep(dice.uniform(0, 2 * TTL))
                    case "kill the holder":
                        hosts.kill_holder(client)
                    case "freeze all nodes":
                        with frozen(cluster, *cluster.names):
                            time.sleep(dice.uniform(0, 2 * TTL))
            hosts.wait_for_work()
            tokens = hosts.tokens()
        assert tokens == sorted(tokens)
        assert_members_equal(cluster)
    finally:
        cluster.kill(*cluster.names)


MACHINE_SECONDS = counted(20, 60)
"""For how long faults follow each other on three machines."""

MACHINE_FAULTS = [
    {"kill_holder": "holder"},
    {"cut_network": "holder"},
    {"freeze_holder": "holder"},
    {"kill_holder": "holder", "kill_node": "leader"},
    {"fill_disk": "all"},
    {"freeze_raftctl": "holder"},
    {"freeze_node": "leader"},
    {"cut_network": "leader"},
    {"kill_node": "leader"},
    {"kill_node": "all"},
    {"freeze_node": "all"},
    {"cut_network": "all"},
    {"fill_disk": "leader"},
    {"freeze_holder": "holder", "freeze_node": "holder"},
    {"fill_disk": "any", "kill_node": "any"},
    {"cut_network": "any", "freeze_node": "any"},
]
"""Faults that happen together, and whom they hit. The default run has time for the first ones."""

LATE_S = scaled(2.0, 0.5)
"""How long a process may need to notice something, or to start a job. The default run shares its machine."""


def late_lines(lines: list[Line]) -> list[Line]:
    """Return the lines that a job wrote after a job with a higher token had begun."""
    highest = itertools.accumulate((line.token for line in lines), max)
    return [line for line, token in zip(lines, highest, strict=True) if line.token < token]


def woke_up(line: Line, faults: list[Fault]) -> bool:
    """Return whether this line's host had just been frozen. No lock can prevent such a write."""
    return any(
        fault.name == "freeze_holder" and line.host in fault.hosts and abs(line.at - fault.ended) < LATE_S
        for fault in faults
    )


def handovers(lines: list[Line], faults: list[Fault], elections: list[float]) -> dict[str, list[float]]:
    """Return the seconds from the end of each job to the beginning of the next one, by how it ended."""
    found: dict[str, list[float]] = {"release": [], "death": [], "death and election": []}
    for last, first in itertools.pairwise(lines):
        if first.token <= last.token:
            continue
        active = {fault.name for fault in faults if fault.began < first.at and last.at < fault.ended + LATE_S}
        elected = [at for at in elections if last.at < at < first.at]
        if last.word == "ends" and not active and not elected:
            found["release"].append(first.at - last.at)
        elif last.word != "ends" and "kill_holder" in active:
            found["death and election" if elected else "death"].append(first.at - max([last.at, *elected]))
    return found


@pytest.mark.alone
def test_jobs_on_three_machines_never_overlap(tmp_path: Path) -> None:
    """Tokens only rise. The next job begins at once after a release, and one TTL after a death or an election."""
    if os.geteuid() != 0 or shutil.which("ip") is None:
        pytest.skip("only root can make networks, with ip")
    dice = random.Random(0)
    hosts = LockHosts(tmp_path, ttl=scaled(TTL, 6.0))
    with hosts.running():
        hosts.wait_for_job()
        until = time.monotonic() + MACHINE_SECONDS
        for faults in itertools.cycle(MACHINE_FAULTS):
            job = hosts.wait_for_job()
            if time.monotonic() > until:
                break
            with contextlib.ExitStack() as stack:
                if scaled(True, dice.random() < 0.7):
                    stack.enter_context(hosts.prolonged(job))
                time.sleep(dice.uniform(0, scaled(0.1, 0.5) * hosts.ttl))
                for name, whom in faults.items():
                    holder, (_, leader) = max(job, hosts.lines()[-1]).host, hosts.elections()[-1]
                    one = {"holder": holder, "leader": leader, "any": dice.choice(HOSTS)}
                    stack.enter_context(hosts.fault(name, HOSTS if whom == "all" else (one[whom],)))
                time.sleep(dice.uniform(scaled(1, 0.2), scaled(1.2, 2.5)) * hosts.ttl)
            hosts.wait_for_job()
        hosts.verify()

    lines, elections = hosts.lines(), [at for at, _ in hosts.elections()]
    late = set(late_lines(lines))
    overlaps = {line for line in late if not woke_up(line, hosts.faults)}
    times = handovers([line for line in lines if line not in late], hosts.faults, elections)
    jobs = [line.token for line in lines if line.word == "begins"]
    print(f"\n{MACHINE_SECONDS} s, TTL {hosts.ttl:g} s: {len(jobs)} jobs, {len(elections)} elections")
    print(f"faults: {dict(Counter(fault.name for fault in hosts.faults))}")
    full = sum((tmp_path / f"log{host}").read_text().count("event=storage.full") for host in HOSTS)
    print(f"times that a node found its disk full: {full}")
    print(f"exit codes: {dict(hosts.exit_codes)}")
    print(f"errors: {dict(Counter(re.findall(r'E_[A-Z_]+', hosts.errors.read_text())))}")
    print(f"jobs that overlapped: {len({line.token for line in overlaps})}")
    print(f"frozen jobs that wrote with an old token when they woke up: {len({x.token for x in late - overlaps})}")
    for name, seconds in times.items():
        if seconds:
            middle, longest = statistics.median(seconds), max(seconds)
            print(f"next job after {name}: {len(seconds)} times, median {middle:.3f} s, at most {longest:.3f} s")
    print(f"releases that took 100 ms or more: {sum(seconds >= 0.1 for seconds in times['release'])}")

    assert not overlaps
    assert len(set(jobs)) == len(jobs)
    assert hosts.exit_codes.keys() <= {0, 123, 125, -signal.SIGKILL}
    assert "E_INTERNAL" not in hosts.errors.read_text()
    assert statistics.median(times["release"]) < scaled(1.0, 0.1)
    assert max(times["death"] + times["death and election"], default=0) < hosts.ttl + LATE_S
