"""Three gateways never give a wrong answer while nodes and gateways are killed, frozen and partitioned."""

import random
from collections import Counter
from collections.abc import Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import pytest

from raftnode.client import Client as NodeClient
from tests.gateway import program
from tests.gateway.faults import (
    GATEWAY_FAULTS,
    NODE_FAULTS,
    NODES,
    Deployment,
    Fault,
    deployed,
    freeze_gateway,
    kill_gateway,
    lose_responses,
)
from tests.gateway.links import LINKS
from tests.gateway.processes import WAIT_S
from tests.gateway.watchers import Event, Newcomer, Watcher, stored_events
from tests.gateway.workload import Client, Holder, Workload, Writer
from tests.simulation.history import write_history
from tests.simulation.linearizability import violations
from tests.support.scale import DEEP, FAULT_ROUNDS, GATEWAY_FAULT_CYCLES, SECONDS_MAX
from tests.support.waiting import wait_until

WRITES = 30
"""How many writes must succeed during each fault. A sixth as many must succeed for each writer after it."""
LEASE_STEPS = ("revoke", "let_expire", "outlive_ttl")

pytestmark = pytest.mark.timeout(SECONDS_MAX)


class Run:
    """The clients and watchers of one history. They alternate between JSON and gRPC."""

    def __init__(self, deployment: Deployment, seed: int) -> None:
        self.deployment = deployment
        self.rng = random.Random(seed)
        self.workload = Workload(deployment, f"{seed}/")
        self.clients = [
            kind(self.workload, node, LINKS[(node + number) % 2], random.Random(self.rng.random()))
            for node in NODES
            for number, kind in enumerate((Client, Writer, Writer, Holder, Newcomer))
        ]
        self._writers = [each for each in self.clients if isinstance(each, Writer)]
        self.watchers: list[Watcher] = []
        self._threads: list[Future[None]] = []

    def problems(self, faults: Iterable[Fault], steps: Iterable[str] = ()) -> list[str]:
        """Work during these faults, and until each of `steps` has succeeded. Return what was wrong."""
        workload, cluster = self.workload, self.deployment.cluster
        mark = workload.prefix + "mark"
        with NodeClient(cluster.endpoints, timeout=WAIT_S) as client, ThreadPoolExecutor(32) as pool:
            start = client.put(mark, "start").revision
            self.watchers = [Watcher(workload, node, LINKS[(node + 1) % 2], start) for node in NODES]
            try:
                self._threads = [pool.submit(each.run) for each in (*self.watchers, *self.clients)]
                self._progress()
                for fault in faults:
                    self._inject(fault)
                self._wait(lambda: all(any(each.done[step] for each in self.clients) for step in steps))
                end = client.put(mark, "end").revision
                self._wait(lambda: all(watcher.next_revision > end for watcher in self.watchers))
            finally:
                workload.stopping.set()
                client.put(mark, "wake the watchers")
            for thread in self._threads:
                thread.result()
            stored = stored_events(client, workload.prefix)
        (cluster.path / "history.jsonl").write_bytes(write_history(workload.history))
        return [*map(str, violations(workload.history)), *self._wrong_writes(stored), *self._wrong_watches(stored)]

    def _inject(self, fault: Fault) -> None:
        """A fault of a node hits the leader. The gateways of the other nodes must go on."""
        node = int(self.deployment.cluster.wait_leader()[1:]) if fault in NODE_FAULTS else self.rng.choice(NODES)
        with fault(self.deployment, node):
            enough = sum(map(_writes, self._writers)) + WRITES
            self._wait(lambda: sum(map(_writes, self._writers)) >= enough)
        self._progress()

    def _progress(self) -> None:
        enough = {writer: _writes(writer) + WRITES // 6 for writer in self._writers}
        self._wait(lambda: all(_writes(writer) >= count for writer, count in enough.items()))

    def _wait(self, condition: Callable[[], bool]) -> None:
        """Wait for a condition. If a client has raised an exception, raise it."""
        wait_until(lambda: any(thread.result() for thread in self._threads if thread.done()) or condition())

    def _wrong_writes(self, stored: list[Event]) -> list[str]:
        """Find the extra writes, which the checker sees only if a client reads them in time."""
        counts = Counter(event.value for event in stored if event.value is not None)
        failed = [each for each in self.workload.history if each.outcome == "fail" or each.output is False]
        values = [step.arg for each in failed for step in (each, *each.then)]
        twice = [f"{value} was written {count} times" for value, count in counts.items() if count > 1]
        return twice + [f"{value} was written by a request that failed" for value in values if value in counts]

    def _wrong_watches(self, stored: list[Event]) -> list[str]:
        found = [watcher.problem(stored) for watcher in self.watchers]
        found += [each.problem(stored) for each in self.clients if isinstance(each, Newcomer)]
        for watcher in self.watchers:
            if watcher.compacted and watcher.node not in self.deployment.restarted:
                found.append(f"gateway {watcher.node} has run all the time, but lost {watcher.compacted}")
        return list(filter(None, found))


def _writes(writer: Writer) -> int:
    done = writer.done.copy()
    return done.total() - done["failed"]


@pytest.mark.parametrize("seed", range(FAULT_ROUNDS))
def test_no_fault_causes_a_wrong_answer(tmp_path: Path, seed: int) -> None:
    faults = (NODE_FAULTS + GATEWAY_FAULTS) * GATEWAY_FAULT_CYCLES
    with deployed(tmp_path) as deployment:
        run = Run(deployment, seed)
        assert run.problems(run.rng.sample(faults, len(faults)), (*LEASE_STEPS, "watch_and_read")) == []
    outcomes = Counter(operation.outcome for operation in run.workload.history)
    watches = [(len(watcher.events), watcher.streams, len(watcher.compacted)) for watcher in run.watchers]
    print(f"{dict(outcomes)}; events, streams and compactions of the watchers: {watches}")


BUGS = [
    (program.reads_skip_the_barrier, [lose_responses], (), "not linearizable"),
    (program.writes_ignore_changes_in_a_range, [freeze_gateway] * 3, (), "not linearizable"),
    (program.renewals_do_not_reach_the_leader, [], LEASE_STEPS, "/lock/"),
    (program.watches_resume_at_the_present, [kill_gateway], (), "the watcher at gateway"),
    (program.watches_begin_later_than_they_say, [freeze_gateway], ("watch_and_read",), "was created at revision"),
][: None if DEEP else 1]


@pytest.mark.parametrize(("bug", "faults", "steps", "finding"), BUGS, ids=[bug.__name__ for bug, *_ in BUGS])
def test_the_checks_find_a_planted_bug(
    tmp_path: Path, bug: Callable[[], None], faults: list[Fault], steps: tuple[str, ...], finding: str
) -> None:
    """Whether a run shows a bug depends on its timing, so the test has several runs."""
    with deployed(tmp_path, bug.__name__) as deployment:
        problems = (problem for seed in range(10) for problem in Run(deployment, seed).problems(faults, steps))
        found = next((problem for problem in problems if finding in problem), None)
    assert found is not None
    print(found)
