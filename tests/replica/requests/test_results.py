"""Sessions forget the results that hold a value: when their client says so, or after an hour."""

import pytest

from raftnode.machine.sessions.machine import encode_open_session, encode_write
from raftnode.replica.requests.results import SESSIONS_AT_ONCE, OldResults
from raftnode.wire import kv
from raftnode.wire.client import Acknowledge
from tests.replica.requests.parts import Parts

SECRET = b"hunter2"
STORE = kv.Put(b"k", SECRET)
CONFLICT = kv.Put(b"k", b"new", 0)


class Leader(Parts):
    def __init__(self):
        super().__init__()
        self.lead()
        self.machine.inner.raise_level(2)
        self.results = OldResults(**self.handed_in("machine", "durability"))

    def write(self, session, sequence, command, acknowledged=0):
        self.node.propose(encode_write(session, sequence, acknowledged, kv.encode(command)))
        return self.commit()[-1][1].result

    def open(self, *commands):
        self.node.propose(encode_open_session())
        session = self.commit()[-1][1].session
        for sequence, command in enumerate(commands, 1):
            self.write(session, sequence, command)
        return session

    def idle(self, minutes):
        for _ in range(minutes * 6):
            self.wait(10)
            self.results.propose()
            self.commit()

    def kept(self, session):
        return list(self.machine.results_of(session))


@pytest.mark.parametrize(
    ("command", "holds"),
    [
        (CONFLICT, True),
        (kv.CompareAndSet(b"k", b"other", b""), True),
        (kv.Delete(b"k", 1), True),
        (kv.Transact([], [kv.Put(b"a", b""), kv.GetKey(b"k")]), True),
        (kv.Transact([], [kv.GetKey(b"absent"), kv.Put(b"k", b"")]), False),
        (kv.Put(b"absent", b"", 7), False),
        (STORE, False),
    ],
)
def test_the_leader_closes_only_results_with_a_value_after_an_hour(command, holds):
    leader = Leader()
    leader.open(STORE)
    session = leader.open(command)
    assert (SECRET in leader.machine.results_of(session)[1]) is holds
    assert kv.may_return_value(kv.encode(command)) is (command is not STORE)
    last = leader.node.last_log_index
    leader.idle(60)
    assert leader.kept(session) == [1]
    leader.idle(2)
    assert leader.kept(session) == ([] if holds else [1])
    leader.idle(70)
    assert leader.node.last_log_index == last + holds


def test_each_result_of_a_session_gets_its_own_hour():
    """A client may still retry the newer write."""
    leader = Leader()
    session, other = leader.open(STORE, CONFLICT), leader.open(CONFLICT)
    leader.idle(50)
    leader.write(session, 3, CONFLICT)
    leader.write(other, 2, CONFLICT, acknowledged=1)
    leader.idle(12)
    assert (leader.kept(session), leader.kept(other)) == ([3], [2])
    leader.idle(62)
    assert (leader.kept(session), leader.kept(other)) == ([], [])


def test_a_search_takes_bounded_steps_and_finds_every_session():
    leader = Leader()
    leader.open(STORE)
    sessions = [leader.open(CONFLICT) for _ in range(SESSIONS_AT_ONCE + 5)]
    leader.wait(60)
    assert len(leader.results._values) == SESSIONS_AT_ONCE
    leader.idle(63)
    assert not any(map(leader.kept, sessions))


def test_the_time_in_which_the_machine_slept_counts():
    leader = Leader()
    session = leader.open(STORE, CONFLICT)
    leader.wait(3700)
    leader.results.propose()
    leader.commit()
    assert leader.kept(session) == []


def test_a_full_disk_only_delays_it():
    leader = Leader()
    session = leader.open(STORE, CONFLICT)
    leader.disk.full = True
    leader.idle(65)
    assert leader.kept(session) == [1, 2]
    leader.disk.full = False
    leader.idle(1)
    assert leader.kept(session) == []


def test_the_log_describes_a_closed_session_and_ignores_impossible_numbers():
    leader = Leader()
    session = leader.open(STORE, CONFLICT)
    for request in (Acknowledge(0, session, 2), Acknowledge(0, session, 1), Acknowledge(0, 0, 1)):
        leader.results.close(request.session, request.sequence)
    leader.results.close(session + 1, 2**63 - 1)
    leader.results.propose()
    described = [leader.machine.describe(entry.data) for entry, _ in leader.commit()]
    assert described == [f"forget the results of session {session} up to #2"]
