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
        super().__init__(parts.home, parts.replies)
        self.removed: list[int] = []

    def _expired(self, ticket: PendingRequest) -> None:
        self._fail(ticket, ErrorCode.BUSY, "too late")

    def _removed(self, ticket: PendingRequest) -> None:
        self.removed.append(ticket.request_id)


def setup(*deadlines: float) -> tuple[Parts, Late, list[PendingRequest]]:
    """Return requests 0, 1 and so on, of clients a and b in turn, with deadlines so many seconds from now."""
    parts = Parts()
    tickets = Late(parts)
    waiting = [PendingRequest("ab"[number % 2], number) for number in range(len(deadlines))]
    for ticket, deadline in zip(waiting, deadlines, strict=True):
        tickets._wait(ticket, parts.now + deadline)
    return parts, tickets, waiting


def failures(parts: Parts) -> list[tuple[object, int, ErrorCode]]:
    """Return who was told what since the last call."""
    return [(client, answer.id, answer.code) for client, answer in parts.desk.take() if isinstance(answer, wire.Failed)]


def test_each_request_ends_at_its_own_deadline() -> None:
    """Not with the others, and only once."""
    parts, tickets, _ = setup(5.0, 3.0, 4.0)
    parts.wait(3.0)
    assert failures(parts) == [("b", 1, ErrorCode.BUSY)]
    parts.wait(9.0)
    assert failures(parts) == [("a", 2, ErrorCode.BUSY), ("a", 0, ErrorCode.BUSY)]
    assert (tickets.removed, len(tickets)) == ([1, 2, 0], 0)


def test_a_request_cannot_be_answered_twice() -> None:
    """Its client would take the second answer for that to another request."""
    parts, tickets, (ticket,) = setup(5.0)
    tickets._fail(ticket, ErrorCode.BUSY, "now")
    with pytest.raises(KeyError):
        tickets._fail(ticket, ErrorCode.BUSY, "again")
    parts.wait(5.0)
    tickets.close()
    assert failures(parts) == [("a", 0, ErrorCode.BUSY)]


def test_the_requests_of_a_client_that_is_gone_are_dropped() -> None:
    """Nothing is left of them, and the node does not wake for their deadlines."""
    parts, tickets, _ = setup(5.0, 7.0, 6.0)
    tickets.forget("a")
    assert (tickets.removed, len(tickets)) == ([0, 2], 1)
    assert parts.timers.next_deadline() == parts.now + 7.0
    tickets.close()
    tickets.forget("b")
    assert failures(parts) == [("b", 1, ErrorCode.SHUTTING_DOWN)]
    assert parts.timers.next_deadline() == NEVER


def test_capped_requests_keep_their_own_deadline_where_it_is_earlier() -> None:
    """Nobody waits longer than before."""
    parts, tickets, _ = setup(1.0, 5.0)
    tickets.cap_deadlines(parts.now + 4.0)
    parts.wait(1.0)
    assert failures(parts) == [("a", 0, ErrorCode.BUSY)]
    parts.wait(3.0)
    assert failures(parts) == [("b", 1, ErrorCode.BUSY)]


def test_parked_requests_count_their_bytes_until_they_leave() -> None:
    """By a leader, or by their deadline."""
    parts = Parts()
    parked = QueuedRequests(parts.home, parts.replies)
    for number in range(3):
        parked.park("client", wire.GetStatus(number), "a leader", parts.now + 1.0 + number)
    each = parked.size_bytes // 3
    parts.wait(2.0)
    assert failures(parts) == [("client", 0, ErrorCode.NO_LEADER), ("client", 1, ErrorCode.NO_LEADER)]
    assert parked.size_bytes == each
    assert [ticket.request_id for ticket in parked.take_all()] == [2]
    assert parked.size_bytes == 0
