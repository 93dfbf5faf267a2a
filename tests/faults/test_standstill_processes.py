"""What a node says of a time in which its process did not run."""

import signal
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from raftnode.client import Client
from tests.faults.clusters import running_cluster
from tests.faults.disk import failing_fdatasync
from tests.support.processes import READY_SECONDS

STOPPED_SECONDS = 2.5
SYNC_MICROSECONDS = 800_000


def test_a_process_that_is_stopped_during_an_fsync_was_paused_and_its_disk_is_not_slow(tmp_path: Path) -> None:
    """Without the stop, an fsync takes less than a second here: that is no event."""
    with (
        running_cluster(tmp_path, 1) as cluster,
        Client(cluster.endpoints) as client,
        ThreadPoolExecutor(1) as beside,
    ):
        pid = cluster.pid("n1")
        with failing_fdatasync(pid, f"delay_exit={SYNC_MICROSECONDS}"):
            written = beside.submit(client.put, "k", "v", timeout=READY_SECONDS)
            wait_held(pid)
            cluster.signal("n1", signal.SIGSTOP)
            time.sleep(STOPPED_SECONDS)
            cluster.signal("n1", signal.SIGCONT)
            written.result()
        told = cluster.raftctl("events", "list").stdout
    assert "node.paused" in told
    assert "storage.slow" not in told


def wait_held(pid: int) -> None:
    """Wait until strace delays a process's first thread. It stops other calls as well, but for a moment only."""
    give_up, held = time.monotonic() + READY_SECONDS, 0
    while held < 10:
        assert time.monotonic() < give_up, "no fsync began"
        state = Path(f"/proc/{pid}/task/{pid}/stat").read_text().rpartition(") ")[2][0]
        held = held + 1 if state == "t" else 0
        time.sleep(0.01)
