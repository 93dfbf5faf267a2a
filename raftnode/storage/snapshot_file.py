"""The format of a snapshot's file, its writer, and a reader that checks it.

A file is a sequence of blocks, numbers little-endian:

    magic "raftsnap" | head block | data block ... | end block | trailer block
    block:  u32 length | u32 crc32 | payload

Each crc starts from the one before it (the first from the magic's) and covers length and payload, so that flipped bits
and lost, repeated or swapped blocks are found. The head is MessagePack `SnapshotHead`; a data block is one chunk as the
machine gave it; the end block is empty. The trailer is the time of the snapshot, and nothing follows it.

Everything before the trailer depends only on the state, so nodes that take a snapshot after the same entry write the
same bytes. The end block's crc covers all of them, and is the snapshot's checksum. So another node can finish a
transfer that one node began.

The head of a backup may also have the revocations and `has_tls`: see `BackupHead`. A node never writes them.
"""

import struct
import zlib
from collections.abc import Callable, Collection, Iterator
from typing import Final

import msgspec

from raftnode.core.errors import SerializationError
from raftnode.core.membership import Configuration, SnapshotMeta, decode_configuration
from raftnode.storage.damage import DAMAGE_ADVICE, LATER_ADVICE, FileDamaged
from raftnode.storage.page_cache import UNCACHE_BYTES
from raftnode.wire.revocations import Revocation
lazy from raftnode.storage.filesystem import Filesystem

FORMAT_VERSION: Final = 1
FORMAT_EXACT: Final = 2
"""The same layout, from feature level 3 on. The tools of 0.2.0 would call the content damaged, but report a format."""
CHUNK_BYTES_MAX: Final = 16 * 1024 * 1024
"""The largest block: a damaged length never makes a reader ask for more memory than this."""

MAGIC: Final = b"raftsnap"
BLOCK: Final = struct.Struct("<II")
TIME_BYTES: Final = 24
_END: Final = struct.Struct(f"<IIII{TIME_BYTES}s")
"""The end block and the trailer, which are the last bytes of every snapshot."""
_READ_BYTES: Final = 1 << 20
_CRC_POLYNOMIAL: Final = 0xEDB88320
_CRC_BYTES: Final = 4
_TAIL_BYTES: Final = 1
"""The encoded size of the fields after `BackupHead.filler`."""


class SnapshotDamaged(FileDamaged):
    """A snapshot file differs from what was written."""

    def __init__(self, file: str, offset: int, reason: str, *, is_newer_format: bool = False) -> None:
        """`is_newer_format`: nothing is damaged, but the file has the format of a later version."""
        self.file = file
        self.offset = offset
        self.reason = reason
        self.is_newer_format = is_newer_format
        advice = LATER_ADVICE if is_newer_format else f"if this node cannot start, {DAMAGE_ADVICE}"
        what = "cannot be read" if is_newer_format else "is damaged"
        super().__init__(f"{file} {what} at byte {offset}: {reason}", advice)


class StoredSnapshot(msgspec.Struct, frozen=True):
    """A complete snapshot on disk.

    Attributes:
        index: The last entry that it covers.
        term: That entry's term.
        configuration: The members in force there.
        size_bytes: The file's size.
        created_at: When it was taken, as RFC 3339 in UTC.
        path: The file.
        checksum: A CRC-32 of everything but `created_at`: files with the same checksum differ only in that,
            and in `revocations` and `has_tls`.
        cluster_id: The cluster whose state it is; empty if the node that took it did not record it.
        format_version: The version of the file's format.
        revocations: The revocations that a backup carries.
        has_tls: Whether a backup records that its cluster had TLS.
    """

    index: int
    term: int
    configuration: Configuration
    size_bytes: int
    created_at: str
    path: str
    checksum: int
    cluster_id: str = ""
    format_version: int = FORMAT_VERSION
    revocations: tuple[str, ...] = ()
    has_tls: bool = False

    @property
    def meta(self) -> SnapshotMeta:
        """The entry and the members that it covers, for `RaftNode.restore()`."""
        return SnapshotMeta(self.index, self.term, self.configuration)


class SnapshotHead(msgspec.Struct, frozen=True, array_like=True):
    """The content of a snapshot's head block. `configuration` is encoded."""

    format_version: int
    index: int
    term: int
    configuration: bytes
    cluster_id: str = ""


class BackupHead(SnapshotHead, frozen=True, array_like=True):
    """A head with the cluster's revocations, and with whether it had TLS."""

    revocations: tuple[Revocation, ...] = ()
    filler: bytes = b""
    """Gives the block the crc that it has without these fields.

    So all later blocks and the checksum are those of the node's snapshot. The checksum names the origin of a restored
    node, which must depend neither on the revocations nor on the version that has restored it.
    """
    has_tls: bool = False


class Malformed(Exception):
    """The bytes at `offset` are not those of a snapshot, or the snapshot has another format (`is_newer_format`)."""

    def __init__(self, offset: int, reason: str, *, is_newer_format: bool = False) -> None:
        self.is_newer_format = is_newer_format
        self.offset = offset
        self.reason = reason
        super().__init__(reason)


class BlockWriter:
    """Makes a snapshot's bytes: those of `begin()`, of `block()` for each of the machine's chunks, and of `end()`."""

    def __init__(self) -> None:
        self._crc = zlib.crc32(MAGIC)

    def begin(
        self,
        index: int,
        term: int,
        configuration: Configuration,
        cluster_id: str,
        *,
        is_exact: bool = False,
    ) -> bytes:
        version = FORMAT_EXACT if is_exact else FORMAT_VERSION
        head = SnapshotHead(version, index, term, configuration.encode(), cluster_id)
        return MAGIC + self.block(_head_encoder.encode(head))

    def block(self, payload: bytes) -> bytes:
        self._crc = block_crc(payload, self._crc)
        return BLOCK.pack(len(payload), self._crc) + payload

    def end(self, created_at: str) -> bytes:
        return self.block(b"") + self.block(created_at.encode("ascii"))


def with_revocations(begin: bytes, revocations: Collection[str], *, has_tls: bool = False) -> bytes:
    """Return the first bytes of a snapshot with a `BackupHead`. They must have all of a checked head."""
    if not revocations and not has_tls:
        return begin
    length, crc = BLOCK.unpack_from(begin, len(MAGIC))
    start = len(MAGIC) + BLOCK.size
    head = _head_decoder.decode(begin[start : start + length])
    head = msgspec.structs.replace(
        head, revocations=tuple(sorted(revocations)), filler=bytes(_CRC_BYTES), has_tls=has_tls
    )
    payload = _head_encoder.encode(head)
    filler = _filler_for(block_crc(payload, zlib.crc32(MAGIC)) ^ crc)
    payload = payload[: -_CRC_BYTES - _TAIL_BYTES] + filler + payload[-_TAIL_BYTES:]
    return MAGIC + BLOCK.pack(len(payload), crc) + payload + begin[start + length :]


def _filler_for(difference: int) -> bytes:
    """Return the bytes that flip these bits of a CRC-32, if they replace zeros before the tail of its data."""
    # A CRC is linear, so this runs its shift register backward.
    for _ in range(8 * (_CRC_BYTES + _TAIL_BYTES)):
        if difference >> 31:
            difference = (difference ^ _CRC_POLYNOMIAL) << 1 | 1
        else:
            difference <<= 1
    return difference.to_bytes(_CRC_BYTES, "little")


class BlockReader:
    """Parses a snapshot's bytes, in pieces of any size, into data chunks. Raises Malformed."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._offset = 0
        self._crc = zlib.crc32(MAGIC)
        self._begun = False
        self.head: BackupHead | None = None
        self.checksum: int | None = None
        """The end block's crc, once it has arrived."""
        self.created_at = ""
        """When the snapshot was taken, once all of it has arrived."""
        self.finished = False

    def feed(self, data: bytes) -> list[bytes]:
        self._buffer += data
        chunks: list[bytes] = []
        while (payload := self._next_block()) is not None:
            if self.head is None:
                self.head = self._decode_head(payload)
            elif self.checksum is not None:
                self._check_trailer(payload)
                self.created_at = payload.decode("ascii")
                self.finished = True
            elif payload:
                chunks.append(payload)
            else:
                self.checksum = self._crc
        return chunks

    def finish(self) -> None:
        """Note that all bytes were fed. Raises Malformed if some are missing."""
        if not self.finished:
            raise Malformed(self._offset + len(self._buffer), "the file ends early")

    def stored(self, path: str) -> StoredSnapshot:
        """Return the description of the snapshot, after `finish()`. `path` is the file."""
        assert self.head is not None, "a snapshot that is whole has a head"
        assert self.checksum is not None, "a snapshot that is whole has an end"
        return _stored(self.head, self._offset, self.created_at, path, self.checksum)

    def _next_block(self) -> bytes | None:
        buffer = self._buffer
        if not self._begun:
            if not MAGIC.startswith(bytes(buffer[: len(MAGIC)])):
                raise Malformed(0, "it does not begin with a snapshot header")
            if len(buffer) < len(MAGIC):
                return None
            self._consume(len(MAGIC))
            self._begun = True
        if self.finished and buffer:
            raise Malformed(self._offset, "it has data after its end")
        if len(buffer) < BLOCK.size:
            return None
        length, crc = BLOCK.unpack_from(buffer)
        if length > CHUNK_BYTES_MAX:
            raise Malformed(self._offset, f"a block of {length} bytes: the limit is {CHUNK_BYTES_MAX}")
        if len(buffer) < BLOCK.size + length:
            return None
        payload = bytes(buffer[BLOCK.size : BLOCK.size + length])
        found = block_crc(payload, self._crc)
        if found != crc:
            raise Malformed(self._offset, "a block does not match its checksum")
        self._crc = found
        self._consume(BLOCK.size + length)
        return payload

    def _consume(self, size: int) -> None:
        del self._buffer[:size]
        self._offset += size

    def _check_trailer(self, payload: bytes) -> None:
        if len(payload) != TIME_BYTES or not payload.isascii():
            raise Malformed(self._offset - len(payload), "its trailer is not a time")

    def _decode_head(self, payload: bytes) -> BackupHead:
        try:
            head = _head_decoder.decode(payload)
            decode_configuration(head.configuration)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError, SerializationError) as error:
            raise Malformed(len(MAGIC), f"its header is invalid: {error}") from error
        if head.format_version not in (FORMAT_VERSION, FORMAT_EXACT):
            reason = f"it has format {head.format_version}, and this program reads {FORMAT_VERSION} and {FORMAT_EXACT}"
            raise Malformed(len(MAGIC), reason, is_newer_format=True)
        return head


def read_head(path: str, fs: Filesystem) -> StoredSnapshot:
    """Describe a snapshot file by its head and end, whatever its name is. Raises SnapshotDamaged."""
    reader = BlockReader()
    file = fs.open(path)
    try:
        size = file.size()
        begin = file.pread(len(MAGIC) + BLOCK.size, 0)
        head_bytes = len(begin)
        if len(begin) == len(MAGIC) + BLOCK.size:
            head_bytes += min(BLOCK.unpack_from(begin, len(MAGIC))[0], CHUNK_BYTES_MAX)
        reader.feed(file.pread(head_bytes, 0))
        if reader.head is None or size < head_bytes + _END.size:
            raise Malformed(size, "the file ends early")
        checksum, created_at = _read_end(file.pread(_END.size, size - _END.size), size - _END.size)
    except Malformed as error:
        raise SnapshotDamaged(path, error.offset, error.reason, is_newer_format=error.is_newer_format) from error
    finally:
        file.close()
    return _stored(reader.head, size, created_at, path, checksum)


def _stored(head: BackupHead, size: int, created_at: str, path: str, checksum: int) -> StoredSnapshot:
    return StoredSnapshot(
        head.index,
        head.term,
        decode_configuration(head.configuration),
        size,
        created_at,
        path,
        checksum,
        head.cluster_id,
        head.format_version,
        head.revocations,
        head.has_tls,
    )


def _read_end(data: bytes, offset: int) -> tuple[int, str]:
    """Return the checksum and the time in a file's last bytes, which begin at `offset`. Raises Malformed."""
    if len(data) != _END.size:
        raise Malformed(offset + len(data), "the file ends early")
    end_length, checksum, length, crc, created_at = _END.unpack(data)
    if end_length != 0 or length != TIME_BYTES or block_crc(created_at, checksum) != crc or not created_at.isascii():
        raise Malformed(offset, "its end is invalid")
    return checksum, created_at.decode("ascii")


def read_chunks(stored: StoredSnapshot, fs: Filesystem) -> Iterator[bytes]:
    """Yield the machine's chunks, each checked. Raises SnapshotDamaged, perhaps only at the end."""
    file = fs.open(stored.path)
    try:
        yield from _checked_chunks(stored, lambda offset: file.pread(_READ_BYTES, offset))
    finally:
        file.close()


def scrub_chunks(stored: StoredSnapshot, fs: Filesystem) -> Iterator[bytes]:
    """Yield what `read_chunks()` does, but from the disk instead of the page cache, for a slow reader.

    The file is not open between two steps: the last close of a large file that was removed would block for long.
    """

    def read(offset: int) -> bytes:
        file = fs.open(stored.path)
        try:
            if offset % UNCACHE_BYTES == 0:
                file.uncache(offset, UNCACHE_BYTES)
            return file.pread(_READ_BYTES, offset)
        finally:
            file.close()

    return _checked_chunks(stored, read)


def _checked_chunks(stored: StoredSnapshot, read: Callable[[int], bytes]) -> Iterator[bytes]:
    reader = BlockReader()
    offset = 0
    try:
        while data := read(offset):
            offset += len(data)
            yield from reader.feed(data)
        reader.finish()
    except Malformed as error:
        raise SnapshotDamaged(stored.path, error.offset, error.reason, is_newer_format=error.is_newer_format) from error
    head = reader.head
    found = head and (head.index, head.term, reader.checksum)
    if found != (stored.index, stored.term, stored.checksum):
        raise SnapshotDamaged(stored.path, len(MAGIC), "it was replaced by a different snapshot")


def block_crc(payload: bytes, previous: int) -> int:
    return zlib.crc32(payload, zlib.crc32(len(payload).to_bytes(4, "little"), previous))


_head_encoder: Final = msgspec.msgpack.Encoder()
_head_decoder: Final = msgspec.msgpack.Decoder(BackupHead)
