"""A program in raftnode's place, for the tests of `raftctl cluster`: it locks, answers and ends.

    python -m tests.support.fake_raftnode run --data-dir D

A file `broken` in the data directory makes `run` fail with a line of text, `stubborn` makes it ignore SIGTERM, and
`leaderless` makes it say that nobody leads.
"""

import fcntl
import os
import signal
import sys
import threading
from pathlib import Path

from raftnode.config.cluster_file import ClusterFile
from raftnode.config.settings import NodeSettings
from raftnode.wire import client as wire
from raftnode.wire.client import QuotaStatus
from tests.support.fake_node import FakeNode, make_status


def fixed_node(address: str, status: wire.NodeStatus, credentials: Path | None = None) -> FakeNode:
    """Return a node at an address that is given, which answers with its status."""
    host, _, port = address.rpartition(":")
    return FakeNode(
        lambda _request: wire.StatusResult(0, status),
        node_id=status.node_id,
        cluster_id=status.cluster_id,
        credentials=credentials,
        listen=(host, int(port)),
    )


def run_node(data_dir: Path) -> None:
    """Hold the lock and answer until SIGTERM."""
    if (data_dir / "broken").exists():
        sys.exit("the disk is on fire")
    lock = (data_dir / "LOCK").open("a+")
    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    lock.truncate(0)
    lock.write(f"{os.getpid()}\n")
    lock.flush()
    done = threading.Event()
    stubborn = (data_dir / "stubborn").exists()
    signal.signal(signal.SIGTERM, lambda *_: None if stubborn else done.set())
    cluster = ClusterFile.load(data_dir.parent.parent / "cluster.toml")
    members = [
        wire.MemberStatus(n.id, n.name, n.address, "voter", last_contact_ms=None if n.id == 1 else 5)
        for n in cluster.nodes
    ]
    own = next(n for n in cluster.nodes if n.data_path == str(data_dir))
    leaderless = (data_dir / "leaderless").exists()
    status = make_status(
        own.id,
        members,
        role="leader" if own.id == 1 and not leaderless else "follower",
        quota=QuotaStatus(0, 1 << 28, members[0].name, 1 << 28, 1 << 30),
        leader_id=None if leaderless else 1,
        leader_address="" if leaderless else members[0].address,
        cluster_id=cluster.id,
        tls=wire.TlsStatus("off", plain_peers=[node.id for node in cluster.nodes if node is not own]),
    )
    tls = data_dir / "tls"
    listen = NodeSettings.load(data_dir / "node.toml").listen or own.address
    with fixed_node(listen, status, tls if tls.exists() else None):
        done.wait()
    lock.close()


if __name__ == "__main__":
    run_node(Path(sys.argv[3]))
