"""Requests that wait: each is answered once, by what it waits for or by what ends its wait."""

import pytest

from raftnode.replica.requests.pending import PendingRequest, PendingRequests
from raftnode.replica.requests.queued import QueuedRequests
from raftnode.replica.timers import NEVER
from raftnode.wire import client as wire
from raftnode.wire.client import ErrorCode
from tests.replica.requests.parts import Parts


class Late(PendingRequests[PendingRequest]):
    """Answers BUSY at the deadline, and notes who waits no more."""

    def __init__(self, parts: Parts) -> None:
        super().__init__(parts.context, parts.replies)
        self.removed: list[int] = []

    def _expired(self, pending: PendingRequest) -> None:
        self._fail(pending, ErrorCode.BUSY, "too late")

    def _removed(self, pending: PendingRequest) -> None:
        self.removed.append(pending.request_id)


def setup(*deadlines: float) -> tuple[Parts, Late, list[PendingRequest]]:
    """Return requests 0, 1 and so on, of clients a and b in turn, with deadlines so many seconds from now."""
    parts = Parts()
    requests = Late(parts)
    waiting = [PendingRequest("ab"[number % 2], number) for number in range(len(deadlines))]
    for pending, deadline in zip(waiting, deadlines, strict=True):
        requests._wait(pending, parts.now + deadline)
    return parts, requests, waiting


def failures(parts: Parts) -> list[tuple[object, int, ErrorCode]]:
    """Return who was told what since the last call."""
    return [(client, answer.id, answer.code) for client, answer in parts.desk.take() if isinstance(answer, wire.Failed)]


def test_each_request_ends_at_its_own_deadline() -> None:
    """Not with the others, and only once."""
    parts, requests, _ = setup(5.0, 3.0, 4.0)
    parts.wait(3.0)
    assert failures(parts) == [("b", 1, ErrorCode.BUSY)]
    parts.wait(9.0)
    assert failures(parts) == [("a", 2, ErrorCode.BUSY), ("a", 0, ErrorCode.BUSY)]
    assert (requests.removed, len(requests)) == ([1, 2, 0], 0)


def test_a_request_cannot_be_answered_twice() -> None:
    """Its client would take the second answer for that to another request."""
    parts, requests, (pending,) = setup(5.0)
    requests._fail(pending, ErrorCode.BUSY, "now")
    with pytest.raises(KeyError):
        requests._fail(pending, ErrorCode.BUSY, "again")
    parts.wait(5.0)
    requests.close()
    assert failures(parts) == [("a", 0, ErrorCode.BUSY)]


def test_the_requests_of_a_client_that_is_gone_are_dropped() -> None:
    """Nothing is left of them, and the node does not wake for their deadlines."""
    parts, requests, _ = setup(5.0, 7.0, 6.0)
    requests.forget("a")
    assert (requests.removed, len(requests)) == ([0, 2], 1)
    assert parts.timers.next_deadline() == parts.now + 7.0
    requests.close()
    requests.forget("b")
    assert failures(parts) == [("b", 1, ErrorCode.SHUTTING_DOWN)]
    assert parts.timers.next_deadline() == NEVER


def test_capped_requests_keep_their_own_deadline_where_it_is_earlier() -> None:
    """Nobody waits longer than before."""
    parts, requests, _ = setup(1.0, 5.0)
    requests.cap_deadlines(parts.now + 4.0)
    parts.wait(1.0)
    assert failures(parts) == [("a", 0, ErrorCode.BUSY)]
    parts.wait(3.0)
    assert failures(parts) == [("b", 1, ErrorCode.BUSY)]


def test_parked_requests_count_their_bytes_until_they_leave() -> None:
    """By a leader, or by their deadline."""
    parts = Parts()
    queued = QueuedRequests(parts.context, parts.replies)
    for number in range(3):
        queued.enqueue("client", wire.GetStatus(number), "a leader", parts.now + 1.0 + number)
    each = queued.size_bytes // 3
    parts.wait(2.0)
    assert failures(parts) == [("client", 0, ErrorCode.NO_LEADER), ("client", 1, ErrorCode.NO_LEADER)]
    assert queued.size_bytes == each
    assert [pending.request_id for pending in queued.take_all()] == [2]
    assert queued.size_bytes == 0
