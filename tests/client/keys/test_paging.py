"""A list shows one revision, or raises Compacted."""

import asyncio
import math
from collections.abc import Iterable
from typing import Any

import pytest

from raftnode.client import AsyncClient, Client, Compacted, KeyValue, NotDone, Refused
from raftnode.client.dispatch.blocking import run
from raftnode.client.keys import paging
from raftnode.client.keys.reading import expect
from raftnode.client.watches.iterators import Listing
from raftnode.machine.kv.machine import KvMachine
from raftnode.wire import kv
from raftnode.wire.client import Read
from tests.client.helpers import asynchronously, put
from tests.support.fake_node import FakeCluster

CHANGES_MAX = 100
OLD = {b"k/%d" % number: b"old" for number in range(7)}


@pytest.fixture(autouse=True)
def small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(paging, "PAGE_KEYS", 2)
    monkeypatch.setattr(paging, "KEEP_ALIVE_S", math.inf)
    monkeypatch.setattr(paging, "READ_AHEAD_BYTES", 0)


@pytest.fixture
def slow(monkeypatch: pytest.MonkeyPatch) -> None:
    """Every step of a loop counts as slow."""
    monkeypatch.setattr(paging, "KEEP_ALIVE_S", -math.inf)


class Nodes:
    """Two machines with the same keys. The first one answers."""

    def __init__(self) -> None:
        self.machines = [KvMachine(CHANGES_MAX), KvMachine(CHANGES_MAX)]
        self.index = 0
        self.is_down = False
        for key, value in OLD.items():
            self.write(kv.Put(key, value))
        self.pages = paging.Paginator(self.read, kv.List(b"k/"))
        self.listing = Listing(self.pages)

    def write(self, command: kv.KvCommand, times: int = 1) -> None:
        for _ in range(times):
            self.index += 1
            for machine in self.machines:
                machine.apply(self.index, kv.encode(command))

    async def read(self, query: kv.KvQuery, expected: Any) -> Any:
        if self.is_down:
            raise NotDone("no node answers")
        return expect(self.machines[0].query(kv.encode(query)), expected)


def values(items: Iterable[KeyValue]) -> dict[bytes, bytes]:
    return {item.key: item.value for item in items}


def test_both_clients_list_one_revision(nodes: FakeCluster, client: Client) -> None:
    for key, value in OLD.items():
        put(nodes, key, value)

    async def story() -> None:
        async with AsyncClient(nodes.endpoints) as other:
            blocking, awaited = client.list(), other.list()
            first = next(blocking), await anext(awaited)
            put(nodes, b"k/6", b"new")
            put(nodes, b"k/7", b"new")
            assert values([first[0], *blocking]) == OLD
            assert values([first[1], *[item async for item in awaited]]) == OLD

    asyncio.run(story())


@pytest.mark.parametrize(("written", "reads_ahead"), [(b"other", False), (b"k/0", False), (b"k/6", True)])
def test_a_slow_loop_outlasts_what_the_node_remembers(slow: None, written: bytes, reads_ahead: bool) -> None:
    nodes, found, ahead = Nodes(), [], []
    for item in nodes.listing:
        found.append(item)
        ahead.append(nodes.pages.page.following is not None)
        nodes.write(kv.Put(written, b"new"), CHANGES_MAX // 4)
    assert (values(found), nodes.listing.revision, any(ahead)) == (OLD, len(OLD), reads_ahead)


def test_a_new_leader_continues_a_list_whose_unread_keys_are_unchanged() -> None:
    nodes = Nodes()
    first = next(nodes.listing)
    nodes.write(kv.Delete(b"k/1"))
    nodes.machines.reverse()
    assert values([first, *nodes.listing]) == OLD


@pytest.mark.parametrize("change", [kv.Put(b"k/6", b"new"), kv.Put(b"k/7", b""), kv.Delete(b"k/2")])
def test_a_new_leader_never_mixes_revisions(change: kv.KvCommand) -> None:
    nodes = Nodes()
    found = run(nodes.pages.next())
    nodes.write(change)
    nodes.machines.reverse()
    assert values(found + run(nodes.pages.next())) == dict(list(OLD.items())[:4])
    nodes.machines[0].restore(list(nodes.machines[0].snapshot()))
    for _ in range(2):
        with pytest.raises(Compacted) as raised:
            run(nodes.pages.next())
        assert raised.value.revision == len(OLD)


def test_a_forgotten_change_is_not_taken_for_none(slow: None) -> None:
    nodes = Nodes()
    next(nodes.listing)
    nodes.write(kv.Delete(b"k/6"))
    nodes.write(kv.Put(b"other", b""), 2 * CHANGES_MAX)
    with pytest.raises(Compacted):
        list(nodes.listing)


def test_a_local_read_does_not_continue_on_a_node_that_is_behind() -> None:
    nodes = Nodes()
    nodes.machines[0].apply(nodes.index + 1, kv.encode(kv.Delete(b"k/6")))
    next(nodes.listing)
    nodes.machines.reverse()
    with pytest.raises(Compacted):
        list(nodes.listing)


def test_an_outage_fails_only_the_step_that_needs_a_page(slow: None) -> None:
    nodes = Nodes()
    found = [next(nodes.listing)]
    nodes.is_down = True
    found.append(next(nodes.listing))
    with pytest.raises(NotDone):
        next(nodes.listing)
    nodes.is_down = False
    assert values([*found, *nodes.listing]) == OLD


@pytest.mark.parametrize("limit", [None, 1])
def test_both_clients_list_a_past_revision_or_fail(nodes: FakeCluster, client: Client, limit: int | None) -> None:
    for key, value in [*OLD.items(), *dict.fromkeys(OLD).items()]:
        put(nodes, key, value)
    expected = dict(list(OLD.items())[:limit])

    async def story(other: AsyncClient) -> None:
        assert values([item async for item in other.list(revision=7, limit=limit)]) == expected

    asynchronously(nodes, story)
    listing = client.list(revision=7, limit=limit)
    assert (values(listing), listing.revision) == (expected, 7)
    with pytest.raises(Refused):
        next(client.list(revision=15, limit=limit))
    with pytest.raises(ValueError, match="revision"):
        client.list(revision=0)
    nodes.machine.restore(list(nodes.machine.snapshot()))
    with pytest.raises(Compacted):
        next(client.list(revision=7, limit=limit))


@pytest.mark.parametrize("page_keys", [1, 2])
@pytest.mark.parametrize("options", [{}, {"keys_only": True}, {"start": "k/1"}, {"limit": 19}, {"revision": 20}])
def test_the_first_key_costs_three_pages_and_the_second_reads_ahead(
    nodes: FakeCluster, client: Client, slow: None, monkeypatch: pytest.MonkeyPatch, page_keys: int, options: Any
) -> None:
    def count(_node: int, request: Any) -> None:
        if isinstance(request, Read):
            asked.append(request)

    async def story(other: AsyncClient) -> None:
        asked.clear()
        awaited = other.list("k/", **options)
        await anext(awaited)
        assert len(asked) == 3
        await anext(awaited)
        assert len(asked) == pages

    monkeypatch.setattr(paging, "PAGE_KEYS", page_keys)
    monkeypatch.setattr(paging, "READ_AHEAD_BYTES", 10_000)
    for number in range(20):
        put(nodes, b"k/%c" % (ord("a") + number), b"")
    asked, nodes.interfere = [], count
    pages = math.ceil(options.get("limit", 20) / page_keys)
    listing = client.list("k/", **options)
    assert (listing.revision, next(listing).key, len(asked)) == (20, b"k/a", 3)
    next(listing)
    assert len(asked) == pages
    asynchronously(nodes, story)


@pytest.mark.parametrize(("page_keys", "taken"), [(3, 1), (2, 2), (1, 2)])
def test_a_list_within_the_budget_outlasts_any_step_but_the_first_of_a_long_list(
    monkeypatch: pytest.MonkeyPatch, page_keys: int, taken: int
) -> None:
    monkeypatch.setattr(paging, "PAGE_KEYS", page_keys)
    monkeypatch.setattr(paging, "READ_AHEAD_BYTES", 10_000)
    nodes = Nodes()
    found = [next(nodes.listing) for _ in range(taken)]
    nodes.write(kv.Put(b"k/6", b"new"), 2 * CHANGES_MAX)
    assert values([*found, *nodes.listing]) == OLD


def test_a_first_step_that_outlasts_the_history_ends_after_the_pages_that_were_read(
    slow: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(paging, "READ_AHEAD_BYTES", 10_000)
    nodes = Nodes()
    found = [next(nodes.listing)]
    nodes.write(kv.Put(b"k/6", b"new"), 2 * CHANGES_MAX)
    with pytest.raises(Compacted):
        found.extend(nodes.listing)
    assert values(found) == dict(list(OLD.items())[:6])


def test_a_longer_list_stays_ahead_by_the_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(paging, "READ_AHEAD_BYTES", 1)
    nodes = Nodes()
    for _ in range(3):
        run(nodes.pages.next())
        assert nodes.pages.page.following.following is None


def test_an_outage_while_reading_ahead_costs_one_request_and_no_key(monkeypatch: pytest.MonkeyPatch) -> None:
    async def read(query: kv.KvQuery, expected: Any) -> Any:
        asked.append(query)
        nodes.is_down = len(asked) == 4
        return await nodes.read(query, expected)

    monkeypatch.setattr(paging, "READ_AHEAD_BYTES", 10_000)
    nodes, asked = Nodes(), []
    listing = Listing(paging.Paginator(read, kv.List(b"k/")))
    found = [next(listing) for _ in range(6)]
    assert len(asked) == 4
    assert values([*found, *listing]) == OLD
