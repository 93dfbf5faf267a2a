"""What a message without proof of its sender can do: little while a leader is alive, and never anything for good."""

from collections.abc import Callable

import pytest

from raftnode import InstallSnapshotRequest, InvariantError, NodeRole, RequestVoteResponse, TimeoutNowRequest
from raftnode.core.membership import make_configuration
from raftnode.core.messages import AppendEntriesRequest
from raftnode.core.roles import TERM_AT_ONCE_MAX, TERM_STEP_MAX
from raftnode.core.stickiness import TERM_LEAP_MAX
from tests.support.bench import Bench, configuration_entry, entries

STRANGER = 99
TERM_LAST = 2**63 - 1


def follower() -> Bench:
    """Return node 1, which follows node 2 in term 5."""
    bench = Bench([5], term=5)
    assert bench.append(1, 5, leader=2).success
    return bench


def leader() -> Bench:
    """Return node 1, which leads a term."""
    bench = Bench([5], term=5)
    bench.lead()
    return bench


@pytest.mark.parametrize("make", [follower, leader])
@pytest.mark.parametrize("ahead", [0, 1, 2**40, TERM_LAST - 10])
def test_a_stranger_does_not_move_a_node_with_a_live_leader(make: Callable[[], Bench], ahead: int) -> None:
    """Heartbeats, snapshots, TimeoutNow, and votes that call themselves a transfer: nothing changes."""
    bench = make()
    node = bench.node
    before = (node.role, node.current_term, node.leader_id, node.voted_for, bench.log())
    term = node.current_term + ahead
    assert not bench.append(1, 5, [term], term=term, leader=STRANGER).success
    assert not bench.ask_vote(STRANGER, (9, term), term=term, transfer=True).vote_granted
    snapshot = InstallSnapshotRequest(
        term, STRANGER, 50, 5, 0, b"state", True, configuration=make_configuration([STRANGER])
    )
    assert not node.wants_chunk(snapshot)
    assert not node.handle_install_snapshot(snapshot).installed
    node.handle_timeout_now(TimeoutNowRequest(term, STRANGER))
    assert (node.role, node.current_term, node.leader_id, node.voted_for, bench.log()) == before


def test_a_node_that_lags_follows_a_leader_it_has_not_heard_of_once_its_own_is_silent() -> None:
    """Node 4 joined and was elected by nodes that know it. Its entries tell this node of it."""
    bench = follower()
    assert not bench.append(1, 5, term=6, leader=4).success
    bench.clock.advance(bench.config.election_timeout_min)
    joined = [configuration_entry(5, 2, [1, 2, 3, 4]), *entries([6], 3)]
    assert bench.append(1, 5, log=joined, term=6, leader=4).success
    assert (bench.node.leader_id, bench.node.peers) == (4, (2, 3, 4))


def test_a_snapshot_that_was_not_stored_is_not_in_force_though_its_sender_may_lead_by_now() -> None:
    """The node's own leader may fall silent between the two calls for one request: it is sent again."""
    bench = follower()
    snapshot = InstallSnapshotRequest(6, 4, 50, 5, 0, b"state", True, configuration=make_configuration([1, 4]))
    assert not bench.node.wants_chunk(snapshot)
    bench.clock.advance(bench.config.election_timeout_min)
    answer = bench.node.handle_install_snapshot(snapshot)
    assert (answer.installed, answer.next_offset, bench.node.leader_id) == (False, 0, 4)
    assert bench.node.wants_chunk(snapshot)
    assert bench.node.handle_install_snapshot(snapshot).installed


def test_a_node_without_a_live_leader_votes_for_a_candidate_it_does_not_know() -> None:
    """Its configuration may be behind, and the others may need its vote."""
    bench = follower()
    assert not bench.ask_vote(4, (2, 5), term=6, transfer=True).vote_granted
    bench.clock.advance(bench.config.election_timeout_min)
    assert bench.ask_vote(4, (2, 5), term=6).vote_granted


def test_a_member_that_the_leader_asked_to_campaign_gets_the_vote_at_once() -> None:
    """Thesis 3.10: a transfer does not wait for the old leader to fall silent."""
    assert follower().ask_vote(3, (1, 5), term=6, transfer=True).vote_granted


def test_a_leap_of_the_term_is_not_believed_of_a_member_either_while_the_leader_lives() -> None:
    """So many elections cannot have been held since the last heartbeat."""
    bench = follower()
    assert not bench.append(1, 5, term=5 + TERM_LEAP_MAX + 1, leader=3).success
    assert bench.node.current_term == 5
    assert bench.append(1, 5, term=5 + TERM_LEAP_MAX, leader=3).success


def test_a_follower_has_one_leader_in_a_term() -> None:
    """§5.2: whoever else claims the term is wrong. But one that is no member must not keep a true leader out."""
    bench = follower()
    assert not bench.append(1, 5, leader=3).success
    bench = Bench([5], term=5)
    assert bench.append(1, 5, leader=STRANGER).success
    assert bench.append(1, 5, leader=2).success
    assert not bench.append(1, 5, leader=STRANGER).success
    assert bench.node.leader_id == 2


def test_no_message_uses_up_the_terms() -> None:
    """One of the last term would end every later election. It brings a node closer, and leaves room for 2**43 more."""
    bench = Bench([5], term=5)
    assert not bench.append(1, 5, term=TERM_LAST, leader=STRANGER).success
    assert bench.node.current_term == TERM_AT_ONCE_MAX
    assert not bench.ask_vote(STRANGER, (9, 9), term=TERM_LAST).vote_granted
    bench.campaign()
    bench.vote(2, term=TERM_LAST, granted=False)
    bench.node.handle_timeout_now(TimeoutNowRequest(TERM_LAST, STRANGER))
    assert bench.node.current_term <= TERM_AT_ONCE_MAX + 4 * TERM_STEP_MAX
    bench.elect()


@pytest.mark.parametrize("term", [2**33, TERM_AT_ONCE_MAX, TERM_AT_ONCE_MAX + 3 * TERM_STEP_MAX])
def test_a_node_that_was_away_reaches_any_term_that_a_cluster_can_have(term: int) -> None:
    """At most a heartbeat for each step that somebody has made the others take."""
    bench = Bench([5], term=5)
    answers = [bench.append(1, 5, term=term, leader=2).success for _ in range(4)]
    assert answers[-1]
    assert (bench.node.current_term, bench.node.leader_id) == (term, 2)


def test_a_leader_steps_down_for_a_member_that_is_ahead() -> None:
    """That member refuses this leader's entries: a new election brings both to one term."""
    bench = leader()
    bench.node.handle_request_vote_response(2, RequestVoteResponse(2**30, False))
    assert (bench.node.role, bench.node.current_term) == (NodeRole.FOLLOWER, 2**30)


def test_a_request_that_would_replace_committed_entries_can_be_seen_beforehand() -> None:
    """The core stops at it, as for any broken invariant. Whoever cannot trust its peers asks first."""
    bench = Bench([1, 1, 1], term=1)
    bench.append(3, 1, commit=2)

    def request(first: int, terms: list[int], term: int = 2) -> AppendEntriesRequest:
        return AppendEntriesRequest(term, 2, first - 1, 1, entries(terms, first), 0)

    for harmless in (request(3, [2]), request(2, [1, 2]), request(2, [0], term=0), request(1, [])):
        assert not bench.node.would_replace_committed(harmless)
    assert bench.node.would_replace_committed(request(1, [1, 2]))
    with pytest.raises(InvariantError):
        bench.node.handle_append_entries(request(2, [2]))
