"""Keys end when their time is over, never earlier, and only because of the node that leads now."""

from unittest.mock import Mock

import pytest

from raftnode.core.errors import NotLeader, ProposalRejected
from raftnode.core.node import RaftNode
from raftnode.replica.requests.expiry import ExpiryHeap
from raftnode.replica.requests.replies import Replies
from raftnode.wire import client as wire
from raftnode.wire.client import ErrorCode, KeepAlive
from raftnode.wire.kv import (
    KEY_BYTES_MAX,
    Clock,
    Delete,
    Expire,
    Put,
    PutExpiring,
    Renew,
    Transact,
    encode,
)
from tests.replica.locks import SLOW, TTL, ask, commands, lock, machine_of, renewal
from tests.replica.requests.parts import Parts
from tests.support.full_disk import fill, make_room
from tests.support.replicas import Cluster, failed, get, local_value, put, value_of


def is_there(cluster: Cluster, key: bytes = b"lock") -> bool:
    """Return whether the leader has the key."""
    return local_value(cluster, cluster.leader(), key) is not None


def test_a_key_ends_after_its_time_on_every_node() -> None:
    """Within half a second after it. Other keys stay."""
    cluster = Cluster()
    client = cluster.client()
    ask(cluster, client, Put(b"other", b""))
    lock(cluster, client)
    cluster.run_for(TTL - 0.1)
    assert is_there(cluster)
    cluster.run_for(0.6)
    assert [local_value(cluster, node, b"lock") for node in cluster.nodes] == [None] * 3
    assert is_there(cluster, b"other")


def test_a_renewed_key_lives_on_without_a_log_entry() -> None:
    """And so does one that is written by a command that knows no time."""
    cluster = Cluster()
    client = cluster.client()
    token = lock(cluster, client)
    leader = cluster.leader()
    last = cluster.replica(leader).node.last_log_index
    for _ in range(6):
        cluster.run_for(TTL / 3)
        answer = client.ask(leader, renewal(client, (b"lock", token), (b"none", 3), (b"lock", token - 1), (b"none", 0)))
        assert answer.ttls_ms == [6000, 0, 0, 0]
    assert cluster.replica(leader).node.last_log_index == last
    cluster.run_for(TTL - 1)
    ask(cluster, client, Put(b"lock", b"plain"))
    cluster.run_for(TTL - 1)
    assert is_there(cluster)
    cluster.run_for(2.0)
    assert not is_there(cluster)
    answer = client.ask(leader, renewal(client, (b"lock", token)))
    assert answer.ttls_ms == [0]


def test_after_a_change_of_the_leader_the_time_begins_again() -> None:
    """Nobody knows what the former leader renewed. One TTL after the change the key is gone."""
    cluster = Cluster()
    client = cluster.client()
    lock(cluster, client)
    cluster.run_for(TTL - 1)
    cluster.kill(cluster.leader())
    cluster.leader()
    changed = cluster.clock.now
    cluster.run_for(TTL - 0.5)
    assert is_there(cluster)
    cluster.run_until(lambda: not is_there(cluster), what="the end of the key")
    assert cluster.clock.now - changed < TTL + 1


def test_a_renewal_during_an_election_keeps_the_lock() -> None:
    """With slow packets, it arrives at a new leader that has not applied an entry of its term yet."""
    cluster = Cluster()
    client = cluster.client()
    token = lock(cluster, client, ttl=TTL)
    cluster.network.delay = (0.1, 0.1)
    cluster.kill(cluster.leader())
    asked: list[int] = []

    def ask_the_new_leader() -> bool:
        for node in cluster.nodes.values():
            core = None if node.replica is None else node.replica.node
            if core is not None and core.role.value == "leader" and not asked:
                assert core.last_applied < core.term_start_index
                asked.append(client.send(node.id, renewal(client, (b"lock", token))))
        return bool(asked)

    cluster.run_until(ask_the_new_leader, what="a leader")
    cluster.run_until(lambda: client.answer(asked[0]) is not None, what="an answer")
    assert client.answer(asked[0]).ttls_ms == [6000]


def test_a_deposed_leader_answers_no_renewal_and_ends_no_key() -> None:
    """It still believes that it leads. What it proposes is never committed."""
    cluster = Cluster()
    client = cluster.client()
    token = lock(cluster, client, ttl=7.0)
    old = cluster.leader()
    cluster.run_for(6.5)
    cluster.network.cut(old, *cluster.followers(old))
    request = client.send(old, renewal(client, (b"lock", token)))
    new = cluster.leader(but=[old])
    cluster.run_for(3.0)
    assert local_value(cluster, new, b"lock") is not None
    cluster.heal()
    cluster.run_until(lambda: client.answer(request) is not None, what="an answer")
    assert failed(client.answer(request)).code in (ErrorCode.NOT_LEADER, ErrorCode.NO_LEADER)
    cluster.settle()
    assert Expire([(b"lock", token)]) not in commands(cluster)


def test_after_a_pause_of_all_nodes_the_key_is_still_there() -> None:
    """The leader first reads the renewals that wait: half a second passes for keys, however long the pause was."""
    cluster = Cluster(1)
    client = cluster.client()
    token = lock(cluster, client)
    node = cluster.nodes[1]
    cluster.run_for(TTL - 1)
    node.paused = True
    cluster.run_for(3 * TTL)
    node.paused = False
    node._turn_at = float("inf")
    node.schedule_turn(0.0)
    cluster.run_for(0.1)
    assert is_there(cluster)
    answer = client.ask(1, renewal(client, (b"lock", token)))
    assert answer.ttls_ms == [6000]


def test_a_renewal_waits_for_an_end_that_is_under_way() -> None:
    """It came too late: the leader had proposed the end already. The others confirm that it leads, but have no room."""
    cluster = Cluster()
    client = cluster.client()
    token = lock(cluster, client)
    leader = cluster.leader()
    cluster.run_for(TTL - 0.5)
    for follower in cluster.followers(leader):
        fill(cluster, follower, room=0)
    core = cluster.replica(leader).node
    last = core.last_log_index
    cluster.run_until(lambda: core.last_log_index > last, what="an Expire")
    request = client.send(leader, renewal(client, (b"lock", token)))
    read = client.ask(leader, get(client, b"lock"))
    assert value_of(read) is not None
    assert client.answer(request) is None, "a read is confirmed, but the renewal has to wait"
    for follower in cluster.followers(leader):
        make_room(cluster, follower)
    cluster.run_until(lambda: client.answer(request) is not None, what="an answer")
    assert client.answer(request).ttls_ms == [0]
    assert not is_there(cluster)


def test_a_ttl_below_three_election_timeouts_is_refused_with_the_calculation() -> None:
    """Also inside a transaction. The level stays as it is."""
    cluster = Cluster()
    client = cluster.client()
    short = PutExpiring(b"k", b"", 5999)
    for command in (short, Transact([], [Put(b"a", b"")], [short])):
        answer = failed(client.ask(cluster.leader(), wire.Write(client.next_id(), 0, 1, 0, encode(command))))
        assert answer.message == (
            "the TTL is 5.999 s; the least is 6 s, which is 3 times raft.election_timeout_max (2 s)"
        )
    assert not cluster.levels


@pytest.mark.long
def test_a_long_time_ends_by_the_cluster_clock_whoever_leads() -> None:
    """Eleven minutes with ten elections: the key ends neither early nor much later."""
    cluster = Cluster(settings=SLOW)
    client = cluster.client()
    ask(cluster, client, PutExpiring(b"session", b"", 11 * 60_000))
    begun = cluster.clock.now
    for _ in range(10):
        cluster.run_for(60.0)
        leader = cluster.leader()
        cluster.kill(leader)
        cluster.restart(leader)
    cluster.run_for(59.0)
    assert is_there(cluster, b"session")
    cluster.run_until(lambda: not is_there(cluster, b"session"), 15 * 60.0, "the end of the session")
    assert 11 * 60 <= cluster.clock.now - begun < 13 * 60
    last = cluster.replica(cluster.leader()).node.last_log_index
    cluster.run_for(130.0)
    assert cluster.replica(cluster.leader()).node.last_log_index == last, "without such keys, nobody needs the clock"


@pytest.mark.long
def test_a_long_time_is_renewed_in_the_log() -> None:
    """The answer comes when the renewal is applied."""
    cluster = Cluster(settings=SLOW)
    client = cluster.client()
    token = ask(cluster, client, PutExpiring(b"session", b"", 700_000))
    cluster.run_for(130.0)
    leader = cluster.leader()
    before = machine_of(cluster, leader).times.find(b"session")
    answer = client.ask(leader, renewal(client, (b"session", token)))
    assert answer.ttls_ms == [700_000]
    assert machine_of(cluster, leader).times.find(b"session") > before
    assert Renew([(b"session", token)]) in commands(cluster)


def test_many_keys_end_in_few_entries() -> None:
    """At most a thousand in each batch, and 128 in each of its entries."""
    cluster = Cluster(1)
    client = cluster.client()
    keys = [b"k%04d" % number for number in range(2500)]
    for first in range(0, len(keys), 100):
        then = [PutExpiring(key, b"", 6000) for key in keys[first : first + 100]]
        client.send(1, wire.Write(client.next_id(), 0, 1, 0, encode(Transact([], [*then]))))
    cluster.run_for(TTL + 1)
    sizes = [len(command.keys) for command in commands(cluster) if isinstance(command, Expire)]
    assert sizes == 2 * ([128] * 7 + [104]) + [128] * 3 + [116]
    assert len(machine_of(cluster, 1)) == 0


@pytest.mark.parametrize("later", [True, False])
def test_the_end_of_a_key_can_be_moved(later: bool) -> None:
    """To a later time or to an earlier one; it comes once."""
    ends = ExpiryHeap()
    ends.set(b"a", 10.0)
    ends.set(b"b", 11.0)
    ends.set(b"a", 20.0 if later else 5.0)
    ends.set(b"a", 21.0 if later else 6.0)
    assert ends.pop(5.5) is None
    assert [ends.pop(12.0), ends.pop(12.0)] == ([b"b", None] if later else [b"a", b"b"])
    assert [ends.pop(30.0), ends.pop(30.0)] == ([b"a", None] if later else [None, None])


def test_a_renewal_that_was_confirmed_is_not_answered_after_the_leadership_is_lost() -> None:
    """The node has forgotten which ends are under way, and the next leader may commit them."""
    parts = Parts()
    with pytest.raises(NotLeader):
        parts.expiry.settle(KeepAlive(1, [(b"k", 1)]))
    parts.lead()
    assert parts.expiry.settle(KeepAlive(1, [(b"k", 1)])) == 0


@pytest.mark.long
def test_a_long_time_is_not_stretched_by_the_leader_that_stays() -> None:
    """The cluster clock keeps time, however long its entries take: the delays would add up."""
    cluster = Cluster(settings=SLOW)
    cluster.network.delay = (0.1, 0.1)
    ask(cluster, cluster.client(), PutExpiring(b"session", b"", 3600_000))
    times = machine_of(cluster, cluster.leader()).times
    behind = []
    for seconds in (10, 130):
        cluster.run_until(lambda: times.clock_ms >= seconds * 1000, 140.0)  # noqa: B023
        behind.append(cluster.clock.now - times.clock_ms / 1000)
    assert 0.0 <= behind[1] - behind[0] < 0.03


def test_a_deleted_key_costs_the_leader_nothing_any_more() -> None:
    """Neither memory until its time would be over, nor entries for the cluster clock."""
    cluster = Cluster(1)
    client = cluster.client()
    lock(cluster, client, ttl=600.0)
    for number in range(150):
        for command in (PutExpiring(b"%d" % number, b"", 10**10 if number % 2 else 500_000), Delete(b"%d" % number)):
            client.ask(1, wire.Write(client.next_id(), 0, 1, 0, encode(command)))
    written = len(commands(cluster))
    cluster.run_for(61.0)
    expiry = cluster.replica(1).requests.expiry
    assert (len(expiry._short), len(expiry._long)) == (1, 0)
    assert len(expiry._short._heap) + len(expiry._long._heap) < 140
    assert not any(isinstance(command, Clock) for command in commands(cluster)[written:])


def test_a_long_renewal_whose_entry_is_replaced_is_not_answered_as_done() -> None:
    """The next leader's entry is applied at its index."""
    cluster = Cluster()
    client = cluster.client()
    token = ask(cluster, client, PutExpiring(b"session", b"", 700_000))
    old = cluster.leader()
    core = cluster.replica(old).node
    cluster.network.delay = (0.01, 0.01)
    others = cluster.followers(old)
    request = client.send(old, renewal(client, (b"session", token)))
    cluster.run_for(0.015)
    # The confirmations are on their way back.
    for other in others:
        cluster.nodes[old].links[other] = False
    cluster.run_until(lambda: core.last_log_index > token, what="a Renew")
    cluster.leader(but=[old])
    cluster.run_for(0.1)
    for other in others:
        cluster.nodes[old].links[other] = True
    cluster.run_until(lambda: client.answer(request) is not None, what="an answer")
    assert Renew([(b"session", token)]) not in commands(cluster)
    assert failed(client.answer(request)).code is ErrorCode.NOT_LEADER


def test_the_renewal_of_long_keys_fits_into_entries() -> None:
    """One entry with all keys of a request might not fit into a message, which would end the leader."""
    cluster = Cluster(1, segment_bytes=1 << 24)
    client = cluster.client()
    keys = [(b"%02d" % number).ljust(KEY_BYTES_MAX) for number in range(17)]
    named = [(key, ask(cluster, client, PutExpiring(key, b"", 700_000))) for key in keys]
    answer = client.ask(1, renewal(client, *named, *named))
    assert answer.ttls_ms == [700_000] * 34
    assert [len(command.keys) for command in commands(cluster) if isinstance(command, Renew)] == [16, 1]


def test_long_renewals_that_no_quorum_stores_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    """Followers with full disks still confirm the leader."""
    monkeypatch.setattr("raftnode.replica.requests.expiry.RENEWING_BYTES_MAX", 500)
    cluster = Cluster()
    client = cluster.client()
    token = ask(cluster, client, PutExpiring(b"session", b"", 700_000))
    leader = cluster.leader()
    for follower in cluster.followers(leader):
        fill(cluster, follower, room=0)
    requests = [client.send(leader, renewal(client, (b"session", token))) for _ in range(20)]
    cluster.run_for(0.5)
    assert failed(client.answer(requests[-1])).code is ErrorCode.BUSY
    assert cluster.replica(leader).node.last_log_index < token + 10


def test_with_a_full_disk_a_lock_is_renewed_and_ends_when_there_is_room() -> None:
    """Only a long TTL needs an entry for its renewal."""
    cluster = Cluster(1)
    client = cluster.client()
    token, long = lock(cluster, client), lock(cluster, client, b"session", 700.0)
    fill(cluster, 1, room=0)
    client.send(1, put(client, b"k"))
    cluster.run_for(TTL / 2)
    answer = client.ask(1, renewal(client, (b"lock", token)))
    assert answer.ttls_ms == [6000]
    assert failed(client.ask(1, renewal(client, (b"session", long)))).code is ErrorCode.NO_SPACE
    cluster.run_for(2 * TTL)
    assert is_there(cluster)
    make_room(cluster, 1)
    cluster.run_for(1.5)
    assert not is_there(cluster)


def test_keys_end_although_requests_never_stop(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each turn leaves some requests to the next one."""
    cluster = Cluster(1)
    client = cluster.client()
    lock(cluster, client)
    monkeypatch.setattr("raftnode.replica.requests.router.REQUESTS_AT_ONCE", 1)
    monkeypatch.setattr(Replies, "slice_is_over", True)
    replica = cluster.replica(1)
    client.send(1, put(client, b"k"))
    for _ in range(80):
        client.send(1, put(client, b"k"))
        cluster.clock.now += 0.1
        replica.turn()
    assert machine_of(cluster, 1).record(b"lock") is None


def test_a_renewal_passes_the_requests_that_wait_for_later_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(1)
    client = cluster.client()
    created = lock(cluster, client)
    monkeypatch.setattr("raftnode.replica.requests.router.REQUESTS_AT_ONCE", 1)
    monkeypatch.setattr(Replies, "slice_is_over", True)
    for _ in range(1100):
        client.send(1, put(client, b"k"))
    for turn in range(80):
        if turn == 40:
            client.send(1, renewal(client, (b"lock", created)))
        cluster.clock.now += 0.1
        cluster.replica(1).turn()
    assert machine_of(cluster, 1).record(b"lock") is not None


def test_a_transfer_that_fails_does_not_prolong_a_key(monkeypatch: pytest.MonkeyPatch) -> None:
    """The leader can propose nothing meanwhile."""
    cluster = Cluster()
    client = cluster.client()
    lock(cluster, client)
    with monkeypatch.context() as patch:
        patch.setattr(RaftNode, "propose_batch", Mock(side_effect=ProposalRejected("a transfer is under way")))
        cluster.run_for(TTL + 1)
    assert is_there(cluster)
    cluster.run_for(0.5)
    assert not is_there(cluster)
