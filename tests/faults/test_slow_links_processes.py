"""Real nodes on links of 2 Mbit/s and 100 ms: data arrives once, and the leader stays."""

import contextlib
import random
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raftnode.client import Client
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import ask_all
from raftnode.client.errors import OutcomeUnknown
from raftnode.wire.client import Read, Write
from raftnode.wire.kv import Get, Put, encode
from tests.faults.clusters import Settings
from tests.faults.slow_link import BYTES_PER_SECOND, CLIENT, Link, SlowCluster, number, slow_cluster
from tests.support.processes import READY_SECONDS
from tests.support.scale import DEEP, SECONDS_MAX, SLOW_LINK_BYTES

PATIENCE = READY_SECONDS + 2 * SLOW_LINK_BYTES / BYTES_PER_SECOND
VALUE = random.Random(0).randbytes(SLOW_LINK_BYTES)
SHORT_LOG: Settings = {"snapshot": {"trailing_entries": 0}}
TIMEOUTS: Settings = {} if DEEP else {"raft": {"election_timeout_min": "2s", "election_timeout_max": "2500ms"}}
"""The deep run has the default timeouts. In the other, the machine may be busy with other tests."""

pytestmark = [pytest.mark.timeout(SECONDS_MAX)]
deep_only = pytest.mark.skipif(not DEEP, reason="takes long: set RAFT_TEST_DEEP")


def roles(cluster: SlowCluster) -> tuple[str, list[str]]:
    """Return the leader and its followers, when all have the same entries."""
    leader = cluster.wait_leader()
    cluster.wait_caught_up()
    return leader, [name for name in cluster.names if name != leader]


@contextlib.contextmanager
def undisturbed(cluster: SlowCluster, *links: Link) -> Iterator[None]:
    """Check that the block sends VALUE once over each link, and that no node campaigns or loses a connection."""
    logged = {name: len(cluster.log_text(name)) for name in cluster.running}
    yield
    for name, length in logged.items():
        lines = cluster.log_text(name)[length:].splitlines()
        assert not [line for line in lines if any(sign in line for sign in ("role.changed", "peer.disconn", "stuck"))]
    for link in links:
        assert len(VALUE) < link.carried_bytes < 1.3 * len(VALUE)


def wait_carried(link: Link, size: int) -> None:
    deadline = Deadline(PATIENCE)
    while link.carried_bytes < size:
        assert deadline.pause(), f"only {link.carried_bytes} of {size} bytes were carried"


def wait_arrived(cluster: SlowCluster, link: Link) -> None:
    wait_carried(link, len(VALUE))
    cluster.wait_caught_up()


def put_in_pieces(client: Client, piece_bytes: int) -> None:
    starts = range(0, len(VALUE), piece_bytes)
    with ThreadPoolExecutor(200) as pool:
        list(pool.map(lambda start: client.put(f"k{start}", VALUE[start : start + piece_bytes]), starts))


@pytest.mark.parametrize("tls", [True, pytest.param(False, marks=deep_only)])
def test_a_long_entry_reaches_a_slow_quorum_while_reads_go_on(tmp_path: Path, tls: bool) -> None:
    """The client repeats its write, because the node's time for a request ends before the entry has arrived."""
    with slow_cluster(tmp_path, TIMEOUTS | {"limits": {"request_timeout": "2s"}}, tls=tls) as cluster:
        leader, followers = roles(cluster)
        with cluster.fast_client(leader, PATIENCE) as client, ThreadPoolExecutor() as pool:
            client.put("small", b"1")
            links = [cluster.slow_down(CLIENT if tls else leader, name) for name in followers]
            with undisturbed(cluster, *links):
                put = pool.submit(client.put, "large", VALUE)
                wait_carried(links[0], BYTES_PER_SECOND // 2)
                assert client.get("small") is not None
                assert not put.done()
                put.result()
                client.put("small", b"2")


@deep_only
@pytest.mark.parametrize("piece_bytes", [1000, 100_000])
def test_a_burst_of_entries_reaches_a_slow_quorum(tmp_path: Path, piece_bytes: int) -> None:
    with slow_cluster(tmp_path) as cluster:
        leader, followers = roles(cluster)
        links = [cluster.slow_down(leader, name) for name in followers]
        with cluster.fast_client(leader, PATIENCE) as client, undisturbed(cluster, *links):
            put_in_pieces(client, piece_bytes)


@deep_only
def test_one_slow_follower_gets_a_long_entry(tmp_path: Path) -> None:
    with slow_cluster(tmp_path) as cluster:
        leader, (slow, _) = roles(cluster)
        link = cluster.slow_down(leader, slow)
        with cluster.fast_client(leader, PATIENCE) as client, undisturbed(cluster, link):
            client.put("large", VALUE)
            wait_arrived(cluster, link)


@deep_only
@pytest.mark.parametrize(("by_snapshot", "tls"), [(True, True), (True, False), (False, False)])
def test_a_slow_follower_catches_up(tmp_path: Path, by_snapshot: bool, tls: bool) -> None:
    with slow_cluster(tmp_path, SHORT_LOG, tls=tls) as cluster:
        leader, (slow, _) = roles(cluster)
        cluster.kill(slow)
        with cluster.fast_client(leader, PATIENCE) as client:
            client.put("large", VALUE)
        if by_snapshot:
            cluster.raftctl("snapshot", "trigger", "--node", leader, *cluster.options)
        link = cluster.slow_down(CLIENT if tls else leader, slow)
        with undisturbed(cluster, link):
            cluster.start(slow)
            wait_arrived(cluster, link)
        assert ("snapshot.installed" in cluster.log_text(slow)) == by_snapshot
        assert "leader-silent" not in cluster.log_text(slow)


@deep_only
def test_a_member_is_added_over_a_slow_link(tmp_path: Path) -> None:
    with slow_cluster(tmp_path, SHORT_LOG) as cluster:
        leader, _ = roles(cluster)
        with cluster.fast_client(leader, PATIENCE) as client:
            client.put("large", VALUE)
        cluster.raftctl("snapshot", "trigger", "--node", leader)
        cluster.join_spare()
        link, *_ = (cluster.slow_down(name, "n4") for name in (leader, CLIENT))
        with undisturbed(cluster, link):
            cluster.start("n4")
            added = cluster.raftctl("member", "add", "n4", "--address", cluster.spare_address)
        assert added.stdout.startswith("changed: true")


@pytest.mark.parametrize("fault", ["frozen", pytest.param("deaf", marks=deep_only)])
def test_a_failed_leader_is_replaced_while_its_bytes_still_arrive(tmp_path: Path, fault: str) -> None:
    with slow_cluster(tmp_path) as cluster:
        leader, followers = roles(cluster)
        link, _ = (cluster.slow_down(leader, name) for name in followers)
        with cluster.fast_client(leader, 1.0) as client, pytest.raises(OutcomeUnknown):
            client.put("large", bytes(7 << 20))
        wait_carried(link, BYTES_PER_SECOND)
        if fault == "frozen":
            cluster.signal(leader, signal.SIGSTOP)
        else:
            cluster.network.faults.stalled |= {(number(name), number(leader)) for name in followers}
        cluster.silent.add(leader)
        cluster.wait_leader(but=[leader])
        replaced_at = link.carried_bytes
        assert replaced_at < BYTES_PER_SECOND * (1 + 8), "the followers waited for the bytes on their way"
        wait_carried(link, replaced_at + BYTES_PER_SECOND // 2)
        if fault == "deaf":
            cluster.silent.clear()
            cluster.wait_for("the leader steps down", lambda found: found[leader].role != "leader")


@deep_only
def test_a_node_waits_for_a_slow_client_that_writes_and_reads_a_long_value(tmp_path: Path) -> None:
    """Each way takes more than 30 seconds. The requests go out once, without the client library's retries."""
    value = bytes(8_000_000)
    with slow_cluster(tmp_path) as cluster:
        leader, _ = roles(cluster)
        link, address = cluster.slow_down(leader, CLIENT), cluster.addresses[leader]
        write, read = Write(0, 0, 1, 0, encode(Put(b"k", value))), Read(0, encode(Get(b"k")))
        assert address in ask_all([address], write, Deadline(PATIENCE)).answers
        assert address in ask_all([address], read, Deadline(PATIENCE)).answers
        assert link.carried_bytes > len(value)


@deep_only
@pytest.mark.parametrize(("tls", "timeout"), [(False, "2s"), (True, "60s")])
def test_a_backup_comes_over_a_slow_link(tmp_path: Path, tls: bool, timeout: str) -> None:
    """--timeout limits the time without progress. The largest piece would need more than 2 s."""
    file = tmp_path / "backup.snap"
    with slow_cluster(tmp_path, tls=tls) as cluster:
        leader, _ = roles(cluster)
        with cluster.fast_client(leader, PATIENCE) as client:
            client.put("large", VALUE)
        cluster.raftctl("snapshot", "trigger", "--node", leader, *cluster.options)
        link = cluster.slow_down(leader, CLIENT)
        with undisturbed(cluster, link):
            cluster.raftctl("snapshot", "save", str(file), "--timeout", timeout, *cluster.options)
        assert file.stat().st_size > len(VALUE)
