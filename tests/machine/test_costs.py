"""What commands, queries and keys cost, in calls and in bytes: unlike time, these do not depend on the load."""

import sys
import tracemalloc
from collections.abc import Callable
from types import FrameType
from unittest.mock import patch

from raftnode.machine.kv import history
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.sessions.machine import Result, SessionMachine, encode_open_session, encode_write
from raftnode.wire.kv import Get, GetResult, KeyValue, List, Put, PutResult, encode
from raftnode.wire.txn import DeleteRange


def calls_of(action: Callable[[], object]) -> list[str]:
    """Return the names of the Python functions that `action` calls."""
    names: list[str] = []

    def note(frame: FrameType, event: str, argument: object) -> None:
        if event == "call" and frame.f_globals["__name__"].startswith("raftnode."):
            names.append(frame.f_code.co_qualname)

    before = sys.getprofile()
    sys.setprofile(note)
    try:
        action()
    finally:
        sys.setprofile(before)
    return names


def write(machine: SessionMachine, sequence: int) -> object:
    """Apply a put of session 1 that acknowledges the one before."""
    return machine.apply(1 + sequence, encode_write(1, sequence, sequence - 1, encode(Put(b"k", b"v"))))


def with_session() -> SessionMachine:
    machine = SessionMachine(KvMachine())
    machine.apply(1, encode_open_session())
    write(machine, 1)
    return machine


def test_a_put_takes_few_calls_also_after_a_snapshot() -> None:
    machine = with_session()
    list(machine.snapshot())
    write(machine, 2)
    data = encode_write(1, 3, 2, encode(Put(b"k", b"v")))
    calls = calls_of(lambda: machine.apply(4, data))
    assert len(calls) <= 4, calls


def test_a_snapshot_takes_no_call_for_each_session() -> None:
    """Each short-lived client leaves a session, so an old cluster may have more of them than keys."""
    machine = with_session()
    for session in range(10, 2010, 2):
        machine.apply(session, encode_open_session())
        machine.apply(session + 1, encode_write(session, 1, 0, encode(Put(b"k", b"v"))))
    assert len(calls_of(lambda: list(machine.snapshot()))) < 200


def test_a_snapshot_releases_the_sessions_before_it_writes_the_keys() -> None:
    machine = with_session()
    session = machine._sessions[1]
    before = sys.getrefcount(session)
    chunks = machine.snapshot()
    _header, _sessions, _first_of_the_store = next(chunks), next(chunks), next(chunks)
    after = sys.getrefcount(session)
    assert after == before


def test_a_get_takes_few_calls() -> None:
    machine, query = with_session(), encode(Get(b"k"))
    calls = calls_of(lambda: machine.query(query))
    assert len(calls) <= 3, calls


def test_results_that_are_encoded_from_tuples_have_the_bytes_of_their_structs() -> None:
    """Sessions remember results, so these bytes are part of the state."""
    machine = with_session()
    assert write(machine, 2) == Result(encode(PutResult(3, 2)))
    assert machine.query(encode(Get(b"k"))) == encode(GetResult(KeyValue(b"k", b"v", 2, 3, 2), 3))
    assert machine.query(encode(Get(b"other"))) == encode(GetResult(None, 3))


def test_a_key_takes_few_bytes_besides_its_name_and_value() -> None:
    """One bytes object, the three numbers, and a slot in a list."""
    count, machine = 3000, KvMachine(changes_max=16)
    commands = [encode(Put(b"key/%06d" % number, bytes(256))) for number in range(count)]
    tracemalloc.start()
    try:
        for index, command in enumerate(commands, 1):
            machine.apply(index, command)
        size = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert size / count - 10 - 256 < 80


def overwritten(count: int) -> KvMachine:
    """Return a machine in which each key of revision `count` was written again."""
    machine = KvMachine()
    machine.raise_level(4)
    for index in range(2 * count):
        machine.apply(index + 1, encode(Put(b"%05d" % (index % count), b"")))
    return machine


def test_only_the_first_page_of_a_past_list_reads_all_later_changes() -> None:
    """Each page sorted them again, which took the Raft loop a quarter of a second for 130,000 changes."""
    machine = overwritten(1000)
    machine.query(encode(List(b"", b"", 10, revision=1000)))
    with patch.object(history, "numbers_at", wraps=history.numbers_at) as reads:
        calls = calls_of(lambda: machine.query(encode(List(b"", b"00010", 10, revision=1000))))
    assert len(calls) + reads.call_count < 200


def test_the_check_of_a_range_does_not_read_its_pages() -> None:
    """A leader checks 1,000 requests in a row, also those that it then answers BUSY."""
    machine = overwritten(5000)
    short, long = (encode(DeleteRange(b"0", end)) for end in (b"00300", b"1"))
    assert len(calls_of(lambda: machine.check(long))) == len(calls_of(lambda: machine.check(short)))
