"""The checker that judges the daemon judges programs with embedded nodes."""

import signal
from pathlib import Path

import pytest

from raftnode.testing.cluster import SETTINGS
from tests.embedded.programs import program_load, running_programs
from tests.faults.clusters import lead_with
from tests.faults.disk import fill_up, small_disk
from tests.support.scale import SECONDS_MAX, counted, scaled

pytestmark = [pytest.mark.timeout(SECONDS_MAX)]

ROUNDS = counted(1, 3)
BALLAST_KIB = scaled(8 * 1024, 32 * 1024)


def test_kills_freezes_new_members_and_a_large_state_break_no_promise(tmp_path: Path) -> None:
    # So a node that was away gets a snapshot of the large state.
    settings = {**SETTINGS, "snapshot": {"trailing_entries": 10}}
    with running_programs(tmp_path, settings=settings) as cluster, program_load(cluster, seed=1) as clients:
        cluster.call("n1", "grow", BALLAST_KIB)
        for _ in range(ROUNDS):
            clients.progress(10)
            killed = cluster.wait_leader()
            cluster.kill(killed)
            clients.progress(10)
            cluster.raftctl("snapshot", "trigger", "--node", cluster.wait_leader())
            cluster.start(killed)
            cluster.wait_for("a snapshot", lambda found, name=killed: name in found and found[name].snapshot_index > 0)
            clients.progress(10)

            frozen = cluster.wait_leader()
            cluster.signal(frozen, signal.SIGSTOP)
            cluster.silent.add(frozen)
            clients.progress(3)
            cluster.signal(frozen, signal.SIGCONT)
            cluster.silent.clear()
            clients.progress(10)

        old = cluster.wait_leader()
        cluster.start_joining("n4")
        cluster.wait_started("n4")
        cluster.raftctl("member", "replace", old, "n4", "--address", cluster.addresses["n4"], "--yes")
        cluster.names = [name for name in cluster.names if name != old]
        clients.progress(10)
        cluster.kill()
        cluster.start()
        clients.progress(10)


def test_a_full_disk_breaks_no_promise(tmp_path: Path) -> None:
    disk = tmp_path / "data" / "n1"
    with (
        small_disk(disk, "16m"),
        running_programs(tmp_path, settings=SETTINGS) as cluster,
        program_load(cluster, seed=2) as clients,
    ):
        lead_with(cluster, "n1")
        clients.progress(10)
        ballast = fill_up(disk)
        # More than the room that the log keeps ahead.
        for _ in range(4):
            cluster.ask("n2", "delete", "x" * 40_000, seconds=5)
        cluster.wait_for("n1 is full", lambda found: "n1" in found and found["n1"].storage_state == "full")
        cluster.wait_leader(but=["n1"])
        clients.progress(2)
        ballast.unlink()
        cluster.wait_for("n1 has room", lambda found: "n1" in found and found["n1"].storage_state == "ok")
        clients.progress(10)
