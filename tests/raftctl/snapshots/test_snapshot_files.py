"""raftctl snapshot save, inspect, verify and restore: a copy is whole or is not there, and damage is always told."""

import hashlib
import io
import json
import os
import re
import signal
import subprocess
import sys
import threading
import time
import zlib
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from raftctl.launcher.processes import raftnode_command
from raftctl.local.cluster_files import load_cluster_file
from raftctl.offline.snapshot_contents import prefix_of
from raftctl.output.progress import progress_line, progress_text
from raftctl.recovery.dated_id import dated_id, index_of
from raftnode.core.errors import StorageError
from raftnode.core.types import FEATURE_LEVEL, LogEntry
from raftnode.machine.sessions.machine import encode_write
from raftnode.storage.data_dir import DataDir, read_identity
from raftnode.storage.snapshots import SnapshotStore
from raftnode.storage.wal import Wal
from raftnode.wire import client as wire
from raftnode.wire.kv import Put, encode
from tests.raftctl.conftest import Cli, Outcome
from tests.raftctl.data_dirs import OLD_CLUSTER, configuration, flip, log_entries, make_data_dir, make_snapshot, tree
from tests.raftctl.scripted import SnapshotNode, report
from tests.support.certificates import authority
from tests.support.fake_node import CLUSTER_ID, HANG_UP, FakeCluster, FakeNode, Reply, make_status
from tests.support.processes import free_ports


@pytest.fixture
def snapshot(tmp_path: Path) -> Path:
    """A snapshot file after entry 60."""
    return Path(make_snapshot(tmp_path / "store", log_entries(60)).path)


@pytest.fixture
def node(cluster: FakeCluster, snapshot: Path) -> SnapshotNode:
    """Every node of the scripted cluster serves the snapshot."""
    served = SnapshotNode(snapshot)
    cluster.interfere = served
    return served


def test_save_writes_the_file_and_says_what_it_is(
    cluster: FakeCluster, node: SnapshotNode, tmp_path: Path, cli: Cli
) -> None:
    """snapshot save: taken anew, copied in pieces, checked; index, term, size, sha256."""
    file = tmp_path / "b.snap"
    record = cli(f"snapshot save {file} -o json").json
    assert file.read_bytes() == node.data
    assert record == {
        "schema": "raftctl.snapshot.save/1",
        "changed": True,
        "file": str(file),
        "node": "n1",
        "index": 60,
        "term": 2,
        "size_bytes": len(node.data),
        "revocations": 0,
        "sha256": hashlib.sha256(node.data).hexdigest(),
        "created_at": node.info.created_at,
        "complete": True,
        "entries_missing": 0,
    }
    assert node.offsets == [*range(0, len(node.data), 100), len(node.data)], "the last one confirms that it is saved"
    assert cluster.count(wire.TriggerSnapshot) == 1
    assert not (tmp_path / "b.snap.part").exists()


def test_a_backup_is_complete_without_the_entries_that_were_not_committed(
    cluster: FakeCluster, node: SnapshotNode, tmp_path: Path, cli: Cli
) -> None:
    """snapshot save: the last entries are not committed yet."""
    cluster.term = 2
    cluster.log = [wire.LogEntryView(LogEntry(2, index, b""), "") for index in range(1, 61)]
    cluster.interfere = lambda member, request: (
        wire.StatusResult(0, msgspec.structs.replace(cluster.status(member), last_log_index=63))
        if isinstance(request, wire.GetStatus)
        else node(member, request)
    )
    got = cli(f"snapshot save {tmp_path / 'a'} --from n2 -o json")
    assert (got.json["complete"], got.json["entries_missing"], got.err) == (True, 0, "")


def test_save_takes_what_is_there_from_the_named_member(
    cluster: FakeCluster, node: SnapshotNode, tmp_path: Path, cli: Cli
) -> None:
    """snapshot save --existing --from: no new one is made; a member that does not exist is exit 3."""
    assert cli(f"snapshot save {tmp_path / 'b'} --existing --from n2 -o json").json["node"] == "n2"
    assert cluster.count(wire.TriggerSnapshot) == 0
    assert all(isinstance(r, wire.GetStatus | wire.GetRevocations) for r in cluster.nodes[1].requests)
    assert cli(f"snapshot save {tmp_path / 'c'} --from n9").code == 3


def test_save_never_writes_over_a_file_unasked(node: SnapshotNode, tmp_path: Path, cli: Cli) -> None:
    """snapshot save: exit 6, or --force."""
    file = tmp_path / "b.snap"
    file.write_text("precious")
    got = cli(f"snapshot save {file}")
    assert (got.code, file.read_text()) == (6, "precious")
    assert "E_EXISTS" in got.err
    assert cli(f"snapshot save {file} --force").code == 0
    assert file.read_bytes() == node.data


def test_save_goes_on_where_it_was_when_the_connection_breaks(node: SnapshotNode, tmp_path: Path, cli: Cli) -> None:
    """snapshot save: only the piece whose answer was lost is asked for again."""
    broken: list[int] = []

    def hang_up_once(piece: wire.SnapshotPiece) -> Reply:
        if piece.offset in (200, 300) and piece.offset not in broken:
            broken.append(piece.offset)
            return HANG_UP
        return piece

    node.spoil = hang_up_once
    file = tmp_path / "b.snap"
    assert cli(f"snapshot save {file}").code == 0
    assert file.read_bytes() == node.data
    assert node.offsets[:7] == [0, 100, 200, 200, 300, 300, 400]


@pytest.mark.parametrize(
    ("spoil", "code"),
    [
        (lambda piece: msgspec.structs.replace(piece, data=piece.data[:-1] + b"?"), 1),
        (
            lambda piece: msgspec.structs.replace(
                piece, data=piece.data[:-1] + b"?", checksum=zlib.crc32(piece.data[:-1] + b"?")
            ),
            3,
        ),
        (lambda piece: msgspec.structs.replace(piece, data=b"", checksum=0), 1),
        (lambda piece: msgspec.structs.replace(piece, offset=0), 1),
        (lambda piece: wire.Failed(0, wire.ErrorCode.NOT_FOUND, "gone"), 3),
        (lambda piece: msgspec.structs.replace(piece, snapshot=wire.SnapshotInfo(61, 2, 1, "", "", [])), 8),
    ],
)
def test_a_copy_that_fails_leaves_nothing_behind(
    node: SnapshotNode, tmp_path: Path, cli: Cli, spoil: Callable[[wire.SnapshotPiece], Reply], code: int
) -> None:
    """snapshot save: a bad piece, damage that the node's own disk has, a snapshot that goes: no file, no .part."""
    node.spoil = lambda piece: spoil(piece) if piece.offset == 300 else piece
    assert cli(f"snapshot save {tmp_path / 'b.snap'} --timeout 2s").code == code
    assert not list(tmp_path.glob("b.snap*"))


@pytest.mark.parametrize(("announced", "code"), [({"index": 61}, 1), ({"term": 3}, 1), ({"size_bytes": 300}, 3)])
def test_a_copy_that_is_not_the_announced_snapshot_is_not_saved(
    node: SnapshotNode, tmp_path: Path, cli: Cli, announced: dict[str, int], code: int
) -> None:
    """Each of its pieces is intact."""
    node.info = msgspec.structs.replace(node.info, **announced)
    assert (cli(f"snapshot save {tmp_path / 'b.snap'}").code, list(tmp_path.glob("b.snap*"))) == (code, [])


@pytest.mark.usefixtures("no_pauses")
@pytest.mark.parametrize(
    ("fault", "code"),
    [(HANG_UP, 4), (wire.Failed(0, wire.ErrorCode.NOT_FOUND, "gone"), 3)],
    ids=["lost", "unavailable"],
)
def test_only_a_copy_into_a_file_begins_again_with_another_member(
    cluster: FakeCluster, node: SnapshotNode, cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fault, code
) -> None:
    """A stream would hold a part of one snapshot, and then another, under exit code 0."""
    monkeypatch.setattr("raftctl.output.output.Output.emit_bytes", lambda *_: None)

    def answer(member: int, request: Any) -> Reply | None:
        fails = member == 1 and isinstance(request, wire.ReadSnapshot) and request.offset == 300
        return fault if fails else node(member, request)

    cluster.interfere = answer
    for stream in ("-", "/dev/null --force"):
        got = cli(f"snapshot save {stream} --timeout 1s")
        assert (got.code, "only part of it was written" in got.err) == (code, True), got.err
    assert cli(f"snapshot save {tmp_path / 'b.snap'} --timeout 1s -o json").json["node"] == "n2"
    assert (tmp_path / "b.snap").read_bytes() == node.data


@pytest.mark.usefixtures("no_pauses")
@pytest.mark.parametrize(
    ("refusal", "times", "giver"),
    [("BUSY", 2, "n1"), ("BUSY", 10**6, ""), ("SHUTTING_DOWN", 10**6, "n2"), ("NO_SPACE", 1, "n2")],
)
def test_only_a_busy_member_is_asked_again(
    cluster: FakeCluster, node: SnapshotNode, cli: Cli, tmp_path: Path, refusal: str, times: int, giver: str
) -> None:
    def answer(member: int, request: Any) -> Reply | None:
        is_asked = member == 1 and isinstance(request, wire.TriggerSnapshot)
        refuses = is_asked and cluster.count(wire.TriggerSnapshot) <= times
        return wire.Failed(0, wire.ErrorCode[refusal], "not now") if refuses else node(member, request)

    cluster.interfere = answer
    got = cli(f"snapshot save {tmp_path / 'b.snap'} --timeout 1s -o json {'' if giver else '--from n1'}")
    assert got.json["node"] == giver if giver else got.code == 5, got.err


def test_the_newest_existing_snapshot_is_taken_even_from_a_follower(
    cluster: FakeCluster, node: SnapshotNode, cli: Cli, tmp_path: Path
) -> None:
    report(cluster, by=[3], snapshot_index=60)
    assert cli(f"snapshot save {tmp_path / 'b.snap'} --existing -o json").json["node"] == "n3"


def test_a_backup_that_cannot_be_removed_is_an_error_after_the_report(
    cluster: FakeCluster, tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Under exit code 0, the disk would fill up unnoticed."""
    ours = Path(make_snapshot(tmp_path / "ours", log_entries(60), CLUSTER_ID).path)
    cluster.interfere = SnapshotNode(ours)
    old, unlink = ours.rename(tmp_path / "demo-20200101T000000.000Z.snap"), os.unlink

    def refuse_the_old_one(path, **options):
        if path == str(old):
            raise PermissionError(13, "Permission denied", path)
        unlink(path, **options)

    monkeypatch.setattr("os.unlink", refuse_the_old_one)
    got = cli(f"snapshot save --to {tmp_path} --keep 1 -o json")
    assert (got.code, got.json["removed"], Path(got.json["file"]).exists()) == (1, [], True)
    assert cli(f"snapshot save --to {tmp_path} --dry-run -o json").json["would_remove"] == []


@pytest.mark.long
def test_save_writes_to_standard_output(cluster: FakeCluster, node: SnapshotNode, tmp_path: Path, cli: Cli) -> None:
    """snapshot save -: the snapshot and nothing else; what it is goes to standard error. Built offline as well."""
    for words in ("", f"--data-dir {make_data_dir(tmp_path / 'n1')}"):
        done = subprocess.run(
            [sys.executable, "-m", "raftctl.main", "snapshot", "save", "-", "-o", "json", *words.split()],
            capture_output=True,
            check=True,
        )
        record = json.loads(done.stderr)
        assert (record["file"], record["sha256"]) == ("-", hashlib.sha256(done.stdout).hexdigest())
        (tmp_path / "copy").write_bytes(done.stdout)
        assert cli(f"snapshot verify {tmp_path / 'copy'}").code == 0


def test_an_interrupted_save_leaves_nothing_behind(node: SnapshotNode, tmp_path: Path, cli: Cli) -> None:
    """snapshot save: by SIGTERM too; a .part that it did not make stays."""
    (tmp_path / "b.snap.part").mkdir()

    def terminate(piece: wire.SnapshotPiece) -> Reply:
        if piece.offset == 300:
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGTERM)
        return piece

    node.spoil = terminate
    assert cli(f"snapshot save {tmp_path / 'b.snap'}").code == 130
    assert [path.name for path in tmp_path.glob("b.snap*")] == ["b.snap.part"]


def keep_backups(cli: Cli, directory: Path, keep: int) -> list[str]:
    """Save one more backup, and return what has gone."""
    record = cli(f"snapshot save --to {directory} --keep {keep} -o json").json
    assert Path(record["file"]).parent == directory
    return [Path(path).name for path in record["removed"]]


def test_save_keeps_the_newest_backups_that_it_named(
    cluster: FakeCluster, tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """snapshot save --to --keep: what is another cluster's, damaged, a link or named by somebody else stays."""
    ours = Path(make_snapshot(tmp_path / "ours", log_entries(60), CLUSTER_ID).path)
    foreign = Path(make_snapshot(tmp_path / "foreign", log_entries(60)).path)
    cluster.interfere = SnapshotNode(ours)
    times = iter(1_700_000_000.25 + day * 86400 for day in (0, 1, 2, 3, -9))
    monkeypatch.setattr("raftctl.commands.snapshot.save.time", SimpleNamespace(time=lambda: next(times)))
    backups = tmp_path / "backups"
    backups.mkdir()
    (backups / "demo-20200101T000000.000Z.snap").write_bytes(foreign.read_bytes())
    (backups / "demo-20200102T000000.000Z.snap").write_bytes(ours.read_bytes()[:-1])
    (backups / "demo-20200103T000000.000Z.snap").symlink_to(ours)
    (backups / "demo-before-upgrade.snap").write_bytes(ours.read_bytes())
    (backups / "other-20200101T000000.000Z.snap").write_bytes(ours.read_bytes())
    untouched = set(backups.iterdir())
    assert keep_backups(cli, backups, 2) == keep_backups(cli, backups, 2) == []
    first, second, third = (f"demo-202311{day}T221320.250Z.snap" for day in (14, 15, 16))
    assert keep_backups(cli, backups, 2) == [first]
    planned = cli(f"snapshot save --to {backups} --keep 1 --dry-run -o json").json
    assert [Path(path).name for path in planned["would_remove"]] == [second, third]
    assert keep_backups(cli, backups, 2) == [second], "the clock was set back: the new one is the newest all the same"
    left = {path.name for path in set(backups.iterdir()) - untouched}
    assert left == {third, "demo-20231105T221320.250Z.snap"}
    assert all(path.is_file() for path in untouched)


def test_save_removes_no_backup_unless_the_new_one_is_whole(cluster: FakeCluster, tmp_path: Path, cli: Cli) -> None:
    """snapshot save --keep: a copy that fails, or that the disk gives back changed, costs no older one."""
    node = cluster.interfere = SnapshotNode(Path(make_snapshot(tmp_path / "ours", log_entries(60), CLUSTER_ID).path))
    (backups := tmp_path / "backups").mkdir()
    assert cli(f"snapshot save --to {backups} --keep 1").code == 0
    (old,) = backups.iterdir()
    node.spoil = lambda piece: wire.Failed(0, wire.ErrorCode.NOT_FOUND, "gone") if piece.offset == 300 else piece
    assert cli(f"snapshot save --to {backups} --keep 1").code == 3
    assert list(backups.iterdir()) == [old]
    node.spoil = damage_copy_in(backups)
    got = cli(f"snapshot save --to {backups} --keep 1")
    assert (got.code, "E_DAMAGED" in got.err) == (3, True)
    assert list(backups.iterdir()) == [old]


def damage_copy_in(directory: Path) -> Callable[[wire.SnapshotPiece], Reply]:
    """Return what damages the file that a command writes in a directory, while it waits for a later piece."""

    def spoil(piece: wire.SnapshotPiece) -> Reply:
        if piece.offset == 300:
            (part,) = directory.glob("*.part")
            flip(part, 40)
        return piece

    return spoil


def test_a_copy_that_rots_while_it_is_written_is_not_called_saved(node: SnapshotNode, tmp_path: Path, cli: Cli) -> None:
    """snapshot save FILE: each backup is read again before it gets its name, and --force keeps the one before."""
    node.spoil = damage_copy_in(tmp_path)
    file = tmp_path / "b.snap"
    for force in ("", "--force"):
        got = cli(f"snapshot save {file} {force}")
        assert (got.code, got.out, "b.snap was not saved" in got.err) == (3, "", True)
        assert file.exists() == bool(force)
        assert list(tmp_path.glob("*.part")) == []
        file.write_bytes(b"before")


@pytest.mark.parametrize(
    "words",
    [
        *("", "--keep 3", "b.snap --keep 3", "b.snap --to .", "--to . --keep 0", "--to . --force", "--to nowhere"),
        *("--to . --data-dir .", "b.snap --accept-damage", "b.snap --revision 1 --accept-damage", "missing/"),
    ],
)
def test_save_needs_one_destination(cluster: FakeCluster, cli: Cli, words: str) -> None:
    """snapshot save: FILE, or --to with or without --keep; all else is exit 2, and takes no snapshot."""
    assert cli(f"snapshot save {words}").code == 2
    assert cluster.count(wire.TriggerSnapshot) == 0


def test_verify_and_inspect_read_standard_input(snapshot: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """snapshot verify -: as from the file, with the SHA-256 of its bytes; damage is exit 3, with the byte."""
    data = snapshot.read_bytes()

    def piped(command: str, content: bytes) -> Outcome:
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(content)))
        return cli(f"{command} - -o json")

    for command in ("snapshot verify", "snapshot inspect"):
        record = cli(f"{command} {snapshot} -o json").json
        assert record["sha256"] == hashlib.sha256(data).hexdigest()
        assert piped(command, data).json == record | {"file": "-"}
    got = piped("snapshot verify", data[:300] + b"?" + data[301:])
    assert (got.code, "standard input is damaged at byte" in got.err) == (3, True)
    assert piped("snapshot verify", data[:-1]).code == piped("snapshot verify", b"").code == 3
    with open(os.open(os.devnull, os.O_WRONLY)) as write_only:
        for unusable in (None, SimpleNamespace(isatty=lambda: True), write_only):
            monkeypatch.setattr("sys.stdin", unusable)
            got = cli("snapshot verify -")
            assert (got.code, got.error) == (2, "E_USAGE")


def test_inspect_counts_and_weighs_by_prefix(snapshot: Path, tmp_path: Path, cli: Cli) -> None:
    """snapshot inspect: index, term, members, keys, sessions, and sizes by key prefix."""
    record = cli(f"snapshot inspect {snapshot} -o json").json
    assert (record["index"], record["term"], record["format_version"]) == (60, 2, 1)
    assert record["cluster_id"] == OLD_CLUSTER
    assert [m["name"] for m in record["configuration"]["voters"]] == ["n1", "n2", "n3"]
    assert (record["keys"], record["sessions"], record["results"], record["revision"]) == (6, 1, 58, 60)
    assert [(p["prefix"], p["keys"]) for p in record["prefixes"]] == [("app/", 5), ("", 1)]
    assert record["prefixes"][0]["bytes"] == 5 * (len("app/k0") + len("value 55"))
    assert record["key_bytes"] + record["value_bytes"] == sum(p["bytes"] for p in record["prefixes"])
    limited = cli(f"snapshot inspect {snapshot} --limit 1 -o json").json
    assert limited["others"] == {"prefixes": 1, "keys": 1, "bytes": 13, "key_bytes": 5, "value_bytes": 8}
    got = cli(f"snapshot inspect {snapshot} --separator k").out
    assert "index      60, term 2" in got
    assert f"{OLD_CLUSTER}; voters n1 at 127.0.0.1:7001, n2 at 127.0.0.1:7002, n3 at 127.0.0.1:7003\n" in got
    assert [line.split()[:2] for line in got.splitlines()[6:]] == [["app/k", "5"], ["(no", "prefix)"], ["(all)", "6"]]
    data_dir = make_data_dir(tmp_path / "d")
    assert cli(f"snapshot inspect --data-dir {data_dir} -o json").json["index"] == 6
    assert cli(f"snapshot inspect --data-dir {make_data_dir(tmp_path / 'none', snapshot=0)}").code == 3


def test_inspect_orders_prefixes_by_size_and_then_by_name(tmp_path: Path, cli: Cli) -> None:
    log = log_entries(2)
    for index, key in enumerate((b"b/1", b"zzz", b"d/11", b"a/1"), start=3):
        log.append(LogEntry(1, index, encode_write(2, index - 2, 0, encode(Put(key, b"")))))
    file = make_snapshot(tmp_path / "store", log).path
    assert [p["prefix"] for p in cli(f"snapshot inspect {file} -o json").json["prefixes"]] == ["d/", "", "a/", "b/"]


def test_inspect_leaves_the_snapshot_that_a_running_node_is_writing(tmp_path: Path, cli: Cli) -> None:
    directory = make_data_dir(tmp_path / "n1")
    writer = SnapshotStore(f"{directory}/snapshots").writer(1000, 9, configuration())
    before = tree(tmp_path)
    assert (cli(f"snapshot inspect --data-dir {directory}").code, tree(tmp_path)) == (0, before)
    writer.finish()


def test_a_snapshot_of_all_members_leaves_out_those_that_are_down(cluster: FakeCluster, cli: Cli) -> None:
    cluster.stop(3)
    assert [each["node"] for each in cli("snapshot trigger --all -o json").json["snapshots"]] == ["n1", "n2"]


def test_inspect_needs_one_source(snapshot: Path, cli: Cli) -> None:
    """A file or a data directory; a missing file is exit 2."""
    assert cli("snapshot inspect").code == 2
    assert cli(f"snapshot inspect {snapshot} --data-dir x").code == 2
    assert cli(f"snapshot inspect {snapshot}.not-there").code == 2
    assert cli(f"snapshot inspect {snapshot} --depth -1").code == 2


@pytest.mark.parametrize(
    ("key", "depth", "prefix"),
    [
        (b"a/b/c", 0, b""),
        (b"a/b/c", 1, b"a/"),
        (b"a/b/c", 2, b"a/b/"),
        (b"a/b/c", 9, b"a/b/"),
        (b"plain", 1, b""),
        (b"/x", 1, b"/"),
        (b"//x", 2, b"//"),
    ],
)
def test_a_prefix_ends_with_a_separator(key: bytes, depth: int, prefix: bytes) -> None:
    """As du(1) does: what has fewer parts counts for the deepest one it has."""
    assert prefix_of(key, depth, b"/") == prefix


def test_verify_finds_flipped_bytes_and_cuts(snapshot: Path, cli: Cli) -> None:
    """snapshot verify: exit 3 with the byte, wherever the damage is, and for a file that ends early or goes on.

    That each byte is checked is a test of the storage.
    """
    assert cli(f"snapshot verify {snapshot} -o json").json["ok"] is True
    assert "whole: index 60" in cli(f"snapshot verify {snapshot}").out
    data = snapshot.read_bytes()
    for offset in range(0, len(data), 13):
        flip(snapshot, offset)
        got = cli(f"snapshot verify {snapshot} -o json")
        assert got.code == 3, f"byte {offset}"
        assert "is damaged at byte" in json.loads(got.err)["error"]
        flip(snapshot, offset)
    for size in range(0, len(data), 61):
        snapshot.write_bytes(data[:size])
        assert cli(f"snapshot verify {snapshot}").code == 3, f"cut to {size}"
    snapshot.write_bytes(data + b"\0")
    assert cli(f"snapshot verify {snapshot}").code == 3


def test_restore_makes_a_new_clusters_directory(snapshot: Path, cluster_file: Path, tmp_path: Path, cli: Cli) -> None:
    """snapshot restore: new id and members; the log begins after the snapshot; its term, no vote; its sessions."""
    record = cli(f"snapshot restore {snapshot} -f {cluster_file} --name m2 -o json").json
    path, new_id = tmp_path / "m2", load_cluster_file(str(cluster_file)).id
    start = index_of(new_id)
    assert record["data_dir"] == str(path)
    assert record["sha256"] == hashlib.sha256(snapshot.read_bytes()).hexdigest()
    assert (record["first_log_index"], record["cluster"]["id"]) == (start + 1, new_id)
    identity = read_identity(path)
    assert (identity.cluster_id, identity.node_id, identity.node_name) == (new_id, 2, "m2")
    assert identity.configuration.voters == (1, 2)
    DataDir.open(path).close()
    wal = Wal.open(path / "wal")
    assert (wal.snapshot_metadata(), wal.last_index) == ((start, 2), start)
    assert (wal.load_hard_state().current_term, wal.load_hard_state().voted_for) == (2, None)
    wal.close()
    restored = SnapshotStore(path / "snapshots").latest()
    assert restored is not None
    assert (restored.index, restored.term, restored.cluster_id) == (start, 2, new_id)
    assert restored.configuration == identity.configuration
    old, new = (cli(f"snapshot inspect {file} -o json").json for file in (snapshot, restored.path))
    for field in ("keys", "sessions", "results", "prefixes"):
        assert old[field] == new[field]
    assert new["revision"] == start
    assert cli(f"log verify --data-dir {path}").code == 0
    cli(f"snapshot restore {snapshot} -f {cluster_file} --name m1 -o json")
    assert read_identity(tmp_path / "m1").instance_id != identity.instance_id
    assert not list(tmp_path.glob("*.part"))


def test_a_node_of_another_machine_is_not_started_with_a_path_of_this_one(
    snapshot: Path, cluster_file: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The commands of `recover` make all directories here, and copy them."""
    monkeypatch.setattr("raftnode.config.cluster_file.ClusterFile.is_on_one_machine", False)
    monkeypatch.setattr("raftctl.commands.snapshot.restore.is_surely_here", lambda _: False)
    assert cli(f"snapshot restore {snapshot} -f {cluster_file} --name m1").err.endswith("start each on its machine\n")


def test_a_restored_log_may_go_on_further_ahead(snapshot: Path, cluster_file: Path, tmp_path: Path, cli: Cli) -> None:
    """snapshot restore --skip-indexes: numbers that the old cluster gave away are not given again."""
    cli(f"snapshot restore {snapshot} -f {cluster_file} --name m1 --skip-indexes 1000000")
    wal = Wal.open(tmp_path / "m1" / "wal")
    assert wal.snapshot_metadata() == (1_000_060, 2)
    wal.close()
    assert cli(f"log verify --data-dir {tmp_path / 'm1'}").code == 0
    assert cli(f"snapshot restore {snapshot} -f {cluster_file} --name m2 --skip-indexes -1").code == 2


def test_what_needs_no_credentials_does_without_them(
    snapshot: Path, cluster_file: Path, tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """snapshot restore, doctor --data-dir: the other nodes speak TLS, and are only asked what they know."""
    monkeypatch.setenv("RAFTCTL_CREDENTIALS", str(tmp_path / "nowhere"))
    (tmp_path / "m2" / "tls").mkdir(parents=True)
    got = cli(f"snapshot restore {snapshot} -f {cluster_file} --name m1")
    assert (got.code, f"there is no directory {tmp_path / 'nowhere'}" in got.err) == (0, True), got.err
    (tmp_path / "m2" / "tls").rename(tmp_path / "m1" / "tls")
    got = cli(f"doctor --data-dir {tmp_path / 'm2'}")
    assert (got.code, "m2 has no data" in got.out) == (3, True), got


def test_a_dry_run_of_restore_checks_and_makes_nothing(
    snapshot: Path, cluster_file: Path, tmp_path: Path, cli: Cli
) -> None:
    """snapshot restore --dry-run: damage is found too."""
    before = sorted(tmp_path.iterdir())
    assert cli(f"snapshot restore {snapshot} -f {cluster_file} --name m1 --dry-run -o json").json["changed"] is False
    flip(snapshot, snapshot.stat().st_size - 20)
    assert cli(f"snapshot restore {snapshot} -f {cluster_file} --name m1 --dry-run").code == 3
    assert sorted(tmp_path.iterdir()) == before


def test_restore_refuses_what_would_mix_or_overwrite(
    snapshot: Path, cluster_file: Path, tmp_path: Path, cli: Cli
) -> None:
    """snapshot restore: the old cluster's id, no id, an unknown node, an existing directory, a damaged file."""
    restore = f"snapshot restore {snapshot} -f {cluster_file} --name m1"
    text, new_id = cluster_file.read_text(), load_cluster_file(str(cluster_file)).id
    cluster_file.write_text(text.replace(new_id, OLD_CLUSTER))
    got = cli(restore)
    assert got.code == 6
    assert "E_SAME_CLUSTER" in got.err
    cluster_file.write_text(text.replace(f'id = "{new_id}"', "", 1))
    assert cli(restore).code == 2
    cluster_file.write_text(text + 'kind = "learner"\n')
    assert cli(restore.replace("--name m1", "--name m2")).error == "E_KIND"
    cluster_file.write_text(text)
    assert cli(restore.replace("--name m1", "--name m9")).code == 3
    (tmp_path / "m1").mkdir()
    (tmp_path / "m1" / "precious").touch()
    (tmp_path / "m1" / "LOCK").touch()
    got = cli(restore)
    assert ", for example\n  move away all its files except node.toml, revoked.json and tls, " in got.err
    assert got.code == 6
    assert "E_EXISTS" in got.err
    flip(snapshot, snapshot.stat().st_size - 20)
    assert cli(f"{restore} --data-dir {tmp_path / 'other'}").code == 3
    assert not list(tmp_path.glob("other*"))
    assert sorted(os.listdir(tmp_path / "m1")) == ["LOCK", "precious"]


@pytest.mark.parametrize(("later", "code"), [(0, 0), (1, 3)])
def test_restore_refuses_a_snapshot_of_a_later_feature_level(
    snapshot: Path, cluster_file: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch, later: int, code: int
) -> None:
    monkeypatch.setattr("raftctl.snapshots.files.read_level", lambda _: FEATURE_LEVEL + later)
    got = cli(f"snapshot restore {snapshot} -f {cluster_file} --name m1")
    assert (got.code, cluster_file.with_name("m1").exists()) == (code, not later), got.err


def test_restore_refuses_a_member_that_lost_its_data(
    snapshot: Path, cluster_file: Path, tmp_path: Path, cli: Cli
) -> None:
    """snapshot restore: its cluster has run with it, and would refuse it. Before the first start, it is restored."""
    met, new_id = [""], load_cluster_file(str(cluster_file)).id

    def answer(request: wire.AnyRequest) -> Reply:
        members = [wire.MemberStatus(n, f"m{n}", "", "voter", instance_id=met[0] if n == 2 else "") for n in (1, 2)]
        return wire.StatusResult(request.id, make_status(1, members, cluster_id=new_id, last_log_index=60))

    with FakeNode(answer) as node:
        cluster_file.write_text(re.sub(r"127[^\"]*", node.address, cluster_file.read_text(), count=1))
        restore = f"snapshot restore {snapshot} -f {cluster_file} --name m2"
        assert cli(f"{restore} --dry-run").code == 0
        met[0] = "instance"
        for command in (restore, f"{restore} --dry-run"):
            got = cli(command)
            assert got.code == 6
            assert "m2 has lost its data: restoring is for a cluster that has never run  [E_LOST_DATA" in got.err
    assert not (tmp_path / "m2").exists()


@pytest.mark.parametrize("where", ["data/tls", "outside"])
@pytest.mark.parametrize(("met", "code"), [("", 0), ("instance", 6)])
def test_restore_stops_at_a_refusal_and_asks_with_the_nodes_certificate(
    snapshot: Path, tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch, where: str, met: str, code: int
) -> None:
    """snapshot restore: as on separate machines, the file names no data directories."""
    members = [wire.MemberStatus(n, f"m{n}", "", "voter", instance_id=met * (n == 2)) for n in (1, 2)]
    new_id = dated_id(time.time())
    status = make_status(1, members, cluster_id=new_id, last_log_index=60)
    tls = authority().issue(tmp_path / "tls-m1", "raft://demo/node/m1")
    with FakeNode(lambda request: wire.StatusResult(request.id, status), credentials=tls) as node:
        text = f'[cluster]\nname = "demo"\nid = "{new_id}"\n'
        for n, address in enumerate((node.address, f"127.0.0.1:{free_ports(1)[0]}"), 1):
            text += f'[[node]]\nid = {n}\nname = "m{n}"\naddress = "{address}"\n'
        (tmp_path / "new.toml").write_text(text)
        restore = f"snapshot restore {snapshot} -f {tmp_path / 'new.toml'} --name m2 --data-dir {tmp_path / 'data'}"
        got = cli(restore)
        assert (got.code, got.error, (tmp_path / "data").exists()) == (9, "E_TLS_REQUIRED", False)
        checked = cli(f"{restore} --dry-run")
        assert (checked.code, "refused to answer" in checked.err) == (0, True)
        authority().issue(tmp_path / where, "raft://demo/node/m2")
        if where == "outside":
            monkeypatch.setenv("RAFTCTL_CREDENTIALS", str(tmp_path / where))
        assert cli(restore).code == code


def test_restore_takes_a_snapshot_that_does_not_name_its_cluster(tmp_path: Path, cluster_file: Path, cli: Cli) -> None:
    """snapshot restore: the time in an id proves that it is new. Without that, a warning remains."""
    file = make_snapshot(tmp_path / "old", log_entries(9), cluster_id="").path
    got = cli(f"snapshot restore {file} -f {cluster_file} --name m1")
    assert (got.code, "does not name its cluster" in got.err) == (0, False)
    got = cli(f"snapshot restore {file} -f {cluster_file} --name m2 --skip-indexes 5")
    assert (got.code, "does not name its cluster" in got.err) == (0, True)


@pytest.mark.long
def test_restore_leaves_the_settings_that_format_leaves(
    snapshot: Path, cluster_file: Path, tmp_path: Path, cli: Cli
) -> None:
    """snapshot restore: the same node.toml to edit."""
    words = ("format", "--cluster-file", str(cluster_file), "--name", "m1", "--data-dir", str(tmp_path / "formatted"))
    subprocess.run(raftnode_command(*words), check=True, capture_output=True)
    assert cli(f"snapshot restore {snapshot} -f {cluster_file} --name m1").code == 0
    left = (tmp_path / "m1" / "node.toml").read_text()
    assert left == (tmp_path / "formatted" / "node.toml").read_text()
    assert "#" in left


def test_a_restore_that_cannot_leave_settings_says_so(
    snapshot: Path, cluster_file: Path, tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """snapshot restore: the directory is whole, and the failure is told."""

    def refuse(_: Path) -> None:
        raise StorageError("No space left on device")

    with monkeypatch.context() as patched:
        patched.setattr("raftctl.commands.snapshot.restore.leave_template", refuse)
        got = cli(f"snapshot restore {snapshot} -f {cluster_file} --name m1")
    assert got.code == 1
    assert "is restored and intact, but has no node.toml" in got.err
    assert "No space left on device" in got.err
    assert cli(f"log verify --data-dir {tmp_path / 'm1'}").code == 0


def test_progress_is_a_share_an_amount_and_a_speed() -> None:
    """Progress is shown with a bar on a terminal, without one elsewhere."""
    assert progress_text("saving", 512, 1024, 2.0) == "saving: 50%, 512 B of 1.0 KiB, 256 B/s"
    assert progress_line("saving: 50%", 0.5, 16) == "[##..] saving: 50%"
    assert progress_text("saving", 0, 0, 0.0) == "saving: 100%, 0 B of 0 B, 0 B/s"


@pytest.mark.long
def test_without_a_leader_the_furthest_member_is_advised_or_takes_the_snapshot(
    cluster: FakeCluster, node: SnapshotNode, cli: Cli, tmp_path: Path
) -> None:
    """snapshot save and trigger: each says what may be missing."""
    cluster.stop(1)

    def behind(member: int, request: Any) -> Reply | None:
        if not isinstance(request, wire.GetStatus):
            return node(member, request)
        applied, last = {2: (40, 63), 3: (60, 61)}[member]
        status = msgspec.structs.replace(cluster.status(member), applied_index=applied, last_log_index=last)
        return wire.StatusResult(0, status)

    cluster.interfere = behind
    assert "--from n3" in cli(f"snapshot save --to {tmp_path} --timeout 0.2s").err
    got = cli(f"snapshot save --to {tmp_path} --from n3 --timeout 0.2s")
    assert got.code == 0, got.err
    assert "may be missing" not in got.out
    assert got.err == "there is no leader: n3 provided the snapshot, and up to 3 entries may be missing\n"
    record = cli(f"snapshot save {tmp_path}/b --from n3 --timeout 0.2s -o json").json
    assert (record["node"], record["entries_missing"]) == ("n3", 3)
    assert record["warnings"] == got.err.splitlines()
    got = cli("snapshot trigger --timeout 1s")
    assert cli("snapshot trigger --timeout 1s -o jsonl").json["warnings"] == got.err.splitlines()
    assert (got.code, got.err) == (0, "there is no leader: n3 took the snapshot, and up to 3 entries may be missing\n")
    cluster.stop(2)
    got = cli(f"snapshot save {tmp_path}/c --from n3 --timeout 0.2s")
    assert got.code == 0, got.err
    assert "1 entry or more may be missing: most voters do not answer\n" in got.err


@pytest.mark.long
def test_a_snapshot_that_was_there_is_not_called_taken(cluster: FakeCluster, cli: Cli) -> None:
    cluster.stop(1)
    got = [cli("snapshot trigger --timeout 1s") for _ in range(2)]
    assert [outcome.out.split("\n")[0] for outcome in got] == ["changed: true", "changed: false"]
    assert [outcome.err.rpartition(": ")[2] for outcome in got] == [
        "n2 took the snapshot, and no entries are missing\n",
        "n2 already had the snapshot, and no entries are missing\n",
    ]


@pytest.mark.parametrize("is_copied", [False, True])
def test_a_member_whose_snapshot_is_bad_is_passed_over(
    cluster: FakeCluster, node: SnapshotNode, cli: Cli, tmp_path: Path, is_copied: bool
) -> None:
    """snapshot save: its disk is damaged, which the node or the copy shows."""

    def answer(member: int, request: Any) -> Reply | None:
        if member == 1 and not is_copied and isinstance(request, wire.TriggerSnapshot):
            return wire.Failed(0, wire.ErrorCode.INTERNAL, "the disk is broken")
        reply = node(member, request)
        if member == 1 and isinstance(reply, wire.SnapshotPiece):
            return msgspec.structs.replace(reply, checksum=1)
        return reply

    cluster.interfere = answer
    got = cli(f"snapshot save {tmp_path / 'b.snap'}")
    assert (got.code, (tmp_path / "b.snap").read_bytes() == node.data) == (0, True), got.err
    assert got.err.startswith("n1 sent an invalid snapshot chunk" if is_copied else "the disk is broken on n1"), got.err
    assert got.err.endswith(": n2 provides the snapshot instead\n")


def test_a_full_disk_here_is_no_fault_of_a_member(cluster: FakeCluster, node: SnapshotNode, cli: Cli) -> None:
    """snapshot save: no other member is asked."""
    got = cli("snapshot save /dev/full --force")
    assert (got.code, "cannot write /dev/full: not enough free space" in got.err) == (6, True), got.err
    assert cluster.count(wire.TriggerSnapshot) == 1


def test_a_backup_that_cannot_be_written_takes_no_snapshot(cluster: FakeCluster, cli: Cli, tmp_path: Path) -> None:
    """snapshot save: known before the cluster does any work for it."""
    got = cli(f"snapshot save {tmp_path}/no/where")
    assert (got.code, cluster.count(wire.TriggerSnapshot)) == (2, 0)


@pytest.mark.parametrize("option", ["", "--from n1"])
@pytest.mark.parametrize("role", ["follower", "leader"])
def test_a_backup_stays_complete_if_its_leader_is_cut_off_during_the_copy(
    cluster: FakeCluster, node: SnapshotNode, cli: Cli, tmp_path: Path, role: str, option: str
) -> None:
    """A majority confirmed the leader after the command began."""

    def cut_off(member: int, request: Any) -> Reply | None:
        if not isinstance(request, wire.GetStatus) or not node.offsets:
            return node(member, request)
        if member != 1:
            return "hang up"
        status = cluster.status(1)
        down = [msgspec.structs.replace(m, state=wire.MemberState.DOWN) for m in status.members]
        leader = 1 if role == "leader" else None
        return wire.StatusResult(0, msgspec.structs.replace(status, role=role, leader_id=leader, members=down))

    cluster.interfere = cut_off
    got = cli(f"snapshot save {tmp_path}/a --timeout 1s {option} -o json")
    assert (got.code, got.json["complete"], got.err) == (0, True, "")


def test_save_names_the_option_for_a_directory(cluster: FakeCluster, cli: Cli, tmp_path: Path) -> None:
    got = cli(f"snapshot save {tmp_path} --force")
    assert (got.code, f"raftctl snapshot save --to {tmp_path}" in got.err, "--force" in got.err) == (2, True, False)


def test_a_named_member_with_a_full_disk_is_named(cluster: FakeCluster, cli: Cli, tmp_path: Path) -> None:
    full = wire.Failed(0, wire.ErrorCode.NO_SPACE, "no room in /var/lib/raftnode")
    cluster.interfere = lambda _, request: full if isinstance(request, wire.TriggerSnapshot) else None
    got = cli(f"snapshot save {tmp_path}/a --from n2")
    assert got.err.startswith("error: n2 cannot provide a snapshot: ")
    assert f"or take it from another member: raftctl snapshot save {tmp_path}/a" in got.err


@pytest.mark.parametrize("keep", [1, 2])
def test_stale_backups_never_replace_the_most_complete_one(
    cluster: FakeCluster, tmp_path: Path, cli: Cli, keep: int
) -> None:
    (backups := tmp_path / "backups").mkdir()
    best = backups / "demo-20200102T000000.000Z.snap"
    for file, entries in ((backups / "demo-20200101T000000.000Z.snap", 65), (best, 70)):
        Path(make_snapshot(tmp_path / str(entries), log_entries(entries), CLUSTER_ID).path).rename(file)
    cluster.interfere = SnapshotNode(Path(make_snapshot(tmp_path / "stale", log_entries(60), CLUSTER_ID).path))
    for _ in range(3):
        got = cli(f"snapshot save --to {backups} --keep {keep}")
        assert (got.code, best.exists()) == (0, True)
    assert len(list(backups.iterdir())) == keep + 1
    assert f"kept {best}: it has the most entries (up to 70)" in " ".join(got.err.split())
    planned = cli(f"snapshot save --to {backups} --keep 1 --from n2 --dry-run -o json").json
    assert (len(planned["would_remove"]), str(best) in planned["would_remove"]) == (keep, False)
    # It goes as soon as a newer backup has as many entries.
    Path(make_snapshot(tmp_path / "equal", log_entries(60), CLUSTER_ID).path).rename(best)
    assert best.name in keep_backups(cli, backups, keep)


def test_a_command_whose_backup_was_removed_says_so_and_removes_nothing(
    node: SnapshotNode, tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    (backups := tmp_path / "backups").mkdir()
    other = backups / "demo-20200101T000000.000Z.snap"
    monkeypatch.setattr("raftctl.commands.snapshot.save._confirm", lambda *_: min(backups.iterdir()).rename(other))
    record = cli(f"snapshot save --to {backups} --keep 1 -o json").json
    assert (record["removed"], list(backups.iterdir())) == ([], [other])
    assert any(record["file"] in warning for warning in record.get("warnings", ()))
