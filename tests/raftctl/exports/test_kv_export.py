"""raftctl kv export and kv import."""

import gzip
import json
from collections.abc import Callable, Iterable
from hashlib import sha256
from itertools import count
from pathlib import Path
from random import Random
from typing import Any
from zlib import crc32

import pytest
from msgspec.structs import replace

from raftctl.commands.kv import import_
from raftctl.exports import export_sources, import_selection
from raftnode.machine.kv.machine import KvMachine
from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.raftctl.conftest import Cli
from tests.raftctl.keys import FIVE, apply, commands, contents, export_of, feed, snapshot_of
from tests.support.fake_node import HANG_UP, FakeCluster, Reply
from tests.support.shared_machine import SharedMachine

ODD = {b"a/\xff": b"\xfe\0", b"a/empty": b"", b"a/nul\0": "é\u2028\x7f\r\n".encode()}


def report_level(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, level: int) -> None:
    """Raise the feature level, also in the nodes' status, which an import goes by."""
    cluster.machine.raise_level(level)
    status = cluster.status
    monkeypatch.setattr(cluster, "status", lambda node: replace(status(node), level=level))


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "keys.jsonl"


def test_any_bytes_come_back_and_the_feature_level_stays(cluster: FakeCluster, cli: Cli, file: Path) -> None:
    """A second import has nothing to do."""
    apply(cluster, kv.Put(b"other", b"1"), *(kv.Put(*pair) for pair in ODD.items()))
    got = cli("kv export a/")
    file.write_text(got.out)
    head, empty, *_, end = got.lines
    assert (head["schema"], head["cluster_id"], head["prefix"]) == ("raftctl.kv.export/1", "c0ffee", "a/")
    assert empty == {"key": "a/empty", "value": "", "crc": empty["crc"]}
    before = got.out[: got.out.rindex("{")].encode()
    assert (end["revision"], end["keys"], end["sha256"]) == (4, 3, sha256(before).hexdigest())
    assert got.out.replace("\n", "").isprintable()
    assert cli(f"kv import {file} --to b/ --dry-run -o json").json["written"] == 3
    assert len(cluster.log) == 4
    assert cli(f"kv import {file} --to b/").out == "changed: true  3 keys written, 0 unchanged\n"
    assert contents(cluster, b"b/") == contents(cluster, b"a/")
    assert commands(cluster) == [kv.Put] * 7
    assert cli(f"kv import {file} --to b/ -o json").json == {
        "schema": "raftctl.kv.import/1",
        "changed": False,
        "written": 0,
        "unchanged": 3,
        "unchanged_expiring": 0,
        "skipped": 0,
        "export_revision": 4,
    }
    assert cli(f"kv import {file} --from a/e --to c/").code == 0
    assert contents(cluster, b"c/") == {b"mpty": b""}
    assert cli(f"kv import {file} --from z/").code == 3
    assert "line 2 would have 0 bytes" in cli(f"kv import {file} --from a/empty --to ''").err


@pytest.mark.parametrize("seed", range(3))
def test_an_export_is_of_one_revision_while_others_write(
    cluster: FakeCluster, cli: Cli, file: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    """Keys on both sides of the part that is read change before each request, and so do their times to live."""
    cluster.machine.raise_level(2)

    def state(prefix: bytes) -> dict[bytes, tuple[bytes, int]]:
        return {key: (value, cluster.ttl_ms(prefix + key)) for key, value in contents(cluster, prefix).items()}

    monkeypatch.setattr(export_sources, "PART_KEYS", 3)
    random, states = Random(seed), {}
    apply(cluster, *(kv.Put(b"a/%02d" % n, b"old") for n in range(0, 20, 2)))

    def write(_node: int, request: Any) -> None:
        for _ in range(4 * isinstance(request, wire.Read)):
            key = b"a/%02d" % random.randrange(20)
            put = kv.PutExpiring(key, random.randbytes(4), random.randrange(3) * 9000)
            apply(cluster, random.choice([put, kv.Delete(key)]))
            states[cluster.machine.revision] = state(b"a/")

    cluster.interfere = write
    got = cli("kv export a/")
    cluster.interfere = lambda _node, _request: None
    file.write_text(got.out)
    assert got.lines[-1]["changes"] > 0
    assert cli(f"kv import {file} --to b/ --if-absent").code == 0
    assert state(b"b/") == states[got.lines[-1]["revision"]]


def test_the_times_to_live_need_the_right_to_read_their_prefix() -> None:
    assert KvMachine().query_keys(kv.encode(kv.WithTtls(kv.Changes(b"a/", 0)))) == (b"a/",)


def test_an_export_fails_if_changes_are_forgotten(
    cluster: FakeCluster, cli: Cli, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(export_sources, "PART_KEYS", 1)
    cluster.machine = SharedMachine(changes_max=2)
    cluster.interfere = lambda _node, _request: apply(cluster, *(kv.Put(b"%d" % n, b"") for n in range(5)))
    got = cli("kv export")
    assert (got.code, got.error, "sha256" in got.out) == (3, "E_INCOMPLETE", False)


def test_a_snapshot_has_the_times_to_live(
    cluster: FakeCluster, cli: Cli, file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only an import that keeps them needs the feature level."""
    source = KvMachine()
    source.raise_level(2)
    for index, (key, ttl_ms) in enumerate([(b"0", 8000), (b"a/1", 0), (b"a/2", 9000), (b"a/3", 0)], start=1):
        source.apply(index, kv.encode(kv.PutExpiring(key, b"v", ttl_ms)))
    snapshot = snapshot_of(source, tmp_path)
    got = cli(f"kv export a/ --snapshot {snapshot}")
    assert [(line["key"], line.get("ttl_ms")) for line in got.lines[1:-1]] == [
        ("a/1", None),
        ("a/2", 9000),
        ("a/3", None),
    ]
    feed(monkeypatch, snapshot.read_bytes())
    assert cli("kv export a/ --snapshot -").out == got.out
    feed(monkeypatch, snapshot.read_bytes()[:-30])
    cut = cli("kv export --snapshot -")
    assert (cut.code, cut.out, "/proc" in cut.err) == (3, "", False)

    file.write_text(got.out)
    cluster.interfere = lambda _node, request: (
        wire.Failed(0, wire.ErrorCode.BAD_REQUEST, "unknown") if isinstance(request, wire.EvaluateWrite) else None
    )
    refused = cli(f"kv import {file}")
    assert (refused.code, refused.advice, cluster.log) == (2, [f"kv import --expiring skip {file}"], [])
    assert cli(f"kv import {file} --expiring skip -o json").json["skipped"] == 1
    assert cli(f"kv import {file} --expiring permanent -o json").json["written"] == 1
    assert commands(cluster) == [kv.Put] * 3
    cluster.interfere = lambda _node, _request: None
    cluster.machine.raise_level(2)
    assert cli(f"kv import {file} --to b/").code == 0
    assert (commands(cluster)[3:], cluster.ttl_ms(b"b/1"), cluster.ttl_ms(b"b/2")) == ([kv.Transact], 0, 9000)


def sealed(record: dict[str, Any]) -> bytes:
    body = json.dumps(record, separators=(",", ":")).encode()[:-1]
    return body + b',"crc":"%08x"}\n' % crc32(body)


Edit = Callable[[list[bytes]], Iterable[bytes]]
DAMAGE: list[tuple[Edit, str, str]] = [
    (lambda _: [], "E_DAMAGED", "it is empty"),
    (lambda lines: lines[:-1], "E_DAMAGED", "truncated at line 6"),
    (lambda lines: [*lines[:3], lines[3][:9]], "E_DAMAGED", "truncated at line 4"),
    (lambda lines: lines[1:], "E_DAMAGED", "its beginning is missing"),
    (lambda lines: [line.replace(b"k3", b"k9") for line in lines], "E_DAMAGED", "damaged at line 5"),
    (lambda lines: lines[:2] + lines[3:], "E_DAMAGED", "had 5 lines of keys, and has 4"),
    (lambda lines: [lines[0], lines[2], lines[1], *lines[3:]], "E_DAMAGED", "SHA-256"),
    (lambda lines: lines * 2, "E_DAMAGED", "damaged at line 8"),
    (lambda lines: lines[:3] + lines, "E_DAMAGED", "another export begins"),
    (lambda lines: [b"".join(lines).decode().encode("cp1252")], "E_DAMAGED", "another encoding"),
    (lambda lines: [b"".join(lines).decode().encode("utf-16")], "E_DAMAGED", "iconv -f UTF-16"),
    (lambda lines: [gzip.compress(b"".join(lines))], "E_COMPRESSED", "gzip -dc"),
    (lambda lines: [lines[0].replace(b"/1", b"/2"), *lines[1:]], "E_VERSION", "line 1 has the schema"),
    (lambda lines: [*lines[:2], sealed({"key": "k", "value": "", "owner": 1})], "E_VERSION", "line 3"),
]


@pytest.mark.parametrize(("edit", "code", "text"), DAMAGE, ids=[text for _, _, text in DAMAGE])
def test_a_bad_export_is_refused_before_any_node_is_asked(
    cli: Cli, file: Path, monkeypatch: pytest.MonkeyPatch, edit: Edit, code: str, text: str
) -> None:
    """From a file, and from standard input."""
    monkeypatch.setattr(import_, "Pipeline", None)
    file.write_bytes(b"".join(edit(export_of(file, FIVE).read_bytes().splitlines(keepends=True))))
    feed(monkeypatch, file.read_bytes())
    for got in (cli(f"kv import {file}"), cli("kv import -")):
        assert (got.code, got.error, text in got.err) == (3, code, True), got.err


def test_an_editor_on_windows_does_no_harm(
    cluster: FakeCluster, cli: Cli, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    feed(monkeypatch, b"\xef\xbb\xbf" + export_of(file, FIVE).read_bytes().replace(b"\n", b"\r\n") + b"\r\n")
    assert cli("kv import -").code == 0
    assert contents(cluster) == {item.key: item.value for item in FIVE}


@pytest.mark.parametrize("level", [1, 2])
def test_if_absent_also_keeps_a_key_that_comes_during_the_import(
    cluster: FakeCluster, cli: Cli, file: Path, level: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    report_level(cluster, monkeypatch, level)
    apply(cluster, kv.Put(b"k0", b"there"))
    cluster.interfere = lambda _node, request: (
        apply(cluster, kv.Put(b"k3", b"first")) if isinstance(request, wire.OpenSession) else None
    )
    got = cli(f"kv import {export_of(file, FIVE)} --if-absent -o json").json
    assert (got["written"], got["unchanged"]) == (3, 2)
    assert contents(cluster) == {item.key: item.value for item in FIVE} | {b"k0": b"there", b"k3": b"first"}


def test_each_key_is_written_once_if_the_leader_changes(cluster: FakeCluster, cli: Cli, file: Path) -> None:
    """The old leader applies the third write, but does not answer it."""

    def fail(node: int, request: Any) -> Reply | None:
        if node == 1 and isinstance(request, wire.Write) and request.sequence == 3:
            cluster._write(request)
            cluster.leader = 2
            return HANG_UP
        return None

    cluster.interfere = fail
    assert cli(f"kv import {export_of(file, FIVE)} --if-absent -o json").json["written"] == 5
    assert len(cluster.log) == 5


def test_an_import_that_has_stopped_can_be_repeated(
    cluster: FakeCluster, cli: Cli, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its exit code does not say that nothing was done."""
    monkeypatch.setattr(import_selection, "BATCH_KEYS", 2)
    writes = count(1)
    cluster.interfere = lambda _node, request: (
        wire.Failed(0, wire.ErrorCode.NO_SPACE, "full")
        if isinstance(request, wire.Write) and next(writes) == 4
        else None
    )
    stopped = cli(f"kv import {export_of(file, FIVE)}")
    assert (stopped.code, stopped.error) == (7, "E_NO_SPACE")
    assert cli(*stopped.advice).out == "changed: true  2 keys written, 3 unchanged\n"
    assert len(cluster.log) == 5


def test_an_import_does_not_hide_that_its_keys_will_expire(
    cluster: FakeCluster, cli: Cli, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A key that is overwritten keeps its time to live, if the file records none."""
    report_level(cluster, monkeypatch, 2)
    apply(cluster, *(kv.PutExpiring(key, b"1", 9000) for key in (b"a", b"b", b"c")))
    file.write_text('{"key":"a","value":"1"} {"key":"b","value":"2"} {"key":"c","value":"1","ttl_ms":9000}')
    line = f"kv import {file} --format jsonl --expiring permanent"
    done = cli(f"{line} -o json")
    assert [cluster.ttl_ms(key) for key in (b"a", b"b", b"c")] == [9000, 9000, 0]
    assert (done.json["written"], done.json["still_expiring"]) == (2, 2)
    assert cli(line).out == "changed: false  0 keys written, 3 unchanged (2 with a TTL); kept the TTL of 2 keys\n"
