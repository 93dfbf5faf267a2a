"""The embedded nodes of 0.2.0, installed from the history of this repository, work together with this version's.

These are the promises of UPGRADING FROM 0.2.0 in raftnode-embedded(7).
"""

import contextlib
import itertools
import re
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raftnode.storage.data_dir import read_identity
from tests.compatibility.installed import MixedCluster, environment
from tests.compatibility.ledger import NEW_YEAR
from tests.compatibility.releases import HERE
from tests.embedded.program import door_of
from tests.embedded.programs import Programs
from tests.support.processes import READY_SECONDS
from tests.support.scale import DEEP

pytestmark = [
    pytest.mark.skipif(not DEEP, reason="the deep run does this: it installs packages"),
    # Earlier releases have no raftnode.embedded, and later ones have feature level 3.
    pytest.mark.parametrize("release", ["0.2.0"], indirect=True),
]

SETTINGS = {"raft": {"election_timeout_min": "1s", "election_timeout_max": "2s"}}
IN_UTC = "datetime.datetime(2026, 12, 31, 23, 30, tzinfo=datetime.timezone.utc)"
"""What 0.2.0 makes of NEW_YEAR."""
PAUSE_SECONDS = 0.05
"""Between the calls of a client, so that the state stays small."""


def ledger(release: Path | None, *arguments: str) -> list[str]:
    """Return how to run ledger.py with an installed release; None: with this checkout."""
    return [str(release / "python" if release else sys.executable), "-P", str(HERE / "ledger.py"), *arguments]


class Ledgers(MixedCluster, Programs):
    """Each node is in a process of ledger.py."""

    machine = "Ledger"
    numbers = itertools.count()

    def command(self, name: str, release: Path | None) -> list[str]:
        directory = self.data_dir(name)
        return ledger(release, "serve", str(directory), door_of(directory).lstrip("\0"), self.machine)

    def restart(self, release: Path | None) -> None:
        """Send SIGKILL to all nodes, and start them with a release."""
        self.kill()
        for name in self.names:
            self.run(name, release)
        self.wait_started()

    def work(self, calls: int = 4) -> None:
        """Make seeded calls on every node."""
        for name in calls * self.names:
            self.call(name, next(self.numbers))

    def states(self) -> list[dict[str, str]]:
        return [self.call(name, "read") for name in self.names]

    def stamps(self) -> set[str]:
        """Return what the nodes get back for NEW_YEAR."""
        return {self.call(name, "stamp") for name in self.names}

    def levels(self) -> set[int]:
        return {read_identity(self.data_dir(name)).level for name in self.names}


@pytest.fixture
def cluster(release: Path, tmp_path: Path) -> Iterator[Ledgers]:
    """Give nodes of the release. n1 has no snapshot, and the others have one at different indexes."""
    nodes = Ledgers(tmp_path, release, SETTINGS)
    try:
        nodes.restart(release)
        for name in ("n2", "n3"):
            nodes.work()
            nodes.stamps()
            nodes.must(release, f"snapshot trigger --node {name}")
        nodes.work()
        yield nodes
    finally:
        nodes.kill()


@contextlib.contextmanager
def calls_from_every_node(cluster: Ledgers) -> Iterator[None]:
    """Make calls until the block ends. None may be refused, and no acknowledged entry may be lost."""
    ended = threading.Event()

    def client(name: str) -> set[int]:
        acknowledged = set()
        while not ended.wait(PAUSE_SECONDS):
            outcome, value = cluster.ask(name, number := next(cluster.numbers), seconds=READY_SECONDS)
            assert outcome != "error", (name, number, value)
            if outcome == "ok" and value.startswith("Entry"):
                acknowledged.add(number)
        return acknowledged

    with ThreadPoolExecutor(len(cluster.names)) as pool:
        clients = pool.map(client, cluster.names)
        try:
            yield
        finally:
            ended.set()
    booked = set(map(int, re.findall(r"(\d+): Entry", cluster.call("n1", "read")["entries"])))
    for acknowledged in clients:
        assert set() < acknowledged <= booked


def test_calls_do_the_same_in_both_versions_below_level_3(release: Path) -> None:
    """That is the bytes of each call, result and snapshot, what the caller gets, and the state."""
    old, new = (
        subprocess.check_output(ledger(version, "trace", "1"), env=environment(version), text=True).splitlines()
        for version in (release, None)
    )
    assert {line.split()[0] for line in old} == {"call", "result", "returned", "raised", "state", "snapshot"}
    for number, (wanted, found) in enumerate(zip(old, new, strict=True)):
        assert found == wanted, f"line {number}"


def test_directories_open_to_the_states_that_the_release_shows(release: Path, cluster: Ledgers) -> None:
    """They have a version upgrade in the log, or in a snapshot."""
    cluster.machine = "LedgerWithCount"
    cluster.restart(release)
    assert cluster.call("n1", "upgrade") == "2"
    cluster.stamps()
    cluster.must(release, "snapshot trigger --node n3")
    cluster.work()
    cluster.restart(release)
    wanted = cluster.states()
    assert wanted[0] != wanted[2]
    for version in (None, release):
        cluster.restart(version)
        assert cluster.states() == wanted


@pytest.mark.parametrize("last_leader", ["n1", "n3"])
def test_a_cluster_is_upgraded_under_calls_and_then_there_is_no_way_back(
    release: Path, cluster: Ledgers, last_leader: str
) -> None:
    """n3 is upgraded last. Before that, it leads or it follows."""
    steps = [("n1", None, "n2"), ("n2", None, "n1"), ("n1", release, "n2"), ("n1", None, last_leader)]
    with calls_from_every_node(cluster):
        for name, version, leader in steps:
            cluster.replace(name, version)
            cluster.lead(leader)
            assert cluster.stamps() == {IN_UTC}
            if name == "n2":
                cluster.must(None, "snapshot trigger --node n1")
            # The raftctl of 0.2.0 has a false alarm for nodes that start from different snapshots.
            cluster.must(None, "cluster verify")
        assert cluster.levels() == {1}
        assert len({state["local_times"].count("Berlin") for state in cluster.states()}) > 1
        cluster.replace("n3", None)
        cluster.work(1)
        assert cluster.stamps() == {repr(NEW_YEAR)}

    wanted = cluster.call("n1", "read")
    assert wanted["local_times"].count(repr(NEW_YEAR)) == 3
    assert cluster.states() == 3 * [wanted]
    assert cluster.levels() == {3}
    cluster.must(None, "snapshot trigger --node n2")
    cluster.restart(None)
    assert cluster.states() == 3 * [wanted]
    cluster.must(None, "cluster verify")

    cluster.kill()
    for name in ("n2", "n3"):
        cluster.run(name, release)
        assert cluster.wait_exit(name) != 0
        assert "run the version of raftnode that wrote it, or a newer one" in cluster.log_text(name)


def test_the_release_refuses_a_backup_of_level_3_and_says_why(release: Path, cluster: Ledgers) -> None:
    """An operator must not take a good backup for a damaged one."""
    cluster.restart(None)
    cluster.must(None, "wait --health healthy --timeout 30s")
    cluster.work(1)
    assert cluster.stamps() == {repr(NEW_YEAR)}
    cluster.must(None, "snapshot save backup.snap")
    cluster.cluster_file.write_text(cluster.cluster_file.read_text().replace("[cluster]", '[cluster]\nid = "new"'))
    for line in ("restore -f cluster.toml --name n1 --data-dir restored", "verify", "inspect"):
        done = cluster.raftctl_of(release, f"snapshot {line} backup.snap")
        assert done.returncode != 0, line
        assert re.search("version|newer", done.stderr), done.stderr
    assert not (cluster.path / "restored").exists()
