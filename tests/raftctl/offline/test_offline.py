"""What the log commands say about a data directory, without a node: also a damaged one. Nothing is ever changed."""

import re
from pathlib import Path

import pytest

from raftctl.commands.log.rows import entry_record
from raftnode.core.membership import ConfChange, apply_changes
from raftnode.core.types import EntryKind, LogEntry
from raftnode.machine.sessions.machine import encode_open_session, encode_write
from raftnode.storage.wal import Wal
from raftnode.wire.client import LogEntryView
from tests.raftctl.conftest import Cli
from tests.raftctl.data_dirs import SEGMENT, configuration, flip, make_data_dir, middle, tree
from tests.support.scale import FAULTS_EVERY


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    return make_data_dir(tmp_path / "n1")


def test_a_range_says_what_is_known_to_be_committed(data_dir: Path, cli: Cli) -> None:
    """log range --data-dir: what the snapshot covers is committed; of the rest, files know nothing."""
    before = tree(data_dir)
    lines = cli(f"log range 1 99 --data-dir {data_dir}").out.splitlines()
    assert lines[0].split() == ["INDEX", "TERM", "KIND", "BYTES", "COMMITTED", "SUMMARY", "TIME"]
    assert [line.split()[4] for line in lines[1:]] == ["yes"] * 6 + ["unknown"] * 6
    assert lines[1].split()[5:] == ["opens", "term", "1"]
    assert lines[4].endswith('put "app/k4" (7 bytes) [session 2 #2]')
    record = cli(f"log range 6 7 --data-dir {data_dir} -o json").json
    assert record["schema"] == "raftctl.log.range/1"
    assert (record["commit_index"], record["known_committed_index"]) == (None, 6)
    assert [entry["committed"] for entry in record["entries"]] == [True, None]
    assert tree(data_dir) == before


def test_tail_and_info_read_a_directory(data_dir: Path, cli: Cli) -> None:
    """log tail, log info: the same records as of a node, and what is known to be committed."""
    assert [e["index"] for e in cli(f"log tail -n 2 --data-dir {data_dir}").lines] == [11, 12]
    assert [e["committed"] for e in cli(f"log tail --from 6 --data-dir {data_dir} -o jsonl").lines][:2] == [True, None]
    (log,) = cli(f"log info --data-dir {data_dir} -o json").json["logs"]
    assert log == {
        "past_index": 0,
        "past_at": None,
        "node": "n1",
        "id": 1,
        "state": "offline",
        "term": 2,
        "first_index": 1,
        "last_index": 12,
        "commit_index": None,
        "applied_index": None,
        "snapshot_index": 6,
        "snapshot_term": 1,
        "known_committed_index": 6,
        "damage": [],
        "past_damage": [],
    }
    assert cli(f"log info --data-dir {data_dir}").out.splitlines()[1].split() == [
        "n1",
        "2",
        "1",
        "12",
        "-",
        "-",
        "6",
        "1",
        "6",
        "0",
        "-",
    ]


def test_compacted_entries_are_exit_3_as_online(tmp_path: Path, cli: Cli) -> None:
    """log range: with the first index that is still there."""
    path = make_data_dir(tmp_path / "d", compact=4)
    got = cli(f"log range 2 8 --data-dir {path}")
    assert (got.code, got.out) == (3, "")
    assert "E_COMPACTED" in got.err
    assert "the oldest available entry is 5" in got.err


def test_a_change_of_the_members_is_shown_as_what_changed(tmp_path: Path, cli: Cli) -> None:
    """log tail: the members before it come from an earlier entry or a snapshot; without either, all are listed."""
    learner = apply_changes(configuration(), [ConfChange.add_learner(4)])
    changes = [learner, apply_changes(learner, [ConfChange.promote(4)])]
    for snapshot, first in ((0, "voters n1, n2, n3; learners 4"), (6, "+4 learner")):
        path = make_data_dir(tmp_path / str(snapshot), snapshot=snapshot)
        wal = Wal.open(path / "wal")
        wal.append([LogEntry(2, i, c.encode(), EntryKind.CONFIGURATION) for i, c in enumerate(changes, 13)])
        wal.sync()
        wal.close()
        summaries = [e["summary"] for e in cli(f"log tail --where kind=configuration --data-dir {path}").lines]
        assert summaries == [first, "4 learner -> voter"]
        assert cli(f"log range 14 14 --data-dir {path} -o jsonl").lines[0]["summary"] == "4 learner -> voter"


@pytest.mark.parametrize("words", ["log tail -f", "log tail --node n1", "log range 1 2 --node n1"])
def test_what_needs_a_node_is_refused_with_a_directory(data_dir: Path, cli: Cli, words: str) -> None:
    """Before anything is read."""
    assert cli(f"{words} --data-dir {data_dir}").code == 2


@pytest.mark.parametrize("words", ["log range 1 2", "log tail", "log info", "log verify"])
def test_a_directory_that_is_none_is_exit_2(tmp_path: Path, cli: Cli, words: str) -> None:
    """Missing, or not a data directory."""
    (tmp_path / "empty").mkdir()
    for path in (tmp_path / "missing", tmp_path / "empty"):
        got = cli(f"{words} --data-dir {path}")
        assert got.code == 2
        assert "E_DATA_DIR" in got.err


def test_a_damaged_log_shows_what_is_before_the_damage(data_dir: Path, cli: Cli) -> None:
    """Entries before it are shown, and it is exit 3 whatever was asked for."""
    flip(data_dir / SEGMENT, middle(data_dir))
    got = cli(f"log range 1 3 --data-dir {data_dir}")
    assert (got.code, len(got.out.splitlines())) == (3, 4)
    assert "does not match its checksum" in got.err
    got = cli(f"log range 1 12 --data-dir {data_dir} -o jsonl")
    assert got.code == 3
    assert 3 <= len(got.lines) < 12
    assert "E_DAMAGED" in got.err


@pytest.mark.parametrize(
    "words", ["tail", "tail -n 1", "tail --from 1", "range 1 2", "range 99 99", "info", "stats", "export 1 2", "verify"]
)
def test_every_log_command_is_exit_3_on_a_log_that_lost_its_end(data_dir: Path, cli: Cli, words: str) -> None:
    """Cut in half, where nothing looks torn: what is left is shown, and never called whole."""
    segment = data_dir / SEGMENT
    segment.write_bytes(segment.read_bytes()[: middle(data_dir)])
    got = cli(f"log {words} --data-dir {data_dir}")
    assert (got.code, got.error) == (3, "E_DAMAGED")
    assert re.search(r"write \d+\b.* write \d+\b", got.err + got.out)


def test_an_export_beyond_the_end_is_exit_3(data_dir: Path, cli: Cli) -> None:
    """As from a node: an export without entries would not be a valid file."""
    got = cli(f"log export 13 14 --data-dir {data_dir}")
    assert (got.code, got.out) == (3, "")
    assert "there is no entry 13 yet" in got.err
    assert got.err.endswith(f"raftctl log info --data-dir {data_dir}\n")


def test_verify_tells_everything_about_a_whole_directory(tmp_path: Path, cli: Cli) -> None:
    """log verify: identity, hard state, entries and terms, snapshots; a leftover .part is a note."""
    path = make_data_dir(tmp_path / "d", compact=4)
    (path / "snapshots" / "x.snap.1.part").write_bytes(b"half")
    before = tree(path)
    record = cli(f"log verify --data-dir {path} -o json").json
    assert record["schema"] == "raftctl.log.verify/1"
    assert record["ok"] is True
    assert record["identity"]["node_name"] == "n1"
    assert record["hard_state"] == {"term": 2, "voted_for": 3}
    assert record["log"] == {
        "first_index": 5,
        "last_index": 12,
        "entries": 8,
        "segments": 1,
        "terms": [{"term": 1, "first_index": 5, "last_index": 8}, {"term": 2, "first_index": 9, "last_index": 12}],
    }
    assert [(s["index"], s["term"]) for s in record["snapshots"]] == [(6, 1)]
    assert record["snapshots"][0]["configuration"]["voters"][1] == {"id": 2, "name": "n2", "address": "127.0.0.1:7002"}
    assert (record["torn_tail"], record["damage"], len(record["unfinished"])) == (None, [], 1)
    got = cli(f"log verify --data-dir {path}")
    assert got.code == 0
    assert "entries 5..12 (8)" in got.out
    assert cli(f"log verify --data-dir {path} -o name").out == "whole\n"
    assert tree(path) == before


def test_a_torn_tail_is_a_note_and_exit_0(data_dir: Path, cli: Cli) -> None:
    """log verify: with file, offset and bytes; it stays where it is."""
    path = data_dir / SEGMENT
    size = path.stat().st_size
    with path.open("ab") as file:
        file.write(b"\xb7\x9d\0\1" + bytes(1000))
    before = tree(data_dir)
    record = cli(f"log verify --data-dir {data_dir} -o json").json
    assert record["ok"] is True
    assert record["torn_tail"] == {"file": str(path), "offset": size, "size_bytes": 4}
    got = cli(f"log verify --data-dir {data_dir}")
    assert got.code == 0
    assert f"torn tail: 4 bytes from byte {size} of {path}" in got.out
    assert tree(data_dir) == before


def test_room_for_the_next_writes_is_the_end_of_the_log(data_dir: Path, cli: Cli) -> None:
    """log verify, log tail: a running node's newest segment ends in zeros."""
    whole = cli(f"log verify --data-dir {data_dir} -o json").json
    with (data_dir / SEGMENT).open("ab") as file:
        file.write(bytes(5000))
    assert cli(f"log verify --data-dir {data_dir} -o json").json == whole
    assert (whole["ok"], whole["torn_tail"]) == (True, None)
    assert [entry["index"] for entry in cli(f"log tail -n 1 --data-dir {data_dir}").lines] == [12]


def test_damage_in_the_log_is_exit_3_with_file_byte_and_index(data_dir: Path, cli: Cli) -> None:
    """log verify: and what to do."""
    offset = middle(data_dir)
    flip(data_dir / SEGMENT, offset)
    got = cli(f"log verify --data-dir {data_dir} -o json")
    assert got.code == 3
    (damage,) = got.json["damage"]
    assert damage["file"] == str(data_dir / SEGMENT)
    assert offset - 120 < damage["offset"] <= offset
    assert damage["index"] == got.json["log"]["last_index"] + 1
    assert "new member" in damage["advice"]
    assert got.json["ok"] is False
    assert '"code":"E_DAMAGED"' in got.err
    shown = cli(f"log verify --data-dir {data_dir}")
    assert f"byte {damage['offset']}, log index {damage['index']}: {damage['reason']}" in shown.out
    assert f"byte {damage['offset']} (log index {damage['index']})" in shown.err


def test_each_other_damage_is_told(tmp_path: Path, cli: Cli) -> None:
    """log verify: identity, a snapshot, a snapshot that is gone, a segment that is gone, a log that is gone."""

    def told(name: str) -> str:
        got = cli(f"log verify --data-dir {tmp_path / name} -o json")
        assert got.code == 3
        return " / ".join(f"{damage['file']}: {damage['reason']}" for damage in got.json["damage"])

    flip(make_data_dir(tmp_path / "identity") / "identity.json", 60)
    assert "identity.json is damaged" in told("identity")
    (snapshot,) = (make_data_dir(tmp_path / "snapshot") / "snapshots").iterdir()
    flip(snapshot, snapshot.stat().st_size - 60)
    assert "a block does not match its checksum" in told("snapshot")
    (snapshot,) = (make_data_dir(tmp_path / "cover", compact=5) / "snapshots").iterdir()
    snapshot.unlink()
    assert "the log begins after entry 5, and the newest intact snapshot covers only entry 0" in told("cover")
    (make_data_dir(tmp_path / "log") / SEGMENT).unlink()
    assert "the log is missing" in told("log")
    (make_data_dir(tmp_path / "boots") / "boots.json").write_text("{}")
    assert "boots.json is damaged" in told("boots")
    (make_data_dir(tmp_path / "head") / SEGMENT).write_bytes(b"x" * 700)
    assert "the segment's header does not match its checksum" in told("head")


@pytest.mark.long
def test_every_flipped_bit_of_a_directory_is_told(tmp_path: Path, cli: Cli) -> None:
    """log verify: one bit in every byte of the log and the snapshot; none is taken for a torn tail."""
    from raftnode.storage import inspect as examine

    path = make_data_dir(tmp_path / "d", entries=4, snapshot=3)
    (snapshot,) = (path / "snapshots").iterdir()
    for file in (path / SEGMENT, snapshot):
        for offset in range(0, file.stat().st_size, FAULTS_EVERY):
            flip(file, offset)
            with pytest.MonkeyPatch.context() as patched:
                patched.setattr(examine, "REREAD_DELAY_S", 0.0)
                assert cli(f"log verify --data-dir {path} -o json").code == 3, f"{file}, byte {offset}"
            flip(file, offset)
    assert cli(f"log verify --data-dir {path}").code == 0


def test_an_entry_as_json_says_who_wrote_it() -> None:
    """Null where the writer had no name, and for entries that nobody wrote."""

    def by(data: bytes, kind: EntryKind = EntryKind.COMMAND) -> object:
        return entry_record(LogEntryView(LogEntry(1, 7, data, kind), "a summary"))["by"]

    assert by(encode_write(0, 1, 0, b"command", "alice")) == "alice"
    assert by(encode_open_session("node n1")) == "node n1"
    assert by(encode_write(0, 1, 0, b"command")) is None
    assert by(configuration().encode(), EntryKind.CONFIGURATION) is None
