"""etcd for the load of `raftctl cluster bench`: a cluster of processes, and connections that speak its gRPC.

Only what puts and gets need: one HTTP/2 stream a request, whose answer is not read but for whether it has a message. So
both systems are measured by the same program, and pay the same for the language that it is written in.
"""

import contextlib
import socket
import struct
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple, cast

from raftctl.store.bench_load import Load, Maker, Nodes, key
from raftnode.client.connections.connection import Connection
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.errors import ConnectionFailed
from raftnode.wire.client import ErrorCode, Failed
from tests.support.processes import READY_SECONDS, free_ports

WINDOW: Final = 2**31 - 1 - 65535
"""How much more than by default may come before this side must say that it has read: 2 GB, more than a run brings."""

DATA, HEADERS, RESET, SETTINGS, PING, GOAWAY, MORE_WINDOW = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACKNOWLEDGE, END_HEADERS = 1, 1, 4


def _frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return struct.pack(">I", len(payload))[1:] + struct.pack(">BBI", kind, flags, stream) + payload


def _text(text: str) -> bytes:
    return bytes([len(text)]) + text.encode()


def _headers(method: str) -> bytes:
    """Return the header block of a call: indexes of the static table, and texts as they are (RFC 7541, 6)."""
    path = b"\x04" + _text(f"/etcdserverpb.KV/{method}")
    return (
        b"\x83\x86"
        + path
        + b"\x01"
        + _text("etcd")
        + b"\x0f\x10"
        + _text("application/grpc")
        + (b"\x00" + _text("te") + _text("trailers"))
    )


PUT, RANGE = _headers("Put"), _headers("Range")


def _field(number: int, value: bytes) -> bytes:
    """Return a field of a Protocol Buffers message that holds bytes."""
    size, length = len(value), b""
    while size > 127:
        length += bytes([size & 127 | 128])
        size >>= 7
    return bytes([number << 3 | 2]) + length + bytes([size]) + value


class Call(NamedTuple):
    """A request."""

    id: int
    headers: bytes
    message: bytes


class Answered(NamedTuple):
    """The answer to one that succeeded."""

    id: int


class EtcdLoad(Load):
    """The same load as requests to etcd."""

    @property
    def needs_sessions(self) -> bool:
        return False

    def maker(self, connection: int) -> Maker:
        value = _field(2, self.value)

        def make(number: int, _session: int, _sequence: int, _done: int) -> Any:
            name = _field(1, key((number * self.connections + connection) % self.keys))
            return Call(number, PUT, name + value) if self.op == "put" else Call(number, RANGE, name)

        return make


class EtcdConnection:
    """Takes the place of a `Connection`."""

    wait_s = None

    def __init__(self, address: str) -> None:
        self.address = address
        self.is_welcomed = False
        self._pending = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + _frame(SETTINGS, 0, 0)
        self._pending += _frame(MORE_WINDOW, 0, 0, struct.pack(">I", WINDOW))
        self._received = b""
        self._streams: dict[int, int] = {}
        self._has_message: set[int] = set()
        self._last_stream = -1

    def start(self) -> None:
        """Connect."""
        host, _, port = self.address.rpartition(":")
        self._socket = socket.create_connection((host, int(port)))
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._socket.setblocking(False)
        self.flush()

    def fileno(self) -> int:
        return self._socket.fileno()

    @property
    def wants_to_write(self) -> bool:
        return bool(self._pending)

    def send(self, call: Call) -> int:
        """Queue a request."""
        self._last_stream += 2
        self._streams[self._last_stream] = call.id
        message = b"\0" + struct.pack(">I", len(call.message)) + call.message
        self._pending += _frame(HEADERS, END_HEADERS, self._last_stream, call.headers)
        self._pending += _frame(DATA, END_STREAM, self._last_stream, message)
        return call.id

    def flush(self) -> None:
        """Write what the socket takes now."""
        with contextlib.suppress(BlockingIOError):
            while self._pending:
                self._pending = self._pending[self._socket.send(self._pending) :]

    def advance(self) -> list[Answered | Failed]:
        """Return the answers that have come. Raises ConnectionFailed."""
        try:
            data = self._socket.recv(1 << 20)
        except BlockingIOError:
            return []
        except OSError as error:
            raise ConnectionFailed(self.address, str(error)) from error
        if not data:
            raise ConnectionFailed(self.address, "etcd closed the connection")
        data, at, answers = self._received + data, 0, []
        while len(data) >= at + 9 and len(data) >= (end := at + 9 + int.from_bytes(data[at : at + 3])):
            kind, flags, stream = struct.unpack_from(">BBI", data, at + 3)
            if kind == DATA:
                self._has_message.add(stream)
            elif kind == HEADERS and flags & END_STREAM:
                answers.append(self._end(stream))
            elif kind in (SETTINGS, PING) and not flags & ACKNOWLEDGE:
                self.is_welcomed = True
                self._pending += _frame(kind, ACKNOWLEDGE, 0, data[at + 9 : end] if kind == PING else b"")
            elif kind in (RESET, GOAWAY):
                raise ConnectionFailed(self.address, "etcd refuses the requests")
            at = end
        self._received = data[at:]
        self.flush()
        return answers

    def _end(self, stream: int) -> Answered | Failed:
        number = self._streams.pop(stream)
        if stream not in self._has_message:
            return Failed(number, ErrorCode.INTERNAL, "etcd answers with an error")
        self._has_message.remove(stream)
        return Answered(number)

    def silence(self, seconds: float) -> ConnectionFailed:
        """Return the error for a node that does not answer."""
        return ConnectionFailed(self.address, f"no answer in {seconds:.1f} s")

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()


class EtcdNodes(Nodes):
    """The leader of an etcd cluster, and the processes of all members."""

    def __init__(self, address: str, pids: list[int]) -> None:
        super().__init__([address], ClusterGuard())
        self.address = address
        self.pids = pids

    def choose(self, turn: int) -> Connection:
        return cast(Connection, EtcdConnection(self.address))


@contextlib.contextmanager
def running_etcd(program: str, path: Path, size: int = 3) -> Iterator[EtcdNodes]:
    """Start a cluster with its data in `path`, and give its leader; kill it at the end."""
    ports = free_ports(2 * size)
    clients, peers = ([f"http://127.0.0.1:{port}" for port in some] for some in (ports[:size], ports[size:]))
    members = ",".join(f"n{number}={peer}" for number, peer in enumerate(peers))
    processes = []
    try:
        for number, (client, peer) in enumerate(zip(clients, peers, strict=True)):
            options = {
                "name": f"n{number}",
                "data-dir": str(path / f"etcd{number}"),
                "initial-cluster": members,
                "listen-client-urls": client,
                "advertise-client-urls": client,
                "listen-peer-urls": peer,
                "initial-advertise-peer-urls": peer,
            }
            with (path / f"etcd{number}.log").open("wb") as log:
                words = [word for name, value in options.items() for word in (f"--{name}", value)]
                processes.append(subprocess.Popen([program, *words], stdout=log, stderr=log))
        yield EtcdNodes(_leader(clients).removeprefix("http://"), [process.pid for process in processes])
    finally:
        for process in processes:
            process.kill()
            process.wait()


def _leader(clients: list[str]) -> str:
    """Wait for a leader and return its address."""
    until = time.monotonic() + READY_SECONDS
    while time.monotonic() < until:
        for client in clients:
            with contextlib.suppress(OSError), urllib.request.urlopen(f"{client}/metrics", timeout=1.0) as answer:
                if b"\netcd_server_is_leader 1" in answer.read():
                    return client
        time.sleep(0.1)
    raise AssertionError("etcd has elected no leader")
