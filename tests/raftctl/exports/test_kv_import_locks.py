"""raftctl kv import skips held locks, even if a lock is acquired during the import."""

from collections.abc import Callable
from contextlib import ExitStack
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from raftctl.exports import import_selection
from raftctl.exports.export_file import Item
from raftnode.client import Client
from raftnode.machine.kv.ttl_table import TtlTable
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.leases import lease_key
from raftnode.wire.slots import Origin, rivals
from tests.raftctl.conftest import Cli
from tests.raftctl.keys import apply, commands, contents, export_of
from tests.support.fake_node import FakeCluster

LOCK = kv.PutExpiring(b"job", b"holder", 60_000)
ITEMS = [Item(b"a", b"1"), Item(b"job", b"old")]
SHORTER = [Item(b"a", b"1"), Item(b"job", b"old", 6000)]


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return export_of(tmp_path / "keys.jsonl", ITEMS)


@pytest.fixture(autouse=True)
def status_has_the_level(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    status = cluster.status
    monkeypatch.setattr(cluster, "status", lambda node: replace(status(node), level=cluster.machine.level))


def take_lock(cluster: FakeCluster) -> None:
    cluster.machine.raise_level(2)
    guards = [kv.CreateRevisionIs(key, 0) for key in (LOCK.key, rivals(LOCK.key, LOCK.key)[0])]
    apply(cluster, kv.Delete(LOCK.key), kv.Transact(list(guards), [LOCK]))


def lock_is_kept(cluster: FakeCluster) -> bool:
    """Return whether the import has left the holder's key and its time to live as they were."""
    record = cluster.machine.record(LOCK.key)
    return record is not None and (record.version, cluster.ttl_ms(LOCK.key)) == (1, 60_000)


def before_each_write(cluster: FakeCluster, act: Callable[[kv.KvCommand], None]) -> None:
    """Let another client act just before each write of the import that concerns the lock's key."""

    def interfere(_node: int, request: Any) -> None:
        if isinstance(request, wire.Write) and LOCK.key in kv.written_keys(
            command := kv.decode_command(request.command)
        ):
            act(command)

    cluster.interfere = interfere


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ("--format jsonl", '{"key":"job","value":"old","ttl_ms":6000}'),
        ("--format jsonl", '{"key":"job","value":"holder","ttl_ms":60000}'),
        ("--format jsonl --from x/ --to ''", '{"key":"x/job","value":"old"}'),
        ("--format jsonl", '{"key":"job","value":"1"}\n{"op":"put","revision":7,"key":"job","value":"2"}'),
        ("--format consul", '[{"key":"job","flags":0,"value":"MQ=="}]'),
    ],
)
def test_a_held_lock_keeps_its_token_and_time_to_live(
    cluster: FakeCluster, cli: Cli, file: Path, options: str, text: str
) -> None:
    take_lock(cluster)
    file.write_text(text)
    for dry_run in ("--dry-run", ""):
        got = cli(f"kv import {file} {options} {dry_run} -o json").json
        assert (got["written"], got["unchanged"], got["held_locks"]) == (0, 0, 1)
    assert lock_is_kept(cluster)


@pytest.mark.parametrize("ttl_ms", [0, 6000, 9000, 3_600_000])
def test_a_repeated_import_writes_the_new_values(cluster: FakeCluster, cli: Cli, file: Path, ttl_ms: int) -> None:
    cluster.machine.raise_level(2)
    for item in (Item(b"a", b"1", 9000), Item(b"a", b"2", ttl_ms)):
        assert cli(f"kv import {export_of(file, [item])}").code == 0
    assert (contents(cluster), cluster.ttl_ms(b"a")) == ({b"a": b"2"}, ttl_ms)


def test_the_exit_code_says_that_a_lock_was_not_made_permanent(cluster: FakeCluster, cli: Cli, file: Path) -> None:
    take_lock(cluster)
    apply(cluster, kv.PutExpiring(b"long", b"", 3_600_000))
    export_of(file, [Item(b"job", b"old", 6000), Item(b"long", b"", 6000)])
    for _ in range(2):
        got = cli(f"kv import {file} --expiring permanent")
        assert (got.code, cluster.ttl_ms(b"long")) == (8, 0)
        assert lock_is_kept(cluster)
    assert (cli(*got.advice).code, cluster.ttl_ms(b"job")) == (0, 0)


@pytest.mark.parametrize("value", [b"60 app", b"60 other"])
def test_a_running_lease_of_a_gateway_keeps_its_revision(
    cluster: FakeCluster, cli: Cli, file: Path, value: bytes
) -> None:
    cluster.machine.raise_level(2)
    apply(cluster, kv.PutExpiring(lease_key(7), b"60 app", 60_000))
    before = cluster.machine.record(lease_key(7))
    assert cli(f"kv import {export_of(file, [Item(lease_key(7), value, 60_000)])} -o json").json["skipped"] == 1
    assert cluster.machine.record(lease_key(7)) == before


def test_the_warning_names_the_lock_and_an_option_overwrites_it(cluster: FakeCluster, cli: Cli, file: Path) -> None:
    take_lock(cluster)
    export_of(file, SHORTER)
    got = cli(f"kv import {file}")
    assert got.out == "changed: true  1 key written, 0 unchanged, 1 skipped\n"
    assert "'job'" in got.err
    assert lock_is_kept(cluster)
    assert cli(f"kv import {file} --overwrite-expiring").out == "changed: true  1 key written, 1 unchanged\n"
    assert (contents(cluster)[b"job"], cluster.ttl_ms(b"job")) == (b"old", 6000)


def test_if_absent_does_not_warn_and_cannot_overwrite(cluster: FakeCluster, cli: Cli, file: Path) -> None:
    take_lock(cluster)
    assert cli(f"kv import {file} --if-absent").err == ""
    assert cli(f"kv import {file} --if-absent -o json").json["unchanged_expiring"] == 1
    assert cli(f"kv import {file} --if-absent --overwrite-expiring").code == 2


def test_the_changes_in_an_export_delete_no_lock_and_write_each_key_once(
    cluster: FakeCluster, cli: Cli, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """So an import never takes a key that it has just written for a lock."""
    monkeypatch.setattr(import_selection, "BATCH_KEYS", 1)
    take_lock(cluster)
    export_of(file, [Item(b"a", b"1", 9000), Item(b"job", b"old"), Item(b"job", None, 0, 8), Item(b"a", b"2", 7000, 9)])
    got = cli(f"kv import {file} -o json").json
    assert (got["written"], got["unchanged"], contents(cluster)[b"a"], cluster.ttl_ms(b"a")) == (1, 0, b"2", 7000)
    assert (contents(cluster)[b"job"], cluster.ttl_ms(b"job")) == (LOCK.value, 60_000)


@pytest.mark.parametrize("level", [1, 2])
@pytest.mark.parametrize("existed", [False, True])
def test_a_lock_that_is_taken_between_the_read_and_the_write_is_kept(
    cluster: FakeCluster, cli: Cli, file: Path, level: int, existed: bool
) -> None:
    """At level 1, that lock raises the level."""
    cluster.machine.raise_level(level)
    if existed:
        apply(cluster, kv.Put(b"job", b"ordinary"))
    export_of(file, SHORTER if level == 2 else ITEMS)
    before_each_write(cluster, lambda _: cluster.ttl_ms(b"job") or take_lock(cluster))
    got = cli(f"kv import {file} -o json").json
    assert (got["written"], contents(cluster)[b"a"]) == (1, b"1")
    assert lock_is_kept(cluster)


def test_a_time_to_live_that_is_set_between_the_read_and_the_write_counts(
    cluster: FakeCluster, cli: Cli, file: Path
) -> None:
    cluster.machine.raise_level(2)
    apply(cluster, kv.Put(b"job", b"ordinary"))
    before_each_write(cluster, lambda _: cluster.ttl_ms(b"job") or apply(cluster, LOCK))
    assert cli(f"kv import {file}").code == 0
    assert (contents(cluster)[b"job"], cluster.ttl_ms(b"job")) == (b"old", 0)


@pytest.mark.parametrize("level", [1, 2])
def test_a_key_that_others_write_all_the_time_is_imported(
    cluster: FakeCluster, cli: Cli, file: Path, level: int
) -> None:
    """The feature level stays."""
    cluster.machine.raise_level(level)
    before_each_write(cluster, lambda _: apply(cluster, kv.Increment(b"job", 1)))
    assert cli(f"kv import {file} -o json").json["written"] == 2
    assert contents(cluster) == {b"a": b"1", b"job": b"old"}
    assert (kv.Transact in commands(cluster)) == (level == 2)


@pytest.mark.parametrize("level", [1, 2])
def test_a_busy_key_that_becomes_a_lock_is_kept(cluster: FakeCluster, cli: Cli, file: Path, level: int) -> None:
    """The lock comes just before the first write that ignores other writes. Another key has raised the level before."""
    cluster.machine.raise_level(level)

    def act(command: kv.KvCommand) -> None:
        cluster.machine.raise_level(2)
        conditions = command.when if isinstance(command, kv.Transact) else []
        if getattr(command, "expected_revision", None) is not None or kv.ModRevisionIs in map(type, conditions):
            apply(cluster, kv.Increment(b"job", 1))
        elif not cluster.ttl_ms(b"job"):
            take_lock(cluster)

    before_each_write(cluster, act)
    assert cli(f"kv import {export_of(file, SHORTER if level == 2 else ITEMS)}").code == 0
    assert lock_is_kept(cluster)


def test_a_key_that_is_always_created_anew_fails_the_import_after_the_other_keys(
    cluster: FakeCluster, cli: Cli, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(import_selection, "BATCH_KEYS", 1)
    cluster.machine.raise_level(2)
    export_of(file, reversed(ITEMS))
    numbers = count()
    before_each_write(cluster, lambda _: apply(cluster, kv.Delete(b"job"), kv.Put(b"job", b"%d" % next(numbers))))
    got = cli(f"kv import {file}")
    assert (got.code, got.error, "'job'" in got.err, contents(cluster)[b"a"]) == (7, "E_CONFLICT", True, b"1")


@pytest.mark.parametrize("slots", [1, 4])
@pytest.mark.parametrize("ttl_ms", [0, 6000, 3_600_000])
def test_held_locks_and_slots_are_skipped_and_counted(
    cluster: FakeCluster, cli: Cli, file: Path, slots: int, ttl_ms: int
) -> None:
    cluster.machine.raise_level(2)
    with Client(cluster.endpoints) as client, ExitStack() as stack:
        held = [stack.enter_context(client.lock("job", value="new", slots=slots)).key for _ in range(slots)]
        client.put("job/5", "new", ttl=30, expected_revision=0)
        cluster.machine.restore(list(cluster.machine.snapshot()))
        export_of(file, [Item(key, b"old", ttl_ms) for key in (*held, b"job/5")])
        for dry_run in ("--dry-run", ""):
            got = cli(f"kv import {file} {dry_run} -o json")
            counts = [got.json.get(name) for name in ("written", "unchanged", "skipped", "held_locks")]
            assert (got.code, counts) == (0, [1, 0, slots, slots])
        assert contents(cluster) == dict.fromkeys(held, b"new") | {b"job/5": b"old"}
        assert cli(f"kv import {file} --overwrite-expiring").code == 0
        assert set(contents(cluster).values()) == {b"old"}


def test_a_key_that_the_leader_cannot_tell_from_a_lock_keeps_its_value(
    cluster: FakeCluster, cli: Cli, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    take_lock(cluster)
    apply(cluster, kv.PutExpiring(b"a", b"", 3_600_000))
    monkeypatch.setattr(TtlTable, "origin", lambda *_: Origin.UNKNOWN)
    assert (cli(f"kv import {file}").code, contents(cluster)) == (8, {b"a": b"1", b"job": b"holder"})
    file.write_text('{"job": "holder"}')
    assert cli(f"kv import {file} --format json").code == 0, "it already has this value"


def test_each_batch_of_an_unsorted_file_takes_one_read(
    cluster: FakeCluster, cli: Cli, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(import_selection, "BATCH_KEYS", 10)
    export_of(file, [Item(b"%03d" % (number * 37 % 200), b"v") for number in range(200)])
    assert [cli(f"kv import {file} -o json").json["written"] for _ in range(2)] == [200, 0]
    assert cluster.count(wire.Read) == 2 * 20
