"""The delays between retries."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from raftnode.client import Client, ConnectionFailed, NotDone
from raftnode.client.backoff import Backoff, Outage
from raftnode.client.connections.membership import other_followers
from raftnode.client.deadline import Deadline
from raftnode.wire import client as wire
from tests.support.fake_node import FakeCluster, make_status


def test_delays_double_up_to_the_cap_and_begin_again_after_a_reset() -> None:
    backoff = Backoff(1.0, 5.0)
    for _ in range(2):
        for longest in (1.0, 2.0, 4.0, 5.0, 5.0):
            assert longest / 2 < backoff.next_delay() <= longest
        backoff.reset()


def test_clients_do_not_retry_in_step() -> None:
    assert len({Backoff().next_delay() for _ in range(100)}) > 1


def test_redirects_in_a_circle_are_followed_with_backoff(nodes: FakeCluster) -> None:
    """Behind a port forward, the leader's address can lead back to a follower."""
    with Client(nodes.endpoints) as client:
        client.put("k", "v")
        node = nodes.nodes[nodes.leader]
        redirect = wire.Failed(0, wire.ErrorCode.NOT_LEADER, "no", leader_address=node.address)
        nodes.interfere = lambda _, request: redirect if isinstance(request, wire.Write) else None
        with pytest.raises(NotDone):
            client.put("k", "v", timeout=0.2)
        assert sum(isinstance(request, wire.Write) for request in node.requests) < 15


class Rounds:
    """The outage of a client of four voters, on a simulated clock and without jitter."""

    def __init__(self):
        self.now = 0.0
        self.outage = Outage()
        self.outage.slows_retries = True
        self.status = make_status(1, [wire.MemberStatus(n, f"n{n}", f"n{n}:1", "voter") for n in (1, 2, 3, 4)])

    def fail(self, at, *refusing, survivor="n1:1"):
        """Note a round in which these nodes refuse, and return whether it has dialed them."""
        self.now = at
        skipped = self.outage.skipped(Deadline(5))
        failures = skipped or [ConnectionFailed(f"n{n}:1", "refused", refused=True) for n in refusing]
        self.outage.note({survivor: self.status} if survivor else {}, failures)
        return not skipped


@pytest.fixture
def rounds(monkeypatch):
    found = Rounds()
    monkeypatch.setattr("raftnode.client.backoff.jittered", lambda seconds: seconds)
    for module in ("backoff", "deadline"):
        monkeypatch.setattr(f"raftnode.client.{module}.time", SimpleNamespace(monotonic=lambda: found.now))
    return found


@pytest.mark.parametrize(
    ("refusing", "survivor", "pauses"),
    [
        ((2,), "n1:1", [0, 0, 0, 1.5, 2.5]),
        ((2, 3), "balancer:1", [0, 0, 0, 1.5, 2.5]),
        ((2, 3), "n1:1", [0, 1, 2, 2.5, 2.5]),
        ((1, 2, 3, 4), "", [0, 1, 2, 2.5, 2.5]),
    ],
)
def test_pauses_grow_after_an_election_or_at_once_if_there_can_be_none(rounds, refusing, survivor, pauses):
    for at, pause in zip((0, 1, 2, 4, 8), pauses, strict=True):
        rounds.fail(at, *refusing, survivor=survivor)
        assert rounds.outage.pause_s() == pause


@pytest.mark.parametrize("end", ["success", "time"])
def test_the_next_outage_begins_with_short_pauses(rounds, end):
    rounds.fail(0, 2)
    rounds.fail(8, 2)
    assert rounds.outage.pause() is rounds.outage.pause()
    if end == "success":
        rounds.outage.note_proof()
    assert rounds.fail(8.5 if end == "success" else 18, 2)
    assert rounds.outage.pause().passed


def naming_a_leader(rounds, term, role="follower"):
    return {"n1:1": replace(rounds.status, role=role, term=term, leader_address="n2:1")}


@pytest.mark.parametrize("needs_leader", [False, True])
@pytest.mark.parametrize(("term", "role", "ends"), [(5, "follower", False), (6, "follower", True), (5, "leader", True)])
def test_only_proof_of_a_leader_ends_an_outage(rounds, needs_leader, term, role, ends):
    rounds.outage.note(naming_a_leader(rounds, 5), ())
    rounds.fail(1, 2)
    rounds.outage.note(naming_a_leader(rounds, term, role), (), needs_leader=needs_leader)
    assert rounds.outage.is_on != ends


@pytest.mark.parametrize("needs_leader", [False, True])
def test_an_outage_expires_if_a_follower_is_enough(rounds, needs_leader):
    """A watch may never reach the leader, and a node of 0.9.0 sends no reports."""
    rounds.outage.note(naming_a_leader(rounds, 5), ())
    rounds.fail(0, 2)
    for rounds.now in range(12):
        rounds.outage.note(naming_a_leader(rounds, 5), (), needs_leader=needs_leader)
    assert rounds.outage.is_on == needs_leader


def test_a_refusing_address_is_dialed_again_after_three_seconds_or_for_a_short_call(rounds):
    assert [at for at in range(8) if rounds.fail(at, 2, 3)] == [0, 3, 6]
    assert not rounds.outage.skipped(Deadline(0.5))


def test_a_pause_and_a_skipped_address_together_cost_a_third_of_a_lease(rounds):
    rounds.outage.lease_clocks = {lambda: 3.0, lambda: 60.0}
    assert [at for at in (0, 5, 5.4, 5.5) if rounds.fail(at, 2, 3)] == [0, 5, 5.5]
    assert rounds.outage.pause_s() == rounds.outage.wait_s() == 0.5


def test_only_a_client_that_asks_for_it_slows_down(rounds):
    rounds.outage = Outage()
    assert all(rounds.fail(at, 2, 3) for at in range(8))
    assert rounds.outage.pause().passed


@pytest.mark.parametrize(("refusing", "waits"), [((2,), [0.25, 0.25, 1.5]), ((2, 3), [3.25, 1.25, 3.25])])
def test_a_wait_at_a_survivor_ends_when_the_next_round_can_find_a_leader_without_it(rounds, refusing, waits):
    for at, wait in zip((0, 2, 4), waits, strict=True):
        rounds.fail(at, *refusing)
        assert rounds.outage.wait_s() == wait


@pytest.mark.parametrize(
    ("fields", "skipped"),
    [
        ({}, {"n3:1"}),
        ({"role": "leader", "leader_address": "n1:1", "leader_contact_ms": None}, {"n3:1"}),
        ({"leader_contact_ms": 501}, set()),
        ({"is_behind": True}, set()),
        ({"storage_state": "full"}, set()),
    ],
)
def test_only_a_node_that_keeps_up_with_a_leader_speaks_for_the_followers(rounds, fields, skipped):
    rounds.fail(0, 3)
    rounds.now = 5
    status = replace(rounds.status, **{"role": "follower", "leader_address": "n2:1", "leader_contact_ms": 500} | fields)
    rounds.outage.note_status("n1:1", status, other_followers(status))
    assert {failure.address for failure in rounds.outage.skipped(Deadline(5))} == skipped


def test_a_voter_whose_machine_no_longer_answers_does_not_keep_its_turn(rounds):
    rounds.fail(0, 2, 3)
    rounds.now = 5
    rounds.outage.note_status("n1:1", replace(rounds.status, leader_address=""), set())
    assert [failure.address for failure in rounds.outage.skipped(Deadline(5))] == ["n2:1"]
    rounds.outage.note_failure(ConnectionFailed("n3:1", "no connection", unreached=True))
    assert not rounds.outage.skipped(Deadline(5))


def test_a_status_ends_the_refusal_of_its_address(rounds):
    rounds.fail(0, 2, 3)
    rounds.outage.note_status("n2:1", replace(rounds.status, address="n2:1"), set())
    assert [failure.address for failure in rounds.outage.refusals()] == ["n3:1"]
