"""Raises the store's revision in a restored snapshot, as `--bump-revision --mark-compacted` does in etcd.

    backup's revision       revisions of the former cluster       restored index
    --------+----------------------------------------------------------+---------->

A node's history begins at the revision of its snapshot. If that is the restored index, all revisions of the former
cluster count as compacted. The revision is state, so later snapshots and new members have it too, in every release.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain

import msgspec

from raftctl.offline.data_dir import chunks_of
from raftnode.storage.snapshot_file import StoredSnapshot
from raftnode.wire.frame import HEADER_BYTES, FrameDecoder, FrameError, encode_frame
from raftnode.wire.snapshot import InnerChunk, KvHeader, decode_kv_part, decode_part


def bumped_chunks(stored: StoredSnapshot, revision: int) -> Iterator[bytes] | None:
    """Return the chunks of a snapshot with another revision; None: it does not hold the key-value store."""
    start = 0
    with suppress(FrameError):
        for body in chain.from_iterable(map(FrameDecoder().feed, chunks_of(stored))):
            end = start + HEADER_BYTES + len(body)
            if isinstance(part := decode_part(body), InnerChunk):
                return _spliced(chunks_of(stored), start, end, encode_frame(_with_revision(part, revision)))
            start = end
    return None


def _with_revision(first: InnerChunk, revision: int) -> InnerChunk:
    """Raises FrameError unless the chunk begins with the store's header."""
    header = next(iter(FrameDecoder().feed(first.data)), b"")
    if not isinstance(decode_kv_part(header), KvHeader):
        raise FrameError("a key-value snapshot does not begin with its header")
    # The number of fields depends on the format, so the others stay as they are.
    tag, version, _, *rest = msgspec.msgpack.decode(header, type=list[msgspec.Raw])
    bumped = msgspec.msgpack.encode([tag, version, revision, *rest])
    return InnerChunk(len(bumped).to_bytes(HEADER_BYTES) + bumped + first.data[HEADER_BYTES + len(header) :])


def _spliced(chunks: Iterable[bytes], start: int, end: int, replacement: bytes) -> Iterator[bytes]:
    """Replace the bytes of a stream from `start` up to `end`. Some of the returned chunks are empty."""
    for chunk in chunks:
        yield chunk[: max(start, 0)]
        if 0 <= start < len(chunk):
            yield replacement
        yield chunk[max(end, 0) :]
        start, end = start - len(chunk), end - len(chunk)
