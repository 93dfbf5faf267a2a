"""One cluster as the gateway sees it: a client, and a mirror that follows the store.

`sync()` is a linearizable read of the changes that the mirror lacks. So it is both the read barrier and the way to
catch up. `follow()` asks any node for changes, which only makes watches prompt: no answer depends on it.
"""

import asyncio
import hashlib
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Final, Self

from raftnode.client import AsyncClient, ClientError, NodeStatus, NotDone, OutcomeUnknown, Request
from raftnode.client.deadline import Deadline
from raftnode.client.errors import CommandAborted
from raftnode.client.keys.reading import expect
from raftnode.config.gateway_options import GatewayOptions
from raftnode.gateway.aborts import abort_error
from raftnode.gateway.caller import ANONYMOUS, Caller
from raftnode.gateway.errors import COPYING, EtcdError, no_leader
from raftnode.gateway.loading import load_mirror, replay_through
from raftnode.gateway.messages import ResponseHeader
from raftnode.gateway.mirror import Mirror
from raftnode.gateway.pacer import Pacer
from raftnode.gateway.renewals import Renewals
from raftnode.gateway.responses import ResponseTooLarge
from raftnode.gateway.watches import Watches
from raftnode.wire import kv
from raftnode.wire.client import CLIENT_LENGTH_MAX, EvaluateWrite, Read, Watch
from raftnode.wire.gateway import GATEWAYS_MAX, MEMBER, is_inherited, member_key
from raftnode.wire.leases import LEASE_LEVEL
from raftnode.wire.replay import Replay, Replayed
from raftnode.wire.txn import Assign, Cause, Decided, Txn

TIMEOUT_S: Final = 5.0
SILENCE_S: Final = 5.0
"""A gateway is cut off if no leader has confirmed its mirror for this long."""
OUTAGE_WAIT_S: Final = 0.5
"""How long a gateway that is cut off waits for a leader before it creates a watch without one."""
POLL_MS: Final = 1000
UNWATCHED_PAUSE_S: Final = 0.05
"""Without watchers, the mirror takes the changes in batches, which costs less."""


@contextmanager
def after_write() -> Iterator[None]:
    """Turn errors into OutcomeUnknown. After a write, no error may tell the client that nothing happened."""
    try:
        yield
    except ResponseTooLarge:
        raise ResponseTooLarge("the writes were applied, but the keys cannot be returned") from None
    except (ClientError, EtcdError) as error:
        raise OutcomeUnknown(f"a write was applied, and then the request failed: {error}") from error


def _share_outcome(callers: list[asyncio.Future[None]], task: asyncio.Task[None]) -> None:
    """End the callers' futures as a task has ended. This costs less than `asyncio.shield()` for each."""
    error = NotDone("the gateway is stopping") if task.cancelled() else task.exception()
    for caller in callers:
        if caller.cancelled():
            continue
        if error is None:
            caller.set_result(None)
        else:
            caller.set_exception(error)


class Store:
    """The store of one cluster. Its methods raise ClientError and EtcdError."""

    def __init__(self, client: AsyncClient, status: NodeStatus, member: int, url: str, options: GatewayOptions) -> None:
        self.client, self.status, self.member, self.url, self.options = client, status, member, url, options
        self.mirror = Mirror([], 0)
        self.watches = Watches(self.mirror, self.header)
        self.renewals = Renewals(self._call_ahead, logged=Renewals(self._call_ahead))
        self.pacer = Pacer()
        self.copied = asyncio.Event()
        """Clear until `sync()` has filled the mirror, also in a reload. Renewals and plain writes do not need it."""
        self.lease_count = 0
        self.failure = ""
        """Why the last background request failed."""
        self.refusal = ""
        """Why the nodes have refused the gateway. It lasts until the gateway has their revocations again."""
        self.is_replaced = False
        """Whether the nodes now have other data under the same cluster id. Then every call fails."""
        self._cluster_id = int.from_bytes(hashlib.sha256(status.cluster_id.encode()).digest()[:8])
        self._registered = 0
        self._confirmed_at = time.monotonic()
        self._connections = 0
        self._syncing: asyncio.Task[None] | None = None
        self._next_sync: asyncio.Task[None] | None = None
        self._next_callers: list[asyncio.Future[None]] = []

    @classmethod
    async def open(
        cls, client: AsyncClient, status: NodeStatus, member: int, url: str, options: GatewayOptions
    ) -> Self:
        """Register the gateway's URL, which raises the feature level to 4."""
        store = cls(client, status, member, url, options)
        if status.restored_index and status.level < LEASE_LEVEL:
            await store._delete_inherited_urls()
        done = await store.write(Txn([], [Assign(member_key(member), url.encode())]), Decided, ANONYMOUS)
        store._registered = store.watches.reported = done.revision
        store._confirmed_at = time.monotonic()
        return store

    async def _delete_inherited_urls(self) -> None:
        """Delete the URLs that came with a backup of 0.3.0. Raising the level would give them a new revision."""
        page = await self.client.call(Read(0, kv.encode(kv.List(MEMBER, limit=GATEWAYS_MAX))), timeout=TIMEOUT_S)
        for item in expect(page.result, kv.ListResult).items:
            if is_inherited(item.mod_revision, self.status.restored_index):
                await self.client.delete(item.key, expected_revision=item.mod_revision, timeout=TIMEOUT_S)

    async def close(self) -> None:
        """End the watches, and close the client, which ends the other calls."""
        self.watches.close()
        await self.client.close()
        await asyncio.gather(*filter(None, (self._syncing, self._next_sync)), return_exceptions=True)
        await self.renewals.drain()
        self._drop_mirror()

    @property
    def is_removed(self) -> bool:
        """Whether the gateway's node is no longer a member."""
        return all(member.id != self.member for member in self.status.members)

    def problem(self) -> str:
        """Return why the gateway cannot serve all requests; empty if it can."""
        return self.why_cut_off() or ("" if self.copied.is_set() else COPYING)

    def why_cut_off(self) -> str:
        """Return why the gateway cannot even renew leases; empty if it can."""
        if self.is_replaced:
            return "the cluster's data was replaced, and the gateway has not copied it yet"
        if self.refusal:
            return f"the cluster refuses this gateway: {self.refusal}"
        if (silent_s := time.monotonic() - self._confirmed_at) > SILENCE_S:
            return f"no leader has answered for {silent_s:.0f} s" + (f": {self.failure}" if self.failure else "")
        return ""

    def header(self, revision: int = 0) -> ResponseHeader:
        """Return the header of a response; by default with the latest revision that the gateway has seen."""
        self.watches.reported = max(self.watches.reported, revision)
        return ResponseHeader(self._cluster_id, self.member, revision or self.watches.latest, self.status.term)

    async def call[T](self, request: Request[T]) -> T:
        """Send a request, and return the answer if it comes from the store that the mirror has copied."""
        answer = await self.client.call(request, timeout=TIMEOUT_S)
        await self._verify()
        return answer

    async def leader_status(self) -> NodeStatus:
        """Return the leader's status, which has the members."""
        return await self.client._store.dispatcher.leader_status(Deadline(TIMEOUT_S))

    async def _call_ahead[T](self, request: Request[T]) -> T:
        """Send a request ahead of the calls that wait for the client's permits, and do not verify its answer."""
        return await self.client._store.dispatcher.call(request, Deadline(TIMEOUT_S))

    async def _verify(self) -> None:
        """Raise NotDone unless the answers so far came from the store that the mirror has copied."""
        # A cluster that is formatted again may get its former id. Its nodes restart, so the client connects again.
        while not self.is_replaced and (connections := self.client.counters["connections"]) != self._connections:
            item = await self.client.get(member_key(self.member), timeout=TIMEOUT_S)
            self.is_replaced |= item is None or item.mod_revision < self._registered
            self._connections = connections
        if self.is_replaced:
            raise NotDone("the cluster's data was replaced")

    async def read[T](self, query: kv.KvQuery, expected: type[T]) -> T:
        """Return the result of a linearizable query."""
        return expect((await self.call(Read(0, kv.encode(query)))).result, expected)

    async def write[T](self, command: kv.KvCommand, expected: type[T], caller: Caller) -> T:
        """Apply a command exactly once, and return its result. The log names the caller."""
        try:
            return await self.client._store.write(command, expected, TIMEOUT_S, caller.name[:CLIENT_LENGTH_MAX])
        except CommandAborted as error:
            if error.cause is Cause.FOREIGN_LEASE:
                caller.deny_lease()
            raise abort_error(error.cause) from None

    async def evaluate(self, command: Txn) -> Decided:
        """Let the leader decide a transaction without writes. It needs no log entry."""
        try:
            return expect((await self.call(EvaluateWrite(0, kv.encode(command)))).result, Decided)
        except CommandAborted as error:
            raise abort_error(error.cause) from None

    # The mirror.

    async def sync(self) -> None:
        """Return when the mirror has every write that ended before this call. Callers that wait share one read."""
        if self._next_sync is None:
            self._next_sync = asyncio.create_task(self._sync_after(self._syncing))
            self._next_callers = []
            self._next_sync.add_done_callback(partial(_share_outcome, self._next_callers))
        self._next_callers.append(synced := self._next_sync.get_loop().create_future())
        await synced

    async def try_sync(self) -> None:
        """Like `sync()`, but in an outage the mirror stays as it is."""
        try:
            async with asyncio.timeout(OUTAGE_WAIT_S if self.problem() else None):
                await self.sync()
        except NotDone, TimeoutError:
            if self.is_replaced:
                raise no_leader() from None

    async def _read_ahead[T](self, query: kv.KvQuery, expected: type[T]) -> T:
        """Read for `sync()`. Behind a burst of writes, it would time out and report an outage."""
        answer = await self._call_ahead(Read(0, kv.encode(query)))
        await self._verify()
        # Each answer counts, because catching up or copying can take longer than SILENCE_S.
        self._confirmed_at = time.monotonic()
        return expect(answer.result, expected)

    async def _sync_after(self, running: asyncio.Task[None] | None) -> None:
        if running is not None and not running.done():
            await asyncio.wait([running])
        self._syncing, self._next_sync = self._next_sync, None
        if not self.copied.is_set():
            await self._load()
        goal = None
        while goal is None or self.mirror.revision < goal:
            found = await replay_through(self._read_ahead, Replay(self.mirror.revision), 0)
            goal, self.lease_count = goal or found.revision, found.lease_count
            if not self._apply(found):
                await self._load()

    async def follow(self) -> None:
        """Wait for the next changes, and apply them."""
        if not self.copied.is_set():
            await self.sync()
        if not self.watches.count:
            await asyncio.sleep(UNWATCHED_PAUSE_S)
        answer = await self.call(Watch(0, kv.encode(Replay(self.mirror.revision)), POLL_MS))
        if not self._apply(expect(answer.result, Replayed)):
            await self.sync()

    async def reach(self, revision: int) -> None:
        """Return when the mirror has this revision, which a write has returned."""
        await (self.sync() if self.mirror.revision < revision else self._verify())

    def _apply(self, found: Replayed) -> bool:
        """Return False if the answer lacks changes that the mirror needs."""
        if not self.copied.is_set() or found.skip or found.lost_before > self.mirror.revision:
            return False
        self.watches.notify(self.mirror.apply(found.records, found.through, found.history_bytes))
        return True

    async def _load(self) -> None:
        self._drop_mirror()
        self.mirror = await load_mirror(self._read_ahead)
        self.watches.continue_in(self.mirror)
        self.copied.set()

    def _drop_mirror(self) -> None:
        """Free a mirror that cannot catch up. The memory budget has room for only one."""
        self.copied.clear()
        self.mirror.drop()
        self.watches.next_batch.cache_clear()
