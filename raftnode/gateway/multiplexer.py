"""One HTTP/2 connection, which nghttp2 parses and checks. This module decides whose bytes are sent next.

nghttp2 gets only the bytes that the client's windows allow, so it queues none for long. Small messages go at once.
Large ones take turns, a piece at a time, and each piece waits until the socket has taken the one before.
"""

import asyncio
from collections.abc import Callable
from typing import Final

import ngh2

from raftnode.gateway.connection import Connection
from raftnode.gateway.limits import (
    ARRIVING_BYTES_MAX,
    BUFFERED_BYTES_MAX,
    HEADER_BYTES_MAX,
    SMALL_MESSAGE_BYTES,
    STREAMS_MAX,
)
from raftnode.gateway.memory import Budget
from raftnode.gateway.sizes import PIECE_BYTES

_UNLIMITED: Final = (1 << 32, 1 << 32)
_CONFIGURATION: Final = ngh2.Configuration(
    auto_window_update=False,
    max_inbound_header_list_size=HEADER_BYTES_MAX,
    max_continuations=3,
    # In an outage, a client cancels thousands of calls at once, and sends frames for calls that have just failed.
    stream_reset_rate_limit=_UNLIMITED,
    glitch_rate_limit=_UNLIMITED,
)
_SETTINGS: Final = {
    ngh2.Setting.MAX_CONCURRENT_STREAMS: STREAMS_MAX,
    ngh2.Setting.MAX_HEADER_LIST_SIZE: HEADER_BYTES_MAX,
    ngh2.Setting.INITIAL_WINDOW_SIZE: SMALL_MESSAGE_BYTES,
}
_GOAWAY_LIMIT: Final = b"\0\0\x08\x07\0\0\0\0\0" + b"\x7f\xff\xff\xff" + b"\0\0\0\x0b"
"""GOAWAY with ENHANCE_YOUR_CALM. The library sends nothing if a client exceeds one of its limits."""
_CONNECTION_WINDOW_BYTES: Final = (1 << 31) - 1
"""The largest window, so that only the windows of the streams hold a client back."""


class StreamStalled(Exception):
    """A client reads from its connection but not from this stream, and other responses need the memory."""


class Multiplexer:
    """Passes the events of streams to `on_events`. After queueing a frame in `http`, call `flush_soon()`."""

    def __init__(self, connection: Connection, on_events: Callable[[list[ngh2.Event]], None]) -> None:
        self.connection, self._on_events = connection, on_events
        self.http = ngh2.Connection(ngh2.Role.SERVER, _CONFIGURATION)
        self.http.initiate_connection(_SETTINGS)
        self.http.set_local_window_size(_CONNECTION_WINDOW_BYTES)
        self.arriving = Budget(ARRIVING_BYTES_MAX)
        self.window_grew = asyncio.Event()
        self.is_open = True
        self._turn = asyncio.Lock()
        self._loop = asyncio.get_running_loop()
        self._sent = 0
        """The bytes of all messages so far."""
        self._will_flush = False
        self.flush()

    def receive(self, data: bytes) -> None:
        """Handle bytes of the client. Raises ConnectionError."""
        try:
            self.http.receive_data(data)
        except ngh2.ProtocolError as error:
            self.is_open = False
            if isinstance(error, ngh2.DenialOfServiceError):
                self.connection.write(_GOAWAY_LIMIT)
            raise ConnectionError(f"invalid HTTP/2: {error}") from None
        self.flush()

    def flush(self) -> None:
        """Write the queued frames, and pass the events on."""
        self._will_flush = False
        if self.is_open:
            self.connection.write(self.http.data_to_send())
            if events := self.http.events():
                self.is_open = type(events[-1]) is not ngh2.ConnectionClosed
                self._on_events(events)

    def flush_soon(self) -> None:
        """Write the frames of all calls of this loop iteration at once."""
        if not self._will_flush:
            self._will_flush = True
            self._loop.call_soon(self.flush)

    def acknowledge(self, stream_id: int, size: int) -> None:
        """Return received bytes to the client's windows. Each byte needs this, also after its stream has closed."""
        if self.is_open:
            self.http.acknowledge_received_data(size, stream_id)
            self.flush_soon()

    def set_window(self, stream_id: int, size: int) -> None:
        """Let the client send this many unacknowledged bytes."""
        # Until the client has acknowledged the settings, a window counts from the default, and then shrinks.
        size += self.http.local_settings[ngh2.Setting.INITIAL_WINDOW_SIZE] - SMALL_MESSAGE_BYTES
        self.http.set_local_window_size(size, stream_id=stream_id)
        self.flush_soon()

    async def send_small(self, stream_id: int, data: bytes) -> None:
        """Send a message ahead of the large ones."""
        while data:
            if self.http.queued_body_size() >= PIECE_BYTES:
                self.flush()
            while self.connection.buffered > BUFFERED_BYTES_MAX:
                await self.connection.drain()
            if not (size := self._queue(stream_id, data)):
                await self._window_update()
            data = data[size:]

    async def send_large(self, stream_id: int, data: bytes) -> None:
        """Send part of a message that holds a reservation. Raises StreamStalled, or evicts a stalled connection."""
        rest, connection = memoryview(data), self.connection
        while rest:
            if self._stream_window(stream_id) <= 0:
                sent = self._sent
                if not await connection.wait_for_client(lambda: self._until_open(stream_id), lambda: 0):
                    raise connection.evict() if self._sent == sent else StreamStalled
            async with self._turn:
                await connection.memory.pacer.wait()
                if self._window() <= 0 and not await connection.wait_for_client(self._until_open, lambda: self._sent):
                    raise connection.evict()
                rest = rest[self._queue(stream_id, rest[:PIECE_BYTES]) :]
                if self.http.queued_body_size() >= PIECE_BYTES:
                    self.flush()
                await connection.drain_or_evict()

    def close_stream(self, stream_id: int) -> None:
        """Close a stream whose response is complete, even if its client has more to send."""
        # A reset would overtake the queued response.
        self.flush()
        if self.is_open:
            self.http.reset_stream(stream_id, ngh2.ErrorCode.NO_ERROR)
            self.flush_soon()

    async def wait_for_window(self, stream_id: int) -> None:
        """Wait until a stream can send a byte."""
        while min(self._window(), self._stream_window(stream_id)) <= 0:
            await self._window_update()

    def _queue(self, stream_id: int, data: bytes | memoryview) -> int:
        """Queue as many of these bytes as the windows allow, and return their number."""
        size = min(len(data), self._window(), self._stream_window(stream_id))
        if size <= 0:
            return 0
        self.http.send_data(stream_id, data[:size])
        self._sent += size
        self.flush_soon()
        return size

    def _window(self) -> int:
        return self.http.remote_window_size - self.http.queued_body_size()

    def _stream_window(self, stream_id: int) -> int:
        return self.http.stream_remote_window_size(stream_id) - self.http.queued_body_size(stream_id)

    async def _window_update(self) -> None:
        self.window_grew.clear()
        await self.window_grew.wait()

    async def _until_open(self, stream_id: int = 0) -> None:
        """Wait until small messages have left some of the window of a stream, or of the connection."""
        while (self._stream_window(stream_id) if stream_id else self._window()) <= 0:
            await self._window_update()
            await asyncio.sleep(0)
