"""Sends commands and queries to the key-value store. Each call waits for its turn, and ends within its timeout."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any, TypeVar

from raftnode.client.activity import log_warning
from raftnode.client.arguments import Duration, Text, as_bytes, check_callback, check_integer, check_seconds
from raftnode.client.cluster import Dispatcher
from raftnode.client.copying import Copy, OnChange
from raftnode.client.errors import NotDone
from raftnode.client.iterators import ChangeQueue
from raftnode.client.lag import LagMonitor
from raftnode.client.network import ClientNetwork
from raftnode.client.reading import PartReader, expect
from raftnode.client.sharing import CallPermit, Signal, Turns
from raftnode.client.transport import Deadline
from raftnode.client.watching import WatchReader
from raftnode.wire import kv
from raftnode.wire.client import Consistency, Read, ReadResult, Request, Written

T = TypeVar("T")
R = TypeVar("R")

Send = Callable[[Dispatcher, T, Deadline], Awaitable[Written | ReadResult]]


class Store:
    """The store of one client, over any network. `timeout` is the default for its calls.

    `blocks`: the callers are threads, so `write()` and `read()` wait for their turn before they return a coroutine.
    """

    def __init__(
        self, endpoints: Sequence[str], network: ClientNetwork, timeout: Duration, *, blocks: bool = False
    ) -> None:
        self.blocks = blocks
        self.endpoints = endpoints
        self.timeout = check_seconds("timeout", timeout)
        self.dispatcher = Dispatcher(endpoints, network, explain_s=0.0)
        self.activity = network.guard.activity
        self._monitor = LagMonitor(self.dispatcher, log_warning)

    def deadline(self, timeout: Duration | None) -> Deadline:
        """Return the deadline of a call that begins now."""
        return Deadline(self.timeout if timeout is None else check_seconds("timeout", timeout))

    def write(self, command: kv.KvCommand, expected: type[R], timeout: Duration | None) -> Coroutine[Any, Any, R]:
        """Apply a command exactly once, and return its result. Await it at once."""
        return self._in_turn(Dispatcher.write, kv.encode(command), expected, timeout)

    def read(
        self,
        query: kv.KvQuery,
        expected: type[R],
        timeout: Duration | None,
        consistency: Consistency = Consistency.LINEARIZABLE,
    ) -> Coroutine[Any, Any, R]:
        """Return the result of a query. Await it at once."""
        return self._in_turn(Dispatcher.call, Read(0, kv.encode(query), consistency), expected, timeout)

    def _in_turn(
        self, send: Send[T], request: T, expected: type[R], timeout: Duration | None
    ) -> Coroutine[Any, Any, R]:
        deadline = self.deadline(timeout)
        turns = self.dispatcher.network.scope().turns
        token = turns.take_free()
        # Thousands of threads may wait, and only one runs at a time, so the work of each delays them all. Waiting in
        # nested coroutines would cost each thread a page of stack, and more objects for the garbage collector to scan.
        if token is None and self.blocks and (token := turns.take_blocking(deadline)) is None:
            with self.activity:
                raise _not_sent(deadline)
        return self._send(send, request, expected, deadline, turns, token)

    async def _send(
        self, send: Send[T], request: T, expected: type[R], deadline: Deadline, turns: Turns, token: CallPermit | None
    ) -> R:
        with self.activity:
            token = token or await _wait_for_turn(turns, deadline)
            try:
                return expect((await send(self.dispatcher, request, deadline)).result, expected)
            finally:
                turns.give_back(token)

    async def call(self, request: Request[T], timeout: Duration | None) -> T:
        """Send any request to a node that can answer it."""
        deadline = self.deadline(timeout)
        if request.wait_s() != 0.0:
            # Such a request can take long, so it does not take a turn from other calls.
            with self.activity:
                return await self.dispatcher.call(request, deadline)
        turns = self.dispatcher.network.scope().turns
        with self.activity:
            token = await _wait_for_turn(turns, deadline)
            try:
                return await self.dispatcher.call(request, deadline)
            finally:
                turns.give_back(token)

    def parts(
        self, prefix: Text, *, start: Text, limit: int | None, keys_only: bool, timeout: Duration | None
    ) -> PartReader:
        """Return a reader for the keys that begin with `prefix`, from `start` on."""
        check_integer("limit", limit)
        if timeout is not None:
            check_seconds("timeout", timeout)
        query = kv.List(as_bytes("prefix", prefix), as_bytes("start", start), keys_only=bool(keys_only))
        return PartReader(
            lambda part: self.read(part, kv.ListResult, timeout), query, None if limit is None else max(limit, 0)
        )

    def events(self, prefix: Text, *, after: int | None, timeout: Duration | None, silence: Duration) -> ChangeQueue:
        """Return the changes of keys that begin with `prefix`, one by one."""
        check_integer("after", after, least=0)
        until = None if timeout is None else self.deadline(timeout)
        return ChangeQueue(self._changes(prefix, silence), after, until)

    def copy(
        self,
        prefix: Text,
        *,
        timeout: Duration | None,
        silence: Duration,
        signal: type[Signal],
        on_change: OnChange | None,
    ) -> Copy:
        """Return an empty copy of the keys that begin with `prefix`. `timeout` is for each part that it reads."""
        self.deadline(timeout)
        if on_change is not None:
            check_callback("on_change", on_change, may_await=not self.blocks)
        return Copy(
            lambda: self.parts(prefix, start=b"", limit=None, keys_only=False, timeout=timeout),
            lambda query, timeout: self.read(query, kv.ChangesResult, timeout),
            self._changes(prefix, silence),
            self.dispatcher.network.sleep,
            signal,
            on_change,
        )

    def _changes(self, prefix: Text, silence: Duration) -> WatchReader:
        silence = check_seconds("silence", silence)
        return WatchReader(self.dispatcher, self._monitor, as_bytes("prefix", prefix), self.timeout, silence)


async def _wait_for_turn(turns: Turns, deadline: Deadline) -> CallPermit:
    if (token := await turns.take(deadline)) is None:
        raise _not_sent(deadline)
    return token


def _not_sent(deadline: Deadline) -> NotDone:
    return NotDone(f"not sent within {deadline.seconds:g} s, because other calls of this client were under way")
