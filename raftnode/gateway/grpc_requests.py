"""Reads the requests of one gRPC call from its HTTP/2 stream.

Flow control bounds their memory. A client can send SMALL_MESSAGE_BYTES ahead, for which a call always has room. It can
send the rest of a larger request when that fits in the connection's budget. So thousands of large puts wait in their
client, and renewals pass them.
"""

import asyncio
import time
import zlib
from collections.abc import AsyncIterator
from typing import Final

from raftnode.gateway.as_protobuf import from_protobuf
from raftnode.gateway.errors import Code, EtcdError, invalid, too_large
from raftnode.gateway.limits import SMALL_MESSAGE_BYTES
from raftnode.gateway.messages import Message
from raftnode.gateway.multiplexer import Multiplexer
from raftnode.wire.traffic import Traffic

PREFIX_BYTES: Final = 5
"""Each message follows a flag for compression and its length."""


class Requests:
    """The requests of one call. The bytes of each count until the next one is taken, or `close()`."""

    def __init__(self, multiplexer: Multiplexer, stream_id: int, bytes_max: int, traffic: Traffic) -> None:
        self.has_ended = False
        """Whether the client has sent everything."""
        self._multiplexer, self._id, self._bytes_max = multiplexer, stream_id, bytes_max
        self._traffic = traffic
        self._buffer = bytearray()
        self._free = SMALL_MESSAGE_BYTES if multiplexer.connection.is_identified else 0
        """The connection holds only the bytes above this."""
        self._taken = self._held = self._admitted = 0
        self._error: EtcdError | None = None
        self._changed: asyncio.Future[None] | None = None

    def widen(self, size: int) -> None:
        """Let the client send this many bytes ahead, and always have room for them."""
        self._free = size
        self._multiplexer.set_window(self._id, size)

    def add(self, data: bytes, is_last: bool) -> None:
        """Take bytes of the client."""
        self.has_ended = is_last
        if self._error is not None:
            self._multiplexer.acknowledge(self._id, len(data))
            return
        self._buffer += data
        try:
            self._count()
        except EtcdError as error:
            self._error = error
        if self._changed is not None and not self._changed.done():
            self._changed.set_result(None)

    def close(self) -> None:
        """Give up all bytes."""
        if self._buffer:
            self._multiplexer.acknowledge(self._id, len(self._buffer))
            self._buffer.clear()
        self._release()

    async def next(self, kind: type[Message]) -> Message | None:
        """Return the next request, or None after the last one. Raises EtcdError."""
        self._release()
        buffer = self._buffer
        while len(buffer) < (end := PREFIX_BYTES + int.from_bytes(buffer[1:PREFIX_BYTES])) or self._error:
            if self.has_ended and not buffer:
                return None
            await self._wait_for(end)
        if end > self._bytes_max + PREFIX_BYTES:
            raise too_large()
        is_compressed, data, self._taken = buffer[0], bytes(buffer[PREFIX_BYTES:end]), end
        del buffer[:end]
        self._multiplexer.acknowledge(self._id, end)
        if is_compressed:
            data = _decompressed(data, self._bytes_max)
            self._taken = len(data)
            # The gateway and the nodes work on all of its bytes.
            self._traffic.bytes_in += max(0, PREFIX_BYTES + len(data) - end)
            self._count()
        return from_protobuf(kind, data)

    async def each(self, kind: type[Message]) -> AsyncIterator[Message]:
        """Yield all requests, and count each. Raises EtcdError."""
        while (request := await self.next(kind)) is not None:
            self._traffic.requests += 1
            self._traffic.seen_at = time.monotonic()
            yield request

    async def _wait_for(self, size: int) -> None:
        """Wait until more of a request of this size may have arrived."""
        if size > self._bytes_max + PREFIX_BYTES:
            raise too_large()
        if self._error is not None:
            raise self._error
        if self.has_ended:
            raise invalid("the request is incomplete")
        # nghttp2 refills a window only when half of it is acknowledged, so a window must hold a request twice.
        if 2 * size > SMALL_MESSAGE_BYTES and not self._admitted and len(self._buffer) >= PREFIX_BYTES:
            await self._multiplexer.arriving.acquire(size)
            self._admitted = size
            self._multiplexer.set_window(self._id, 2 * (self._bytes_max + PREFIX_BYTES))
        else:
            self._changed = asyncio.get_running_loop().create_future()
            await self._changed

    def _release(self) -> None:
        self._taken = 0
        if self._admitted:
            self._multiplexer.arriving.release(self._admitted)
            self._admitted = 0
        if self._held and (freed := self._held - max(len(self._buffer) - self._free, 0)) > 0:
            self._multiplexer.connection.release(freed)
            self._held -= freed

    def _count(self) -> None:
        if (more := len(self._buffer) + self._taken - self._free - self._held) > 0:
            self._multiplexer.connection.hold(more)
            self._held += more


def _decompressed(data: bytes, bytes_max: int) -> bytes:
    gzip = zlib.decompressobj(16 + zlib.MAX_WBITS)
    try:
        data = gzip.decompress(data, bytes_max)
    except zlib.error:
        raise EtcdError(Code.UNIMPLEMENTED, "a request can be compressed only with gzip") from None
    if not gzip.eof:
        raise too_large() if len(data) == bytes_max else invalid("the request is incomplete")
    return data
