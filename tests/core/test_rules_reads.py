"""Linearizable reads (thesis 6.4)."""

import pytest

from raftnode.core.errors import NotLeader
from raftnode.core.membership import ConfChange
from raftnode.core.messages import AppendEntriesRequest, AppendEntriesResponse
from raftnode.core.types import NodeRole
from raftnode.testing import Stage
from tests.support.bench import Bench


def round_of(bench: Bench) -> int:
    """Take a Ready and return the round that its messages carry."""
    ready = bench.ready()
    return max(message.round for _, message in ready.messages)


def test_only_a_leader_takes_reads() -> None:
    """NotLeader, with a hint."""
    bench = Bench(term=1)
    bench.append(0, 0, leader=3)
    with pytest.raises(NotLeader) as caught:
        bench.node.read_index()
    assert caught.value.leader_hint == 3


def test_a_read_waits_for_a_quorum_that_answers_after_it_arrived() -> None:
    """Thesis 6.4: another leader may have been elected until now."""
    bench = Bench(term=1)
    index = bench.lead()
    read = bench.node.read_index()
    number = round_of(bench)
    assert bench.ready().reads == []
    bench.ack(2, index, round_=number)
    assert bench.ready().reads == [(read, index)]
    assert bench.ready().reads == []


def test_a_round_that_was_sent_before_the_read_confirms_nothing() -> None:
    """Thesis 6.4: an answer to an earlier broadcast says nothing of now."""
    bench = Bench(term=1)
    index = bench.lead()
    earlier = round_of_heartbeat(bench)
    bench.node.read_index()
    bench.ack(2, index, round_=earlier)
    bench.ack(3, index, round_=earlier)
    assert bench.ready().reads == []


def round_of_heartbeat(bench: Bench) -> int:
    return max(message.round for _, message in bench.heartbeat().messages)


def test_a_round_that_was_never_sent_confirms_nothing() -> None:
    """Peer input: a round of the future is a lie."""
    bench = Bench(term=1)
    index = bench.lead()
    bench.node.read_index()
    bench.ack(2, index, round_=10**6)
    assert bench.ready().reads == []
    assert bench.ready().reads == []


def test_an_answer_of_an_earlier_term_confirms_nothing() -> None:
    """A node that was restarted counts its rounds anew."""
    bench = Bench(term=1)
    index = bench.lead()
    bench.node.read_index()
    number = round_of(bench)
    bench.ack(2, index, term=bench.node.current_term - 1, round_=number)
    assert bench.ready().reads == []


def test_the_answer_to_a_request_of_an_earlier_term_confirms_nothing() -> None:
    """A late request of this leader's earlier term may name the same round, and be answered before the read arrived."""
    leader = Bench(term=1)
    leader.lead()
    leader.node.read_index()
    number = round_of(leader)
    follower = Bench(term=leader.node.current_term, node_id=2, peers=(1, 3))
    late = AppendEntriesRequest(leader.node.current_term - 1, 1, 0, 0, [], 0, round=number)
    leader.node.handle_append_entries_response(2, follower.node.handle_append_entries(late))
    assert leader.ready().reads == []


def test_a_follower_of_an_earlier_release_confirms_nothing_with_such_an_answer() -> None:
    """It repeats the round of every request: a leader's rounds go on where they were in its earlier term."""
    bench = Bench(term=1)
    bench.lead()
    bench.node.read_index()
    earlier = round_of(bench)
    bench.append(0, 0, leader=3, term=bench.node.current_term + 1)
    bench.lead()
    bench.node.read_index()
    assert round_of(bench) > earlier
    bench.node.handle_append_entries_response(2, AppendEntriesResponse(bench.node.current_term, False, 0, earlier))
    assert bench.ready().reads == []


def test_learners_and_observers_confirm_nothing() -> None:
    """Only voters can depose."""
    bench = Bench(term=1, learners=(4, 5), observers=(6, 7))
    index = bench.lead()
    bench.node.read_index()
    number = round_of(bench)
    for peer in (4, 5, 6, 7):
        bench.ack(peer, index, round_=number)
    assert bench.ready().reads == []


def test_a_read_needs_a_majority_and_not_one_answer() -> None:
    """Three of five, this node included."""
    bench = Bench(term=1, peers=(2, 3, 4, 5))
    index = bench.lead()
    bench.node.read_index()
    number = round_of(bench)
    bench.ack(2, index, round_=number)
    bench.ack(2, index, round_=number)
    assert bench.ready().reads == []
    bench.ack(3, index, round_=number)
    assert len(bench.ready().reads) == 1


def test_a_read_counts_both_halves_of_a_joint_configuration() -> None:
    """§6."""
    for half, other in (((2, 3), 4), ((4, 5), 2)):
        bench = Bench(term=1, learners=(4, 5))
        index = bench.lead()
        changes = [ConfChange.promote(4), ConfChange.promote(5), ConfChange.remove(2), ConfChange.remove(3)]
        bench.node.propose_conf_change(changes)
        bench.node.read_index()
        number = round_of(bench)
        for peer in half:
            bench.ack(peer, index, round_=number)
        assert bench.ready().reads == []
        bench.ack(other, index, round_=number)
        assert len(bench.ready().reads) == 1


def test_a_leader_without_check_quorum_gives_up_reads_that_nobody_confirms() -> None:
    """It leads on, cut off as it is, and may not gather reads without end."""
    bench = Bench(term=1, check_quorum=False)
    bench.lead()
    bench.clock.advance(bench.config.election_timeout_max)
    read = bench.node.read_index()
    assert bench.heartbeat().reads_aborted == [read]
    assert bench.node.role is NodeRole.LEADER
    assert bench.heartbeat().reads_aborted == []
    again = bench.node.read_index()
    number = round_of(bench)
    bench.ack(2, bench.node.last_log_index, round_=number)
    assert [confirmed for confirmed, _ in bench.ready().reads] == [again]
    assert bench.heartbeat().reads_aborted == []


def test_no_read_before_an_entry_of_this_term_is_committed() -> None:
    """§8: until then the leader may not know its predecessors' last commits."""
    bench = Bench([1], term=1)
    bench.elect()
    read = bench.node.read_index()
    number = round_of(bench)
    bench.ack(2, 1, round_=number)
    bench.ack(3, 1, round_=number)
    assert bench.ready().reads == []
    bench.ack(2, 2, round_=number)
    assert bench.ready().reads == [(read, 2)]


def test_the_reads_of_one_turn_share_a_round() -> None:
    """Thesis 6.4: one round of messages confirms all of them."""
    bench = Bench(term=1)
    index = bench.lead()
    reads = [bench.node.read_index() for _ in range(5)]
    ready = bench.ready()
    assert len(ready.messages) == 2
    bench.ack(3, index, round_=ready.messages[0][1].round)
    assert [read for read, _ in bench.ready().reads] == reads


def test_a_refused_append_still_confirms_that_the_follower_follows() -> None:
    """A follower whose log lags acknowledges the leader's term all the same."""
    bench = Bench(term=1)
    bench.lead()
    bench.node.read_index()
    number = round_of(bench)
    response = AppendEntriesResponse(bench.node.current_term, False, 0, number, 9)
    bench.node.handle_append_entries_response(2, response)
    assert len(bench.ready().reads) == 1


def test_reads_are_aborted_when_the_leader_steps_down() -> None:
    """`reads_aborted`: the client asks the new leader."""
    bench = Bench(term=1)
    bench.lead()
    read = bench.node.read_index()
    bench.append(1, 2, [], leader=3, term=9)
    ready = bench.ready()
    assert (ready.reads, ready.reads_aborted) == ([], [read])


def test_a_single_voter_confirms_its_reads_alone() -> None:
    """A majority of one, and only after its term began for good."""
    bench = Bench(term=1, peers=())
    bench.time_out()
    read = bench.node.read_index()
    assert bench.ready().reads == [(read, 1)]


def test_a_deposed_leader_never_confirms_a_read() -> None:
    """Thesis 6.4: cut off from the others it cannot know of their writes."""
    stage = Stage(3)
    old = stage.elect(1)
    stage.isolate(1)
    new = stage.elect(2)
    new.propose(b"later")
    stage.settle()
    read = old.read_index() if old.role is NodeRole.LEADER else None
    stage.run(0.5)
    assert stage.processes[1].reads == {}
    stage.heal()
    stage.run(5.0)
    assert stage.processes[1].reads == {}
    assert stage.processes[1].reads_aborted == [read]


# Leases (thesis 6.4.1).


def leased(bench: Bench) -> int:
    """Make `bench` a leader with a lease from this moment."""
    index = bench.lead()
    number = round_of_heartbeat(bench)
    bench.ack(2, index, round_=number)
    return index


def test_a_lease_serves_reads_without_a_round() -> None:
    """Thesis 6.4.1."""
    bench = Bench(term=1, lease_reads=True)
    index = leased(bench)
    read = bench.node.read_index()
    assert bench.ready().reads == [(read, index)]


def test_without_the_option_there_is_no_lease() -> None:
    """Leases trust clocks: they are asked for."""
    bench = Bench(term=1)
    leased(bench)
    bench.node.read_index()
    assert bench.ready().reads == []


def test_a_lease_ends_before_the_least_election_timeout() -> None:
    """Thesis 6.4.1: by the bound of the clocks' drift; a read after a pause is not served from it."""
    bench = Bench(term=1, lease_reads=True)
    leased(bench)
    bench.clock.advance(0.95)
    bench.node.read_index()
    assert bench.ready().reads == []
    within = Bench(term=1, lease_reads=True)
    leased(within)
    within.clock.advance(0.85)
    within.node.read_index()
    assert len(within.ready().reads) == 1


def test_a_reported_delay_does_not_extend_a_lease() -> None:
    """The clocks of the other nodes ran on."""
    bench = Bench(term=1, lease_reads=True)
    leased(bench)
    bench.clock.advance(0.95)
    bench.node.report_delay(0.95)
    bench.node.tick(as_of=bench.clock.now - 0.95)
    bench.node.read_index()
    assert bench.ready().reads == []


def test_a_lease_counts_from_the_sending_and_not_from_the_answer() -> None:
    """Thesis 6.4.1: the answer may have waited somewhere for long."""
    bench = Bench(term=1, lease_reads=True)
    index = bench.lead()
    number = round_of_heartbeat(bench)
    bench.clock.advance(0.95)
    bench.ack(2, index, round_=number)
    bench.node.read_index()
    assert bench.ready().reads == []


def test_no_lease_before_an_entry_of_this_term_is_committed() -> None:
    """§8 holds for leases too."""
    bench = Bench([1], term=1, lease_reads=True)
    number = max(message.round for _, message in bench.elect().messages)
    bench.ack(2, 1, round_=number)
    bench.ack(3, 1, round_=number)
    bench.node.read_index()
    assert bench.ready().reads == []


def test_no_lease_once_a_transfer_was_sent() -> None:
    """Thesis 6.4.1: the target's campaign passes the protection that the lease rests on."""
    bench = Bench(term=1, lease_reads=True)
    leased(bench)
    bench.node.transfer_leadership(2)
    bench.node.read_index()
    assert bench.ready().reads == []


def test_a_restarted_node_honours_a_lease_that_it_may_have_promised() -> None:
    """Thesis 6.4.1: it forgot which leader it heard from, and when."""
    bench = Bench(term=1, lease_reads=True)
    bench.restart()
    assert not bench.ask_vote(3, (9, 9), term=2).vote_granted
    bench.clock.advance(bench.config.election_timeout_min)
    assert bench.ask_vote(3, (9, 9), term=2).vote_granted


HEDGE = 0.002


def hedging(peers: tuple[int, ...] = (2, 3), **options) -> tuple[Bench, int]:
    """Return a leader that asks only a quorum, and its last index. The peers have answered in reverse order."""
    bench = Bench(term=1, peers=peers, read_hedge_delay=HEDGE, **options)
    index = bench.lead()
    number = round_of_heartbeat(bench)
    for peer in reversed((*peers, *options.get("learners", ()))):
        bench.clock.advance(HEDGE / 10)
        bench.ack(peer, index, round_=number)
    bench.ready()
    return bench, index


def asked(bench: Bench) -> dict[int, int]:
    """Take a Ready and return the round that each member is sent."""
    return {peer: message.round for peer, message in bench.ready().messages}


@pytest.mark.parametrize(
    ("peers", "fastest"), [((2,), {2}), ((2, 3), {3}), ((2, 3, 4), {3, 4}), ((2, 3, 4, 5), {4, 5})]
)
def test_a_hedged_read_asks_the_fastest_voters_that_make_a_quorum(peers: tuple[int, ...], fastest: set[int]) -> None:
    """A learner's answer is of no use, however fast it is. Nobody else is asked afterwards."""
    bench, index = hedging(peers, learners=(9,))
    read = bench.node.read_index()
    rounds = asked(bench)
    assert set(rounds) == fastest
    for peer, number in rounds.items():
        assert bench.ready().reads == []
        bench.ack(peer, index, round_=number)
    assert bench.ready().reads == [(read, index)]
    assert bench.node.next_deadline() > bench.clock() + HEDGE
    bench.clock.advance(2 * HEDGE)
    assert asked(bench) == {}


def test_a_silent_voter_delays_a_hedged_read_once() -> None:
    """Further reads do not postpone the question to all, and the next read goes to the voter that has answered."""
    bench, index = hedging()
    first = bench.node.read_index()
    assert set(asked(bench)) == {3}
    due = bench.clock() + HEDGE
    bench.clock.advance(HEDGE / 2)
    second = bench.node.read_index()
    assert set(asked(bench)) == {3}
    assert bench.node.next_deadline() == due
    bench.clock.advance(HEDGE)
    bench.ack(2, index, round_=asked(bench)[2])
    assert bench.ready().reads == [(first, index), (second, index)]
    bench.node.read_index()
    assert set(asked(bench)) == {2}


def test_a_voter_that_falls_silent_between_two_hedged_reads_delays_the_second_no_longer() -> None:
    """The answer for the first read must not cancel the question to all."""
    bench, index = hedging()
    bench.node.read_index()
    number = asked(bench)[3]
    bench.node.read_index()
    asked(bench)
    bench.ack(3, index, round_=number)
    assert len(bench.ready().reads) == 1
    bench.clock.advance(HEDGE)
    assert set(asked(bench)) == {2, 3}
