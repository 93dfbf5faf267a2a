"""The leader renews and expires leases as it does keys, and one entry ends a lease with its keys."""

import pytest

from raftnode.machine.kv import lease_plans
from raftnode.wire import kv
from raftnode.wire.client import GetLeases, GetTtl, KeepAlive, Watch, Write
from raftnode.wire.gateway import member_key
from raftnode.wire.leases import FOREIGN, NEEDS_LOG, Grant
from raftnode.wire.txn import Assign, Txn
from tests.machine.kv_calls import query
from tests.replica.locks import ask
from tests.support.full_disk import fill, make_room
from tests.support.replicas import Cluster


def store_of(cluster):
    return cluster.replica(cluster.leader()).machine.inner


def grant(cluster, client, lease, keys, ttl_ms=6000):
    ask(cluster, client, Grant(lease, ttl_ms, "app"))
    ask(cluster, client, Txn([], [Assign(b"%d/%d" % (lease, number), b"", lease) for number in range(keys)]))


def renew(cluster, client, *leases):
    return client.ask(cluster.leader(), KeepAlive(client.next_id(), [], list(leases))).ttls_ms


def test_only_its_owner_renews_a_lease_and_that_needs_no_log_entry():
    cluster = Cluster()
    client = cluster.client()
    grant(cluster, client, 7, 3)
    node = cluster.replica(cluster.leader()).node
    last = node.last_log_index
    for owner in ("app", None, "app"):
        cluster.run_for(4.0)
        assert renew(cluster, client, (7, owner), (8, owner)) == [6000, 0]
    cluster.run_for(4.0)
    assert renew(cluster, client, (7, "other")) == [FOREIGN]
    assert client.ask(cluster.leader(), GetTtl(client.next_id(), b"7/0")).remaining_ms == pytest.approx(2000, abs=200)
    assert client.ask(cluster.leader(), GetTtl(client.next_id(), b"7/0")).lease == 7
    (shown,) = client.ask(cluster.leader(), GetLeases(client.next_id())).leases
    assert (shown.owner, shown.key_count, shown.remaining_ms) == ("app", 3, pytest.approx(2000, abs=200))
    assert (node.last_log_index, len(store_of(cluster))) == (last, 3)
    cluster.run_for(2.6)
    assert (node.last_log_index, len(store_of(cluster))) == (last + 1, 0)


def test_leases_that_end_together_each_end_at_one_revision_and_in_time():
    cluster = Cluster()
    client = cluster.client()
    for lease in range(1, 9):
        grant(cluster, client, lease, 400)
    cluster.kill(cluster.leader())
    cluster.leader()
    cluster.run_for(5.0)
    before = store_of(cluster).revision
    cluster.run_for(2.0)
    for lease in range(1, 9):
        changes = query(store_of(cluster), kv.Changes(b"%d/" % lease, before)).changes
        assert (len(changes), len({change.revision for change in changes})) == (400, 1)


def test_a_lease_above_the_bound_stays_ended_until_its_last_key_is_gone(monkeypatch):
    monkeypatch.setattr(lease_plans, "DELETED_KEYS_MAX", 2)
    cluster = Cluster()
    client = cluster.client()
    grant(cluster, client, 7, 9)
    store = store_of(cluster)
    cluster.run_until(lambda: len(store) < 9, what="the first deletions")
    assert renew(cluster, client, (7, None)) == [0]
    cluster.kill(cluster.leader())
    cluster.leader()
    cluster.run_for(2.0)
    assert (len(store_of(cluster)), store_of(cluster).times.count) == (0, 0)


def test_the_renewal_of_a_long_lease_moves_its_deadline():
    cluster = Cluster()
    client = cluster.client()
    grant(cluster, client, 7, 1, ttl_ms=3_600_000)
    store = store_of(cluster)
    _, deadline = store.times.find(store.ttl_name(b"7/0"))
    cluster.run_for(5.0)
    assert renew(cluster, client, (7, "app")) == [3_600_000]
    assert store.times.find(store.ttl_name(b"7/0"))[1] > deadline + 4000


@pytest.mark.parametrize("has_gateway", [True, False])
def test_no_connection_of_an_old_gateway_outlives_the_conversion(has_gateway):
    cluster = Cluster()
    client = cluster.client()
    revision = ask(cluster, client, kv.Put(member_key(1, 3) if has_gateway else b"a", b"http://g1"))
    changes = kv.encode(kv.Changes(b"", revision))
    watches = {client.send(node, Watch(client.next_id(), changes, 60_000)) for node in cluster.nodes}
    cluster.client().send(cluster.leader(), Write(1, 0, 1, 0, kv.encode(Grant(7, 6000))))
    cluster.run_for(1.0)
    assert (store_of(cluster).level, client.lost) == (4, watches if has_gateway else set())
    assert watches.isdisjoint(client.answers)


def test_a_renewal_waits_for_an_end_that_is_under_way():
    """Followers with full disks confirm their leader, but store no Expire."""
    cluster = Cluster()
    client = cluster.client()
    grant(cluster, client, 7, 1)
    leader = cluster.leader()
    node, followers = cluster.replica(leader).node, [each for each in cluster.nodes if each != leader]
    cluster.run_for(5.5)
    for follower in followers:
        fill(cluster, follower, room=0)
    cluster.run_until(lambda: node.last_log_index > node.commit_index, what="the Expire")
    request = client.send(leader, KeepAlive(client.next_id(), [], [(7, None)]))
    cluster.run_for(0.3)
    for follower in followers:
        make_room(cluster, follower)
    cluster.run_until(lambda: request in client.answers, what="the answer")
    assert client.answers[request][0].ttls_ms == [0]


def test_a_renewal_without_the_log_is_answered_while_nothing_commits():
    cluster = Cluster()
    client = cluster.client()
    for lease, ttl_ms in {7: 6000, 8: 900_000, 9: 8000}.items():
        grant(cluster, client, lease, 1, ttl_ms)
    leader = cluster.leader()
    followers = [each for each in cluster.nodes if each != leader]
    cluster.run_for(5.5)
    for follower in followers:
        fill(cluster, follower, room=0)
    cluster.run_for(1.0)
    leases = [(7, None), (8, None), (9, None), (7, "other"), (10, None)]
    answer = client.ask(leader, KeepAlive(client.next_id(), [], leases, without_log=True))
    assert (answer.ttls_ms, answer.revision) == ([NEEDS_LOG, NEEDS_LOG, 8000, FOREIGN, 0], store_of(cluster).revision)
    for follower in followers:
        make_room(cluster, follower)
    cluster.run_for(5.0)
    assert renew(cluster, client, *leases[:3]) == [0, 900_000, 8000]
