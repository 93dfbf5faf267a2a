"""The common part of a node's TCP connections: those that it accepts (`accepted`) and those that it dials (`dialed`).

A connection turns bytes into messages and back, independent of Raft. It reports to its `ConnectionHandler`, which the
runtime implements. A violation of the protocol closes only that connection.

    network -> [TlsStream] -> FrameDecoder -> on_frames()          send(), send_now() -> [TlsStream] -> network
"""

import asyncio
import os
import socket
from abc import abstractmethod
from typing import Final, Protocol, cast

import msgspec

from raftnode import __version__
from raftnode.daemon.tls.security import Security
from raftnode.storage.forks import keep_from_children
from raftnode.wire.frame import HELLO_BYTES_MAX, FrameDecoder, FrameError, encode_frame
from raftnode.wire.peer import PeerFrame
from raftnode.wire.tls import TlsError, TlsStream

HELLO_TIMEOUT: Final = 5.0
"""Seconds within which a new connection must send its Hello."""

TCP_USER_TIMEOUT: Final = getattr(socket, "TCP_USER_TIMEOUT", 18)
"""Linux always has this option, but some builds of Python lack its name."""

PAUSE_BYTES: Final = 1024 * 1024
"""If this many outgoing bytes are unread, the node stops reading from the connection and making answers for it."""


class ConnectionHandler(Protocol):
    """Gets the reports of every connection."""

    security: Security

    def peer_messages(self, peer: int, messages: list[PeerFrame]) -> None: ...
    def has_output(self, connection: FramedConnection, /) -> None:
        """The connection has frames to write: call its `flush()` by the end of this turn."""

    def connection_failed(self, connection: FramedConnection, counter: str, reason: str) -> None:
        """Count and log that the connection is closed because of `reason`."""

    def on_fatal(self, error: Exception) -> None:
        """Stop the node, because of an exception that the connection did not cause."""


class FramedConnection(asyncio.Protocol):
    """The common part of both kinds of connections: framing, joined writes, and limits for the buffers."""

    # With over 30 attributes in a dict, Python takes a slow way to each attribute and method.
    __slots__ = (
        "_bytes_given", "_deadline", "_decoder", "_frames", "_frames_bytes", "_transport", "fd", "handler", "is_open",
        "remote", "tls", "version",
    )  # fmt: skip

    _transport: asyncio.Transport
    _deadline: asyncio.TimerHandle
    """Closes the connection if the other side does not introduce itself in time."""

    def __init__(self, handler: ConnectionHandler, first_bytes_max: int = HELLO_BYTES_MAX) -> None:
        self.handler = handler
        self.remote = "?"
        self.version = ""
        """The other side's version; empty: not known."""
        self.is_open = False
        self.tls: TlsStream | None = None
        """None: the connection has no TLS, or none yet."""
        self._bytes_given = 0
        """How many bytes were given to the transport, which buffers them until the other side takes them."""
        self._decoder = FrameDecoder(first_bytes_max=first_bytes_max)
        self._frames: list[bytes] = []
        self._frames_bytes = 0
        self.fd = -1

    def __str__(self) -> str:
        return self.remote

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.set_write_buffer_limits(high=PAUSE_BYTES)
        self.is_open = True
        endpoint = transport.get_extra_info("socket")
        self.fd = endpoint.fileno()
        keep_from_children(self.fd)
        self.remote = address_text(transport.get_extra_info("peername"))
        _set_tcp(endpoint, TCP_NODELAY=1, TCP_KEEPIDLE=60, TCP_KEEPINTVL=10, TCP_KEEPCNT=3)

    @property
    def host(self) -> str:
        """The IP address of the other side."""
        return self.remote.rpartition(":")[0]

    def watch_closely(self) -> None:
        """Notice within seconds that a peer's machine is down, even while nothing is sent."""
        endpoint = self._transport.get_extra_info("socket")
        _set_tcp(endpoint, TCP_KEEPIDLE=5, TCP_KEEPINTVL=2, TCP_KEEPCNT=3)
        endpoint.setsockopt(socket.IPPROTO_TCP, TCP_USER_TIMEOUT, 10_000)

    def data_received(self, data: bytes) -> None:
        if not self.is_open:
            return
        try:
            was_partial = self._decoder.pending_bytes
            bodies = self._decoder.feed(self._plaintext(data))
            if bodies:
                self.on_frames(bodies)
            if was_partial or self._decoder.pending_bytes:
                self.on_partial(self._decoder.pending_bytes, begun=bool(bodies))
        except TlsError as error:
            self.on_tls_error(error)
        except FrameError as error:
            self.fail("frames_bad", f"{error}{self._versions}")
        except MemoryError:
            self.fail("memory_short", "out of memory for incoming data")
        except Exception as error:
            self.handler.on_fatal(error)

    @property
    def _versions(self) -> str:
        """Text with both versions, which explains an unreadable message; empty if they are the same."""
        if self.version in ("", __version__):
            return ""
        return f"; it comes from raftnode {self.version}, and this is {__version__}"

    @abstractmethod
    def on_frames(self, bodies: list[bytes]) -> None:
        """Handle the frames that arrived. Raises FrameError if the connection must be closed."""

    def on_partial(self, size: int, *, begun: bool) -> None:
        """Note that `size` bytes of a frame have arrived; 0: it is complete. `begun`: it is a new frame."""

    def _plaintext(self, data: bytes) -> bytes:
        """Return the bytes of frames in what has arrived. Raises TlsError."""
        return data if self.tls is None else self._unprotect(self.tls, data)

    def _unprotect(self, tls: TlsStream, data: bytes) -> bytes:
        """Return the decrypted data, and go on with the handshake. Raises TlsError."""
        was_open = tls.is_open
        plain = tls.receive(data)
        if tls.is_open and not was_open:
            self.on_secured()
        # TLS may have data to send even after the handshake, because the other side may ask for new keys.
        if said := tls.data_to_send():
            self.write(said)
        if tls.has_ended:
            asyncio.get_running_loop().call_soon(self._on_end)
        return plain

    @property
    def said_goodbye(self) -> bool:
        """Whether the other side ended TLS in order, which shows that it is alive."""
        return self.tls is not None and self.tls.has_ended

    def on_secured(self) -> None:
        """Called after the handshake, before its last data is sent. Raises TlsError to refuse the other side."""

    def on_tls_error(self, error: TlsError) -> None:
        """Close because of a TLS error. Only an alert can still be sent to the other side."""
        if self.is_open:
            self.handler.connection_failed(self, "frames_bad", error.reason)
            self._frames.clear()
            self.close()

    def write(self, data: bytes) -> None:
        """Give `data` to the kernel at once, as far as it has room. The transport keeps the rest.

        An event loop may delay its own writes until the turn has ended, and so after the fsync. uvloop does.
        """
        if not self.is_open:
            return
        try:
            is_behind = self._bytes_given and self._transport.get_write_buffer_size()
            written = 0 if is_behind else os.write(self.fd, data)
        except BlockingIOError:
            written = 0
        except OSError:
            self.abort()
            return
        if written < len(data):
            self._bytes_given += len(data) - written
            self._transport.write(memoryview(data)[written:])

    def _on_end(self) -> None:
        """Close, because the other side has ended TLS."""
        if self._decoder.pending_bytes:
            self.fail("frames_bad", "the other side closed the connection in the middle of a frame")
        else:
            self.close()

    def _protect(self, frames: bytes) -> bytes:
        """Return what to write for these frames."""
        assert self.tls is not None
        try:
            return self.tls.protect(frames)
        except TlsError as error:
            self.fail("frames_bad", error.reason)
            return b""

    def send(self, message: msgspec.Struct) -> None:
        """Write `message` with the next `flush()`, together with the connection's other messages."""
        if not self.is_open:
            return
        frame = encode_frame(message)
        if not self._frames:
            self.handler.has_output(self)
        self._frames.append(frame)
        self._frames_bytes += len(frame)

    def send_now(self, message: msgspec.Struct) -> None:
        """Write `message` at once, so that the other side works on it while this turn writes to disk."""
        frame = encode_frame(message)
        if self._frames:
            self.flush()
        if self.is_open:
            self.write(frame if self.tls is None else self._protect(frame))

    def flush(self) -> None:
        """Write the waiting frames together."""
        self._write_frames()

    def _write_frames(self) -> None:
        frames, size = self._frames, self._frames_bytes
        self._frames, self._frames_bytes = [], 0
        if not frames or not self.is_open:
            return
        try:
            # Do not join large frames, because that copies them.
            for data in frames if size > PAUSE_BYTES else (b"".join(frames),):
                self.write(data if self.tls is None else self._protect(data))
        except MemoryError:
            self.fail("memory_short", "out of memory for outgoing data")

    @property
    def unsent_bytes(self) -> int:
        """How many bytes wait for the other side."""
        return self._frames_bytes + self._transport.get_write_buffer_size() if self.is_open else 0

    def fail(self, counter: str, reason: str) -> None:
        """Close at once, with a counted and logged reason."""
        if not self.is_open:
            return
        self.handler.connection_failed(self, counter, reason)
        self.abort()

    def abort(self) -> None:
        """Close at once. Data that was not written is lost."""
        self.is_open = False
        if self.fd >= 0:
            self._transport.abort()

    def close(self) -> None:
        """Close after all data so far is written."""
        if self.is_open:
            self.flush()
        if self.is_open:
            if self.tls is not None:
                self.write(self.tls.end())
            self.is_open = False
            self._transport.close()


def _set_tcp(endpoint: socket.socket, **options: int) -> None:
    endpoint.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in options.items():
        endpoint.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def address_text(peername: object) -> str:
    """Return a socket's address as "host:port"."""
    if isinstance(peername, tuple) and len(peername) >= 2:
        host, port = peername[0], peername[1]
        return f"[{host}]:{port}" if ":" in str(host) else f"{host}:{port}"
    return "?"
