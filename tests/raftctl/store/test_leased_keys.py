"""The commands of raftctl that meet leases and etcd's transactions, in the store, the log, snapshots and exports."""

from pathlib import Path

import msgspec
import pytest

from raftctl.bundle.gather import leave_out
from raftctl.cluster.comparison import is_written_by
from raftctl.commands.log.filter import EntryFilter
from raftctl.commands.snapshot.rehearse import keys_per_entry
from raftctl.exports.export_file import Item
from raftctl.offline.snapshot_contents import read_expiring
from raftnode.core.types import EntryKind, LogEntry
from raftnode.machine.sessions.machine import SessionMachine, encode_write
from raftnode.wire import kv
from raftnode.wire.client import LogEntryView, Read
from raftnode.wire.gateway import COMPACTED, MARK, member_key
from raftnode.wire.leases import Grant, Revoke, lease_key
from raftnode.wire.txn import DELETED_KEYS_MAX, Assign, DeleteRange, Txn
from tests.raftctl.conftest import Cli
from tests.raftctl.keys import apply, contents, export_of, snapshot_of
from tests.support.fake_node import FakeCluster
from tests.support.shared_machine import SharedMachine


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "keys.jsonl"


def fill(cluster: FakeCluster, level: int) -> None:
    """Store a leased key, a permanent one, and the keys of a gateway at this level."""
    cluster.machine.raise_level(level)
    apply(cluster, kv.Put(member_key(1, level), b"http://h"), kv.Put(COMPACTED, b"1"), kv.Put(b"a/plain", b"v"))
    if level == 4:
        apply(cluster, Grant(7, 9000), Grant(8, 8000), Txn([], [Assign(b"a/leased", b"v", 7)]))
        return
    apply(cluster, kv.PutExpiring(lease_key(7), b"9 app", 9000))
    for lease, key in ((7, b"a/leased"), (8, b"a/orphan")):
        apply(cluster, kv.Transact([], [kv.Put(key, b"v"), kv.Put(MARK + b"%d/%b" % (lease, key), b"")]))


def view_of(command: kv.KvCommand) -> LogEntryView:
    return LogEntryView(
        LogEntry(1, 5, encode_write(1, 1, 0, kv.encode(command))), kv.describe_command(kv.encode(command))
    )


@pytest.mark.parametrize("level", [3, 4])
@pytest.mark.parametrize("source", ["", "--snapshot {}", "a/ --snapshot {}", "a/ --revision 6"])
def test_a_leased_key_is_imported_with_the_ttl_of_its_lease(
    cluster: FakeCluster, cli: Cli, file: Path, level: int, source: str
) -> None:
    fill(cluster, level)
    file.write_text(cli("kv export " + source.format(snapshot_of(cluster.machine, file.parent))).out)
    cluster.machine = SharedMachine()
    cluster.machine.raise_level(4)
    assert (cli(f"kv import {file} --expiring skip").code, list(contents(cluster))) == (0, [b"a/plain"])
    assert cli(f"kv import {file}").code == 0
    assert {key: cluster.ttl_ms(key) for key in contents(cluster)} == {b"a/leased": 9000, b"a/plain": 0}


def test_a_stale_mark_gives_no_ttl(cluster: FakeCluster, cli: Cli, file: Path) -> None:
    fill(cluster, 3)
    apply(cluster, kv.Put(b"a/leased", b"detached"))
    file.write_text(cli(f"kv export --snapshot {snapshot_of(cluster.machine, file.parent)}").out)
    cli(f"kv import {file} --from a/ --to b/")
    mark = MARK + b"7/b/swept"
    cli(f"kv import {export_of(file, [Item(mark, b''), Item(b'b/swept', b''), Item(mark, None, 0, 8)])}")
    assert [cluster.ttl_ms(b"b/" + key) for key in contents(cluster, b"b/")] == [0, 0, 0]


@pytest.mark.parametrize("level", [3, 4])
def test_an_import_into_the_exported_cluster_detaches_no_key(
    cluster: FakeCluster, cli: Cli, file: Path, level: int
) -> None:
    fill(cluster, level)
    file.write_text(cli("kv export").out)
    assert (cli(f"kv import {file}").code, cluster.machine.revision) == (0, 6)


@pytest.mark.parametrize("ttl_ms", [0, 9000, 60_000])
def test_a_leased_key_gets_another_value_only_on_request(
    cluster: FakeCluster, cli: Cli, file: Path, ttl_ms: int
) -> None:
    fill(cluster, 4)
    done = cli(f"kv import {export_of(file, [Item(b'a/leased', b'new', ttl_ms)])}")
    assert (done.code, cluster.machine.revision) == (8, 6)
    assert cli(done.advice[-1]).code == 0
    assert (contents(cluster)[b"a/leased"], cluster.ttl_ms(b"a/leased")) == (b"new", ttl_ms)


def test_an_export_omits_the_rest_of_an_ended_lease(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftnode.machine.kv.lease_plans.DELETED_KEYS_MAX", 1)
    fill(cluster, 4)
    apply(cluster, Txn([], [Assign(b"a/rest", b"", 7)]), Revoke(7))
    assert b"a/rest" in contents(cluster)
    assert [line["key"] for line in cli("kv export a/").lines[1:-1]] == ["a/plain"]


def test_one_revision_may_change_a_key_twice(
    cluster: FakeCluster, cli: Cli, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fill(cluster, 4)
    twice = Txn([], [Assign(b"a/0", b"v"), DeleteRange(b"a/0")])
    apply(cluster, twice)
    for command in ("kv history a/0 -o jsonl", "kv watch a/0 --after 0 --once"):
        assert [(line["revision"], line["op"]) for line in cli(command).lines] == [(7, "put"), (7, "delete")]
    assert cli("kv get a/0 --revision 7").error == "E_NOT_FOUND"
    monkeypatch.setattr("raftctl.exports.export_sources.PART_KEYS", 1)
    cluster.interfere = lambda _node, request: apply(cluster, twice) if isinstance(request, Read) else None
    file.write_text(cli("kv export a/").out)
    assert cli(f"kv import {file} --format jsonl --to b/ -o json").json["written"] == 2


def test_a_leased_key_counts_as_expiring_and_a_lease_does_not(cluster: FakeCluster, cli: Cli, tmp_path: Path) -> None:
    fill(cluster, 4)
    found = cli(f"snapshot inspect {snapshot_of(cluster.machine, tmp_path)} -o json").json
    assert (found["expiring"], found["leases"], found["leased"]) == (1, 2, 1)
    assert cli("kv get a/leased -o json").json["ttl_ms"] == 9000
    assert contents(cluster).keys() & read_expiring(SessionMachine(cluster.machine).snapshot()) == {b"a/leased"}
    assert keys_per_entry(3, 3) < DELETED_KEYS_MAX < keys_per_entry(4, 4) < keys_per_entry(3, 4)


def test_the_log_does_not_disprove_a_kept_value_or_a_moved_url() -> None:
    item, url = (kv.KeyValue(key, b"v", 1, 5, 2) for key in (b"k", member_key(1)))
    assert [is_written_by(item, view_of(Txn([], [Assign(b"k", v)]))) for v in (None, b"v", b"w")] == [True, True, False]
    level = LogEntryView(LogEntry(1, 5, b"", EntryKind.LEVEL), "")
    assert (is_written_by(url, level), is_written_by(item, level)) == (True, False)


@pytest.mark.parametrize(
    ("command", "writes"),
    [
        (Txn([], [], [Txn([], [Assign(b"secret/1", b"secret", 7)])], "secret"), True),
        (DeleteRange(b"secret", b""), True),
        (DeleteRange(b"secret", b"secret/1"), False),
        (Grant(7, 9000, "secret"), False),
        (Revoke(7, "secret"), False),
    ],
)
def test_a_filter_finds_the_keys_and_a_bundle_hides_them(command: kv.KvCommand, writes: bool) -> None:
    assert EntryFilter(key=b"secret/1").matches(view_of(command)) == writes
    assert b"secret" not in msgspec.msgpack.encode(leave_out(view_of(command), b"key"))
