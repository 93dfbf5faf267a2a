"""When a node that has joined is ready, and when it asks for its vote."""

from dataclasses import replace as changed

import pytest
from msgspec.structs import replace

from raftnode.core.messages import AppendEntriesRequest
from raftnode.daemon.boot.joining import Join
from raftnode.daemon.http.probes import Probes
from raftnode.wire.client import MemberAction, MemberOperation, MembersChanged
from raftnode.wire.codes import JoinState, Refusal
from tests.daemon.boot.helpers import file_of
from tests.support.replicas import CLUSTER_NAME, Cluster, address_of, change

LISTED = file_of(1, 2, 3, name=CLUSTER_NAME)


def listed_as(kind):
    return changed(LISTED, nodes=(*LISTED.nodes[:2], changed(LISTED.nodes[2], kind=kind)))


class Scene:
    """n3 has joined two voters. It gets heartbeats, but no entries until `catch_up()`."""

    def __init__(self, kind="voter"):
        self.cluster = cluster = Cluster(2)
        self.client, self.leader = cluster.client(), cluster.leader()
        capacity = "observer" if kind == "observer" else "learner"
        addition = MemberOperation(MemberAction(f"add_{capacity}"), name="n3", address=address_of(3))
        added = self.client.ask(self.leader, change(self.client, addition))
        cluster.network.drop = lambda frame: frame.target == 3 and _has_entries(frame.message)
        node = cluster.join(3, added.members, capacity)
        self.replica = node.running
        book = self.replica.address_book
        book.identity = replace(book.identity, wants_vote=kind == "voter")
        self.join = Join(self.replica)
        self.replica.unfinished_join = lambda: self.join.unfinished
        self.join.note_file(listed_as(kind))
        cluster.run_until(lambda: self.replica.node.leader_id)

    def catch_up(self):
        self.cluster.network.heal()
        self.cluster.settle()
        return self

    def request(self):
        return self.join.vote_request(self.cluster.replica(self.leader).status())

    def change(self, action):
        answer = self.client.ask(self.leader, change(self.client, MemberOperation(action, 3)))
        assert isinstance(answer, MembersChanged), answer
        self.cluster.settle()

    def readiness(self):
        response = Probes(self.replica, None)("/readyz", "")
        return response.status, response.body.decode()


def _has_entries(message):
    return isinstance(message, AppendEntriesRequest) and bool(message.entries)


def test_a_voter_is_not_ready_until_it_has_had_its_vote():
    scene = Scene()
    assert (scene.readiness()[0], scene.join.unfinished.state, scene.request()) == (503, JoinState.CATCHING_UP, None)
    assert not scene.join.may_ask
    scene.catch_up()
    assert (scene.readiness()[0], scene.request().operations[0].unless_demoted) == (503, True)
    scene.change(MemberAction.PROMOTE)
    assert (scene.readiness()[0], scene.request()) == (200, None)
    scene.change(MemberAction.DEMOTE)
    assert (scene.readiness()[0], scene.request()) == (200, None)


def test_a_node_asks_only_a_leader_whose_last_change_it_has_applied():
    scene = Scene().catch_up()
    leader = scene.cluster.replica(scene.leader).status()
    applied = scene.replica.node.last_applied
    assert scene.join.vote_request(replace(leader, configuration_index=applied)) is not None
    assert scene.join.vote_request(replace(leader, configuration_index=applied + 1)) is None
    assert scene.join.vote_request(replace(leader, role="follower")) is None


def test_an_observer_is_ready_once_it_has_applied_its_own_addition():
    scene = Scene("observer")
    assert scene.readiness()[0] == 503
    assert (scene.catch_up().readiness()[0], scene.request()) == (200, None)


def test_a_learner_that_wants_no_vote_is_not_joining():
    scene = Scene("learner")
    scene.join.note_file(LISTED)
    assert (scene.join.unfinished, scene.catch_up().request()) == (None, None)


def test_a_refusal_is_the_reason_unless_the_node_is_only_behind():
    scene = Scene().catch_up()
    scene.join.note_failure("its quota is too small", Refusal.SMALL_QUOTA)
    status, text = scene.readiness()
    assert (status, "its quota is too small" in text, scene.join.unfinished.state) == (503, True, JoinState.REFUSED)
    assert scene.request() is not None
    scene.join.note_failure("n3 has not caught up", Refusal.NOT_CAUGHT_UP)
    assert scene.join.unfinished.state == JoinState.CATCHING_UP


@pytest.mark.parametrize(
    "note",
    [
        lambda join: join.note_file(file_of(1, 2, name=CLUSTER_NAME)),
        lambda join: join.note_file(changed(listed_as("learner"), name="other")),
        lambda join: join.note_file(changed(LISTED, given_id="other")),
        lambda join: join.note_unusable_file("cluster.toml: it is not TOML"),
    ],
    ids=["omitted", "another name", "another id", "unreadable"],
)
def test_a_node_that_its_file_gives_no_kind_stays_unready_and_asks_for_no_vote(note):
    scene = Scene().catch_up()
    note(scene.join)
    status, text = scene.readiness()
    assert (status, "cluster.toml" in text, scene.join.unfinished.state) == (503, True, JoinState.UNLISTED)
    assert scene.request() is None
    scene.join.note_file(LISTED)
    assert scene.request() is not None


@pytest.mark.parametrize("kind", ["learner", "observer"])
def test_the_join_ends_if_the_file_lists_another_kind(kind):
    scene = Scene().catch_up()
    scene.join.note_file(listed_as(kind))
    assert (scene.readiness()[0], scene.request()) == (200, None)
    scene.join.note_unusable_file("cluster.toml: it is half written")
    assert (scene.readiness()[0], scene.request()) == (200, None)
    scene.join.note_file(LISTED)
    assert (scene.readiness()[0], scene.request() is not None) == (503, True)
