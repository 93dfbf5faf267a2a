"""Sets up scripted nodes: their status, log, events, snapshots and failures."""

import time
import zlib
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import Any

import msgspec

from raftnode.config.values import rfc3339
from raftnode.storage.segment import WalDamaged, damage_summary
from raftnode.wire import client as wire
from raftnode.wire.client import EventRecord, MemberStatus
from tests.support.fake_node import HANG_UP, FakeCluster, Reply, make_status

SEGMENT = "/d/wal/segment-000000000001.wal"


DAMAGE = WalDamaged(SEGMENT, 80, 3, "wrong checksum")
REASON = damage_summary(DAMAGE)


def report(
    cluster: FakeCluster, about: Mapping[int, dict] | None = None, *, by: Collection[int] = (), **fields: Any
) -> None:
    """Change the statuses of the nodes `by`, or of all: these `fields`, and those of the members `about`.

    What the cluster was told to answer before remains.
    """
    before, about = cluster.interfere, about or {}

    def interfere(node: int, request: Any) -> Reply | None:
        reply = before(node, request)
        if not isinstance(request, wire.GetStatus) or (by and node not in by):
            return reply
        status = cluster.status(node) if reply is None else reply.status
        members = [msgspec.structs.replace(member, **about.get(member.id, {})) for member in status.members]
        return wire.StatusResult(0, msgspec.structs.replace(status, **{"members": members} | fields))

    cluster.interfere = interfere


def damage_n3(cluster: FakeCluster) -> None:
    """Let the status of n3 have a damaged segment."""
    report(cluster, by=[3], damaged_files={SEGMENT: REASON})


def fill(cluster: FakeCluster, count: int) -> None:
    """Put entries into the log."""
    for number in range(1, count + 1):
        cluster.append(b"data", f"put [bold]key{number}[/bold]")


def event(node: int, number: int, kind: str = "leader.changed", to: str = "[n1]") -> wire.EventRecord:
    """Return an event of a node, at second `number`."""
    return wire.EventRecord(
        f"{node}:{number}", f"2026-11-23T03:10:0{number}.000Z", f"n{node}", kind, 7, {"from": None, "to": to}
    )


def record(cluster: FakeCluster, node: int, type_: str, ago: float, **data: Any) -> EventRecord:
    """Let a scripted node have recorded an event `ago` seconds before now."""
    event = EventRecord(f"{node}:{100 + len(cluster.events)}", rfc3339(time.time() - ago), f"n{node}", type_, 7, data)
    cluster.events.append(event)
    return event


def start(cluster: FakeCluster, ago: float) -> None:
    """Record the first start of all nodes, and the election of n1."""
    for node in (1, 2, 3):
        record(cluster, node, "node.started", ago, after="first")
        record(cluster, node, "leader.changed", ago - 1, **{"from": None, "to": "n1"})
    record(cluster, 1, "leader.ready", ago - 1)


def fall_silent(cluster: FakeCluster, when: Callable[[Any], bool]) -> None:
    """Have every node hang up, from the first request on for which `when` holds."""

    def interfere(_node: int, request: Any) -> Reply | None:
        if not when(request):
            return None
        cluster.interfere = lambda _node, _request: HANG_UP
        return HANG_UP

    cluster.interfere = interfere


MEMBERS = [
    MemberStatus(1, "n1", "10.0.0.1:1", "voter"),
    MemberStatus(2, "n2", "10.0.0.2:1", "voter", 10484, 10486, "replicate", 100, False),
    MemberStatus(3, "n3", "10.0.0.3:1", "voter", 9120, 9121, "probe", 242_000, False),
]


LEADER = make_status(
    1,
    MEMBERS,
    role="leader",
    term=12,
    leader_id=1,
    leader_address="10.0.0.1:1",
    commit_index=10485,
    applied_index=10485,
    last_log_index=10485,
)


FOLLOWER = make_status(2, MEMBERS, term=12, leader_id=1, commit_index=10485, applied_index=10484)


class SnapshotNode:
    """Serves one snapshot file, a piece of 100 bytes at a time; `spoil` may change an answer."""

    def __init__(self, path: Path) -> None:
        self.data = path.read_bytes()
        self.info = wire.SnapshotInfo(60, 2, len(self.data), "2026-11-23T03:10:12.677Z", path.name, [1])
        self.offsets: list[int] = []
        self.spoil: Callable[[wire.SnapshotPiece], Reply] = lambda piece: piece

    def __call__(self, _node: int, request: Any) -> Reply | None:
        match request:
            case wire.TriggerSnapshot():
                return wire.SnapshotTaken(0, True, self.info)
            case wire.ReadSnapshot():
                self.offsets.append(request.offset)
                data = self.data[request.offset : request.offset + 100]
                return self.spoil(wire.SnapshotPiece(0, self.info, request.offset, data, zlib.crc32(data)))
        return None
