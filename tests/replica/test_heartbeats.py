"""What a leader's followers get while it is too busy for its next turn."""

import pytest

from raftnode.core.messages import AppendEntriesRequest
from raftnode.core.types import LogEntry, NodeRole
from raftnode.replica.stalls import Heartbeats
from tests.replica.requests.parts import Parts, home_of


class Sent(Parts):
    """A leader of three that keeps what it sends."""

    def __init__(self) -> None:
        super().__init__(3)
        self.messages: list[tuple[int, AppendEntriesRequest]] = []
        self.heartbeats = Heartbeats(home_of(self.node, self.clock, self))

    def send_request(self, peer: int, message: AppendEntriesRequest) -> bool:
        self.messages.append((peer, message))
        return True


@pytest.fixture
def leader(monkeypatch: pytest.MonkeyPatch) -> Sent:
    found = Sent()
    monkeypatch.setattr(type(found.node), "role", NodeRole.LEADER)
    return found


def test_the_last_message_is_repeated_without_its_entries_when_a_heartbeat_is_due(leader: Sent) -> None:
    """Not before the core has missed one, and once in each interval, however often it is asked for."""
    entries = [LogEntry(0, 1, b"x")]
    leader.heartbeats.sent([(2, AppendEntriesRequest(0, 1, 0, 0, entries, 0, 0, 7))])
    leader.now += 0.19
    leader.heartbeats.repeat()
    assert leader.messages == []
    leader.now += 0.02
    for _ in range(5):
        leader.heartbeats.repeat()
    assert leader.messages == [(2, AppendEntriesRequest(0, 1, 0, 0, [], 0, 0, 7))]


def test_nothing_is_repeated_of_another_term_or_to_a_node_that_is_no_member(leader: Sent) -> None:
    """Both would be refused."""
    leader.heartbeats.sent([(2, AppendEntriesRequest(1, 1, 0, 0, [], 0)), (9, AppendEntriesRequest(0, 1, 0, 0, [], 0))])
    leader.now += 0.21
    leader.heartbeats.repeat()
    assert leader.messages == []


def test_a_node_that_leads_no_more_repeats_nothing() -> None:
    """Not when it leads again either."""
    former = Sent()
    former.heartbeats.sent([(2, AppendEntriesRequest(0, 1, 0, 0, [], 0))])
    former.now += 0.21
    former.heartbeats.repeat()
    assert former.messages == []
    assert former.heartbeats.due == float("inf")
