"""The connections that a node keeps to its peers, redialed with exponential backoff.

The delay doubles after each failure, up to RECONNECT_MAX. It has jitter, so that nodes do not redial in step. A peer
that connects to this node is alive, so `redial_now()` skips the delay. A node that was removed waits longer.
"""

import asyncio
import contextlib
import random
from typing import Final, Protocol

from raftnode.client.connections.async_dialer import dial
from raftnode.client.connections.dialer import Dialer
from raftnode.client.connections.sockets import os_reason
from raftnode.daemon.log import LogWriter
from raftnode.daemon.network.outbound import OutboundConnection, OutboundHandler
from raftnode.daemon.tls.security import OPTIONAL, REQUIRED
from raftnode.wire.address import parse_address
from raftnode.wire.hello import REJECT_REMOVED, REJECT_TLS_PLAIN, Hello
from raftnode.wire.tls import Certificate, TlsError

RECONNECT_FIRST: Final = 0.05
RECONNECT_MAX: Final = 1.0
"""Seconds between two attempts to reach a peer: doubled from the first to the last, with jitter."""

BACKOFF_RESET_SECONDS: Final = 5.0
"""If a peer closes a connection sooner than this, the delays go on growing.

For example, it may be unable to read the log entries of a later version. The delays never exceed RECONNECT_MAX, so that
the peer still hears from its leader.
"""

REMOVED_PAUSE: Final = 60.0
"""Seconds between two attempts after a peer has refused this node as removed."""

CONNECT_TIMEOUT: Final = 3.0


class LinkHandler(OutboundHandler, Protocol):
    """Gets the reports of a link and of its connections."""

    def dial_failed(self, peer: int, reason: str, code: str) -> None:
        """Called after each attempt that failed: see `PeerLink.note_failure()`."""


class PeerLink:
    """Keeps one connection to a peer: dials, and redials with exponential backoff.

    A node with credentials uses TLS. In the mode "optional", it connects without TLS if the peer says that it has none.
    Any other failed handshake does not count; otherwise an attacker who cuts connections could turn TLS off.
    """

    def __init__(self, handler: LinkHandler, address: str, hello: Hello, log: LogWriter, rng: random.Random) -> None:
        """The peer is the `target_id` of `hello`."""
        self.address = address
        self.connection: OutboundConnection | None = None
        self._handler, self._peer = handler, hello.target_id
        self._hello = hello
        self._log, self._rng = log, rng
        self.hosts: list[str] = ["", ""]
        """The IP addresses of the last connections to the peer and from the peer."""
        self.data_dir = ""
        """The peer's data directory according to its last Hello; empty: unknown."""
        self.tls_dir = ""
        """The same for the directory of its TLS files."""
        self.is_at_member_address = False
        """Whether that Hello came from the IP address at which this node dials the peer."""
        self._pause = RECONNECT_FIRST
        self._welcomed_at = 0.0
        self._was_brief = False
        """Whether the last connection that the peer accepted ended within BACKOFF_RESET_SECONDS."""
        self._failure = ""
        self._at_once = False
        self._plain_next = False
        self._dialed_as = self._identity
        self._wake = asyncio.Event()
        self._gone = asyncio.Event()
        self._dialer: Dialer | None = None
        """None after the peer has accepted this node, or if no other address of its name is left."""
        self._task = asyncio.get_running_loop().create_task(self._keep_connected())

    def stop(self, *, at_once: bool = False) -> asyncio.Task[None]:
        """Close for good; `at_once`: without flushing."""
        self._task.cancel()
        connection, self.connection = self.connection, None
        if connection is not None:
            if at_once:
                connection.abort()
            else:
                connection.close()
        return self._task

    def redial_now(self) -> None:
        """Redial now, because the peer has just connected to this node and so is up."""
        self._pause = RECONNECT_FIRST
        self._wake.set()

    @property
    def is_plain(self) -> bool:
        """Whether the open connection has no TLS although this node can speak it."""
        connection = self.connection
        return connection is not None and connection.tls is None and self._handler.security.credentials is not None

    def check(self) -> None:
        """Redial if this node would now use other credentials, or would no longer accept the peer."""
        connection = self.connection
        if connection is None or not connection.ready:
            return
        try:
            if connection.tls is not None:
                self._handler.dialed_secured(connection)
            is_good = self._dialed_as == self._identity and not (
                self.is_plain and self._handler.security.mode == REQUIRED
            )
        except TlsError:
            is_good = False  # the next attempt says why
        if not is_good:
            self.renew()

    def follow_certificate(self, serial: str) -> None:
        """Redial if the peer has connected to this node with a certificate that it does not show on this link.

        It may have begun to use TLS, or have a new certificate. The old one can be revoked once no link shows it.
        """
        connection = self.connection
        if self.is_plain or (connection is not None and connection.serial not in ("", serial)):
            self.renew()

    def renew(self) -> None:
        """Replace the connection at once. The new one has TLS if both sides can use it."""
        connection, self.connection = self.connection, None
        if connection is not None:
            connection.close()
            self._at_once = True
            self._gone.set()

    @property
    def _identity(self) -> tuple[Certificate | None, int]:
        """This node's certificate, and a number for the authorities that it trusts."""
        security = self._handler.security
        return None if security.credentials is None else security.credentials.certificate, security.trust

    def falls_back(self, connection: OutboundConnection, code: str) -> bool:
        """Return whether to dial the peer again without TLS, because it refused this connection with `code`."""
        if connection.tls is None or self._handler.security.mode != OPTIONAL or code != REJECT_TLS_PLAIN:
            return False
        self._at_once = self._plain_next = True
        self._end_dialing()
        return True

    def on_welcome(self) -> None:
        """Note that the peer accepts this node."""
        if not self._was_brief:
            self._pause, self._failure = RECONNECT_FIRST, ""
        self._welcomed_at = asyncio.get_running_loop().time()
        self._end_dialing()
        self._log.line("debug", "peer.welcomed", peer=self._peer, address=self.address)

    def closed(self, connection: OutboundConnection, error: Exception | None) -> None:
        """Note that the connection ended."""
        if connection is self.connection:
            self.connection = None
            self._gone.set()
            if connection.ready:
                self._was_brief = asyncio.get_running_loop().time() - self._welcomed_at < BACKOFF_RESET_SECONDS
                # A peer that said goodbye is alive and may have changed its TLS mode, so redial at once.
                self._at_once = connection.said_goodbye
                self.note_failure(f"connection lost: {error}" if error else "connection closed by the peer")
            elif not connection.rejected:
                # The system accepts connections even for a stopped process.
                self.note_failure(
                    "it accepts connections but does not answer; it may hang or be stopped"
                    if connection.is_silent
                    else "the connection was closed before the node answered"
                )

    def note_failure(self, reason: str, code: str = "") -> None:
        """Report why the peer cannot be reached. Log it only if the reason has changed.

        `code` is the code of a refusal. It is compared instead of the reason, which may contain the time.
        """
        if code == REJECT_REMOVED:
            self._pause = REMOVED_PAUSE
        self._handler.dial_failed(self._peer, reason, code)
        if (code or reason) != self._failure:
            self._failure = code or reason
            self._log.line("warn", "peer.unreachable", peer=self._peer, address=self.address, reason=reason)

    async def _keep_connected(self) -> None:
        try:
            while True:
                self._gone.clear()
                if await self._dial():
                    await self._gone.wait()
                if self._at_once:
                    self._at_once = False
                    continue
                self._wake.clear()
                pause = self._pause * self._rng.uniform(0.5, 1.0)
                self._pause = min(self._pause * 2, RECONNECT_MAX)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(pause):
                        await self._wake.wait()
        finally:
            self._end_dialing()

    def _end_dialing(self) -> None:
        if self._dialer is not None:
            self._dialer.close()
            self._dialer = None

    async def _dial(self) -> bool:
        """Open a connection and send the Hello. The handler gets all further events. Return whether it is open."""
        is_plain, self._plain_next = self._plain_next, False
        try:
            if self._dialer is None or not self._dialer.has_more:
                self._end_dialing()
                self._dialer = Dialer(*parse_address(self.address))
            connected = await dial(self._dialer, CONNECT_TIMEOUT)
            security = self._handler.security
            credentials = None if is_plain and security.mode == OPTIONAL else security.credentials
            self._dialed_as = self._identity
            self.connection = connection = OutboundConnection(self._handler, self._peer, self._hello, credentials)
            await asyncio.get_running_loop().create_connection(lambda: connection, sock=connected)
            self.hosts[0] = connection.host
        except (OSError, ValueError) as error:
            self.connection = None
            self._end_dialing()
            self.note_failure(os_reason(error)[0] if isinstance(error, OSError) else str(error))
            return False
        return True
