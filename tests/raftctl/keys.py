"""Writes and reads the keys of scripted nodes, and builds exports."""

import io
import sys
from collections.abc import Iterable
from pathlib import Path

import pytest

from raftctl.exports.export_file import ExportWriter, Item
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.sessions.machine import SessionMachine
from raftnode.storage.snapshots import SnapshotStore
from raftnode.wire import kv
from tests.raftctl.data_dirs import configuration
from tests.support.fake_node import FakeCluster

FIVE = [Item(b"k%d" % n, "é".encode()) for n in range(5)]


def export_of(path: Path, items: Iterable[Item]) -> Path:
    """Write an export with these items."""
    pieces: list[bytes] = []
    writer = ExportWriter(pieces.append)
    writer.begin("old", b"")
    writer.add(items)
    writer.end(9)
    path.write_bytes(b"".join(pieces))
    return path


def snapshot_of(machine: KvMachine, directory: Path) -> Path:
    """Write a snapshot of a store."""
    writer = SnapshotStore(directory, cluster_id="old").writer(machine.revision, 1, configuration())
    for chunk in SessionMachine(machine).snapshot():
        writer.write(chunk)
    return Path(writer.finish().path)


def apply(cluster: FakeCluster, *commands: kv.KvCommand) -> None:
    """Write as another client does."""
    for data in map(kv.encode, commands):
        cluster.machine.apply(cluster.append(data, ""), data)


def contents(cluster: FakeCluster, prefix: bytes = b"") -> dict[bytes, bytes]:
    """Return the keys that begin with a prefix, without it."""
    found = kv.decode_result(cluster.machine.query(kv.encode(kv.List(prefix))))
    assert isinstance(found, kv.ListResult)
    return {item.key.removeprefix(prefix): item.value for item in found.items}


def commands(cluster: FakeCluster) -> list[type]:
    return [type(kv.decode_command(view.entry.data)) for view in cluster.log]


def feed(monkeypatch: pytest.MonkeyPatch, data: bytes) -> None:
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(data)))


def put(cluster: FakeCluster, *keys: str | bytes) -> None:
    for key in keys:
        data = key.encode() if isinstance(key, str) else key
        cluster.machine.apply(cluster.append(b"", "") + 1, kv.encode(kv.Put(data, b"")))
