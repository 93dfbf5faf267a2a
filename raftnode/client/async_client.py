"""The asyncio client."""

import os
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Self

from raftnode.client.arguments import Duration, Text, check_text, parse_endpoints
from raftnode.client.connections.guard import ClusterGuard, load_client_credentials
from raftnode.client.deadline import TIMEOUT_S
from raftnode.client.dispatch.async_network import AsyncioNetwork
from raftnode.client.dispatch.lanes import LoopEvent
from raftnode.client.environment import read_arguments
from raftnode.client.errors import ClientClosed, LeaseLost, LockLost
from raftnode.client.keys.reading import SILENCE_S
from raftnode.client.locks.async_locks import AsyncKept, AsyncLease, AsyncLock
from raftnode.client.locks.async_renewer import AsyncRenewer
from raftnode.client.locks.lease import TTL_S
from raftnode.client.operations import Operations
from raftnode.client.store import Store
from raftnode.client.watches.async_iterators import AsyncListing, AsyncMirror, AsyncWatcher
from raftnode.client.watches.factory import WatchFactory
from raftnode.wire.kv import Change


class AsyncClient(Operations):
    """`Client` for asyncio: the same operations with `await`, `list` and `watch` with `async for`.

        async with AsyncClient("10.0.0.1:7001,10.0.0.2:7001") as client:
            await client.put("greeting", "hello")

    Any number of operations may run concurrently; they share a few connections to each node. Listings, watchers and
    mirrors have `aclose()`. A mirror needs `async with`, and a listing has a `revision` only after its first step. A
    lost lease does not cancel its block.
    """

    def __init__(
        self,
        endpoints: str | Iterable[str],
        *,
        cluster_id: str | None = None,
        credentials: str | os.PathLike[str] | None = None,
        token: str = "",
        timeout: Duration = TIMEOUT_S,
        program: str | None = None,
    ) -> None:
        addresses = parse_endpoints(endpoints)
        trust = load_client_credentials(credentials, check_text("token", token))
        program = "" if program is None else check_text("program", program)
        guard = ClusterGuard(check_text("cluster_id", cluster_id or ""), trust=trust, program=program)
        self._network = AsyncioNetwork(guard)
        self._is_closing = False
        super().__init__(Store(addresses, self._network, timeout))
        self._watches = WatchFactory(self._store, LoopEvent)
        self._again = partial(AsyncClient, credentials=credentials, token=token, timeout=timeout, program=program)

    @classmethod
    def from_environment(
        cls,
        *,
        cluster_id: str | None = None,
        credentials: str | os.PathLike[str] | None = None,
        token: str = "",
        timeout: Duration = TIMEOUT_S,
        program: str | None = None,
    ) -> Self:
        """Return a client of the cluster that raftctl's variables name, like `Client.from_environment()`."""
        found = read_arguments(cluster_id, credentials, token)
        return cls(**found._asdict(), timeout=timeout, program=program)

    def __reduce__(self) -> tuple[Callable[[], AsyncClient], tuple[()]]:
        """Pickle the client's arguments, so that another process makes a client with its own connections."""
        return partial(self._again, self._store.dispatcher.endpoints, cluster_id=self._network.guard.cluster_id), ()

    async def __aenter__(self) -> AsyncClient:
        """Open the client again if it was closed."""
        self._is_closing = False
        self._network.open()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close every connection. Calls in progress are aborted, and later calls raise ClientClosed.

        It first waits up to 2 seconds for locks that are being acquired or released, so that none stays taken. A lock
        that is held is no longer renewed, but its holder can still release it.

        The nodes then forget the values that writes have returned, so that later backups lack them.
        """
        self._is_closing = True
        try:
            await self._store.dispatcher.end_session()
        finally:
            await self._close_when_settled()

    async def _close_when_settled(self) -> None:
        with suppress(ClientClosed):
            if (renewer := AsyncRenewer.of(self._store)).unsettled:
                await renewer.drain(self._close_now)
                return
        self._close_now()

    def _close_now(self) -> None:
        # If `close()` was cancelled, the client may have been opened again since.
        if self._is_closing:
            self._network.close()

    @property
    def counters(self) -> dict[str, int]:
        """This client's counters, for a metrics library. They only increase.

        They are calls, not_done, unknown and refused (how calls ended), retries, connections and leader_changes.
        """
        return self._network.guard.stats.counters()

    def lock(
        self,
        key: Text,
        *,
        value: Text | None = None,
        ttl: Duration = TTL_S,
        wait: Duration | None = None,
        slots: int = 1,
        on_lost: Callable[[LockLost], object] | None = None,
    ) -> AsyncLock:
        """Return a lock for an `async with` block or `acquire()`. Only one client holds it at a time.

        Raises LockTaken after `wait` seconds; None waits forever. `value` is what others can read at the key, by
        default this host's name. If this process dies, the lock expires after `ttl` seconds. With `slots`, it is a
        semaphore for that many clients, which use the keys KEY/1, KEY/2 and so on.

        The first request may take up to the client's timeout, and raises as any write does. Later, an outage counts as
        waiting. The lock is not reentrant, and waiting clients acquire it in arrival order.

        `on_lost` is called once with a LockLost if the lock is lost or the client is closed. If no node renews the
        lock, the call comes up to 5 seconds before another client can acquire it. From then on, the lock counts as
        lost. An exception of `on_lost` is logged.

        `on_lost` runs in the event loop, so it must not block; it may be async.
        """
        return AsyncLock(self._store, key, value, ttl=ttl, wait=wait, slots=slots, on_lost=on_lost)

    def lease(self, ttl: Duration = TTL_S, *, on_lost: Callable[[LeaseLost], object] | None = None) -> AsyncLease:
        """Return a lease for an `async with` block or `grant()`. One renewal keeps all keys that are put with it.

        The end of the block deletes these keys. If this process dies, they expire after `ttl` seconds, at most 600. The
        first lease raises the cluster's feature level.

        `on_lost` is called once with a LeaseLost if the lease is lost or the client is closed. By default, a warning is
        logged.

        `on_lost` runs in the event loop, so it must not block; it may be async.
        """
        return AsyncLease(self._store, ttl, on_lost)

    def keep(self, key: Text, value: Text, *, ttl: Duration = TTL_S) -> AsyncKept:
        """Return an `async with` block in which a key exists, to register a service.

        An existing key is replaced. If this process dies, the key expires after `ttl` seconds.
        """
        return AsyncKept(self._store, key, value, ttl=ttl)

    def list(
        self,
        prefix: Text = b"",
        *,
        start: Text = b"",
        limit: int | None = None,
        keys_only: bool = False,
        revision: int | None = None,
        timeout: Duration | None = None,
    ) -> AsyncListing:
        """Iterate over the keys that begin with `prefix`, in byte order: at most `limit`, starting at the key `start`.

        The keys are a snapshot at the iterator's `revision`, from which a watch can continue. A step raises Compacted
        if that revision is no longer available. `timeout` applies to each page of 1,000 keys. With `keys_only`, the
        values are empty.

        With `revision`, it shows the keys as they were then. The first step raises Compacted if the history no longer
        has that revision, and Refused if it is in the future.
        """
        return AsyncListing(
            self._store.pages(prefix, start=start, limit=limit, keys_only=keys_only, revision=revision, timeout=timeout)
        )

    def watch(
        self,
        prefix: Text = b"",
        *,
        after: int | None = None,
        timeout: Duration | None = None,
        silence: Duration = SILENCE_S,
    ) -> AsyncWatcher:
        """Iterate over the changes of keys that begin with `prefix`, as they happen, oldest first.

        The watch begins after revision `after`, or by default with its `with` block or iteration. It ends after
        `timeout` seconds, or by default never. A Gap replaces changes that the nodes no longer have. Raises Refused if
        the leader has not reached `after`, because that revision is of another cluster.

        If a node is silent for `silence` seconds or falls behind, the watch continues at another node. Raises NotDone
        if no node answers within the client's timeout, or only nodes that are behind; the next step tries again. While
        the nodes know no leader, the watch waits, logs a warning and sets its `failure`.
        """
        return AsyncWatcher(self._watches.queue(prefix, after=after, timeout=timeout, silence=silence))

    def mirror(
        self,
        prefix: Text = b"",
        *,
        timeout: Duration | None = None,
        silence: Duration = SILENCE_S,
        on_change: Callable[[Change], object] | None = None,
    ) -> AsyncMirror:
        """Return a local copy of the keys that begin with `prefix`: a mapping that follows all changes.

            async with client.mirror("flags/") as flags:
                print(flags["flags/new-checkout"], flags.revision)

        The mirror first reads all keys; `timeout` applies to each page of 1,000. `silence` is the same as in `watch()`.

        `on_change` gets each later `Change`, in order, when the mirror has it. After a gap, it gets one for each key
        that differs. Its exceptions are logged.

        `on_change` runs in the mirror's task and may be a coroutine function. The mirror waits for it.
        """
        return AsyncMirror(partial(self._watches.cache, prefix, timeout=timeout, silence=silence, on_change=on_change))
