"""A connection to one node over a non-blocking socket, and the connection pool."""

from __future__ import annotations

import contextlib
import errno
import select
import socket
import time
from collections.abc import Iterator
from typing import Any, Final, TypeVar, cast

from raftnode.client.connections.dialer import WELCOME_S, Dialer
from raftnode.client.connections.failure_detector import FailureDetector
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.long_poll import LongPoll
from raftnode.client.connections.member_address import is_expected
from raftnode.client.connections.protocol import ClientProtocol
from raftnode.client.connections.sockets import RECEIVE_BYTES, host_and_port, os_reason, send_promptly
from raftnode.client.deadline import Deadline
from raftnode.client.errors import ConnectionFailed
from raftnode.wire.client import Answer, Failed, Request

POLL_MS_MAX: Final = 2**31 - 1
"""The longest time that the system waits at once, 24 days."""

T = TypeVar("T")


class Connection:
    """A connection to one node. The owner calls `start()`, then `advance()` whenever the socket is ready.

    `call()` does both for one request. Close the connection after a ConnectionFailed. It can be reused while
    `is_idle()`.
    """

    def __init__(self, address: str, guard: ClusterGuard) -> None:
        # After its Welcome, the connection may serve requests that are not for one member.
        self.address = str(address)
        self.socket: socket.socket | None = None
        self._protocol = ClientProtocol(guard, address)
        self._detector = FailureDetector(self._protocol)
        self._pending: bytes | memoryview = b""
        """The bytes that the socket has not taken yet."""
        self._dialer: Dialer | None = None
        """None after the node's Welcome, or when no other address is left."""
        self._welcome_deadline = Deadline(0)
        """When to try the name's next address, if it has one."""

    @property
    def is_welcomed(self) -> bool:
        """Whether the node has sent its Welcome."""
        return self._protocol.welcome is not None

    @property
    def node_id(self) -> int | None:
        """The id in the node's Welcome, or None before it."""
        welcome = self._protocol.welcome
        return None if welcome is None else welcome.node_id

    def serves(self, address: str) -> bool:
        """Return whether the Welcome came from the node that `address` expects. A plain address accepts any node."""
        welcome = self._protocol.welcome
        return welcome is not None and is_expected(address, welcome.node_id)

    @property
    def in_flight(self) -> int:
        """How many requests have no answer yet."""
        return self._protocol.in_flight

    def fileno(self) -> int:
        """Return the descriptor to wait for. Each call of `advance()` may change it."""
        waits_for = self.socket or self._dialer
        assert waits_for is not None, "a connection is started before it is driven"
        return waits_for.fileno()

    @property
    def wants_to_write(self) -> bool:
        """Whether to call `advance()` also when the descriptor becomes writable."""
        if self.socket is None and self._dialer is not None:
            return self._dialer.wants_to_write
        return bool(self._pending)

    @property
    def wait_s(self) -> float | None:
        """After how many seconds to call `advance()` even if the descriptor is not ready; None: never."""
        if self._dialer is None:
            return None
        return self._dialer.wait_s if self.socket is None else self._welcome_deadline.remaining()

    def start(self) -> None:
        """Begin to connect. Raises ConnectionFailed."""
        host, port = host_and_port(self.address)
        try:
            self._dialer = Dialer(host, port)
        except OSError as error:
            raise self._failure(error) from error
        self._dial()

    def _dial(self) -> None:
        assert self._dialer is not None, "it is called while there is no connection yet"
        try:
            self.socket = self._dialer.advance()
        except OSError as error:
            raise self._failure(error) from error
        if self.socket is not None:
            send_promptly(self.socket)
            self._welcome_deadline = Deadline(WELCOME_S)
            if not self._dialer.has_more:
                self._end_dialing()

    def _end_dialing(self) -> None:
        if self._dialer is not None:
            self._dialer.close()
            self._dialer = None

    def _failure(self, error: OSError) -> ConnectionFailed:
        reason, refused = os_reason(error)
        return self._protocol.failure(reason, refused=refused, unreached=self.socket is None and not refused)

    def silence(self, deadline: Deadline) -> ConnectionFailed:
        """Return the error for a node that sent nothing before the deadline."""
        if self.socket is None:
            missing = "answer" if self._dialer is None else self._dialer.missing
            return self._protocol.failure(deadline.silence(missing), unreached=True)
        if not self.is_welcomed:
            return self._protocol.failure(deadline.silence_after_connect())
        return self._detector.failure(deadline)

    def open(self, deadline: Deadline, pipe: int | None = None) -> None:
        """Connect, and wait for the node's Welcome. Raises as `call` does."""
        try:
            self.start()
            while not self.is_welcomed:
                self.receive(0, deadline, pipe)
        except BaseException:
            self.close()
            raise

    def send(self, request: Request[Any]) -> int:
        """Queue a request and return its id; `advance()` sends it. Raises as `ClientProtocol.send` does."""
        self._detector.on_request()
        return self._protocol.send(request)

    def advance(self) -> list[Answer]:
        """Write and read what is possible now, and return the answers that arrived. Raises ConnectionFailed."""
        if self.socket is None:
            self._dial()
        if self.socket is None:
            return []
        try:
            answers = self._exchange(self.socket)
        except ConnectionFailed as failure:
            if self._dialer is None or self.is_welcomed or failure.is_final:
                raise
            self._dial_next()
            return []
        if self.is_welcomed:
            self._end_dialing()
        elif self._dialer is not None and self._welcome_deadline.passed:
            self._dial_next()
        return answers

    def _dial_next(self) -> None:
        """Go on to the name's next address, because no node answers at this one. Raises ConnectionFailed."""
        assert self.socket is not None, "an address was reached"
        self.socket.close()
        self.socket = None
        self._pending = b""
        self._protocol.restart()
        self._dial()

    def _exchange(self, sock: socket.socket) -> list[Answer]:
        try:
            self._flush(sock)
            data = sock.recv(RECEIVE_BYTES)
        except (BlockingIOError, InterruptedError):
            return []
        except OSError as error:
            raise self._failure(error) from error
        answers = self._protocol.receive_data(data)
        self._detector.on_received(answers)
        self.flush()
        return answers

    def flush(self) -> None:
        """Write what the socket takes now. Raises ConnectionFailed."""
        if self.socket is None:
            return
        try:
            self._flush(self.socket)
        except OSError as error:
            raise self._failure(error) from error

    def _flush(self, sock: socket.socket) -> None:
        while data := self._pending or self._protocol.data_to_send():
            try:
                count = sock.send(data)
            except (BlockingIOError, InterruptedError):
                self._pending = data
                return
            if self._pending:
                self._detector.on_progress()
            self._pending = memoryview(data)[count:] if count < len(data) else b""

    def call(
        self, request: Request[T], deadline: Deadline, pipe: int | None = None, poll: LongPoll | None = None
    ) -> T | Failed:
        """Send a request and return its answer. Connects first if necessary.

        During a long `poll`, the node must show signs of life. A wait ends with BrokenPipeError once the reader of
        `pipe` has closed it. Any exception closes the connection. Raises ConnectionFailed, Refused.
        """
        try:
            number = self.send(request)
            if self.socket is None and self._dialer is None:
                self.start()
            else:
                self.flush()
        except BaseException:
            self.close()
            raise
        return cast("T | Failed", self.wait_for(number, deadline, pipe, poll))

    def wait_for(
        self, number: int, deadline: Deadline, pipe: int | None = None, poll: LongPoll | None = None
    ) -> Answer:
        """Return the answer to the request with this id; others are dropped. Raises as `call` does."""
        if poll is not None:
            self._detector.add_poll(poll)
        try:
            while True:
                for answer in self.receive(number, deadline, pipe):
                    if answer.id == number:
                        return answer
        except BaseException:
            self.close()
            raise
        finally:
            self._detector.polls.clear()

    def receive(self, number: int, deadline: Deadline, pipe: int | None = None) -> list[Answer]:
        """Wait until `advance()` has work, and return its result. `deadline` is that of the request with this id.

        Raises ConnectionFailed, also at the deadline, and BrokenPipeError.
        """
        detector = self._detector
        wait_s = deadline.remaining() if self.wait_s is None else min(self.wait_s, deadline.remaining())
        if detector.polls:
            detector.probe()
            self.flush()
            wait_s = min(wait_s, detector.probe_in_s)
        poll = select.poll()
        poll.register(self, select.POLLIN | (select.POLLOUT if self.wants_to_write else 0))
        if pipe is not None:
            poll.register(pipe, 0)
        ready = poll.poll(min(wait_s * 1000, POLL_MS_MAX))
        if any(found == pipe for found, _ in ready):
            raise BrokenPipeError(errno.EPIPE, "the output pipe was closed")
        if not ready and deadline.passed and not detector.extend(number, deadline):
            raise self.silence(deadline)
        return self.advance()

    def is_idle(self) -> bool:
        """Return whether the connection can be used for another request: it is open, and no request is unanswered."""
        if self.socket is None or self.in_flight or not self.is_welcomed:
            return False
        poll = select.poll()
        poll.register(self.socket, select.POLLIN)
        # Unrequested input means that the connection was closed, or that the node breaks the protocol.
        return not poll.poll(0)

    def interrupt(self) -> None:
        """End the connection from another thread or a signal handler, so that a wait for an answer fails at once."""
        if (sock := self.socket) is not None:
            # It may have been closed in the meantime.
            with contextlib.suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)

    def close_after_fork(self) -> None:
        """Close this process's copy of its parent's connection, without sending anything."""
        if self.socket is not None:
            self.socket.close()
            self.socket = None

    def close(self) -> None:
        """Close the socket. A second call does nothing."""
        self._end_dialing()
        if self.socket is not None:
            if not self._pending and (farewell := self._protocol.end()):
                # If the node is gone or does not read, the goodbye does not matter.
                with contextlib.suppress(OSError):
                    self.socket.send(farewell)
            self.socket.close()
            self.socket = None


UNCHECKED_REUSE_S: Final = 0.01
"""For this time after an answer, a connection is reused without a check that it is still open."""


class ConnectionPool:
    """The connection pool of one process. Threads may share it: each takes out the connection that it uses."""

    def __init__(self) -> None:
        # Each step is one call of a list or a dictionary, which no other thread can interrupt.
        self._idle: dict[str, list[tuple[Connection, float]]] = {}
        self.is_closed = False

    def take(self, address: str) -> Connection | None:
        """Return a usable connection to a node, if there is one. The caller owns it."""
        idle = self._idle.get(address)
        while idle:
            try:
                connection, kept_at = idle.pop()
            except IndexError:
                # Another thread took the last one.
                return None
            if (time.monotonic() - kept_at < UNCHECKED_REUSE_S or connection.is_idle()) and connection.serves(address):
                return connection
            connection.close()
        return None

    def keep(self, connection: Connection) -> None:
        """Take a connection back after its request was answered."""
        idle = self._idle.get(connection.address)
        if idle is None:
            idle = self._idle.setdefault(connection.address, [])
        idle.append((connection, time.monotonic()))
        if self.is_closed:
            self.close()

    def retire(self, address: str, node_id: int | None) -> None:
        """Close the idle connections to an address. With `node_id`, keep those that lead to other nodes."""
        idle = self._idle.get(address, [])
        for entry in idle.copy():
            connection, _ = entry
            if node_id in (None, connection.node_id):
                try:
                    idle.remove(entry)
                except ValueError:
                    # Another thread took it.
                    continue
                connection.close()

    def close(self) -> None:
        """Close all connections. A connection that is returned later is closed as well."""
        self.is_closed = True
        for connection in self._remove_all():
            connection.close()

    def close_after_fork(self) -> None:
        """Close this process's copies of its parent's connections."""
        for connection in self._remove_all():
            connection.close_after_fork()

    def _remove_all(self) -> Iterator[Connection]:
        for idle in list(self._idle.values()):
            while idle:
                try:
                    yield idle.pop()[0]
                except IndexError:
                    # Another thread took the last one.
                    break
