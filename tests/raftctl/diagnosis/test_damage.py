"""What `status`, `cluster health`, `doctor` and `events explain` say about damaged files, against scripted nodes."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftctl.diagnosis.healing import advise_healing
from raftnode.storage.snapshot_file import SnapshotDamaged
from raftnode.wire import client as wire
from tests.raftctl.conftest import Cli
from tests.raftctl.scripted import DAMAGE, REASON, SEGMENT, damage_n3, record, start
from tests.support.fake_node import FakeCluster

DAY = 86400.0


def findings(cli: Cli) -> list[dict[str, Any]]:
    """Return the doctor's findings about damage."""
    return [found for found in cli("doctor -o json").json["findings"] if "damaged" in found["text"]]


def incidents(cli: Cli, options: str = "") -> list[dict[str, Any]]:
    return [found for found in cli(f"events explain -o jsonl {options}").lines if found["code"] == "storage.damaged"]


def test_a_cluster_with_a_damaged_file_is_degraded(cluster: FakeCluster, cli: Cli) -> None:
    """The member still counts as up. The advice for a failed start is not shown, because the node heals itself."""
    damage_n3(cluster)
    status = cli("status -o json").json
    assert (status["health"], status["voters_up"]) == ("degraded", 3)
    assert [member["damaged_files"] for member in status["members"]] == [{}, {}, {SEGMENT: REASON}]
    shown = cli("status")
    assert "damaged" in shown.out.splitlines()[-1].split()
    assert SEGMENT in shown.err
    assert "remove" not in shown.err
    assert shown.advice == ["doctor"]
    assert cli("cluster health").code == 3
    assert [cli(f"{command} --check").code for command in ("cluster health", "doctor")] == [2, 2]


@pytest.mark.parametrize(("in_status", "in_events"), [(True, True), (True, False), (False, True)])
def test_damage_is_critical_until_it_is_healed(
    cluster: FakeCluster, cli: Cli, in_status: bool, in_events: bool
) -> None:
    """The event may be too old to be kept, or newer than the status."""
    if in_status:
        damage_n3(cluster)
    if in_events:
        record(cluster, 3, "storage.damaged", 5.0, file=SEGMENT, kind="log", reason=REASON)
    (found,) = findings(cli)
    assert (found["severity"], found["code"], found["subject"]) == ("critical", "storage.damaged", "n3")
    assert "do not restart" in found["text"]
    assert found["evidence"][0] == f"{SEGMENT} is damaged at byte 80 (log index 3): wrong checksum"
    assert found["next"].startswith("raftctl wait --health healthy")


@pytest.mark.parametrize(("ago", "severities"), [(60.0, ["warning"]), (2 * DAY, ["note"]), (40 * DAY, [])])
@pytest.mark.parametrize("end", ["storage.healed", "node.started"])
def test_healed_damage_is_still_reported(
    cluster: FakeCluster, cli: Cli, end: str, ago: float, severities: list[str]
) -> None:
    """A node may crash after the healing and before its event."""
    record(cluster, 3, "storage.damaged", ago + 2, file=SEGMENT, kind="log", reason=REASON)
    record(
        cluster, 3, end, ago, **({"file": SEGMENT, "kind": "log"} if end == "storage.healed" else {"after": "crash"})
    )
    assert [(f["code"], f["severity"]) for f in findings(cli)] == [("storage.healed", s) for s in severities]
    assert cli("status -o json").json["health"] == "healthy"
    (incident,) = incidents(cli)
    assert (incident["node"], incident["over"]) == ("n3", True)
    assert [event["type"] for event in incident["events"]] == ["storage.damaged", end]


def test_only_the_healing_of_the_same_file_ends_an_incident(cluster: FakeCluster, cli: Cli) -> None:
    """An incident that lasts is shown for every later period, and for the node alone."""
    start(cluster, 9000.0)
    record(cluster, 3, "storage.damaged", 7200.0, file=SEGMENT, kind="log", reason=REASON)
    record(cluster, 3, "snapshot.taken", 7100.0, index=9)
    record(cluster, 3, "storage.healed", 7100.0, file="/d/wal/segment-000000000002.wal", kind="log")
    record(cluster, 2, "storage.healed", 7000.0, file=SEGMENT, kind="log")
    for options in ("--since 1m", "--node n3"):
        (incident,) = incidents(cli, options)
        assert not incident["over"]
        assert "do not restart n3" in incident["text"]


def test_a_node_that_does_not_heal_its_log_is_to_be_replaced(cluster: FakeCluster, cli: Cli) -> None:
    """A node of 0.2.0 records only the reason, and has nothing in its status."""
    record(cluster, 3, "storage.damaged", 2 * DAY, reason=str(DAMAGE))
    record(cluster, 3, "snapshot.taken", 60.0, index=9)
    (found,) = findings(cli)
    assert found["severity"] == "critical"
    assert any("REPLACE A NODE" in line for line in found["evidence"])
    assert found["next"].startswith("raftctl log verify --data-dir")
    assert [incident["over"] for incident in incidents(cli)] == [False]


@pytest.mark.parametrize("state", ["healing", "healed", "too old to heal"])
def test_replacing_a_member_needs_a_quorum_of_the_others(cluster: FakeCluster, cli: Cli, state: str) -> None:
    fields = {} if state == "too old to heal" else {"file": SEGMENT, "kind": "log"}
    record(cluster, 3, "storage.damaged", 9.0, reason=str(DAMAGE), **fields)
    if state == "healed":
        record(cluster, 3, "storage.healed", 5.0, **fields)
    (found,) = findings(cli)
    (advice,) = (line for line in found["evidence"] if "REPLACE A NODE" in line)
    assert "only if the other members have a quorum" in advice


@pytest.mark.parametrize("is_embedded", [False, True])
@pytest.mark.parametrize("file", [SEGMENT, "/d/identity.json"])
def test_replacing_the_node_of_a_directory_needs_a_quorum_of_the_others(file: str, is_embedded: bool) -> None:
    """`doctor --data-dir` and `log verify` give this advice for a running node."""
    assert "only if the other members have a quorum" in advise_healing("/d", [file], is_embedded=is_embedded).otherwise


def test_a_node_that_does_not_heal_its_log_replaces_a_damaged_snapshot(cluster: FakeCluster, cli: Cli) -> None:
    """A node of 0.2.0 records no storage.healed for that."""
    record(
        cluster, 3, "storage.damaged", 70.0, reason=str(SnapshotDamaged("/d/snapshot-1-1.snap", 8, "wrong checksum"))
    )
    (found,) = findings(cli)
    assert (found["severity"], found["next"]) == ("warning", "raftctl snapshot trigger --node n3")
    record(cluster, 3, "snapshot.taken", 60.0, index=9)
    assert [found["code"] for found in findings(cli)] == ["storage.healed"]


def test_a_cluster_is_degraded_while_a_node_cannot_take_snapshots(cluster: FakeCluster, cli: Cli) -> None:
    failing = wire.StatusResult(0, replace(cluster.status(3), snapshot_failure="x is no int"))
    cluster.interfere = lambda node, request: failing if node == 3 and isinstance(request, wire.GetStatus) else None
    status = cli("status -o json").json
    assert (status["health"], status["voters_up"]) == ("degraded", 3)
    assert [member["snapshot_failure"] for member in status["members"]] == [None, None, "x is no int"]
    assert cli("status").advice == ["snapshot trigger --node n3"]
    assert [cli(line).code for line in ("cluster health", "cluster health --check", "doctor --check")] == [3, 1, 1]
    assert [found["code"] for found in cli("doctor -o json").json["findings"]].count("snapshot.failed") == 1
    samples = cli("metrics -o json").json["samples"]
    assert [each["value"] for each in samples if each["name"] == "raftnode_snapshot_failed"] == [0, 0, 1]
