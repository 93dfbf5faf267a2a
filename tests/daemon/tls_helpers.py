"""Credentials, a hand-driven TLS peer, and a node's TLS state for the tests of the daemon."""

import asyncio
import time
from pathlib import Path
from typing import Any

from raftnode.config.settings import NodeSettings
from raftnode.daemon.tls.files import TlsFiles
from raftnode.daemon.tls.security import OFF, REQUIRED, Security
from raftnode.daemon.tls.watch import TlsWatch
from raftnode.wire.frame import encode_frame
from raftnode.wire.hello import Hello, Rejected, Welcome, decode_hello_answer
from raftnode.wire.tls import Credentials, TlsStream
from tests.replica.fakes import CLIENT_HELLO, Node, Wire
from tests.support.certificates import Authority, authority


class Files:
    """Credentials that are made when a test asks for them."""

    def __init__(self, place: Path) -> None:
        self._place = place

    def node(self, number: int) -> Credentials:
        return self.of(f"raft://demo/node/n{number}")

    def of(self, *uris: str, ca: Authority | None = None, **details: Any) -> Credentials:
        directory = self._place / str(len(list(self._place.iterdir())))
        return Credentials((ca or authority()).issue(directory, *uris, **details))

    def security(self, number: int, mode: str = REQUIRED) -> Security:
        found = Security("demo")
        found.mode = mode
        found.credentials = None if mode == OFF else self.node(number)
        return found


class TlsWire(Wire):
    """The other end of a TLS connection, by hand."""

    tls: TlsStream

    @classmethod
    async def dial(cls, node: Node, credentials: Credentials, greeting: Hello | None = CLIENT_HELLO) -> TlsWire:
        """Connect and say Hello, if any."""
        wire = cls(*await asyncio.open_connection("127.0.0.1", node.runtime.port))
        wire.tls = TlsStream(credentials.dialing)
        wire.send(b"" if greeting is None else encode_frame(greeting))
        return wire

    def send(self, frames: bytes) -> None:
        self.writer.write(self.tls.protect(frames))

    def unprotect(self, data: bytes) -> bytes:
        """Raises TlsError."""
        plain = self.tls.receive(data)
        self.writer.write(self.tls.data_to_send())
        return plain

    async def answer(self) -> Welcome | Rejected:
        return decode_hello_answer(await self.body() or b"")


NODE = "raft://demo/node/n1"


class Running:
    """The TLS of a running node, with a clock that a test moves, and what it said."""

    def __init__(self, data_dir: Path, mode: str = "required") -> None:
        self.now, self.uptime = time.time(), 0.0
        self.events: list[tuple[str, dict[str, object]]] = []
        self.checks = 0
        """How often the open connections were checked."""
        self.files = TlsFiles(data_dir, "demo", "n1")
        self.security = Security("demo", clock=lambda: self.now)
        if mode != "off":
            self.security.mode = mode
            self.security.credentials, self.security.access = self.files.load_credentials(), self.files.load_access()
        self.watch = TlsWatch(self.security, self.files, self, clock=lambda: self.now, monotonic=lambda: self.uptime)

    def wait(self, seconds: float) -> None:
        """Advance both the time of day and the monotonic clock."""
        self.now += seconds
        self.uptime += seconds

    def emit(self, type: str, **data: object) -> None:
        self.events.append((type, data))

    def security_changed(self) -> None:
        self.checks += 1

    @property
    def serial(self) -> str:
        assert self.security.credentials is not None
        return self.security.credentials.certificate.serial

    def look(self, times: int = 2) -> list[tuple[str, dict[str, object]]]:
        """Let it look at its files, twice as a rule: a change must be complete. Return the new events."""
        self.events.clear()
        for _ in range(times):
            self.watch.look()
        return list(self.events)

    def reload(self, mode: str = "") -> list[tuple[str, dict[str, object]]]:
        """Do what SIGHUP does, with this mode in node.toml."""
        self.events.clear()
        self.watch.configure(NodeSettings(tls_mode=mode), ["10.0.0.1"])
        return list(self.events)
