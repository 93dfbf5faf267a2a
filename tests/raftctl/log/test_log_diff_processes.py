"""raftctl log diff and log bisect with real nodes, of which one disk has changed an entry."""

from pathlib import Path

import pytest

from tests.raftctl.conftest import Cli
from tests.raftctl.data_dirs import falsify
from tests.support.processes import running_cluster


def test_an_entry_that_a_disk_changed_is_found_between_nodes_and_between_directories(
    tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The nodes do not notice: index and term are right. All describe the changes of the members alike."""
    with running_cluster(tmp_path) as cluster:
        monkeypatch.setenv("RAFTCTL_ENDPOINTS", ",".join(cluster.endpoints))
        leader = cluster.wait_leader()
        healthy, changed = (name for name in cluster.names if name != leader)
        for value in ("first", "true", "last"):
            assert cli(f"kv put key {value}").code == 0
        for verb in ("demote", "promote"):
            assert cli(f"member {verb} {healthy}").code == 0
        cluster.wait_caught_up()
        assert cli(f"log diff {healthy} {changed} -o name").out == "equal\n"
        assert cluster.stop(changed) == 0
        index = falsify(cluster.data_dir(changed) / "wal")
        cluster.start(changed)
        cluster.wait_caught_up()
        paths = [cluster.data_dir(name) for name in (healthy, changed)]
        for one, other in ((healthy, changed), paths, (healthy, paths[1])):
            got = cli(f"log diff {one} {other} -o json")
            assert (got.code, got.json["verdict"], got.json["index"]) == (3, "broken", index)
            assert "stop all writes to the cluster" in got.err
        assert cli(f"log bisect {healthy} {changed}").code == 0
        assert cli(f"log range {index} {index} --raw --node {changed}").out == "lies"
        voters = ", ".join(name for name in cluster.names if name != healthy)
        for where in (f"--node {healthy}", f"--node {changed}", f"--data-dir {paths[1]}"):
            changes = [e["summary"] for e in cli(f"log tail --where kind=configuration {where}").lines]
            assert changes == [f"voters {voters}; learners {healthy}", f"{healthy} learner -> voter"]
