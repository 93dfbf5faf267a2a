"""`events explain` shows every warning and error that a node records, and ordinary operation adds no line."""

from typing import Any

import pytest

from raftctl.events.grouping import find_incidents
from raftnode.config.event_types import EVENT_LEVELS
from tests.raftctl.conftest import Cli
from tests.raftctl.scenarios import quiet_cluster, restarted, timeline
from tests.raftctl.scripted import record, start
from tests.support.fake_node import FakeCluster
from tests.support.replicas import change, remove

WHY = "the node's own words"

FIELDS: dict[str, tuple[dict[str, Any], str]] = {
    "node.failed": ({"cause": "storage", "error": WHY}, WHY),
    "node.paused": ({"seconds": 4.2}, "4.2s"),
    "node.impaired": ({"leader": "n2", "reason": WHY}, WHY),
    "node.refused": ({"peer": "7", "code": "removed", "address": "10.0.0.7", "reason": WHY}, WHY),
    "node.removed": ({"reason": WHY, "advice": "stop this node"}, "stop this node"),
    "node.wiped": ({"reason": WHY, "advice": "stop this node"}, "stop this node"),
    "writes.resumed": ({"after_seconds": 4.2, "cause": "voters"}, "4.2s"),
    "member.impaired": ({"member": "n3", "state": "stuck", "reason": WHY}, WHY),
    "peer.refused": ({"peer": "n2", "message": "TimeoutNow", "reason": WHY}, WHY),
    "storage.slow": ({"fsync_seconds": 4.2}, "4.2s"),
    "storage.damaged": ({"file": "/d/wal/segment-000000000001.wal", "kind": "log", "reason": WHY}, WHY),
    "access.denied": ({"caller": "app", "host": "10.0.0.9", "request": "Write", "right": "write"}, "caller=app"),
    "tls.reload_failed": ({"reason": WHY, "mode": "required"}, WHY),
    "tls.expiring": ({"file": "node.crt", "serial": "1f", "until": "2027-01-01T00:00:00.000Z", "days": 3}, "node.crt"),
    "tls.expired_peer": ({"peer": "n2", "until": "2026-01-01T00:00:00.000Z"}, "peer=n2"),
    "tls.useless_revocation": ({"name": "n2", "reason": WHY}, WHY),
}
"""The fields of each type that has more than a reason, and what the sentence must show of them."""


@pytest.mark.parametrize("type_", [name for name, level in EVENT_LEVELS.items() if level != "info"] + ["disk.melting"])
def test_every_warning_and_error_is_shown(cluster: FakeCluster, cli: Cli, type_: str) -> None:
    """For the whole cluster and for one node. The last type is one of a later version."""
    fields, shown = FIELDS.get(type_, ({"reason": WHY}, WHY))
    start(cluster, 600.0)
    event = record(cluster, 1, type_, 60.0, **fields)
    for command in ("events explain -o json", "events explain --node n1 -o json"):
        incidents = cli(command).json["incidents"]
        (found,) = (i for i in incidents if event.cursor in [e["cursor"] for e in i["events"]])
        assert shown in found["text"], command


def test_routine_events_are_not_shown(cluster: FakeCluster, cli: Cli) -> None:
    record(cluster, 1, "storage.scrubbed", 60.0, files=3, bytes=1000, seconds=1.0, damaged=0)
    assert cli("events explain -o json").json["incidents"] == []


def test_repeats_share_a_line_for_each_caller(cluster: FakeCluster, cli: Cli) -> None:
    """What only the last event has is not said of all. After a long pause, a new line begins."""
    asked = [(900, "app", "Write"), (880, "backup", "Read"), (840, "app", "Read"), (780, "app", "Write")]
    for ago, caller, request in [*asked, (60, "app", "Read")]:
        record(cluster, 1, "access.denied", ago, caller=caller, request=request)
    assert [(found["code"], found["text"]) for found in cli("events explain -o jsonl").lines] == [
        ("access.denied", "n1 recorded access.denied, 3 times: caller=app; the last one: request=Write"),
        ("access.denied", "n1 recorded access.denied: caller=backup request=Read"),
        ("access.denied", "n1 recorded access.denied: caller=app request=Read"),
    ]


def test_a_rolling_restart_and_a_removal_add_no_line() -> None:
    """The warning of the removed node belongs to its removal."""
    cluster, _ = quiet_cluster()
    for node in (1, 2, 3):
        restarted(cluster, node)
        cluster.run_for(6.0)
    leader, client = cluster.leader(), cluster.client()
    removed = cluster.followers(leader)[0]
    client.ask(leader, change(client, remove(removed)))
    cluster.run_for(10.0)
    found = find_incidents(timeline(cluster))
    assert [incident.code for incident in found] == ["cluster.started", *["node.restarted"] * 3, "members.changed"]
    assert "node.removed" in [event.type for event in found[-1].events]
