"""The writes that wait: in order, matched, and without leftovers."""

from raftnode.replica.requests.inflight import Inflight
from raftnode.replica.requests.writes import PendingProposal, PendingProposals


def waiters(*indexes: int) -> PendingProposals:
    found = PendingProposals()
    for index in indexes:
        found.add(PendingProposal("client", index, index, 1, float(index)))
    return found


def test_a_waiter_is_found_by_its_index_and_then_gone() -> None:
    """Each is answered once."""
    found = waiters(1, 2)
    waiter = found.pop(2)
    assert waiter is not None
    assert waiter.request_id == 2
    assert found.pop(2) is None
    assert len(found) == 1


def test_overdue_waiters_come_in_order_and_the_rest_stay() -> None:
    """Only the front is looked at."""
    found = waiters(1, 2, 3)
    assert [waiter.index for waiter in found.pop_overdue(2.0)] == [1, 2]
    assert found.next_deadline() == 3.0
    assert [waiter.index for waiter in found.pop_all()] == [3]
    assert found.next_deadline() is None


def test_capped_waiters_keep_their_own_deadline_where_it_is_earlier() -> None:
    """Nobody waits longer than before."""
    found = waiters(1, 5, 9)
    found.cap_deadlines(4.0)
    assert [waiter.index for waiter in found.pop_overdue(3.9)] == [1]
    assert [waiter.index for waiter in found.pop_overdue(4.0)] == [5, 9]


def test_waiters_up_to_an_index_are_those_that_a_snapshot_covers() -> None:
    """The end included."""
    found = waiters(1, 2, 3)
    assert [waiter.index for waiter in found.pop_up_to(2)] == [1, 2]
    assert len(found) == 1


def test_uncommitted_bytes_go_with_the_commit_index() -> None:
    """A batch counts until its last entry is committed."""
    found = Inflight()
    found.add(10, 100)
    found.add(20, 50)
    found.release(19)
    assert found.total == 50
    found.release(20)
    assert found.total == 0
    found.add(30, 7)
    found.clear()
    assert found.total == 0
