"""The calls for keys: Range, Put, DeleteRange, Txn, Compact and Watch."""

import asyncio
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing, closing, nullcontext
from functools import partial
from itertools import islice, repeat
from typing import Final

from raftnode.gateway import messages as etcd
from raftnode.gateway.aborts import abort_error
from raftnode.gateway.caller import Caller
from raftnode.gateway.checks import check_put, check_reads, check_txn, keys_in_ranges, may_read_much, scanned_by
from raftnode.gateway.keys import Span
from raftnode.gateway.responses import Outcome, Reading, check_revision, shows_keys
from raftnode.gateway.store import Store, after_write
from raftnode.gateway.translation import command_for, deletion_for, has_writes
from raftnode.gateway.watches import Stream
from raftnode.wire import kv
from raftnode.wire.client import GetTtl
from raftnode.wire.gateway import COMPACTED
from raftnode.wire.identity import Right
from raftnode.wire.leases import lease_key
from raftnode.wire.txn import Assign, Cause, Decided, RequireRevision, Txn

BULK_KEYS: Final = 100
"""Reads of more keys are paced, because one `sync()` wakes all of them in the same iteration of the event loop."""


async def read(store: Store, caller: Caller, request: etcd.RangeRequest) -> etcd.RangeResponse:
    """Read keys. A serializable read is linearizable too, because only the leader can prove the mirror right."""
    caller.require(Right.READ, Span.of(request.key, request.range_end))
    await store.sync()
    if scanned_by(request, store.mirror) <= BULK_KEYS:
        return _read_mirror(store, request)
    return await _read_bulk(store, caller, partial(_read_mirror, store, request))


async def _read_bulk[T](store: Store, caller: Caller, respond: Callable[[], T]) -> T:
    """Build a response from many keys when the pacer allows it. It counts as the caller's work, even if it fails."""
    await store.pacer.wait()
    began = time.perf_counter()
    try:
        return respond()
    finally:
        caller.count_work(began)


def _read_mirror(store: Store, request: etcd.RangeRequest) -> etcd.RangeResponse:
    if request.revision > 0:
        check_revision(request.revision, store.mirror.compacted, store.mirror.revision)
    return Reading(store.mirror, store.header(store.mirror.revision)).range(request)


async def put(store: Store, caller: Caller, request: etcd.PutRequest) -> etcd.PutResponse:
    """Write a key."""
    check_put(caller, request)
    # Outside a transaction, etcd reports a missing lease before a missing key.
    if request.lease and request.ignore_value and (await store.call(GetTtl(0, lease_key(request.lease)))).item is None:
        raise abort_error(Cause.LEASE_NOT_FOUND)
    if request.lease or request.prev_kv or request.ignore_value or request.ignore_lease:
        response = await _transact(store, caller, etcd.TxnRequest(success=[etcd.RequestOp(request_put=request)]))
        assert response.responses[0].response_put is not None
        return response.responses[0].response_put
    done = await store.write(kv.Put(request.key, request.value), kv.PutResult, caller)
    return etcd.PutResponse(store.header(done.revision))


async def txn(store: Store, caller: Caller, request: etcd.TxnRequest) -> etcd.TxnResponse:
    """Run a transaction."""
    check_txn(caller, request, store.options.max_txn_ops)
    return await _transact(store, caller, request)


async def _transact(store: Store, caller: Caller, request: etcd.TxnRequest) -> etcd.TxnResponse:
    reads_much = may_read_much(request)
    # Clients do not repeat a write at another gateway, so a compare-and-swap waits for the copy only if it fails.
    if not store.copied.is_set() and (reads_much or shows_keys(request, repeat(True))):
        await store.sync()
    scanned = check_reads(request, store.mirror) if reads_much else len(request.success) + len(request.failure)
    command = command_for(request, store.mirror.readable_from, caller.lease_owner)
    began, keys = time.perf_counter(), keys_in_ranges(request, store.mirror)
    try:
        done = await (store.write(command, Decided, caller) if has_writes(command) else store.evaluate(command))
    finally:
        if keys:
            caller.count_work(began, keys)
    if not shows_keys(request, iter(done.path)):
        return Outcome(store.mirror, store.header, done).txn(request)
    with after_write() if any(done.counts) else nullcontext():
        await store.reach(done.revision)
        if scanned <= BULK_KEYS:
            return Outcome(store.mirror, store.header, done).txn(request)
        return await _read_bulk(store, caller, lambda: Outcome(store.mirror, store.header, done).txn(request))


async def compact(store: Store, caller: Caller, request: etcd.CompactionRequest) -> etcd.Response:
    """Refuse reads and new watches before a revision from now on. It frees nothing."""
    caller.require(Right.OPERATE)
    revision = max(request.revision, 0)
    command = Txn([], [RequireRevision(revision), RequireRevision(revision - 1), Assign(COMPACTED, b"%d" % revision)])
    return etcd.Response(store.header((await store.write(command, Decided, caller)).revision))


async def delete_range(store: Store, caller: Caller, request: etcd.DeleteRangeRequest) -> etcd.DeleteRangeResponse:
    """Delete keys. It takes one revision, unless there are more keys than one log entry can delete."""
    caller.require(Right.WRITE, Span.of(request.key, request.range_end))
    if request.prev_kv and request.range_end:
        # This raises an error if the response would be too large.
        await read(store, caller, etcd.RangeRequest(request.key, request.range_end))
    response, more = etcd.DeleteRangeResponse(), True
    while more:
        began = time.perf_counter()
        with after_write() if response.deleted else nullcontext():
            done = await store.write(deletion_for(request), kv.Deleted, caller)
        caller.count_work(began, done.count)
        response.header, more = store.header(done.revision), done.more
        response.deleted += done.count
        if request.prev_kv and done.count:
            with after_write():
                await store.reach(done.revision)
                check_revision(done.revision - 1, store.mirror.readable_from, store.mirror.revision)
            changes = islice(store.mirror.changes_after(done.revision - 1), done.count)
            response.prev_kvs += filter(None, (change.old for change in changes))
    return response


async def watch(
    store: Store, caller: Caller, requests: AsyncIterator[etcd.WatchRequest]
) -> AsyncGenerator[etcd.WatchResponse]:
    """Serve a stream of watches. They continue after the last request, and through an outage."""
    with closing(Stream(store.watches, caller)) as stream:
        reader = asyncio.create_task(stream.read_requests(requests, store.try_sync))
        try:
            async with aclosing(stream.responses()) as responses:
                async for response in responses:
                    yield response
        finally:
            reader.cancel()
