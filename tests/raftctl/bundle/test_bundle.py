"""raftctl bundle create, and what commands make of the file: against scripted nodes."""

import hashlib
import json
import os
import stat
import time
import zipfile
from collections.abc import Callable
from io import BytesIO
from pathlib import Path
from typing import Any

import msgspec
import pytest
import tomli_w

from raftctl.bundle.archive import BundleWriter
from raftctl.bundle.format import LogLine, log_entry, log_line, read_json
from raftctl.bundle.gather import leave_out
from raftctl.cli import registry
from raftctl.cli.context import CommandContext
from raftctl.offline.log_entries import same_entry
from raftnode.cli_common.advice import raftctl
from raftnode.cli_common.errors import ConditionFalse
from raftnode.config.values import rfc3339
from raftnode.core.types import EntryKind, LogEntry
from raftnode.wire import client as wire
from raftnode.wire.details import NodeDetails
from raftnode.wire.entries import WriteEntry
from raftnode.wire.kv import Put
from tests.raftctl.command_lines import COMMANDS
from tests.raftctl.conftest import Cli
from tests.support.fake_node import HANG_UP, SILENCE, FakeCluster, Reply

LEFT_OUT = "put (key and value left out) by alice"


@pytest.fixture(autouse=True)
def in_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def fill(cluster: FakeCluster, count: int) -> None:
    """Put writes of alice into the log."""
    for number in range(1, count + 1):
        command = msgspec.msgpack.encode(Put(b"orders/%d" % number, b"secret value"))
        cluster.append(msgspec.msgpack.encode(WriteEntry(0, 0, 0, command, "alice")), f"put orders/{number}")


def event(node: int, number: int, ago_s: float = 60.0) -> wire.EventRecord:
    """Return an event of some time ago."""
    return wire.EventRecord(f"{node}:{number}", rfc3339(time.time() - ago_s), f"n{node}", "role.changed", 1, {})


def contents(file: str) -> dict[str, bytes]:
    with zipfile.ZipFile(file) as bundle:
        return {name: bundle.read(name) for name in bundle.namelist()}


@pytest.mark.parametrize("kind", EntryKind)
def test_an_entry_of_every_kind_can_be_in_a_bundle(kind: EntryKind) -> None:
    """A new kind needs a name there."""
    view = wire.LogEntryView(LogEntry(2, 7, b"data", kind), "summary")
    assert log_entry(read_json(log_line(view), LogLine), "") == view


def test_a_bundle_can_be_read_with_standard_tools(cluster: FakeCluster, cli: Cli) -> None:
    """A zip file of text and JSON for its owner only, with the SHA-256 of each file."""
    fill(cluster, 3)
    cluster.details[2] = NodeDetails(host="db2", log_lines=["one", "two\x1b[2J"])
    got = cli("bundle create fault.zip -o json").json
    data = Path("fault.zip").read_bytes()
    assert (got["sha256"], got["size_bytes"]) == (hashlib.sha256(data).hexdigest(), len(data))
    assert (got["nodes"], got["missing"]) == (["n1", "n2", "n3"], [])
    assert stat.S_IMODE(os.stat("fault.zip").st_mode) == 0o600
    files = contents("fault.zip")
    manifest = json.loads(files.pop("manifest.json"))
    assert manifest["schema"] == "raftctl.bundle/1"
    assert {f["name"]: f["sha256"] for f in manifest["files"]} == {
        name: hashlib.sha256(content).hexdigest() for name, content in files.items()
    }
    assert json.loads(files["node-2/details.json"])["host"] == "db2"
    assert files["node-2/daemon.log"] == b"one\ntwo\\x1b[2J\n"
    assert "cluster demo  HEALTHY  3/3 voters up" in files["README.txt"].decode()


def test_keys_and_values_are_left_out_and_shown_as_missing(cluster: FakeCluster, cli: Cli) -> None:
    """Missing is null, and never empty. Two nodes' entries can still be compared, and an export is refused."""
    fill(cluster, 2)
    denied = msgspec.structs.replace(event(1, 1), type="access.denied", data={"caller": "bob", "key": "orders/1"})
    cluster.events = [denied]
    cli("bundle create fault.zip")
    files = contents("fault.zip")
    assert not [name for name, content in files.items() if b"orders" in content or b"secret value" in content]
    assert files["node-1/log.jsonl"] == files["node-2/log.jsonl"]
    first, _ = cli("log range 1 2 --bundle fault.zip -o jsonl").lines
    assert (first["data"], first["by"], first["summary"]) == (None, "alice", LEFT_OUT)
    assert first["bytes"] == len(cluster.log[0].entry.data)
    (found,) = cli("events list --bundle fault.zip -o json").json["events"]
    assert found["data"] == {"caller": "bob", "key": None}
    assert LEFT_OUT in cli("log range 1 2 --bundle fault.zip").out
    assert cli("log stats --bundle fault.zip -o json").json["operations"][0]["operation"] == "put"
    assert cli("log diff n1 n2 --bundle fault.zip -o name").out == "equal\n"
    assert "[E_LEFT_OUT, exit 3]" in cli("log range 1 2 --key orders/1 --bundle fault.zip").err
    got = cli("log export 1 2 --file out --bundle fault.zip")
    assert (got.code, "[E_LEFT_OUT, exit 3]" in got.err, os.path.exists("out")) == (3, True, False)
    cli("bundle create fault.zip --force --values")
    assert "key=orders/1" in cli("events list --bundle fault.zip").out
    assert cli("log export 1 2 --bundle fault.zip").out == cli("log export 1 2").out
    assert cli("log diff n1 fault.zip/n2 -o name").out == "equal\n"
    assert "write: fault.zip/n1" in cli("log diff n1 fault.zip").err
    # Each bundle has its own checksums for what it leaves out, so different ones are no difference.
    for name in ("one.zip", "other.zip"):
        cli(f"bundle create {name}")
    assert cli("log diff one.zip/n1 one.zip/n2 -o name").out == "equal\n"
    assert "[E_LEFT_OUT, exit 3]" in cli("log diff one.zip/n1 other.zip/n1").err


def test_an_entry_without_its_data_is_compared_with_its_like_only(cluster: FakeCluster) -> None:
    """Not with one that has them: it would differ from every one, its own original included."""
    fill(cluster, 2)
    first, second = cluster.log
    short = leave_out(first, b"key")
    assert same_entry(short, leave_out(first, b"key"))
    assert not same_entry(short, second)
    with pytest.raises(ConditionFalse, match="the data of entry 1 is not in the bundle"):
        same_entry(short, first)


def test_what_a_node_does_not_give_is_named_and_the_rest_is_saved(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One is stopped, one refuses its log, one falls silent; one hangs up when asked for details."""
    monkeypatch.setattr("raftctl.bundle.gather.ANSWER_S", 0.5)
    fill(cluster, 2)
    cluster.stop(3)

    def interfere(node: int, request: Any) -> Reply | None:
        match request:
            case wire.GetLog() if node == 1:
                return wire.Failed(0, wire.ErrorCode.DENIED, "you may not read the log")
            case wire.GetDetails() if node == 1:
                return HANG_UP
            case wire.GetEvents() if node == 2:
                return SILENCE
        return None

    cluster.interfere = interfere
    got = cli("bundle create fault.zip")
    assert got.code == 0
    assert "missing: n3: connection refused\nmissing: log of n1: you may not read the log\n" in got.err
    missing = json.loads(contents("fault.zip")["manifest.json"])["missing"]
    assert [(m["node"], m["what"]) for m in missing] == [
        ("n3", "everything"),
        ("n1", "log"),
        ("n1", "details"),
        ("n2", "events"),
        ("n2", "log"),
        ("n2", "details"),
    ]
    assert cluster.count(wire.GetEvents) == 3
    assert "n3    3   voter   down" in cli("status --bundle fault.zip").out
    got = cli("log tail --bundle fault.zip")
    assert (got.code, got.out) == (3, "")
    assert "the bundle has no log of n1" in got.err
    assert "you may not read the log" in got.err


def test_the_status_is_of_the_time_after_silent_nodes_were_waited_for(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The leader has stopped without closing its connections, and the others elect another one meanwhile."""
    monkeypatch.setattr("raftctl.commands.bundle.ANSWER_S", 0.5)

    def elect(node: int, request: Any) -> Reply | None:
        if node == 1:
            cluster.leader = 2
            return SILENCE
        return wire.StatusResult(0, cluster.status(node)) if isinstance(request, wire.GetStatus) else None

    cluster.interfere = elect
    got = cli("bundle create fault.zip -o json").json
    assert [(m["node"], m["what"]) for m in got["missing"]] == [("n1", "everything")]
    assert cli("status --bundle fault.zip -o json").json["leader"]["name"] == "n2"


@pytest.mark.long
def test_what_there_was_no_time_for_is_named(cluster: FakeCluster, cli: Cli) -> None:
    """The bundle is there all the same, with the status of every node. Each of them had its share of the time."""
    cluster.interfere = lambda node, request: None if isinstance(request, wire.GetStatus) else SILENCE
    got = cli("bundle create fault.zip --timeout 3s -o json").json
    assert {m["node"] for m in got["missing"] if m["reason"].startswith("no answer ")} == {"n1", "n2", "n3"}
    assert cluster.count(wire.ListSnapshots) == 3
    assert "3/3 voters up" in cli("status --bundle fault.zip").out


def test_what_fails_half_way_never_looks_whole() -> None:
    """Standard output keeps what was written: the list of files, without which it is no zip file, must not follow."""
    written: list[bytes] = []

    def fail() -> None:
        with BundleWriter(written.append, 0.0) as writer:
            writer.add("README.txt", b"text")
            raise KeyError

    with pytest.raises(KeyError):
        fail()
    assert b"README.txt" in b"".join(written)
    assert not zipfile.is_zipfile(BytesIO(b"".join(written)))


def test_a_node_is_asked_where_it_answered(cluster: FakeCluster, cli: Cli) -> None:
    """Through a tunnel, for example, behind which its own address means another machine or none."""
    fill(cluster, 1)
    tunnel = cluster.nodes[1].address
    cluster.members = [wire.MemberStatus(1, "n1", "127.0.0.1:1", "voter")]
    got = cli("bundle create fault.zip -o json -e", tunnel)
    assert got.json["missing"] == []
    assert cli("log tail --bundle fault.zip -o name").out == "1\n"


def test_a_bundle_is_whole_or_not_there(cluster: FakeCluster, cli: Cli) -> None:
    """It replaces a file only with --force, and nothing if no node answers."""
    Path("mine").write_text("mine")
    assert cli("bundle create mine").code == 6
    assert cluster.count(wire.GetStatus) == 0
    for node in cluster.nodes:
        cluster.stop(node)
    assert cli("bundle create mine --force").code == 4
    assert os.listdir() == ["mine"]
    assert Path("mine").read_text() == "mine"


def test_every_command_that_takes_a_bundle_names_it(cluster: FakeCluster, cli: Cli) -> None:
    """In its JSON, with the time at which it was made."""
    fill(cluster, 3)
    status = cluster.status

    def with_tls(node: int) -> wire.NodeStatus:
        return msgspec.structs.replace(status(node), tls=wire.TlsStatus("required", plain_peers=[node % 3 + 1]))

    cluster.interfere = lambda node, request: (
        wire.StatusResult(0, with_tls(node)) if isinstance(request, wire.GetStatus) else None
    )
    made = cli("bundle create --values fault.zip -o json").json
    nodes = [{"id": m.id, "name": m.name, "address": m.address, "data_dir": m.name} for m in status(1).members]
    Path("cluster.toml").write_text(tomli_w.dumps({"cluster": {"name": "demo"}, "node": nodes}))
    words = {"LEADER": "n1", "OTHER": "n2", "FILE": "cluster.toml"}
    for command in COMMANDS:
        if command.endswith("-o json"):
            got = cli(" ".join(words.get(word, word) for word in command.split()), "--bundle", "fault.zip")
            assert (got.json["bundle"], got.json["as_of"]) == ("fault.zip", made["created_at"]), command


def test_times_are_relative_to_the_bundle(cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """A week later, the last ten minutes are still those before it was made, and no certificate has ended since."""
    cluster.events = [event(1, 1, ago_s=3600), event(1, 2), event(2, 1)]
    ends = wire.TlsStatus("required", until=rfc3339(time.time() + 20 * 86400))
    cluster.interfere = lambda node, request: (
        wire.StatusResult(0, msgspec.structs.replace(cluster.status(node), tls=ends))
        if isinstance(request, wire.GetStatus)
        else None
    )
    made = cli("bundle create fault.zip -o json").json["created_at"]
    week_later = time.time() + 7 * 86400
    monkeypatch.setattr(time, "time", lambda: week_later)
    found = cli("events list --since 10m --bundle fault.zip -o json").json
    assert [e["cursor"] for e in found["events"]] == ["1:2,2:0,3:0", "1:2,2:1,3:0"]
    assert (found["as_of"], found["bundle"]) == (made, "fault.zip")
    got = cli("status --bundle fault.zip")
    assert got.err == f"as of {made}, from fault.zip\n"
    assert "HEALTHY" in got.out
    assert "DEGRADED" in cli("status").out
    assert "certificate" not in cli("tls status --bundle fault.zip").err
    assert "certificate" in cli("tls status").err


def test_a_gap_in_the_events_stays_a_gap(cluster: FakeCluster, cli: Cli) -> None:
    """One at the beginning, because the node no longer has what was before, and one between two events."""
    pages = {
        "": wire.EventsResult(0, [event(1, 5)], "1:5", 0, event(1, 5).ts),
        "1:5": wire.EventsResult(0, [event(1, 9), event(1, 10)], "1:10", 3),
    }
    cluster.interfere = lambda node, request: (
        pages.get(request.cursor) if isinstance(request, wire.GetEvents) and node == 1 else None
    )
    cli("bundle create fault.zip")
    for words in ("events list --since 2h -o json", "events list --since 1:5 --node 1 -o json"):
        live, saved = cli(words).json, cli(f"{words} --bundle fault.zip").json
        assert saved["gaps"] == live["gaps"] != []
        assert saved["events"] == live["events"] != []


def test_entries_that_are_not_in_the_bundle_are_not_passed_over(cluster: FakeCluster, cli: Cli) -> None:
    """With -n, or where the room ends, only the newest entries are there; the error says from where on."""
    fill(cluster, 9)
    cli("bundle create fault.zip -n 4")
    got = cli("log range 1 9 --bundle fault.zip")
    assert (got.code, got.out) == (3, "")
    assert "entry 1 of n1 is not in the bundle, which has 6 to 9" in got.err
    assert "raftctl --bundle fault.zip log tail --from 6" in got.err
    assert cli("log tail --from 6 --bundle fault.zip -o name").out == "6\n7\n8\n9\n"
    assert cli("log stats --bundle fault.zip -o json").json["entries"] == 4


def test_what_is_too_large_is_cut_and_named(cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """The newest entries stay, and every reader has the same limit."""
    monkeypatch.setattr("raftctl.bundle.archive.RESERVED_BYTES", 64 * 1024 * 1024 - 50_000)
    fill(cluster, 200)
    got = cli("bundle create fault.zip")
    assert "missing: log of n1: the bundle is too full for the entries before " in got.err
    assert cli("log tail -n 1 --bundle fault.zip -o name").out == "200\n"


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        ("status -e a:1", "no node is contacted"),
        ("status --watch", "nothing in a bundle changes"),
        ("events tail -f", "nothing in a bundle changes"),
        ("log info --data-dir x", "only one source"),
        ("kv put a b", "it needs the running cluster"),
        ("member remove n1", "it needs the running cluster"),
    ],
)
def test_what_excludes_a_bundle_says_why(cli: Cli, words: str, reason: str) -> None:
    """Before the file is looked at, and whatever the command."""
    got = cli(f"{words} --bundle fault.zip")
    assert (got.code, got.out) == (2, "")
    assert "--bundle" in got.err
    assert reason in got.err


def test_messages_name_the_bundle_in_commands_that_take_it() -> None:
    """And in no other."""
    status = registry.load("status")
    ctx = CommandContext(status, status.bind({"bundle": "fault.zip"}))
    named = {path for path in registry.COMMANDS if "--bundle" in ctx.render(raftctl(path))}
    assert named == {path for path in registry.COMMANDS if registry.load(path).from_bundle}


def _change(name: str, old: bytes, new: bytes, *, kind: int = zipfile.ZIP_DEFLATED) -> Callable[[bytes], bytes]:
    """Return what changes one file of a bundle."""

    def change(data: bytes) -> bytes:
        target = BytesIO()
        with zipfile.ZipFile(BytesIO(data)) as found, zipfile.ZipFile(target, "w", kind) as made:
            for each in found.namelist():
                content = found.read(each)
                made.writestr(each, content.replace(old, new) if each == name else content)
        return target.getvalue()

    return change


@pytest.mark.long
@pytest.mark.parametrize(
    ("damage", "said"),
    [
        (lambda data: data[:-30], "is damaged: at byte "),
        (lambda data: b"", "is not a bundle"),
        (lambda data: b"#!/bin/sh\n", "it is not a zip file"),
        (_change("manifest.json", b"raftctl.bundle/1", b"raftctl.bundle/2"), "is a bundle of version 2"),
        (_change("manifest.json", b"raftctl.bundle/1", b"other/1"), "is not a bundle"),
        (_change("manifest.json", b'"nodes": [', b'"nodes": [7,'), "is damaged: manifest.json"),
        (_change("node-1/status.json", b"n1", b"n9"), "node-1/status.json"),
        (
            _change("node-1/status.json", b'"cluster_id"', b" " * (65 << 20)),
            "the unpacked files are larger than 64 MiB",
        ),
        (_change("", b"", b"", kind=zipfile.ZIP_LZMA), "compression method 14"),
    ],
)
def test_a_damaged_or_foreign_file_is_named(
    cluster: FakeCluster, cli: Cli, damage: Callable[[bytes], bytes], said: str
) -> None:
    """Exit 3 with the file and the member or byte in it: nothing in a bundle is trusted."""
    cli("bundle create fault.zip")
    Path("fault.zip").write_bytes(damage(Path("fault.zip").read_bytes()))
    got = cli("status --bundle fault.zip")
    assert (got.code, got.out) == (3, "")
    assert "error: fault.zip is" in got.err
    assert said in got.err


def test_a_bundle_that_is_not_there_is_a_wrong_command_line(cli: Cli) -> None:
    """Like every other file that a command line names."""
    assert cli("status --bundle nowhere.zip").code == 2
