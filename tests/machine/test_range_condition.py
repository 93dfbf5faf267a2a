"""The condition on a range, which needs feature level 3."""

import random
from itertools import product

import pytest

from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.protocol import CommandRefused, LevelNeeded
from raftnode.wire.kv import RANGE_KEYS_MAX, BadCommand, Put, RangeIs, Transact, encode, range_prefix
from tests.machine.kv_calls import apply

KEYS = [bytes(key) for size in range(1, 5) for key in product((0, 1, 2, 254, 255), repeat=size)]


def test_the_condition_holds_only_for_the_exact_count_and_no_newer_write() -> None:
    rng, machine = random.Random(1), KvMachine()
    machine.raise_level(3)
    revisions = {key: index for index, key in enumerate(rng.sample(KEYS, 600), start=1)}
    for key, index in revisions.items():
        apply(machine, index, Put(key, rng.choice([b"", b"\xff"])))
    for _ in range(200):
        start, end = rng.choice(KEYS), rng.choice([b"", rng.choice(KEYS), rng.choice(KEYS)])
        found = [index for key, index in revisions.items() if start <= key and (not end or key < end)]
        count, newest = len(found), max(found, default=0)
        cases = [(count, newest, True), (count + 1, newest, False)]
        cases += [(count - 1, newest, False), (count, newest - 1, False)] if found else []
        for *numbers, held in cases:
            assert apply(machine, 1000, Transact([RangeIs(start, end, *numbers)], [])).held == held


def test_below_level_3_it_is_no_command_as_in_older_versions() -> None:
    machine, command = KvMachine(), Transact([RangeIs(b"a", b"b", 0, 0)], [Put(b"a", b"")])
    machine.raise_level(2)
    with pytest.raises(LevelNeeded) as needed:
        machine.check(encode(command))
    assert needed.value.level == 3
    assert machine.apply(1, encode(command)) == machine.apply(2, b"unknown")
    assert len(machine) == 0


@pytest.mark.parametrize("counts", [[-1], [RANGE_KEYS_MAX, 1]])
def test_the_counts_are_bounded(counts: list[int]) -> None:
    machine, command = KvMachine(), Transact([RangeIs(b"a", b"", count, 0) for count in counts], [])
    machine.raise_level(3)
    with pytest.raises(CommandRefused) as refused:
        machine.check(encode(command))
    assert apply(machine, 1, command) == BadCommand(str(refused.value))


@pytest.mark.parametrize(
    ("key", "end", "prefix"),
    [
        (b"a/", b"a0", b"a/"),
        (b"a/", b"a0\0", b"a"),
        (b"a/b", b"a/d", b"a/"),
        (b"a", b"a\0", b"a"),
        (b"a\xff", b"b", b"a\xff"),
        (b"a", b"", b""),
        (b"\xffa", b"", b"\xff"),
    ],
)
def test_range_prefix(key: bytes, end: bytes, prefix: bytes) -> None:
    assert range_prefix(key, end) == prefix
