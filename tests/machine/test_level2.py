"""The limits of the commands of feature level 2, who may write them, and how they are shown."""

from typing import Any

import pytest

from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.protocol import CommandRefused, LevelNeeded, Scope
from raftnode.machine.sessions.machine import SessionMachine
from raftnode.wire import kv
from raftnode.wire.kv import (
    CHANGED_KEYS_MAX,
    KEY_BYTES_MAX,
    OPERATIONS_MAX,
    TRANSACT_BYTES_MAX,
    TTL_MS_MAX,
    VALUE_BYTES_MAX,
    BadCommand,
    Change,
    Changes,
    ChangesResult,
    Clock,
    CreateRevisionIs,
    Delete,
    Deleted,
    DeletePrefix,
    Expire,
    GetKey,
    GetResult,
    Increment,
    KvCommand,
    List,
    ListResult,
    ModRevisionIs,
    Put,
    PutExpiring,
    Renew,
    Transact,
    ValueIs,
    encode,
)
from tests.machine.kv_calls import apply, query, watch


def later_machine(*keys: bytes, value: bytes = b"v") -> KvMachine:
    """Return a machine of level 2 with these keys, the first one at revision 1."""
    machine = KvMachine()
    machine.raise_level(2)
    for index, key in enumerate(keys, start=1):
        apply(machine, index, Put(key, value))
    return machine


LONG = b"k" * (KEY_BYTES_MAX + 1)
HALF = bytes(TRANSACT_BYTES_MAX // 2)


@pytest.mark.parametrize(
    ("command", "too_large"),
    [
        (PutExpiring(b"", b"", 1), False),
        (PutExpiring(LONG, b"", 1), True),
        (PutExpiring(b"k", bytes(VALUE_BYTES_MAX + 1), 1), True),
        (PutExpiring(b"k", b"", -1), False),
        (PutExpiring(b"k", b"", TTL_MS_MAX + 1), False),
        (DeletePrefix(b"", 0), False),
        (DeletePrefix(LONG), True),
        (Transact([ValueIs(b"", None)], []), False),
        (Transact([], [Put(LONG, b"")]), True),
        (Transact([], [], [GetKey(b"")]), False),
        (Transact([], [Put(b"a", HALF), Put(b"b", HALF)]), True),
        (Transact([ValueIs(b"a", HALF)], [Put(b"b", HALF)]), True),
        (Transact([], [GetKey(b"k")] * (OPERATIONS_MAX + 1)), True),
        (Transact([ModRevisionIs(b"k", 1)] * (OPERATIONS_MAX + 1), []), True),
        (Transact([], [Put(b"k", b""), Delete(b"k")]), False),
        (Transact([], [Delete(b"k", 4)]), False),
        (Transact([], [PutExpiring(b"k", b"", -1)]), False),
    ],
    ids=lambda value: kv.describe_command(encode(value))[:60] if isinstance(value, kv.KvCommand) else str(value),
)
def test_a_command_over_a_limit_is_refused_and_does_nothing_in_the_log(command: KvCommand, too_large: bool) -> None:
    """The leader refuses it. If an entry has it nevertheless, all nodes answer the same, and nothing changes."""
    machine = later_machine(b"k")
    before = machine.digest()
    with pytest.raises(CommandRefused) as refused:
        machine.check(encode(command))
    assert refused.value.too_large == too_large
    assert apply(machine, 2, command) == BadCommand(str(refused.value))
    assert machine.digest() == before


@pytest.mark.parametrize("command", [Expire([(b"k", 1)]), Renew([(b"k", 1)]), Clock(5)])
def test_a_client_may_not_write_what_a_leader_writes(command: KvCommand) -> None:
    """Otherwise a client could end the locks of others. Inside a transaction these are no operations at all."""
    machine = later_machine(b"k")
    with pytest.raises(CommandRefused, match="only a leader writes"):
        machine.check(encode(command))
    with pytest.raises(CommandRefused, match="only a leader writes"):
        machine.evaluate(encode(command))
    inside: Any = Transact([], [command])
    with pytest.raises(CommandRefused, match="not a key-value command"):
        machine.check(encode(inside))


def test_a_later_command_needs_its_level() -> None:
    """The leader then raises the level, if all members can follow."""
    machine = SessionMachine(KvMachine())
    with pytest.raises(LevelNeeded) as refused:
        machine.check_write(0, 1, 0, encode(DeletePrefix(b"tmp/")))
    assert refused.value.level == 2
    with pytest.raises(CommandRefused, match="the limit is 0"):
        machine.check_write(0, 1, 0, encode(DeletePrefix(b"tmp/", 0)))


def test_a_deletion_stops_at_a_thousand_keys_and_at_a_mebibyte_of_them() -> None:
    """A larger one would make an answer to watches that no frame can hold."""
    machine = later_machine(*[b"k%04d" % number for number in range(CHANGED_KEYS_MAX + 5)])
    listed = [(b"k%04d" % number, number + 1) for number in range(CHANGED_KEYS_MAX + 2)]
    assert apply(machine, 2000, Expire(listed)) == Deleted(2000, CHANGED_KEYS_MAX, True)
    assert apply(machine, 2001, DeletePrefix(b"k", 10**6)) == Deleted(2001, 5, False)
    machine = later_machine(*[b"%02d" % number + bytes(KEY_BYTES_MAX - 2) for number in range(20)])
    assert apply(machine, 50, DeletePrefix(b"")) == Deleted(50, 16, True)
    assert len(machine) == 4


def test_a_transaction_reads_64_kib_at_most() -> None:
    """A session remembers the result. The leader counts it from 4 KiB on."""
    machine = later_machine(b"a", b"b", value=bytes(40_000))
    before = machine.digest()
    command = Transact([], [Put(b"c", b""), GetKey(b"a"), GetKey(b"b")], [GetKey(b"a")])
    assert machine.check(encode(command)) == 64 * 1024
    result = apply(machine, 3, command)
    assert isinstance(result, BadCommand)
    assert "the limit is 65536" in result.reason
    assert machine.digest() == before
    assert machine.check(encode(Transact([], [GetKey(b"none")]))) == 0


def test_a_transaction_that_cannot_be_done_completely_changes_nothing() -> None:
    """The second operation fails, so the first one is not done."""
    machine = later_machine(b"text")
    before = machine.digest()
    result = apply(machine, 2, Transact([], [Put(b"a", b"1"), Increment(b"text")]))
    assert isinstance(result, BadCommand)
    assert result.reason.startswith("operation 2 of the transaction: the value is not a decimal integer")
    assert machine.digest() == before


def test_watches_and_former_lists_see_a_transaction_as_one_revision() -> None:
    """All its changes come together, and a list of the revision before has none of them."""
    machine = later_machine(b"a", b"b", b"c")
    first = query(machine, List(b"", limit=1, revision=0))
    assert isinstance(first, ListResult)
    changes = [Change(9, b"a", b"new"), Change(9, b"b", None), Change(9, b"d", b"1")]
    apply(machine, 9, Transact([], [Put(b"a", b"new"), Delete(b"b"), Increment(b"d"), Delete(b"x")]))
    assert watch(machine, Changes(b"", 3, limit=1)) == ChangesResult(changes, 9)
    rest = query(machine, List(b"", b"b", revision=first.revision))
    assert isinstance(rest, ListResult)
    assert [(item.key, item.value) for item in rest.items] == [(b"b", b"v"), (b"c", b"v")]


def test_a_plain_write_keeps_the_time_to_live_of_a_key() -> None:
    """Otherwise an import would turn a held lock into a key that stays."""
    machine = later_machine()
    apply(machine, 1, PutExpiring(b"lock", b"1", 30_000))
    for index, command in enumerate((Put(b"lock", b"2"), Increment(b"lock"), kv.CompareAndSet(b"lock", b"3", b"4")), 2):
        apply(machine, index, command)
        assert machine.times.find(b"lock") == (30_000, 0)
    apply(machine, 5, PutExpiring(b"lock", b"5", 0))
    assert machine.times.find(b"lock") == (0, 0)


def test_an_expiry_ends_only_the_key_that_the_leader_meant() -> None:
    """The key was written again, or was created anew; or its long time was renewed before."""
    machine = later_machine()
    apply(machine, 1, PutExpiring(b"k", b"", 1000))
    apply(machine, 2, Put(b"k", b"again"))
    assert apply(machine, 3, Expire([(b"k", 1)])) == Deleted(2, 0, False)
    assert apply(machine, 4, Expire([(b"k", 2), (b"k", 2), (b"gone", 0)])) == Deleted(4, 1, False)
    apply(machine, 5, PutExpiring(b"long", b"", 11 * 60_000))
    for index in range(6, 18):
        assert apply(machine, index, Expire([(b"long", 5)])) == Deleted(5, 0, False)
        apply(machine, index, Clock(60_000))
    assert apply(machine, 20, Expire([(b"long", 5)])) == Deleted(20, 1, False)


def test_a_transaction_can_be_evaluated() -> None:
    """A dry run of a transaction says what it would answer, at the present revision."""
    machine = later_machine(b"k")
    command = Transact([CreateRevisionIs(b"k", 1)], [Increment(b"n"), GetKey(b"k")])
    before = machine.digest()
    said = kv.decode_result(machine.evaluate(encode(command)))
    assert said == kv.Transacted(1, True, [kv.IncrementResult(1, 1), GetResult(kv.KeyValue(b"k", b"v", 1, 1, 1), 1)])
    assert machine.digest() == before


@pytest.mark.parametrize(
    ("command", "line", "keys"),
    [
        (PutExpiring(b"k", b"abc", 30_000), 'put "k" (3 bytes) with a TTL of 30 s', Scope(writes=(b"k",))),
        (PutExpiring(b"k", b"", 0, 7), 'put "k" (0 bytes) with no TTL if revision 7', Scope(writes=(b"k",))),
        (Expire([(b"a", 1), (b"b", 2)]), 'expire "a", "b"', Scope(writes=(b"a", b"b"))),
        (DeletePrefix(b"tmp/", 50), 'delete up to 50 keys that begin with "tmp/"', Scope(writes=(b"tmp/",))),
        (
            Renew([(b"%d" % n, 1) for n in range(5)]),
            'renew "0", "1", "2" and 2 more keys',
            Scope(writes=tuple(b"01234"[i : i + 1] for i in range(5))),
        ),
        (Clock(60_000), "advance the cluster clock by 60 s", Scope()),
        (
            Transact([ValueIs(b"x", None)], [Put(b"a", b"1"), GetKey(b"b")], [Delete(b"c")]),
            'transaction (1 condition): put "a" (1 byte), get "b"; else delete "c"',
            Scope(reads=(b"x", b"b"), writes=(b"a", b"c")),
        ),
        (Transact([], []), "transaction: nothing", Scope()),
    ],
    ids=str,
)
def test_a_later_command_is_described_and_names_its_keys(command: KvCommand, line: str, keys: Scope) -> None:
    """For the log, and for callers that may use only some keys: they see what a condition compares, too."""
    assert KvMachine().describe(encode(command)) == line
    assert KvMachine().command_keys(encode(command)) == keys
