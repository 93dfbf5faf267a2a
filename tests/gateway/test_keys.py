"""Ranges, transactions and deletions, also when another client's write overtakes the gateway's."""

import asyncio
from typing import Any

import pytest

from raftnode.gateway import checks, responses
from raftnode.gateway.caller import ANONYMOUS
from raftnode.gateway.messages import (
    CompactionRequest,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    KeyValue,
    PutRequest,
    RangeRequest,
    RequestOp,
    SortOrder,
    SortTarget,
    TxnRequest,
)
from raftnode.machine.kv import txn as store_txn
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.gateway import COMPACTED, GATEWAY, member_key
from tests.gateway.services import EVERYTHING, Gateways, error_of, keys, put, read, txn, under, with_gateways

COMPACTED_TEXT = "mvcc: required revision has been compacted"


@with_gateways
async def test_a_range_sorts_filters_and_limits_and_counts_all_its_keys(gateways: Gateways) -> None:
    one, two = await gateways.start(1), await gateways.start(2)
    a, b, _ = [await put(one, key, value) for key, value in ((b"a", b"2"), (b"b", b"3"), (b"c", b"1"))]
    again = await put(one, b"a", b"2")
    assert await read(two, key=b"a", serializable=True) == [KeyValue(b"a", a, again, 2, b"2")]
    assert await keys(two) == [b"a", b"b", b"c"], "without the gateway's own keys"
    assert await keys(two, key=b"a", range_end=b"c") == [b"a", b"b"]
    assert await keys(two, key=b"c", range_end=b"a") == []
    assert await keys(two, **EVERYTHING, sort_target=SortTarget.VALUE) == [b"c", b"a", b"b"]
    assert await keys(two, **EVERYTHING, max_create_revision=b, min_mod_revision=b + 1) == [b"a"]
    request = RangeRequest(**EVERYTHING, limit=1, keys_only=True, sort_order=SortOrder.DESCEND)
    found = await two.range(ANONYMOUS, request)
    assert ([(item.key, item.value) for item in found.kvs], found.more, found.count) == ([(b"c", b"")], True, 3)


@with_gateways
async def test_a_past_revision_can_be_read_until_it_is_compacted(gateways: Gateways) -> None:
    one, two = await gateways.start(1), await gateways.start(2)
    first = await put(one, b"a", b"1")
    second = await put(one, b"a", b"2")
    await one.delete_range(ANONYMOUS, DeleteRangeRequest(b"a"))
    last = await put(one, b"b")
    assert await read(two, **EVERYTHING, revision=first) == [KeyValue(b"a", first, first, 1, b"1")]
    assert "future revision" in await error_of(read(two, key=b"a", revision=last + 1))
    await one.compact(ANONYMOUS, CompactionRequest(second))
    assert await error_of(read(two, key=b"a", revision=first)) == COMPACTED_TEXT
    assert await error_of(two.compact(ANONYMOUS, CompactionRequest(second))) == COMPACTED_TEXT
    assert await keys(two, key=b"a", revision=second) == [b"a"]
    assert await read(await gateways.start(3), key=b"a", revision=second) == [KeyValue(b"a", first, second, 2, b"2")]


@with_gateways
async def test_comparisons_see_the_state_before_a_txn_and_reads_see_its_writes(gateways: Gateways) -> None:
    service = await gateways.start()
    inner = txn([Compare(key=b"a", version=0)], [PutRequest(b"b"), RangeRequest(**EVERYTHING)])
    done = await service.txn(ANONYMOUS, txn([], [RangeRequest(b"a"), PutRequest(b"a", b"1"), inner]))
    revision, nested = done.header.revision, done.responses[2].response_txn
    assert done.responses[0].response_range.kvs == []
    assert nested.succeeded
    expected = [KeyValue(b"a", revision, revision, 1, b"1"), KeyValue(b"b", revision, revision, 1)]
    assert nested.responses[1].response_range.kvs == expected == await read(service)


@pytest.mark.parametrize(
    ("compare", "rival"),
    [
        (Compare(key=b"p/new", target=CompareTarget.CREATE), kv.Put(b"p/new", b"")),
        (Compare(key=b"p/a", target=CompareTarget.VALUE, value=b"1"), kv.Put(b"p/a", b"2")),
        (Compare(CompareResult.GREATER, CompareTarget.CREATE, b"p/a"), kv.Delete(b"p/a")),
        (Compare(**under(b"q/")), kv.Put(b"q/new", b"")),
        (Compare(**under(b"p/"), version=1), kv.Put(b"p/a", b"1")),
        (Compare(**under(b"p/"), version=1), kv.Delete(b"p/a")),
        (Compare(**EVERYTHING, version=1), kv.Put(b"p/a", b"1")),
    ],
)
@with_gateways
async def test_a_txn_notices_a_write_that_overtakes_it(gateways: Gateways, compare: Compare, rival: Any) -> None:
    service = await gateways.start()
    await put(service, b"p/a", b"1")
    assert (await service.txn(ANONYMOUS, txn([compare]))).succeeded
    gateways.before_next_write(rival)
    done = await service.txn(ANONYMOUS, txn([compare], [PutRequest(b"r", b"then")], [PutRequest(b"r", b"else")]))
    assert not done.succeeded
    assert [(item.value, item.version) for item in await read(service, key=b"r")] == [(b"else", 1)]


@with_gateways
async def test_the_response_shows_the_state_at_the_write(gateways: Gateways) -> None:
    service = await gateways.start()
    gateways.before_next_write(kv.Put(b"a", b"rival"))
    assert (await service.put(ANONYMOUS, PutRequest(b"a", b"1", prev_kv=True))).prev_kv.value == b"rival"
    gateways.before_next_write(kv.Put(b"b", b""))
    done = await service.delete_range(ANONYMOUS, DeleteRangeRequest(b"a", b"c", prev_kv=True))
    assert [item.key for item in done.prev_kvs] == [b"a", b"b"]
    assert await keys(service) == []
    await put(service, b"a", prev_kv=True)
    gateways.before_next_write(kv.Delete(b"a"))
    assert (await service.delete_range(ANONYMOUS, DeleteRangeRequest(b"a"))).deleted == 0


@with_gateways
async def test_a_txn_notices_a_compaction_that_overtakes_it(gateways: Gateways) -> None:
    service = await gateways.start()
    first, second = await put(service, b"a"), await put(service, b"a", prev_kv=True)
    gateways.before_next_write(kv.Put(COMPACTED, b"%d" % second))
    request = txn([], [PutRequest(b"b"), RangeRequest(b"a", revision=first)])
    assert await error_of(service.txn(ANONYMOUS, request)) == COMPACTED_TEXT
    assert await keys(service) == [b"a"]


@with_gateways
async def test_of_three_gateways_one_writes_into_an_empty_range(gateways: Gateways) -> None:
    services = [await gateways.start(node) for node in (1, 2, 3)]
    requests = [txn([Compare(**under(b"p/"))], [PutRequest(b"p/%d" % number)]) for number in range(3)]
    done = await asyncio.gather(
        *(each.txn(ANONYMOUS, request) for each, request in zip(services, requests, strict=True))
    )
    assert sum(each.succeeded for each in done) == len(await keys(services[0])) == 1


@with_gateways
async def test_a_true_comparison_holds_however_often_its_key_is_written(gateways: Gateways) -> None:
    def overtake(_: int, request: Any) -> None:
        if isinstance(request, wire.Write):
            gateways.write(kv.Put(b"hot", b""))

    service = await gateways.start()
    gateways.cluster.interfere = overtake
    request = txn([Compare(CompareResult.GREATER, key=b"hot")], [PutRequest(b"a")])
    assert (await service.txn(ANONYMOUS, request)).succeeded


@with_gateways
async def test_a_txn_deletes_a_range_at_one_revision(gateways: Gateways) -> None:
    service = await gateways.start()
    for number in range(200):
        gateways.write(kv.Put(b"p/%d" % number, b""))
    done = await service.txn(ANONYMOUS, txn([], [DeleteRangeRequest(b"a", b"z"), RangeRequest(**EVERYTHING)]))
    assert (done.responses[0].response_delete_range.deleted, done.responses[1].response_range.count) == (200, 0)
    assert len(await keys(service, **EVERYTHING, revision=done.header.revision - 1)) == 200


@pytest.mark.parametrize("span", [under(b"p/"), EVERYTHING, {"key": b"a", "range_end": b"z"}])
@with_gateways
async def test_a_range_above_the_bound_is_deleted_in_steps_but_not_in_a_txn(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch, span: dict[str, bytes]
) -> None:
    monkeypatch.setattr(store_txn, "DELETED_KEYS_MAX", 10)
    service, count = await gateways.start(), 25
    names = [b"p/%04d" % number for number in range(count)]
    for name in names:
        gateways.write(kv.Put(name, b""))
    assert "too many operations" in await error_of(service.txn(ANONYMOUS, txn([], [DeleteRangeRequest(**span)])))
    done = await service.delete_range(ANONYMOUS, DeleteRangeRequest(**span, prev_kv=True))
    assert (done.deleted, [item.key for item in done.prev_kvs]) == (count, names)
    assert len(gateways.cluster.machine) == 1, "the gateway's URL stays"


def nested(depth: int) -> TxnRequest:
    return txn([], [nested(depth - 1)] if depth else [])


@pytest.mark.parametrize(
    ("request_", "text"),
    [
        (txn([], [], [PutRequest(b"")]), "key is not provided"),
        (txn([], [PutRequest(b"a", b"1", ignore_value=True)]), "value is provided"),
        (txn([], [PutRequest(b"a", lease=1, ignore_lease=True)]), "lease is provided"),
        (txn([], [PutRequest(b"b"), PutRequest(b"a", ignore_value=True)]), "key not found"),
        (txn([], [PutRequest(b"b"), PutRequest(b"a", lease=7)]), "requested lease not found"),
        (txn([], [], [PutRequest(b"a"), PutRequest(b"a")]), "duplicate key"),
        (txn([], [DeleteRangeRequest(b"a", b"c"), txn([], [PutRequest(b"b")])]), "duplicate key"),
        (txn([], [txn([], [PutRequest(b"a"), PutRequest(b"a")])]), "duplicate key"),
        (txn([], [RangeRequest(b"a")] * 129), "too many operations"),
        (txn([], [txn([], [RangeRequest(b"a")] * 60)] * 60), "too many operations"),
        (nested(130), "too many operations"),
        (TxnRequest(success=[RequestOp()]), "exactly one request"),
    ],
)
@with_gateways
async def test_an_invalid_txn_writes_nothing(gateways: Gateways, request_: TxnRequest, text: str) -> None:
    service = await gateways.start()
    assert text in await error_of(service.txn(ANONYMOUS, request_))
    assert await keys(service) == []


@with_gateways
async def test_a_response_that_is_too_large_becomes_a_shorter_page_if_it_has_a_limit(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(responses, "RESPONSE_BYTES_MAX", 10_000)
    service = await gateways.start()
    for key in (b"a", b"b", b"c"):
        await put(service, key, bytes(4000))
    page = await service.range(ANONYMOUS, RangeRequest(**EVERYTHING, limit=3))
    assert ([item.key for item in page.kvs], page.more, page.count) == ([b"a", b"b"], True, 3)
    assert "response is too large" in await error_of(read(service))
    request = txn([], [PutRequest(b"d"), RangeRequest(**EVERYTHING)])
    assert "the writes were applied" in await error_of(service.txn(ANONYMOUS, request))


@with_gateways
async def test_a_failure_after_the_write_does_not_say_that_nothing_happened(gateways: Gateways) -> None:
    service = await gateways.start()

    def fail_reads(_: int, request: Any) -> wire.Failed | None:
        if not isinstance(request, wire.Read | wire.Watch):
            return None
        return wire.Failed(0, wire.ErrorCode.NO_SPACE, "any error that means that nothing was done")

    gateways.cluster.interfere = fail_reads
    assert await error_of(put(service, b"a", prev_kv=True)) == "request timed out"
    assert gateways.cluster.machine.record(b"a") is not None


@with_gateways
async def test_foreign_keys_among_the_gateways_own_are_ignored(gateways: Gateways) -> None:
    before = await gateways.start(1)
    for key in (GATEWAY + b"x", GATEWAY + b"7", COMPACTED):
        gateways.write(kv.Put(key, b"\xff"))
    await put(before, b"a")
    assert await keys(before) == await keys(await gateways.start(2)) == [b"a"]


@with_gateways
async def test_a_txn_that_reads_all_keys_again_and_again_is_refused(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With 100,000 keys, 500 such reads stopped a gateway for a minute, and the leases of other clients expired."""
    monkeypatch.setattr(checks, "SCANNED_MAX", 10)
    service = await gateways.start()
    revisions = [await put(service, b"%d" % number) for number in range(20)]
    for each in (RangeRequest(**EVERYTHING, limit=1), RangeRequest(b"a", revision=revisions[0])):
        assert (await service.txn(ANONYMOUS, txn([], [each] * 2))).succeeded
        assert "too many operations" in await error_of(service.txn(ANONYMOUS, txn([], [each] * 4)))
        assert "too many operations" in await error_of(service.txn(ANONYMOUS, txn([], [txn([], [each] * 4)])))


@with_gateways
async def test_deleting_all_keys_survives_a_put_that_overtakes_it(gateways: Gateways) -> None:
    service = await gateways.start()
    for number in range(200):
        gateways.write(kv.Put(b"p/%03d" % number, b""))
    gateways.before_next_write(kv.Put(b"a", b""))
    assert (await service.delete_range(ANONYMOUS, DeleteRangeRequest(**EVERYTHING))).deleted == 201


@pytest.mark.parametrize("span", [under(b"p/"), EVERYTHING], ids=["prefix", "all"])
@with_gateways
async def test_a_deletion_whose_response_would_be_too_large_deletes_nothing(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch, span: dict[str, bytes]
) -> None:
    monkeypatch.setattr(responses, "RESPONSE_BYTES_MAX", 200_000)
    service = await gateways.start()
    for number in range(200):
        gateways.write(kv.Put(b"p/%03d" % number, bytes(1000)))
    assert "too large" in await error_of(service.delete_range(ANONYMOUS, DeleteRangeRequest(**span, prev_kv=True)))
    assert len(await keys(service, **span, keys_only=True)) == 200


@with_gateways
async def test_a_comparison_does_not_see_the_gateways_own_keys(gateways: Gateways) -> None:
    service = await gateways.start()
    assert (await service.txn(ANONYMOUS, txn([Compare(key=member_key(1))], [PutRequest(b"a")]))).succeeded


@with_gateways
async def test_a_missing_lease_comes_before_a_missing_key_only_outside_a_txn(gateways: Gateways) -> None:
    service, request = await gateways.start(), PutRequest(b"a", lease=7, ignore_value=True)
    assert await error_of(service.put(ANONYMOUS, request)) == "requested lease not found"
    assert await error_of(service.txn(ANONYMOUS, txn([], [request]))) == "key not found"


@with_gateways
async def test_a_small_read_passes_large_ones(gateways: Gateways, monkeypatch: pytest.MonkeyPatch) -> None:
    async def ask(request: RangeRequest) -> None:
        await service.range(ANONYMOUS, request)
        order.append(request)

    monkeypatch.setattr("raftnode.gateway.keyspace.BULK_KEYS", 1)
    monkeypatch.setattr("raftnode.gateway.pacer.SLICE_SECONDS", 0.0)
    service, order = await gateways.start(), []
    await put(service, b"a")
    await put(service, b"b")
    large, small = RangeRequest(b"a", b"c"), RangeRequest(b"a")
    await asyncio.gather(*map(ask, [large, large, large, small]))
    assert order == [large, small, large, large]


@pytest.mark.parametrize("write", [PutRequest(b"a"), txn([], [PutRequest(b"a")])])
@with_gateways
async def test_a_txn_may_write_only_on_failure(gateways: Gateways, write: PutRequest | TxnRequest) -> None:
    service = await gateways.start()
    assert not (await service.txn(ANONYMOUS, txn([Compare(key=b"a", version=1)], [], [write]))).succeeded
    assert await keys(service) == [b"a"]
