"""The connections that a node opens to its peers."""

import asyncio
import socket
import sys
from typing import Final, Protocol

from raftnode.core.messages import (
    AppendEntriesRequest,
    AppendEntriesResponse,
    InstallSnapshotResponse,
    PreVoteResponse,
    RequestVoteResponse,
)
from raftnode.daemon.network.connections import HELLO_TIMEOUT, ConnectionHandler, FramedConnection
from raftnode.wire.frame import FRAME_BYTES_MAX, HELLO_BYTES_MAX, FrameError
from raftnode.wire.hello import RECEIVING, Hello, Rejected, Welcome, decode_hello_answer
from raftnode.wire.peer import (
    PeerFrame,
    Pong,
    ReadIndexResponse,
    SentRequest,
    ShareRevocationsResponse,
    decode_peer_frame,
)
from raftnode.wire.tls import Credentials, TlsError, TlsStream

_LAST_DATA_SENT_MS: Final = 44
_ROUND_TRIP_US: Final = 68
_ROUND_TRIP_MIN_US: Final = 148
_DATA_SEGMENTS_SENT: Final = 156
_BYTES: Final = 160
"""Offsets of four-byte fields in struct tcp_info, and how many bytes of it to read."""

IDLE_MS: Final = 10_000
"""After this time without data, the last measurement no longer describes the network."""

SETTLED_SEGMENTS: Final = 32
"""After this many segments, the first one hardly changes the kernel's average."""


def round_trip_us(endpoint: socket.socket) -> int | None:
    """Return the present round trip to the other side in microseconds; None: unknown."""
    return measured_us(endpoint.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _BYTES))


def measured_us(info: bytes) -> int | None:
    """Return the round trip in a struct tcp_info; None if there was no measurement lately.

    The first packet after a network failure may wait a second for the other machine's hardware address. Until this no
    longer affects the average, use the shortest round trip.
    """
    if _field(info, _LAST_DATA_SENT_MS) > IDLE_MS:
        return None
    is_settled = _field(info, _DATA_SEGMENTS_SENT) >= SETTLED_SEGMENTS
    return _field(info, _ROUND_TRIP_US if is_settled else _ROUND_TRIP_MIN_US) or None


def _field(info: bytes, offset: int) -> int:
    return int.from_bytes(info[offset : offset + 4], sys.byteorder)


PEER_OUTGOING_BYTES_MAX: Final = 16 * 1024 * 1024
"""If more bytes wait, requests to a peer are dropped. Raft sends important messages again."""

_FROM_FOLLOWER: Final = frozenset(
    {AppendEntriesResponse, RequestVoteResponse, PreVoteResponse, InstallSnapshotResponse, ReadIndexResponse, Pong}
)


class OutboundHandler(ConnectionHandler, Protocol):
    """Gets the reports of a dialed connection."""

    def dialed_secured(self, connection: OutboundConnection) -> None:
        """Called when the other side has proved its identity. Raises TlsError if it is not the dialed member."""

    def dialed_answered(self, connection: OutboundConnection, answer: Welcome | Rejected) -> None: ...
    def dialed_receiving(self, connection: OutboundConnection) -> None:
        """Called when the peer reports that this node's requests are arriving slowly."""

    def dialed_closed(self, connection: OutboundConnection, error: Exception | None) -> None: ...


class OutboundConnection(FramedConnection):
    """A connection that this node opened to a peer, for its requests and the peer's responses."""

    __slots__ = ("_hello", "is_silent", "peer", "ready", "rejected")

    handler: OutboundHandler

    def __init__(
        self, handler: OutboundHandler, peer: int, hello: Hello, credentials: Credentials | None = None
    ) -> None:
        """With `credentials`, the connection uses TLS."""
        # The Welcome of an embedded node has the declarations of its machine.
        super().__init__(handler, HELLO_BYTES_MAX if hello.machine is None else FRAME_BYTES_MAX)
        self.peer = peer
        self.ready = False
        """Whether the peer has accepted this node."""
        self.rejected = False
        """Whether the peer has refused this node, or is not the expected node."""
        self.is_silent = False
        """Whether the peer accepted the connection but did not answer in time."""
        self._hello = hello
        if credentials is not None:
            self.tls = TlsStream(credentials.dialing)

    @property
    def serial(self) -> str:
        """The serial number of the peer's certificate; empty: it has shown none."""
        return "" if self.tls is None or self.tls.certificate is None else self.tls.certificate.serial

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.watch_closely()
        self._deadline = asyncio.get_running_loop().call_later(HELLO_TIMEOUT, self._no_welcome)
        self.send_now(self._hello)

    def _no_welcome(self) -> None:
        if not self.ready:
            self.is_silent = True
            self.fail("welcomes_missing", f"no response to this node's Hello within {HELLO_TIMEOUT:g} s")

    def connection_lost(self, exc: Exception | None) -> None:
        self.is_open = False
        self._deadline.cancel()
        self.handler.dialed_closed(self, exc)

    def on_secured(self) -> None:
        try:
            self.handler.dialed_secured(self)
        except TlsError:
            # The wrong node must not even get this node's Hello, which has not been sent yet.
            self.abort()
            raise

    def on_tls_error(self, error: TlsError) -> None:
        if self.ready:
            super().on_tls_error(error)
        else:
            self.close()
            self.handler.dialed_answered(self, Rejected(error.code or "tls", error.reason))

    def on_frames(self, bodies: list[bytes]) -> None:
        if not self.ready:
            answer = decode_hello_answer(bodies.pop(0))
            self.version = answer.version if isinstance(answer, Welcome) else ""
            self.handler.dialed_answered(self, answer)
        if not bodies or not self.is_open:
            return
        messages: list[PeerFrame] = []
        for body in bodies:
            if body == RECEIVING:
                self.handler.dialed_receiving(self)
            elif type(message := decode_peer_frame(body)) in _FROM_FOLLOWER or self._is_expected(message):
                messages.append(message)
            else:
                raise FrameError(f"{type(message).__name__} on a connection for responses")
        self.handler.peer_messages(self.peer, messages)

    def _is_expected(self, message: PeerFrame) -> bool:
        """Whether these are revocations over TLS, or a heartbeat that overtakes the peer's data: see `wire/peer.py`."""
        if isinstance(message, ShareRevocationsResponse):
            return self.tls is not None
        return isinstance(message, AppendEntriesRequest) and message.leader_id == self.peer and not message.entries

    def round_trip_us(self) -> int | None:
        """Return the round trip to the peer in microseconds; None: unknown, for example if nothing was sent lately."""
        return round_trip_us(self._transport.get_extra_info("socket")) if self.ready and self.is_open else None

    def request(self, request: SentRequest) -> bool:
        """Send at once. Returns False, and sends nothing, if the peer is not ready or does not keep up."""
        if not self.ready or not self.is_open or self.unsent_bytes > PEER_OUTGOING_BYTES_MAX:
            return False
        self.send_now(request)
        return True
