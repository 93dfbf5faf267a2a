"""A watch counts as current only as far as a proof and its answers show."""

import math
from types import SimpleNamespace

import pytest

from raftnode.client.connections.staleness import Proofs, Staleness
from raftnode.wire.kv import Change, ChangesResult
from tests.support.fake_node import make_status


@pytest.fixture
def watch(monkeypatch):
    """It was current at second 0, and had trouble at second 5. At second 10, it asks a node that was current at 9."""
    clock = SimpleNamespace(now=0, monotonic=lambda: clock.now)
    monkeypatch.setattr("raftnode.client.connections.staleness.time", clock)
    watch = Staleness()
    clock.now = 5
    watch.on_trouble("no node answers")
    clock.now = 10
    watch.on_request(9)
    return watch


def change_at(revision):
    return ChangesResult([Change(revision, b"k", b"v")], revision)


@pytest.mark.parametrize(
    ("result", "seconds"),
    [(change_at(20), 1), (ChangesResult([], 12), 1), (ChangesResult([], 19), 10), (ChangesResult([], 20, 20), 10)],
    ids=["all changes", "no changes", "perhaps a part", "a gap"],
)
def test_an_answer_counts_once_it_is_complete_and_applied(watch, result, seconds):
    watch.on_answer(12, result, 20)
    assert watch.seconds == 10
    watch.on_applied()
    assert (watch.seconds, bool(watch.doubt)) == (seconds, seconds == 10)


def test_a_watch_that_never_reaches_the_newest_index_is_current_as_of_an_earlier_answer(watch):
    watch.on_answer(12, change_at(19), 20)
    watch.on_request(10)
    watch.on_answer(12, change_at(20), 30)
    watch.on_applied()
    assert watch.seconds == 1


def test_without_an_answer_a_proof_counts_when_a_later_one_arrives(watch):
    watch.on_proof(9.5, now=11)
    watch.on_proof(9.6, now=11.1)
    assert watch.seconds == 10
    watch.on_proof(9.7, now=12)
    assert watch.seconds == 0.5


def test_a_proof_during_a_lost_request_does_not_count(watch):
    watch.on_proof(9.5, now=10)
    watch.on_request(9)
    watch.on_proof(9.7, now=12)
    assert watch.seconds == 10


@pytest.mark.parametrize(("current_at", "doubt"), [(4, "n1 has a full disk"), (6, "")])
def test_only_a_proof_from_after_the_first_trouble_ends_the_doubt(watch, current_at, doubt):
    watch.on_trouble("n1 has a full disk")
    watch.on_request(current_at)
    watch.on_answer(12, change_at(20), 20)
    watch.on_applied()
    assert watch.doubt == doubt


@pytest.mark.parametrize(
    ("fields", "current_at"),
    [({"role": "leader"}, 2), ({"role": "leader", "is_behind": True}, -math.inf), ({"role": "follower"}, -math.inf)],
)
def test_a_follower_is_current_as_of_the_last_commit_index_of_a_leader_that_it_has_applied(fields, current_at):
    proofs = Proofs()
    for second in range(1, 5):
        first = make_status(1, [], commit_index=10 * second, **fields)
        proofs.compare([first, make_status(2, [], role="follower", applied_index=10 * (second - 2))], second)
    assert proofs.current_at(2) == current_at
