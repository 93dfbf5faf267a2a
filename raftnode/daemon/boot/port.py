"""The port and the HTTP endpoint of a node without data. A thread serves them while the main thread asks the others.

The connections are those of a running node, with its TLS and its limits. But every Hello is rejected.
"""

import asyncio
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from raftnode.config.settings import NodeSettings
from raftnode.core.clock import BOOT_CLOCK
from raftnode.daemon.boot.decision import Wait
from raftnode.daemon.http.probes import waiting_probe
from raftnode.daemon.http.server import HttpServer
from raftnode.daemon.log import LogWriter, RepeatedLog
from raftnode.daemon.network.buffer_budget import BUDGET_BYTES_MIN, BufferBudget
from raftnode.daemon.network.connection_limit import InboundConnections, connections_possible
from raftnode.daemon.network.connections import FramedConnection
from raftnode.daemon.network.inbound import InboundConnection
from raftnode.daemon.network.listener import Listener, check_ports, listen_problem
from raftnode.daemon.tls.handshakes import Handshakes
from raftnode.daemon.tls.security import Security
from raftnode.wire.client import AnyRequest
from raftnode.wire.hello import Hello, Rejected
from raftnode.wire.peer import PeerFrame


class Rejector:
    """The `InboundHandler` of a node that opens no connection for requests."""

    requests_in_flight_max = 0

    def __init__(
        self, settings: NodeSettings, security: Security, log: LogWriter, reject: Callable[[Hello], Rejected]
    ) -> None:
        """`reject` answers a caller whose credentials are accepted."""
        self.security = security
        self.heartbeat_interval = settings.heartbeat_interval
        self.buffer_budget = BufferBudget(BOOT_CLOCK, BUDGET_BYTES_MIN)
        self.handshakes = Handshakes()
        self.connections = InboundConnections(time.monotonic, settings)
        self.connections.set_limits(settings, connections_possible())
        self._log = RepeatedLog(log, BOOT_CLOCK)
        self._reject = reject

    def accepted_opened(self, connection: InboundConnection) -> None:
        self.connections.opened(connection)

    def accepted_handshake(self, connection: InboundConnection) -> None:
        self.connections.begins_handshake(connection)

    def accepted_hello(self, connection: InboundConnection, hello: Hello) -> Rejected:
        if refusal := connection.identify(hello.token):
            self.accepted_refused(connection, refusal)
            return refusal
        return self._reject(hello)

    def accepted_refused(self, connection: InboundConnection, refusal: Rejected) -> None:
        self._log.line("warn", "connection.rejected", connection.remote, ("code", refusal.code), reason=refusal.reason)

    def accepted_closed(self, connection: InboundConnection) -> None:
        self.connections.closed(connection)

    def connection_failed(self, connection: FramedConnection, counter: str, reason: str) -> None:
        self._log.line("warn", "connection.closed", connection.remote, ("counter", counter), reason=reason)

    def on_fatal(self, error: Exception) -> None:
        """Log a bug. The caller gets no answer, and so it waits."""
        self._log.line("error", "loop.error", "", ("message", "cannot answer a Hello"), error=repr(error))

    def has_output(self, connection: FramedConnection, /) -> None:
        """The only output is a rejection, which closing the connection writes."""

    # These happen only after a Welcome.

    def peer_messages(self, peer: int, messages: list[PeerFrame]) -> None: ...
    def client_requests(self, connection: InboundConnection, requests: list[AnyRequest]) -> None: ...
    def large_requests_arrived(self, size: int) -> None: ...
    def on_writable(self) -> None: ...


@contextmanager
def waiting_port(
    listen: str | None, settings: NodeSettings, rejector: Rejector, log: LogWriter, explain: Callable[[], Wait]
) -> Iterator[Listener | None]:
    """Answer during the block: at `listen` unless it is None, and over HTTP. Yield the listener of `listen`.

    `explain` returns why the node waits. It is called in another thread. Raises CommandError.
    """
    listener = None if listen is None else Listener(listen)
    http = HttpServer(lambda target, _accept: waiting_probe(target, explain().reason), log)

    async def open_ports() -> None:
        if listener is not None:
            check_ports(listener.address, settings.http_listen)
            try:
                await listener.bind(lambda: InboundConnection(rejector, loop))
                await listener.serve()
            except OSError as error:
                raise listen_problem(listener.address, error) from error
        await http.open(settings.http_listen)

    async def close_ports() -> None:
        if listener is not None:
            await listener.drain()
            listener.close()
        http.close()
        for connection in rejector.connections:
            connection.abort()
        # Transports close on the loop's next turn.
        await asyncio.sleep(0)

    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        loop = runner.get_loop()
        try:
            runner.run(open_ports())
            with running_in_thread(loop):
                yield listener
        finally:
            runner.run(close_ports())


@contextmanager
def running_in_thread(loop: asyncio.AbstractEventLoop) -> Iterator[None]:
    """Run `loop` in another thread during the block."""
    thread = threading.Thread(target=loop.run_forever, name="waiting", daemon=True)
    thread.start()
    try:
        yield
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
