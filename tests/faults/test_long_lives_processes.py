"""Programs that are started once outlive all members of their cluster, a full disk, a reboot and a long outage."""

import contextlib
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

from raftnode.client import Client, LockLost, NotDone, OutcomeUnknown
from tests.faults.clusters import leaves, running_cluster
from tests.faults.disk import fill_up, small_disk
from tests.support import waiting
from tests.support.processes import ProcessCluster, python_module
from tests.support.scale import DEEP, SECONDS_MAX

pytestmark = [pytest.mark.timeout(SECONDS_MAX), pytest.mark.skipif(not DEEP, reason="it takes minutes")]

OUTAGE_SECONDS = 60
JOB = "flock -n job.lock sh -c 'while :; do date +%s%N >>beats; sleep 0.2; done'; [ $? != 1 ] || touch overlap"
"""It notes that it runs, or that another copy still does."""


wait_until = partial(waiting.wait_until, seconds=60)


class Programs:
    """Two `elect`, a `kv watch` with a command, and two services with a lock and a mirror."""

    def __init__(self, cluster: ProcessCluster, path: Path, stack: contextlib.ExitStack) -> None:
        self.cluster, self.path = cluster, path
        self.keys: list[str] = []
        self.moments: list[tuple[float, int]] = []
        """When a service with this token believed that it had the lock."""
        self.is_over = threading.Event()
        for name in ("beats", "seen"):
            (path / name).touch()
        elect = ["elect", "job", "--ttl", "6s", "--", "sh", "-c", JOB]
        watch = ["kv", "watch", "item/", "--after", "0", "--", "sh", "-c", 'echo "$RAFT_OP $RAFT_KEY" >>seen']
        self.processes = [stack.enter_context(self.raftctl(words)) for words in (elect, elect, watch)]
        clients = [stack.enter_context(Client(cluster.endpoints)) for _ in range(2)]
        self.mirrors = [client.mirror("item/") for client in clients]
        pool = stack.enter_context(ThreadPoolExecutor())
        stack.callback(self.is_over.set)
        self.services = [pool.submit(self.serve, client) for client in clients]

    @contextlib.contextmanager
    def raftctl(self, words: list[str]) -> Iterator[subprocess.Popen[bytes]]:
        command = python_module("raftctl", "-e", ",".join(self.cluster.endpoints), *words)
        with subprocess.Popen(command, cwd=self.path, stdin=subprocess.DEVNULL) as process:
            try:
                yield process
            finally:
                process.terminate()

    def serve(self, client: Client) -> None:
        """Hold the lock for a while, again and again. A `lock()` that begins during an outage gets no first answer."""
        while not self.is_over.is_set():
            with (
                contextlib.suppress(LockLost, NotDone, OutcomeUnknown),
                client.lock("service", ttl=6, wait=3 * OUTAGE_SECONDS) as lock,
            ):
                for _ in range(100):
                    moment = time.monotonic()
                    lock.check()
                    self.moments.append((moment, lock.token))
                    if self.is_over.wait(0.05):
                        break

    def assert_all_work(self, phase: str) -> None:
        """Write a key, and wait until every program shows that it follows the cluster."""
        self.keys.append(f"item/{phase}")
        self.cluster.wait_leader()
        with Client(self.cluster.endpoints, timeout=30) as client:
            client.put(self.keys[-1], "x" * 100_000)
        beats, moments = (self.path / "beats").stat().st_size, len(self.moments)
        expected = [f"put {key}" for key in self.keys]
        wait_until(lambda: (self.path / "seen").read_text().splitlines() == expected, f"{phase}: the watch")
        wait_until(lambda: all(self.keys[-1] in mirror for mirror in self.mirrors), f"{phase}: the mirrors")
        wait_until(lambda: (self.path / "beats").stat().st_size > beats, f"{phase}: the elected command")
        wait_until(lambda: len({token for _, token in self.moments[moments:]}) > 1, f"{phase}: the services")
        assert [process.poll() for process in self.processes] == [None] * 3
        assert not [service.exception() for service in self.services if service.done()]


def test_programs_that_were_started_once_keep_working(tmp_path: Path) -> None:
    disk = tmp_path / "data" / "n4"
    with small_disk(disk, "16m"), running_cluster(tmp_path) as cluster, contextlib.ExitStack() as stack:
        programs = Programs(cluster, tmp_path, stack)
        programs.assert_all_work("start")

        for old, new in (("n1", "n4"), ("n2", "n5"), ("n3", "n6")):
            cluster.add_voter(new)
            leaves(cluster, old)
        programs.assert_all_work("replaced")

        ballast = fill_up(disk)
        with Client(cluster.endpoints, timeout=30) as client:
            client.put("large", bytes(7_000_000))
        cluster.wait_for("n4 is full", lambda found: "n4" in found and found["n4"].storage_state == "full")
        programs.assert_all_work("full")
        ballast.unlink()
        cluster.wait_caught_up()

        cluster.kill()
        cluster.start()
        programs.assert_all_work("rebooted")

        cluster.kill()
        time.sleep(OUTAGE_SECONDS)
        cluster.start()
        programs.assert_all_work("outage")

    tokens = [token for _, token in sorted(programs.moments)]
    assert tokens == sorted(tokens), "a service believed that it had the lock after the next one had it"
    assert not (tmp_path / "overlap").exists()
