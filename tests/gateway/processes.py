"""A real gateway beside a real node, and clients for both of its protocols."""

import contextlib
import http.client
import json
import socket
import ssl
import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from grpclib.client import Channel, StreamStreamMethod, UnaryUnaryMethod
from grpclib.encoding.base import CodecBase

from raftnode.gateway.as_protobuf import from_protobuf, to_protobuf
from raftnode.testing.nodes import reserved_ports
from tests.support.forks.client import start_module
from tests.support.waiting import wait_until

WAIT_S = 30.0


class Codec(CodecBase):
    __content_subtype__ = "proto"

    def encode(self, message: Any, message_type: Any) -> bytes:
        return message if isinstance(message, bytes) else bytes(to_protobuf(message))

    def decode(self, data: bytes, message_type: Any) -> Any:
        return from_protobuf(message_type, data)


@dataclass
class Gateway:
    process: subprocess.Popen[bytes]
    port: int
    log: Path

    def connect(self, tls: ssl.SSLContext | None = None) -> contextlib.closing[http.client.HTTPConnection]:
        if tls is None:
            return contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=WAIT_S))
        return contextlib.closing(http.client.HTTPSConnection("127.0.0.1", self.port, timeout=WAIT_S, context=tls))

    def socket(self) -> socket.socket:
        return socket.create_connection(("127.0.0.1", self.port), WAIT_S)

    def post(self, path: str, body: object, tls: ssl.SSLContext | None = None, token: str = "") -> tuple[int, Any]:
        with self.connect(tls) as connection:
            connection.request("POST", path, json.dumps(body), {"Authorization": token} if token else {})
            response = connection.getresponse()
            return response.status, json.load(response)

    @contextlib.contextmanager
    def watch(self, key: str, tls: ssl.SSLContext | None = None, token: str = "") -> Iterator[http.client.HTTPResponse]:
        """Give the response of a watch in JSON, after its first message."""
        with self.connect(tls) as connection:
            body = json.dumps({"create_request": {"key": key}})
            connection.request("POST", "/v3/watch", body, {"Authorization": token} if token else {})
            with connection.getresponse() as response:
                assert json.loads(response.readline())["result"]["created"]
                yield response

    def metric(self, name: str) -> float:
        with self.connect() as connection:
            connection.request("GET", "/metrics")
            lines = connection.getresponse().read().decode().splitlines()
        return next(float(line.split()[-1]) for line in lines if line.startswith(f"raftnode_gateway_{name} "))

    def channel(self, tls: ssl.SSLContext | None = None) -> Channel:
        return Channel("127.0.0.1", self.port, codec=Codec(), ssl=tls)


def _path(name: str) -> str:
    return f"/{name}" if "." in name else f"/etcdserverpb.{name}"


def unary(channel: Channel, name: str, response: type) -> UnaryUnaryMethod:
    return UnaryUnaryMethod(channel, _path(name), object, response)


def streaming(channel: Channel, name: str, response: type) -> StreamStreamMethod:
    return StreamStreamMethod(channel, _path(name), object, response)


@contextlib.contextmanager
def running_gateway(path: Path, node: str, *options: str, program: Sequence[str] = ("raftnode",)) -> Iterator[Gateway]:
    """Give a gateway that serves. Afterwards, its log must show no bug."""
    with reserved_ports(1) as (port,):
        log = path / f"gateway-{port}.log"
        process = start_module(*program, "gateway", "--node", node, "--listen", f"127.0.0.1:{port}", *options, log=log)
        try:
            wait_until(lambda: "gateway.serving" in log.read_text() or process.poll() is not None)
            assert process.poll() is None, log.read_text()
            yield Gateway(process, port, log)
        finally:
            process.kill()
            process.wait()
        assert "Traceback" not in log.read_text()
