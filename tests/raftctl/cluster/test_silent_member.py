"""One member hangs: what raftctl says and does about the others does not depend on it."""

import os
import socket
import time
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest
from msgspec import structs

from raftctl.snapshots import nodes
from raftnode.client import Client
from raftnode.client.dispatch.discovery import SILENT_S
from raftnode.wire.client import (
    STATUS_PROBE_S,
    ErrorCode,
    EventsResult,
    Failed,
    GetDetails,
    GetEvents,
    GetLog,
    GetStatus,
    ListSnapshots,
    MemberStatus,
    ReadSnapshot,
    SnapshotInfo,
    SnapshotsResult,
    SnapshotTaken,
    StatusResult,
    TriggerSnapshot,
)
from tests.raftctl.conftest import Cli
from tests.raftctl.data_dirs import log_entries, make_snapshot
from tests.raftctl.scripted import SnapshotNode, event
from tests.support.fake_node import HANG_UP, SILENCE, FakeCluster, Later, Reply

SNAPSHOT = SnapshotInfo(9, 7, 100, "2026-11-23T03:10:12.677Z", "snapshot-9-7.snap", [1, 2, 3])


@pytest.fixture
def hanging(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeCluster]:
    """The kernel still accepts connections to n4, which says nothing, and the leader, n1, waits for it."""

    def wait_for_it(node: int, request: Any) -> Reply | None:
        if isinstance(request, TriggerSnapshot):
            return SnapshotTaken(0, True, SNAPSHOT)
        if node != cluster.leader or not isinstance(request, GetStatus) or not request.probe:
            return None
        until = time.monotonic() + STATUS_PROBE_S
        return Later(lambda: StatusResult(0, cluster.status(node)) if time.monotonic() >= until else None)

    with socket.create_server(("127.0.0.1", 0)) as mute:
        address = f"127.0.0.1:{mute.getsockname()[1]}"
        cluster.members = [*cluster.members, MemberStatus(4, "n4", address, "voter")]
        cluster.events = [event(1, 1), event(2, 2)]
        cluster.snapshots = {1: [SNAPSHOT], 2: [SNAPSHOT]}
        cluster.interfere = wait_for_it
        monkeypatch.setenv("RAFTCTL_ENDPOINTS", f"{cluster.endpoints},{address}")
        yield cluster


@pytest.mark.long
@pytest.mark.parametrize("timeout", ["400ms", "1s", "2s"])
def test_the_leader_is_healthy_whatever_the_timeout(hanging: FakeCluster, cli: Cli, timeout: str) -> None:
    """It waits for n4 before it proves who is up. With less time than that, it is asked for what it knows."""
    began = time.monotonic()
    got = cli(f"status -o json --timeout {timeout}").json
    assert time.monotonic() - began < STATUS_PROBE_S + 0.5
    assert got["leader"]["name"] == "n1"
    assert [m["state"] for m in got["members"][:3]] == ["healthy"] * 3


@pytest.mark.long
@pytest.mark.parametrize(
    ("command", "shown"),
    [
        ("events list -o name", ["1:1,2:1,3:0", "1:1,2:2,3:0"]),
        ("events tail -o name", ["1:1,2:1,3:0", "1:1,2:2,3:0"]),
        ("snapshot list -o name", ["n1:9", "n2:9"]),
        ("snapshot trigger -o name", ["n1:9"]),
        ("snapshot trigger --all -o name", ["n1:9", "n2:9", "n3:9"]),
        ("snapshot save --dry-run -o name", ["FILE"]),
    ],
)
@pytest.mark.parametrize("timeout", ["", " --timeout 600ms"])
def test_the_others_are_asked_for_everything(
    hanging: FakeCluster, cli: Cli, tmp_path: Path, command: str, shown: list[str], timeout: str
) -> None:
    """A backup is needed most while a member hangs. Events without the leader's explain nothing."""
    file = str(tmp_path / "x.snap")
    got = cli(command + timeout, *([file] if "save" in command else []))
    assert (got.code, got.out.splitlines()) == (0, [file if word == "FILE" else word for word in shown])
    assert "n1" not in got.err


@pytest.mark.parametrize("command", ["snapshot trigger", "snapshot save --dry-run x.snap"])
def test_a_snapshot_waits_for_the_next_leader(cluster: FakeCluster, cli: Cli, command: str) -> None:
    """When the leader hangs, the others elect one in a moment."""
    cluster.leader = 0

    def elect(node: int, request: Any) -> Reply | None:
        if cluster.count(GetStatus) > 3:
            cluster.leader = 2
        return SnapshotTaken(0, True, SNAPSHOT) if isinstance(request, TriggerSnapshot) else None

    cluster.interfere = elect
    got = cli(f"{command} -o json")
    assert got.code == 0, got.err
    assert '"node":"n2"' in got.out


PAST_HEAD = 200
"""The offset of the first piece after those with the head. Nothing is written until the head is whole."""


def lose_leader(cluster: FakeCluster, node: SnapshotNode, moment: type, reply: str, *, successor: int = 2) -> None:
    """Have n1 hang, or end, when it takes the snapshot or while it is copied."""
    lost: list[bool] = []

    def answer(member: int, request: Any) -> Reply | None:
        if member == 1 and isinstance(request, moment) and getattr(request, "offset", PAST_HEAD) == PAST_HEAD:
            lost.append(True)
            cluster.leader, cluster.term = successor, 8
        return reply if lost and member == 1 else node(member, request)

    cluster.interfere = answer


@pytest.fixture
def node(tmp_path: Path) -> SnapshotNode:
    """What every member that answers gives."""
    return SnapshotNode(Path(make_snapshot(tmp_path / "store", log_entries(60)).path))


@pytest.mark.long
@pytest.mark.parametrize("reply", [SILENCE, HANG_UP])
@pytest.mark.parametrize("moment", [TriggerSnapshot, ReadSnapshot])
def test_a_backup_outlives_the_leader_that_gives_it(
    cluster: FakeCluster, node: SnapshotNode, tmp_path: Path, cli: Cli, moment: type, reply: str
) -> None:
    """snapshot save: it begins again with the next leader, long before --timeout, and says so in a line."""
    lose_leader(cluster, node, moment, reply)
    began = time.monotonic()
    got = cli(f"snapshot save {tmp_path / 'b.snap'}")
    assert got.code == 0, got.err
    assert time.monotonic() - began < 2 * SILENT_S
    assert (tmp_path / "b.snap").read_bytes() == node.data
    assert "from n2" in got.out
    assert got.err.splitlines() == ["n1 does not answer: n2 provides the snapshot instead"]
    assert not list(tmp_path.glob("*.part"))


@pytest.mark.long
def test_a_member_that_is_up_to_date_gives_the_backup_if_nobody_leads(
    cluster: FakeCluster, node: SnapshotNode, tmp_path: Path, cli: Cli
) -> None:
    """snapshot save, also with --existing; snapshot trigger."""
    for command in (f"snapshot save {tmp_path}/a", f"snapshot save {tmp_path}/b --existing", "snapshot trigger"):
        cluster.leader = 1
        lose_leader(cluster, node, ReadSnapshot if "existing" in command else TriggerSnapshot, HANG_UP, successor=0)
        got = cli(f"{command} --timeout 1.5s")
        assert got.code == 0, got.err
        assert got.err.startswith("n1 ")
        assert " n2 " in got.err


def test_another_member_gives_the_backup_if_a_disk_is_full(
    cluster: FakeCluster, node: SnapshotNode, tmp_path: Path, cli: Cli
) -> None:
    """snapshot save: if every disk is full, that is the error."""
    full = {1}

    def answer(member: int, request: Any) -> Reply | None:
        if isinstance(request, TriggerSnapshot) and member in full:
            return Failed(0, ErrorCode.NO_SPACE, "the disk is full")
        return node(member, request)

    cluster.interfere = answer
    got = cli(f"snapshot save {tmp_path}/a")
    assert (got.code, got.err.startswith("the disk is full on n1: n2 ")) == (0, True)
    full |= {2, 3}
    got = cli(f"snapshot save {tmp_path}/b")
    assert (got.code, "E_NO_SPACE" in got.err) == (6, True)
    # With all disks full there may be no leader, and then nobody can read.
    assert "reads" not in got.err
    assert got.advice == ["doctor"]


@pytest.mark.long
def test_a_backup_fails_if_nobody_can_give_it(
    cluster: FakeCluster, node: SnapshotNode, tmp_path: Path, cli: Cli
) -> None:
    """snapshot save: exit 4, soon, and the next step. Also if the user wants it from the member that hangs."""
    lose_leader(cluster, node, TriggerSnapshot, SILENCE)
    got = cli(f"snapshot save {tmp_path}/a --from n1 --timeout 2s")
    assert (got.code, "n1 does not answer" in got.err) == (4, True)
    assert f"take it from another member: raftctl snapshot save --timeout 2s {tmp_path}/a" in got.err
    cluster.leader = 1
    hung: list[bool] = []

    def hang(member: int, request: Any) -> Reply | None:
        hung.extend([True] * isinstance(request, TriggerSnapshot))
        return SILENCE if hung else None

    cluster.interfere = hang
    began = time.monotonic()
    got = cli(f"snapshot save {tmp_path}/a --timeout 2s")
    assert (got.code, "no member can provide a snapshot" in got.err) == (4, True)
    assert "repeat the command, which is safe" in got.err
    assert time.monotonic() - began < SILENT_S + 2


@pytest.mark.long
def test_a_copy_into_a_pipe_does_not_begin_again(
    cluster: FakeCluster, node: SnapshotNode, cli: Cli, tmp_path: Path
) -> None:
    """snapshot save to a FIFO: what was written stays written."""
    os.mkfifo(tmp_path / "pipe")
    reader = os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK)
    lose_leader(cluster, node, ReadSnapshot, HANG_UP)
    got = cli(f"snapshot save {tmp_path / 'pipe'} --force --timeout 1s")
    written = os.read(reader, 1 << 20)
    os.close(reader)
    assert (got.code, written) == (4, node.data[:PAST_HEAD]), got.err
    assert "only part of it was written" in got.err


def test_a_member_may_be_silent_before_it_is_asked(
    cluster: FakeCluster, cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """snapshot save: near the end of its time, the watch of a member can be faster than the request."""
    monkeypatch.setattr(nodes, "watch", lambda _cluster, addresses, *_: nullcontext(set(addresses)))
    got = cli(f"snapshot save {tmp_path}/a --from n1 --timeout 200ms")
    assert (got.code, "n1 does not answer" in got.err) == (4, True), got.err


def test_no_word_follows_the_command_in_a_denial(
    cluster: FakeCluster, node: SnapshotNode, tmp_path: Path, cli: Cli
) -> None:
    """snapshot save: each node ends its denial with the command that makes another client."""
    command = "raftctl tls client shop-backup --role backup"
    denying = {1}

    def answer(member: int, request: Any) -> Reply | None:
        if member in denying and isinstance(request, TriggerSnapshot):
            return Failed(0, ErrorCode.DENIED, f"shop may not: use another client for that: {command}")
        return node(member, request)

    cluster.interfere = answer
    got = cli(f"snapshot save {tmp_path}/a")
    assert (got.code, got.err) == (0, "n1 does not allow this: n2 provides the snapshot instead\n")
    denying |= {2, 3}
    got = cli(f"snapshot save {tmp_path}/b")
    assert (got.code, got.err.count(command), got.err.count(f"{command}\n")) == (9, 1, 1), got.err


@pytest.mark.long
def test_a_member_that_is_slow_keeps_its_time(
    cluster: FakeCluster, node: SnapshotNode, tmp_path: Path, cli: Cli
) -> None:
    """snapshot save: it answers its status, so it is at work until --timeout is over. The error names every member."""
    ready = time.monotonic() + 1.5
    taken = SnapshotTaken(0, True, node.info)

    def answer(member: int, request: Any) -> Reply | None:
        if isinstance(request, TriggerSnapshot):
            return Later(lambda: taken if time.monotonic() >= ready else None)
        return node(member, request)

    cluster.interfere = answer
    assert "from n1" in cli(f"snapshot save {tmp_path}/a --timeout 2s").out
    ready += 60
    got = cli(f"snapshot save {tmp_path}/b --timeout 500ms")
    assert (got.code, "n1 has not finished within 0.5 s" in got.err) == (4, True)
    assert [f"{name} has not finished within 0.5 s\n" in got.err for name in ("n2", "n3")] == [True, True]
    got = cli(f"snapshot save {tmp_path}/b --from n2 --timeout 500ms")
    assert (got.code, any(command.startswith("snapshot save ") for command in got.advice)) == (4, True)


def slow_down(cluster: FakeCluster, node: SnapshotNode, moment: type, offset: int = 0) -> None:
    """Have n1 answer its status, but never this request."""

    def answer(member: int, request: Any) -> Reply | None:
        is_slow = member == 1 and isinstance(request, moment) and getattr(request, "offset", 0) == offset
        return SILENCE if is_slow else node(member, request)

    cluster.interfere = answer


@pytest.mark.long
@pytest.mark.parametrize(("moment", "offset"), [(TriggerSnapshot, 0), (ReadSnapshot, 0), (ReadSnapshot, PAST_HEAD)])
def test_a_backup_does_not_depend_on_a_slow_leader(
    cluster: FakeCluster, node: SnapshotNode, tmp_path: Path, cli: Cli, moment: type, offset: int
) -> None:
    """snapshot save: the leader is up, and makes no progress for the time of --timeout. Another member does."""
    slow_down(cluster, node, moment, offset)
    got = cli(f"snapshot save {tmp_path}/a --timeout 500ms")
    assert (got.code, "from n2" in got.out) == (0, True), got.err
    assert got.err.startswith("n1 has not finished within 0.5 s: n2 ")
    assert (tmp_path / "a").read_bytes() == node.data


@pytest.mark.long
def test_a_backup_into_a_pipe_does_not_depend_on_a_slow_leader(
    cluster: FakeCluster, node: SnapshotNode, tmp_path: Path, cli: Cli
) -> None:
    """snapshot save: as long as nothing is written. After that, the command says that a part was."""
    os.mkfifo(tmp_path / "pipe")
    reader = os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK)
    slow_down(cluster, node, ReadSnapshot)
    got = cli(f"snapshot save {tmp_path}/pipe --force --timeout 500ms")
    assert (got.code, os.read(reader, 1 << 20)) == (0, node.data), got.err
    slow_down(cluster, node, ReadSnapshot, PAST_HEAD)
    got = cli(f"snapshot save {tmp_path}/pipe --force --timeout 500ms")
    assert (got.code, os.read(reader, 1 << 20)) == (4, node.data[:PAST_HEAD]), got.err
    assert "only part of it was written" in got.err
    os.close(reader)


@pytest.mark.long
@pytest.mark.parametrize(
    ("command", "shown"),
    [
        ("log range 1 3 -o name", ["1", "2", "3"]),
        ("log tail -n 2 -o name", ["2", "3"]),
        ("log stats -o name", ["3"]),
        ("log export 1 3 --file FILE -o name", ["FILE"]),
    ],
)
def test_the_log_does_not_depend_on_a_slow_leader(
    cluster: FakeCluster, cli: Cli, tmp_path: Path, command: str, shown: list[str]
) -> None:
    """Its status comes at once, and its entries do not. The others have the same committed entries."""
    for number in range(3):
        cluster.append(b"x", f"entry {number}")
    cluster.interfere = lambda node, request: SILENCE if node == 1 and isinstance(request, GetLog) else None
    command = command.replace("FILE", str(tmp_path / "log"))
    assert cli(f"{command} --timeout 200ms --node n1").code == 4
    got = cli(f"{command} --timeout 1s")
    assert (got.code, got.out.replace(str(tmp_path / "log"), "FILE").splitlines()) == (0, shown), got.err


def test_a_log_names_the_member_that_gave_it(cluster: FakeCluster, cli: Cli) -> None:
    """log stats: not the leader, if that was too slow."""
    cluster.append(b"x", "entry")
    assert cli("log stats -o json").json["node"] == "n1"
    cluster.interfere = lambda node, request: SILENCE if node == 1 and isinstance(request, GetLog) else None
    assert cli("log stats -o json --timeout 1s").json["node"] in ("n2", "n3")


@pytest.mark.long
def test_the_events_of_the_others_do_not_wait_for_a_slow_member(cluster: FakeCluster, cli: Cli) -> None:
    """events list: each member has six pages, and n2 needs 0.3 s for each of them."""

    def answer(node: int, request: Any) -> Reply | None:
        if not isinstance(request, GetEvents):
            return None
        number = min(int(request.cursor.partition(":")[2] or 0) + 1, 7)
        events = [event(node, number)] if number < 7 else []
        page = EventsResult(0, events, f"{node}:{min(number, 6)}")
        ready = time.monotonic() + 0.3
        return Later(lambda: page if time.monotonic() >= ready else None) if node == 2 else page

    cluster.interfere = answer
    got = cli("events list -o jsonl --timeout 1s")
    assert got.code == 0, got.err
    given = [record["node"] for record in got.lines]
    assert (given.count("n1"), given.count("n3")) == (6, 6)
    assert 0 < given.count("n2") < 6
    assert "n2 is slow: some of its events are missing; increase --timeout" in got.err


def test_a_bundle_has_the_data_of_the_others_if_a_member_is_slow(
    cluster: FakeCluster, cli: Cli, tmp_path: Path
) -> None:
    """bundle create: a member gets its share of the time, not all of it."""
    for number in range(9):
        cluster.append(b"x", f"entry {number}")

    def answer(node: int, request: Any) -> Reply | None:
        if node != 1 or isinstance(request, GetStatus):
            return None
        ready = time.monotonic() + 0.4
        given = cluster._answer(node, request)
        return Later(lambda: given if time.monotonic() >= ready else None)

    cluster.interfere = answer
    got = cli(f"bundle create {tmp_path}/a.zip --timeout 1s -o json")
    assert {missing["node"] for missing in got.json["missing"]} == {"n1"}, got.err


@pytest.mark.long
def test_a_slow_member_has_the_time_that_the_others_leave(cluster: FakeCluster, cli: Cli, tmp_path: Path) -> None:
    """bundle create: a third of the time would not be enough for it."""
    cluster.append(b"x", "entry")

    def answer(node: int, request: Any) -> Reply | None:
        ready = time.monotonic() + 0.15
        given = cluster._answer(node, request)
        return Later(lambda: given if time.monotonic() >= ready else None) if node == 1 else None

    cluster.interfere = answer
    got = cli(f"bundle create {tmp_path}/a.zip --timeout 2s -o json")
    assert (got.json["nodes"], got.json["missing"]) == (["n1", "n2", "n3"], []), got.err


@pytest.mark.long
def test_the_settings_of_another_member_are_shown_if_the_leader_is_slow(cluster: FakeCluster, cli: Cli) -> None:
    """config effective: it says whose they are. If the user named the leader, that is an error."""
    cluster.interfere = lambda node, request: SILENCE if node == 1 and isinstance(request, GetDetails) else None
    got = cli("config effective --timeout 500ms")
    assert (got.code, "n1 did not report its settings: these are the settings of n2" in got.err) == (0, True), got.err
    assert cli("config effective n1 --timeout 500ms").code == 4


def test_a_slow_leader_may_still_take_a_snapshot(cluster: FakeCluster, cli: Cli) -> None:
    """snapshot trigger: the outcome is unknown, and the error names another member to ask."""
    cluster.interfere = lambda node, request: SILENCE if node == 1 and isinstance(request, TriggerSnapshot) else None
    got = cli("snapshot trigger --timeout 500ms")
    assert (got.code, "have another member take one: raftctl snapshot trigger --node n2" in got.err) == (7, True)


@pytest.mark.long
def test_the_newest_existing_snapshot_is_saved(
    cluster: FakeCluster, node: SnapshotNode, tmp_path: Path, cli: Cli
) -> None:
    """snapshot save --existing: from the member that keeps it, also if another member has applied more or leads."""
    kept, applied = {1: 60, 2: 20, 3: 40}, {1: 60, 2: 62, 3: 61}

    def answer(member: int, request: Any) -> Reply | None:
        if isinstance(request, GetStatus):
            own = structs.replace(
                cluster.status(member), snapshot_index=kept[member], applied_index=applied[member], last_log_index=62
            )
            return StatusResult(0, own)
        if member == 1 and isinstance(request, ReadSnapshot | ListSnapshots):
            return Failed(0, ErrorCode.NOT_FOUND, "this node has no snapshot at all")
        return SnapshotsResult(0, [node.info]) if isinstance(request, ListSnapshots) else node(member, request)

    cluster.interfere = answer
    for leader in (0, 1, 2):
        cluster.leader = leader
        for number, dry_run in enumerate(("", "--dry-run")):
            got = cli(f"snapshot save {tmp_path}/{leader}{number} --existing --timeout 1s {dry_run} -o json")
            assert (got.code, got.json["node"]) == (0, "n3"), got.err


def test_a_client_gets_the_status_of_the_leader_in_a_short_time(hanging: FakeCluster) -> None:
    """`Client.status()` asks like raftctl."""
    with Client(hanging.endpoints, timeout=0.6) as client:
        assert [status.role for status in client.status()] == ["leader", "follower", "follower"]


def test_a_member_that_hangs_between_two_requests_is_left_out(cluster: FakeCluster, cli: Cli) -> None:
    """It has given its status, and then not its events."""
    cluster.events = [event(1, 1), event(2, 2)]
    cluster.interfere = lambda node, request: SILENCE if node == 2 and isinstance(request, GetEvents) else None
    got = cli("events list -o name --timeout 1s")
    assert (got.code, got.out) == (0, "1:1,3:0\n")
    address = cluster.endpoints.split(",")[1]
    assert f"n2 does not answer at {address}: some of its events are missing until it answers" in got.err


@pytest.mark.long
def test_the_snapshots_of_the_others_are_listed_if_a_member_stops_answering(cluster: FakeCluster, cli: Cli) -> None:
    """Also if it hangs up, or hangs, between two requests."""
    cluster.snapshots = {1: [SNAPSHOT], 2: [SNAPSHOT], 3: [SNAPSHOT]}
    cluster.interfere = lambda node, request: SILENCE if node == 2 and isinstance(request, ListSnapshots) else None
    got = cli("snapshot list -o name --timeout 1s")
    assert (got.code, got.out) == (0, "n1:9\nn3:9\n")
    assert "n2 does not answer: its snapshots are not listed" in got.err
    (warning,) = cli("snapshot list -o json --timeout 1s").json["warnings"]
    assert warning in got.err
    assert cli("snapshot list --node n2 --timeout 1s").code == 4


@pytest.mark.parametrize(
    "command", ["status", "kv get a", "events list", "snapshot list", "member list", "cluster health", "kv put a 1"]
)
def test_a_timeout_of_0_is_refused(cluster: FakeCluster, cli: Cli, command: str) -> None:
    """It said that no node answers, and none had been asked."""
    got = cli(f"{command} --timeout 0")
    assert got.code == 2
    assert got.err.splitlines()[:2] == [
        "error: --timeout cannot be 0  [E_USAGE, exit 2]",
        "  nodes need time to answer",
    ]
