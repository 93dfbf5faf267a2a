"""examples/services: each program keeps the promises of its docstring while the leader is killed with kill -9."""

import contextlib
import json
import os
import re
import runpy
import signal
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftnode.client import Client
from raftnode.client.variables import EndpointSource, variables_for
from tests.support.processes import READY_SECONDS, ProcessCluster, running_cluster
from tests.support.services import SERVICES, Program, Service
from tests.support.waiting import wait_until

QUICK: dict[str, dict[str, object]] = {
    "raft": {"election_timeout_min": "300ms", "election_timeout_max": "600ms", "heartbeat_interval": "50ms"}
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    with running_cluster(tmp_path_factory.mktemp("cluster"), settings=QUICK) as cluster:
        yield cluster


@contextlib.contextmanager
def killed(cluster: ProcessCluster, *names: str) -> Iterator[None]:
    """Kill nodes, and start them again after the block."""
    cluster.kill(*names)
    try:
        yield
    finally:
        cluster.start(*names)


def place(cluster: ProcessCluster, name: str) -> tuple[Path, dict[str, str]]:
    """Return the log and the variables of a program."""
    return cluster.path / f"{name}.log", variables_for(EndpointSource(tuple(cluster.endpoints)))


def worker(cluster: ProcessCluster, name: str) -> Program:
    """Start a worker of jobs.py."""
    return Program(*place(cluster, name), "jobs.py", "work", name)


def run_jobs(cluster: ProcessCluster, *arguments: str) -> None:
    """Run a command of jobs.py to its end."""
    with Program(*place(cluster, arguments[0]), "jobs.py", *arguments) as program:
        assert program.process.wait(READY_SECONDS) == 0, program.text()


def owners(client: Client) -> list[str | None]:
    """Return who has each job that is not done."""
    return [json.loads(job.value)[0] for job in client.list("jobs/")]


def test_flags_are_served_whatever_happens_to_the_nodes(cluster: ProcessCluster) -> None:
    """Two services follow each other's changes. In an outage they keep their flags, and say so."""
    with Service(*place(cluster, "flags-a")) as a, Service(*place(cluster, "flags-b")) as b:
        assert a.ask("PUT", "/flags/new", "yes") == (400, "a flag is on or off")
        a.change("new", "on")
        wait_until(lambda: b.ask("GET", "/flags/new") == (200, "on"), "the other service follows")
        with killed(cluster, cluster.wait_leader()):
            a.change("new", "off")
            wait_until(lambda: b.ask("GET", "/flags/new") == (200, "off"), "the other service follows a new leader")
            b.change("new", "on")
            wait_until(lambda: a.ask("GET", "/flags/new") == (200, "on"), "the first service follows, too")
        with killed(cluster, *cluster.names):
            assert a.ask("PUT", "/flags/new", "off")[0] in (503, 504)
            wait_until(lambda: not a.follows() and not b.follows(), "both notice the outage")
            assert a.ask("GET", "/flags/new") == (200, "on")
        a.change("new", "off")
        wait_until(lambda: b.ask("GET", "/flags/new") == (200, "off"), "the other service follows again")
        wait_until(lambda: a.follows() and b.follows(), "both say so")
        assert b.follows()


def test_each_job_is_done_once_though_the_leader_is_killed(cluster: ProcessCluster, tmp_path: Path) -> None:
    """Three workers share the jobs. Half of them are added while the cluster has no leader."""
    done, repaired = tmp_path / "done", tmp_path / "repaired"
    done.touch()
    jobs = [f"echo {number} >> '{done}'" for number in range(30)]
    add = runpy.run_path(str(SERVICES / "jobs.py"))["add"]
    with (
        worker(cluster, "w1"),
        worker(cluster, "w2"),
        worker(cluster, "w3"),
        Client(cluster.endpoints, timeout=READY_SECONDS) as client,
    ):
        run_jobs(cluster, "add", f"test -e '{repaired}'")
        for job in jobs[:15]:
            add(client, job)
        wait_until(done.read_text, "a job is done")
        with killed(cluster, cluster.wait_leader()):
            for job in jobs[15:]:
                add(client, job)
            wait_until(lambda: owners(client) == ["failed"], "only a failed job is left")
        assert sorted(map(int, done.read_text().split())) == list(range(30))

        repaired.touch()
        run_jobs(cluster, "release", "failed")
        wait_until(lambda: not owners(client), "the job that failed is done")


@pytest.mark.parametrize("successor", ["w1", "w2"])
def test_the_job_of_a_dead_worker_is_done_again(cluster: ProcessCluster, tmp_path: Path, successor: str) -> None:
    """By the worker itself after a restart, or by another worker after a release."""
    begun = tmp_path / "begun"
    with Client(cluster.endpoints, timeout=READY_SECONDS) as client:
        # The first try hangs. The second one finds the file, and succeeds.
        run_jobs(cluster, "add", f"test -e '{begun}' || {{ echo $$ > '{begun}'; exec sleep 60; }}")
        with worker(cluster, "w1"):
            wait_until(lambda: begun.exists() and begun.read_text(), "the job runs")
        os.kill(int(begun.read_text()), signal.SIGKILL)
        assert owners(client) == ["w1"]
        with worker(cluster, successor):
            if successor != "w1":
                run_jobs(cluster, "release", "w1")
            wait_until(lambda: not owners(client), "the job is done")


def test_processes_share_a_rate_limit(cluster: ProcessCluster) -> None:
    """Requests are only allowed beyond it while the cluster has no leader; old counters disappear."""
    with (
        Program(*place(cluster, "limit-a"), "rate_limit.py") as a,
        Program(*place(cluster, "limit-b"), "rate_limit.py") as b,
        Client(cluster.endpoints, timeout=READY_SECONDS) as client,
    ):
        wait_until(lambda: " refused\n" in a.text() and " refused\n" in b.text(), "both are refused requests")
        first = next(client.list("limits/")).key
        leader = cluster.wait_leader()
        with killed(cluster, leader):
            cluster.wait_leader(but=[leader])
            seen = len(a.text())
            wait_until(lambda: " refused\n" in a.text()[seen:], "the limit holds again")
        wait_until(lambda: client.get(first) is None, "old counters are removed")
    # Requests that were allowed without an answer of the cluster do not count.
    text = re.sub(r"allowed without a limit: .*\n\S+ allowed\n", "", a.text() + b.text())
    allowed = Counter(re.findall(r"^(\S+) allowed$", text, re.MULTILINE))
    # At the end of a second, each process may have one request that belongs to the next one.
    assert max(allowed.values()) <= 5 + 2, allowed


def test_one_scheduler_works_at_a_time(cluster: ProcessCluster) -> None:
    """No interval gets two jobs: after a change of the leader, a lost lock, and Ctrl-C."""
    with (
        Client(cluster.endpoints, timeout=READY_SECONDS) as client,
        Program(*place(cluster, "scheduler-a"), "scheduler.py", "0.25", "true") as a,
    ):

        def wait_for_a_job(what: str) -> None:
            before = len(owners(client))
            wait_until(lambda: len(owners(client)) > before, what)

        wait_for_a_job("the first process schedules")
        with killed(cluster, cluster.wait_leader()):
            wait_for_a_job("it goes on with another leader")
        client.delete("scheduler/lock")
        wait_until(lambda: "standing by" in a.text(), "it notices the loss")
        wait_for_a_job("it gets the lock again")
        with Program(*place(cluster, "scheduler-b"), "scheduler.py", "0.25", "true") as b:
            a.process.send_signal(signal.SIGINT)
            a.process.wait(READY_SECONDS)
            wait_until(lambda: "scheduling" in b.text(), "the second process takes over")
            wait_for_a_job("it schedules")
        assert {job.version for job in client.list("jobs/")} == {1}
        client.delete("scheduler/lock")
        client.delete_prefix("jobs/")
