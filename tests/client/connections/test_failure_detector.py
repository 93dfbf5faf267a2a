"""The failure detector of a connection, on a simulated clock."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raftnode.client import ConnectionFailed
from raftnode.client.connections.failure_detector import PROBES, FailureDetector, SlowTransfer
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.long_poll import LongPoll
from raftnode.client.connections.protocol import ClientProtocol
from raftnode.client.deadline import Deadline, HeldDeadline
from raftnode.wire.client import Read, ReadResult, StatusResult
from raftnode.wire.frame import encode_frame
from raftnode.wire.hello import PROTOCOL_VERSION, Receiving, Welcome
from raftnode.wire.progress import Progress
from tests.support.fake_node import make_status


class Conversation:
    """An open connection whose requests allow 2 s of silence."""

    def __init__(self) -> None:
        self.now = 0.0
        self.protocol = ClientProtocol(ClusterGuard("c1"), "n1:7001")
        self.protocol.receive_data(encode_frame(Welcome(PROTOCOL_VERSION, "c1", 1, "", "n1", "0.14.0")))
        self.detector = FailureDetector(self.protocol)
        self.deadlines: dict[int, Deadline] = {}

    def ask(self, timeout: float = 60.0) -> int:
        number = self.protocol.send(Read(0, b""))
        self.detector.on_request()
        self.deadlines[number] = Deadline(timeout).idle_limit(2.0)
        return number

    def receive(self, data: bytes, *, after: float) -> None:
        self.now += after
        self.detector.on_received(self.protocol.receive_data(data))

    def waits(self, number: int, *, after: float = 0.0) -> bool:
        self.now += after
        deadline = self.deadlines[number]
        return not deadline.passed or self.detector.extend(number, deadline)


@pytest.fixture
def talk(monkeypatch: pytest.MonkeyPatch) -> Conversation:
    talk = Conversation()
    for module in ("connections.failure_detector", "deadline"):
        monkeypatch.setattr(f"raftnode.client.{module}.time", SimpleNamespace(monotonic=lambda: talk.now))
    return talk


def pieces_of_a_large_answer(number: int) -> list[bytes]:
    frame = encode_frame(ReadResult(number, 1, bytes(100_000)))
    return [frame[start : start + 10_000] for start in range(0, 100_000, 10_000)]


@pytest.mark.parametrize("sign", ["answer", "report", "sending"])
def test_a_request_waits_while_a_transfer_moves_and_ends_after_its_silence(talk: Conversation, sign: str) -> None:
    number, later = talk.ask(), talk.ask()
    talk.receive(encode_frame(ReadResult(later, 1, b"")), after=0.0)
    for piece in pieces_of_a_large_answer(number):
        assert talk.waits(number, after=1.5)
        if sign == "sending":
            talk.detector.on_progress()
        else:
            talk.receive(piece if sign == "answer" else encode_frame(Receiving()), after=0.0)
    assert talk.waits(number, after=1.9)
    assert not talk.waits(number, after=0.2)


def test_the_callers_timeout_ends_a_transfer(talk: Conversation) -> None:
    number = talk.ask(timeout=5.0)
    for piece in pieces_of_a_large_answer(number)[:4]:
        talk.receive(piece, after=1.2)
        assert talk.waits(number)
    assert not talk.waits(number, after=0.3)
    assert isinstance(talk.detector.failure(talk.deadlines[number]), SlowTransfer)


def test_only_answers_to_earlier_requests_extend_a_wait(talk: Conversation) -> None:
    ignored, *answered, last = (talk.ask() for _ in range(5))
    for number in answered:
        talk.receive(encode_frame(ReadResult(number, 1, b"")), after=1.5)
        assert talk.waits(last)
    assert not talk.waits(ignored)


def test_a_connection_is_dead_if_it_is_silent_through_several_short_timeouts(talk: Conversation) -> None:
    talk.now += 100.0
    verdicts = []
    for _ in range(3):
        number = talk.ask()
        talk.now += 0.4
        talk.protocol.forget(number)
        verdicts.append(talk.detector.is_dead(0.0))
    assert verdicts == [False, False, True]


def test_a_long_poll_stays_while_its_answer_holds_up_the_probe(talk: Conversation) -> None:
    number = talk.ask()
    talk.detector.add_poll(LongPoll(3.0))
    for piece in pieces_of_a_large_answer(number):
        talk.receive(piece, after=1.0)
        talk.detector.probe()
    for _ in range(PROBES - 1):
        talk.now += 1.0
        talk.detector.probe()
    talk.now += 1.0
    with pytest.raises(ConnectionFailed, match="no sign of life"):
        talk.detector.probe()


def test_a_status_that_arrives_in_pieces_does_not_keep_a_poll_at_a_node_without_a_leader(talk: Conversation) -> None:
    """Only the first piece of the first status counts as a sign of life."""
    number = talk.ask()
    talk.detector.add_poll(LongPoll(3.0))
    talk.now += 1.0
    for probe in range(1, PROBES + 2):
        talk.detector.probe()
        status = encode_frame(StatusResult(number + probe, make_status(1, [])))
        talk.receive(status[:10], after=0.5)
        talk.receive(status[10:], after=0.5)
    with pytest.raises(ConnectionFailed, match="had no leader"):
        talk.detector.probe()


REPORT = encode_frame(Progress(0, 0))


@pytest.mark.parametrize(("silence", "probes"), [(2.9, True), (3.0, False), (60.0, False)])
def test_reports_replace_the_probes_unless_the_silence_is_short(talk, silence, probes):
    talk.detector.add_poll(LongPoll(silence))
    for _ in range(30):
        talk.receive(REPORT, after=0.0)
        talk.now += 1.2
        talk.detector.probe()
    assert bool(talk.protocol.in_flight) == probes


def test_the_silence_counts_from_the_first_missing_report(talk):
    talk.detector.add_poll(poll := LongPoll(3.0))
    talk.receive(encode_frame(Progress(250, 0)), after=0.5)
    assert poll.current_at == 0.25
    for probes in (0, 1, 1):
        talk.now += 1.0
        talk.detector.probe()
        assert talk.protocol.in_flight == probes
    talk.now += 1.0
    with pytest.raises(ConnectionFailed, match="no sign of life"):
        talk.detector.probe()


def test_reports_extend_only_a_watch_and_only_for_its_hold(talk):
    read, watch = talk.ask(), talk.ask()
    talk.deadlines[watch] = HeldDeadline(3.0, Deadline(60), 9.0)
    talk.receive(REPORT, after=0.0)
    for second in range(1, 14):
        talk.receive(REPORT[:3], after=1.0)
        talk.receive(REPORT[3:], after=0.0)
        assert (talk.waits(read), talk.waits(watch)) == (second < 2, second < 12)
    assert not talk.detector.is_dead(0.0)


@pytest.mark.parametrize(
    ("fault", "words"), [({"storage_state": "full"}, "has a full disk"), ({"is_behind": True}, "has fallen behind")]
)
def test_short_polls_behind_a_balancer_report_a_stale_node_and_leave_it(talk, fault, words):
    status = make_status(1, [], address="inner1:7001", leader_address="inner2:7001", **fault)
    for probe in range(1, PROBES + 1):
        talk.detector.add_poll(poll := LongPoll(3.0))
        assert bool(poll.trouble) == (probe > 1)
        talk.now += 1.0
        talk.detector.probe()
        talk.receive(encode_frame(StatusResult(probe, status)), after=0.0)
        assert poll.trouble == f"n1 at n1:7001 {words}"
        talk.detector.polls.clear()
    talk.now += 1.0
    with pytest.raises(ConnectionFailed, match="it has been behind"):
        talk.detector.probe()


def test_a_slow_answer_is_only_as_current_as_its_beginning(talk):
    """Neither a comparison on another connection counts, nor a report that has waited behind the answer."""
    talk.detector.add_poll(poll := LongPoll(3.0))
    poll.staleness = Mock()
    large = encode_frame(ReadResult(talk.ask(), 1, bytes(50_000)))
    talk.receive(large[:20_000], after=1.0)
    talk.receive(large[20_000:30_000], after=5.0)
    talk.protocol.proofs.on_report(talk.protocol.node_id, talk.now)
    poll.give_proof(poll.staleness)
    talk.receive(large[30_000:] + REPORT, after=5.0)
    talk.receive(REPORT, after=1.0)
    assert [call.args for call in poll.staleness.on_proof.call_args_list] == [(1, 1), (1, 1), (12, 12)]


def test_proofs_advance_while_one_large_answer_follows_another(talk):
    first, second = (encode_frame(ReadResult(talk.ask(), 1, bytes(50_000))) for _ in range(2))
    talk.receive(first[:20_000], after=1.0)
    talk.receive(first[20_000:] + REPORT + second[:20_000], after=1.0)
    talk.detector.give_proof(staleness := Mock())
    staleness.on_proof.assert_called_once_with(2, 2)
