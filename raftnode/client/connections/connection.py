"""A connection to one node over a non-blocking socket."""

import contextlib
import errno
import math
import select
import socket
import time
from collections.abc import Callable
from typing import Any, Final, cast

from raftnode.client.connections.dialer import DIAL_S, WELCOME_S, Dialer
from raftnode.client.connections.failure_detector import FailureDetector
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.liveness import Liveness, may_be_balancer
from raftnode.client.connections.long_poll import LongPoll
from raftnode.client.connections.member_address import MemberAddress, is_expected
from raftnode.client.connections.protocol import ClientProtocol
from raftnode.client.connections.sockets import RECEIVE_BYTES, host_and_port, is_readable, os_reason, send_promptly
from raftnode.client.deadline import Deadline
from raftnode.client.errors import ConnectionFailed
from raftnode.wire.client import Answer, Failed, Request

POLL_MS_MAX: Final = 2**31 - 1
"""The longest time that the system waits at once, 24 days."""


class Connection:
    """A connection to one node. The owner calls `start()`, then `advance()` whenever the socket is ready.

    `call()` does both for one request. Close the connection after a ConnectionFailed, unless it only
    `has_timed_out`.
    """

    def __init__(self, address: str, guard: ClusterGuard) -> None:
        # After its Welcome, the connection may serve requests that are not for one member.
        self.address = str(address)
        self.socket: socket.socket | None = None
        self._protocol = ClientProtocol(guard, address)
        self._detector = FailureDetector(self._protocol)
        self._guard = guard
        self.liveness = Liveness(self._protocol)
        self.used_at = -math.inf
        """When the pool last took it back with an answer."""
        self.has_timed_out = False
        """Whether the last wait ended at its deadline, which leaves the connection intact."""
        self.has_failed_poll = False
        """Whether the failure detector has found the node silent or stale during a long poll."""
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
            self.wait_for_welcome(deadline, pipe)
        except BaseException:
            self.close()
            raise

    def wait_for_welcome(self, deadline: Deadline, pipe: int | None = None) -> None:
        """Continue the handshake to its end. Raises as `receive` does."""
        while not self.is_welcomed:
            self.receive(0, deadline, pipe)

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
        if self._dialer is None:
            return answers
        if self.is_welcomed:
            self._end_dialing()
        elif self._welcome_deadline.passed:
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
        protocol = self._protocol
        # The TLS handshake may have more to send, even without a request.
        is_opening = protocol.welcome is None
        try:
            if is_opening or self._pending or protocol.has_requests:
                self._flush(sock)
            data = sock.recv(RECEIVE_BYTES)
        except BlockingIOError, InterruptedError:
            return []
        except OSError as error:
            raise self._failure(error) from error
        answers = protocol.receive_data(data)
        self.liveness.on_received()
        self._detector.on_received(answers)
        if is_opening or protocol.has_requests:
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
            except BlockingIOError, InterruptedError:
                self._pending = data
                return
            if self._pending:
                self._detector.on_progress()
            self._pending = memoryview(data)[count:] if count < len(data) else b""

    def call[T](self, request: Request[T], deadline: Deadline) -> T | Failed:
        """Connect if necessary, and `ask()`. Any exception closes the connection."""
        try:
            if self.socket is None and self._dialer is None:
                self.start()
            return self.ask(request, deadline)
        except BaseException:
            self.close()
            raise

    def ask[T](
        self,
        request: Request[T],
        deadline: Deadline,
        pipe: int | None = None,
        poll: LongPoll | None = None,
        on_wake: Callable[[], None] | None = None,
    ) -> T | Failed:
        """Send a request and return its answer.

        During a long `poll`, the node must show signs of life. A wait ends with BrokenPipeError once the reader of
        `pipe` has closed it. `on_wake` is called after each wait. Raises ConnectionFailed, Refused.
        """
        self.has_timed_out = False
        if poll is not None:
            request = self._protocol.fitted(request, poll)
        number = self.send(request)
        self.flush()
        if poll is not None:
            self._detector.add_poll(poll)
        try:
            return cast("T | Failed", self.wait_for(number, deadline, pipe, on_wake))
        except ConnectionFailed:
            self.give_up(number, request, deadline)
            raise
        finally:
            self._detector.polls.clear()

    def wait_for(
        self, number: int, deadline: Deadline, pipe: int | None = None, on_wake: Callable[[], None] | None = None
    ) -> Answer:
        """Return the answer to the request with this id; others are dropped. Raises as `receive` does."""
        while True:
            answers = self.receive(number, deadline, pipe)
            if on_wake is not None:
                on_wake()
            for answer in answers:
                if answer.id == number:
                    return answer

    def give_up(self, number: int, request: Request[Any], deadline: Deadline) -> None:
        """Drop the answer to the request with this id when it comes."""
        self._protocol.forget(number)
        self.liveness.on_given_up(request, deadline)

    def receive(self, number: int, deadline: Deadline, pipe: int | None = None) -> list[Answer]:
        """Wait until `advance()` has work, and return its result. `deadline` is that of the request with this id.

        Raises ConnectionFailed, also at the deadline, and BrokenPipeError.
        """
        detector, self.has_timed_out = self._detector, False
        wait_s = deadline.remaining() if self.wait_s is None else min(self.wait_s, deadline.remaining())
        if detector.polls:
            try:
                detector.probe()
            except ConnectionFailed:
                self.has_failed_poll = True
                raise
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
            self.has_timed_out = True
            raise self.silence(deadline)
        return self.advance()

    # Between calls.

    def is_idle(self) -> bool:
        """Return whether the connection is open, and no request is unanswered."""
        return self.is_welcomed and not self.in_flight and self.catch_up()

    @property
    def can_be_kept(self) -> bool:
        """Whether it is open, and no lookup or large transfer is under way, which would delay the next request."""
        if self.socket is None:
            return self._dialer is not None and self._dialer.wants_to_write
        return not self._pending and not self._protocol.is_transferring

    def catch_up(self) -> bool:
        """Handle what has arrived while no caller waited. Return whether the connection is still worth keeping."""
        try:
            if self.socket is None and self._dialer is not None:
                self.advance()
            while self.socket is not None and self.can_be_kept and is_readable(self.socket):
                self.advance()
        except ConnectionFailed:
            # The reason may be outdated. A new connection shows the present one.
            return False
        if self.socket is None and time.monotonic() - self.liveness.opened_at >= DIAL_S:
            # The system repeats an unanswered SYN ever more rarely.
            return False
        return self.can_be_kept and not self.liveness.has_expired

    def is_worth_continuing(self, address: str) -> bool:
        """Return whether a caller that needs `address` should wait for this handshake instead of a new one."""
        if _expected_id(address) != _expected_id(self._protocol.address):
            return False
        # A balancer may have chosen a frozen node.
        is_moving = time.monotonic() - self.liveness.heard_at < DIAL_S
        return is_moving or not may_be_balancer(address, self._guard)

    def ping(self) -> None:
        """See `Liveness.ping`. A failure closes the connection."""
        try:
            self.liveness.ping()
            self.flush()
        except ConnectionFailed:
            self.close()

    # Closing.

    def interrupt(self) -> None:
        """End the connection from another thread or a signal handler, so that a wait for an answer fails at once."""
        if (sock := self.socket) is not None:
            # It may have been closed in the meantime.
            with contextlib.suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)

    def close_after_fork(self) -> None:
        """Close this process's copy of its parent's connection, without sending anything."""
        self._end_dialing()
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


def _expected_id(address: str) -> int | None:
    return address.node_id if isinstance(address, MemberAddress) else None
