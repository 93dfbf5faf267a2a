"""The files of events: what any crash leaves can be read, and they never grow beyond their limits."""

import json
import random

import pytest

from raftnode.storage.event_files import EventFiles, StoredEvent
from tests.support.filesystem import Fault, SimulatedFilesystem, crash_masks

DIRECTORY = "/data/events"


def event(number: int) -> StoredEvent:
    return StoredEvent(f"1:{number}", "2026-11-23T03:10:12.677Z", "n1", f"t.{number}", 3, {"n": number, "to": None})


def written(fs: SimulatedFilesystem, numbers: range, *, file_bytes: int = 1000, files_max: int = 3) -> EventFiles:
    """Return the files of `fs` after these events."""
    files = EventFiles(DIRECTORY, fs, file_bytes=file_bytes, files_max=files_max)
    for number in numbers:
        files.append(event(number))
    return files


def numbers(files: EventFiles) -> list[int]:
    return [kept.sequence for kept in files.after(0)]


def test_a_file_is_json_lines_that_other_programs_can_read() -> None:
    """One object a line, with the fields of `raftctl events -o jsonl`."""
    fs = SimulatedFilesystem()
    written(fs, range(1, 3))
    (path,) = fs.files()
    assert path == f"{DIRECTORY}/events-{1:020d}.jsonl"
    line = json.loads(fs.contents(path).splitlines()[1])
    assert isinstance(line.pop("crc32"), int)
    assert line == {
        "cursor": "1:2",
        "ts": "2026-11-23T03:10:12.677Z",
        "node": "n1",
        "type": "t.2",
        "term": 3,
        "data": {"n": 2, "to": None},
    }


def test_files_are_rotated_by_size_and_count_over_restarts() -> None:
    """The newest events stay, in memory and on the disk the same."""
    fs = SimulatedFilesystem()
    for first in range(1, 100, 7):
        files = written(fs, range(first, first + 7))
    assert numbers(files) == list(range(numbers(files)[0], 106))
    assert numbers(EventFiles(DIRECTORY, fs)) == numbers(files)
    assert len(fs.files()) == 3
    assert max(len(fs.contents(path)) for path in fs.files()) <= 1000
    assert len(numbers(files)) > 15
    assert [kept.sequence for kept in files.newest_first()] == numbers(files)[::-1]
    assert [kept.sequence for kept in files.after(103)] == [104, 105]


def test_whatever_a_power_failure_leaves_is_read_and_written_on() -> None:
    """Without an fsync any sector, length or name may be lost. What can be read is true, and new events are kept."""
    fs = SimulatedFilesystem()
    written(fs, range(1, 30))
    for keep in crash_masks(fs.unsynced(), random.Random(1)):
        after = fs.crash(keep)
        found = EventFiles(DIRECTORY, after, file_bytes=1000, files_max=3)
        assert all(kept.event == event(kept.sequence) for kept in found.after(0))
        assert numbers(found) == sorted(set(numbers(found)))
        found.append(event(30))
        found.append(event(31))
        assert numbers(EventFiles(DIRECTORY, after)) == numbers(found)
        assert numbers(found)[-2:] == [30, 31]


def test_a_torn_last_line_is_cut_by_the_next_event() -> None:
    """A kill in the middle of a write leaves half a line."""
    fs = SimulatedFilesystem()
    written(fs, range(1, 4))
    (path,) = fs.files()
    whole = fs.contents(path)
    fs.put(path, whole + whole[:40])
    assert numbers(written(fs, range(4, 5))) == [1, 2, 3, 4]
    assert fs.contents(path).startswith(whole)
    assert fs.contents(path).count(b"\n") == 4


def test_damage_that_is_longer_than_the_next_event_is_cut() -> None:
    fs, intact = SimulatedFilesystem(), SimulatedFilesystem()
    written(intact, range(1, 3))
    written(fs, range(1, 2))
    (path,) = fs.files()
    fs.put(path, fs.contents(path) + bytes(500))
    written(fs, range(2, 3))
    assert fs.contents(path) == intact.contents(path)


def test_a_line_with_a_flipped_bit_is_left_out() -> None:
    """All others are as they were; a lost end of a line costs two."""
    fs = SimulatedFilesystem()
    written(fs, range(1, 4))
    (path,) = fs.files()
    whole = fs.contents(path)
    for bit in range(0, 8 * len(whole), 3):
        fs.put(path, whole)
        fs.flip_bit(path, bit)
        found = [kept.event for kept in EventFiles(DIRECTORY, fs).after(0)]
        assert len(found) in (1, 2), bit
        assert set(numbers(EventFiles(DIRECTORY, fs))) < {1, 2, 3}
        assert all(kept == event(int(kept.cursor.partition(":")[2])) for kept in found), bit


def test_parts_of_two_lines_are_no_event() -> None:
    """Where a line was cut away and another one written, a power failure may leave some sectors of each."""
    fs = SimulatedFilesystem()
    written(fs, range(1, 4))
    (path,) = fs.files()
    first, second, third = fs.contents(path).splitlines(keepends=True)
    fs.put(path, first + second[:30] + third[30:])
    assert json.loads(second[:30] + third[30:])["cursor"] == "1:2"
    assert numbers(EventFiles(DIRECTORY, fs)) == [1]


@pytest.mark.parametrize("call", ["open", "pwrite", "create", "make_directory", "remove", "list_directory"])
def test_a_disk_that_fails_costs_no_event_that_the_process_outlives(call: str) -> None:
    """Whatever call fails, for as long as it fails: nothing is raised, and all is written afterwards."""
    fs = SimulatedFilesystem()
    files = written(fs, range(1, 1))
    fs.faults.append(Fault(call, count=25))
    for number in range(1, 26):
        files.append(event(number))
    fs.faults.clear()
    files.append(event(26))
    assert files.problem == ""
    assert numbers(EventFiles(DIRECTORY, fs))[-12:] == numbers(files)[-12:] == list(range(15, 27))
