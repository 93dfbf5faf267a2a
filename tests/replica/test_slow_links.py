"""What a leader does while its data reaches the members slowly. Time is simulated."""

from raftnode.core.messages import AppendEntriesRequest
from raftnode.replica.requests.retries import WRITE_BYTES_MIN
from raftnode.wire.client import UNKNOWN, ErrorCode, OpenSession, SessionOpened, Write, Written
from raftnode.wire.kv import Put, encode
from tests.support.replicas import Cluster, failed, get, put


def test_an_overtaking_heartbeat_is_accepted_and_acknowledges_no_entry() -> None:
    cluster = Cluster()
    client, leader = cluster.client(), cluster.leader()
    cluster.settle()
    follower, other = cluster.followers(leader)
    committed = cluster.replica(leader).node.commit_index
    cluster.network.cut(leader, follower, other)
    write, read = client.send(leader, put(client, b"k")), client.send(leader, get(client, b"k"))
    cluster.run_for(0.3)

    heartbeat = cluster.replica(leader).peer_receiving(follower)
    assert isinstance(heartbeat, AppendEntriesRequest)
    cluster.run_for(0.1)
    assert client.answer(read) is None, "the report alone confirms nothing"

    response = cluster.replica(follower).node.handle_append_entries(heartbeat)
    cluster.replica(leader).receive_peer(follower, response)
    cluster.run_until(lambda: client.answer(read), timeout=0.3)
    assert (client.answer(write), cluster.replica(leader).node.commit_index) == (None, committed)


def test_reports_alone_keep_no_leader_and_a_former_leader_sends_no_heartbeat() -> None:
    cluster = Cluster()
    leader = cluster.leader()
    cluster.settle()
    followers = cluster.followers(leader)
    cluster.network.cut(leader, *followers)
    replica = cluster.replica(leader)
    limit = replica.settings.election_timeout_max + 0.5
    cluster.run_until(lambda: not any(map(replica.peer_receiving, followers)), timeout=limit)
    assert replica.node.leader_id is None


def test_a_slow_member_is_catching_up_all_the_time_and_never_stuck() -> None:
    """Only overtaking heartbeats reach it, for longer than a member may acknowledge nothing."""
    cluster = Cluster()
    client, leader = cluster.client(), cluster.leader()
    cluster.settle()
    slow, _ = cluster.followers(leader)
    cluster.network.cut(leader, slow)
    client.send(leader, put(client, b"k"))
    replica = cluster.replica(leader)
    for _ in range(100):
        heartbeat = replica.peer_receiving(slow)
        assert isinstance(heartbeat, AppendEntriesRequest)
        replica.receive_peer(slow, cluster.replica(slow).node.handle_append_entries(heartbeat))
        cluster.run_for(0.1)
    changes = [event for event in cluster.nodes[leader].event_types() if event.startswith("member.")]
    assert changes == ["member.impaired"]


def test_a_retry_waits_for_the_entry_of_the_first_try() -> None:
    cluster = Cluster()
    client, leader = cluster.client(), cluster.leader()
    opened = client.ask(leader, OpenSession(client.next_id()))
    assert isinstance(opened, SessionOpened)
    node = cluster.replica(leader).node
    index = node.last_log_index + 1
    cluster.network.cut(leader, *cluster.followers(leader))
    tries = []
    for _ in range(2):
        command = encode(Put(b"k", bytes(WRITE_BYTES_MIN)))
        tries.append(client.send(leader, Write(client.next_id(), opened.session, 1, 0, command)))
        cluster.run_for(0.1)
    assert node.last_log_index == index
    first = failed(client.answer(tries[0]))
    assert (first.code, first.outcome) == (ErrorCode.TIMED_OUT, UNKNOWN)

    cluster.network.heal()
    cluster.run_until(lambda: client.answer(tries[1]))
    written = client.answer(tries[1])
    assert isinstance(written, Written)
    assert written.index == index
