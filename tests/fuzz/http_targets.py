"""Targets for the gateway's server. An input is all that a client sends on one connection, which has no socket.

The server may answer or close the connection. It must not fail, hang, or keep counting the connection's memory.
"""

import asyncio
import io
import random
import socket
import time
from collections.abc import AsyncIterator
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import msgspec
from h2.events import StreamEnded
from h2.settings import SettingCodes

from raftnode.config.gateway_options import DEFAULTS
from raftnode.daemon.log import LogWriter
from raftnode.gateway import http1, http2
from raftnode.gateway import messages as m
from raftnode.gateway.as_json import to_json
from raftnode.gateway.calls import Call
from raftnode.gateway.errors import no_leader
from raftnode.gateway.mirror import Mirror
from raftnode.gateway.outage import Outage
from raftnode.gateway.server import Server
from tests.fuzz.target import Target
from tests.gateway.frames import Frames, prefixed
from tests.gateway.samples import PUT, TXN

TURNS = 20
"""After so many turns of the event loop, the server has done all that it can do with the bytes so far."""
WAIT_S = 30
_BODY_BYTES_MAX = 30_000
"""Two such bodies fit in HTTP/2's first window."""
_WATCH = m.WatchRequest(m.WatchCreateRequest(b"a"))
_RENEW = m.LeaseKeepAliveRequest(7)
_COUNTS = [f"raftnode_gateway_{name}" for name in ("calls_in_progress", "request_bytes", "response_bytes")]


async def _answer(store: object, caller: object, request: m.Message) -> m.Message:
    await asyncio.sleep(0)
    size = 100_000 if isinstance(request, m.DeleteRangeRequest) else 0
    return m.PutResponse(prev_kv=m.KeyValue(b"key", value=bytes(size)))


async def _watch(store: object, caller: object, requests: AsyncIterator[m.Message]) -> AsyncIterator[m.Message]:
    async for _ in requests:
        yield m.WatchResponse(created=True)
    await asyncio.Event().wait()


async def _keep_alive(store: object, caller: object, requests: AsyncIterator[Any]) -> AsyncIterator[m.Message]:
    async for request in requests:
        if not request.ID:
            raise no_leader()
        yield m.LeaseKeepAliveResponse()


def _without_cluster(calls: dict[str, Call]) -> AbstractContextManager[object]:
    """Replace the handlers in a protocol's table. A watch never ends, and the renewal of lease 0 fails."""
    streams = {m.WatchRequest: _watch, m.LeaseKeepAliveRequest: _keep_alive}
    return patch.dict(calls, {path: c._replace(handler=streams.get(c.request, _answer)) for path, c in calls.items()})


_STORE = SimpleNamespace(
    problem=str, lease_count=0, is_removed=False, mirror=Mirror([], 0), watches=SimpleNamespace(count=0)
)
_SERVICE = SimpleNamespace(
    store=_STORE,
    serving=lambda *_: nullcontext(),
    outage=Outage(),
    is_refused=False,
    options=DEFAULTS,
)


class _Transport(asyncio.Transport):
    def __init__(self, protocol: asyncio.Protocol) -> None:
        unconnected = SimpleNamespace(family=socket.AF_INET, setsockopt=lambda *_: None)
        super().__init__({"socket": unconnected})
        self.written = bytearray()
        self.closed = asyncio.Event()
        self._protocol = protocol

    def write(self, data: Any) -> None:
        self.written += data

    def set_write_buffer_limits(self, *_: object) -> None:
        pass

    def get_write_buffer_size(self) -> int:
        return 0

    def is_closing(self) -> bool:
        return self.closed.is_set()

    def abort(self) -> None:
        if not self.closed.is_set():
            self.closed.set()
            asyncio.get_running_loop().call_soon(self._protocol.connection_lost, None)


async def _converse(data: bytes) -> bytes:
    failures: list[object] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: failures.append(context))
    log = io.StringIO()
    server = Server(_SERVICE, None, LogWriter("gateway", wall_clock=time.time, stream=log))
    protocol = server.protocol()
    protocol.connection_made(transport := _Transport(protocol))
    # The input also decides how it is cut into pieces, and how far the server gets between them.
    rng, at = random.Random(data), 0
    while at < len(data) and not transport.is_closing():
        size = rng.choice((1, 9, 40, 40, len(data)))
        protocol.data_received(data[at : at + size])
        at += size
        for _ in range(rng.randrange(6) if at < len(data) else TURNS):
            await asyncio.sleep(0)
    protocol.eof_received()
    await asyncio.wait_for(transport.closed.wait(), WAIT_S)
    assert not failures, failures
    assert "gateway.failed" not in log.getvalue(), log.getvalue()
    counts = {sample.name: sample.value for metric in server.collect() for sample in metric.samples}
    assert not any(counts[name] for name in _COUNTS), counts
    return bytes(transport.written)


def _serve(data: bytes, has_grpc: bool = True) -> bytes:
    with (
        _without_cluster(http1._CALLS),
        _without_cluster(http2._CALLS),
        patch("raftnode.gateway.server.HAS_GRPC", has_grpc),
    ):
        return asyncio.run(_converse(data))


def _grpc(body: bytes) -> None:
    """Send a body in valid frames to a unary call and to a stream. Both must end with a status."""
    frames = Frames()
    for name in ("KV/Txn", "Lease/LeaseKeepAlive"):
        frames.call(name, body[:_BODY_BYTES_MAX], frame_bytes=len(body) // 8 + 3)
    events = frames.receive_data(_serve(frames.data_to_send()))
    assert sum(isinstance(event, StreamEnded) for event in events) == 2, events


def _request(line: bytes, *messages: m.Message, headers: bytes = b"") -> bytes:
    body = b"".join(msgspec.json.encode(to_json(message)) for message in messages)
    if b"chunked" in headers:
        return b"%s HTTP/1.1\r\nHost: x\r\n%s\r\n%x\r\n%s\r\n0\r\n\r\n" % (line, headers, len(body), body)
    return b"%s HTTP/1.1\r\nHost: x\r\n%sContent-Length: %d\r\n\r\n%s" % (line, headers, len(body), body)


def _http1_seeds() -> list[bytes]:
    """Return each request with another one after it, which depends on the state that the first one leaves."""
    probes = (
        b"GET /health",
        b"HEAD /version",
        b"GET /metrics?a",
        b"GET /v3/kv/put",
        b"PUT /v2/keys/a",
        b"CONNECT /health",
    )
    requests = [
        *map(_request, probes),
        _request(b"POST /v3/kv/deleterange"),
        _request(b"POST /v3/auth/user/add"),
        _request(b"POST /v3/auth/authenticate", m.AuthenticateRequest("a", "b")),
        _request(b"POST /v3/kv/put", PUT, headers=b"Authorization: Bearer a\r\nExpect: 100-continue\r\n"),
        _request(b"POST /v3beta/kv/txn", TXN, headers=b"Transfer-Encoding: chunked\r\n"),
        _request(b"GET /version", headers=b"Connection: Upgrade\r\nUpgrade: h2c\r\n"),
        _request(b"POST /v3/watch", _WATCH, _WATCH),
        _request(b"POST /v3/lease/keepalive", _RENEW),
        _request(b"POST /v3/lease/keepalive", _RENEW, m.LeaseKeepAliveRequest()),
    ]
    return [request + _request(b"POST /v3/kv/range") for request in requests] + [b"GET /version HTTP/1.0\r\n\r\n"]


def _http2_seeds() -> list[bytes]:
    calls = Frames().call("KV/Put", prefixed(PUT), ("token", "a")).call("Cluster/MemberAdd", bytes(5))
    calls.call("Lease/LeaseKeepAlive", prefixed(_RENEW) * 2 + bytes(5), frame_bytes=6, end=False)
    canceled = Frames().call("Watch/Watch", prefixed(_WATCH), end=False).call("KV/Put", prefixed(PUT))
    canceled.ping(bytes(8))
    canceled.reset_stream(3)
    canceled.reset_stream(1)
    canceled.close_connection()
    slow = Frames()
    slow.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 3})
    slow.call("KV/Put", prefixed(PUT)).call("Watch/Watch", prefixed(_WATCH), end=False)
    slow.increment_flow_control_window(100, 1)
    slow.send_headers(3, [("trailer", "a")], end_stream=True)
    large = Frames().call("KV/DeleteRange", bytes(5)).call("KV/DeleteRange", bytes(5))
    large.call("KV/Put", (100_000).to_bytes(5), end=False).call("KV/Put", b"{}", content_type="application/json")
    large.increment_flow_control_window(200_000)
    large.increment_flow_control_window(100_000, 3)
    large.reset_stream(1)
    return [frames.data_to_send() for frames in (calls, canceled, slow, large)]


def http_targets() -> list[Target]:
    """Return a target for each protocol. Most edits of frames fail early, so gRPC's messages have their own target."""
    bodies = [prefixed(TXN), prefixed(_RENEW) * 3, prefixed(PUT, is_compressed=True)]
    return [
        Target("the gateway's HTTP/1.1", _http1_seeds(), _serve),
        Target("the gateway's HTTP/2", _http2_seeds(), _serve),
        Target("the gateway's HTTP/2 without the extra", _http2_seeds(), partial(_serve, has_grpc=False)),
        Target("the gateway's gRPC messages", bodies, _grpc),
    ]
