"""DeleteRange. It is one revision, except for a prefix with more keys than one command of the store can delete."""

from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from functools import partial

from raftnode.client.keys.reading import expect
from raftnode.gateway.evaluation import check_revision
from raftnode.gateway.keys import OWN, Span
from raftnode.gateway.messages import DeleteRangeRequest, DeleteRangeResponse
from raftnode.gateway.store import TIMEOUT_S, Store, after_write
from raftnode.wire import kv
from raftnode.wire.client import Write

Step = Callable[[], Awaitable[tuple[DeleteRangeResponse, bool]]]
"""Deletes some keys at one revision, and says whether more are left."""


async def delete_range(store: Store, request: DeleteRangeRequest) -> DeleteRangeResponse:
    """Delete the keys of a checked request."""
    span = Span.of(request.key, request.range_end)
    step: Step
    if span == (b"\0", b""):
        step = partial(_delete_first, store, request)
    elif span.end == kv.prefix_end(span.start) and not OWN.startswith(span.start):
        step = partial(_delete_prefix, store, request)
    else:
        return await store.transact(lambda evaluation: evaluation.delete_range(request))
    total, more = DeleteRangeResponse(), True
    while more:
        with after_write() if total.deleted else nullcontext():
            part, more = await step()
        total = DeleteRangeResponse(part.header, total.deleted + part.deleted, total.prev_kvs + part.prev_kvs)
    return total


async def _delete_prefix(store: Store, request: DeleteRangeRequest) -> tuple[DeleteRangeResponse, bool]:
    # `delete_prefix()` does not return the revision. The client never repeats a write without a session.
    written = await store.client.call(Write(0, 0, 1, 0, kv.encode(kv.DeletePrefix(request.key))), timeout=TIMEOUT_S)
    done = expect(written.result, kv.Deleted)
    response = DeleteRangeResponse(store.header(done.revision), done.count)
    if request.prev_kv and done.count:
        with after_write():
            await store.reach(done.revision)
            check_revision(done.revision - 1, store.mirror.readable_from, store.mirror.revision)
        response.prev_kvs = store.mirror.scan(Span.of(request.key, request.range_end), done.revision - 1)[: done.count]
    return response, done.more


async def _delete_first(store: Store, request: DeleteRangeRequest) -> tuple[DeleteRangeResponse, bool]:
    """Delete the first keys of all. DeletePrefix would also delete the gateway's own keys."""
    await store.sync()
    rest = store.mirror.scan(Span.of(request.key, request.range_end), store.mirror.revision)[kv.OPERATIONS_MAX :]
    first = DeleteRangeRequest(request.key, rest[0].key if rest else request.range_end, request.prev_kv)
    return await store.transact(lambda evaluation: evaluation.delete_range(first)), bool(rest)
