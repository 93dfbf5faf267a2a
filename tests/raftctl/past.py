"""Scripted nodes with a real log: it has sessions, times and authors, and their snapshots are real files."""

import zlib
from collections import Counter
from pathlib import Path

import pytest
from msgspec.structs import astuple, replace

from raftnode.config.values import rfc3339
from raftnode.core.types import EntryKind, LogEntry
from raftnode.machine.sessions.machine import Result, SessionMachine, encode_open_session, encode_write
from raftnode.replica.log_times import LogTimes
from raftnode.replica.snapshots.scheduler import snapshot_info
from raftnode.storage.snapshots import SnapshotStore
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.entries import LevelEntry
from tests.raftctl.data_dirs import configuration
from tests.support.fake_node import FakeCluster, Reply

BEGIN = 1_700_000_000


def at(second: float) -> str:
    """Return a time of the nodes' clock."""
    return rfc3339(BEGIN + second)


def shorten_spans(monkeypatch: pytest.MonkeyPatch, entries: int) -> None:
    for module in ("raftctl.log.times", "raftnode.replica.log_times"):
        monkeypatch.setattr(f"{module}.SPAN_ENTRIES", entries)


class LoggedCluster(FakeCluster):
    """`second` is the leader's clock; None: it is of a release that records no time."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.second: int | None = 0
        self.quota_bytes, self.retains_past = 1 << 30, True
        self.entries_read = self.snapshots_read = 0
        """How many entries and snapshots the nodes have sent."""
        self.remembers_times = True
        """Whether the nodes remember any times for `GetLog.spans`."""
        self._sequences: Counter[int] = Counter()
        self.state = SessionMachine(self.machine)
        self._store = SnapshotStore(path, keep=99, wall_clock=lambda: BEGIN + self.second, cluster_id=self.cluster_id)

    @property
    def _time_ms(self) -> int:
        return 0 if self.second is None else round((BEGIN + self.second) * 1000)

    def status(self, node_id: int) -> wire.NodeStatus:
        return replace(
            super().status(node_id),
            level=self.machine.level,
            quota=wire.QuotaStatus(self.machine.size_bytes, self.quota_bytes, "n1", self.quota_bytes, 0),
            past_index=self.first_log_index - 1,
            retains_past=self.retains_past,
        )

    def write(self, *commands: kv.KvCommand, by: str = "", client: str = "") -> int:
        """Write as another client does, and return the last index."""
        for command in commands:
            self._apply(encode_write(0, 0, 0, kv.encode(command), by, self._time_ms, client))
        return len(self.log)

    def open_session(self) -> int:
        """Open a session for `write_in()`."""
        self._apply(encode_open_session("", self._time_ms))
        return len(self.log)

    def write_in(self, session: int, *commands: kv.KvCommand, by: str = "", client: str = "") -> int:
        """Write as a client with a session does, and return the last index."""
        for command in commands:
            self._sequences[session] += 1
            numbers = session, self._sequences[session], self._sequences[session] - 1
            self._apply(encode_write(*numbers, kv.encode(command), by, self._time_ms, client))
        return len(self.log)

    def repeat_last_write(self) -> None:
        """Append the last entry again, as a client's retry does."""
        self._apply(self.log[-1].entry.data)

    def write_at(self, *seconds: int | None) -> None:
        """At each of these times, set the key k to the index of the entry."""
        for self.second in seconds:
            self.write(kv.Put(b"k", b"%d" % (len(self.log) + 1)))

    def change_members(self, by: str = "") -> None:
        data = kv.encode([*astuple(configuration()), by, self._time_ms])
        entry = LogEntry(self.term, len(self.log) + 1, data, EntryKind.CONFIGURATION)
        self.log.append(wire.LogEntryView(entry, "changes the members"))

    def raise_level(self, level: int) -> None:
        entry = LogEntry(self.term, len(self.log) + 1, kv.encode(LevelEntry(level)), EntryKind.LEVEL)
        self.log.append(wire.LogEntryView(entry, "raises the feature level"))
        self.state.apply_level(entry.index, entry.data)

    def take_snapshot(self, *, trailing: int | None = None) -> str:
        """Take a snapshot on all nodes, and return its file. With `trailing`, compact the log."""
        writer = self._store.writer(len(self.log), self.term, configuration())
        for chunk in self.state.snapshot():
            writer.write(chunk)
        stored = writer.finish()
        for node in self.nodes:
            self.snapshots.setdefault(node, []).insert(0, snapshot_info(stored))
        if trailing is not None:
            self.first_log_index = len(self.log) - trailing + 1
        return stored.path

    def restart(self) -> None:
        """Lose the history in memory."""
        self.state.restore(list(self.state.snapshot()))

    def _apply(self, data: bytes) -> object:
        return self.state.apply(self.append(data, ""), data)

    def _answer(self, node_id: int, request: wire.AnyRequest) -> Reply:
        if not isinstance(request, wire.ReadSnapshot):
            return super()._answer(node_id, request)
        self.snapshots_read += request.offset == 0
        stored = self._store.find(request.index, request.term)
        data = self._store.read_raw(stored, request.offset, request.bytes_max)
        return wire.SnapshotPiece(0, snapshot_info(stored), request.offset, data, zlib.crc32(data))

    def _read_log(self, request: wire.GetLog) -> Reply:
        found = super()._read_log(request)
        if isinstance(found, wire.LogResult):
            self.entries_read += len(found.entries)
            if request.spans and self.remembers_times:
                times = LogTimes()
                times.note([view.entry for view in self.log], self.first_log_index)
                return replace(found, spans=times.complete())
        return found

    def _lead(self, request: wire.AnyRequest) -> Reply:
        if not isinstance(request, wire.OpenSession):
            return super()._lead(request)
        return wire.SessionOpened(0, self.open_session())

    def _write(self, request: wire.Write) -> wire.Written:
        numbers = request.session, request.sequence, request.acknowledged
        applied = self._apply(encode_write(*numbers, request.command, "", self._time_ms))
        assert isinstance(applied, Result), applied
        return wire.Written(0, len(self.log), applied.result)
