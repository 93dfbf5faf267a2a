"""log range, log tail and log export with conditions: the same entries of a node and of its data directory."""

import hashlib
from pathlib import Path

import msgspec
import pytest

from raftctl.cluster.comparison import is_written_by
from raftnode.core.types import EntryKind, LogEntry
from raftnode.machine.sessions.machine import encode_write
from raftnode.wire import kv
from raftnode.wire.client import GetLog, LogEntryView
from tests.raftctl.conftest import Cli
from tests.raftctl.data_dirs import log_entries, make_data_dir
from tests.support.fake_node import FakeCluster


@pytest.fixture(params=["online", "offline"])
def place(request: pytest.FixtureRequest, cluster: FakeCluster, tmp_path: Path) -> str:
    """Return the option that reads a log of 12 entries: its term 1 ends with entry 8, its session is 2."""
    cluster.log = [LogEntryView(entry, f"entry {entry.index}") for entry in log_entries(12)]
    return "" if request.param == "online" else f"--data-dir {make_data_dir(tmp_path / 'n1')}"


@pytest.mark.long
@pytest.mark.parametrize(
    ("conditions", "indexes"),
    [
        ("--where kind=noop", [1]),
        ("--where kind=command --term 1", [2, 3, 4, 5, 6, 7, 8]),
        ("--where kind=configuration", []),
        ("--term 2", [9, 10, 11, 12]),
        ("--term 2-9", [9, 10, 11, 12]),
        ("--key plain", [3, 6, 9, 12]),
        ("--key plain --term 2", [9, 12]),
        ("--session 2 --term 1", [2, 3, 4, 5, 6, 7, 8]),
        ("--session 3", []),
    ],
)
def test_only_entries_that_meet_every_condition_are_shown(
    cli: Cli, place: str, conditions: str, indexes: list[int]
) -> None:
    """log range, log tail and log export agree; tail shows the last ones that match."""
    got = cli(f"log range 1 12 {conditions} -o json {place}")
    assert (got.code, [e["index"] for e in got.json["entries"]]) == (0, indexes)
    assert [e["index"] for e in cli(f"log tail -n 2 {conditions} {place}").lines] == indexes[-2:]
    head, *entries, end = cli(f"log export 1 12 {conditions} {place}").lines
    assert [e["index"] for e in entries] == indexes
    assert (head["count"], end["count"]) == (None, len(indexes))
    assert head["filter"]


def test_raw_writes_the_values_and_nothing_else(cli: Cli, place: str, tmp_path: Path) -> None:
    """So the value that a key had before is found again."""
    assert cli(f"log range 1 6 --key plain --raw {place}").out == "value 3value 6"
    assert cli(f"log tail -n 1 --key plain --raw {place}").out == "value 12"
    assert cli(f"log tail --from 10 --raw {place}").out == "value 10value 11value 12"
    got = cli(f"log export 1 12 --key plain --term 2 --raw --file {tmp_path / 'value'} {place}")
    assert got.out.splitlines()[0].startswith("changed: true  wrote entries 1 to 12 of n1, 2 of them, to ")
    assert (tmp_path / "value").read_bytes() == b"value 9value 12"
    assert got.out.splitlines()[-1] == f"sha256 {hashlib.sha256(b'value 9value 12').hexdigest()}"
    for words in ("range 1 12", "tail", f"export 1 12 --file {tmp_path / 'none'}"):
        got = cli(f"log {words} --key missing --raw {place}")
        assert (got.code, got.out) == (3, "")
        assert "there is no value to write" in got.err
    assert not (tmp_path / "none").exists()


def test_a_deletion_is_found_by_its_key_and_has_no_value(cluster: FakeCluster, cli: Cli) -> None:
    """As an increment; a command of another machine has no key."""
    data = [
        kv.encode(kv.Put(b"k", b"v")),
        kv.encode(kv.Delete(b"k")),
        kv.encode(kv.Increment(b"k", 1)),
        kv.encode(kv.CompareAndSet(b"k", None, b"w")),
        b"\xc1",
    ]
    cluster.log = [LogEntryView(LogEntry(1, i, encode_write(0, 0, 0, d)), "s") for i, d in enumerate(data, 1)]
    cluster.log.append(LogEntryView(LogEntry(1, 6, b"\xc1", EntryKind.COMMAND), "s"))
    assert cli("log range 1 6 --key k -o name").out.split() == ["1", "2", "3", "4"]
    assert cli("log tail --key k --raw").out == "vw"


def test_commands_on_several_keys_are_found_by_each_of_them(cluster: FakeCluster, cli: Cli) -> None:
    """A transaction by the keys that it may write, and --raw has the values for this key only."""
    commands = [
        kv.PutExpiring(b"lock", b"h1", 30_000),
        kv.Transact([kv.ValueIs(b"lock", b"h1")], [kv.Put(b"k", b"1"), kv.Put(b"n", b"2"), kv.GetKey(b"x")]),
        kv.Expire([(b"lock", 1)]),
        kv.DeletePrefix(b"l"),
        kv.Clock(1),
    ]
    entries = [LogEntry(1, i, encode_write(0, 0, 0, kv.encode(command))) for i, command in enumerate(commands, 1)]
    cluster.log = [LogEntryView(entry, "s") for entry in entries]
    for key, indexes in {"lock": ["1", "3", "4"], "k": ["2"], "n": ["2"], "x": []}.items():
        assert cli(f"log range 1 5 --key {key} -o name").out.split() == indexes
    assert cli("log range 1 5 --key n --raw").out == "2"
    assert cli("log range 1 5 --raw").out == "h112"
    item = kv.KeyValue(b"n", b"2", 2, 2, 1)
    assert [is_written_by(item, view) for view in cluster.log] == [False, True, False, False, False]
    changed = [is_written_by(msgspec.structs.replace(item, value=b"3"), view) for view in cluster.log]
    assert not any(changed)


def test_the_last_entries_that_match_are_searched_from_the_end(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No more of the log is read than it takes, and an entry that was compacted meanwhile ends the search."""
    monkeypatch.setattr("raftctl.log.source.PART_ENTRIES", 3)
    cluster.log = [LogEntryView(entry, "s") for entry in log_entries(12)]
    assert [e["index"] for e in cli("log tail -n 2 --key plain").lines] == [9, 12]
    asked = [r.first for n in cluster.nodes.values() for r in n.requests if isinstance(r, GetLog)]
    assert min(asked) == 7
    cluster.first_log_index = 8
    assert [e["index"] for e in cli("log tail -n 9 --key plain").lines] == [9, 12]


@pytest.mark.parametrize(
    ("conditions", "advice"),
    [
        ("--where kind=snapshot", "use one of kind=command, kind=noop, kind=configuration"),
        ("--where noop", "use one of kind=command"),
        ("--term 7-5", "--term 5-7"),
        ("--term x", "use one term (--term 5)"),
        ("--term -3", "use one term (--term 5)"),
        ("--session 0", "an integer from 1"),
        ("--key ''", "give a KEY"),
        ("--where kind=noop --key k", "--where kind=command"),
        ("--where kind=configuration --raw", "--where kind=command"),
        ("--raw -o json", "use only one of them"),
    ],
)
@pytest.mark.parametrize("words", ["range 1 2", "tail", "export 1 2"])
def test_a_wrong_condition_is_exit_2_and_says_what_is_right(
    cluster: FakeCluster, cli: Cli, words: str, conditions: str, advice: str
) -> None:
    """Before any node is asked."""
    got = cli(f"log {words} {conditions}")
    assert (got.code, got.out) == (2, "")
    assert advice in got.err
    assert cluster.count(GetLog) == 0
