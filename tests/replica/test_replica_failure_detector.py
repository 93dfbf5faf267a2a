"""Decisions about members rest on who answers after the request arrived, and not on who was heard from before it."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial

import pytest

from raftnode.client.dispatch.dispatcher import ATTEMPT_S
from raftnode.core.types import NodeRole
from raftnode.wire import client as wire
from raftnode.wire.client import NOT_DONE, ErrorCode, MemberAction, MemberOperation, MembersChanged
from raftnode.wire.codes import Refusal
from raftnode.wire.tolerance import Tolerance
from tests.replica.failures import ENDS, MOMENTS, End, cut, pause, three
from tests.support.replicas import SETTINGS, Client, Cluster, change, failed, promote, put, remove


def demote(node: int) -> MemberOperation:
    """Return the operation that takes a voter's vote."""
    return MemberOperation(MemberAction.DEMOTE, node)


@pytest.mark.long
@pytest.mark.parametrize("end", ENDS, ids=lambda end: end.__name__)
@pytest.mark.parametrize("seconds", MOMENTS)
@pytest.mark.parametrize("operation", [remove, demote], ids=lambda operation: operation.__name__)
def test_a_voter_that_died_a_moment_ago_does_not_count(
    operation: Callable[[int], MemberOperation], seconds: float, end: End
) -> None:
    """Accepted, it left a cluster of two with one voter alive: the quorum was gone for good."""
    _, client, leader, _, left = three(seconds, end)
    answer = failed(client.ask(leader, change(client, operation(left)), timeout=2.0))
    assert (answer.reason_code, answer.outcome) == (Refusal.QUORUM, NOT_DONE)
    assert all(str(tolerance) in answer.message for tolerance in (Tolerance(3, 2), Tolerance(2, 1)))
    assert isinstance(client.ask(leader, put(client, b"k")), wire.Written)


@pytest.mark.long
@pytest.mark.parametrize("end", ENDS, ids=lambda end: end.__name__)
@pytest.mark.parametrize("seconds", MOMENTS)
def test_the_dead_voter_itself_may_be_removed(seconds: float, end: End) -> None:
    """And the evaluation before it counts as the change does."""
    _, client, leader, gone, _ = three(seconds, end)
    looked = client.ask(leader, change(client, remove(gone), dry_run=True), timeout=2.0)
    done = client.ask(leader, change(client, remove(gone)), timeout=2.0)
    for answer in (looked, done):
        assert isinstance(answer, MembersChanged)
        assert (answer.tolerates_before, answer.tolerates_after) == (0, 0)


@pytest.mark.parametrize("seconds", MOMENTS)
def test_a_learner_that_died_a_moment_ago_is_not_promoted(seconds: float) -> None:
    """It had caught up, and the quorum would have grown for a vote that it cannot give."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    cluster.take_in(client, leader, 4)
    cluster.run_for(1.0)
    cluster.kill(4)
    cluster.run_for(seconds)
    answer = failed(client.ask(leader, change(client, promote(4)), timeout=2.0))
    assert answer.reason_code == Refusal.NOT_CAUGHT_UP


@pytest.mark.parametrize("size", [1, 3])
def test_a_learner_that_is_up_counts_when_it_gets_its_vote(size: int) -> None:
    """Its answer is awaited as the voters' are: one voter grows to two, and three with one dead grow to four."""
    cluster = Cluster(size)
    client = cluster.client()
    leader = cluster.leader()
    new = size + 1
    cluster.take_in(client, leader, new)
    cluster.run_for(1.0)
    if size == 3:
        cluster.kill(cluster.followers(leader)[0])
    done = client.ask(leader, change(client, promote(new)), timeout=2.0)
    assert isinstance(done, MembersChanged), done
    assert done.tolerates_after == 0


def test_slow_disks_are_no_lost_quorum() -> None:
    """Followers answer after their fsync: between two writes that succeed, both were called down."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    cluster.settle()
    for node in cluster.followers(leader):
        cluster.nodes[node].sync_seconds = 0.55
    for number in range(5):
        written = client.send(leader, put(client, b"k%d" % number))
        cluster.run_for(0.05 * number)
        answer = client.ask(leader, wire.GetStatus(client.next_id(), probe=True))
        assert isinstance(answer, wire.StatusResult)
        assert {member.state for member in answer.status.members} == {wire.MemberState.UP}, answer.status.members
        gone = cluster.followers(leader)[0]
        evaluated = client.ask(leader, change(client, remove(gone), dry_run=True))
        assert isinstance(evaluated, MembersChanged), evaluated
        cluster.run_until(partial(client.answer, written))
        assert isinstance(client.answer(written), wire.Written)


def test_answers_are_awaited_no_longer_than_an_election_timeout() -> None:
    """A voter without a connection is not awaited at all, and neither are those that a change does not ask about."""
    cluster, client, leader, gone, _ = three(0.0, pause)
    begun = cluster.clock.now
    client.ask(leader, change(client, remove(gone), dry_run=True), timeout=2.0)
    assert cluster.clock.now - begun == pytest.approx(cluster.settings.election_timeout_min, abs=0.06)
    cluster.kill(gone)
    cluster.run_for(0.1)
    begun = cluster.clock.now
    client.ask(leader, change(client, remove(gone), dry_run=True), timeout=2.0)
    assert cluster.clock.now - begun < 0.05


def test_a_member_that_has_hung_for_long_hardly_delays_an_answer() -> None:
    """Clients of 0.1.0 wait 1 s for a leader's status. One that runs again is up at once."""
    cluster, client, leader, gone, _ = three(4.0, pause)
    begun = cluster.clock.now
    for is_back in (False, True):
        if is_back:
            cluster.nodes[gone].paused = False
            cluster.nodes[gone].turn()
        answer = client.ask(leader, wire.GetStatus(client.next_id(), probe=True))
        assert isinstance(answer, wire.StatusResult)
        states = {member.id: member.state for member in answer.status.members}
        assert states[gone] == (wire.MemberState.UP if is_back else wire.MemberState.DOWN)
    assert cluster.clock.now - begun < 0.5


def test_answers_are_awaited_no_longer_than_a_client_waits_for_the_leader() -> None:
    """With long election timeouts, every try of a dry run ended before the leader had given up on a silent member."""
    cluster = Cluster(settings=replace(SETTINGS, election_timeout_min=3.0, election_timeout_max=6.0))
    client, leader = cluster.client(), cluster.leader()
    cluster.settle()
    gone, _ = cluster.followers(leader)
    pause(cluster, leader, gone)
    begun = cluster.clock.now
    answer = client.ask(leader, change(client, remove(gone), dry_run=True), timeout=ATTEMPT_S)
    assert isinstance(answer, MembersChanged)
    assert cluster.clock.now - begun == pytest.approx(wire.STATUS_PROBE_S, abs=0.1)


@pytest.mark.parametrize("end", ENDS, ids=lambda end: end.__name__)
@pytest.mark.parametrize("dry_run", [False, True])
def test_force_does_not_take_the_quorum_away(end: End, dry_run: bool) -> None:
    """Only the cluster's own name does, and nobody types that by mistake."""
    _, client, leader, _, left = three(0.1, end)
    request = change(client, remove(left), force=True, dry_run=dry_run)
    assert failed(client.ask(leader, request, timeout=2.0)).code is ErrorCode.REFUSED
    other = wire.ChangeMembers(client.next_id(), [remove(left)], dry_run, True, accept_quorum_loss="prod")
    answer = failed(client.ask(leader, other, timeout=2.0))
    assert answer.code is ErrorCode.REFUSED
    assert answer.message == "the loss of the quorum was accepted for cluster 'prod'; this is 'demo'"
    knowingly = wire.ChangeMembers(client.next_id(), [remove(left)], True, accept_quorum_loss="demo")
    seen = client.ask(leader, knowingly, timeout=2.0)
    assert isinstance(seen, MembersChanged)
    assert (seen.tolerates_before, seen.tolerates_after) == (0, -1)


# Transfers.


def transfer(client: Client, target: int, *, dry_run: bool = False) -> wire.TransferLeadership:
    """Return the request to hand over to `target`; 0: to the best voter."""
    return wire.TransferLeadership(client.next_id(), target, dry_run)


@pytest.mark.long
@pytest.mark.parametrize("end", ENDS, ids=lambda end: end.__name__)
@pytest.mark.parametrize("seconds", MOMENTS)
@pytest.mark.parametrize("dry_run", [False, True])
def test_a_transfer_to_a_voter_that_does_not_answer_is_refused_and_writes_go_on(
    seconds: float, end: End, dry_run: bool
) -> None:
    """Writes stopped for a whole election timeout, for nothing."""
    cluster, client, leader, gone, _ = three(seconds, end)
    term = cluster.replica(leader).node.current_term
    at = client.send(leader, transfer(client, gone, dry_run=dry_run))
    for number in range(20):
        assert isinstance(client.ask(leader, put(client, b"k%d" % number), timeout=0.3), wire.Written)
        cluster.run_for(0.05)
    answer = failed(client.answer(at))
    assert (answer.code, answer.outcome) == (ErrorCode.REFUSED, NOT_DONE)
    assert answer.message.startswith(f"n{gone} does not answer")
    assert ("is not connected" in answer.message) == (end.__name__ == "kill")
    assert "it has entry" in answer.message
    assert (cluster.leading(), cluster.replica(leader).node.current_term) == (leader, term)


def test_a_transfer_to_the_leader_that_died_does_not_say_that_its_log_is_empty() -> None:
    """The new leader has not compared the logs yet: it does not know what the old one has."""
    cluster, client, leader, *_ = three(0.0, lambda *_: None)
    cluster.kill(leader)
    cluster.run_until(lambda: cluster.leading() not in (None, leader), what="another leader")
    answer = failed(client.ask(cluster.leader(), transfer(client, leader), timeout=2.0))
    assert answer.message == f"n{leader} does not answer: it was not heard from in this term"


def test_a_transfer_to_a_voter_far_behind_is_refused_with_the_lag(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nothing could be written while it catches up."""
    monkeypatch.setattr("raftnode.replica.leadership.leadership_transfer.TRANSFER_LAG_MAX", 5)
    cluster, client, leader, behind, _ = three(0.0, cut)
    for number in range(20):
        client.ask(leader, put(client, b"k%d" % number))
    cluster.network.heal()
    cluster.network.drop = lambda packet: packet.target == behind and bool(getattr(packet.message, "entries", None))
    cluster.run_for(0.3)
    answer = failed(client.ask(leader, transfer(client, behind), timeout=2.0))
    assert answer.code is ErrorCode.REFUSED
    assert "entries behind: it has entry" in answer.message


@pytest.mark.parametrize("seconds", MOMENTS)
def test_a_transfer_without_a_target_goes_to_a_voter_that_answers(seconds: float) -> None:
    """And not to the one that was the furthest along when it died."""
    cluster, client, leader, _, left = three(seconds, pause)
    looked = client.ask(leader, transfer(client, 0, dry_run=True), timeout=2.0)
    assert isinstance(looked, wire.LeadershipTransferred)
    assert looked.leader_id == left
    done = client.ask(leader, transfer(client, 0), timeout=5.0)
    assert isinstance(done, wire.LeadershipTransferred)
    assert cluster.leader() == left


def test_a_log_that_was_not_compared_yet_is_not_called_empty() -> None:
    """A leader that was cut off returns with its log, of which the next leader knows nothing at first."""
    cluster = Cluster()
    client = cluster.client()
    old = cluster.leader()
    client.ask(old, put(client, b"k"))
    others = cluster.followers(old)
    cluster.network.cut(old, *others)
    cluster.run_for(10.0)
    new = next(node for node in others if cluster.nodes[node].running.node.role is NodeRole.LEADER)
    client.ask(new, put(client, b"l"))
    cluster.run_for(10.0)
    cluster.network.heal()
    status = client.ask(new, wire.GetStatus(client.next_id(), True), timeout=3.0)
    assert isinstance(status, wire.StatusResult)
    (reason,) = [member.reason for member in status.status.members if member.reason]
    assert reason == f"n{old} is catching up: its log has not been compared with the leader's yet"
