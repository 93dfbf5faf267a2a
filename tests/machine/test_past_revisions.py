"""A list shows a past revision for as long as the history has the former records."""

import random
from unittest.mock import Mock

import pytest

from raftnode.machine.kv import history
from raftnode.machine.kv.machine import KvMachine
from raftnode.wire import kv
from raftnode.wire.leases import Grant, Revoke
from raftnode.wire.txn import Assign, Txn
from tests.machine.kv_calls import apply, query


def part(machine: KvMachine, start: bytes, revision: int, prefix: bytes = b"") -> kv.ListResult:
    """Return three keys of a list."""
    result = query(machine, kv.List(prefix, start, 3, revision=revision))
    assert isinstance(result, kv.ListResult)
    return result


@pytest.mark.parametrize("seed", range(30))
def test_a_list_in_parts_is_one_state_while_keys_change(seed: int) -> None:
    """Keys are added, written, removed and added again between its parts. Two lists may be read at once."""
    chance = random.Random(seed)
    machine = KvMachine()
    index = 0

    def write(count: int) -> None:
        nonlocal index
        for _ in range(count):
            index += 1
            key = b"%s%02d" % (chance.choice([b"a", b"b"]), chance.randrange(30))
            apply(machine, index, kv.Put(key, b"%d" % index) if chance.random() < 0.6 else kv.Delete(key))

    write(60)
    lists = []
    for prefix in (b"", b"a"):
        write(3)
        whole = query(machine, kv.List(prefix))
        first = part(machine, b"", 0, prefix)
        lists.append((prefix, whole, first, list(first.items)))
    for prefix, whole, result, items in lists:
        assert isinstance(whole, kv.ListResult)
        while result.more:
            write(chance.randrange(8))
            result = part(machine, items[-1].key + b"\0", whole.revision, prefix)
            assert result.revision == whole.revision
            items += result.items
        assert items == whole.items


def test_a_state_that_is_not_known_any_more_is_not_shown() -> None:
    """The result has the present revision instead, from which the list can go on as one state."""
    machine = KvMachine()
    for index in range(1, 11):
        apply(machine, index, kv.Put(b"%02d" % index, b""))
    apply(machine, 11, kv.Put(b"11", b""))
    assert part(machine, b"05", 10).revision == 10
    apply(machine, 12, kv.Delete(b"05"))
    assert part(machine, b"05", 11).items[0].key == b"05"
    assert part(machine, b"05", 13).revision == 12, "a revision that does not exist yet"
    machine.restore(machine.snapshot())
    result = part(machine, b"05", 11)
    assert (result.items[0].key, result.revision) == (b"06", 12)


def test_a_deletion_of_large_values_limits_past_reads_but_opens_no_gap_for_watches() -> None:
    machine = KvMachine(changes_bytes_max=10_000)
    machine.raise_level(2)
    for index in range(1, 11):
        apply(machine, index, kv.Put(b"k%d" % index, bytes(1000)))
    apply(machine, 11, kv.DeletePrefix(b"k"))
    assert part(machine, b"", 10).revision == 11
    found = query(machine, kv.Changes(b"", 10))
    assert (len(found.changes), found.lost_before) == (10, 0)


def test_a_key_of_a_past_revision_has_the_ttl_that_it_had_then() -> None:
    machine = KvMachine()
    machine.raise_level(4)
    commands = [
        kv.PutExpiring(b"a", b"", 6000),
        kv.Put(b"b", b""),
        Grant(7, 9000),
        Txn([], [Assign(b"c", b"", 7)]),
        kv.Delete(b"a"),
        kv.PutExpiring(b"b", b"", 7000),
        Revoke(7),
    ]
    for index, command in enumerate(commands, start=1):
        apply(machine, index, command)
        if index >= 4:
            assert query(machine, kv.WithTtls(kv.List(b"", revision=4))).ttls_ms == [6000, 0, 9000]


def rewritten(count: int, **limits: int) -> KvMachine:
    """Return a machine whose keys were created up to the revision `count`, and then written again."""
    machine = KvMachine(**limits)
    for index in range(2 * count):
        apply(machine, index + 1, kv.Put(b"%03d" % (index % count), b""))
    return machine


@pytest.mark.parametrize("step", [0, 1], ids=["one revision", "eight revisions"])
def test_readers_that_take_turns_cost_no_more_than_one_after_another(
    monkeypatch: pytest.MonkeyPatch, step: int
) -> None:
    machine = rewritten(300)
    monkeypatch.setattr(history, "numbers_at", looks := Mock(wraps=history.numbers_at))
    for page in range(0, 270, 3):
        for reader in reversed(range(8)):
            start = b"%03d" % (page + 3 * reader)
            assert part(machine, start, 300 + step * reader).items[0].key == start
    assert looks.call_count < 8 * 5 * 300


def test_the_cache_for_past_revisions_is_bounded_and_ends_with_them() -> None:
    machine = rewritten(300, changes_max=600)
    for revision in range(1, 600):
        part(machine, b"", revision)
        cached = machine._history._replaced.values()
        assert sum(len(each.records) for each in cached) <= history.CACHED_COPIES_MAX * 600
    for revision in range(1, 600):
        part(machine, b"", revision, b"absent")
    assert len(machine._history._replaced) == history.CACHED_LISTS_MAX
    for index in range(601, 1300):
        apply(machine, index, kv.Put(b"k", b""))
    assert not machine._history._replaced


@pytest.mark.parametrize("is_restored", [False, True])
def test_a_ttl_is_forgotten_with_its_record(is_restored: bool) -> None:
    """Another record may get the same id(). An undo would then bring a permanent key back with a TTL."""
    machine = KvMachine(changes_max=4)
    machine.raise_level(2)
    apply(machine, 1, kv.PutExpiring(b"a", b"", 6000))
    record = machine._records.get(b"a")
    apply(machine, 2, kv.Delete(b"a"))
    assert machine._history.former_ttl(record) == 6000
    if is_restored:
        machine.restore(machine.snapshot())
    for index in range(3, 10):
        apply(machine, index, kv.Put(b"b", b""))
    assert machine._history.former_ttl(record) == 0


def test_named_keys_are_read_only_within_the_range_of_their_list() -> None:
    """A caller's rights are checked for the prefix."""
    named = [b"150", b"099", b"100", b"120", b"120", b"1999", b"200"]
    found = query(rewritten(300), kv.WithTtls(kv.List(b"1", b"110"), named)).result
    assert ([item.key for item in found.items], found.more) == ([b"120", b"150"], False)
