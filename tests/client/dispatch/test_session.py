"""The numbers of writes: what a session acknowledges, alone and shared by threads."""

import threading
import time

from raftnode.client.dispatch.session import WRITES_AHEAD_MAX, WriteSession
from raftnode.wire.client import Write


def begin(session: WriteSession) -> Write:
    write = session.begin(b"")
    assert write is not None
    return write


def test_a_session_acknowledges_what_has_its_answer() -> None:
    """Up to the oldest open write, and no further."""
    session = WriteSession(7)
    first, second, third = begin(session), begin(session), begin(session)
    assert [(w.session, w.sequence, w.acknowledged) for w in (first, second, third)] == [
        (7, 1, 0),
        (7, 2, 0),
        (7, 3, 0),
    ]
    session.end(second)
    assert begin(session).acknowledged == 0
    session.end(first)
    assert begin(session).acknowledged == 2


def test_a_session_is_full_if_the_next_write_would_be_too_far_ahead() -> None:
    """It can be used again once the oldest write has ended."""
    session = WriteSession(7)
    oldest, *others = (begin(session) for _ in range(WRITES_AHEAD_MAX))
    for write in others:
        session.end(write)
    assert session.begin(b"") is None
    session.end(oldest)
    after = begin(session)
    assert after.sequence - after.acknowledged == 1


def test_threads_get_different_numbers_and_acknowledge_no_open_write(busy_threads: None) -> None:
    """A number that is used twice loses a write: the cluster answers the second with the result of the first."""
    session = WriteSession(7)
    taken: list[Write] = []
    open_: set[int] = set()
    wrong: list[Write] = []

    def work() -> None:
        for _ in range(3000):
            # Full: a thread that was interrupted has the oldest open write.
            while (write := session.begin(b"")) is None:
                time.sleep(0)
            open_.add(write.sequence)
            taken.append(write)
            acknowledged = session._acknowledged
            wrong.extend(write for n in list(open_) if n <= acknowledged)
            open_.discard(write.sequence)
            session.end(write)

    threads = [threading.Thread(target=work) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len({w.sequence for w in taken}) == len(taken) == 12_000
    assert wrong == []
    last = begin(session)
    assert last.acknowledged == last.sequence - 1
