"""Builds what the doctor examines: the facts of a healthy cluster, and a case for each finding."""

import functools
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftctl.cluster.fetch import NodeReport
from raftctl.cluster.health import build_view
from raftctl.diagnosis.findings import Facts, Finding
from raftctl.events.fields import seconds_of
from raftnode import __version__
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.config.values import rfc3339
from raftnode.wire import client as wire
from raftnode.wire.client import ErrorCode, Failed
from raftnode.wire.details import Durations, NodeDetails
from raftnode.wire.limits import LimitRefusals
from tests.raftctl.scenarios import quiet_cluster, timeline, took_turns
from tests.support.fake_node import CLUSTER_ID, make_status

NOW = 1_800_000_000.0
NAMES = ("n1", "n2", "n3")
SETTINGS = {"raft.election_timeout_min": '"1s"', "raft.priority": "1", "log.level": '"info"'}


def event(type_: str, ago: float, node: str = "n1", term: int = 1, **data: Any) -> wire.EventRecord:
    """Return an event that happened `ago` seconds before NOW."""
    return wire.EventRecord(f"{node[1:]}:1", rfc3339(NOW - ago), node, type_, term, data)


def describe(name: str, **fields: Any) -> NodeDetails:
    """Return what a healthy node on a machine of its own says."""
    details = NodeDetails(
        clock_ms=1,
        host=f"host-{name}",
        machine=f"machine-{name}",
        process=4711,
        data_dir="/var/lib/raftnode",
        disk_free_bytes=50 << 30,
        disk_bytes=100 << 30,
        settings_file="/var/lib/raftnode/node.toml",
        settings=SETTINGS,
        peer_data_dirs=dict.fromkeys((1, 2, 3), "/var/lib/raftnode"),
        refusals={"connections": LimitRefusals()},
    )
    return msgspec.structs.replace(details, **fields)


def make_view(voters: int = 3, learner: bool = False, **fields: Any) -> Any:
    """Return the view of a healthy cluster; `fields` replace those of n2's status."""
    members = [
        wire.MemberStatus(
            i, f"n{i}", f"10.0.0.{i}:1", "voter", 9, 10, "replicate", 50, False, None if i == 1 else wire.MemberState.UP
        )
        for i in range(1, voters + 1)
    ]
    if learner:
        members.append(
            wire.MemberStatus(9, "n9", "10.0.0.9:1", "learner", 9, 10, "replicate", 50, True, wire.MemberState.UP)
        )
    tls = wire.TlsStatus("required", "2099-01-01T00:00:00.000Z")
    statuses = [
        make_status(
            m.id,
            members,
            role="leader" if m.id == 1 else "follower",
            leader_id=1,
            commit_index=9,
            applied_index=9,
            last_log_index=9,
            tls=tls,
        )
        for m in members
    ]
    statuses[-1] = msgspec.structs.replace(statuses[-1], **fields)
    return build_view(statuses)


def healthy() -> Facts:
    return Facts(
        now=NOW,
        view=make_view(),
        nodes={name: NodeReport(describe(name)) for name in NAMES},
        events=[event("snapshot.saved", 3600.0)],
        machine="the operator's",
    )


def with_n2(**fields: Any) -> Facts:
    """Return healthy facts, except for what n2 says of itself."""
    facts = healthy()
    return replace(facts, nodes={**facts.nodes, "n2": NodeReport(describe("n2", **fields))})


def slow() -> Durations:
    durations = Durations.none()
    for _ in range(30):
        durations.add(0.2)
    return durations


@functools.cache
def flapping() -> Facts:
    """Return healthy facts, except that leaders took turns. They are only to be read."""
    cluster, leader = quiet_cluster()
    took_turns(cluster, leader)
    events = timeline(cluster)
    now = seconds_of(events[-1])
    backup = msgspec.structs.replace(healthy().events[0], ts=rfc3339(now))
    return replace(healthy(), now=now, events=[*events, backup])


def file(*nodes: tuple[int, str, str], cluster_id: str = CLUSTER_ID) -> ClusterFile:
    made = tuple(ClusterNode(number, name, address, None) for number, name, address in nodes)
    return ClusterFile(Path("a cluster.toml"), "demo", cluster_id, cluster_id, made)


MEMBERS = [(i, f"n{i}", f"10.0.0.{i}:1") for i in (1, 2, 3)]
CASES: dict[str, tuple[Callable[[], Facts], str, str]] = {
    "clock.wrong": (
        lambda: replace(healthy(), nodes={**healthy().nodes, "n2": NodeReport(describe("n2"), -7200.0)}),
        "the clock of n2 is 2h0m behind",
        "timedatectl set-ntp true",
    ),
    "clock.wrong here": (
        lambda: replace(healthy(), nodes={name: NodeReport(describe(name), 3600.0) for name in NAMES}),
        "the clock of this machine is 1h0m behind, compared with the nodes",
        "timedatectl set-ntp true",
    ),
    "settings.differ": (
        lambda: with_n2(settings={**SETTINGS, "raft.election_timeout_min": '"2s"', "raft.priority": "7"}),
        'n2 has settings that differ from the other nodes: raft.election_timeout_min = "2s" instead of "1s"',
        '"${EDITOR:-vi}" /var/lib/raftnode/node.toml',
    ),
    "settings.long-time": (
        lambda: with_n2(settings={**SETTINGS, "limits.request_timeout": '"5000s"'}),
        'n2 has unusually long time settings: limits.request_timeout = "5000s"',
        '"${EDITOR:-vi}" /var/lib/raftnode/node.toml',
    ),
    "machine.inexact": (
        lambda: with_n2(machine_warnings=["the field a is not kept exactly"]),
        "the field a",
        "man raftnode-embedded",
    ),
    "settings.waiting": (
        lambda: with_n2(waiting_settings={"log.level": '"debug"'}),
        'n2 is running with settings that differ from its file: log.level = "info" instead of "debug"',
        "kill -HUP 4711",
    ),
    "settings.refused": (
        lambda: with_n2(settings_problem="node.toml: no"),
        "n2 would not start again",
        "raftnode config check --config /var/lib/raftnode/node.toml",
    ),
    "disk.nearly-full": (lambda: with_n2(disk_free_bytes=1 << 30), "1.0 GiB of 100.0 GiB left", "du -axh "),
    "disk.slow": (lambda: with_n2(sync=slow()), "half of its fsyncs take more than", "grep -s ^write_bytes "),
    "link.slow": (lambda: with_n2(round_trip_us={3: 150_000}), "from n2 to n3 takes 150 ms", '"${EDITOR'),
    "version.mixed": (
        lambda: replace(healthy(), view=make_view(version="0.14.0")),
        f"the nodes run 2 versions: 0.14.0 on n3; {__version__} on n1, n2",
        "raftctl status -o wide",
    ),
    "tls.plain": (
        lambda: replace(healthy(), view=make_view(tls=wire.TlsStatus("off"))),
        "n3 admits clients without TLS",
        "raftctl tls status",
    ),
    "tls.inherited": (
        lambda: replace(healthy(), view=make_view(tls=wire.TlsStatus("off", inherited=True))),
        "n3: anyone who can reach the port can read and change all data, as with version 0.1.0",
        "man raft-operations",
    ),
    "tls.access-differs": (
        lambda: replace(healthy(), view=make_view(tls=wire.TlsStatus("required", access="ab"))),
        "n1, n2 have no access.toml, but other nodes have one: revoked clients may still be accepted there",
        "raftctl tls node n1 n2",
    ),
    "certificate.ended": (
        lambda: replace(healthy(), view=make_view(tls=wire.TlsStatus("required", "2020-01-01T00:00:00.000Z"))),
        "n3's certificate expired on 2020-01-01",
        "raftctl tls renew n3",
    ),
    "client.certificate-ends": (
        lambda: replace(
            healthy(),
            view=make_view(
                tls=wire.TlsStatus(
                    "required", "2099-01-01T00:00:00.000Z", ending_certificates={"backup": "2098-01-01T00:00:00.000Z"}
                )
            ),
        ),
        "the certificate of client backup expires on 2098-01-01",
        "raftctl tls renew backup",
    ),
    "cluster-file.differs": (
        lambda: replace(healthy(), cluster_file=file(*MEMBERS[:2], (4, "n4", "10.0.0.4:1"))),
        "the steps to match the file: join n4, promote n4, ",
        "raftctl cluster plan -f 'a cluster.toml'",
    ),
    "cluster-file.foreign": (
        lambda: replace(healthy(), cluster_file=file(*MEMBERS, cluster_id="other")),
        "describes cluster other",
        "raftctl config explain",
    ),
    "voters.few": (lambda: replace(healthy(), view=make_view(2)), "2 voters tolerate no failure", "man "),
    "voters.even": (
        lambda: replace(healthy(), view=make_view(4)),
        "4 voters tolerate as many failures as 3",
        "raftctl member demote n4 --dry-run",
    ),
    "voters.one-machine": (
        lambda: with_n2(machine="machine-n1"),
        "n1, n2 are on the same machine (with the host names host-n1, host-n2)",
        "man raft-operations",
    ),
    "learner.ready": (
        lambda: replace(healthy(), view=make_view(4, learner=True)),
        "n9 has caught up",
        "raftctl member promote n9",
    ),
    "member.drained": (
        lambda: replace(
            healthy(),
            view=make_view()._replace(members=tuple(m._replace(drained=m.id == 3) for m in make_view().members)),
        ),
        "n3 is drained",
        "raftctl member undrain n3",
    ),
    "snapshot.failed": (
        lambda: replace(healthy(), events=[*healthy().events, event("snapshot.failed", 5.0, reason="x is no int")]),
        "n1 could not save its latest snapshot, so it cannot compact its log: x is no int",
        "raftctl snapshot trigger --node n1",
    ),
    "backup.none": (
        lambda: replace(healthy(), events=[]),
        "no reachable node has recorded a backup",
        "raftctl snapshot save backup.snap",
    ),
    "backup.old": (
        lambda: replace(healthy(), events=[event("snapshot.saved", 8 * 86400.0)]),
        "the last recorded backup is older than 7d0h",
        "raftctl snapshot save backup.snap",
    ),
    "node.crashing": (
        lambda: replace(
            healthy(),
            events=[*healthy().events, *(event("node.started", ago, "n2", after="crash") for ago in (40, 30, 20, 10))],
        ),
        "n2 has crashed 4 times in the last hour",
        "raftctl events explain --since 1h",
    ),
    "leader.flapping": (
        flapping,
        "4 unplanned elections in the last hour",
        "raftctl events explain --since 1h",
    ),
    "node.refused": (
        lambda: replace(
            healthy(),
            events=[*healthy().events, event("node.refused", 9.0, peer="7", address="10.0.0.7", reason="gone")],
        ),
        "n1 refused 7 at 10.0.0.7: gone",
        "raftctl events list",
    ),
    "node.removed": (
        lambda: replace(
            healthy(),
            events=[*healthy().events, event("node.refused", 9.0, peer="7", reason="node 7 was removed")],
            removed={"10.0.0.7:1": (make_status(7, []), NodeReport(describe("n7")))},
        ),
        "n7 is still running at 10.0.0.7:1, although it was removed from the cluster",
        "systemctl stop raftnode",
    ),
    "identity.twice": (
        lambda: replace(healthy(), twins={"n2": ["10.0.0.2:1", "10.0.0.7:1"]}),
        "2 processes run as n2",
        "raftctl status -e 10.0.0.7:1",
    ),
    "node.unchecked": (
        lambda: replace(healthy(), undescribed={"n2": "you lack a right"}, denial=Failed(0, ErrorCode.DENIED, "")),
        "were not checked: you lack a right",
        "raftctl whoami",
    ),
}


def fsyncs(*milliseconds: int) -> Durations:
    """Return the count of fsyncs that took so long."""
    found = Durations.none()
    for each in milliseconds:
        found.add(each / 1000)
    return found


def find(monkeypatch: pytest.MonkeyPatch, findings: Sequence[Finding]) -> None:
    """Let the doctor have these findings."""
    monkeypatch.setattr("raftctl.commands.doctor.diagnose", lambda _: list(findings))
