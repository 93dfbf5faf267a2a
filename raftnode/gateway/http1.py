"""JSON over HTTP/1.1, as etcd's own JSON gateway serves it, and the probes such as /health."""

import asyncio
import re
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import aclosing, suppress
from functools import lru_cache, partial
from http import HTTPStatus
from typing import Final

import h11
import msgspec

from raftnode.daemon.tls.security import REQUIRED
from raftnode.gateway.as_json import from_json, json_pieces, to_json
from raftnode.gateway.calls import CALLS, Call, Calls
from raftnode.gateway.connection import Connection
from raftnode.gateway.errors import Code, EtcdError, gateway_refused, invalid, too_large
from raftnode.gateway.limits import HEADER_BYTES_MAX, MEDIUM_RESPONSE_BYTES
from raftnode.gateway.memory import Reservation
from raftnode.gateway.messages import Message
from raftnode.gateway.refusals import refusal
from raftnode.gateway.sizes import PIECE_BYTES
from raftnode.wire.identity import Right
from raftnode.wire.traffic import CLIENTS_PATH, RUN_HEADER, Traffic, encode_page

LINGER_S: Final = 2.0
"""How long to discard the rest of a refused request. Closing at once would reset the connection and lose the answer."""

_JSON: Final = b"application/json"
_TEXT: Final = b"text/plain"
_END: Final = h11.EndOfMessage()
_CHUNKED: Final = h11.Response(status_code=200, reason=b"OK", headers=[(b"Content-Type", _JSON)])
_VERSIONS: Final = ("v3", "v3beta", "v3alpha")
_CALLS: Final = {f"/{v}/{path}": call for call in CALLS for path in call.paths.split() for v in _VERSIONS}
_STATUS: Final = {
    Code.UNKNOWN: HTTPStatus.INTERNAL_SERVER_ERROR,
    Code.NOT_FOUND: HTTPStatus.NOT_FOUND,
    Code.PERMISSION_DENIED: HTTPStatus.FORBIDDEN,
    Code.RESOURCE_EXHAUSTED: HTTPStatus.TOO_MANY_REQUESTS,
    Code.UNIMPLEMENTED: HTTPStatus.NOT_IMPLEMENTED,
    Code.UNAVAILABLE: HTTPStatus.SERVICE_UNAVAILABLE,
    Code.UNAUTHENTICATED: HTTPStatus.UNAUTHORIZED,
}
"""Every other code is a bad request."""


class Http1:
    """Serves one connection, a request at a time."""

    def __init__(self, connection: Connection, calls: Calls, metrics: Callable[[], bytes]) -> None:
        self._connection, self._calls, self._metrics = connection, calls, metrics
        self._http = h11.Connection(h11.SERVER, max_incomplete_event_size=HEADER_BYTES_MAX)
        self._reservation = Reservation(connection.memory, connection)
        self._is_head = self._needs_leader = False
        self._traffic = Traffic()
        """The row that counts the present call."""

    async def serve(self, received: bytes) -> None:
        """Answer requests until the connection ends. `received` has its first bytes."""
        self._http.receive_data(received)
        try:
            while isinstance(request := await self._next_event(), h11.Request):
                await self._serve_request(request)
                await self._connection.drain()
                if self._http.our_state is not h11.DONE or self._http.their_state is not h11.DONE:
                    break
                self._http.start_next_cycle()
        except h11.RemoteProtocolError as error:
            self._traffic = Traffic()
            if self._http.our_state in (h11.IDLE, h11.SEND_RESPONSE):
                self._fail(invalid(f"invalid HTTP request: {str(error)[:100]}"))
        with suppress(TimeoutError):
            async with asyncio.timeout(LINGER_S):
                while self._http.their_state in (h11.SEND_BODY, h11.ERROR) and await self._connection.receive():
                    pass

    async def _next_event(self) -> object:
        while (event := self._http.next_event()) is h11.NEED_DATA:
            if self._http.they_are_waiting_for_100_continue:
                self._send(h11.InformationalResponse(status_code=100, headers=[]))
            self._http.receive_data(await self._connection.receive())
        return event

    async def _serve_request(self, request: h11.Request) -> None:
        lines, body = list(request.headers), bytearray()
        headers, bytes_max = dict(lines), self._calls.service.options.json_bytes_max
        token = str(headers.get(b"authorization", b""), "latin-1").removeprefix("Bearer ")
        self._is_head = request.method == b"HEAD"
        self._needs_leader = headers.get(b"grpc-metadata-hasleader") == b"true"
        run = str(headers.get(RUN_HEADER, b""), "latin-1")
        self._traffic = self._connection.begin_call(token, headers.get(b"user-agent", b""), run)
        try:
            # h11 limits only a head that arrives in several reads.
            head_bytes = len(request.target) + sum(len(name) + len(value) for name, value in lines)
            if head_bytes > HEADER_BYTES_MAX or int(headers.get(b"content-length", 0)) > bytes_max:
                raise too_large()
            while isinstance(event := await self._next_event(), h11.Data):
                if len(body) + len(event.data) > bytes_max:
                    raise too_large()
                self._traffic.bytes_in += len(event.data)
                self._connection.hold(len(event.data))
                body += event.data
            await self._route(request.method, str(request.target, "latin-1"), token, bytes(body))
        except EtcdError as error:
            self._fail(error)
        finally:
            self._connection.end_call()
            self._connection.release(len(body))
            self._reservation.release()

    async def _route(self, method: bytes, target: str, token: str, body: bytes) -> None:
        path, _, query = target.partition("?")
        call = _CALLS.get(path)
        if method == b"CONNECT" or (call is not None and method != b"POST"):
            self._reply(HTTPStatus.METHOD_NOT_ALLOWED, b"Method Not Allowed\n", _TEXT)
        elif call is None and path == CLIENTS_PATH:
            self._list_clients(token, query)
        elif call is None:
            self._probe(path)
        elif call.is_stream:
            with self._calls.counted(call, self._connection):
                await self._until_closed(self._stream(call, token, list(from_json(call.request, body))))
        elif call.waits:
            await self._until_closed(self._answer(call, token, body))
        else:
            await self._answer(call, token, body)

    async def _answer(self, call: Call, token: str, body: bytes) -> None:
        with self._calls.counted(call, self._connection):
            request = next(from_json(call.request, body))
            handle = partial(
                self._calls.answer, call, self._connection, token, self._traffic, request, self._needs_leader
            )
            response = await self._reservation.answer(handle)
        if not self._reservation.size:
            self._reply(HTTPStatus.OK, msgspec.json.encode(to_json(response)))
        elif self._reservation.size <= MEDIUM_RESPONSE_BYTES:
            self._reply(HTTPStatus.OK, await self._encode(response))
            await self._connection.drain_or_evict()
        else:
            self._send(_CHUNKED)
            for piece in json_pieces(response):
                self._send(h11.Data(piece))
                await self._connection.drain_or_evict()
                await self._connection.memory.pacer.wait()
            self._send(_END)

    async def _encode(self, response: Message) -> bytes:
        if self._reservation.size <= PIECE_BYTES:
            return msgspec.json.encode(to_json(response))
        pieces = []
        for piece in json_pieces(response):
            pieces.append(piece)
            await self._connection.memory.pacer.wait()
        return b"".join(pieces)

    def _probe(self, path: str) -> None:
        reason = self._calls.service.store.problem()
        status = HTTPStatus.SERVICE_UNAVAILABLE if reason else HTTPStatus.OK
        if path == "/version":
            version = self._calls.service.options.etcd_version
            versions = {"etcdserver": version, "etcdcluster": version.rpartition(".")[0] + ".0"}
            self._reply(HTTPStatus.OK, msgspec.json.encode(versions))
        elif path == "/health":
            self._reply(status, msgspec.json.encode({"health": "false" if reason else "true", "reason": reason}))
        elif path == "/readyz":
            self._reply(status, f"{reason or 'ok'}\n".encode(), _TEXT)
        elif path == "/livez":
            self._reply(HTTPStatus.OK, b"ok\n", _TEXT)
        elif path == "/metrics":
            self._reply(HTTPStatus.OK, self._metrics(), b"text/plain; version=0.0.4; charset=utf-8")
        elif path.startswith(("/v2", "/v3")):
            raise refusal(path)
        else:
            self._reply(HTTPStatus.NOT_FOUND, b"Not Found\n", _TEXT)

    def _list_clients(self, token: str, query: str) -> None:
        connection, store = self._connection, self._calls.service.store
        if self._calls.service.is_refused:
            raise gateway_refused()
        caller = connection.caller(token)
        caller.require(Right.STATUS)
        if not caller.name and store.status.tls is not None and store.status.tls.mode == REQUIRED:
            caller.deny("the nodes require TLS to list clients, and this gateway serves without it")
        if not (after := re.fullmatch(r"after=([0-9]{1,18})", query or "after=0")):
            raise invalid("the only parameter is after=NUMBER")
        page = connection.table.page(store.status.cluster_id, store.member, int(after[1]), self._traffic)
        self._reply(HTTPStatus.OK, encode_page(page))

    async def _until_closed(self, respond: Coroutine[None, None, None]) -> None:
        """Respond, and meanwhile read: otherwise an idle watch, or the wait for a lock, would outlive its client."""
        responding = asyncio.create_task(respond)
        reading = asyncio.create_task(self._read_ahead())
        try:
            await asyncio.wait((responding, reading), return_when=asyncio.FIRST_COMPLETED)
        finally:
            responding.cancel()
            reading.cancel()
            results = await asyncio.gather(responding, reading, return_exceptions=True)
        for result in results:
            if isinstance(result, Exception):
                raise result

    async def _read_ahead(self) -> None:
        while len(self._http.trailing_data[0]) <= HEADER_BYTES_MAX and (data := await self._connection.receive()):
            self._http.receive_data(data)

    async def _stream(self, call: Call, token: str, requests: list[Message]) -> None:
        async def each() -> AsyncIterator[Message]:
            for request in requests:
                yield request

        responses = self._calls.stream(call, self._connection, token, self._traffic, each(), self._needs_leader)
        async with aclosing(responses):
            async for response in responses:
                if self._http.our_state is h11.SEND_RESPONSE:
                    self._send(_CHUNKED)
                await self._reservation.cover(response)
                # Clients expect exactly one message in each chunk.
                self._send(h11.Data(b'{"result":%s}\n' % await self._encode(response)))
                await (self._connection.drain_or_evict() if self._reservation.size else self._connection.drain())
                self._reservation.release()
        self._send(_END)

    def _fail(self, error: EtcdError) -> None:
        status = _STATUS.get(error.code, HTTPStatus.BAD_REQUEST)
        if self._http.our_state is h11.SEND_BODY:
            found = {"grpc_code": error.code, "http_code": status, "message": error.text, "http_status": status.phrase}
            self._send(h11.Data(msgspec.json.encode({"error": found}) + b"\n"), _END)
        else:
            self._reply(status, msgspec.json.encode({"error": error.text, "code": error.code, "message": error.text}))

    def _reply(self, status: HTTPStatus, body: bytes, content_type: bytes = _JSON) -> None:
        response = _response(status, content_type, len(body), self._http.their_state is not h11.DONE)
        self._send(response, h11.Data(b"" if self._is_head else body), _END)
        self._is_head = False

    def _send(self, *events: h11.Event) -> None:
        data = b"".join(self._http.send(event) or b"" for event in events)
        self._traffic.bytes_out += len(data)
        self._connection.write(data)


@lru_cache(maxsize=1024)
def _response(status: HTTPStatus, content_type: bytes, length: int, is_last: bool) -> h11.Response:
    """Return the head of a response. It is cached because h11 checks each header again."""
    headers = [(b"Content-Type", content_type), (b"Content-Length", b"%d" % length)]
    if is_last:
        headers.append((b"Connection", b"close"))
    return h11.Response(status_code=status, reason=status.phrase, headers=headers)
