"""Planted faults: `raftctl doctor` names each in its first finding, with the right command to go on.

The faults come one after the other to the same cluster, and each is gone before the next. n1 leads.
"""

import contextlib
import json
import shutil
import signal
import time
import tomllib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from raftctl.events.elections import MARGIN_S
from raftnode.client.deadline import Deadline
from raftnode.config.cluster_file import ClusterFile
from raftnode.config.values import rfc3339
from raftnode.provisioning.format import format_node
from raftnode.testing.nodes import NodeProcesses
from raftnode.wire.client import NodeStatus
from tests.faults.clusters import lead_with, proxied_cluster, running_cluster, running_target
from tests.faults.disk import fill_up, small_disk
from tests.support.certificates import DAY, authority
from tests.support.processes import ProcessCluster
from tests.support.proxy import ProxyNetwork
from tests.support.scale import SECONDS_MAX

pytestmark = [pytest.mark.timeout(SECONDS_MAX)]

SETTINGS: dict[str, dict[str, object]] = {
    "raft": {"election_timeout_min": "700ms", "election_timeout_max": "1.2s", "heartbeat_interval": "70ms"}
}


PATIENCE = 30.0
"""How soon after a fault the doctor says that all is well."""


class Planted(NamedTuple):
    """What the first finding must say of a fault."""

    code: str
    subject: str
    text: str
    next: str


class Ward(NamedTuple):
    """The cluster that gets the faults, and its network."""

    cluster: ProcessCluster
    network: ProxyNetwork


Fault = Callable[[Ward], contextlib.AbstractContextManager[Planted]]


def examine(cluster: ProcessCluster, *options: str) -> list[dict[str, Any]]:
    """Return the findings, after a look at what every format and exit code promises."""
    done = cluster.raftctl("doctor", "-o", "json", *options, check=False)
    report = json.loads(done.stdout)
    findings: list[dict[str, Any]] = report["findings"]
    assert report["schema"] == "raftctl.doctor/1"
    assert report["worst"] == (findings[0]["severity"] if findings else None)
    assert (done.returncode == 0) == (report["worst"] in (None, "note")), done.stderr
    return findings


@pytest.fixture(scope="module")
def ward(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ward]:
    """Give the cluster that gets the faults."""
    with proxied_cluster(tmp_path_factory.mktemp("ward"), settings=SETTINGS) as (cluster, network):
        lead_with(cluster, "n1")
        yield Ward(cluster, network)
        if 3 not in network.proxies:
            # The last faults take n3's address away for good.
            cluster.raftctl("member", "remove", "n3", "--yes")


def restart(ward: Ward, name: str, *program: str) -> None:
    """Start a node anew, with another program in raftnode's place if one is given, and wait until it follows."""
    with contextlib.suppress(KeyError):
        ward.cluster.kill(name)
    ward.cluster.start(name, program=program or ("raftnode",))
    ward.cluster.wait_follows(name)


@contextlib.contextmanager
def other_data(ward: Ward, name: str) -> Iterator[tuple[Path, Path]]:
    """Stop a node, and give the free place of its data, and where that is meanwhile. In the end it is back."""
    directory = ward.cluster.data_dir(name)
    kept = directory.with_name(f"{name} as it was")
    ward.cluster.kill(name)
    directory.rename(kept)
    try:
        yield directory, kept
    finally:
        with contextlib.suppress(KeyError):
            ward.cluster.kill(name)
        shutil.rmtree(directory)
        kept.rename(directory)
        ward.cluster.start(name)


@contextlib.contextmanager
def two_voters_are_partitioned(ward: Ward) -> Iterator[Planted]:
    ward.network.faults.refused |= {(2, 3), (3, 2)}
    try:
        ward.cluster.wait_for(
            "both notice it",
            lambda found: (
                [peer for name in ("n2", "n3") if name in found for peer in found[name].cannot_dial] == [3, 2]
            ),
        )
        there = ward.cluster.addresses["n2"]
        yield Planted("connection.failed", "n2", f"n3 cannot connect to n2 at {there}", f"raftctl status -e {there}")
    finally:
        ward.network.faults.heal()


@contextlib.contextmanager
def two_nodes_are_stopped(ward: Ward) -> Iterator[Planted]:
    cluster = ward.cluster
    for name in ("n2", "n3"):
        cluster.signal(name, signal.SIGSTOP)
    try:
        yield Planted("voter.down", "n2", "is stopped (SIGSTOP", f"kill -CONT {cluster.pid('n2')}")
    finally:
        for name in ("n2", "n3"):
            cluster.signal(name, signal.SIGCONT)
        cluster.wait_leader()


@contextlib.contextmanager
def settings_differ(ward: Ward) -> Iterator[Planted]:
    file = ward.cluster.data_dir("n3") / "node.toml"
    before = file.read_text()
    file.write_text(before.replace("70ms", "90ms"))
    try:
        restart(ward, "n3")
        text = 'raft.heartbeat_interval = "90ms" instead of "70ms"'
        yield Planted("settings.differ", "n3", text, f'"${{EDITOR:-vi}}" {file}')
    finally:
        file.write_text(before)


@contextlib.contextmanager
def a_clock_is_an_hour_off(ward: Ward) -> Iterator[Planted]:
    restart(ward, "n3", "tests.support.shifted_clock", "3600")
    yield Planted("clock.wrong", "n3", "the clock of n3 is 1h0m ahead", "timedatectl set-ntp true")


@contextlib.contextmanager
def all_disks_are_slow(ward: Ward) -> Iterator[Planted]:
    for name in ward.cluster.names:
        restart(ward, name, "tests.support.slow_disk", "0.15")
    ward.cluster.wait_leader()
    try:
        for number in range(10):
            ward.cluster.raftctl("kv", "put", "k", str(number))
        yield Planted("disk.slow", "", "the disks of n1, n2, n3 are slow", "grep -s ^write_bytes ")
    finally:
        for name in ward.cluster.names:
            restart(ward, name)
        lead_with(ward.cluster, "n1")


def replacement_of_n3(ward: Ward) -> str:
    return f"raftctl cluster add {ward.cluster.cluster_file.parent} --replace n3 --yes"


@contextlib.contextmanager
def a_log_is_lost(ward: Ward) -> Iterator[Planted]:
    """The disk is as it was before the first start."""
    with other_data(ward, "n3") as (directory, kept):
        format_node(ClusterFile.load(ward.cluster.cluster_file), "n3", directory)
        for name in ("identity.json", "node.toml"):
            shutil.copy(kept / name, directory)
        restart(ward, "n3")
        yield Planted("voter.lost-log", "n3", "n3 lost its log: it ends at entry 0", replacement_of_n3(ward))


@contextlib.contextmanager
def a_node_is_wiped(ward: Ward) -> Iterator[Planted]:
    with other_data(ward, "n3") as (directory, kept):
        format_node(ClusterFile.load(ward.cluster.cluster_file), "n3", directory)
        shutil.copy(kept / "node.toml", directory)
        ward.cluster.start("n3")
        ward.cluster.wait_for("n3 answers", lambda found: "n3" in found)
        yield Planted("voter.rejected", "n3", "it was wiped or replaced", replacement_of_n3(ward))


@contextlib.contextmanager
def a_disk_is_full(ward: Ward) -> Iterator[Planted]:
    with other_data(ward, "n3") as (directory, kept), small_disk(directory, "16m"):
        shutil.copytree(kept, directory, dirs_exist_ok=True)
        restart(ward, "n3")
        ballast = fill_up(directory)

        def is_full(found: dict[str, NodeStatus]) -> bool:
            ward.cluster.raftctl("kv", "put", "k", "v" * 8192)
            return found["n3"].storage_state == "full"

        ward.cluster.wait_for("n3 is full", is_full)
        yield Planted("voter.full", "n3", "n3 takes no entries: ", "du -axh ")
        ward.cluster.kill("n3")
        # What it has acknowledged meanwhile must not be lost.
        ballast.unlink()
        shutil.rmtree(kept)
        shutil.copytree(directory, kept)


@contextlib.contextmanager
def an_address_is_wrong(ward: Ward) -> Iterator[Planted]:
    """n3 runs, and nobody listens where the others look for it."""
    ward.cluster.wait_follows("n3")
    ward.network.stop_listening(3)
    ward.cluster.wait_for("the others notice it", lambda found: all(3 in found[n].cannot_dial for n in ("n1", "n2")))
    there = tomllib.loads((ward.cluster.data_dir("n3") / "node.toml").read_text())["node"]["listen"]
    text = f"n1 and n2 cannot connect to n3 at {ward.cluster.addresses['n3']}: connection refused"
    yield Planted("connection.failed", "n3", text, f"raftctl member update n3 --address {there}")


@contextlib.contextmanager
def another_cluster_has_the_address(ward: Ward) -> Iterator[Planted]:
    """It comes after the wrong address: n3's is free now."""
    ward.cluster.kill("n3")
    there = ward.cluster.addresses["n3"]
    path = ward.cluster.path / "another cluster"
    path.mkdir()
    other = NodeProcesses(path, [there], cluster_name="other")
    try:
        other.start()
        other.wait_for("it answers", bool)
        yield Planted("voter.foreign", "n3", f"n3 is not at {there}: another cluster", "ss -ltnp")
    finally:
        other.kill()


FAULTS: list[Fault] = [
    two_voters_are_partitioned,
    two_nodes_are_stopped,
    settings_differ,
    a_clock_is_an_hour_off,
    all_disks_are_slow,
    a_log_is_lost,
    a_node_is_wiped,
    a_disk_is_full,
    an_address_is_wrong,
    another_cluster_has_the_address,
]


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.__name__)
def test_the_first_finding_names_the_fault_and_what_to_do(ward: Ward, fault: Fault) -> None:
    """Whatever else follows from it comes later."""
    with fault(ward) as planted:
        found = examine(ward.cluster)
        assert (found[0]["code"], found[0]["subject"] or "") == (planted.code, planted.subject), found
        assert planted.text in found[0]["text"]
        assert found[0]["next"].startswith(planted.next)


def test_nothing_is_said_of_faults_that_have_ended(tmp_path: Path) -> None:
    """Half a minute after the last of several."""
    with running_cluster(tmp_path, 3, SETTINGS) as cluster:
        for _ in range(3):
            leader = cluster.wait_leader()
            cluster.kill(leader)
            cluster.wait_leader()
            cluster.start(leader)
            cluster.wait_follows(leader)
            # Within the margin for the nodes' clocks, three kills look like one restart of the whole cluster.
            cluster.wait_for("the margin", lambda up, n=leader: n in up and up[n].uptime_ms > MARGIN_S * 1000)
        assert "leader.flapping" in {finding["code"] for finding in examine(cluster)}
        deadline = Deadline(PATIENCE)
        while urgent := [finding for finding in examine(cluster) if finding["severity"] != "note"]:
            assert deadline.pause(1.0), urgent


def test_a_clock_that_is_years_off_is_to_be_set(tmp_path: Path) -> None:
    """The node refuses all certificates, which are not what is wrong."""
    with running_target(tmp_path, SETTINGS) as target:
        cluster = target.cluster
        cluster.kill("n3")
        cluster.start("n3", program=("tests.support.shifted_clock", "-4000000000"))
        deadline = Deadline(PATIENCE)
        while cluster.log_text("n3").count("event=node.listening") < 2:
            assert deadline.pause()
        cluster.wait_for("the others notice it", lambda found: any(3 in s.cannot_dial for s in found.values()))
        first = examine(cluster, "--credentials", str(target.admin))[0]
        cluster.kill("n3")
    assert (first["code"], first["subject"], first["next"]) == ("clock.wrong", "n3", "timedatectl set-ntp true")


def certificate_end(status: NodeStatus) -> str:
    assert status.tls is not None
    return status.tls.until


def test_a_healthy_cluster_with_tls_is_left_in_peace_until_a_certificate_ends(tmp_path: Path) -> None:
    """No warning for three fresh nodes. An expired certificate, the tenth fault, is found although it still serves."""
    with running_target(tmp_path, SETTINGS) as target:
        cluster, credentials = target.cluster, ("--credentials", str(target.admin))
        cluster.raftctl("wait", "--health", "healthy", "--timeout", "30s", *credentials)
        found = examine(cluster, *credentials)
        assert {finding["severity"] for finding in found} <= {"note"}, found

        # A node takes up no certificate that has ended already.
        tls = cluster.data_dir("n3") / "tls"
        authority().issue(tls, "raft://test/node/n3", begins_s=-90 * DAY, ends_s=2.0)
        cluster.signal("n3", signal.SIGHUP)
        cluster.wait_for("it has ended", lambda found: certificate_end(found["n3"]) < rfc3339(time.time()))
        first = examine(cluster, *credentials)[0]
        authority().issue(tls, "raft://test/node/n3")
        cluster.signal("n3", signal.SIGHUP)
        cluster.wait_for(
            "it is renewed", lambda found: "n3" in found and certificate_end(found["n3"]) > rfc3339(time.time())
        )
    assert (first["severity"], first["code"], first["subject"]) == ("critical", "certificate.ended", "n3")
    assert first["next"].startswith("raftctl tls renew n3")
