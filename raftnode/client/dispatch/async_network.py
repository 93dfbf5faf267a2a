"""The asyncio network: connections that all calls in one event loop share.

Requests on one connection wait behind each other, and a node stops reading from a connection that has too many open
requests. So the connections to a node are divided into lanes:

    MAIN            ordinary calls, and a search that waits for a leader, which saves a handshake in an outage
    URGENT          renewals and requests for the status, if the main lane would delay them
    FIRST_WAITING   requests that wait at the node; each POLLS_MAX of them get one more lane
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncGenerator, Awaitable, Callable
from itertools import count
from typing import Final, TypeAlias, TypeVar

from raftnode.client.connections.async_connection import AsyncConnection, connect
from raftnode.client.connections.dialer import DIAL_S
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.long_poll import LongPoll
from raftnode.client.connections.member_address import MemberAddress, is_expected
from raftnode.client.deadline import TIMEOUT_S, Deadline
from raftnode.client.dispatch.fanout import Answers, Round
from raftnode.client.dispatch.network import Scope
from raftnode.client.errors import ClientClosed, ClientError, ConnectionFailed
from raftnode.client.forks import forks
from raftnode.wire.client import Failed, GetStatus, Request

CALLS_MAX: Final = 1000
"""How many calls of one client can be under way at a time: enough to keep a cluster busy, and still answered soon."""

POLLS_MAX: Final = 1000
"""How many waiting requests share a connection. By default, a node reads no more after 4,096 open requests."""

MAIN: Final = 0
URGENT: Final = 1
FIRST_WAITING: Final = 2

Lane: TypeAlias = tuple[str, int]
"""A node's address, and the number of a connection to it."""

T = TypeVar("T")


class AsyncioNetwork:
    """Connections in asyncio event loops. In each loop, the calls to a node share a few connections."""

    def __init__(self, guard: ClusterGuard) -> None:
        self.guard = guard
        self._scopes: dict[int, LoopScope] = {}
        """By the id of their event loop."""
        self._is_closed = False

    def call(
        self, address: str, request: Request[T], deadline: Deadline, dial_s: float, poll: LongPoll | None = None
    ) -> Awaitable[T | Failed]:
        """Send a request to one node. Connecting may take `dial_s` seconds. Raises ConnectionFailed, ClientClosed."""
        scope = self.scope()
        if poll is not None or (request.wait_s() != 0.0 and type(request) is not GetStatus):
            return self._wait_at(scope, address, request, deadline, dial_s, poll)
        main = scope.usable((address, MAIN))
        if main is not None and not main.delays(request):
            return main.call(request, deadline)
        return self._call(scope, (address, MAIN if main is None else URGENT), request, deadline, dial_s)

    def _call(
        self,
        scope: LoopScope,
        lane: Lane,
        request: Request[T],
        deadline: Deadline,
        dial_s: float,
        poll: LongPoll | None = None,
    ) -> Awaitable[T | Failed]:
        if (connection := scope.usable(lane)) is not None:
            return connection.call(request, deadline, poll)

        async def connect_and_call() -> T | Failed:
            connection = await scope.connect(lane, self.guard, deadline.capped(dial_s))
            return await connection.call(request, deadline, poll)

        return connect_and_call()

    async def _wait_at(
        self,
        scope: LoopScope,
        address: str,
        request: Request[T],
        deadline: Deadline,
        dial_s: float,
        poll: LongPoll | None,
    ) -> T | Failed:
        lane = scope.waiting_lane(address)
        scope.waiting[lane] += 1
        try:
            return await self._call(scope, lane, request, deadline, dial_s, poll)
        finally:
            scope.waiting[lane] -= 1

    async def ask_all(
        self, round_: Round[T], request: Request[T] | Callable[[str], Request[T]], *, any_cluster: bool = False
    ) -> Answers[T]:
        """Ask the nodes of a round. The request may depend on the address. `any_cluster`: accept any cluster."""
        deadline = round_.deadline
        scope = self.scope()
        tasks: dict[asyncio.Task[T | Failed], str] = {}

        async def ask(address: str) -> T | Failed:
            wanted = request(address) if callable(request) else request
            if not any_cluster:
                return await self.call(address, wanted, deadline, deadline.remaining())
            connection = await connect(address, self.guard.for_any_cluster(), deadline)
            try:
                return await connection.call(wanted, deadline)
            finally:
                connection.close()

        try:
            while not round_.is_over:
                for address in round_.due():
                    tasks[asyncio.create_task(ask(address))] = address
                if not tasks:
                    await asyncio.sleep(round_.wait_s)
                    continue
                done, _ = await asyncio.wait(tasks, timeout=round_.wait_s, return_when=asyncio.FIRST_COMPLETED)
                for task in done:
                    address = tasks.pop(task)
                    try:
                        # Also raises ClientClosed.
                        round_.on_answer(address, task.result())
                    except ConnectionFailed as error:
                        round_.on_failure(error)
                round_.welcomed.update(address for address in round_.active if scope.is_connected(address))
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        if self._is_closed:
            raise ClientClosed
        return round_.end()

    def retire(self, address: str, node_id: int | None = None) -> None:
        """See `ClientNetwork`."""
        scope = self.scope()
        for lane, connection in list(scope.connections.items()):
            if lane[0] == address and node_id in (None, connection.node_id):
                scope.retire(lane)

    async def sleep(self, seconds: float) -> None:
        """Sleep for some seconds."""
        await asyncio.sleep(seconds)

    def scope(self) -> LoopScope:
        """Return the state that the calls in this event loop share. Raises ClientClosed."""
        if self._is_closed:
            raise ClientClosed
        loop = asyncio.get_running_loop()
        scope = self._scopes.get(id(loop))
        if scope is None or scope.loop is not loop or scope.forks != forks():
            self._forget_others()
            scope = self._scopes[id(loop)] = LoopScope(loop)
        return scope

    def _forget_others(self) -> None:
        """Drop the scopes of closed event loops, and those of the parent process."""
        for number, scope in list(self._scopes.items()):
            if scope.forks != forks():
                scope.close_after_fork()
            elif not scope.loop.is_closed():
                continue
            self._scopes.pop(number, None)

    def open(self) -> None:
        """Allow calls again after `close()`."""
        self._is_closed = False

    def close(self) -> None:
        """Close every connection. Calls under way and all later calls fail."""
        self._is_closed = True
        try:
            here = asyncio.get_running_loop()
        except RuntimeError:
            here = None
        for scope in list(self._scopes.values()):
            if scope.forks != forks() or scope.loop.is_closed():
                continue
            if scope.loop is here:
                scope.close()
                continue
            # Another thread may close its loop at the same time, and with it the connections.
            with contextlib.suppress(RuntimeError):
                scope.loop.call_soon_threadsafe(scope.close)


class LoopScope(Scope):
    """The connections in one event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(CALLS_MAX, LoopEvent)
        self.loop = loop
        self.connections: dict[Lane, AsyncConnection] = {}
        self._open: set[AsyncConnection] = set()
        """These connections, and the retired ones that still have calls."""
        self.waiting: Counter[Lane] = Counter()
        """How many callers wait in each lane, including those whose connection is not open yet."""
        self._dials: dict[Lane, asyncio.Task[AsyncConnection | ClientError]] = {}
        # `asyncio.run()` ends all asynchronous generators before it closes its loop. This one closes the connections.
        self._end = self._until_the_end()
        with contextlib.suppress(StopIteration):
            self._end.asend(None).send(None)

    async def _until_the_end(self) -> AsyncGenerator[None, None]:
        try:
            yield
        finally:
            self.close()

    def usable(self, lane: Lane) -> AsyncConnection | None:
        """Return a lane's connection, if it has one. It is retired instead if the address expects another node."""
        connection = self.connections.get(lane)
        if connection is None or is_expected(lane[0], connection.node_id):
            return connection
        self.retire(lane)
        return None

    def retire(self, lane: Lane) -> None:
        """Free a lane for a new connection. The present one closes after its last call."""
        self.connections.pop(lane).retire()

    def is_connected(self, address: str) -> bool:
        """Return whether a node has sent its Welcome in a lane for requests that do not wait."""
        return (address, MAIN) in self.connections or (address, URGENT) in self.connections

    def waiting_lane(self, address: str) -> Lane:
        """Return the first lane that has room for another waiting request."""
        lanes = ((address, number) for number in count(FIRST_WAITING))
        return next(lane for lane in lanes if self._open_requests(lane) < POLLS_MAX)

    def _open_requests(self, lane: Lane) -> int:
        connection = self.connections.get(lane)
        return self.waiting[lane] + (0 if connection is None else connection.forgotten)

    async def connect(self, lane: Lane, guard: ClusterGuard, deadline: Deadline) -> AsyncConnection:
        """Return the connection of a lane, made once for all callers that need it. Raises ConnectionFailed.

        Connecting goes on if a caller gives up, so that calls with a short timeout find an open connection later.
        """
        dial = self._dials.get(lane)
        if dial is None:
            dial_deadline = Deadline(min(max(DIAL_S, deadline.remaining()), TIMEOUT_S))
            dial = self._dials[lane] = asyncio.create_task(self._dial(lane, guard, dial_deadline))
            # Not in `_dial()`: an eager task may end before it is stored here.
            dial.add_done_callback(lambda _: self._dials.pop(lane, None))
        done, _ = await asyncio.wait({dial}, timeout=deadline.remaining())
        if not done:
            raise ConnectionFailed(lane[0], deadline.silence())
        if dial.cancelled():
            raise ClientClosed
        connection = dial.result()
        if isinstance(connection, ClientError):
            raise connection.copy()
        # Another caller may have begun the dial for another node, or have retired the connection already.
        address = lane[0]
        if isinstance(address, MemberAddress) and address.node_id != connection.node_id:
            raise address.other_node(f"a node (id {connection.node_id})")
        if connection.has_ended:
            raise ConnectionFailed(address, "the connection is closed")
        return connection

    async def _dial(self, lane: Lane, guard: ClusterGuard, deadline: Deadline) -> AsyncConnection | ClientError:
        """Connect. The error is returned, because asyncio complains if an exception is raised and no caller is left."""
        try:
            connection = await connect(lane[0], guard, deadline)
        except ClientError as error:
            return error
        connection.on_close = lambda: self._forget(lane, connection)
        self.connections[lane] = connection
        self._open.add(connection)
        return connection

    def _forget(self, lane: Lane, connection: AsyncConnection) -> None:
        self._open.discard(connection)
        if self.connections.get(lane) is connection:
            del self.connections[lane]

    def close(self) -> None:
        """Close every connection. Calls under way fail."""
        for dial in self._dials.values():
            dial.cancel()
        for connection in list(self._open):
            connection.close()

    def close_after_fork(self) -> None:
        """Close this process's copies of its parent's connections."""
        for connection in self._open:
            connection.close_after_fork()


class LoopEvent:
    """A `WakeEvent` for a task."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._given: asyncio.Future[None] = self._loop.create_future()

    async def wait(self, deadline: Deadline) -> None:
        """Return when the event was released, or at the deadline."""
        timer = self._loop.call_later(deadline.remaining(), self.release)
        try:
            await self._given
        finally:
            timer.cancel()

    def release(self) -> None:
        """Wake the task. A second call does nothing."""
        if not self._given.done():
            self._given.set_result(None)

    @staticmethod
    def caller() -> object:
        """Return a new object: in an event loop, no call interrupts another one."""
        return object()
