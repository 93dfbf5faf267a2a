"""history() and delete_prefix()."""

import asyncio
import random
from typing import Any

import pytest

from raftnode.client import AsyncClient, Client, History, OutcomeUnknown
from raftnode.client.dispatch.blocking import run
from raftnode.client.keys.history import read_history
from raftnode.client.keys.reading import expect
from raftnode.machine.kv.machine import KvMachine
from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.support.fake_node import FakeCluster


def test_history_has_the_changes_of_this_key_only(client: Client) -> None:
    first = client.put("a", "1").revision
    client.put("ab", "other")
    client.delete("a")
    last = client.put("a", "2").revision
    history = client.history("a")
    assert [change.value for change in history.changes] == [b"1", None, b"2"]
    assert (history.lost_before, history.revision, history.current) == (0, last, client.get("a"))
    assert [history.value_at(at) for at in (first - 1, first, last - 1, last)] == [None, b"1", None, b"2"]
    with pytest.raises(LookupError, match="in the future"):
        history.value_at(last + 1)
    assert client.history("b").changes == []


@pytest.mark.parametrize("seed", range(40))
def test_history_is_right_or_says_what_it_does_not_know(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Even if the node forgets changes between two of its answers."""
    monkeypatch.setattr("raftnode.machine.kv.history.SCANNED_MAX", 3)
    choose = random.Random(seed)
    machine = KvMachine(changes_max=12)
    values: list[bytes | None] = [None]
    changed: list[int] = []

    def write(count: int) -> None:
        for index in range(len(values), len(values) + count):
            key, value = choose.choice([b"a", *[b"ab"] * (seed % 9)]), choose.choice([None, *[b"%d" % index] * 2])
            machine.apply(index, kv.encode(kv.Delete(key) if value is None else kv.Put(key, value)))
            values.append(value if key == b"a" else values[-1])
            changed.extend([index] if values[-1] != values[-2] else [])

    async def read(query: kv.Changes) -> kv.ChangesResult:
        write(choose.randrange(6))
        return expect(machine.query(kv.encode(query)), kv.ChangesResult)

    write(choose.randrange(40))
    history = run(read_history(b"a", expect(machine.query(kv.encode(kv.Get(b"a"))), kv.GetResult), read))
    known = [index for index in changed if history.lost_before < index <= history.revision]
    assert history.changes == [kv.Change(index, b"a", values[index]) for index in known]
    for revision in range(history.revision + 1):
        try:
            assert history.value_at(revision) == values[revision]
        except LookupError:
            assert history.lost_before
            assert revision < (known[0] if known else history.lost_before)


def fill(nodes: FakeCluster, count: int) -> None:
    for key in (b"tmp", b"tmq", *(b"tmp/%d" % number for number in range(count))):
        nodes.machine.apply(nodes.append(b"", "put"), kv.encode(kv.Put(key, b"")))


def test_delete_prefix_removes_more_keys_than_one_entry_can() -> None:
    async def main() -> None:
        async with AsyncClient(nodes.endpoints) as client:
            assert await client.delete_prefix("tmp/") == 1001
            assert [item.key async for item in client.list()] == [b"tmp", b"tmq"]
            assert [change.value for change in (await client.history("tmp/7")).changes] == [b"", None]
            with pytest.raises(ValueError, match="every key"):
                await client.delete_prefix("")

    with FakeCluster(level=2) as nodes:
        fill(nodes, 1001)
        asyncio.run(main())


def test_a_deletion_that_stops_halfway_does_not_claim_that_nothing_happened() -> None:
    def refuse_the_second(_node: int, request: Any) -> wire.Failed | None:
        is_second = isinstance(request, wire.Write) and request.sequence == 2
        return wire.Failed(request.id, wire.ErrorCode.DENIED, "no") if is_second else None

    with FakeCluster(level=2) as nodes, Client(nodes.endpoints) as client:
        fill(nodes, 1001)
        nodes.interfere = refuse_the_second
        with pytest.raises(OutcomeUnknown, match="1000 keys"):
            client.delete_prefix("tmp/")
        assert client.delete_prefix("tmp/") == 1


def test_a_key_that_one_revision_deleted_and_created_may_have_existed_before() -> None:
    found = History([kv.Change(5, b"k", None), kv.Change(5, b"k", b"new")], 3, 5, kv.KeyValue(b"k", b"new", 5, 5, 1))
    assert found.value_at(5) == b"new"
    with pytest.raises(LookupError):
        found.value_at(4)
