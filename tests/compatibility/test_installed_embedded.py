"""Embedded nodes go from the last release to this version and back, and this version replays what 0.2.0 has stored.

Only 0.2.0 wrote calls below feature level 3, in which a value could differ from the caller's.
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

pytestmark = pytest.mark.skipif(not DEEP, reason="the deep run does this: it installs packages")
below_level_3 = pytest.mark.parametrize("release", ["0.2.0"], indirect=True)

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


def test_embedded_nodes_change_their_version_one_by_one(release: Path, cluster: Ledgers) -> None:
    """To this version and back, under calls. Each node leads with either version."""
    with calls_from_every_node(cluster):
        for version in (None, release):
            for name in cluster.names:
                cluster.replace(name, version)
                cluster.lead(name)
                assert cluster.stamps() == {repr(NEW_YEAR)}
                cluster.must(version, f"snapshot trigger --node {name}")
    assert cluster.states() == 3 * [cluster.call("n1", "read")]
    cluster.must(None, "cluster verify")


@below_level_3
def test_stored_calls_do_what_they_did_in_their_release(release: Path) -> None:
    """That is the bytes of each result and snapshot, what the caller gets, and the state."""
    old = subprocess.check_output(ledger(release, "trace", "1"), env=environment(release), text=True)
    new = subprocess.check_output(ledger(None, "replay", "1"), env=environment(None), input=old, text=True)
    kinds = {line.split()[0] for line in old.splitlines()}
    assert kinds == {"call", "result", "returned", "raised", "state", "snapshot"}
    for number, (wanted, found) in enumerate(zip(old.splitlines(), new.splitlines(), strict=True)):
        assert found == wanted, f"line {number}"


@below_level_3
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
    cluster.restart(None)
    assert cluster.states() == wanted


@below_level_3
def test_the_first_call_raises_the_level_and_makes_the_states_equal(release: Path, cluster: Ledgers) -> None:
    """A snapshot of 0.2.0 changes some values, so nodes that start from different snapshots differ until then."""
    assert cluster.stamps() == {IN_UTC}
    cluster.restart(None)
    assert cluster.levels() == {1}
    assert len({state["local_times"].count("Berlin") for state in cluster.states()}) > 1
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
