"""Small models of a large node: commands wait for its snapshot or digest while that work advances."""

import zlib
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftctl.cluster.patience import Patience
from raftctl.cluster.tasks import AwaitedTask
from raftnode.client.deadline import Deadline
from raftnode.wire import client as wire
from raftnode.wire.client import Task
from tests.raftctl.data_dirs import log_entries, make_snapshot
from tests.support.fake_node import Later

INDEX = 60
STEP_S = 10
STEPS = 24
"""The work takes four times as long as the longest default limit."""


class SlowLeader:
    """The leader answers a `slow` request after STEPS statuses, each of which costs the command STEP_S."""

    def __init__(self, cluster, path):
        self.slow = wire.TriggerSnapshot
        self.progress = lambda step: {"tasks": (Task("snapshot", INDEX, step),)}
        self.deadlines = []
        self._step = None
        self._cluster = cluster
        self._file = Path(make_snapshot(path, log_entries(INDEX)).path).read_bytes()
        cluster.term = 2
        cluster.log = [wire.LogEntryView(entry, "") for entry in log_entries(INDEX)]
        cluster.interfere = self._answer

    def _answer(self, node, request):
        if node == 1 and isinstance(request, self.slow):
            self._step = 0
            return Later(lambda: self._result(request) if self._step >= STEPS else None)
        if node == 1 and isinstance(request, wire.GetStatus) and self._step in range(STEPS):
            self.deadlines[-1].at -= STEP_S
            if not self.deadlines[-1].passed:
                self._step += 1
                return wire.StatusResult(0, replace(self._cluster.status(1), **self.progress(self._step)))
        return self._result(request)

    def _result(self, request):
        info = wire.SnapshotInfo(INDEX, 2, len(self._file), "2026-11-23T03:10:12.677Z", "60.snap", [1])
        match request:
            case wire.TriggerSnapshot():
                return wire.SnapshotTaken(0, True, info)
            case wire.ReadSnapshot():
                data = self._file[request.offset :]
                return wire.SnapshotPiece(0, info, request.offset, data, zlib.crc32(data))
            case wire.GetLogDigest():
                return wire.LogDigest(0, b"same", can_continue=True)
            case wire.GetKeysDigest():
                return wire.KeysDigest(0, 1, b"same")
        return None


@pytest.fixture
def leader(cluster, tmp_path, monkeypatch):
    leader, create = SlowLeader(cluster, tmp_path / "store"), Patience.__init__

    def record(self, idle_s, *, is_fixed):
        create(self, idle_s, is_fixed=is_fixed)
        leader.deadlines.append(self)

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(Patience, "__init__", record)
    monkeypatch.setattr("raftctl.cluster.tasks.PROBES_PER_TIMEOUT", 1000)
    return leader


@pytest.mark.long
@pytest.mark.parametrize(
    ("command", "late"), [("save b.snap --from n1", 4), ("trigger", 7), ("trigger --node n1", 7), ("trigger --all", 7)]
)
@pytest.mark.parametrize("option", ["", "--timeout 60s"])
def test_a_snapshot_that_advances_is_awaited_unless_a_timeout_is_given(leader, cli, command, late, option):
    assert cli(f"snapshot {command} {option}").code == (late if option else 0)


@pytest.mark.long
@pytest.mark.parametrize(
    ("progress", "source"),
    [
        (lambda step: {"tasks": (Task("snapshot", INDEX, step % 13),), "snapshot_index": step // 13}, "n1"),
        (lambda step: {"tasks": (Task("snapshot", INDEX, step % 3),), "snapshot_index": step // 3}, "n2"),
        (lambda step: {"tasks": (Task("snapshot", INDEX + step // 3, step % 3),)}, "n2"),
        (lambda step: {"tasks": (Task("snapshot", INDEX, 1), Task("keys-digest", INDEX, step))}, "n2"),
        (lambda step: {}, "n2"),
    ],
    ids=["after an earlier snapshot", "endless other snapshots", "starts over", "other work", "0.8.0"],
)
def test_a_backup_stays_with_a_member_only_while_its_snapshot_advances(leader, cli, progress, source):
    leader.progress = progress
    got = cli("snapshot save b.snap -o json")
    assert (got.code, got.json["node"]) == (0, source)


@pytest.mark.long
@pytest.mark.parametrize(("part", "slow"), [("keys", wire.GetKeysDigest), ("log", wire.GetLogDigest)])
@pytest.mark.parametrize(
    ("index", "option", "is_awaited"), [(INDEX, "", True), (INDEX, "--timeout 30s", False), (INDEX - 1, "", False)]
)
def test_verify_waits_while_its_own_digest_advances(leader, cli, part, slow, index, option, is_awaited):
    """Otherwise it reads all the data, and calculates the digest itself."""
    leader.slow = slow
    leader.progress = lambda step: {"tasks": (Task(f"{part}-digest", index, step),)}
    got = cli(f"cluster verify -o json {option}")
    assert (got.json[part]["sha256"] == b"same".hex()) == is_awaited


def test_the_progress_of_each_member_is_shown(cluster):
    shown = []
    task = AwaitedTask(wire.TriggerSnapshot(0), Deadline(1), shown.append)
    for node in (2, 1):
        task.on_status(replace(cluster.status(node), tasks=(Task("snapshot", INDEX, 100 * node),)))
    assert shown[-1] == "taking a snapshot (n1 at 100 B, n2 at 200 B)"
