"""Real data directories and snapshot files for the commands that read them."""

import contextlib
import shutil
import time
from pathlib import Path

import msgspec

from raftnode.core.membership import Configuration, make_configuration
from raftnode.core.types import EntryKind, HardState, LogEntry
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.sessions.machine import SessionMachine, encode_open_session, encode_write
from raftnode.storage.data_dir import DataDir, format_data_dir
from raftnode.storage.segment import HEAD_BYTES
from raftnode.storage.snapshot_file import StoredSnapshot
from raftnode.storage.snapshots import SnapshotStore
from raftnode.storage.wal import SEGMENT_BYTES, Wal
from raftnode.wire.kv import Put, encode
from raftnode.wire.peer import encode_member_context

OLD_CLUSTER = "0ld-c1u5ter"
ADDRESSES = {node: f"127.0.0.1:700{node}" for node in range(1, 10)}


def configuration() -> Configuration:
    """Return three voters, n1 to n3."""
    return make_configuration([1, 2, 3], contexts={i: encode_member_context(f"n{i}", ADDRESSES[i]) for i in (1, 2, 3)})


def log_entries(count: int) -> list[LogEntry]:
    """Return a log: a leader's first entry, a session, then writes in it; the last third is of term 2."""
    entries = [LogEntry(1, 1, b"", EntryKind.NOOP), LogEntry(1, 2, encode_open_session())]
    for index in range(3, count + 1):
        command = encode(Put(b"app/k%d" % (index % 5) if index % 3 else b"plain", b"value %d" % index))
        entries.append(LogEntry(1 if index <= count * 2 // 3 else 2, index, encode_write(2, index - 2, 0, command)))
    return entries[:count]


def make_data_dir(
    path: Path,
    *,
    entries: int = 12,
    snapshot: int = 6,
    compact: int = 0,
    commit: int = 0,
    node: int = 1,
    cluster_id: str = OLD_CLUSTER,
    origin: str = "",
    instance_id: str | None = None,
    formatted_at: float | None = None,
    known: dict[int, str] | None = None,
    segment_bytes: int = SEGMENT_BYTES,
) -> Path:
    """Format a data directory of n1 with a log and, unless `snapshot` is 0, the snapshot after that entry.

    `commit` is the last entry that the log itself proves to be committed. `known` are the instance ids of the nodes
    that it has met.
    """
    format_data_dir(
        path,
        cluster_id=cluster_id,
        cluster_name="demo",
        node_id=node,
        node_name=f"n{node}",
        address=ADDRESSES[node],
        capacity="voter",
        configuration=configuration(),
        origin=origin,
        instance_id=instance_id,
        wall_clock=time.time if formatted_at is None else lambda: formatted_at,
    )
    if known:
        with contextlib.closing(DataDir.open(path)) as opened:
            for other, instance in known.items():
                opened.remember_instance(other, instance)
    log = log_entries(entries)
    wal = Wal.open(path / "wal", segment_bytes=segment_bytes)
    wal.save_hard_state(HardState(2, 3))
    for entry in log:
        wal.append([entry])
        wal.note_commit(min(commit, entry.index))
        wal.sync()
    if snapshot:
        make_snapshot(path / "snapshots", log[:snapshot], cluster_id)
    if compact:
        wal.compact(compact, log[compact - 1].term)
        wal.sync()
    wal.close()
    return path


def make_snapshot(directory: Path, log: list[LogEntry], cluster_id: str = OLD_CLUSTER) -> StoredSnapshot:
    """Store the snapshot of the state after all of `log`."""
    machine = SessionMachine(KvMachine())
    for entry in log:
        if entry.kind is EntryKind.COMMAND:
            machine.apply(entry.index, entry.data)
    writer = SnapshotStore(directory, cluster_id=cluster_id).writer(log[-1].index, log[-1].term, configuration())
    for chunk in machine.snapshot():
        writer.write(chunk)
    return writer.finish()


def tree(path: Path) -> dict[str, bytes]:
    """Return every file under `path`, so that a test sees that nothing was changed."""
    return {str(p.relative_to(path)): p.read_bytes() for p in path.rglob("*") if p.is_file()}


def flip(path: Path, offset: int) -> None:
    """Flip one bit of a file."""
    data = bytearray(path.read_bytes())
    data[offset] ^= 4
    path.write_bytes(bytes(data))


def falsify(path: Path) -> int:
    """Put other data under the term and index of a command in the middle of a log; return its index.

    It is another log in the place of this one: no log discards what it knows to be committed.
    """
    wal = Wal.open(path)
    entries = list(wal.load_entries_after(wal.first_index - 1))
    chosen = next(e for e in entries if e.kind is EntryKind.COMMAND and b"true" in e.data)
    entries[chosen.index - wal.first_index] = msgspec.structs.replace(
        chosen, data=chosen.data.replace(b"true", b"lies")
    )
    other = Wal.open(path.with_name("other"))
    other.save_hard_state(wal.load_hard_state())
    other.compact(*wal.snapshot_metadata())
    other.append(entries)
    other.sync()
    for log in (wal, other):
        log.close()
    shutil.rmtree(path)
    path.with_name("other").rename(path)
    return chosen.index


SEGMENT = "wal/segment-000000000001.wal"


def middle(data_dir: Path) -> int:
    """Return an offset in the middle of the batches of the log."""
    return HEAD_BYTES + ((data_dir / SEGMENT).stat().st_size - HEAD_BYTES) // 2


NEW_CLUSTER = """
[cluster]
name = "again"
id = "{id}"
[[node]]
id = 1
name = "m1"
address = "127.0.0.1:{ports[0]}"
data_dir = "m1"
[[node]]
id = 2
name = "m2"
address = "127.0.0.1:{ports[1]}"
data_dir = "m2"
"""
