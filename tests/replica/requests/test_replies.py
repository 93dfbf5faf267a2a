"""Answers are made when there is room and time for them: one client at a time, and a slice of time in each turn."""

from collections.abc import Hashable

from raftnode.replica.requests.polls import TRIED_AT_ONCE, Poll, Polls
from raftnode.replica.requests.replies import SLICE_SECONDS, Make, Replies
from raftnode.wire import client as wire
from raftnode.wire.client import Answer, ErrorCode, Failed
from raftnode.wire.kv import Changes, Put, encode
from tests.replica.requests.parts import Parts


def making(parts: Parts, request_id: int, seconds: float = 0.0) -> Make:
    """Return what makes an answer in so much time."""

    def make() -> Answer:
        parts.now += seconds
        return wire.SessionOpened(request_id, 1)

    return make


def ids(parts: Parts) -> list[tuple[Hashable, int]]:
    return [(client, answer.id) for client, answer in parts.desk.take()]


def next_turn(replies: Replies) -> None:
    replies.begin_slice()
    replies.resume()


def test_no_answer_is_made_for_a_client_that_does_not_read() -> None:
    """Its requests wait in their order, and nobody else's do."""
    parts = Parts()
    replies = parts.replies
    parts.desk.slow.add("slow")
    for number in range(3):
        replies.answer_when_writable("slow", number, making(parts, number))
        replies.answer_when_writable("fast", number, making(parts, number))
    next_turn(replies)
    assert ids(parts) == [("fast", 0), ("fast", 1), ("fast", 2)]
    assert len(replies) == 3
    assert not replies.has_work, "its connection asks for a turn when it has read"
    parts.desk.slow.clear()
    next_turn(replies)
    assert ids(parts) == [("slow", 0), ("slow", 1), ("slow", 2)]
    assert len(replies) == 0


def test_a_turn_makes_answers_for_a_slice_of_time_and_each_client_in_turn() -> None:
    """Ten thousand expensive requests of one client do not hold up the node, nor another client for long."""
    parts = Parts()
    replies = parts.replies
    replies.begin_slice()
    for number in range(5):
        replies.answer_when_writable("many", number, making(parts, number, 2 * SLICE_SECONDS))
    replies.answer_when_writable("one", 7, making(parts, 7))
    assert ids(parts) == [("many", 0)]
    assert replies.has_work
    next_turn(replies)
    assert ids(parts) == [("many", 1)]
    next_turn(replies)
    assert ids(parts) == [("one", 7), ("many", 2)]


def test_no_memory_ends_nothing_but_the_request() -> None:
    """The client may ask for less, or try again."""
    parts = Parts()

    def make() -> Answer:
        raise MemoryError

    parts.replies.answer_when_writable("c", 3, make)
    ((_, answer),) = parts.desk.take()
    assert isinstance(answer, Failed)
    assert (answer.id, answer.code, answer.outcome) == (3, ErrorCode.BUSY, wire.NOT_DONE)


def test_what_is_held_back_is_forgotten_with_its_client_and_answered_at_the_end() -> None:
    """A node that stops owes everybody an answer."""
    parts = Parts()
    parts.desk.slow |= {"gone", "there"}
    for name in ("gone", "there"):
        parts.replies.answer_when_writable(name, 1, making(parts, 1))
    parts.replies.forget("gone")
    parts.replies.fail_deferred()
    ((client, answer),) = parts.desk.take()
    assert client == "there"
    assert isinstance(answer, Failed)
    assert answer.code is ErrorCode.SHUTTING_DOWN


def test_a_watch_that_is_due_waits_until_its_client_reads() -> None:
    """Then it has the changes up to that moment."""
    parts = Parts()
    parts.lead()
    polls = Polls(**parts.handed_in("machine", "log", "freshness", "replies", "shown"))
    polls.watch("c", wire.Watch(1, encode(Changes(b"", 0)), 5000))
    polls.retry()
    parts.desk.slow.add("c")
    parts.machine.inner.apply(5, encode(Put(b"k", b"v")))
    parts.events.emit("something", 1)
    polls.retry()
    assert parts.desk.take() == []
    assert (len(polls), len(parts.replies)) == (0, 1)
    parts.desk.slow.clear()
    next_turn(parts.replies)
    ((_, answer),) = parts.desk.take()
    assert isinstance(answer, wire.ReadResult)


def test_many_polls_are_tried_in_several_turns() -> None:
    """Each once, before any is tried again; and none is forgotten when more happens meanwhile."""
    parts = Parts()
    parts.lead()
    polls = Polls(**parts.handed_in("machine", "log", "freshness", "replies", "shown"))
    tried: list[int] = []
    for number in range(TRIED_AT_ONCE + 5):

        def attempt(number: int = number) -> None:
            tried.append(number)
            parts.now += 2 * SLICE_SECONDS

        polls._try(Poll(str(number), number, attempt, lambda: wire.SessionOpened(0, 0), parts.now + 60))
    tried.clear()
    parts.events.emit("something", 1)
    polls.retry()
    assert tried == list(range(TRIED_AT_ONCE))
    parts.events.emit("something", 1)
    while polls.has_work:
        polls.retry()
    assert tried == [*range(TRIED_AT_ONCE + 5)] * 2


def test_polls_that_end_before_all_were_tried_leave_no_work() -> None:
    """If their client hangs up in between, the node would be busy, turn after turn, until somebody polls again."""
    parts = Parts()
    parts.lead()
    polls = Polls(**parts.handed_in("machine", "log", "freshness", "replies", "shown"))

    def attempt() -> None:
        parts.now += 2 * SLICE_SECONDS

    for number in range(TRIED_AT_ONCE + 1):
        polls._try(Poll("c", number, attempt, lambda: wire.SessionOpened(0, 0), parts.now + 60))
    polls.retry()
    assert polls.has_work
    polls.forget("c")
    assert not polls.has_work
