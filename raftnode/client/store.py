"""Sends commands and queries to the key-value store. Each call waits for its turn, and ends within its timeout."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, TypeVar

from raftnode.client.arguments import Text, as_bytes, check_integer, check_seconds
from raftnode.client.cluster import Dispatcher
from raftnode.client.copying import Copy
from raftnode.client.errors import NotDone
from raftnode.client.iterators import ChangeQueue
from raftnode.client.reading import ChangeReader, PartReader, expect
from raftnode.client.transport import Deadline
from raftnode.wire import kv
from raftnode.wire.common import Consistency, Read, Request

if TYPE_CHECKING:
    from raftnode.client.network import ClientNetwork
    from raftnode.client.sharing import CallPermit, Signal, Turns

T = TypeVar("T")
R = TypeVar("R")


class Store:
    """The store of one client, over any network. `timeout` is the default for its calls."""

    def __init__(self, endpoints: Sequence[str], network: ClientNetwork, timeout: float) -> None:
        self.timeout = check_seconds("timeout", timeout)
        self.dispatcher = Dispatcher(endpoints, network, explain_s=0.0)
        self.activity = network.guard.activity

    def deadline(self, timeout: float | None) -> Deadline:
        """Return the deadline of a call that begins now."""
        return Deadline(self.timeout if timeout is None else check_seconds("timeout", timeout))

    async def write(self, command: kv.KvCommand, expected: type[R], timeout: float | None) -> R:
        """Apply a command exactly once, and return its result."""
        deadline = self.deadline(timeout)
        turns = self.dispatcher.network.scope().turns
        with self.activity:
            token = turns.take_free() or await _wait_for_turn(turns, deadline)
            try:
                return expect((await self.dispatcher.write(kv.encode(command), deadline)).result, expected)
            finally:
                turns.give_back(token)

    async def read(
        self,
        query: kv.KvQuery,
        expected: type[R],
        timeout: float | None,
        consistency: Consistency = Consistency.LINEARIZABLE,
    ) -> R:
        """Return the result of a query."""
        request = Read(0, kv.encode(query), consistency)
        return expect((await self._call_in_turn(request, self.deadline(timeout))).result, expected)

    async def call(self, request: Request[T], timeout: float | None) -> T:
        """Send any request to a node that can answer it."""
        deadline = self.deadline(timeout)
        if request.wait_s() == 0.0:
            return await self._call_in_turn(request, deadline)
        # Such a request can take long, so it does not take a turn from other calls.
        with self.activity:
            return await self.dispatcher.call(request, deadline)

    async def _call_in_turn(self, request: Request[T], deadline: Deadline) -> T:
        turns = self.dispatcher.network.scope().turns
        with self.activity:
            token = turns.take_free() or await _wait_for_turn(turns, deadline)
            try:
                return await self.dispatcher.call(request, deadline)
            finally:
                turns.give_back(token)

    def parts(
        self, prefix: Text, *, start: Text, limit: int | None, keys_only: bool, timeout: float | None
    ) -> PartReader:
        """Return a reader for the keys that begin with `prefix`, from `start` on."""
        check_integer("limit", limit)
        if timeout is not None:
            check_seconds("timeout", timeout)
        query = kv.List(as_bytes("prefix", prefix), as_bytes("start", start), keys_only=bool(keys_only))
        return PartReader(
            lambda part: self.read(part, kv.ListResult, timeout), query, None if limit is None else max(limit, 0)
        )

    def events(self, prefix: Text, *, after: int | None, timeout: float | None, silence: float) -> ChangeQueue:
        """Return the changes of keys that begin with `prefix`, one by one."""
        check_integer("after", after, least=0)
        until = None if timeout is None else self.deadline(timeout)
        return ChangeQueue(self._changes(prefix, silence), after, until)

    def copy(self, prefix: Text, *, timeout: float | None, silence: float, signal: type[Signal]) -> Copy:
        """Return an empty copy of the keys that begin with `prefix`. `timeout` is for each part that it reads."""
        self.deadline(timeout)
        return Copy(
            lambda: self.parts(prefix, start=b"", limit=None, keys_only=False, timeout=timeout),
            lambda query, timeout: self.read(query, kv.ChangesResult, timeout),
            self._changes(prefix, silence),
            self.dispatcher.network.sleep,
            signal,
        )

    def _changes(self, prefix: Text, silence: float) -> ChangeReader:
        silence = check_seconds("silence", silence)
        return ChangeReader(self.dispatcher, as_bytes("prefix", prefix), self.timeout, silence)


async def _wait_for_turn(turns: Turns, deadline: Deadline) -> CallPermit:
    if (token := await turns.take(deadline)) is None:
        raise NotDone(f"not sent within {deadline.seconds:g} s, because other calls of this client were under way")
    return token
