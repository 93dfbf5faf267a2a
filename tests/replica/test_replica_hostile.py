"""What a wrong or hostile client or peer can do: cost itself an answer, but never stop a node."""

import random

import pytest

from raftnode.core.messages import (
    AppendEntriesRequest,
    RequestVoteRequest,
)
from raftnode.core.types import LogEntry
from raftnode.wire.frame import FrameError, encode_frame
from raftnode.wire.peer import decode_message
from tests.support.random_messages import any_message, any_request
from tests.support.replicas import Cluster, local_value, put, unframe
from tests.support.scale import HOSTILE_SEEDS


@pytest.mark.long
@pytest.mark.parametrize("seed", range(HOSTILE_SEEDS))
def test_no_request_stops_a_node_or_stays_without_an_answer(seed: int) -> None:
    """Whatever passes the decoder gets one answer, in at most the longest time that a client may wait."""
    rng = random.Random(seed)
    cluster = Cluster(3, seed=seed)
    cluster.leader()
    cluster.settle()
    client = cluster.client()
    sent = [client.send(rng.choice([1, 2, 3]), any_request(rng, client.next_id())) for _ in range(400)]
    cluster.run_for(1.0)
    sent += [client.send(rng.choice([1, 2, 3]), any_request(rng, client.next_id())) for _ in range(400)]
    cluster.run_for(130.0)
    assert all(node.replica is not None for node in cluster.nodes.values()), cluster.describe()
    assert [at for at in sent if client.answer(at) is None] == []


@pytest.mark.parametrize("seed", range(4 * HOSTILE_SEEDS))
def test_no_message_stops_a_node(seed: int) -> None:
    """Not even one that would replace what is committed: without proof of who sent it, it is refused."""
    rng = random.Random(seed)
    cluster = Cluster(3, seed=seed)
    leader = cluster.leader()
    client = cluster.client()
    for index in range(10):
        client.ask(leader, put(client, b"k%d" % index))
    cluster.settle()
    victim = rng.choice([1, 2, 3])
    replica = cluster.replica(victim)
    for _ in range(300):
        try:
            message = decode_message(unframe(encode_frame(any_message(rng))))
        except FrameError:
            continue
        replica.receive_peer(rng.choice([1, 2, 3, 7]), message)
        cluster.clock.now += 0.01
        replica.turn()
    assert replica.node.commit_index >= 11


def test_a_refused_message_is_counted_and_told() -> None:
    """The operator sees who sends what is invalid."""
    cluster = Cluster()
    leader = cluster.leader()
    cluster.settle()
    victim = cluster.followers(leader)[0]
    replica = cluster.replica(victim)
    replica.receive_peer(leader, RequestVoteRequest(5, leader, 0, 0, 9))
    cluster.nodes[victim].turn()
    assert replica.counters["peer_messages_refused"] == 1
    assert "peer.refused" in cluster.nodes[victim].event_types()
    assert local_value(cluster, victim, b"k") is None


@pytest.mark.parametrize(
    ("terms", "first"), [((1, 1), 3), ((1, 0), 2), ((9,), 2), ((0,), 2)], ids=["a gap", "falling", "too new", "too old"]
)
def test_entries_that_cannot_be_a_log_pass_the_wire_and_are_refused_by_the_core(
    terms: tuple[int, ...], first: int
) -> None:
    """The wire checks types and ranges. What no log holds is refused once, before anything changes."""
    cluster = Cluster()
    leader = cluster.leader()
    cluster.settle()
    victim = cluster.followers(leader)[0]
    replica = cluster.replica(victim)
    before = (replica.node.last_log_index, replica.node.current_term)
    entries = [LogEntry(term, index, b"") for index, term in enumerate(terms, first)]
    request = AppendEntriesRequest(before[1], leader, 1, 1, entries, 0)
    replica.receive_peer(leader, decode_message(unframe(encode_frame(request))))
    cluster.nodes[victim].turn()
    assert replica.counters["peer_messages_refused"] == 1
    assert "peer.refused" in cluster.nodes[victim].event_types()
    assert (replica.node.last_log_index, replica.node.current_term) == before
