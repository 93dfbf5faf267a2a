"""docs/reference/files.md is enough to read a data directory: a reader written from the page alone reads real ones.

The reader takes its offsets and sizes from the tables on the page, so that a wrong number there fails here.
"""

import base64
import hashlib
import json
import re
import struct
import zlib
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftnode.core import membership, types
from raftnode.core.membership import make_configuration
from raftnode.core.types import EntryKind, HardState, LogEntry
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.sessions.machine import SessionMachine, encode_open_session, encode_write
from raftnode.storage import data_dir, segment, segment_end, snapshot_file, wal, watermark
from raftnode.storage.data_dir import DataDir, NodeIdentity, format_data_dir
from raftnode.storage.snapshots import SnapshotStore
from raftnode.storage.wal import Wal
from raftnode.wire import entries
from raftnode.wire import snapshot as contents
from raftnode.wire.kv import Put, encode
from tests.support.documents import blocks
from tests.support.reference import reference, rows, structs
from tests.wire.strategies import structs_of

CONFIGURATION = make_configuration([1, 2, 3], contexts={1: b"one", 2: b"two", 3: b"three"})
CODES = {"u8": "B", "u16": "H", "u32": "I", "u64": "Q"}


def table(heading: str) -> struct.Struct:
    """Return the layout in the first table under a heading, whose offsets must fit to its sizes."""
    text = blocks(reference("files", heading), "text")[0]
    fields = re.findall(r"^ +(\d+) +(u8|u16|u32|u64|\d+)  ", text, re.MULTILINE)
    layout = "<"
    for offset, size in fields:
        assert struct.calcsize(layout) == int(offset), f"{heading}: offset {offset}"
        layout += CODES.get(size) or f"{size}s"
    return struct.Struct(layout)


class PageReader:
    """Reads files as the page says, with nothing of raftnode's."""

    def read_log(self, directory: Path) -> tuple[dict[int, list[Any]], list[Any], list[Any]]:
        """Return the entries by index, the hard state, and what was discarded."""
        log: dict[int, list[Any]] = {}
        hard_state: list[Any] = []
        discarded: list[Any] = []
        paths = sorted(directory.glob("segment-*.wal"))
        for number, path in enumerate(paths):
            data = path.read_bytes()
            if path == paths[-1]:
                # Room for the next writes.
                data = data[:512] + data[512:].rstrip(b"\0")
            head, batches = self.read_segment(data)
            assert path.name == f"segment-{head[0]:012d}.wal"
            if number == 0:
                discarded, hard_state = head[4], head[5]
            assert [discarded, hard_state] == head[4:6]
            for state, truncate, snapshot, appended, commit in batches:
                hard_state = state or hard_state
                if truncate:
                    log = {index: entry for index, entry in log.items() if index < truncate}
                if snapshot:
                    log = {index: entry for index, entry in log.items() if index > snapshot[0]}
                    discarded = snapshot
                log.update({entry[1]: entry for entry in appended})
                assert commit <= max([discarded[0], *log])
        return log, hard_state, discarded

    def read_segment(self, data: bytes) -> tuple[list[Any], list[Any]]:
        layout = table("Segment head")
        magic, version, length, crc = layout.unpack_from(data)
        body = data[layout.size : layout.size + length]
        assert (magic, version) == (b"raftwal\n", 1)
        assert crc == zlib.crc32(data[8:14] + body)
        assert not any(data[layout.size + length : 512])
        head = msgspec.msgpack.decode(body)
        salt, write = head[1], head[2]
        layout = table("Batches")
        batches, offset, expected = [], 512, 0
        while offset < len(data):
            magic, mask, remaining, length, number, payload_crc, header_crc = layout.unpack_from(data, offset)
            payload = data[offset + layout.size : offset + layout.size + length]
            assert magic == bytes.fromhex("B79D")
            assert header_crc == zlib.crc32(data[offset : offset + 21], zlib.crc32(salt))
            assert payload_crc == zlib.crc32(payload)
            assert data[offset + layout.size + length] == 0xE5
            if not expected:
                write += 1
            assert number == write
            expected = remaining
            if mask:
                pattern = hashlib.blake2b(salt + bytes([mask]), digest_size=64).digest()
                payload = bytes(b ^ pattern[i % 64] for i, b in enumerate(payload))
            batches.append(msgspec.msgpack.decode(payload))
            offset += layout.size + length + 1
        return head, batches

    def read_watermark(self, data: bytes) -> list[Any]:
        layout = table("The watermark")
        crc, length = layout.unpack_from(data)
        assert (len(data), crc) == (64, zlib.crc32(data[4:]))
        assert not any(data[layout.size + length :])
        return list(msgspec.msgpack.decode(data[layout.size : layout.size + length]))

    def read_end(self, data: bytes) -> tuple[int, bytes]:
        """Return a snapshot's checksum and time from its last bytes."""
        layout = table("The end of a snapshot")
        assert layout.size == 40
        zero, checksum, length, crc, time = layout.unpack(data[-layout.size :])
        assert (zero, length, crc) == (0, 24, zlib.crc32(data[-32:-28] + time, checksum))
        return checksum, time

    def read_snapshot(self, data: bytes) -> tuple[list[Any], list[Any], list[Any]]:
        """Return the head, the sessions' records and the keys' records."""
        assert data[:8] == b"raftsnap"
        layout = table("Blocks")
        offset, crc, payloads = 8, zlib.crc32(b"raftsnap"), []
        while offset < len(data):
            length, found = layout.unpack_from(data, offset)
            payload = data[offset + layout.size : offset + layout.size + length]
            crc = zlib.crc32(data[offset : offset + 4] + payload, crc)
            assert crc == found
            payloads.append(payload)
            offset += layout.size + length
        assert payloads[-2:] == [b"", self.read_end(data)[1]]
        header, *parts = self.frames(b"".join(payloads[1:-1]))
        assert header[:2] == [1, 1]
        assert parts.pop() == [4, sum(part[0] == 3 for part in parts)]
        sessions = [record for part in parts if part[0] == 2 for record in part[1]]
        store, *batches = self.frames(b"".join(part[1] for part in parts if part[0] == 3))
        keys = [record for batch in batches for record in batch[1]]
        assert store[:2] == [1, 1]
        assert store[3] == len(keys)
        assert header[3] == sum(record[0] == 1 for record in sessions)
        return msgspec.msgpack.decode(payloads[0]), sessions, keys

    def frames(self, data: bytes) -> list[Any]:
        found, offset = [], 0
        while offset < len(data):
            length = int.from_bytes(data[offset : offset + 4], "big")
            found.append(msgspec.msgpack.decode(data[offset + 4 : offset + 4 + length]))
            offset += 4 + length
        return found

    def read_json(self, path: Path) -> Any:
        text = path.read_bytes()
        content = text[len(b'{"checksum":"00000000","content":') : -2]
        assert text == b'{"checksum":"%08x","content":' % zlib.crc32(content) + content + b"}\n"
        return json.loads(content)


def as_list(entry: LogEntry) -> list[Any]:
    return [entry.term, entry.index, entry.data, int(entry.kind)]


def test_a_reader_written_from_the_page_reads_a_real_log(tmp_path: Path) -> None:
    """Several segments, a truncation, a compaction, masked zeros, a write of several batches."""
    written = Wal.open(tmp_path, segment_bytes=200_000)
    written.save_hard_state(HardState(1, 2))
    written.append([LogEntry(1, 1, b"", EntryKind.NOOP)])
    written.append([LogEntry(1, 2, CONFIGURATION.encode(), EntryKind.CONFIGURATION)])
    written.sync()
    written.append([LogEntry(1, index, bytes(300) + b"%d" % index) for index in range(3, 2000)])
    written.sync()
    written.append([LogEntry(1, index, b"x" * 90) for index in range(2000, 6000)])
    written.sync()
    written.truncate(5990)
    written.save_hard_state(HardState(4, None))
    written.append([LogEntry(4, 5990, b"after")])
    written.sync()
    written.compact(1000, 1)
    written.sync()
    assert len(list(tmp_path.glob("*.wal"))) > 1
    log, hard_state, discarded = PageReader().read_log(tmp_path)
    assert [log[index] for index in sorted(log)] == [as_list(entry) for entry in written.load_entries(1001, 5990)]
    assert (hard_state, discarded) == ([4, None], [1000, 1])
    written.note_commit(5980)
    written.close()
    newest = max(int(path.name[8:20]) for path in tmp_path.glob("*.wal"))
    assert PageReader().read_watermark((tmp_path / watermark.FILE_NAME).read_bytes()) == [5, 5980, newest, 0]


def test_a_reader_written_from_the_page_reads_a_real_snapshot(tmp_path: Path) -> None:
    """Sessions with results, and enough keys for many blocks."""
    machine = SessionMachine(KvMachine())
    machine.apply(1, encode_open_session())
    for sequence in range(1, 400):
        command = encode(Put(b"key/%03d" % (sequence % 300), b"v" * sequence * 3))
        machine.apply(1 + sequence, encode_write(1, sequence, sequence // 2, command))
    store = SnapshotStore(tmp_path, wall_clock=lambda: 1_700_000_000.25, cluster_id="c1")
    writer = store.writer(400, 7, CONFIGURATION)
    for chunk in machine.snapshot():
        writer.write(chunk)
    stored = writer.finish()
    assert Path(stored.path).name == f"snapshot-{400:020d}-{7:020d}.snap"
    data = Path(stored.path).read_bytes()
    head, sessions, keys = PageReader().read_snapshot(data)
    assert head == [1, 400, 7, CONFIGURATION.encode(), "c1"]
    assert PageReader().read_end(data) == (stored.checksum, b"2023-11-14T22:13:20.250Z")
    assert sessions[0] == [1, 1, 199]
    assert [record[1] for record in sessions[1:]] == list(range(200, 400))
    assert sorted(record[0] for record in keys) == sorted(b"key/%03d" % n for n in range(300))
    assert next(record for record in keys if record[0] == b"key/007") == [b"key/007", b"v" * 921, 8, 308, 2]


def test_a_reader_written_from_the_page_reads_the_json_files(tmp_path: Path) -> None:
    """The checksum is over the content's own bytes."""
    identity = format_data_dir(
        tmp_path / "d",
        cluster_id="c1",
        cluster_name="demo",
        node_id=2,
        node_name="n2",
        address="127.0.0.1:1",
        capacity="voter",
        configuration=CONFIGURATION,
    )
    opened = DataDir.open(tmp_path / "d")
    opened.next_boot()
    opened.remember_instance(3, "abc")
    opened.close()
    read = PageReader().read_json
    content = read(tmp_path / "d" / "identity.json")
    assert (content["cluster_id"], content["instance_id"]) == ("c1", identity.instance_id)
    assert content["configuration"][5] == {"1": base64.b64encode(b"one").decode(), "2": "dHdv", "3": "dGhyZWU="}
    assert read(tmp_path / "d" / "boots.json") == read(tmp_path / "d" / "watermark-boot.json") == 1
    assert read(tmp_path / "d" / "instances.json") == {"3": "abc"}


FILE_STRUCTS: list[tuple[str, type[msgspec.Struct]]] = [
    *((struct.__name__, struct) for module in (entries, contents) for struct in structs_of(module)),
    *((struct.__name__, struct) for struct in (segment.SegmentHead, segment.Batch, types.HardState)),
    *((struct.__name__, struct) for struct in (types.SnapshotPoint, types.LogEntry)),
    ("SnapshotHead", snapshot_file.SnapshotHead),
    ("BackupHead", snapshot_file.BackupHead),
    ("Watermark", watermark.Watermark),
    ("ConfigurationEntry", membership.ConfigurationEntry),
]
"""Configuration, KeyValue and Record are in protocol.md, which tests/wire/test_protocol_page.py checks."""


@pytest.mark.parametrize(("name", "found"), FILE_STRUCTS, ids=[name for name, _ in FILE_STRUCTS])
def test_every_struct_of_the_files_is_on_the_page(name: str, found: type[msgspec.Struct]) -> None:
    """With its tag, its fields in order, and how many of them have defaults."""
    tag = found.__struct_config__.tag
    fields = dict(structs("files"))[name]
    first = [] if tag is None else [str(tag)]
    assert [field.split()[0] for field in fields] == [*first, *found.__struct_fields__]
    required = [field for field in fields[len(first) :] if " = " not in field]
    assert len(required) == len(fields) - len(first) - len(found.__struct_defaults__)


def test_the_page_describes_no_struct_that_is_not_in_the_files() -> None:
    """What was removed from the files leaves the page."""
    described = [name for name, _ in structs("files")]
    assert sorted(described) == sorted(name for name, _ in FILE_STRUCTS)


def test_the_numbers_on_the_page_are_those_of_the_code() -> None:
    """A format that changes in the code changes on the page."""
    versions = (
        data_dir.FORMAT_VERSION,
        segment.FORMAT_VERSION,
        snapshot_file.FORMAT_VERSION,
        contents.SESSIONS_FORMAT_VERSION,
        contents.KV_FORMAT_VERSION,
    )
    assert set(versions) == {1}
    assert data_dir.FORMAT_LATER == contents.KV_FORMAT_LATER == 2
    assert dict(rows(reference("files", "Format versions"))) == {
        "identity.json": "1; 2 from feature level 2 on; 3 for an embedded node",
        "Segment head": "1",
        "SnapshotHead": "1; 2 from feature level 3 on",
        "SessionHeader": "1",
        "KvHeader": "1; 2 from feature level 2 on; 3 from level 4 on",
        "revoked.json": "1",
    }
    text = re.sub(r"\s+", " ", reference("files").replace("`", ""))
    for sentence in (
        "There are six format versions",
        f"The first {segment.HEAD_BYTES} bytes",
        f"from offset {segment.HEAD_BYTES} without a gap",
        f"{segment.SECTOR_BYTES}-byte sectors",
        f"with {len(segment.ZERO_RUN)} zero bytes in a row",
        f"salt is {segment.SALT_BYTES} random bytes",
        f"after {wal.SEGMENT_BYTES // 2**20} MiB",
        f"up to {segment_end.PREALLOCATE_BYTES // 2**10} KiB of zeros",
        f"at most {snapshot_file.CHUNK_BYTES_MAX}",
        f"The file wal/{watermark.FILE_NAME} reveals",
        f"zeros, to offset {watermark.FILE_BYTES}",
    ):
        assert sentence in text, sentence
    for field in NodeIdentity.__struct_fields__:
        assert re.search(rf"^- [^:]*`{field}`[^:]*:", reference("files", "identity.json"), re.MULTILINE), field
    for capacity in data_dir.CAPACITIES:
        assert f'"{capacity}"' in text
    assert [int(kind) for kind in (EntryKind.COMMAND, EntryKind.NOOP, EntryKind.CONFIGURATION)] == [0, 1, 2]
    assert membership.Configuration.__struct_fields__[5] == "contexts"
