"""Releases before the oldest version are refused while they run, and their data opens whole after a stop."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftnode.client import Client
from raftnode.client.deadline import Deadline
from raftnode.wire.versions import WAYS_ON
from tests.compatibility.installed import MixedCluster
from tests.support.scale import DEEP

pytestmark = [
    pytest.mark.skipif(not DEEP, reason="the deep run does this: it installs packages"),
    pytest.mark.parametrize("release", ["0.1.0", "0.3.0", "0.13.0"], indirect=True),
]

SETTINGS = {"raft": {"election_timeout_min": "1s", "election_timeout_max": "2s"}}


@pytest.fixture
def cluster(release: Path, tmp_path: Path) -> Iterator[MixedCluster]:
    """Give nodes of the release, with one key in a snapshot and one in the log."""
    nodes = MixedCluster(tmp_path, release, SETTINGS)
    try:
        for name in nodes.names:
            nodes.run(name, release)
        nodes.must(release, "wait --health healthy --timeout 30s")
        for line in ("kv put snapshot 1", "snapshot trigger", "kv put log 2"):
            nodes.must(release, line)
        yield nodes
    finally:
        nodes.kill()


def upgrade_together(cluster: MixedCluster, release: Path) -> dict[bytes, bytes]:
    """Take the steps of the guide, and return the keys."""
    cluster.must(release, "snapshot save before-upgrade.snap --timeout 30s")
    cluster.must(None, "snapshot verify before-upgrade.snap")
    for name in cluster.names:
        assert cluster.stop(name) == 0
    cluster.start()
    cluster.must(None, "wait --health healthy --timeout 30s")
    cluster.must(None, "cluster verify")
    with Client(cluster.endpoints) as client:
        return {item.key: item.value for item in client.list("")}


def test_a_stopped_cluster_starts_with_all_its_data(release: Path, cluster: MixedCluster) -> None:
    """The release's raftctl is only a client, and is still admitted."""
    assert upgrade_together(cluster, release) == {b"snapshot": b"1", b"log": b"2"}
    cluster.must(release, "kv put after 3")
    cluster.must(None, "lock job --wait 0 -o json -- true")


def test_a_rolling_upgrade_is_refused_and_loses_nothing(release: Path, cluster: MixedCluster) -> None:
    """The old majority takes writes, so no command may call it lost."""
    assert cluster.stop("n3") == 0
    cluster.run("n3", None)
    deadline = Deadline(60)
    while "which is too old" not in cluster.log_text("n3"):
        assert deadline.pause(), cluster.log_text("n3")
    cluster.must(release, "kv put meanwhile 3 --timeout 30s")
    for line in ("status", "doctor", "wait --leader", "snapshot save new.snap", "kv get log"):
        refused = cluster.raftctl_of(None, f"{line} --timeout 3s")
        error = json.loads(refused.stderr.splitlines()[-1])
        assert (refused.returncode, error["code"], error["next"], refused.stdout) == (2, "E_VERSION", WAYS_ON, "")
    old, new = map(cluster.data_dir, ("n1", "n3"))
    for line in (f"recover {new}", f"recover {old}", f"doctor --data-dir {old}"):
        refused = cluster.raftctl_of(None, line)
        assert (refused.returncode, "E_VERSION" in refused.stderr, refused.stdout) == (2, True, ""), line
    assert upgrade_together(cluster, release) == {b"snapshot": b"1", b"log": b"2", b"meanwhile": b"3"}
