"""Sends commands and queries to the key-value store. Each call needs a permit, and ends within its timeout."""

import logging
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from raftnode.client.arguments import Duration, Text, as_bytes, check_integer, check_seconds
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.dispatcher import Dispatcher
from raftnode.client.dispatch.network import ClientNetwork
from raftnode.client.errors import NotDone
from raftnode.client.keys.paging import Paginator
from raftnode.client.keys.reading import expect
from raftnode.client.stats import LOGGER, log_warning
from raftnode.wire import kv
from raftnode.wire.client import Consistency, GetCaller, Read, Request
from raftnode.wire.identity import parse_identity


class Store:
    """The store of one client, over any network. `timeout` is the default for its calls.

    `blocks`: the callers are threads, so their callbacks cannot be coroutines.
    """

    def __init__(
        self, endpoints: Sequence[str], network: ClientNetwork, timeout: Duration, *, blocks: bool = False
    ) -> None:
        self.blocks = blocks
        self.timeout = check_seconds("timeout", timeout)
        self.dispatcher = Dispatcher(endpoints, network, explain_s=0.0)
        network.guard.outage.slows_retries = True
        self.stats = network.guard.stats
        self.stats.log_to(logging.getLogger(LOGGER).info)
        self._caller_name: str | None = "" if network.guard.trust is None else None
        self._is_stale = False
        """Whether the last local read came from a node without a leader."""

    def deadline(self, timeout: Duration | None) -> Deadline:
        """Return the deadline of a call that begins now."""
        return Deadline(self.timeout if timeout is None else check_seconds("timeout", timeout))

    async def write[R](self, command: kv.KvCommand, expected: type[R], timeout: Duration | None, client: str = "") -> R:
        """Apply a command exactly once, and return its result. A gateway names its `client` for the log."""
        data, deadline = kv.encode(command), self.deadline(timeout)
        with self.stats:
            send = partial(self.dispatcher.write, data, deadline, client)
            written = await with_permit(self.dispatcher, send, deadline)
            return expect(written.result, expected)

    async def read[R](
        self,
        query: kv.KvQuery,
        expected: type[R],
        timeout: Duration | None,
        consistency: Consistency = Consistency.LINEARIZABLE,
    ) -> R:
        """Return the result of a query."""
        request, deadline = Read(0, kv.encode(query), consistency), self.deadline(timeout)
        with self.stats:
            answer = await with_permit(self.dispatcher, partial(self.dispatcher.call, request, deadline), deadline)
            if consistency is Consistency.LOCAL:
                self._warn_if_stale()
            return expect(answer.result, expected)

    def _warn_if_stale(self) -> None:
        """Log a warning when local reads begin to come from a node without a leader."""
        reason = self.dispatcher.stale_reason
        if reason and not self._is_stale:
            log_warning(f"local reads may be stale: {reason}")
        self._is_stale = bool(reason)

    async def call[T](self, request: Request[T], timeout: Duration | None) -> T:
        """Send any request to a node that can answer it."""
        deadline = self.deadline(timeout)
        send = partial(self.dispatcher.call, request, deadline)
        with self.stats:
            # A request that waits at its node can take long, so it must not take a permit from other calls.
            return await (with_permit(self.dispatcher, send, deadline) if request.wait_s() == 0.0 else send())

    async def caller_name(self, deadline: Deadline) -> str:
        """Return the name under which this client owns leases; empty without TLS. Only a node knows that of a token."""
        if self._caller_name is None:
            uri = (await self.dispatcher.call(GetCaller(0), deadline)).uri
            self._caller_name = str(parse_identity(uri)) if uri else ""
        return self._caller_name

    def pages(
        self,
        prefix: Text,
        *,
        start: Text,
        limit: int | None,
        keys_only: bool,
        timeout: Duration | None,
        revision: int | None = None,
    ) -> Paginator:
        """Return a reader for the keys that begin with `prefix`, from `start` on."""
        check_integer("limit", limit)
        check_integer("revision", revision, least=1)
        if timeout is not None:
            check_seconds("timeout", timeout)
        query = kv.List(
            as_bytes("prefix", prefix), as_bytes("start", start), keys_only=bool(keys_only), revision=revision
        )
        return Paginator(partial(self.read, timeout=timeout), query, None if limit is None else max(limit, 0))


async def with_permit[T](dispatcher: Dispatcher, send: Callable[[], Awaitable[T]], deadline: Deadline) -> T:
    """Call `send` once the client has room for another call. Raises NotDone if it has none by the deadline."""
    if (answer := await dispatcher.network.scope().semaphore.run(send, deadline)) is None:
        raise NotDone(f"not sent within {deadline.seconds:g} s, because other calls of this client were in progress")
    return answer
