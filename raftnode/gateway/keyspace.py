"""The calls for keys: Range, Put, DeleteRange, Txn, Compact and Watch."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, closing, nullcontext

from raftnode.client.keys.reading import expect
from raftnode.gateway import messages as etcd
from raftnode.gateway.caller import Caller
from raftnode.gateway.checks import check_put, check_txn
from raftnode.gateway.errors import no_leader
from raftnode.gateway.evaluation import Evaluation, check_revision
from raftnode.gateway.keys import COMPACTED, Span
from raftnode.gateway.store import TIMEOUT_S, Store, after_write
from raftnode.gateway.watches import Stream
from raftnode.wire import kv
from raftnode.wire.client import Write
from raftnode.wire.gateway import OWN
from raftnode.wire.identity import Right


async def read(store: Store, caller: Caller, request: etcd.RangeRequest) -> etcd.RangeResponse:
    """Read keys. A serializable read is linearizable too, because only the leader can prove the mirror right."""
    caller.require(Right.READ, Span.of(request.key, request.range_end))
    await store.sync()
    return Evaluation(store.mirror, store.header).range(request)


async def put(store: Store, caller: Caller, request: etcd.PutRequest) -> etcd.PutResponse:
    """Write a key."""
    check_put(caller, request)
    if request.lease or request.prev_kv or request.ignore_value or request.ignore_lease:
        return await store.transact(lambda evaluation: evaluation.put(request))
    done = await store.client.put(request.key, request.value, timeout=TIMEOUT_S)
    return etcd.PutResponse(store.header(done.revision))


async def txn(store: Store, caller: Caller, request: etcd.TxnRequest) -> etcd.TxnResponse:
    """Run a transaction."""
    check_txn(caller, request)
    return await store.transact(lambda evaluation: evaluation.txn(request))


async def compact(store: Store, caller: Caller, request: etcd.CompactionRequest) -> etcd.Response:
    """Refuse reads and new watches before a revision from now on. It frees nothing."""
    caller.require(Right.OPERATE)
    while True:
        await store.sync()
        check_revision(request.revision, store.mirror.compacted + 1, store.mirror.revision)
        unchanged = kv.ModRevisionIs(COMPACTED, store.mirror.compacted_at)
        if done := await store.write(kv.Transact([unchanged], [kv.Put(COMPACTED, b"%d" % request.revision)])):
            return etcd.Response(store.header(done.revision))


async def delete_range(store: Store, caller: Caller, request: etcd.DeleteRangeRequest) -> etcd.DeleteRangeResponse:
    """Delete keys. It takes one revision, except for a prefix with more keys than one command can delete."""
    span = Span.of(request.key, request.range_end)
    caller.require(Right.WRITE, span)
    if span == (b"\0", b""):
        step = _delete_first
    elif span.end == kv.prefix_end(span.start) and not OWN.startswith(span.start):
        step = _delete_prefix
    else:
        return await store.transact(lambda evaluation: evaluation.delete_range(request))
    if request.prev_kv:
        # This raises an error if the response would be too large.
        await read(store, caller, etcd.RangeRequest(request.key, request.range_end))
    total, more = etcd.DeleteRangeResponse(), True
    while more:
        with after_write() if total.deleted else nullcontext():
            part, more = await step(store, request)
        total = etcd.DeleteRangeResponse(part.header, total.deleted + part.deleted, total.prev_kvs + part.prev_kvs)
    return total


async def _delete_prefix(store: Store, request: etcd.DeleteRangeRequest) -> tuple[etcd.DeleteRangeResponse, bool]:
    """Delete the first keys of a prefix. Return the response, and whether more are left."""
    # `delete_prefix()` does not return the revision. The client never repeats a write without a session.
    written = await store.client.call(Write(0, 0, 1, 0, kv.encode(kv.DeletePrefix(request.key))), timeout=TIMEOUT_S)
    done = expect(written.result, kv.Deleted)
    response = etcd.DeleteRangeResponse(store.header(done.revision), done.count)
    if request.prev_kv and done.count:
        with after_write():
            await store.reach(done.revision)
            check_revision(done.revision - 1, store.mirror.readable_from, store.mirror.revision)
        response.prev_kvs = store.mirror.scan(Span.of(request.key, request.range_end), done.revision - 1)[: done.count]
    return response, done.more


async def _delete_first(store: Store, request: etcd.DeleteRangeRequest) -> tuple[etcd.DeleteRangeResponse, bool]:
    """Delete the first keys of all. DeletePrefix would also delete the gateway's own keys."""

    def delete(evaluation: Evaluation) -> tuple[etcd.DeleteRangeResponse, bool]:
        rest = evaluation.stored(Span.of(request.key, request.range_end))[kv.OPERATIONS_MAX :]
        first = etcd.DeleteRangeRequest(request.key, rest[0].key if rest else request.range_end, request.prev_kv)
        return evaluation.delete_range(first), bool(rest)

    return await store.transact(delete)


async def watch(
    store: Store, caller: Caller, requests: AsyncIterator[etcd.WatchRequest]
) -> AsyncGenerator[etcd.WatchResponse, None]:
    """Serve a stream of watches. They continue after the last request."""
    if store.problem():
        raise no_leader()
    with closing(Stream(store.watches, caller)) as stream:
        reader = asyncio.create_task(stream.read_requests(requests, store.sync))
        try:
            async with aclosing(stream.responses()) as responses:
                async for response in responses:
                    yield response
        finally:
            reader.cancel()
