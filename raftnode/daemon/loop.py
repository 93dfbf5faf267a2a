"""The daemon around one replica: sockets and timers.

    data_received -> receive_peer / receive_client  (queues)
    one turn()    -> handles, writes and answers everything that arrived
    flush()       -> one write for each client that has answers; messages to peers are sent at once

A turn is one iteration of the Ready loop, as in etcd's raft.
One port serves peers and clients. Each node dials every other member and sends its requests there. On connections that
it accepted, it sends only answers, and heartbeats that overtake data on a slow link. If the replica raises an
exception, its disk has failed or it has found a bug: the daemon logs one line and stops, without sending anything more.
"""

import asyncio
import random
import time
from collections.abc import Callable, Hashable
from operator import attrgetter
from typing import Any, Final, Protocol

from msgspec.structs import replace

from raftnode.config.memory_budget import memory_budget
from raftnode.config.settings import NodeSettings
from raftnode.core.clock import BOOT_CLOCK
from raftnode.daemon.log import LogWriter, RepeatedLog, log_failure
from raftnode.daemon.network.buffer_budget import BUDGET_BYTES, BUDGET_BYTES_MIN, BufferBudget
from raftnode.daemon.network.connection_limit import InboundConnections
from raftnode.daemon.network.connections import FramedConnection
from raftnode.daemon.network.duplicate_nodes import DuplicateNodes
from raftnode.daemon.network.inbound import InboundConnection
from raftnode.daemon.network.links import PeerLink
from raftnode.daemon.network.listener import Listener, listen_problem
from raftnode.daemon.network.outbound import OutboundConnection
from raftnode.daemon.refusal_counter import RefusalCounter
from raftnode.daemon.tls.handshakes import Handshakes
from raftnode.daemon.tls.security import REQUIRED, Security
from raftnode.wire.client import Answer, AnyRequest, ErrorCode, Failed, GetStatus, TlsStatus
from raftnode.wire.details import Durations
from raftnode.wire.gateway import GATEWAY_SUFFIX, node_of_gateway
from raftnode.wire.hello import DENIED_CERTIFICATE, Hello, Rejected, Welcome
from raftnode.wire.identity import Caller
from raftnode.wire.limits import NODE_LIMITS, Limit
from raftnode.wire.peer import (
    PeerFrame,
    PeerRequest,
    SentRequest,
    SentResponse,
)
from raftnode.wire.progress import Progress
from raftnode.wire.traffic import GATEWAY_PROGRAM, Traffic

SLOW_CLIENT_CHECK_SECONDS: Final = 1.0
"""How often the node looks for clients that are too slow. A turn begins at least this often."""

DRAIN_TIMEOUT: Final = 2.0
"""Seconds that a stopping node gives its clients to read their last answers."""

TIMER_EARLY_SECONDS: Final = 0.0005
"""How early a timer of uvloop may fire, because uvloop rounds to milliseconds. Such a turn would have no work."""


class HostedReplica(Protocol):
    """What the runtime needs from a replica."""

    def start(self) -> None: ...
    def check_hello(self, hello: Hello, caller: Caller | None = None, host: str = "") -> Welcome | Rejected: ...
    def check_removed(self, hello: Hello) -> Rejected | None: ...
    def check_welcome(self, peer: int, welcome: Welcome) -> Rejected | None: ...
    def name_of(self, peer: int) -> str: ...
    def receive_peer(self, peer: int, message: PeerFrame) -> bool: ...
    def receive_client(self, client: Hashable, request: AnyRequest) -> None: ...
    def client_gone(self, client: Hashable) -> None: ...
    def client_retired(self, client: Hashable) -> None: ...
    def peer_connected(self, peer: int, serial: str = "", revocations: str = "") -> None: ...
    def peer_receiving(self, peer: int) -> PeerRequest | None: ...
    def peer_disconnected(self, peer: int, *, is_alive: bool = False) -> None: ...
    def peer_unreachable(self, peer: int, reason: str, code: str = "") -> None: ...
    def dial_refused(self, refusal: Rejected) -> None: ...
    def turn(self) -> float: ...
    def send_due_heartbeats(self) -> None: ...
    def count(self, name: str) -> None: ...
    def begin_shutdown(self) -> None: ...
    @property
    def shutdown_ready(self) -> bool: ...


class Runtime:
    """Runs one replica. Implements `Transport` for the replica and `ConnectionHandler` for its connections."""

    def __init__(
        self,
        *,
        hello: Hello,
        listen: str,
        settings: NodeSettings,
        log: LogWriter,
        rng: random.Random,
        clock: Callable[[], float] = BOOT_CLOCK,
        security: Security | None = None,
        memory_bytes: int = 0,
    ) -> None:
        """Create it before any file or socket is open. `hello` introduces it to peers. No `security` means no TLS."""
        self.log = log
        self.security = security or Security("")
        self.serving = asyncio.Event()
        """Set once the node accepts connections."""
        self.members_changed = asyncio.Event()
        """Set when the replica gives a new list of members. The task that waits for it clears it."""
        self.cause_of: Callable[[Exception], Exception] = lambda error: error
        """Returns the cause of an error that ends the running replica."""
        self.on_stopping: Callable[[], object] = lambda: None
        """Called when the node begins to stop, before it closes its port."""
        self._node_id = hello.node_id
        self._hello = hello
        self._listener = Listener(listen)
        self._further: list[Listener] = []
        # Connections note their last request on the clock of the event loop, which stops in suspend.
        self._inbound = InboundConnections(time.monotonic, settings)
        self.traffic = self._inbound.traffic
        self.refusals = RefusalCounter(NODE_LIMITS, self._inbound.holders, log, clock)
        self.duplicate_nodes = DuplicateNodes(clock)
        self._request_bytes_max = request_bytes = memory_budget(settings, memory_bytes).request_bytes
        self._request_bytes = 0
        """The size of the large requests that wait for the next turn."""
        self.buffer_budget = BufferBudget(clock, min(BUDGET_BYTES, max(3 * request_bytes, BUDGET_BYTES_MIN)))
        self.handshakes = Handshakes(self._send_due_heartbeats)
        self.set_limits(settings)
        self.heartbeat_interval = settings.heartbeat_interval
        self.turn_times = Durations.none()
        self._rng = rng
        self._clock = clock
        self._repeated = RepeatedLog(log, clock)
        self._replica: HostedReplica
        self._loop: asyncio.AbstractEventLoop
        self._finished: asyncio.Future[None]
        self._links: dict[int, PeerLink] = {}
        self._with_output: list[FramedConnection] = []
        self._turn_soon = False
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = 0.0
        """When the timer fires. uvloop's handle has no `when()` if that time had passed when it was set."""
        self._turn_at = 0.0
        """When the next turn is due, on the monotonic clock. The timer may fire earlier."""
        self._check_at = 0.0
        self._started = False
        self._stopping = False
        self._stopped = False

    @property
    def port(self) -> int:
        """The port that this node listens on. If the settings say 0, the system chose it."""
        return self._listener.port

    @property
    def bound(self) -> list[str]:
        """Every address that this node listens at."""
        return [address for listener in (self._listener, *self._further) for address in listener.bound]

    def set_limits(self, settings: NodeSettings, connections_possible: int | None = None) -> int:
        """Apply the limits of these settings. Return how many clients may be connected now.

        `connections_possible`: how many connections of all kinds this process may accept; None: any number.
        """
        self.requests_in_flight_max = settings.requests_in_flight_max
        self._inbound.set_limits(settings, connections_possible)
        return self._inbound.limiter.clients_max

    async def listen(self) -> None:
        """Bind the port. Raises OSError if it is in use, or if the address is unknown or not of this machine."""
        self._loop = asyncio.get_running_loop()
        self._finished = self._loop.create_future()
        await self._listener.bind(lambda: InboundConnection(self, self._loop))

    async def listen_also(self, address: str) -> None:
        """Accept connections at a further address from now on. Raises OSError as `listen()` does."""
        listener = Listener(address)
        await listener.bind(lambda: InboundConnection(self, self._loop))
        self._further.append(listener)
        if self._stopping or self._stopped:
            listener.close()
            return
        await listener.serve()
        self.log.line("info", "node.listening", address=address, port=listener.port, bound=self.bound)

    def _stop_listening(self) -> None:
        for listener in (self._listener, *self._further):
            listener.close()

    async def run(self, replica: HostedReplica, *, on_started: Callable[[], None] = lambda: None) -> None:
        """Serve until `stop()` has finished. Raises the replica's exceptions, after which the node must end.

        `on_started` is called when the replica has loaded its data from disk. `stop()` works from then on.
        """
        self._replica = replica
        self._loop.set_exception_handler(self._on_loop_error)
        try:
            replica.start()
        except Exception as error:
            self.on_fatal(error)
        else:
            self._started = True
            on_started()
            # Read these now, because `stop()` may close the server while it begins to serve.
            port, bound = self.port, self.bound
            try:
                await self._listener.serve()
            except OSError as error:
                self.on_fatal(listen_problem(self._listener.address, error))
            else:
                self.serving.set()
                self.log.line("info", "node.listening", address=self._listener.address, port=port, bound=bound)
        self._schedule_turn()
        try:
            await self._finished
        finally:
            await self._hang_up()

    def stop(self) -> None:
        """Begin to stop; a leader hands over first. A second call stops at once."""
        if self._stopping:
            self._finish(None)
            return
        self._stopping = True
        self.log.line("info", "node.stopping")
        self.on_stopping()
        self._stop_listening()
        try:
            self._replica.begin_shutdown()
        except Exception as error:
            self.on_fatal(error)
        self._schedule_turn()

    def security_changed(self) -> None:
        """Check all open connections again, as if they were new. Requests that have arrived are still answered."""
        for link in self._links.values():
            link.check()
        for connection in self._inbound:
            refusal = connection.recheck()
            if refusal is not None:
                self.accepted_refused(connection, refusal)
                connection.retire(refusal)
                if connection.peer == 0:
                    self._replica.client_retired(connection)
                    self._schedule_turn()
        self._note_ending_clients()

    def _note_ending_clients(self) -> None:
        """Note the clients that have become due for renewal, because a program may keep its connection for months.

        A gateway also keeps its connection after a renewal, so it reports its certificate itself.
        """
        gateways = {self._replica.name_of(member) + GATEWAY_SUFFIX for member in (self._node_id, *self._links)}
        for connection in self._inbound:
            if connection.tls and connection.caller and connection.caller.identity.name not in gateways:
                self.security.note_ending(connection.caller, connection.tls.certificate)

    def tls_status(self) -> TlsStatus:
        """Return how this node protects its connections, and how many clients are connected with and without TLS."""
        return self._inbound.status(self.security)

    def gateways(self) -> dict[str, str]:
        """Return the versions of the gateways that are connected with TLS and not revoked, by their names."""
        return {
            connection.name: connection.hello.version
            for connection in self._inbound
            if connection.hello.program == GATEWAY_PROGRAM.encode()
            and (caller := connection.caller) is not None
            and node_of_gateway(caller.identity)
            and not caller.refusal
        }

    def traffic_of(self, client: Hashable) -> Traffic:
        """Return a client's row. An embedded node's own program has no connection, and is not listed."""
        return client.traffic if isinstance(client, InboundConnection) else Traffic()

    def round_trips(self) -> dict[int, int]:
        """Return the known round trips to the other members, by their ids, in microseconds."""
        links = self._links.items()
        found = {peer: link.connection.round_trip_us() for peer, link in links if link.connection is not None}
        return {peer: us for peer, us in found.items() if us is not None}

    def peer_directories(self) -> dict[int, str]:
        """Return the known data directories of the other members, by their ids."""
        return {peer: link.data_dir for peer, link in self._links.items() if link.data_dir}

    def peer_tls_directories(self) -> dict[int, str]:
        """Return the known directories of the other members' TLS files, by their ids."""
        return {peer: link.tls_dir for peer, link in self._links.items() if link.tls_dir}

    # The turn.

    def _schedule_turn(self) -> None:
        if not self._turn_soon and not self._stopped:
            self._turn_soon = True
            self._loop.call_soon(self._turn)

    def _turn(self) -> None:
        self._turn_soon = False
        self._run_turn()

    def _run_turn(self) -> None:
        self._request_bytes = 0
        if self._stopped:
            return
        begun = self._clock()
        try:
            delay = self._replica.turn()
            done = self._stopping and self._replica.shutdown_ready
            if begun >= self._check_at:
                self._check_at = begun + SLOW_CLIENT_CHECK_SECONDS
                self.buffer_budget.check()
                self._repeated.log_suppressed()
        except Exception as error:
            self.on_fatal(error)
            return
        self._end_turn()
        self.turn_times.add(self._clock() - begun)
        if done:
            self._finish(None)
        elif delay <= 0:
            self._schedule_turn()
        else:
            self._arm_timer(min(delay, SLOW_CLIENT_CHECK_SECONDS))

    def _send_due_heartbeats(self) -> None:
        self._replica.send_due_heartbeats()

    def _end_turn(self) -> None:
        self.flush()

    def _arm_timer(self, delay: float) -> None:
        """Run a turn in `delay` seconds, unless one begins earlier."""
        # This clock stops while the machine is suspended, as timers do. The loop's own time is not used, because uvloop
        # counts it in whole milliseconds.
        self._turn_at = time.monotonic() + delay
        when = self._turn_at + TIMER_EARLY_SECONDS
        if self._timer is not None:
            if self._timer_at <= when:
                return
            self._timer.cancel()
        self._timer, self._timer_at = self._loop.call_at(when, self._on_timer), when

    def _on_timer(self) -> None:
        self._timer = None
        left = self._turn_at - time.monotonic()
        if left > 0:
            # Turns since the timer was set have postponed the next turn.
            self._arm_timer(left)
        elif not self._turn_soon:
            self._turn()

    def _finish(self, error: Exception | None) -> None:
        self._stopped = True
        if self._timer is not None:
            self._timer.cancel()
        if self._finished.done():
            return
        if error is None:
            self._finished.set_result(None)
        else:
            self._finished.set_exception(error)

    async def _hang_up(self) -> None:
        """Close every connection. Flush them first, unless the node failed."""
        self._stop_listening()
        failed = self._finished.done() and self._finished.exception() is not None
        links = [link.stop(at_once=failed) for link in self._links.values()]
        for connection in self._inbound:
            if failed:
                connection.abort()
            else:
                connection.close()
        deadline = self._loop.time() + (0 if failed else DRAIN_TIMEOUT)
        while self._inbound and self._loop.time() < deadline:
            await asyncio.sleep(0.01)
        for connection in self._inbound:
            connection.abort()
        await asyncio.gather(*links, return_exceptions=True)
        # Transports close on the loop's next turn.
        await asyncio.sleep(0)

    # The replica's Transport.

    def send_request(self, peer: int, message: SentRequest) -> bool:
        """Send on the connection dialed to `peer`; False if there is none or it is full."""
        link = self._links.get(peer)
        return link is not None and link.connection is not None and link.connection.request(message)

    def send_response(self, peer: int, message: SentResponse) -> None:
        """Send on the connection accepted from `peer`; dropped if that is closed."""
        connection = self._inbound.peers.get(peer)
        if connection is not None:
            # Send it now, so that the leader can commit while this turn applies entries.
            connection.send_now(message)

    def flush(self) -> None:
        """Write to each connection that has output."""
        connections, self._with_output = self._with_output, []
        for connection in connections:
            connection.flush()
            self._replica.send_due_heartbeats()

    # A client is represented by its connection, which saves one or two calls for each request.
    answer: Callable[[Any, Answer], None] = staticmethod(InboundConnection.answer)
    report: Callable[[Any, Progress], None] = staticmethod(InboundConnection.send)
    is_writable: Callable[[Any], bool] = staticmethod(InboundConnection.is_writable)
    caller: Callable[[Any], Caller | None] = staticmethod(attrgetter("caller"))

    def is_dialed(self) -> bool:
        """Return whether another member is connected to this node, and so reaches it at its address."""
        return not self._inbound.peers.keys().isdisjoint(self._links)

    def set_members(self, addresses: dict[int, str]) -> None:
        """Keep a connection to each of these nodes, and to no other."""
        self.members_changed.set()
        former = dict(self._links)
        for peer in list(self._links):
            if addresses.get(peer) != self._links[peer].address:
                self._links.pop(peer).stop()
            if peer not in addresses:
                self.duplicate_nodes.forget(peer)
        for peer, address in addresses.items():
            if peer not in self._links and peer != self._node_id:
                hello = replace(self._hello, target_id=peer)
                self._links[peer] = link = PeerLink(self, address, hello, self.log, self._rng)
                inbound = self._inbound.peers.get(peer)
                if (known := former.get(peer) if inbound is None else inbound.hello) is not None:
                    link.data_dir, link.tls_dir = known.data_dir, known.tls_dir
                self._inbound.welcome_member(peer)

    def close_peer(self, peer: int) -> None:
        """Close the connection accepted from `peer`, if there is one."""
        if (connection := self._inbound.peers.get(peer)) is not None:
            connection.close()

    def close_clients(self) -> None:
        """Close the connections of all clients."""
        for connection in list(self._inbound):
            if connection.peer == 0:
                connection.close()

    def count_refusal(self, limit: Limit) -> None:
        """Count that a limit refuses a client's request."""
        self.refusals.count(limit)

    # The ConnectionHandler of its connections.

    def accepted_opened(self, connection: InboundConnection) -> None:
        connection.is_expected = any(connection.host in link.hosts for link in self._links.values())
        self._inbound.opened(connection)
        # If it found no room, it is closed before its Hello. With TLS, it may have been anyone.
        if not connection.is_open and self.security.mode != REQUIRED:
            self.refusals.count(Limit.CONNECTIONS)

    def accepted_handshake(self, connection: InboundConnection) -> None:
        self._inbound.begins_handshake(connection)

    def accepted_hello(self, connection: InboundConnection, hello: Hello) -> Welcome | Rejected:
        # Count it before any refusal, because a restore may have revoked the certificates of the old nodes.
        if hello.node_id and hello.cluster_id != self._hello.cluster_id:
            self._replica.count("hellos_foreign")
        refusal = connection.identify(hello.token)
        if refusal is not None and refusal.cause == DENIED_CERTIFICATE:
            # A removal revokes the certificate. A node that was down then must still learn why it is refused.
            refusal = self._replica.check_removed(hello) or refusal
        answer = refusal or self._replica.check_hello(hello, connection.caller, connection.host)
        if isinstance(answer, Rejected):
            self.accepted_refused(connection, answer, peer=hello.node_id)
        elif hello.node_id:
            self._take_over(hello.node_id, connection)
        else:
            self._inbound.welcome_client(connection)
            if connection.caller is None:
                self.security.note_plain_client(connection.remote)
        return answer

    def accepted_refused(self, connection: InboundConnection, refusal: Rejected, **fields: object) -> None:
        self._replica.count("hellos_rejected")
        self._repeated.line(
            "warn",
            "connection.rejected",
            connection.remote,
            ("code", refusal.code),
            reason=refusal.reason,
            **fields,
        )

    def _take_over(self, peer: int, connection: InboundConnection) -> None:
        """Answer `peer` on `connection` from now on."""
        self._inbound.welcome_peer(peer, connection)
        link = self._links.get(peer)
        if link is not None:
            self.duplicate_nodes.note(peer, connection.hello.run, connection.host, connection.hello.data_dir)
            self._inbound.welcome_member(peer)
            if connection.host == link.hosts[0] or not link.is_at_member_address:
                # A copy elsewhere must not hide the directory of the node at the member's address.
                link.data_dir, link.tls_dir = connection.hello.data_dir, connection.hello.tls_dir
                link.is_at_member_address = connection.host == link.hosts[0]
            link.hosts[1] = connection.host
            link.redial_now()
            if connection.caller is not None:
                link.follow_certificate(connection.caller.serial)

    def accepted_closed(self, connection: InboundConnection) -> None:
        if connection.peer and self._inbound.peers.get(connection.peer) is connection:
            self.duplicate_nodes.ended(connection.peer, connection.hello.run)
        self._inbound.closed(connection)
        if connection.peer == 0 and not self._stopped:
            self._call(lambda: self._replica.client_gone(connection))

    def peer_messages(self, peer: int, messages: list[PeerFrame]) -> None:
        if self._stopped:
            return
        for message in messages:
            if self._replica.receive_peer(peer, message):
                self._schedule_turn()

    def has_output(self, connection: FramedConnection) -> None:
        self._with_output.append(connection)

    def client_requests(self, connection: InboundConnection, requests: list[AnyRequest]) -> None:
        if self._stopped:
            return
        replica, has_slot = self._replica, self._inbound.limiter.has_client_slot(connection)
        for request in requests:
            if has_slot:
                replica.receive_client(connection, request)
            elif type(request) is GetStatus:
                # Waiting requests would occupy the slots that are reserved for operators.
                replica.receive_client(connection, replace(request, wait_ms=0))
            elif self._may_ask(connection, request):
                replica.receive_client(connection, request)
        replica.send_due_heartbeats()
        if not self._turn_soon:
            self._schedule_turn()

    def large_requests_arrived(self, size: int) -> None:
        """Run the turn now if too much waits for it. The event loop would first read from all other connections."""
        self._request_bytes += size
        if self._request_bytes >= self._request_bytes_max:
            self._run_turn()

    def _may_ask(self, connection: InboundConnection, request: AnyRequest) -> bool:
        """Return whether to serve a client beyond the limit. If not, answer it."""
        limiter = self._inbound.limiter
        if limiter.may_ask(connection, request):
            return True
        self.refusals.count(Limit.CONNECTIONS)
        limit = f"{limiter.clients_max} clients are connected, which is the limit (limits.connections)"
        connection.answer(Failed(request.id, ErrorCode.BUSY, f"{limit}: only operators can still connect"))
        return False

    def dial_failed(self, peer: int, reason: str, code: str) -> None:
        if not self._stopped:
            self._call(lambda: self._replica.peer_unreachable(peer, reason, code))

    def dialed_secured(self, connection: OutboundConnection) -> None:
        assert connection.tls is not None
        self.security.identify_peer(connection.tls.certificate, self._replica.name_of(connection.peer))

    def dialed_answered(self, connection: OutboundConnection, answer: Welcome | Rejected) -> None:
        link = self._links.get(connection.peer)
        if link is None or link.connection is not connection:
            connection.abort()
            return
        refusal = answer
        if isinstance(answer, Welcome):
            verdict = self._replica.check_welcome(connection.peer, answer)
            if verdict is None:
                connection.ready = True
                link.on_welcome()
                self._replica.peer_connected(connection.peer, connection.serial, answer.revocations)
                # The files or the mode may have changed since it was dialed.
                link.check()
                self._schedule_turn()
                return
            refusal = verdict
        assert isinstance(refusal, Rejected)
        connection.rejected = True
        if not link.falls_back(connection, refusal.code):
            self._replica.count("dials_rejected")
            if refusal is answer:
                self._call(lambda: self._replica.dial_refused(refusal))
            link.note_failure(f"{refusal.code}: {refusal.reason}", refusal.code)
        connection.close()

    def dialed_receiving(self, connection: OutboundConnection) -> None:
        if self._stopped:
            return
        heartbeat = self._replica.peer_receiving(connection.peer)
        other = self._inbound.peers.get(connection.peer)
        if heartbeat is not None and other is not None and other.is_writable():
            other.send_now(heartbeat)

    def dialed_closed(self, connection: OutboundConnection, error: Exception | None) -> None:
        link = self._links.get(connection.peer)
        # Treat the peer as alive if it said goodbye or if this node closed the connection.
        is_alive = connection.said_goodbye or link is None or link.connection is not connection
        if link is not None:
            link.closed(connection, error)
            if link.connection is not None and link.connection.ready:
                # The peer has a new address, and the old connection took a while to close.
                return
        if connection.ready and not self._stopped:
            self._call(lambda: self._replica.peer_disconnected(connection.peer, is_alive=is_alive))
            self._schedule_turn()

    def on_writable(self) -> None:
        self._schedule_turn()

    def connection_failed(self, connection: FramedConnection, counter: str, reason: str) -> None:
        self._replica.count(counter)
        self._repeated.line("warn", "connection.closed", connection.remote, ("counter", counter), reason=reason)

    def on_fatal(self, error: Exception) -> None:
        """Stop the node, because the replica raised an exception."""
        if not self._stopped:
            error = self.cause_of(error) if self._started else error
            log_failure(self.log, error, started=self._started)
        self._finish(error)

    def _call(self, action: Callable[[], None]) -> None:
        try:
            action()
        except Exception as error:
            self.on_fatal(error)

    def _on_loop_error(self, loop: asyncio.AbstractEventLoop, context: dict[str, object]) -> None:
        """Log errors inside the event loop, for example if accept() has no file descriptor left."""
        self._repeated.line(
            "error", "loop.error", "", ("message", str(context.get("message"))), error=repr(context.get("exception"))
        )


def new_event_loop() -> asyncio.AbstractEventLoop:
    """Return uvloop's event loop if the extra `raftctl[speed]` is installed, else asyncio's."""
    try:
        import uvloop
    except ImportError:
        return asyncio.new_event_loop()
    loop: asyncio.AbstractEventLoop = uvloop.new_event_loop()
    return loop
