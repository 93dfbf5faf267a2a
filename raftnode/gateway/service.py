"""What each call of etcd's API means. Every method checks the caller's rights, and raises only EtcdError.

store.py follows the cluster in the mirror of mirror.py, whose layout keys.py describes. checks.py and evaluation.py
handle transactions; deletions.py, leases.py and watches.py the calls of their names.
"""

import asyncio
import time
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator
from contextlib import aclosing, contextmanager
from typing import Final, Self

from raftnode.client import AsyncClient, ClientError
from raftnode.gateway import deletions, leases
from raftnode.gateway import messages as etcd
from raftnode.gateway.caller import Caller
from raftnode.gateway.checks import check_put, check_txn
from raftnode.gateway.errors import Code, EtcdError, etcd_error
from raftnode.gateway.evaluation import Evaluation, check_revision
from raftnode.gateway.keys import COMPACTED, Span, require
from raftnode.gateway.refusals import refusal as refusal
from raftnode.gateway.store import TIMEOUT_S, Store
from raftnode.gateway.watches import Stream
from raftnode.wire import kv
from raftnode.wire.client import GetStatus
from raftnode.wire.identity import Right

VERSION: Final = "3.5.21"
"""The version of etcd that the gateway reports. Clients choose their paths and features by it."""

SILENCE_S: Final = 5.0
"""A gateway is cut off if no leader has confirmed its mirror for this long."""
CHECK_S: Final = 1.0
SWEEP_S: Final = 10.0
RETRY_S: Final = 0.2


class Service:
    """Serves etcd's calls from the cluster of the node at the address `node`. Entering it may raise ClientError.

    `connect` returns a new client, because a client accepts only one cluster and a restore makes another. `url` is
    where clients reach this gateway. `log` takes a level, an event and fields.
    """

    def __init__(self, connect: Callable[[], AsyncClient], node: str, url: str, log: Callable[..., None]) -> None:
        self._connect = connect
        self._node = node
        self._url = url
        self._log = log
        self._failure = ""
        self._is_cut_off = False
        self._tasks: list[asyncio.Task[None]] = []
        self._store: Store

    async def __aenter__(self) -> Self:
        store = await self._open(unless="")
        assert store is not None, "every cluster has an id"
        self._store = store
        steps = (self._follow, 0.0), (self._confirm, CHECK_S), (self._judge, CHECK_S / 4), (self._sweep, SWEEP_S)
        self._tasks = [asyncio.create_task(self._repeat(step, pause_s)) for step, pause_s in steps]
        return self

    async def __aexit__(self, *_: object) -> None:
        for task in self._tasks:
            task.cancel()
        ends = await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._retire(self._store)
        for end in ends:
            if isinstance(end, Exception):
                raise end

    def health(self) -> str:
        """Return why the gateway cannot serve requests; empty if it can."""
        for task in self._tasks:
            if task.done():
                return "the gateway stops" if task.cancelled() else f"internal error: {task.exception()!r}"
        if self._store.is_replaced:
            return "the cluster's data was replaced, and the gateway has not copied it yet"
        if (silent_s := time.monotonic() - self._store.confirmed_at) > SILENCE_S:
            return f"no leader has answered for {silent_s:.0f} s" + (f": {self._failure}" if self._failure else "")
        return ""

    def gauges(self) -> dict[str, int]:
        """Return the present numbers for the metrics."""
        mirror, watchers = self._store.mirror, self._store.watches.count
        return {
            "revision": mirror.revision,
            "keys": len(mirror.keys),
            "leases": len(mirror.leases),
            "watchers": watchers,
        }

    # In the background.

    async def _open(self, unless: str) -> Store | None:
        """Return the store of the node's cluster; None if that cluster has the id `unless`."""
        client, store = self._connect(), None
        try:
            status = (await client.call(GetStatus(0), timeout=TIMEOUT_S)).status
            if status.cluster_id != unless:
                member = next((each.id for each in status.members if each.address == self._node), status.node_id)
                store = await Store.open(client, status, member, self._url)
            return store
        finally:
            if store is None:
                await client.close()

    async def _retire(self, store: Store) -> None:
        store.watches.fail_all(_no_leader())
        await store.close()

    async def _repeat(self, step: Callable[[], Awaitable[None]], pause_s: float) -> None:
        while True:
            await asyncio.sleep(pause_s)
            try:
                await step()
            except ClientError as error:
                self._failure = str(error)
                await asyncio.sleep(RETRY_S)

    async def _follow(self) -> None:
        await self._store.follow()
        await self._store.reap_ended()

    async def _sweep(self) -> None:
        await self._store.sweep()

    async def _confirm(self) -> None:
        """Let the leader confirm the mirror. If it does not, see whether the node now belongs to another cluster."""
        old = self._store
        try:
            await old.sync()
            self._failure = ""
            status = (await old.call(GetStatus(0))).status
            old.status = status if status.term >= old.status.term else old.status
        except ClientError:
            if (new := await self._open(unless="" if old.is_replaced else old.status.cluster_id)) is None:
                raise
            self._store = new
            self._log("warn", "gateway.reloaded", cluster_id=new.status.cluster_id, revision=new.mirror.revision)
            await self._retire(old)

    async def _judge(self) -> None:
        """End the watches of a gateway that is cut off, so that their clients try another."""
        reason = self.health()
        if reason:
            self._store.watches.fail_all(_no_leader())
        if reason and not self._is_cut_off:
            self._log("warn", "gateway.unhealthy", reason=reason)
        elif self._is_cut_off and not reason:
            self._log("info", "gateway.healthy")
        self._is_cut_off = bool(reason)

    @contextmanager
    def _serving(self) -> Iterator[Store]:
        """Give the store for one whole request, and translate the errors of its client."""
        try:
            if self._store.is_replaced:
                raise _no_leader()
            yield self._store
        except ClientError as error:
            raise etcd_error(error) from error

    # Keys.

    async def range(self, caller: Caller, request: etcd.RangeRequest) -> etcd.RangeResponse:
        """Read keys. A serializable read is linearizable too, because only the leader can prove the mirror right."""
        require(caller, Right.READ, Span.of(request.key, request.range_end))
        with self._serving() as store:
            await store.sync()
            return Evaluation(store.mirror, store.header).range(request)

    async def put(self, caller: Caller, request: etcd.PutRequest) -> etcd.PutResponse:
        """Write a key."""
        check_put(caller, request)
        with self._serving() as store:
            if request.lease or request.prev_kv or request.ignore_value or request.ignore_lease:
                return await store.transact(lambda evaluation: evaluation.put(request))
            done = await store.client.put(request.key, request.value, timeout=TIMEOUT_S)
            return etcd.PutResponse(store.header(done.revision))

    async def delete_range(self, caller: Caller, request: etcd.DeleteRangeRequest) -> etcd.DeleteRangeResponse:
        """Delete keys."""
        require(caller, Right.WRITE, Span.of(request.key, request.range_end))
        with self._serving() as store:
            return await deletions.delete_range(store, request)

    async def txn(self, caller: Caller, request: etcd.TxnRequest) -> etcd.TxnResponse:
        """Run a transaction."""
        check_txn(caller, request)
        with self._serving() as store:
            return await store.transact(lambda evaluation: evaluation.txn(request))

    async def compact(self, caller: Caller, request: etcd.CompactionRequest) -> etcd.CompactionResponse:
        """Refuse reads and new watches before a revision from now on. It frees nothing."""
        require(caller, Right.OPERATE)
        with self._serving() as store:
            while True:
                await store.sync()
                check_revision(request.revision, store.mirror.compacted + 1, store.mirror.revision)
                unchanged = kv.ModRevisionIs(COMPACTED, store.mirror.compacted_at)
                if done := await store.write(kv.Transact([unchanged], [kv.Put(COMPACTED, b"%d" % request.revision)])):
                    return etcd.CompactionResponse(store.header(done.revision))

    async def watch(
        self, caller: Caller, requests: AsyncIterator[etcd.WatchRequest]
    ) -> AsyncGenerator[etcd.WatchResponse, None]:
        """Serve a stream of watches. They continue after the last request."""
        with self._serving() as store:
            if self.health():
                raise _no_leader()
            stream = Stream(store.watches, caller)
            reader = asyncio.create_task(_read_watch_requests(store, stream, requests))
            try:
                async with aclosing(stream.responses()) as responses:
                    async for response in responses:
                        yield response
            finally:
                reader.cancel()
                stream.close()

    # Leases.

    async def lease_grant(self, caller: Caller, request: etcd.LeaseGrantRequest) -> etcd.LeaseGrantResponse:
        """Create a lease."""
        with self._serving() as store:
            return await leases.grant(store, caller, request)

    async def lease_revoke(self, caller: Caller, request: etcd.LeaseRevokeRequest) -> etcd.LeaseRevokeResponse:
        """End a lease."""
        with self._serving() as store:
            return await leases.revoke(store, caller, request)

    async def lease_keep_alive(
        self, caller: Caller, requests: AsyncIterator[etcd.LeaseKeepAliveRequest]
    ) -> AsyncGenerator[etcd.LeaseKeepAliveResponse, None]:
        """Renew a lease for each request."""
        async for request in requests:
            with self._serving() as store:
                yield await leases.keep_alive(store, caller, request)

    async def lease_time_to_live(
        self, caller: Caller, request: etcd.LeaseTimeToLiveRequest
    ) -> etcd.LeaseTimeToLiveResponse:
        """Return a lease's remaining time."""
        with self._serving() as store:
            return await leases.time_to_live(store, caller, request)

    async def lease_leases(self, caller: Caller, request: etcd.LeaseLeasesRequest) -> etcd.LeaseLeasesResponse:
        """List the leases."""
        with self._serving() as store:
            return await leases.list_all(store, caller)

    # The cluster.

    async def member_list(self, caller: Caller, request: etcd.MemberListRequest) -> etcd.MemberListResponse:
        """List the nodes, each with the URL of its gateway."""
        require(caller, Right.CONNECT)
        with self._serving() as store:
            # Patroni asks every gateway before it demotes its primary. Waiting would use up the rest of its lease.
            if self.health():
                raise _no_leader()
            await store.sync()
            members = []
            for each in await store.client.members(timeout=TIMEOUT_S):
                urls = [url] if (url := store.mirror.urls.get(each.id)) else []
                is_learner = each.kind in ("learner", "observer")
                members.append(etcd.Member(each.id, each.name, [f"http://{each.address}"], urls, is_learner))
            return etcd.MemberListResponse(store.header(), members)

    async def status(self, caller: Caller, request: etcd.StatusRequest) -> etcd.StatusResponse:
        """Return the status of a node that answers. It needs no leader."""
        require(caller, Right.CONNECT)
        with self._serving() as store:
            node = (await store.client.call(GetStatus(0), timeout=TIMEOUT_S)).status
            size = max(store.mirror.size, 1)  # Clients divide by it.
            return etcd.StatusResponse(
                store.header(),
                version=VERSION,
                dbSize=size,
                dbSizeInUse=size,
                leader=node.leader_id or 0,
                raftIndex=node.commit_index,
                raftTerm=node.term,
                raftAppliedIndex=node.applied_index,
                errors=[_no_leader().text] if self.health() or not node.leader_id else [],
                isLearner=any(m.id == store.member and m.kind in ("learner", "observer") for m in node.members),
            )

    async def alarm(self, caller: Caller, request: etcd.AlarmRequest) -> etcd.AlarmResponse:
        """List no alarms, because nodes have none."""
        require(caller, Right.CONNECT)
        if request.action is not etcd.AlarmAction.GET:
            raise refusal("Alarm")
        return etcd.AlarmResponse(self._store.header())

    async def defragment(self, caller: Caller, request: etcd.DefragmentRequest) -> etcd.DefragmentResponse:
        """Do nothing, because the store is in memory."""
        require(caller, Right.OPERATE)
        return etcd.DefragmentResponse(self._store.header())


def _no_leader() -> EtcdError:
    return EtcdError(Code.UNAVAILABLE, "no leader")


async def _read_watch_requests(store: Store, stream: Stream, requests: AsyncIterator[etcd.WatchRequest]) -> None:
    try:
        async for request in requests:
            if request.create_request is not None:
                await store.sync()
                stream.create(request.create_request)
            elif request.cancel_request is not None:
                stream.cancel(request.cancel_request.watch_id)
            elif request.progress_request is not None:
                await store.sync()
                stream.request_progress()
            await stream.has_room.wait()
    except Exception as error:
        stream.fail(error)
