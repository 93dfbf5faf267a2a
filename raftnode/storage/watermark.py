"""Records the end of the log, to detect a log that has lost its end but still looks whole.

If a log was cut between two writes, or its newest segments are gone, the rest looks like a whole, shorter log. The file
`high-watermark` says where the log ended, at most a second before. It is written in place, mostly without an
fsync, and names only data that was already durable. After a crash it may be old, torn or missing. Then it proves too
little, but never too much.

    u32 crc32 of the rest | u32 length | MessagePack `Watermark` | zeros, to 64 bytes

The node writes it when it starts a segment, when it stops, and at most once a second while the log or the commit index
advances. It also does so before it stores a snapshot that is ahead of the log: one that came from a leader, or covers
entries for which the log had no space.

Version 0.1.0 stores snapshots without updating the file. After its run, the next start sets `ahead` to the newest
snapshot, before it counts itself in watermark-boot.json and boots.json. The other fields stay valid, because no version
discards durable log data.
"""

import posixpath
import struct
import zlib
from contextlib import suppress
from typing import Final

import msgspec

from raftnode.core.errors import StorageError
from raftnode.storage.filesystem import File, Filesystem, NoSpaceError

FILE_NAME: Final = "high-watermark"
"""It sorts before the segments: a copy in the order of names takes it first, and then all data that it names."""

FILE_BYTES: Final = 64
"""All in one sector, which a disk writes as a whole."""

_FRAME: Final = struct.Struct("<II")


class Watermark(msgspec.Struct, frozen=True, array_like=True):
    """What was durable. Each number is a lower bound; 0: unknown."""

    write: int = 0
    """The number of the last write to the log."""
    commit: int = 0
    """The commit index."""
    segment: int = 0
    """The number of the newest segment."""
    ahead: int = 0
    """The last entry of the newest snapshot that the log may end before: see `Wal.expect_snapshot()`."""


NOTHING: Final = Watermark(ahead=2**63 - 1)
"""The mark if there is no file. Any snapshot may be ahead of the log."""


class WatermarkFile:
    """Writes the file, for the process that writes the log. `mark` is its present content."""

    def __init__(self, directory: str, fs: Filesystem) -> None:
        self._directory = directory
        self._fs = fs
        self._file: File | None = None
        self._ahead = 0
        self.mark = NOTHING

    def load(self, mark: Watermark) -> None:
        """Continue from the mark that was found in the file."""
        self.mark, self._ahead = mark, mark.ahead

    def advance(self, write: int, commit: int, segment: int, *, durable: bool = False) -> None:
        """Record the end of the durable log. On a full disk the old mark stays, or none."""
        mark = Watermark(write, commit, segment, self._ahead)
        if mark != self.mark:
            with suppress(NoSpaceError):
                self._write(mark, durable=durable)

    def expect_snapshot(self, index: int) -> None:
        """Record, durably, that the log may end before a snapshot of entry `index`. Raises StorageError."""
        self._write(msgspec.structs.replace(self.mark, ahead=index), durable=True)
        self._ahead = index

    def allows_snapshot(self, index: int) -> bool:
        """Whether the log may end before the newest snapshot, which is of entry `index`."""
        if self._ahead == NOTHING.ahead:
            # Without the file, any snapshot may be ahead of the log. From now on, none after this one may be.
            self._ahead = index
        return index <= self._ahead

    def close(self) -> None:
        """Close the file. It is idempotent."""
        if self._file is not None:
            # NFS may report a full disk only now. The mark is then older, which is safe.
            with suppress(NoSpaceError):
                self._file.close()

    def _write(self, mark: Watermark, *, durable: bool) -> None:
        if self._file is None:
            self._file = self._open()
        payload = _encoder.encode(mark)
        rest = (len(payload).to_bytes(4, "little") + payload).ljust(FILE_BYTES - 4, b"\0")
        self._file.pwrite(zlib.crc32(rest).to_bytes(4, "little") + rest, 0)
        if durable:
            self._file.sync()
        self.mark = mark

    def _open(self) -> File:
        path = posixpath.join(self._directory, FILE_NAME)
        if self._fs.exists(path):
            return self._fs.open(path, writable=True)
        file = self._fs.create(path)
        self._fs.sync_directory(self._directory)
        return file


def read_watermark(directory: str, fs: Filesystem) -> Watermark:
    """Return what the file in a log's directory proves; NOTHING if it is missing, torn or cannot be read.

    Read it before the log: a running node keeps writing, and its log must not look shorter than the mark says.
    """
    try:
        file = fs.open(posixpath.join(directory, FILE_NAME))
        try:
            data = file.pread(FILE_BYTES, 0)
        finally:
            file.close()
    except StorageError:
        return NOTHING
    if len(data) != FILE_BYTES:
        return NOTHING
    crc, length = _FRAME.unpack_from(data)
    if crc != zlib.crc32(data[4:]):
        return NOTHING
    try:
        return _decoder.decode(data[_FRAME.size : _FRAME.size + length])
    except msgspec.MsgspecError:
        return NOTHING


_encoder: Final = msgspec.msgpack.Encoder()
_decoder: Final = msgspec.msgpack.Decoder(Watermark)
