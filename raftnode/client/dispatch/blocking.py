"""The blocking network: a call returns when all of its work is done."""

import errno
import os
import select
import time
from collections.abc import Callable, Coroutine
from threading import TIMEOUT_MAX, Lock, get_ident
from typing import Any, Final

from raftnode.client.connections.connection import POLL_MS_MAX, Connection
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.long_poll import LongPoll
from raftnode.client.connections.pool import ConnectionPool
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch import fanout
from raftnode.client.dispatch.fanout import Answers, Round
from raftnode.client.dispatch.network import Scope
from raftnode.client.errors import ClientClosed, ConnectionFailed
from raftnode.client.forks import forks
from raftnode.wire.client import Failed, Request

CALLS_MAX: Final = 100
"""How many calls of one client can be under way at a time. Each needs a connection, and so a descriptor."""


def run[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Return the result of a coroutine over a `BlockingNetwork`, which never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        result: T = stop.value
        return result
    raise RuntimeError("a coroutine over a blocking network waits for an event loop")


class BlockingNetwork:
    """Blocking connections, which are reused. Threads can share a network: each call has its own connection.

    If `pipe` is set, every wait ends with BrokenPipeError once the reader of the pipe has closed it.
    """

    def __init__(self, guard: ClusterGuard) -> None:
        self.guard = guard
        self.pipe: int | None = None
        self._scope = _ProcessScope()
        self._is_closed = False

    async def call[T](
        self, address: str, request: Request[T], deadline: Deadline, dial_s: float, poll: LongPoll | None = None
    ) -> T | Failed:
        """Send a request to one node. Connecting may take `dial_s` seconds. Raises ConnectionFailed, ClientClosed."""
        scope = self.scope()
        connection = scope.pool.take(address) or self._connect(scope.pool, address, deadline.capped(dial_s))
        scope.busy.add(connection)
        try:
            # A thread that closes the network either finds this connection in `busy`, or this line notices it.
            if self._is_closed:
                raise ClientClosed
            if poll is not None:
                poll.begin(connection.interrupt)
            answer = connection.ask(request, deadline, self.pipe, poll, scope.pool.advance_handshakes)
            if poll is not None and poll.is_stopped:
                # `stop()` may be about to interrupt the connection, so no other call may use it.
                raise ClientClosed
        except ConnectionFailed:
            scope.busy.discard(connection)
            self._on_failure(scope.pool, connection, poll)
            raise
        except BaseException:
            connection.close()
            scope.busy.discard(connection)
            raise
        finally:
            if poll is not None:
                poll.end()
        scope.busy.discard(connection)
        scope.pool.keep(connection)
        return answer

    def _connect(self, pool: ConnectionPool, address: str, deadline: Deadline) -> Connection:
        """Return a connection that has its Welcome. At the deadline, the pool keeps the handshake for the next try."""
        connection = pool.take_or_dial(address, self.guard)
        try:
            connection.wait_for_welcome(deadline, self.pipe)
        except ConnectionFailed:
            self._on_failure(pool, connection, None)
            raise
        except BaseException:
            connection.close()
            raise
        return connection

    def _on_failure(self, pool: ConnectionPool, connection: Connection, poll: LongPoll | None) -> None:
        if poll is not None:
            # From here on, `stop()` cannot interrupt a connection that serves another call.
            poll.end()
        if poll is not None and poll.is_stopped:
            connection.close()
        elif connection.has_timed_out:
            pool.keep_unanswered(connection)
        else:
            pool.discard(connection, self.guard)

    async def ask_all[T](
        self, round_: Round[T], request: Request[T] | Callable[[str], Request[T]], *, any_cluster: bool = False
    ) -> Answers[T]:
        """Ask the nodes of a round. The request may depend on the address. `any_cluster`: accept any cluster."""
        scope = self.scope()
        if any_cluster:
            guard = self.guard.for_any_cluster()
            answers = fanout.run_round(round_, request, guard=guard, pool=scope.foreign_pool, pipe=self.pipe)
            for address in [*answers.answers, *answers.failed]:
                scope.foreign_pool.retire(address, None)
        else:
            answers = fanout.run_round(round_, request, guard=self.guard, pool=scope.pool, pipe=self.pipe)
        if self._is_closed:
            raise ClientClosed
        return answers

    def retire(self, address: str, node_id: int | None = None) -> None:
        """See `ClientNetwork`."""
        self.scope().pool.retire(address, node_id)

    async def sleep(self, seconds: float) -> None:
        """Sleep for some seconds."""
        pause(seconds, self.pipe)

    def scope(self) -> _ProcessScope:
        """Return the state that the calls of this process share. Raises ClientClosed."""
        if self._is_closed:
            raise ClientClosed
        scope = self._scope
        if scope.process_id != os.getpid() or scope.forks != forks():
            # Threads that come here at the same time get the same new scope.
            scope = self._scope = scope.successor()
        return scope

    def open(self) -> None:
        """Allow calls again after `close()`."""
        if self._is_closed:
            self._scope = _ProcessScope()
            self._is_closed = False

    def close(self) -> None:
        """Close every connection. The calls of other threads fail, and so do all later ones."""
        self._is_closed = True
        scope = self._scope
        if scope.process_id != os.getpid():
            scope.close_after_fork()
            return
        for connection in list(scope.busy):
            connection.interrupt()
        scope.pool.close()
        scope.foreign_pool.close()


class _ProcessScope(Scope):
    """The connections of one process."""

    def __init__(self) -> None:
        super().__init__(CALLS_MAX, ThreadEvent)
        self.pool = ConnectionPool()
        self.foreign_pool = ConnectionPool()
        """The connections that admit any cluster. No ordinary request may use them."""
        self.busy: set[Connection] = set()
        """The connections with a call under way."""
        # uWSGI, for example, forks without telling Python, so `forks()` does not count it.
        self.process_id = os.getpid()
        self._successors: dict[tuple[int, int], _ProcessScope] = {}

    def successor(self) -> _ProcessScope:
        """Return the scope for this process, which was forked from the process of this scope."""
        new = _ProcessScope()
        found = self._successors.setdefault((new.process_id, new.forks), new)
        if found is new:
            self.close_after_fork()
        return found

    def close_after_fork(self) -> None:
        """Close this process's copies of its parent's connections, including those that its threads were using."""
        self.pool.close_after_fork()
        self.foreign_pool.close_after_fork()
        while self.busy:
            self.busy.pop().close_after_fork()


class ThreadEvent:
    """A `WakeEvent` for a thread."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._lock.acquire()

    async def wait(self, deadline: Deadline) -> None:
        """Return when the event was released, or at the deadline."""
        self._lock.acquire(timeout=min(deadline.remaining(), TIMEOUT_MAX))

    def release(self) -> None:
        """Wake the thread. A second call does nothing."""
        if self._lock.locked():
            self._lock.release()

    @staticmethod
    def caller() -> object:
        """Return the thread's id. A thread has two calls under way only if a signal handler interrupted the first."""
        return get_ident()


def pause(seconds: float, pipe: int | None) -> None:
    """Let time pass. Raises BrokenPipeError once the reader of `pipe` has closed it."""
    if pipe is None:
        time.sleep(seconds)
        return
    poll = select.poll()
    poll.register(pipe, 0)
    if poll.poll(min(seconds * 1000, POLL_MS_MAX)):
        raise BrokenPipeError(errno.EPIPE, "the output pipe was closed")
