"""Which keys count as the holders of a lock, also after a restart from a snapshot."""

import pytest

from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.kv.slots import Slots
from raftnode.machine.stream import frame_chunks
from raftnode.wire import kv
from raftnode.wire.snapshot import KV_FORMAT_LATER, KvBatch, KvHeader, KvTimes

KEYS = (b"a/1", b"a/2")
KEPT = [kv.PutExpiring(key, b"", 9000, 0) for key in KEYS]


def acquire(key: bytes, guard: bytes) -> kv.Transact:
    return kv.Transact([kv.CreateRevisionIs(key, 0), kv.CreateRevisionIs(guard, 0)], [kv.PutExpiring(key, b"", 9000)])


HELD = [acquire(b"a/1", b"a/2"), acquire(b"a/2", b"a")]


def after(commands: list[kv.KvCommand], machine: KvMachine) -> KvMachine:
    machine.raise_level(2)
    for command in commands:
        machine.apply(machine.revision + 1, kv.encode(command))
    return machine


def is_free(machine: KvMachine) -> bool:
    return Slots(machine, b"a", 1).find_free(()) is not None


@pytest.mark.parametrize(
    ("commands", "expected"),
    [
        (KEPT, True),
        ([*KEPT, *HELD], True),
        ([acquire(key, key + b"/2") for key in KEYS], True),
        (HELD, False),
        ([*HELD, kv.Put(b"a/1", b"renamed"), kv.PutExpiring(b"a/2", b"", 3_600_000)], False),
        ([*HELD, kv.Delete(b"a/1"), *KEPT], True),
    ],
)
def test_only_the_creation_of_a_key_makes_it_a_slot(commands: list[kv.KvCommand], expected: bool) -> None:
    machine, restarted = after(commands, KvMachine()), KvMachine()
    restarted.restore(machine.snapshot())
    assert is_free(machine) == is_free(restarted) == expected


def test_keys_from_an_older_snapshot_may_be_slots_until_they_are_created_again() -> None:
    """The digest for `cluster verify` does not depend on that."""
    known, machine = after(KEPT, KvMachine()), KvMachine()
    records, times = KvBatch([known.record(key) for key in KEYS]), KvTimes([(key, 9000, 0) for key in KEYS])
    parts = KvHeader(KV_FORMAT_LATER, 2, 2, 2, 0, 2), records, times
    machine.restore(chunk for part in parts for chunk in frame_chunks(part))
    machine.restore(machine.snapshot())
    assert list(machine.times_input()) == list(known.times_input())
    assert not is_free(machine)
    assert is_free(after([kv.Delete(b"a/1"), *KEPT], machine))
