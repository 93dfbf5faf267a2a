"""One cluster as the gateway sees it: a client, and a mirror that follows the store.

`sync()` is a linearizable read of the changes that the mirror lacks. So it is both the read barrier and the way to
catch up. `follow()` asks any node for changes, which only makes watches prompt: no answer depends on it.
"""

import asyncio
import hashlib
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final, Self, TypeVar

from raftnode.client import AsyncClient, ClientError, ErrorCode, NodeStatus, NotDone, OutcomeUnknown, Refused, Request
from raftnode.client.errors import Compacted
from raftnode.client.keys.paging import Paginator
from raftnode.client.keys.reading import expect
from raftnode.client.keys.transactions import Condition, Operation
from raftnode.gateway.errors import Code, EtcdError, no_leader, too_many_requests
from raftnode.gateway.evaluation import Evaluation, LeaseNotFound
from raftnode.gateway.keys import TRANSIENT, mark_key
from raftnode.gateway.messages import ResponseHeader
from raftnode.gateway.mirror import Mirror
from raftnode.gateway.watches import Watches
from raftnode.wire import kv
from raftnode.wire.client import Read, Watch
from raftnode.wire.codes import Refusal
from raftnode.wire.gateway import member_key

TIMEOUT_S: Final = 5.0
SILENCE_S: Final = 5.0
"""A gateway is cut off if no leader has confirmed its mirror for this long."""
POLL_MS: Final = 1000
UNWATCHED_PAUSE_S: Final = 0.05
"""Without watchers, the mirror takes the changes in batches, which costs less."""
PAGE_ITEMS: Final = 2000

T = TypeVar("T")


class _Encoded(Condition, Operation, frozen=True):
    """Passes a condition or an operation to `txn()` in its wire form."""

    part: Any

    def encoded(self) -> Any:
        return self.part


@contextmanager
def after_write() -> Iterator[None]:
    """Turn errors into OutcomeUnknown. After a write, no error may tell the client that nothing happened."""
    try:
        yield
    except (ClientError, EtcdError) as error:
        raise OutcomeUnknown(f"a write was applied, and then the request failed: {error}") from error


class Store:
    """The store of one cluster. Its methods raise ClientError and EtcdError."""

    def __init__(self, client: AsyncClient, status: NodeStatus, member: int, url: str, registered: int) -> None:
        self.client, self.status, self.member, self.url = client, status, member, url
        self.mirror = Mirror([], 0)
        self.watches = Watches(self.mirror, self.header)
        self.failure = ""
        """Why the last background request failed."""
        self.is_replaced = False
        """Whether the nodes now have other data under the same cluster id. Then every call fails."""
        self._cluster_id = int.from_bytes(hashlib.sha256(status.cluster_id.encode()).digest()[:8])
        self._registered = registered
        self._confirmed_at = time.monotonic()
        self._connections = 0
        self._syncing: asyncio.Task[None] | None = None
        self._next_sync: asyncio.Task[None] | None = None

    @classmethod
    async def open(cls, client: AsyncClient, status: NodeStatus, member: int, url: str) -> Self:
        """Register the gateway's URL, copy all keys, and delete those whose lease has ended."""
        written = await client.put(member_key(member), url, timeout=TIMEOUT_S)
        store = cls(client, status, member, url, written.revision)
        await store._load()
        await store.reap_ended()
        store._confirmed_at = time.monotonic()
        return store

    async def close(self) -> None:
        """End the watches, and close the client, which ends the other calls."""
        self.watches.fail_all(no_leader())
        await self.client.close()
        await asyncio.gather(*filter(None, (self._syncing, self._next_sync)), return_exceptions=True)

    def problem(self) -> str:
        """Return why the gateway cannot serve requests; empty if it can."""
        if self.is_replaced:
            return "the cluster's data was replaced, and the gateway has not copied it yet"
        if (silent_s := time.monotonic() - self._confirmed_at) > SILENCE_S:
            return f"no leader has answered for {silent_s:.0f} s" + (f": {self.failure}" if self.failure else "")
        return ""

    def header(self, revision: int = 0) -> ResponseHeader:
        """Return the header of a response; by default with the mirror's revision."""
        return ResponseHeader(self._cluster_id, self.member, revision or self.mirror.revision, self.status.term)

    async def call(self, request: Request[T]) -> T:
        """Send a request, and return the answer if it comes from the store that the mirror has copied."""
        answer = await self.client.call(request, timeout=TIMEOUT_S)
        await self._verify()
        return answer

    async def _verify(self) -> None:
        """Raise NotDone unless the answers so far came from the store that the mirror has copied."""
        # A cluster that is formatted again may get its former id. Its nodes restart, so the client connects again.
        while not self.is_replaced and (connections := self.client.counters["connections"]) != self._connections:
            item = await self.client.get(member_key(self.member), timeout=TIMEOUT_S)
            self.is_replaced |= item is None or item.mod_revision < self._registered
            self._connections = connections
        if self.is_replaced:
            raise NotDone("the cluster's data was replaced")

    async def _read(self, query: kv.KvQuery, expected: type[T]) -> T:
        return expect((await self.call(Read(0, kv.encode(query)))).result, expected)

    # The mirror.

    async def sync(self) -> None:
        """Return when the mirror has every write that ended before this call. Callers that wait share one read."""
        if self._next_sync is None:
            self._next_sync = asyncio.create_task(self._sync_after(self._syncing))
            # All callers may be gone before it fails.
            self._next_sync.add_done_callback(lambda task: task.cancelled() or task.exception())
        await asyncio.shield(self._next_sync)

    async def _sync_after(self, running: asyncio.Task[None] | None) -> None:
        if running is not None and not running.done():
            await asyncio.wait([running])
        self._syncing, self._next_sync = self._next_sync, None
        goal = None
        while goal is None or self.mirror.revision < goal:
            # Only the result of WithTtls has the store's revision.
            found = await self._read(kv.WithTtls(kv.Changes(b"", self.mirror.revision, PAGE_ITEMS)), kv.TtlsResult)
            assert isinstance(found.result, kv.ChangesResult)
            goal = found.revision if goal is None else goal
            if not self._apply(found.result):
                await self._load()
        self._confirmed_at = time.monotonic()

    async def follow(self) -> None:
        """Wait for the next changes, apply them, and delete the keys of the leases that they end."""
        if not self.watches.count:
            await asyncio.sleep(UNWATCHED_PAUSE_S)
        query = kv.Changes(b"", self.mirror.revision, PAGE_ITEMS)
        answer = await self.call(Watch(0, kv.encode(query), POLL_MS))
        if not self._apply(expect(answer.result, kv.ChangesResult)):
            await self.sync()
        await self.reap_ended()

    def _apply(self, result: kv.ChangesResult) -> bool:
        """Return False if the node has lost changes that the mirror needs."""
        if result.lost_before > self.mirror.revision:
            return False
        self.watches.notify(self.mirror.apply(result))
        return True

    async def _load(self) -> None:
        items, revision = await self._list_all()
        history: list[kv.Change] = []
        after = through = 0
        while through < revision:
            found = await self._read(kv.Changes(b"", through, PAGE_ITEMS), kv.ChangesResult)
            history += found.changes
            after, through = max(after, found.lost_before), found.through
        if revision > self.mirror.revision:
            self.mirror = Mirror(items, revision)
            self.mirror.add_history(
                [each for each in history if after < each.revision <= revision], min(after, revision)
            )
            self.watches.continue_in(self.mirror)

    async def _list_all(self) -> tuple[list[kv.KeyValue], int]:
        """Return all keys at one revision, and that revision."""
        while True:
            pages, items = Paginator(self._read, kv.List(b""), page_keys=kv.LIST_ITEMS_MAX), []
            with suppress(Compacted):
                while page := await pages.next():
                    items += page
                return items, pages.page.revision or 0

    # Writes.

    async def transact(self, evaluate: Callable[[Evaluation], T]) -> T:
        """Run a request that depends on the state, and return its response.

        The writes are planned on the mirror, and sent with conditions on everything that decided them. The first plan
        uses the mirror as it is. An error, or a response without writes, counts only after a `sync()`.
        """
        is_current, deadline = False, time.monotonic() + TIMEOUT_S
        while True:
            plan = Evaluation(self.mirror, self.header)
            try:
                response = evaluate(plan)
                command = plan.command() if plan.writes else None
            except EtcdError as error:
                if is_current and isinstance(error, LeaseNotFound) and self.mirror.orphans(error.lease):
                    await self.reap(error.lease)
                elif is_current:
                    raise
            else:
                if command is None and is_current:
                    return response
                if command is not None and (done := await self.write(command)):
                    with after_write():
                        await self.reach(done.revision)
                        return evaluate(Evaluation(self.mirror, self.header, done))
            if is_current and time.monotonic() > deadline:
                raise too_many_requests()
            await self.sync()
            is_current = True

    async def reach(self, revision: int) -> None:
        """Return when the mirror has this revision, which a write has returned."""
        await (self.sync() if self.mirror.revision < revision else self._verify())

    async def write(self, command: kv.Transact) -> kv.Transacted:
        """Apply a transaction exactly once."""
        try:
            return await self.client.txn(map(_Encoded, command.when), map(_Encoded, command.then), timeout=TIMEOUT_S)
        except Refused as error:
            is_old = error.code is ErrorCode.BAD_REQUEST or error.reason_code == Refusal.OLD_MEMBER
            if is_old and kv.level_of(command) == kv.RANGE_LEVEL:
                reason = (
                    "a write that depends on a range needs raftnode 0.3.0 on all members: see raftctl status -o wide"
                )
                raise EtcdError(Code.FAILED_PRECONDITION, reason) from error
            raise

    # What leases leave behind. Every gateway tries to delete it, and the conditions let one succeed.

    async def reap(self, lease: int) -> None:
        """Delete the keys of a lease that has ended. A client learns of that end only afterwards."""
        while orphans := self.mirror.orphans(lease):
            await self._delete_unchanged([(item.key, item.mod_revision) for item in orphans])
        self.mirror.ended.discard(lease)

    async def reap_ended(self) -> None:
        """Delete the keys of all leases that have ended."""
        while self.mirror.ended:
            await asyncio.gather(*map(self.reap, list(self.mirror.ended)[: kv.OPERATIONS_MAX]))

    async def sweep(self) -> None:
        """Delete the marks that no longer attach a key, and the transient puts, which only the history needs."""
        stale = [(mark_key(lease, key), revision) for lease, key, revision in self.mirror.stale_marks()]
        if self.mirror.transient_at:
            stale.append((TRANSIENT, self.mirror.transient_at))
        await self._delete_unchanged(stale)

    async def _delete_unchanged(self, keys: list[tuple[bytes, int]]) -> None:
        """Delete keys in batches. Stop at a batch in which a key no longer has the given revision."""
        while batch := keys[: kv.OPERATIONS_MAX]:
            while sum(len(key) for key, _ in batch) > kv.CHANGED_KEY_BYTES_MAX:
                batch.pop()
            command = kv.Transact([kv.ModRevisionIs(*each) for each in batch], [kv.Delete(key) for key, _ in batch])
            done = await self.write(command)
            await self.sync()
            keys = keys[len(batch) :] if done else []
