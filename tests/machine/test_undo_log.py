"""All parts of a long list show the state of the first one, for as long as the changes since then are known."""

import random

import pytest

from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.kv.undo_log import UndoLog
from raftnode.wire import kv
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
    query(machine, kv.List(b"", limit=3))
    apply(machine, 11, kv.Put(b"11", b""))
    assert part(machine, b"05", 10).revision == 11, "a list that does not go on needs no record"
    apply(machine, 12, kv.Delete(b"05"))
    assert part(machine, b"05", 11).items[0].key == b"05"
    assert part(machine, b"05", 13).revision == 12, "a revision that does not exist yet"
    machine.restore(machine.snapshot())
    result = part(machine, b"05", 11)
    assert (result.items[0].key, result.revision) == (b"06", 12)


@pytest.mark.parametrize("former", [None, b"x" * 100])
def test_the_past_is_bounded_and_ends_when_no_list_needs_it(former: bytes | None) -> None:
    """The older half is forgotten, and everything if no list has asked for a part since then."""
    past = UndoLog(0, changes_max=10, bytes_max=2000)
    answers = []
    for revision in range(1, 30):
        answers.append(past.append(revision, b"k", former))
        if not answers[-1]:
            break
    assert past.since > 0
    assert past.read(past.since - 1, b"", b"", iter([])) is None
    assert 10 < len(answers) < 20
    assert past.read(past.since, b"", b"", iter([])) is not None
    assert past.append(30, b"k", former), "a list needs it again"
