"""gRPC over HTTP/2. It needs the libraries h2 and protobuf, which the extra `etcd` installs."""

import asyncio
import zlib
from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Final
from urllib.parse import quote

from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.exceptions import ProtocolError
from h2.settings import SettingCodes, Settings

from raftnode.gateway.as_protobuf import from_protobuf, to_protobuf
from raftnode.gateway.calls import CALLS, Call, Calls
from raftnode.gateway.connection import Connection
from raftnode.gateway.errors import Code, EtcdError, invalid, too_large, too_many_requests
from raftnode.gateway.frames import PREFACE, FrameReader
from raftnode.gateway.limits import HEADER_BYTES_MAX, REQUEST_BYTES_MAX, SMALL_BYTES, STREAMS_MAX
from raftnode.gateway.messages import Message
from raftnode.gateway.refusals import refusal

_CALLS: Final = {call.grpc_path: call for call in CALLS}
_HEADERS: Final = [(b":status", b"200"), (b"content-type", b"application/grpc")]
_PREFIX_BYTES: Final = 5
"""Each message follows a flag for compression and its length."""
_WINDOW_BYTES: Final = 1 << 20


class _H2Connection(H2Connection):
    MAX_CLOSED_STREAMS = 4 * STREAMS_MAX
    """h2's default would keep 11 MiB for each connection that has made many calls."""


class _Stream:
    """The requests of one call. Their bytes count for the connection until the next one is taken, or `close()`."""

    def __init__(self, stream_id: int, connection: Connection, needs_leader: bool) -> None:
        self.id, self.needs_leader = stream_id, needs_leader
        self.has_headers = False
        """Whether the response has begun."""
        self.has_ended = False
        """Whether the client has sent everything."""
        self._connection = connection
        self._buffer = bytearray()
        self._taken = 0
        self._error: EtcdError | None = None
        self._changed = asyncio.Event()

    def add(self, data: bytes) -> None:
        try:
            if len(self._buffer) + len(data) > REQUEST_BYTES_MAX + _PREFIX_BYTES:
                raise too_many_requests()
            if self._error is None:
                self._connection.hold(len(data))
                self._buffer += data
        except EtcdError as error:
            self._error = error
        self._changed.set()

    def end(self) -> None:
        self.has_ended = True
        self._changed.set()

    def close(self) -> None:
        self._connection.release(self._taken + len(self._buffer))
        self._taken, self._buffer = 0, bytearray()

    async def next_request(self, call: Call) -> Message | None:
        """Return the next request, or None after the last one. Raises EtcdError."""
        self._connection.release(self._taken)
        self._taken = 0
        while True:
            end = _PREFIX_BYTES + int.from_bytes(self._buffer[1:_PREFIX_BYTES])
            if end > REQUEST_BYTES_MAX + _PREFIX_BYTES:
                raise too_large()
            if self._error is not None:
                raise self._error
            if len(self._buffer) >= end:
                break
            if self.has_ended:
                if self._buffer:
                    raise invalid("the request is incomplete")
                return None
            self._changed.clear()
            await self._changed.wait()
        is_compressed, data, self._taken = self._buffer[0], bytes(self._buffer[_PREFIX_BYTES:end]), end
        del self._buffer[:end]
        if is_compressed:
            data = _decompressed(data)
            self._connection.hold(len(data))
            self._taken += len(data)
        return from_protobuf(call.request, data)

    async def requests(self, call: Call) -> AsyncIterator[Message]:
        while (request := await self.next_request(call)) is not None:
            yield request


def _decompressed(data: bytes) -> bytes:
    gzip = zlib.decompressobj(16 + zlib.MAX_WBITS)
    try:
        data = gzip.decompress(data, REQUEST_BYTES_MAX)
    except zlib.error:
        raise EtcdError(Code.UNIMPLEMENTED, "a request can be compressed only with gzip") from None
    if not gzip.eof:
        raise too_large() if len(data) == REQUEST_BYTES_MAX else invalid("the request is incomplete")
    return data


class Http2:
    """Serves one connection, with a task for each call."""

    def __init__(self, connection: Connection, calls: Calls) -> None:
        self._connection, self._calls = connection, calls
        # Checking headers is slow. The gateway's own are valid, and it only looks up a client's path and token.
        config = H2Configuration(
            client_side=False,
            validate_inbound_headers=False,
            normalize_inbound_headers=False,
            validate_outbound_headers=False,
            normalize_outbound_headers=False,
        )
        self._h2 = _H2Connection(config)
        limits = {
            SettingCodes.MAX_CONCURRENT_STREAMS: STREAMS_MAX,
            SettingCodes.MAX_HEADER_LIST_SIZE: HEADER_BYTES_MAX,
            SettingCodes.INITIAL_WINDOW_SIZE: _WINDOW_BYTES,
        }
        self._h2.local_settings = Settings(client=False, initial_values=limits)
        self._h2.decoder.max_header_list_size = HEADER_BYTES_MAX
        self._streams: dict[int, tuple[_Stream, asyncio.Task[None]]] = {}
        self._window_grew = asyncio.Event()
        self._will_flush = False

    async def serve(self, reader: FrameReader) -> None:
        """Answer calls until the connection ends."""
        self._h2.initiate_connection()
        self._h2.receive_data(PREFACE)
        self._h2.increment_flow_control_window(_WINDOW_BYTES)
        try:
            async with asyncio.TaskGroup() as tasks:
                while frames := await reader.read():
                    self._receive(b"".join(frames), tasks)
                    self._flush_soon()
                    await self._connection.drain()
                for _, task in self._streams.values():
                    task.cancel()
        except* ProtocolError as errors:
            raise ConnectionError(f"invalid HTTP/2: {str(errors.exceptions[0])[:100]}") from None
        finally:
            self._flush()

    def _receive(self, data: bytes, tasks: asyncio.TaskGroup) -> None:
        for event in self._h2.receive_data(data):
            match event:
                case events.RequestReceived():
                    self._open(event.stream_id, dict(event.headers), tasks)
                case events.DataReceived():
                    self._h2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                    if found := self._streams.get(event.stream_id):
                        found[0].add(event.data)
                case events.StreamEnded() if found := self._streams.get(event.stream_id):
                    found[0].end()
                case events.StreamReset() if found := self._streams.get(event.stream_id):
                    found[1].cancel()
                case events.WindowUpdated() | events.RemoteSettingsChanged():
                    self._window_grew.set()

    def _open(self, stream_id: int, headers: dict[bytes, bytes], tasks: asyncio.TaskGroup) -> None:
        token = str(headers.get(b"token") or headers.get(b"authorization", b""), "latin-1").removeprefix("Bearer ")
        self._connection.admit(token)
        stream = _Stream(stream_id, self._connection, headers.get(b"hasleader") == b"true")
        task = tasks.create_task(self._serve_call(stream, str(headers.get(b":path", b""), "latin-1"), token))
        self._streams[stream_id] = stream, task
        task.add_done_callback(lambda _: self._streams.pop(stream_id)[0].close())

    async def _serve_call(self, stream: _Stream, path: str, token: str) -> None:
        status = [(b"grpc-status", b"0")]
        try:
            if (call := _CALLS.get(path)) is None:
                raise refusal(path)
            with self._calls.counted(call):
                await self._respond(call, stream, token)
        except EtcdError as error:
            status = [(b"grpc-status", b"%d" % error.code), (b"grpc-message", quote(error.text, " :,/").encode())]
        self._h2.send_headers(stream.id, status if stream.has_headers else _HEADERS + status, end_stream=True)
        if not stream.has_ended:
            self._h2.reset_stream(stream.id)
        self._flush_soon()

    async def _respond(self, call: Call, stream: _Stream, token: str) -> None:
        if call.is_stream:
            responses = self._calls.stream(call, self._connection, token, stream.requests(call), stream.needs_leader)
            async with aclosing(responses):
                async for response in responses:
                    await self._send(stream, response)
        elif (request := await stream.next_request(call)) is None:
            raise invalid("the request is missing")
        else:
            await self._send(
                stream, await self._calls.answer(call, self._connection, token, request, stream.needs_leader)
            )

    async def _send(self, stream: _Stream, response: Message) -> None:
        if not stream.has_headers:
            self._h2.send_headers(stream.id, _HEADERS)
            stream.has_headers = True
        data = to_protobuf(response)
        rest = memoryview(len(data).to_bytes(_PREFIX_BYTES) + data)
        with self._connection.sending(len(rest)):
            while rest:
                size = min(self._h2.local_flow_control_window(stream.id), self._h2.max_outbound_frame_size)
                if size > 0:
                    self._h2.send_data(stream.id, bytes(rest[:size]))
                    rest = rest[size:]
                    # A large response counts until its client takes it, and `drain()` sees only written bytes.
                    if len(data) > SMALL_BYTES:
                        self._flush()
                    self._flush_soon()
                    await self._connection.drain()
                else:
                    self._window_grew.clear()
                    await self._window_grew.wait()

    def _flush_soon(self) -> None:
        """Write the frames of all calls of this loop iteration at once."""
        if not self._will_flush:
            self._will_flush = True
            asyncio.get_running_loop().call_soon(self._flush)

    def _flush(self) -> None:
        self._will_flush = False
        self._connection.write(self._h2.data_to_send())
