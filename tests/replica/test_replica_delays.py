"""Time that a node spends without a processor, or in a long turn, does not count as the silence of its peers."""

from collections.abc import Callable, Hashable

import pytest

from raftnode.replica.replica import SPARE_BATCH_DELAY
from raftnode.wire.client import AnyRequest, Written
from tests.support.replicas import SETTINGS, Cluster, Node, put

ACCUSATIONS = {"role.changed", "member.impaired", "quorum.lost", "storage.slow"}

Turn = Callable[[Node, float], None]


@pytest.fixture
def cluster() -> Cluster:
    found = Cluster()
    found.leader()
    found.run_for(3.0)
    return found


def accusations(node: Node) -> list[object]:
    return [(event.type, event.data) for event in node.running.events.after("")[0] if event.type in ACCUSATIONS]


def long_turn(node: Node, seconds: float) -> None:
    """Do a turn in which the requests of clients take this long."""
    handle = node.running.requests.handle

    def slowly(inbox: list[tuple[Hashable, AnyRequest]]) -> list[tuple[Hashable, AnyRequest]]:
        node.set_clock(jump=seconds)
        return handle(inbox)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(node.running.requests, "handle", slowly)
        node.turn()


def late_turn(node: Node, seconds: float) -> None:
    """Do a turn after this time, in which the node read nothing."""
    node.set_clock(jump=seconds)
    node.turn()


@pytest.mark.parametrize("role", ["leader", "follower"])
@pytest.mark.parametrize(
    "turns", [[long_turn], [late_turn] * 3, [long_turn] * 3], ids=["long", "late three times", "long three times"]
)
def test_peers_are_not_silent_while_their_messages_are_unread(cluster: Cluster, role: str, turns: list[Turn]) -> None:
    """Each delay is longer than every election timeout."""
    leader = cluster.leader()
    node = cluster.nodes[leader if role == "leader" else cluster.followers(leader)[0]]
    before = accusations(node)
    for turn in turns:
        turn(node, 2.2)
    cluster.run_for(3.0)
    assert accusations(node) == before


@pytest.mark.parametrize("role", ["leader", "follower"])
@pytest.mark.parametrize("turn", [long_turn, late_turn])
def test_a_node_that_is_always_delayed_keeps_its_role(cluster: Cluster, role: str, turn: Turn) -> None:
    """It reads messages only before every second turn."""
    leader = cluster.leader()
    node = cluster.nodes[leader if role == "leader" else cluster.followers(leader)[0]]
    before = node.event_types().count("role.changed")
    for _ in range(5):
        node.paused = True
        cluster.run_for(0.15)
        node.paused = False
        turn(node, 2.2)
        turn(node, 2.2)
    assert node.event_types().count("role.changed") == before


@pytest.mark.parametrize("role", ["leader", "follower"])
@pytest.mark.parametrize("turn", [long_turn, late_turn])
def test_a_node_that_is_always_delayed_still_notices_that_it_is_cut_off(
    cluster: Cluster, role: str, turn: Turn
) -> None:
    """Each turn counts for a part of the timeout."""
    leader = cluster.leader()
    node = cluster.nodes[leader if role == "leader" else cluster.followers(leader)[0]]
    for _ in range(8):
        turn(node, 2.2)
    assert node.running.node.leader_id is None


def test_a_spare_gets_its_entries_in_time_also_just_after_a_delay_of_the_leader(cluster: Cluster) -> None:
    """The leader does not tick just after a delay. A write must not wait for the next heartbeat because of that."""
    leader, client = cluster.leader(), cluster.client()
    node = cluster.nodes[leader]
    node.paused = True
    cluster.run_for(SETTINGS.election_timeout_min / 2 + SETTINGS.heartbeat_interval + 0.002)
    node.paused = False
    node.turn()
    cluster.run_for(0.003)
    for _ in range(2):
        client.ask(leader, put(client, b"a"))
    (needed,) = (
        member.peer for member in node.replica.node._state.progress.values() if not member.outside_commit_quorum
    )
    cluster.nodes[needed].paused = True
    began = cluster.clock.now
    assert isinstance(client.ask(leader, put(client, b"b")), Written)
    assert cluster.clock.now - began < 2 * SPARE_BATCH_DELAY


def test_a_leader_times_a_write_although_later_ones_follow(cluster: Cluster) -> None:
    leader, client = cluster.leader(), cluster.client()
    followers = [cluster.nodes[node] for node in cluster.followers(leader)]
    for node in followers:
        node.paused = True
    for key in (b"a", b"b"):
        client.send(leader, put(client, key))
        cluster.run_for(0.1)
    for node in followers:
        node.paused = False
        node.turn()
    cluster.run_for(0.2)
    slow = cluster.replica(leader).requests.writes.times.recent.total()
    assert (slow.count, 0.19 < slow.max_us / 1e6 < 0.4) == (1, True)
    for key in (b"c", b"d"):
        client.ask(leader, put(client, key))
    later = cluster.replica(leader).requests.writes.times.recent.total()
    assert (later.count, later.sum_us - slow.sum_us < 50_000) == (2, True)
