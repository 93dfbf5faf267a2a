"""What `raftctl events explain` says of the time without writes, compared with what a writer measures at each node."""

import json
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from datetime import datetime
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

import pytest

from raftnode.client.connections.connection import Connection
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.deadline import Deadline
from raftnode.client.errors import ConnectionFailed
from raftnode.wire import kv
from raftnode.wire.client import Write, Written
from tests.faults.clusters import proxied_cluster
from tests.faults.disk import failing_fdatasync, small_disk
from tests.support.processes import READY_SECONDS, ProcessCluster
from tests.support.proxy import ProxyNetwork
from tests.support.scale import DEEP, SECONDS_MAX

pytestmark = [pytest.mark.timeout(SECONDS_MAX)]

TOLERANCE_SECONDS = 0.5
TOLERANCE_SHARE = 0.1
ATTEMPT_SECONDS = 0.25
PAUSE_SECONDS = 0.02
LASTS_SECONDS = 3.5
"""How long a fault lasts: longer than the longest election timeout."""


class Writer(threading.Thread):
    """Writes through one node all the time. `acknowledged` has the time of each success."""

    def __init__(self, address: str) -> None:
        super().__init__(name=f"writer-{address}", daemon=True)
        self.acknowledged: list[float] = []
        self.over = threading.Event()
        self._address = address

    def run(self) -> None:
        while not self.over.wait(PAUSE_SECONDS):
            try:
                with closing(Connection(self._address, ClusterGuard())) as connection:
                    self._write(connection)
            except ConnectionFailed:
                continue

    def _write(self, connection: Connection) -> None:
        command = kv.encode(kv.Put(b"key", b"value"))
        while not self.over.wait(PAUSE_SECONDS):
            if isinstance(connection.call(Write(0, 0, 1, 0, command), Deadline(ATTEMPT_SECONDS)), Written):
                self.acknowledged.append(time.time())


class Writers:
    """A writer at each node: one of them finds out at once that writes are possible again."""

    def __init__(self, addresses: list[str]) -> None:
        self._writers = [Writer(address) for address in addresses]

    @property
    def acknowledged(self) -> list[float]:
        """When writes were acknowledged, by any node."""
        return sorted(at for writer in self._writers for at in list(writer.acknowledged))

    def progress(self, seconds: float = 1.0) -> None:
        """Wait until writes have been possible for so long."""
        deadline, since = Deadline(READY_SECONDS), time.time()
        while not any(at > since + seconds for at in self.acknowledged):
            assert deadline.pause(), "no write is acknowledged"

    @contextmanager
    def at_work(self) -> Iterator[None]:
        """Let them write."""
        for writer in self._writers:
            writer.start()
        try:
            yield
        finally:
            for writer in self._writers:
                writer.over.set()
            for writer in self._writers:
                writer.join()


class Scene(NamedTuple):
    """What a fault needs."""

    cluster: ProcessCluster
    network: ProxyNetwork
    path: Path
    leader: str
    followers: list[str]

    def cut(self, *pairs: tuple[str, str]) -> None:
        """Let nothing through from one node to another for a while."""
        self.network.faults.stalled |= {(int(source[1:]), int(target[1:])) for source, target in pairs}
        time.sleep(LASTS_SECONDS)
        self.network.faults.heal()

    def stop(self, *names: str, seconds: float = LASTS_SECONDS) -> None:
        """Stop processes for a while."""
        for name in names:
            self.cluster.signal(name, signal.SIGSTOP)
        time.sleep(seconds)
        for name in names:
            self.cluster.signal(name, signal.SIGCONT)

    def kill(self, *names: str) -> None:
        """Kill processes, and start them again after a while."""
        self.cluster.kill(*names)
        time.sleep(1.0)
        self.cluster.start(*names)


def leader_killed(scene: Scene) -> None:
    scene.kill(scene.leader)


def followers_killed(scene: Scene) -> None:
    scene.kill(*scene.followers)


def all_killed(scene: Scene) -> None:
    scene.kill(*scene.cluster.names)


def leader_stopped(scene: Scene) -> None:
    scene.stop(scene.leader)


def leader_stopped_for_a_moment(scene: Scene) -> None:
    scene.stop(scene.leader, seconds=0.8)


def follower_stopped(scene: Scene) -> None:
    scene.stop(scene.followers[0])


def followers_stopped(scene: Scene) -> None:
    scene.stop(*scene.followers)


def leader_cut_off(scene: Scene) -> None:
    leader, followers = scene.leader, scene.followers
    scene.cut(*((leader, other) for other in followers), *((other, leader) for other in followers))


def leader_cannot_send(scene: Scene) -> None:
    scene.cut(*((scene.leader, other) for other in scene.followers))


def leader_cannot_hear(scene: Scene) -> None:
    scene.cut(*((other, scene.leader) for other in scene.followers))


def all_cut_off(scene: Scene) -> None:
    names = scene.cluster.names
    scene.cut(*((source, target) for source in names for target in names if source != target))


def disk_of_the_leader_fails(scene: Scene) -> None:
    with failing_fdatasync(scene.cluster.pid(scene.leader), "error=EIO"):
        scene.cluster.wait_exit(scene.leader)
    scene.cluster.start(scene.leader)


def disk_of_the_leader_is_slow(scene: Scene) -> None:
    with failing_fdatasync(scene.cluster.pid(scene.leader), "delay_exit=2500000:when=1"):
        time.sleep(LASTS_SECONDS)


def disks_full(scene: Scene) -> None:
    ballast = [scene.cluster.data_dir(name) / "ballast" for name in scene.followers]
    for path in ballast:
        with path.open("wb", buffering=0) as file:
            try:
                while file.write(bytes(4096)):
                    pass
            except OSError:
                pass
    time.sleep(LASTS_SECONDS)
    for path in ballast:
        path.unlink()


def leader_removed(scene: Scene) -> None:
    scene.cluster.raftctl("member", "remove", scene.leader, "--yes")


Fault = Callable[[Scene], None]
SHORT: list[Fault] = [followers_stopped, leader_cannot_hear, all_killed]
"""What the default run tries: the outages that no election shows."""
ALL: list[Fault] = [
    leader_killed,
    followers_killed,
    leader_stopped,
    leader_stopped_for_a_moment,
    follower_stopped,
    leader_cut_off,
    leader_cannot_send,
    all_cut_off,
    disk_of_the_leader_fails,
    disk_of_the_leader_is_slow,
    *SHORT,
    leader_removed,
]


def told(cluster: ProcessCluster, *, has_all_events: bool) -> list[tuple[float, float]]:
    """Return the beginning and the end of each outage of which explain tells both."""
    incidents = json.loads(cluster.raftctl("events", "explain", "-o", "json").stdout)["incidents"]
    outages = [outage for incident in incidents for outage in incident["outages"] if outage["start"] and outage["end"]]
    assert not (has_all_events and any(outage["at_least"] for outage in outages))
    seconds = [[datetime.fromisoformat(outage[end]).timestamp() for end in ("start", "end")] for outage in outages]
    return sorted((begun, ended) for begun, ended in seconds)


def assert_covered(gaps: list[tuple[float, float]], by: list[tuple[float, float]]) -> None:
    """Check that each long gap has its like: for about as long, at the same time."""
    for begun, ended in gaps:
        tolerance = max(TOLERANCE_SECONDS, TOLERANCE_SHARE * (ended - begun))
        if ended - begun > tolerance:
            inside = sum(max(0.0, min(ended, b) - max(begun, a)) for a, b in by)
            assert ended - begun - inside <= tolerance, (begun, ended, by)


def compare(cluster: ProcessCluster, writers: Writers, since: float, *, has_all_events: bool = True) -> None:
    """Compare what explain tells with what the writers measured, both ways, from some time on.

    Once a member is removed, its events are missing, and with them the proof of what went before.
    """
    asked_at = time.time()
    outages = [(a, b) for a, b in told(cluster, has_all_events=has_all_events) if b >= since]
    # On a busy machine, another outage can happen while explain runs.
    writers.progress(0)
    gaps = [(a, b) for a, b in pairwise(writers.acknowledged) if b - a > PAUSE_SECONDS and b >= since]
    assert_covered([(a, b) for a, b in gaps if b <= asked_at], outages)
    assert_covered(outages, gaps)


def test_explain_tells_for_how_long_a_writer_could_not_write(tmp_path: Path) -> None:
    """One fault after the other hits the same cluster, whoever leads it then."""
    with proxied_cluster(tmp_path) as (cluster, network):
        writers = Writers(cluster.endpoints)
        with writers.at_work():
            writers.progress()
            for fault in ALL if DEEP else SHORT:
                leader, begun = cluster.wait_leader(), time.time()
                followers = [name for name in cluster.names if name != leader]
                fault(Scene(cluster, network, tmp_path, leader, followers))
                writers.progress()
                cluster.wait_started()
                try:
                    compare(cluster, writers, begun, has_all_events=fault is not leader_removed)
                except AssertionError as error:
                    error.add_note(f"after {fault.__name__}\n{cluster.raftctl('events', 'explain').stdout}")
                    raise


@pytest.mark.skipif(not DEEP, reason="the deep run fills disks")
def test_explain_tells_for_how_long_a_majority_had_no_room(tmp_path: Path) -> None:
    """The leader stays, and takes no writes."""
    with ExitStack() as stack:
        for name in ("n1", "n2", "n3"):
            stack.enter_context(small_disk(tmp_path / "data" / name, "16m"))
        cluster, network = stack.enter_context(proxied_cluster(tmp_path))
        writers = Writers(cluster.endpoints)
        with writers.at_work():
            writers.progress()
            leader, begun = cluster.wait_leader(), time.time()
            disks_full(Scene(cluster, network, tmp_path, leader, [name for name in cluster.names if name != leader]))
            writers.progress()
            compare(cluster, writers, begun)
