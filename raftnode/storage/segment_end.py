"""Writes at the end of the newest segment, mostly into preallocated space.

An fsync takes much longer if the file has grown, because the file system then has to write its journal too. So a small
write that makes the file grow is followed by zeros, which later writes replace:

    [head|batch|batch|batch|00000000000000]
                           ^ offset        ^ size

Zeros are never a batch: the log ends where only zeros follow. A large write preallocates nothing: to write nearly
everything twice would take longer than the journal.
"""

from typing import Final

from raftnode.storage.filesystem import File, NoSpaceError
from raftnode.storage.segment import HEAD_BYTES

PREALLOCATE_BYTES: Final = 256 * 1024
"""How much is preallocated. `segment.py` reads further than this, to find the log's end."""

WRITES_PER_PREALLOCATION: Final = 8
"""A write preallocates only if this many writes of its size fit into that space."""


class LogFullError(NoSpaceError):
    """The disk is too full for what is staged. Nothing was written; `sync()` may be tried again later."""


class SegmentEnd:
    """The end of the segment that is written to. `offset` is where the next write begins."""

    def __init__(self, segment_bytes: int, preallocate_bytes: int) -> None:
        """Nothing is preallocated beyond `segment_bytes`, so that a full segment ends with its last batch."""
        self._segment_bytes = segment_bytes
        self._preallocate_bytes = preallocate_bytes
        self.offset = self._size = HEAD_BYTES

    def begin(self, offset: int) -> None:
        """Continue at `offset`, where a file ends."""
        self.offset = self._size = offset

    def write(self, file: File, data: bytes) -> None:
        """Write `data` at the end, durably.

        Raises LogFullError if it does not fit, and then nothing of it is left. After any other error it is not known
        what the file holds.
        """
        end = self.offset + len(data)
        try:
            file.pwrite(data, self.offset)
        except NoSpaceError as error:
            # Undo the part that did fit, durably: under a later, different write it would look like damage.
            file.truncate(self.offset)
            file.sync()
            self._size = self.offset
            raise LogFullError(str(error)) from error
        if end > self._size:
            self._size = end
            self._preallocate(file, len(data))
        file.sync()
        self.offset = end

    def _preallocate(self, file: File, written_bytes: int) -> None:
        end = self._size
        size = min(self._preallocate_bytes, self._segment_bytes - end)
        if size <= 0 or written_bytes * WRITES_PER_PREALLOCATION > self._preallocate_bytes:
            return
        try:
            file.pwrite(bytes(size), end)
        except NoSpaceError:
            # Do not preallocate when the disk is nearly full.
            file.truncate(end)
        else:
            self._size = end + size

    def trim(self, file: File) -> None:
        """Cut the file after the last batch. This need not be durable."""
        if self._size > self.offset:
            file.truncate(self.offset)
            self._size = self.offset
