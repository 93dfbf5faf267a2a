"""Watches that wait: each is woken by the first change that concerns it, and by no other."""

from collections import Counter

from raftnode.machine.kv.machine import KvMachine
from raftnode.wire.kv import Change, Changes, ChangesResult, Delete, Put, decode_result, encode
from tests.machine.kv_calls import apply


class Waits:
    """A watch, and how often it was woken."""

    def __init__(self, machine: KvMachine, prefix: bytes, after: int = 0) -> None:
        self.woken = 0
        self.watch = machine.watch(encode(Changes(prefix, after)), self.wake)
        assert self.watch.look() is None

    def wake(self) -> None:
        self.woken += 1

    def look(self) -> ChangesResult:
        answer = self.watch.look()
        assert answer is not None
        result = decode_result(answer)
        assert isinstance(result, ChangesResult)
        return result


def test_a_change_wakes_the_watches_of_its_prefixes_and_no_other() -> None:
    """Once, until they wait again."""
    machine = KvMachine()
    waits = {prefix: Waits(machine, prefix) for prefix in (b"", b"a", b"a/b", b"a/b", b"a/bc", b"b", b"a/b/c/d")}
    apply(machine, 1, Put(b"a/b", b"1"))
    apply(machine, 2, Delete(b"a/b"))
    apply(machine, 3, Put(b"zz", b""))
    assert {prefix for prefix, one in waits.items() if one.woken == 1} == {b"", b"a", b"a/b"}
    assert Counter(one.woken for one in waits.values()) == {1: 3, 0: 3}
    assert waits[b"a/b"].look() == ChangesResult([Change(1, b"a/b", b"1"), Change(2, b"a/b", None)], 3)


def test_a_quiet_watch_has_lost_nothing_however_much_others_write() -> None:
    """The history has forgotten what came after its revision, and none of that was for it."""
    machine = KvMachine(changes_max=3)
    quiet, given_up, ended = (Waits(machine, b"quiet") for _ in range(3))
    for index in range(1, 21):
        apply(machine, index, Put(b"busy", b"%d" % index))
    assert decode_result(given_up.watch.give_up()) == ChangesResult([], 20)
    ended.watch.end()
    apply(machine, 21, Put(b"quiet", b"now"))
    assert (quiet.woken, given_up.woken, ended.woken) == (1, 0, 0)
    assert quiet.look() == ended.look() == ChangesResult([Change(21, b"quiet", b"now")], 21)


def test_a_watch_of_a_later_revision_waits_for_that() -> None:
    """A client may have seen more on another node."""
    machine = KvMachine()
    waits = Waits(machine, b"k", after=2)
    apply(machine, 1, Put(b"k", b"1"))
    assert waits.woken == 1
    assert waits.watch.look() is None
    apply(machine, 3, Put(b"k", b"3"))
    assert waits.look() == ChangesResult([Change(3, b"k", b"3")], 3)


def test_a_restore_does_not_set_the_turnover_back() -> None:
    """A node would then hold quiet watches until the history has lost their revisions."""
    machine = KvMachine()
    apply(machine, 9, Put(b"k", b"v"))
    before = machine.history_turnover
    machine.restore(KvMachine().snapshot())
    assert machine.history_turnover == before > 0


def test_a_restore_wakes_every_watch() -> None:
    """What changed by it is not known."""
    source, machine = KvMachine(), KvMachine()
    apply(source, 9, Put(b"k", b"v"))
    waits = Waits(machine, b"other")
    machine.restore(source.snapshot())
    assert waits.woken == 1
    assert waits.look() == ChangesResult([], 9, lost_before=9)


def test_what_waits_no_longer_takes_no_room() -> None:
    """Whether it was woken, gave up or ended."""
    machine = KvMachine()
    watches = [Waits(machine, b"%d" % (number % 120)).watch for number in range(300)]
    for watch in watches[:100]:
        watch.give_up()
    for watch in watches[100:200]:
        watch.end()
        watch.end()
    for number in range(120):
        apply(machine, number + 1, Put(b"%d" % number, b""))
    waiting = machine._history.waiting
    assert (waiting._watches, waiting.lengths) == ({}, [])
