"""Real processes whose disk fails, hangs, is full, is read-only or goes away."""

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from raftnode.cli_common.errors import EXIT_FALSE, EXIT_REFUSED
from raftnode.client import Client
from raftnode.client.connections.connection import Connection
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.deadline import Deadline
from raftnode.client.errors import ClientError, ConnectionFailed
from raftnode.wire import kv
from raftnode.wire.client import ErrorCode, Failed, Write, Written
from tests.faults.clusters import lead_with, running_cluster
from tests.faults.disk import failing_fdatasync, fill_up, set_read_only, small_disk
from tests.support.load import TOTAL, Load, load
from tests.support.processes import READY_SECONDS, ProcessCluster
from tests.support.scale import FAULT_ROUNDS, SECONDS_MAX

pytestmark = [pytest.mark.timeout(SECONDS_MAX)]


def failure_lines(cluster: ProcessCluster, name: str) -> list[str]:
    return [line for line in cluster.log_text(name).splitlines() if "node.failed" in line]


@pytest.mark.parametrize("round_number", range(FAULT_ROUNDS))
@pytest.mark.parametrize("leads", [True, False], ids=["leader", "follower"])
def test_a_node_whose_fsync_fails_ends_and_what_was_acknowledged_stays(
    tmp_path: Path, leads: bool, round_number: int
) -> None:
    """It exits non-zero with one line that names the file; the others go on; it restarts from what is durable."""
    with running_cluster(tmp_path) as cluster:
        with load(cluster.endpoints, tmp_path) as clients:
            clients.progress(20)
            leader = cluster.wait_leader()
            victim = leader if leads else next(name for name in cluster.names if name != leader)
            with failing_fdatasync(cluster.pid(victim), f"error=EIO:when={3 + 10 * round_number}+"):
                assert cluster.wait_exit(victim) == 1
            (line,) = failure_lines(cluster, victim)
            assert f"cannot fsync {cluster.data_dir(victim)}/wal/segment-" in line
            assert "Input/output error" in line
            assert "cause=storage" in line
            clients.progress(10)
            cluster.start(victim)
            cluster.wait_follows(victim)
            clients.progress(10)
        cluster.wait_caught_up()


def test_a_write_whose_fsync_failed_is_never_acknowledged(tmp_path: Path) -> None:
    """A cluster of one: the only disk fails, so the write has no answer; nothing says that it was done."""
    with running_cluster(tmp_path, size=1) as cluster:
        connection = Connection(cluster.endpoints[0], ClusterGuard())
        put = Write(0, 0, 1, 0, kv.encode(kv.Put(b"before", b"1")))
        assert isinstance(connection.call(put, Deadline(READY_SECONDS)), Written)
        with failing_fdatasync(cluster.pid("n1"), "error=EIO"):
            with pytest.raises(ConnectionFailed, match=r"closed the connection|reset by peer"):
                connection.call(Write(0, 0, 1, 0, kv.encode(kv.Put(b"unlucky", b"1"))), Deadline(READY_SECONDS))
            assert cluster.wait_exit("n1") == 1
        cluster.start("n1")
        cluster.wait_leader()
        with Client(cluster.endpoints, timeout=READY_SECONDS) as reader:
            found = reader.get(b"before")
            assert found is not None
            assert found.value == b"1"


@pytest.mark.parametrize("error", ["ENOSPC", "EDQUOT"])
def test_a_node_whose_fsync_finds_the_disk_full_ends_so_that_systemd_starts_it_again(
    tmp_path: Path, error: str
) -> None:
    """NFS reports a full disk so. What is on the disk is unknown: the fsync is not repeated."""
    with running_cluster(tmp_path, size=1) as cluster, Client(cluster.endpoints, timeout=READY_SECONDS) as client:
        client.put(b"before", b"1")
        with failing_fdatasync(cluster.pid("n1"), f"error={error}:when=1"):
            with pytest.raises(ClientError):
                client.put(b"unlucky", b"1", timeout=1.0)
            assert cluster.wait_exit("n1") == EXIT_REFUSED
        (line,) = failure_lines(cluster, "n1")
        assert "free some space, then start the node again" in line
        cluster.start("n1")
        cluster.wait_leader()
        assert client.get(b"before") is not None


def test_writes_go_on_when_the_leaders_disk_hangs(tmp_path: Path) -> None:
    """One fsync takes 4 s, which stops the leader: another node leads meanwhile, and nothing acknowledged is lost."""
    with running_cluster(tmp_path) as cluster:
        with load(cluster.endpoints, tmp_path) as clients:
            clients.progress(20)
            slow = cluster.wait_leader()
            with failing_fdatasync(cluster.pid(slow), "delay_enter=4000000:when=2"):
                clients.progress(20)
                cluster.wait_leader(but=[slow])
            clients.progress(20)
        cluster.wait_caught_up()


def test_a_leader_without_room_serves_reads_says_so_and_catches_up(tmp_path: Path) -> None:
    """It refuses writes with no_space, or another node leads; with room again it has everything."""
    disk = tmp_path / "data" / "n1"
    with small_disk(disk, "16m"), running_cluster(tmp_path) as cluster:
        with load(cluster.endpoints, tmp_path, waits_for_room=True) as clients:
            clients.progress(20)
            lead_with(cluster, "n1")
            clients.progress(1)
            ballast = fill_up(disk)
            cluster.wait_for("n1 is full", lambda found: "n1" in found and found["n1"].storage_state == "full")
            check_full_node(cluster, clients)
            cluster.wait_leader(but=["n1"])
            clients.progress(20)
            assert "full" in cluster.raftctl("status", "-o", "json", check=False).stdout
            ballast.unlink()
            cluster.wait_for("n1 has room", lambda found: found["n1"].storage_state == "ok")
            clients.progress(10)
        cluster.wait_caught_up()


def check_full_node(cluster: ProcessCluster, clients: Load) -> None:
    """n1 answers a read from its own state, and takes no write: it says no_space, or that another leads or may soon."""
    # It would change nothing: the history knows of no such key.
    refused = Write(0, 0, 1, 0, kv.encode(kv.CompareAndSet(b"refused", b"never", bytes(8192))))
    deadline = Deadline(READY_SECONDS)
    # The other disks may take the first one, by which n1 finds out that its own does not.
    with closing(Connection(cluster.addresses["n1"], ClusterGuard())) as connection:
        while isinstance(answer := connection.call(refused, Deadline(READY_SECONDS)), Written):
            assert not deadline.passed, "n1 takes one write after the other"
    assert isinstance(answer, Failed), answer
    # BUSY: it hands leadership over.
    assert answer.code in (
        ErrorCode.NO_SPACE,
        ErrorCode.NOT_LEADER,
        ErrorCode.NO_LEADER,
        ErrorCode.TIMED_OUT,
        ErrorCode.BUSY,
    )
    got = cluster.raftctl("-e", cluster.addresses["n1"], "kv", "get", TOTAL, "--consistency", "local", "--raw")
    assert 0 < int(got.stdout) <= clients.total() + len(clients.clients)


def test_a_read_only_disk_stops_the_start_with_a_clear_reason(tmp_path: Path) -> None:
    """The node does not begin to run; it names the file, and the others are not disturbed."""
    disk = tmp_path / "data" / "n1"
    with small_disk(disk, "16m"), running_cluster(tmp_path) as cluster:
        with load(cluster.endpoints, tmp_path, 2) as clients:
            assert cluster.stop("n1") == 0
            set_read_only(disk)
            cluster.start("n1")
            assert cluster.wait_exit("n1") != 0
            assert "Read-only file system" in cluster.log_text("n1")
            assert str(disk) in cluster.log_text("n1")
            clients.progress(10)
        cluster.raftctl("member", "remove", "n1", "--yes")


def test_a_data_directory_that_goes_away_stops_the_node(tmp_path: Path) -> None:
    """It counts as no voter any more, though its open files go on. Put back, it starts again; emptied, it says how."""
    with running_cluster(tmp_path) as cluster, load(cluster.endpoints, tmp_path) as clients:
        clients.progress(20)
        victim = cluster.wait_leader()
        away = tmp_path / "away"
        shutil.move(cluster.data_dir(victim), away)
        assert cluster.wait_exit(victim) == EXIT_FALSE
        (line,) = failure_lines(cluster, victim)
        assert str(cluster.data_dir(victim)) in line
        assert "cause=data-lost" in line
        shutil.move(away, cluster.data_dir(victim))
        cluster.start(victim)
        cluster.wait_follows(victim)
        clients.progress(10)
        for path in cluster.data_dir(victim).iterdir():
            shutil.rmtree(path) if path.is_dir() else path.unlink()
        assert cluster.wait_exit(victim) == EXIT_FALSE
        assert not any(cluster.data_dir(victim).iterdir()), "a stopping node leaves nothing there"
        end = cluster.log_text(victim)[-2000:]
        assert f"was emptied while {victim} ran  [E_DATA_DIR, exit 3]" in end
        assert f"raftctl member remove {victim} --yes" in end
        assert "; then: raftnode join" in end
        clients.progress(10)
        cluster.raftctl("member", "remove", victim, "--yes")
