"""etcd for the load of `raftctl cluster bench`: a cluster of processes, and connections that speak its gRPC.

Only what puts and gets need: one HTTP/2 stream a request, whose answer is not read but for whether it has a message. So
both systems are measured by the same program, and pay the same for the language that it is written in.
"""

import contextlib
import os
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


class EtcdCluster:
    """The members' processes, with the methods of `ProcessCluster`. With `credentials`, clients need mutual TLS."""

    def __init__(self, program: str, path: Path, size: int = 3, credentials: Path | None = None) -> None:
        self.names = [f"etcd{number}" for number in range(size)]
        self.addresses, self._peers, self._metrics = self._reserve(), self._reserve(), self._reserve()
        self.endpoints = list(self.addresses.values())
        self._program, self._path, self._credentials = program, path, credentials
        self._processes: dict[str, subprocess.Popen[bytes]] = {}

    def _reserve(self) -> dict[str, str]:
        return {name: f"127.0.0.1:{free_ports(1)[0]}" for name in self.names}

    @property
    def running(self) -> list[str]:
        return [name for name, process in self._processes.items() if process.poll() is None]

    def pid(self, name: str) -> int:
        return self._processes[name].pid

    def log_file(self, name: str) -> Path:
        return self._path / f"{name}.log"

    def start(self, *names: str) -> None:
        """Start these members, or all."""
        scheme = "https" if self._credentials else "http"
        for name in names or self.names:
            client, peer = f"{scheme}://{self.addresses[name]}", f"http://{self._peers[name]}"
            options = {
                "name": name,
                "data-dir": self._path / name,
                "initial-cluster": ",".join(f"{member}=http://{address}" for member, address in self._peers.items()),
                "listen-client-urls": client,
                "advertise-client-urls": client,
                "listen-peer-urls": peer,
                "initial-advertise-peer-urls": peer,
                "listen-metrics-urls": f"http://{self._metrics[name]}",
                "log-level": "error",
            }
            if self._credentials:
                options["cert-file"] = self._credentials / "client.crt"
                options["key-file"] = self._credentials / "client.key"
                options["trusted-ca-file"] = self._credentials / "ca.crt"
            command = [self._program, *(f"--{option}={value}" for option, value in options.items())]
            with self.log_file(name).open("ab") as log:
                self._processes[name] = subprocess.Popen(command, stdout=log, stderr=log)

    def kill(self, *names: str) -> None:
        """Send SIGKILL to these members, or to all, and wait until they have exited."""
        for name in names or list(self._processes):
            self._processes[name].kill()
            self._processes.pop(name).wait()

    def wait_leader(self) -> str:
        """Wait for a leader and return its name."""
        return self._wait_metric("etcd_server_is_leader 1", self.names)

    def wait_follows(self, name: str) -> None:
        """Wait until a member answers and has a leader."""
        self._wait_metric("etcd_server_has_leader 1", [name])

    def _wait_metric(self, line: str, names: list[str]) -> str:
        until = time.monotonic() + READY_SECONDS
        while time.monotonic() < until:
            for name in names:
                url = f"http://{self._metrics[name]}/metrics"
                with contextlib.suppress(OSError), urllib.request.urlopen(url, timeout=1.0) as answer:
                    if line.encode() in answer.read().splitlines():
                        return name
            time.sleep(0.1)
        raise AssertionError(f"none of {names} reports {line}")


@contextlib.contextmanager
def running_etcd(program: str, path: Path, size: int = 3) -> Iterator[EtcdNodes]:
    """Start a cluster with its data in `path`, and give its leader; kill it at the end."""
    cluster = EtcdCluster(program, path, size)
    try:
        cluster.start()
        yield EtcdNodes(cluster.addresses[cluster.wait_leader()], [cluster.pid(name) for name in cluster.names])
    finally:
        cluster.kill()


def build_load(name: str, directory: Path) -> Path:
    """Compile a file of this folder that uses etcd's Go client, and return the program."""
    environment = {"GOPATH": "/usr/share/gocode", **os.environ, "GO111MODULE": "off", "CGO_ENABLED": "0"}
    source = Path(__file__).with_name(name)
    subprocess.run(["go", "build", "-o", directory / "load", source], check=True, env=environment)
    return directory / "load"
