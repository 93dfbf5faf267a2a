"""How much of a data directory's archive the commands read, and what they do if that part is damaged."""

import os

import pytest

from raftctl.output import progress
from raftnode.core.types import LogEntry
from raftnode.machine.sessions.machine import encode_write
from raftnode.storage import archive
from raftnode.storage.event_files import EventFiles, StoredEvent
from raftnode.storage.filesystem import RealFilesystem
from raftnode.wire.kv import Put, encode
from tests.raftctl.data_dirs import flip, make_data_dir
from tests.raftctl.past import BEGIN, at

ENTRIES, SNAPSHOT = 100, 90


@pytest.fixture
def data_dir(tmp_path):
    return make_data_dir(tmp_path / "n1", entries=ENTRIES, snapshot=SNAPSHOT, commit=ENTRIES, segment_bytes=1024)


@pytest.fixture
def segments(data_dir):
    return sorted((data_dir / "wal").glob("segment-*"))


@pytest.fixture
def read_segments(monkeypatch):
    """The files in which the archive was read."""

    def note(segment, *arguments):
        paths.add(segment.file.path)
        return real(segment, *arguments)

    paths, real = set(), archive.read_batches
    monkeypatch.setattr(archive, "read_batches", note)
    return paths


def indexes(outcome):
    return [line["index"] for line in outcome.lines if "index" in line]


def findings(cli, data_dir):
    return {each["code"]: each for each in cli(f"doctor --data-dir {data_dir} -o json").json["findings"]}


@pytest.mark.parametrize(
    ("line", "expected", "segments_max"),
    [
        ("tail -n 3 -o jsonl", [98, 99, 100], 0),
        ("range 40 41 -o jsonl", [40, 41], 2),
        ("export 40 41", [40, 41], 2),
        ("tail --from 88 -o jsonl", list(range(88, 101)), 2),
    ],
)
def test_a_command_reads_only_the_segments_of_its_entries(
    cli, data_dir, segments, read_segments, line, expected, segments_max
):
    assert indexes(cli(f"log {line} --data-dir {data_dir}")) == expected
    assert len(read_segments) <= segments_max < len(segments) / 4


@pytest.mark.long
@pytest.mark.parametrize(
    "line",
    [
        "range -o jsonl",
        "export",
        "tail -n 500 -o jsonl",
        "tail -n 500 --term 1-2 -o jsonl",
        "range --since 1d -o jsonl",
    ],
)
@pytest.mark.parametrize("damaged", [[0], [3], [3, 4], [1, 6]], ids=str)
def test_a_command_that_meets_damage_warns_and_begins_after_it(cli, data_dir, segments, line, damaged):
    for number in damaged:
        flip(segments[number], 600)
    first = cli(f"log info --data-dir {data_dir} -o json").json["logs"][0]["first_index"]
    done = cli(f"log {line} --data-dir {data_dir}")
    assert (done.code, indexes(done)) == (0, list(range(first, ENTRIES + 1)))
    assert done.err.count("the retained past is damaged") == 1
    if line == "export":
        assert (done.lines[0]["first"], done.lines[0]["count"]) == (first, ENTRIES + 1 - first)


@pytest.mark.parametrize("line", ["range 2 -o name", "export 2", "tail --from 2 -o name"])
def test_a_named_entry_behind_damage_is_gone_and_the_node_is_not_blamed(cli, data_dir, segments, line):
    flip(segments[3], 600)
    done = cli(f"log {line} --data-dir {data_dir}")
    assert (done.code, done.error, "remove the node" in done.err, done.out) == (3, "E_COMPACTED", False, "")


@pytest.mark.parametrize("command", ["range", "tail"])
def test_a_period_that_damage_cuts_short_has_a_note(cli, tmp_path, monkeypatch, command):
    put = encode(Put(b"k", b"v"))
    log = [LogEntry(1, n, encode_write(0, 0, 0, put, "", (BEGIN + n) * 1000)) for n in range(1, ENTRIES + 1)]
    monkeypatch.setattr("tests.raftctl.data_dirs.log_entries", lambda count: log)
    data_dir = make_data_dir(tmp_path / "n1", entries=ENTRIES, snapshot=SNAPSHOT, commit=ENTRIES, segment_bytes=1024)
    flip(sorted((data_dir / "wal").glob("segment-*"))[5], 600)
    done = cli(f"log {command} --since {at(3)} --data-dir {data_dir} -o name")
    assert f"may not reach back that far: it begins at entry {done.out.split()[0]}" in done.err


def test_the_doctor_leaves_a_large_past_to_log_verify(cli, data_dir, segments, read_segments, monkeypatch):
    """It does so silently, because cron would mail a note every day."""
    assert findings(cli, data_dir).keys() == {"process.none"}
    assert len(read_segments) > len(segments) / 2
    read_segments.clear()
    monkeypatch.setattr("raftctl.diagnosis.past.READ_BYTES_MAX", 4096)
    assert findings(cli, data_dir).keys() == {"process.none"}
    assert not read_segments


def test_the_doctor_reports_what_the_node_has_recorded_in_a_large_past(cli, data_dir, segments, monkeypatch):
    monkeypatch.setattr("raftctl.diagnosis.past.READ_BYTES_MAX", 4096)
    (data_dir / "events").mkdir(exist_ok=True)
    events = EventFiles(str(data_dir / "events"), RealFilesystem())
    recorded = [("damaged", segments[1]), ("damaged", segments[2]), ("healed", segments[2])]
    for number, (kind, path) in enumerate(recorded, 1):
        data = {"file": f"/moved/wal/{path.name}", "kind": "log", "reason": f"{path.name} is damaged"}
        events.append(StoredEvent(f"1:{number}", "2026-01-01T00:00:00.000Z", "n1", f"storage.{kind}", 1, data))
    said = str(findings(cli, data_dir)["past.damaged"])
    assert (segments[1].name in said, segments[2].name in said) == (True, False)


@pytest.mark.parametrize("line", ["log verify", "log info", "log range --key none", "doctor", "recover"])
@pytest.mark.parametrize("is_terminal", [True, False])
def test_a_long_reading_shows_progress_only_on_a_terminal(cli, data_dir, monkeypatch, line, is_terminal):
    monkeypatch.setattr("raftctl.offline.data_dir.PROGRESS_BYTES", 1000)
    monkeypatch.setattr(progress, "READING_AFTER_S", 0.0)
    monkeypatch.setattr(progress, "_is_terminal", lambda: is_terminal)
    monkeypatch.setattr(progress, "_draw", lambda text, share: drawn.append(text))
    drawn = []
    cli(line, os.fspath(data_dir)) if line == "recover" else cli(f"{line} --data-dir {data_dir}")
    assert any(text.startswith(f"reading {data_dir}") for text in drawn) == is_terminal
