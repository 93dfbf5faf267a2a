"""Accepts connections, hands each to HTTP/1.1 or HTTP/2 by its first bytes, and closes those that may not stay."""

import asyncio
import socket
import time
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from typing import Final

from prometheus_client import generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from raftnode.daemon.log import LogWriter, RepeatedLog, traceback_of
from raftnode.daemon.network.connection_limit import IDLE
from raftnode.daemon.network.listener import Listener
from raftnode.daemon.refusal_counter import RefusalCounter
from raftnode.daemon.tls.security import Security
from raftnode.daemon.traffic_table import TrafficTable
from raftnode.gateway.calls import Calls
from raftnode.gateway.connection import Connection, Failure
from raftnode.gateway.http1 import Http1
from raftnode.gateway.limits import STREAMS_MAX
from raftnode.gateway.memory import Memory
from raftnode.gateway.no_grpc import NO_GRPC, PREFACE, install_advice, refuse_calls
from raftnode.gateway.service import Service
from raftnode.gateway.sizes import PIECE_BYTES
from raftnode.gateway.slots import Slots
from raftnode.gateway.tls import GatewayTls
from raftnode.wire.gateway import CLIENT_END_METRIC, RECENT_REFUSALS_METRIC, TLS_METRIC
from raftnode.wire.leases import LEASE_LEVEL
from raftnode.wire.limits import GATEWAY_LIMITS, Holder, Limit
from raftnode.wire.tls import TlsError

try:
    from raftnode.gateway.http2 import Http2

    HAS_GRPC = True
except ModuleNotFoundError:
    HAS_GRPC = False

CHECK_S: Final = 1.0
"""How often to check the TLS files and the callers of open connections."""
DRAIN_S: Final = 5.0
"""How long a stop waits for the calls in progress."""
KEEPALIVE_S: Final = 15
"""The silence before TCP probes a client, and between probes."""
TCP_NOTSENT_LOWAT: Final = getattr(socket, "TCP_NOTSENT_LOWAT", 25)
"""The Pythons of conda-forge and uv lack this name."""


class Server:
    """The gateway's connections."""

    def __init__(self, service: Service, tls: GatewayTls | None, log: LogWriter) -> None:
        self._calls, self._tls = Calls(service), tls
        self._log = RepeatedLog(log, time.monotonic)
        self._connections: dict[Connection, asyncio.Task[None]] = {}
        self._memory = Memory()
        self._refused = 0
        self._refusals = RefusalCounter(GATEWAY_LIMITS, self._holders, log, time.monotonic)
        self._slots = Slots(self._refusals)
        self._traffic = TrafficTable(time.monotonic)
        if tls is not None:
            tls.on_revoked = self._check_connections

    def protocol(self) -> asyncio.Protocol:
        """Return the protocol for a new connection."""
        return asyncio.StreamReaderProtocol(asyncio.StreamReader(), self._accept)

    async def serve(self, listener: Listener) -> None:
        """Serve until cancelled. Then finish the calls in progress, and close all connections."""
        try:
            while True:
                await asyncio.sleep(CHECK_S)
                self._check()
        finally:
            listener.close()
            with suppress(TimeoutError):
                await asyncio.wait_for(self._calls.drain(), DRAIN_S)
            for task in self._connections.values():
                task.cancel()
            await asyncio.gather(*self._connections.values(), return_exceptions=True)

    def _check(self) -> None:
        self._log.log_suppressed()
        self._slots.forget_replaced()
        if self._tls is not None:
            self._tls.reload()
        self._check_connections()

    def _check_connections(self) -> None:
        for connection, task in self._connections.items():
            if reason := connection.reason_to_close():
                self._log_closed(connection, "ended", reason)
                task.cancel()
            elif connection.is_grpc and self._calls.service.is_refused:
                task.cancel()
            elif connection.lasting_calls >= STREAMS_MAX:
                # Its client holds all further calls back, so they hang without ever reaching the gateway.
                connection.count_refusal(Limit.CALLS)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connection = Connection(reader, writer, self._tls, self._memory, self._slots, self._traffic, self._log)
        accepted = writer.get_extra_info("socket")
        accepted.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_S)
        accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, KEEPALIVE_S)
        # Otherwise the system queues megabytes ahead of a small response, and hides a slow client's progress.
        accepted.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, 2 * PIECE_BYTES)
        task = self._connections[connection] = asyncio.create_task(self._serve_connection(connection))
        task.add_done_callback(lambda _: self._forget(connection))
        self._slots.limiter.opened(connection)

    def _forget(self, connection: Connection) -> None:
        if connection.is_evicted:
            self._log_closed(connection, "slow", "the client does not read its responses, and others need the memory")
        elif connection.failure is not None:
            self._log_failure(connection, connection.failure)
        connection.close()
        self._slots.limiter.closed(connection)
        self._traffic.leave(connection.traffic)
        del self._connections[connection]

    def _log_failure(self, connection: Connection, failure: Failure) -> None:
        if failure.counter == IDLE:
            self._log.line("warn", "gateway.idle_closed", connection.remote, ("reason", failure.reason))
        else:
            self._log_closed(connection, "limit", failure.reason)

    def _holders(self, limit: Limit) -> Iterator[Holder]:
        if limit is Limit.WATCHES:
            return (stream.holder() for stream in self._calls.service.store.watches.streams)
        return (connection.holder(limit) for connection in self._connections)

    async def _serve_connection(self, connection: Connection) -> None:
        try:
            await self._serve_protocol(connection)
            await connection.finish()
        except* TlsError as errors:
            self._log_closed(connection, "tls", str(errors.exceptions[0]))
        except* OSError as errors:
            reason = str(errors.exceptions[0])
            self._log.line("debug", "gateway.connection_lost", connection.remote, ("cause", "network"), reason=reason)
        except* Exception as errors:
            trace = traceback_of(errors)
            self._log.line("error", "gateway.failed", connection.remote, ("cause", "internal"), traceback=trace)

    async def _serve_protocol(self, connection: Connection) -> None:
        received = b""
        while PREFACE.startswith(received) and received != PREFACE:
            if not (data := await connection.receive()):
                return
            received += data
        if not received.startswith(PREFACE):
            await Http1(connection, self._calls, lambda: generate_latest(self)).serve(received)
        elif self._calls.service.is_refused:
            # gRPC clients use all endpoints that are connected, and do not repeat a write that has failed.
            self._log_closed(connection, "ended", "the cluster refuses this gateway")
        elif not HAS_GRPC:
            self._log.line("warn", "gateway.no_grpc", connection.remote, ("reason", NO_GRPC), advice=install_advice())
            await refuse_calls(connection, received)
        elif self._slots.accept_grpc(connection):
            connection.is_grpc = True
            # It is listed before its first call, because gRPC clients connect in advance.
            connection.admit("", b"")
            await Http2(connection, self._calls).serve(received)

    def _log_closed(self, connection: Connection, cause: str, reason: str) -> None:
        self._refused += 1
        self._log.line("warn", "gateway.connection_refused", connection.remote, ("cause", cause), reason=reason)

    def collect(self) -> Iterator[Metric]:
        """Yield the metrics, for Prometheus's library."""
        store = self._calls.service.store
        for name, value, meaning in (
            ("healthy", int(not store.problem()), "1 if /health answers 200, otherwise 0."),
            ("denied", int(self._calls.service.is_refused), "1 if the nodes refuse its certificate, otherwise 0."),
            ("node_removed", int(store.is_removed), "1 if the gateway's node is no longer a member."),
            ("feature_level", LEASE_LEVEL, "The feature level that the gateway uses."),
            ("revision", store.mirror.revision, "The revision of the gateway's copy of the store."),
            ("keys", len(store.mirror.keys), "The keys in the gateway's copy."),
            ("leases", store.lease_count, "The leases in the store."),
            ("watchers", store.watches.count, "Open watches."),
            ("connections", len(self._connections), "Open connections."),
            ("calls_in_progress", self._calls.in_progress, "Calls in progress, with watches."),
            ("request_bytes", self._memory.requests, "The bytes of the requests in progress."),
            ("response_bytes", self._memory.responses, "The bytes of responses that wait for their clients."),
            ("responses_waiting", self._memory.waiting, "Responses that wait for memory."),
        ):
            yield GaugeMetricFamily(f"raftnode_gateway_{name}", meaning, value)
        yield CounterMetricFamily(
            "raftnode_gateway_connections_refused", "Connections refused or ended.", self._refused
        )
        calls = CounterMetricFamily("raftnode_gateway_calls", "Calls that have ended.", labels=("method", "code"))
        for call, count in sorted(self._calls.ended.items()):
            calls.add_metric(call, count)
        yield calls
        yield from self._refusal_metrics()
        if self._tls is not None:
            labels = self._tls.labels
            files = GaugeMetricFamily(TLS_METRIC, "The TLS files and the revocations in use.", labels=list(labels))
            files.add_metric(list(labels.values()), 1)
            yield files
            ends = GaugeMetricFamily(CLIENT_END_METRIC, "Expiry of what is due for renewal.", labels=("kind", "client"))
            for owner, end in sorted(self._ending(self._tls.security).items()):
                ends.add_metric(owner, end)
            yield ends

    def _refusal_metrics(self) -> tuple[Metric, Metric]:
        total = CounterMetricFamily("raftnode_gateway_limit_refusals", "Refusals at each limit.", labels=("limit",))
        recent = GaugeMetricFamily(RECENT_REFUSALS_METRIC, "Those of the last ten minutes.", labels=("limit",))
        for limit, refusals in self._refusals.report().items():
            total.add_metric((limit,), refusals.total)
            recent.add_metric((limit,), refusals.recent)
        return total, recent

    def _ending(self, security: Security) -> dict[tuple[str, str], float]:
        """Return the ends of the certificates and tokens that are due for renewal, by their kind and owner."""
        now = time.time()
        found = {
            (kind, name): datetime.fromisoformat(until).timestamp()
            for kind in ("certificate", "token")
            for name, until in security.ending(kind).items()
        }
        # `security` looks only at new connections. A client may keep one for months, as the gateway does to its node.
        for connection in self._connections:
            found |= {
                (each.by, each.identity.name): each.until for each in connection.ending_callers(now) if each.until
            }
        if security.credentials is not None and (own := security.credentials.certificate).ends_soon(now):
            found["certificate", own.identity.name] = own.ends
        return found
