"""Digests of the log and of the keys: other work goes on while they are calculated."""

from collections.abc import Iterator
from hashlib import sha256

import pytest

from raftnode.machine.kv.machine import KvMachine
from raftnode.replica.requests import digests
from raftnode.replica.requests.digests import ENTRY_TIMEOUT, Digests
from raftnode.wire import client as wire
from raftnode.wire.client import ErrorCode
from raftnode.wire.digests import log_digest_input
from raftnode.wire.kv import Put, PutExpiring, encode
from tests.replica.requests.parts import Parts


class Stage:
    """Digests of a lone node with a thousand keys, which it has after entry 3."""

    def __init__(self) -> None:
        self.parts = parts = Parts()
        parts.lead()
        self.machine = KvMachine()
        for index in range(1, 1001):
            self.machine.apply(index, encode(Put(b"%06d" % index, bytes(1000))))
        self.digests = Digests(machine=self.machine, **parts.handed_in("log", "replies"))
        self.commit(3 - parts.node.commit_index)

    def commit(self, entries: int) -> None:
        """Have this many entries applied."""
        for _ in range(entries):
            self.parts.node.propose(b"an entry")
        self.parts.commit()

    def turns(self) -> int:
        """Take turns until nothing is left to do; return how many."""
        turns = 0
        while self.parts.replies.has_work or self.digests.has_work:
            assert not [answer for _, answer in self.parts.desk.answers if not isinstance(answer, wire.Failed)]
            turns += 1
            self.parts.replies.begin_slice()
            self.parts.replies.resume()
            self.digests.go_on()
        return turns

    def codes(self) -> list[tuple[object, ErrorCode]]:
        """Return who was refused since the last call, and why."""
        return [(client, answer.code) for client, answer in self.parts.desk.take() if isinstance(answer, wire.Failed)]


def test_a_long_digest_of_the_log_takes_many_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    """A little in each; and nothing is answered before all entries are read."""
    stage = Stage()
    stage.commit(7)
    expected = sha256(log_digest_input(stage.parts.node.log_entries_range(1, 10))).digest()
    monkeypatch.setattr(digests, "ENTRIES_AT_ONCE", 2)
    stage.digests.of_log("c", wire.GetLogDigest(1, 1, 10))
    assert stage.turns() == 5
    assert stage.parts.desk.take() == [("c", wire.LogDigest(1, expected, can_continue=True))]


def test_the_times_to_live_have_a_digest_of_the_same_moment(monkeypatch: pytest.MonkeyPatch) -> None:
    """They are read after the keys."""
    monkeypatch.setattr(digests, "PIECES_AT_ONCE", 1)
    stage = Stage()
    stage.machine.raise_level(2)
    stage.machine.apply(2000, encode(PutExpiring(b"a", b"", 6000)))
    stage.machine.apply(2001, encode(PutExpiring(b"bc", b"", 700_000)))
    stage.digests.of_keys("c", wire.GetKeysDigest(1, 3))
    stage.machine.apply(2002, encode(PutExpiring(b"a", b"", 7000)))
    stage.turns()
    ((_, answer),) = stage.parts.desk.take()
    assert isinstance(answer, wire.KeysDigest)
    assert answer.times_sha256 == sha256(b"0\n1 6000 0\na2 700000 760000\nbc").digest()


def test_a_digest_of_the_keys_is_of_the_moment_after_its_entry(monkeypatch: pytest.MonkeyPatch) -> None:
    """Writes go on between its turns. Meanwhile no other one is begun: it would keep replaced records as well."""
    monkeypatch.setattr(digests, "PIECES_AT_ONCE", 1)
    stage = Stage()
    expected = sha256(b"".join(stage.machine.digest_input())).digest()
    stage.digests.of_keys("c", wire.GetKeysDigest(1, 3))
    stage.machine.apply(2000, encode(Put(b"000999", b"other")))
    stage.digests.of_keys("d", wire.GetKeysDigest(7, 3))
    assert stage.codes() == [("d", ErrorCode.BUSY)]
    assert stage.turns() > 5
    assert stage.parts.desk.take() == [("c", wire.KeysDigest(1, 1000, expected))]


def test_a_digest_waits_for_its_entry_but_not_for_long() -> None:
    """One that is over is not waited for at all."""
    stage = Stage()
    stage.digests.of_keys("c", wire.GetKeysDigest(1, 2))
    assert stage.codes() == [("c", ErrorCode.BUSY)]
    for _ in range(2):
        stage.digests.of_keys("c", wire.GetKeysDigest(1, 5))
        assert (stage.digests.awaited, len(stage.digests)) == (5, 1)
        stage.parts.wait(ENTRY_TIMEOUT / 2)
        assert stage.codes() == []
        stage.parts.wait(ENTRY_TIMEOUT / 2)
        assert stage.codes() == [("c", ErrorCode.BUSY)]
        assert (stage.digests.awaited, len(stage.digests)) == (0, 0)


def test_a_client_that_goes_away_leaves_no_digest_behind() -> None:
    """Whether it was begun or not, the next one's is calculated."""
    stage = Stage()
    for index in (3, 9):
        stage.digests.of_keys("c", wire.GetKeysDigest(1, index))
        stage.digests.forget("c")
        stage.parts.replies.forget("c")
        stage.digests.of_keys("d", wire.GetKeysDigest(7, 3))
        stage.turns()
        ((client, answer),) = stage.parts.desk.take()
        assert (client, type(answer)) == ("d", wire.KeysDigest)


def test_a_digest_of_the_keys_goes_on_although_its_client_reads_nothing() -> None:
    """Else it would keep replaced records, and the others from theirs, for as long as that client likes."""
    stage = Stage()
    stage.parts.desk.slow.add("c")
    stage.digests.of_keys("c", wire.GetKeysDigest(1, 3))
    stage.turns()
    assert [client for client, _ in stage.parts.desk.take()] == ["c"]


def test_few_keys_too_are_read_for_one_client_at_a_time() -> None:
    """One value can be large, and each digest that is begun keeps a copy."""
    stage = Stage()
    stage.machine = KvMachine()
    stage.machine.apply(1, encode(Put(b"k", bytes(1000))))
    stage.digests = Digests(machine=stage.machine, **stage.parts.handed_in("log", "replies"))
    for client in "cde":
        stage.digests.of_keys(client, wire.GetKeysDigest(1, 3))
    assert stage.codes() == [("d", ErrorCode.BUSY), ("e", ErrorCode.BUSY)]


def test_a_digest_for_which_there_is_no_memory_fails_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    """Also in its first step, which is done while entries are applied. The next one is calculated."""

    def fail(self: KvMachine) -> Iterator[bytes]:
        raise MemoryError

    stage = Stage()
    with monkeypatch.context() as patch:
        patch.setattr(KvMachine, "digest_input", fail)
        stage.digests.of_keys("c", wire.GetKeysDigest(1, 3))
        assert stage.codes() == [("c", ErrorCode.BUSY)]
    stage.digests.of_keys("c", wire.GetKeysDigest(2, 3))
    stage.turns()
    assert [type(answer) for _, answer in stage.parts.desk.take()] == [wire.KeysDigest]


def test_a_node_that_stops_answers_who_waits_for_a_digest() -> None:
    """Whether it was begun or not, every request gets an answer."""
    for index in (3, 9):
        stage = Stage()
        stage.digests.of_keys("c", wire.GetKeysDigest(1, index))
        stage.digests.close()
        assert stage.codes() == [("c", ErrorCode.SHUTTING_DOWN)]
        assert not stage.digests


def test_two_clients_may_continue_the_same_digest() -> None:
    stage = Stage()
    stage.commit(7)
    for last, after in ((4, 0), (8, 4), (10, 4)):
        stage.digests.of_log("c", wire.GetLogDigest(1, 1, last, after))
        stage.turns()
        ((_, answer),) = stage.parts.desk.take()
        assert answer.sha256 == sha256(log_digest_input(stage.parts.node.log_entries_range(1, last))).digest()


def test_a_digest_continues_none_with_another_first_entry() -> None:
    stage = Stage()
    stage.commit(7)
    for first, last, after in ((1, 4, 0), (2, 8, 4), (1, 10, 8)):
        stage.digests.of_log("c", wire.GetLogDigest(1, first, last, after))
        stage.turns()
        ((_, answer),) = stage.parts.desk.take()
        assert answer.sha256 == sha256(log_digest_input(stage.parts.node.log_entries_range(first, last))).digest()


def test_digests_report_their_progress_until_their_client_leaves(monkeypatch):
    monkeypatch.setattr(digests, "ENTRIES_AT_ONCE", 1)
    monkeypatch.setattr(digests, "PIECES_AT_ONCE", 1)
    stage = Stage()
    stage.digests.of_keys("c", wire.GetKeysDigest(1, 3))
    stage.digests.of_log("c", wire.GetLogDigest(2, 1, 3))
    before = list(stage.digests.tasks())
    assert [(task.kind, task.index) for task in before] == [("keys-digest", 3), ("log-digest", 3)]
    stage.parts.replies.resume()
    stage.digests.go_on()
    assert all(now.done > then.done for now, then in zip(stage.digests.tasks(), before, strict=True))
    stage.digests.forget("c")
    stage.parts.replies.forget("c")
    assert not list(stage.digests.tasks())
