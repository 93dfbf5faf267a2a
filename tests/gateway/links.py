"""Blocking clients of a gateway's two protocols. Both give the responses in their JSON form."""

import asyncio
import base64
import http.client
import json
from collections.abc import AsyncGenerator, Generator
from typing import Any

import msgspec
from grpclib import GRPCError
from grpclib.client import Channel
from grpclib.exceptions import StreamTerminatedError

from raftnode.gateway import messages as etcd
from raftnode.gateway.as_json import to_json
from tests.gateway.processes import WAIT_S, Codec, streaming
from tests.simulation.history import Outcome

NOT_FOUND = "requested lease not found"
UNAVAILABLE = "the cluster is unavailable through this gateway"
OUTCOMES: dict[str, Outcome] = {
    "no leader": "fail",
    UNAVAILABLE: "fail",
    "too many requests": "fail",
    "the gateway is still copying the store": "fail",
    NOT_FOUND: "fail",
    "request timed out": "unknown",
}
"""All errors that a fault may cause."""
_CALLS = {
    etcd.RangeRequest: ("kv/range", "KV/Range", etcd.RangeResponse),
    etcd.PutRequest: ("kv/put", "KV/Put", etcd.PutResponse),
    etcd.DeleteRangeRequest: ("kv/deleterange", "KV/DeleteRange", etcd.DeleteRangeResponse),
    etcd.TxnRequest: ("kv/txn", "KV/Txn", etcd.TxnResponse),
    etcd.WatchRequest: ("watch", "Watch/Watch", etcd.WatchResponse),
    etcd.LeaseGrantRequest: ("lease/grant", "Lease/LeaseGrant", etcd.LeaseGrantResponse),
    etcd.LeaseRevokeRequest: ("lease/revoke", "Lease/LeaseRevoke", etcd.Response),
    etcd.LeaseKeepAliveRequest: ("lease/keepalive", "Lease/LeaseKeepAlive", etcd.LeaseKeepAliveResponse),
    etcd.LeaseLeasesRequest: ("lease/leases", "Lease/LeaseLeases", etcd.LeaseLeasesResponse),
}
"""For each request: its path for JSON, its gRPC name, and its response."""

Json = dict[str, Any]
Responses = Generator[Json]


class Failed(Exception):
    """A request got an error, or no response."""

    def __init__(self, outcome: Outcome, reason: str = "") -> None:
        self.outcome = outcome
        self.reason = reason


def text(item: Json, field: str) -> str:
    return base64.b64decode(item[field]).decode()


def _refused(message: str) -> Failed:
    reason = message.removeprefix("etcdserver: ")
    return Failed(OUTCOMES[reason], reason)


class Link:
    """A connection for one call at a time. If it breaks or is closed, the next call connects again."""

    def __init__(self, port: int, timeout_s: float = WAIT_S) -> None:
        self.port = port
        self.timeout_s = timeout_s

    def call(self, request: etcd.Message) -> Json:
        """Return the only response. Raises Failed."""
        (response,) = self.stream(request)
        return response

    def stream(self, request: etcd.Message) -> Responses:
        """Yield the responses. Raises Failed."""
        try:
            yield from self._responses(request)
        except (OSError, http.client.HTTPException, StreamTerminatedError) as error:
            self.close()
            raise Failed("fail" if isinstance(error, ConnectionRefusedError) else "unknown") from error

    def _responses(self, request: etcd.Message) -> Responses:
        raise NotImplementedError

    def close(self) -> None:
        raise NotImplementedError


class JsonLink(Link):
    _connection: http.client.HTTPConnection | None = None

    def _responses(self, request: etcd.Message) -> Responses:
        self._connection = self._connection or http.client.HTTPConnection("127.0.0.1", self.port, self.timeout_s)
        self._connection.request("POST", f"/v3/{_CALLS[type(request)][0]}", msgspec.json.encode(to_json(request)))
        with self._connection.getresponse() as response:
            # Unlike readline(), these methods raise an exception if the connection ends too early.
            data = b""
            while part := response.read1() if response.chunked else response.read():
                data += part
                if data.endswith(b"\n") or not response.chunked:
                    message, data = json.loads(data), b""
                    if "error" in message:
                        self.close()
                        raise _refused(message.get("message") or message["error"]["message"])
                    yield message.get("result", message)

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None


class GrpcLink(Link):
    """Its event loop runs only while the caller waits for a response."""

    _runner: asyncio.Runner | None = None
    _channel: Channel

    def _responses(self, request: etcd.Message) -> Responses:
        if self._runner is None:
            self._runner = asyncio.Runner()
            self._channel = self._runner.run(self._connect())
        responses = self._call(request)
        while (response := self._runner.run(asyncio.wait_for(anext(responses, None), self.timeout_s))) is not None:
            yield json.loads(msgspec.json.encode(to_json(response)))

    async def _connect(self) -> Channel:
        return Channel("127.0.0.1", self.port, codec=Codec())

    async def _call(self, request: etcd.Message) -> AsyncGenerator[etcd.Message]:
        try:
            async with streaming(self._channel, *_CALLS[type(request)][1:]).open() as stream:
                await stream.send_message(request, end=True)
                async for response in stream:
                    yield response
        except GRPCError as error:
            raise _refused(error.message or "") from None

    def close(self) -> None:
        if self._runner is not None:
            self._channel.close()
            self._runner.close()
            self._runner = None


LINKS = (JsonLink, GrpcLink)
