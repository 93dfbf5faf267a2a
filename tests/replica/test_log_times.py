"""The lowest and highest times that a node remembers for spans of its log."""

import sys
from unittest.mock import Mock

import pytest

from raftnode.core.types import EntryKind, LogEntry
from raftnode.machine.sessions.machine import encode_write
from raftnode.replica.committed_log import UNNOTED_BYTES_MAX, UNNOTED_ENTRIES_MAX, CommittedLog
from raftnode.replica.log_times import LogTimes
from raftnode.wire.client import TimeSpan
from raftnode.wire.entries import TIME_MS_MAX


@pytest.fixture(autouse=True)
def short_spans(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftnode.replica.log_times.SPAN_ENTRIES", 3)


def write(index: int, time_ms: int) -> LogEntry:
    return LogEntry(1, index, encode_write(0, 0, 0, b"", "", time_ms))


@pytest.mark.parametrize("at_once", [1, 2, 4, 10])
def test_entries_without_a_valid_time_do_not_count(at_once: int) -> None:
    log = [write(1, 0), write(2, 7), write(3, 5), write(4, 9), write(5, TIME_MS_MAX + 1), write(6, -1)]
    log += [LogEntry(1, 7, b"no write"), LogEntry(1, 8, b"", EntryKind.NOOP), write(9, 0), write(10, 3)]
    times = LogTimes()
    for begin in range(0, len(log), at_once):
        times.note(log[begin : begin + at_once], 1)
    assert times.complete() == [TimeSpan(1, 3, 5, 7), TimeSpan(4, 6, 9, 9), TimeSpan(7, 9, 0, 0)]


def test_a_span_with_a_gap_is_not_complete() -> None:
    """A member that receives a snapshot skips entries."""
    times = LogTimes()
    times.note([write(1, 1)], 1)
    times.note([write(3, 3)], 1)
    assert times.complete() == []


def test_discarded_spans_are_forgotten() -> None:
    times = LogTimes()
    times.note([write(index, index) for index in range(1, 7)], 1)
    times.note([write(7, 7)], 2)
    assert times.complete() == [TimeSpan(4, 6, 4, 6)]


@pytest.mark.parametrize("after_gap", [(), (5, 6)])
def test_applied_entries_count_at_once_and_also_after_a_gap(after_gap):
    log = CommittedLog(Mock(), Mock(archive=Mock(first_index=1)))
    for index in (1, 2, 3, *after_gap, 7, 8, 9):
        log.applied([write(index, 10 * index)], 1)
    assert log.spans() == [TimeSpan(1, 3, 10, 30), TimeSpan(7, 9, 70, 90)]


@pytest.mark.parametrize(("count", "size_bytes"), [(UNNOTED_ENTRIES_MAX, 1), (1, UNNOTED_BYTES_MAX)])
def test_applied_entries_are_not_kept_for_long(count, size_bytes):
    log = CommittedLog(Mock(), Mock(archive=Mock(first_index=1)))
    first = [write(1, 10)]
    before = sys.getrefcount(first[0])
    log.applied(first, size_bytes)
    for index in range(2, count + 1):
        log.applied([write(index, 10)], size_bytes)
    after = sys.getrefcount(first[0])
    assert after == before
