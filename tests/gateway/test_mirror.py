"""A mirror that is loaded while the store changes has the store's keys at every revision of its history."""

import asyncio
import random
from collections import UserDict

import pytest

from raftnode.gateway import mirror as mirror_module
from raftnode.gateway.keys import Span
from raftnode.gateway.loading import load_mirror
from raftnode.gateway.messages import RangeRequest, ResponseHeader, SortOrder
from raftnode.gateway.mirror import Mirror
from raftnode.gateway.responses import Reading
from raftnode.machine.kv import history, queries
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.kv.record import whole_record
from raftnode.wire.leases import Grant, Revoke
from raftnode.wire.replay import Record
from raftnode.wire.txn import Assign, DeleteRange, Txn
from tests.machine.kv_calls import apply, query


@pytest.mark.parametrize("seed", range(40))
def test_a_mirror_is_exact_although_the_store_changes_between_its_pages(monkeypatch, seed):
    monkeypatch.setattr(history, "SCANNED_MAX", 4)
    monkeypatch.setattr(queries, "LIST_ITEMS_MAX", 3)
    monkeypatch.setattr(mirror_module, "SORTED_ONE_BY_ONE", seed % 2 * 100)
    rng, states = random.Random(seed), [[]]
    machine = KvMachine(changes_bytes_max=rng.choice([40_000, 10**6]))
    machine.raise_level(4)

    def step():
        key, end = sorted(b"%02d" % rng.randrange(20) for _ in range(2))
        return DeleteRange(key, end) if rng.random() < 0.1 else Assign(end, bytes(rng.randrange(400)), rng.randrange(2))

    def write():
        txn = Txn([], [step() for _ in range(rng.randrange(5))])
        apply(machine, len(states), rng.choices([txn, Grant(1, 6000), Revoke(1)], [20, 5, 1])[0])
        states.append(list(map(whole_record, machine._records.between(b"", b""))))

    async def read(question, _):
        if rng.random() < 0.3:
            write()
        return query(machine, question)

    for _ in range(80):
        write()
    before = machine.revision
    mirror = asyncio.run(load_mirror(read))
    assert mirror.readable_from <= machine._history.readable_from
    assert mirror.revision >= before
    for revision in range(mirror.readable_from, mirror.revision + 1):
        count, items = mirror.scan(Span(b"0", b""), revision, {})
        found = [Record(i.key, i.value, i.create_revision, i.mod_revision, i.version, i.lease) for i in items]
        assert (count, found) == (len(states[revision]), states[revision])
    assert [item.key for item in mirror.attached(1)] == [each.key for each in states[mirror.revision] if each.lease]


@pytest.mark.parametrize(
    "options",
    [
        {"limit": 5},
        {"count_only": True},
        {"limit": 5, "sort_order": SortOrder.DESCEND},
        {"limit": 5, "keys_only": True},
    ],
)
@pytest.mark.parametrize(("revision", "count"), [(1, 1000), (0, 999)])
def test_a_page_reads_only_its_own_keys(options, revision, count):
    class Counting(UserDict):
        reads = 0

        def __getitem__(self, key):
            self.reads += 1
            return self.data[key]

    mirror = Mirror((Record(b"k%03d" % number, b"", 1, 1, 1) for number in range(1000)), 1)
    mirror.apply([Record(b"k002", b"", 0, 2, 0)], 2, 10**6)
    mirror.keys = Counting(mirror.keys)
    page = Reading(mirror, ResponseHeader(revision=2)).range(RangeRequest(b"k", b"l", revision=revision, **options))
    assert (len(page.kvs), page.count) == (options.get("limit", 0), count)
    assert mirror.keys.reads < 10


def test_a_key_that_is_deleted_after_the_last_page_keeps_its_past(monkeypatch):
    """Former records can be larger than the new ones, and then take more answers."""
    monkeypatch.setattr(history, "ANSWER_BYTES_MAX", 1000)
    machine = KvMachine()
    machine.raise_level(4)
    apply(machine, 1, Txn([], [Assign(b"a", bytes(900)), Assign(b"b", bytes(900))]))
    machine.restore(machine.snapshot())

    async def read(question, _):
        answer = query(machine, question)
        for key in (b"a", b"b"):
            apply(machine, machine.revision + 1, DeleteRange(key))
        return answer

    mirror = asyncio.run(load_mirror(read))
    assert [mirror.scan(Span(b"a", b""), revision, {})[0] for revision in (1, 2, 3)] == [2, 1, 0]


def test_a_full_history_keeps_the_newest_revisions_that_fit():
    mirror = Mirror([], 0)
    for revision in range(1, 101):
        (change,) = mirror.apply([Record(b"%03d" % revision, bytes(1000), revision, revision, 1)], revision, 20_000)
    assert mirror.revision - mirror.readable_from - 20_000 // change.size in (0, 1, 2)
