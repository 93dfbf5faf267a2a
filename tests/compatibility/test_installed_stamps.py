"""Each release applies, stores and shows the entries that have a time."""

import json
from pathlib import Path

import pytest
from packaging.version import Version

from tests.compatibility.installed import MixedCluster
from tests.support.scale import DEEP

pytestmark = pytest.mark.skipif(not DEEP, reason="the deep run does this: it installs packages")


def test_a_release_ignores_the_time_of_an_entry(release: Path, tmp_path: Path) -> None:
    cluster = MixedCluster(tmp_path, release, {})
    try:
        for name in cluster.names:
            cluster.run(name, None if name == "n1" else release)
        cluster.lead("n1")
        cluster.must(release, "kv incr n")
        for line in ("kv put other 1", "snapshot trigger --node n1") * 3:
            cluster.must(None, line)
        cluster.replace("n1", release)
        cluster.lead("n1")
        cluster.must(None, "kv cas n 1 2")
        cluster.must(None, "cluster verify")
        first, _ = map(json.loads, cluster.raftctl_of(None, "log tail --key n --node n2").stdout.splitlines())
        assert first["ts"]
        assert "increment" in cluster.raftctl_of(release, "log tail --from 1").stdout
    finally:
        cluster.kill()


def test_a_release_ignores_the_time_of_a_change_of_members(release: Path, tmp_path: Path) -> None:
    """It follows the change, reads it again at a start, takes a snapshot of it, and leads after it."""
    cluster = MixedCluster(tmp_path, release, {})
    try:
        for name in cluster.names:
            cluster.run(name, None if name == "n1" else release)
        cluster.lead("n1")
        cluster.must(None, "member demote n3 --yes")
        cluster.must(None, "member promote n3")
        cluster.replace("n2", release)
        cluster.must(None, "snapshot trigger --node n2")
        cluster.replace("n1", release)
        cluster.lead("n2")
        cluster.must(None, "member demote n3 --yes")
        cluster.must(None, "cluster verify")
        found = cluster.raftctl_of(None, "log range --since 1h --where kind=config --node n1")
        # The release has led during the last change.
        has_time = Version(release.parent.name.partition("-")[0]) >= Version("0.6.0")
        assert [bool(entry["ts"]) for entry in json.loads(found.stdout)["entries"]] == [True, True, has_time]
        shown = cluster.raftctl_of(release, "log tail --from 1 --node n1")
        assert shown.stdout.count('"configuration"') == 3
    finally:
        cluster.kill()
