"""One connection in an asyncio event loop, which many calls share."""

import asyncio
import contextlib
import os
import socket
import time
from collections import OrderedDict
from collections.abc import Mapping
from functools import partial
from typing import Any, Final, Protocol, cast

from raftnode.client.connections.async_dialer import dial
from raftnode.client.connections.dialer import WELCOME_S, Dialer
from raftnode.client.connections.failure_detector import FailureDetector
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.liveness import Liveness
from raftnode.client.connections.long_poll import LongPoll
from raftnode.client.connections.protocol import ClientProtocol
from raftnode.client.connections.sockets import host_and_port, is_readable, os_reason, send_promptly
from raftnode.client.connections.timeouts import BUSY_S, Timeouts
from raftnode.client.deadline import Deadline
from raftnode.client.errors import ClientClosed, ConnectionFailed
from raftnode.wire.client import Answer, Failed, GetStatus, KeepAlive, Request

PIECE_BYTES: Final = 64 * 1024
"""How much the transport gets at once. It asks for each further piece, which shows that a large request moves."""

UNSENT_MAX: Final = 100
"""How many requests are written together at most."""

WOKEN_MAX: Final = 100
"""How many callers get their answers in one turn of the event loop. A turn with thousands would delay renewals."""

POLLS_WOKEN_MAX: Final = 10
"""The same for long polls. It is lower because one change may wake the polls of many connections."""

STATUSES_AHEAD_MAX: Final = 4
"""How many requests for the status may be ahead of a renewal. They take less time than another handshake."""


async def connect(address: str, guard: ClusterGuard, deadline: Deadline, patience_s: float = 0.0) -> AsyncConnection:
    """Connect to any address of a node's name, and wait for its Welcome. Raises ConnectionFailed.

    A handshake that has begun by the deadline gets at least `patience_s` seconds.
    """
    try:
        with contextlib.closing(Dialer(*host_and_port(address))) as dialer:
            while True:
                connected = await dial(dialer, deadline.remaining())
                welcome_deadline = deadline
                if dialer.has_more:
                    welcome_deadline = deadline.capped(WELCOME_S)
                elif deadline.remaining() < patience_s:
                    welcome_deadline = Deadline(patience_s)
                try:
                    return await _greet(connected, address, guard, welcome_deadline)
                except ConnectionFailed as error:
                    if error.is_final or not dialer.has_more or deadline.passed:
                        raise
    except OSError as error:
        reason, refused = os_reason(error)
        raise ConnectionFailed(address, reason, refused=refused, unreached=not refused) from error


async def _greet(connected: socket.socket, address: str, guard: ClusterGuard, deadline: Deadline) -> AsyncConnection:
    """Return the connection over this socket after the node's Welcome. Raises ConnectionFailed, OSError."""
    send_promptly(connected)
    connection = AsyncConnection(address, guard, connected)
    welcomed = False
    try:
        await connection.attach()
        await asyncio.wait({connection.welcomed}, timeout=deadline.remaining())
        if not connection.welcomed.done():
            # A busy event loop may not have read the Welcome yet.
            await asyncio.wait({connection.welcomed}, timeout=BUSY_S)
        if not connection.welcomed.done():
            raise ConnectionFailed(address, deadline.silence_after_connect())
        if (failure := connection.welcomed.result()) is not None:
            raise failure.copy()
        if connection.has_ended:
            raise ConnectionFailed(address, "the node closed the connection")
        welcomed = True
    finally:
        # Also close the connection if the caller was cancelled just as the Welcome arrived: nothing else closes it.
        if not welcomed:
            connection.close()
    return connection


class ConnectionOwner(Protocol):
    """Keeps connections for later calls. See liveness.py for what is suspect."""

    def on_suspect(self, connection: AsyncConnection, since: float) -> None:
        """Called if a connection has failed or been silent `since` then, which may also affect others."""
        ...

    def on_failed_poll(self, connection: AsyncConnection) -> None:
        """Called if the failure detector finds the node silent or stale during a long poll."""
        ...

    def on_recovered(self, connection: AsyncConnection) -> None:
        """Called if a connection is no longer suspect."""
        ...

    def on_closed(self, connection: AsyncConnection) -> None:
        """Called once, as the last of these methods."""
        ...


class AsyncConnection(asyncio.Protocol):
    """One connection, and the futures that wait for its answers."""

    def __init__(self, address: str, guard: ClusterGuard, connected: socket.socket) -> None:
        self.owner: ConnectionOwner | None = None
        self._loop = asyncio.get_running_loop()
        self.welcomed: asyncio.Future[ConnectionFailed | None] = self._loop.create_future()
        """Gets None with the Welcome, or the reason why none will come."""
        self.has_ended = False
        self._is_retired = False
        self._protocol = ClientProtocol(guard, address)
        self.liveness = Liveness(self._protocol)
        self._socket = connected
        self._transport: asyncio.Transport | None = None
        self._waiting: dict[int, asyncio.Future[Answer]] = {}
        self._outcomes: OrderedDict[asyncio.Future[Answer], Answer | ConnectionFailed] = OrderedDict()
        """Answers and errors that their callers get in later turns of the event loop, or at their deadlines."""
        self._timeouts = Timeouts(self._loop, lambda _: TimeoutError(), self._on_late)
        self._unsent = 0
        """How many requests were queued in this turn of the event loop."""
        self._pending: bytes | memoryview = b""
        """The bytes that the transport has not taken yet."""
        self._is_paused = False
        self._detector = FailureDetector(self._protocol)
        self._next_probe: asyncio.TimerHandle | None = None

    @property
    def is_welcomed(self) -> bool:
        return self._protocol.welcome is not None

    @property
    def node_id(self) -> int:
        """The id in the node's Welcome."""
        return self._protocol.node_id

    @property
    def forgotten(self) -> int:
        """How many requests are still open at the node although their callers have given up."""
        return self._protocol.forgotten

    @property
    def is_spare(self) -> bool:
        """Whether it has at most a few requests for the status. Any other may be large, or have a large answer."""
        owed = self._protocol.in_flight + self._protocol.forgotten
        return owed <= STATUSES_AHEAD_MAX and self._protocol.owes_only_statuses

    def delays(self, request: Request[Any]) -> bool:
        """Return whether an urgent request needs another connection, because it might wait too long on this one."""
        if type(request) is KeepAlive:
            return not self.is_spare
        if type(request) is not GetStatus:
            return False
        return self._detector.is_transferring or self._protocol.in_flight + len(self._outcomes) > WOKEN_MAX

    async def call[T](self, request: Request[T], deadline: Deadline, poll: LongPoll | None = None) -> T | Failed:
        """Send a request and return its answer. Raises ConnectionFailed, ClientClosed, Refused."""
        if self._transport is None:
            raise self._protocol.failure("the connection is closed")
        if poll is not None:
            request = self._protocol.fitted(request, poll)
        try:
            number = self._protocol.send(request)
        except ConnectionFailed as error:
            self._fail(error)
            raise
        answer: asyncio.Future[Answer] = self._loop.create_future()
        self._waiting[number] = answer
        if type(request) is KeepAlive:
            # This turn of the event loop may last longer than a renewal waits.
            self._write()
        else:
            self._flush_soon()
        self._detector.on_request()
        if poll is not None and self._detector.add_poll(poll):
            self._probe()
        self._timeouts.add(answer, deadline)
        try:
            if poll is not None:
                poll.begin(partial(_stop_soon, self._loop, answer))
            return cast("T | Failed", await answer)
        except TimeoutError as error:
            failure = self._detector.failure(deadline)
            # The answer may have arrived since the timeout.
            if self._protocol.is_open(number):
                self.liveness.on_given_up(request, deadline)
            if not self.check() and self._detector.is_dead(request.wait_s() or 0.0):
                # The node may be gone, so the other calls should look for another one too.
                self._fail_calls(failure)
            raise failure.copy() from error
        except asyncio.CancelledError:
            if self._protocol.is_open(number):
                self.liveness.on_given_up(request, deadline)
            raise
        finally:
            self._timeouts.discard(answer)
            # The traceback of its exception has this frame, which would close a reference cycle.
            del answer
            if poll is not None:
                poll.end()
                self._detector.polls.discard(poll)
            self._waiting.pop(number, None)
            self._protocol.forget(number)
            if self._is_retired and not self._waiting:
                self.close()

    def check(self) -> bool:
        """Return whether the connection may take a request. If it has just become suspect, ping the node."""
        liveness = self.liveness
        if self.has_ended:
            return False
        # A busy event loop may not have read the answer yet.
        if liveness.due_at is None or not liveness.is_suspect or is_readable(self._socket):
            return True
        if liveness.pinged_at is None:
            self._report_suspect(liveness.due_at)
            self.ping()
        return False

    def ping(self) -> None:
        """See `Liveness.ping`. A failure closes the connection."""
        try:
            self.liveness.ping()
        except ConnectionFailed as error:
            self._fail(error)
        else:
            self._write()

    def _report_suspect(self, since: float) -> None:
        if self.owner is not None:
            self.owner.on_suspect(self, since)

    def retire(self) -> None:
        """Close the connection as soon as no call waits for an answer on it."""
        self._is_retired = True
        if not self._waiting:
            self.close()

    def _on_late(self, late: Mapping[asyncio.Future[Any], Deadline]) -> None:
        """Give late calls the outcome that has arrived for them, or more time if the node has shown signs of life."""
        for answer in late:
            if (outcome := self._outcomes.get(answer)) is not None:
                _wake(answer, outcome)
        for number, answer in self._waiting.items():
            if answer in late:
                self._detector.extend(number, late[answer])

    async def attach(self) -> None:
        """Hand the socket to the event loop."""
        try:
            await self._loop.create_connection(lambda: self, sock=self._socket)
        except BaseException:
            # The loop has closed the transport. uvloop's then raises on a write, although `is_closing()` is false.
            self._transport = None
            raise

    def close(self) -> None:
        """Close the connection. Calls under way fail."""
        self._fail(self._protocol.failure("the connection was closed"))

    def close_after_fork(self) -> None:
        """Close this process's copy of its parent's connection, without sending anything."""
        # The parent shares the loop's epoll. If the loop closed the socket here, the parent would stop listening to it.
        with open(os.devnull, "rb") as nothing:
            os.dup2(nothing.fileno(), self._socket.fileno(), inheritable=False)

    # Called by asyncio.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        if self.has_ended:
            self._transport.abort()
            return
        self._flush()

    def data_received(self, data: bytes) -> None:
        try:
            answers = self._protocol.receive_data(data)
        except ConnectionFailed as error:
            self._fail(error)
            return
        if self.liveness.pinged_at is not None and self.owner is not None:
            self.owner.on_recovered(self)
        self.liveness.on_received()
        self._detector.on_received(answers)
        if not self.welcomed.done():
            # The TLS handshake may have more to send, even without a request.
            self._flush()
            if self.is_welcomed:
                self.welcomed.set_result(None)
        elif self._protocol.has_requests:
            # The answer showed that the node knows the requests that were held back.
            self._write()
        woken_max = self._woken_max()
        for position, answer in enumerate(answers):
            waiting = self._waiting.get(answer.id)
            if waiting is None or waiting.done():
                continue
            if position < woken_max:
                waiting.set_result(answer)
            else:
                self._wake_later(answer.id, answer)

    def pause_writing(self) -> None:
        self._is_paused = True

    def resume_writing(self) -> None:
        self._is_paused = False
        self._detector.on_progress()
        self._write()

    def connection_lost(self, exc: Exception | None) -> None:
        reason = os_reason(exc)[0] if isinstance(exc, OSError) else "the node closed the connection"
        self._report_suspect(time.monotonic())
        self._fail(self._protocol.failure(reason))

    # Waking many callers.

    def _woken_max(self) -> int:
        return POLLS_WOKEN_MAX if self._detector.polls else WOKEN_MAX

    def _wake_later(self, number: int, outcome: Answer | ConnectionFailed) -> None:
        if not self._outcomes:
            self._loop.call_soon(self._wake_more)
        self._outcomes[self._waiting.pop(number)] = outcome

    def _wake_more(self) -> None:
        for _ in range(min(self._woken_max(), len(self._outcomes))):
            _wake(*self._outcomes.popitem(last=False))
        if self._outcomes:
            self._loop.call_soon(self._wake_more)
        elif self.has_ended:
            self._timeouts.close()

    # While requests wait at the node.

    def _probe(self) -> None:
        """Check that the node is alive, for as long as requests wait there."""
        if self._next_probe is not None:
            self._next_probe.cancel()
            self._next_probe = None
        if not self._detector.polls:
            return
        try:
            self._detector.probe()
        except ConnectionFailed as error:
            if self.owner is not None:
                self.owner.on_failed_poll(self)
            self._report_suspect(time.monotonic())
            self._fail(error)
            return
        self._flush()
        self._next_probe = self._loop.call_later(self._detector.probe_in_s, self._probe)

    # Writing and closing.

    def _flush_soon(self) -> None:
        """Write at the end of this turn of the event loop, together with all other requests of the turn.

        A turn with thousands of calls takes long, so their first requests are written earlier.
        """
        self._unsent += 1
        if self._unsent == 1:
            self._loop.call_soon(self._flush)
        elif self._unsent % UNSENT_MAX == 0:
            self._write()

    def _flush(self) -> None:
        self._unsent = 0
        self._write()

    def _write(self) -> None:
        transport = self._transport
        if transport is None or self._is_paused:
            return
        data = self._pending or self._protocol.data_to_send()
        if len(data) <= PIECE_BYTES and not self._pending:
            if data:
                transport.write(data)
            return
        self._pending = memoryview(data)
        while self._pending and not self._is_paused and not transport.is_closing():
            piece, self._pending = self._pending[:PIECE_BYTES], self._pending[PIECE_BYTES:]
            transport.write(piece)
        if not self._pending:
            # Drop the view, which keeps the data in memory, and go on with the requests that waited behind it.
            self._pending = b""
            self._write()

    def _fail(self, error: ConnectionFailed) -> None:
        """End the connection, and every wait on it. Only the first call does anything."""
        if self.has_ended:
            return
        self.has_ended = True
        if self.owner is not None:
            self.owner.on_closed(self)
            self.owner = None
        if self._next_probe is not None:
            self._next_probe.cancel()
        if self._transport is not None:
            if not self._pending and (farewell := self._protocol.end()):
                self._transport.write(farewell)
            self._transport.abort()
            self._transport = None
        if not self.welcomed.done():
            self.welcomed.set_result(error.copy())
        self._fail_calls(error)
        if not self._outcomes:
            self._timeouts.close()

    def _fail_calls(self, error: ConnectionFailed) -> None:
        for number in list(self._waiting)[self._woken_max() :]:
            self._wake_later(number, error)
        for waiting in self._waiting.values():
            _wake(waiting, error)


def _wake(waiting: asyncio.Future[Answer], outcome: Answer | ConnectionFailed) -> None:
    if waiting.done():
        return
    if isinstance(outcome, ConnectionFailed):
        waiting.set_exception(outcome.copy())
    else:
        waiting.set_result(outcome)


def _stop_soon(loop: asyncio.AbstractEventLoop, answer: asyncio.Future[Answer]) -> None:
    """Stop waiting for an answer, from any thread. If the event loop was closed, nothing waits."""
    with contextlib.suppress(RuntimeError):
        loop.call_soon_threadsafe(_stop, answer)


def _stop(answer: asyncio.Future[Answer]) -> None:
    if not answer.done():
        answer.set_exception(ClientClosed())
