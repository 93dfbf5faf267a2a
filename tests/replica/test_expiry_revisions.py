"""A revision of expiries has at most 128 keys, or one lease. Otherwise `etcdctl make-mirror` exits."""

from collections import defaultdict

import pytest

from raftnode.wire import kv
from raftnode.wire.client import KeepAlive, Write
from raftnode.wire.leases import Grant, lease_key
from raftnode.wire.txn import Assign, Txn
from tests.machine.kv_calls import query
from tests.replica.locks import TTL, ask, commands, machine_of
from tests.support.full_disk import fill, make_room
from tests.support.replicas import Cluster

TTL_MS = round(TTL * 1000)
LONG_TTL_MS = kv.SHORT_TTL_MS_MAX + 1


def send(cluster, client, *written):
    for command in written:
        client.send(cluster.leader(), Write(client.next_id(), 0, 1, 0, kv.encode(command)))


def attach(lease, count, name=b"old"):
    """Return transactions that attach keys. A key's name begins with its lease."""
    steps = [Assign(b"%d/%b%d" % (lease, name, number), b"", lease) for number in range(count)]
    return [Txn([], steps[first : first + 100]) for first in range(0, count, 100)]


def create(cluster, client, sizes, *, keys=0, locks=0, ttl_ms=TTL_MS):
    """Create the leases 1, 2, ... with these numbers of keys, and keys and locks that have their own TTL."""
    for lease, size in enumerate(sizes, 1):
        send(cluster, client, Grant(lease, ttl_ms), *attach(lease, size))
    send(cluster, client, *(kv.PutExpiring(b"key%d" % number, b"", ttl_ms) for number in range(keys)))
    send(cluster, client, *(kv.PutExpiring(b"lock%d" % number, b"", ttl_ms, 0) for number in range(locks)))
    cluster.run_for(0.2)
    store = machine_of(cluster, cluster.leader())
    assert (len(store), store.times.count) == (sum(sizes) + keys + locks, len(sizes) + keys + locks)


def expire_all(cluster, timeout=30.0):
    """Wait until nothing has a TTL, check the rule, and return the number of keys in each revision of expiries."""
    store = machine_of(cluster, cluster.leader())
    after = store.revision
    cluster.run_until(lambda: not store.times.count, timeout, "the last expiry")
    revisions = defaultdict(list)
    while changes := query(store, kv.Changes(b"", after)).changes:
        for change in changes:
            if change.value is None:
                revisions[change.revision].append(change.key.partition(b"/")[0])
        after = changes[-1].revision
    ended = set()
    for owners in revisions.values():
        assert len(owners) <= 128 or len(set(owners)) == 1, f"{len(owners)} keys of {len(set(owners))} owners"
        assert ended.isdisjoint(owners), "a lease was split"
        ended.update(owners)
    return [len(owners) for owners in revisions.values()]


@pytest.mark.parametrize(
    ("sizes", "keys", "locks", "expected"),
    [
        ([], 128, 0, [128]),
        ([], 129, 0, [128, 1]),
        ([], 0, 129, [128, 1]),
        ([1] * 200, 0, 0, [128, 72]),
        ([0] * 200 + [1] * 128, 0, 0, [128]),
        ([127, 1], 0, 0, [128]),
        ([127, 2], 0, 0, [127, 2]),
        ([128, 0, 1], 0, 0, [128, 1]),
        ([1, 129, 1], 0, 0, [1, 129, 1]),
        ([129, 129], 0, 0, [129, 129]),
        ([1, 2500, 1], 0, 0, [1, 2500, 1]),
        ([127], 1, 1, [128, 1]),
        ([129], 1, 1, [129, 2]),
    ],
)
def test_a_revision_is_filled_with_whole_leases(sizes, keys, locks, expected):
    cluster = Cluster(1)
    create(cluster, cluster.client(), sizes, keys=keys, locks=locks)
    assert expire_all(cluster) == expected


@pytest.mark.parametrize("has_new_leader", [False, True])
def test_a_mix_of_everything_expires_in_time(has_new_leader):
    cluster = Cluster()
    sizes = [0, 1, 127, 128, 129, 1, 0, 1100, 64, 65] + [1, 0, 2] * 50
    create(cluster, cluster.client(), sizes, keys=300, locks=150)
    if has_new_leader:
        cluster.kill(cluster.leader())
    assert sum(expire_all(cluster, TTL + 1)) == sum(sizes) + 450


@pytest.mark.long
def test_long_ttls_follow_the_same_rule():
    cluster = Cluster(1)
    create(cluster, cluster.client(), [100, 129] + [1] * 100, keys=200, ttl_ms=LONG_TTL_MS)
    assert sum(expire_all(cluster, 15 * 60.0)) == 529


def stop_commits(cluster):
    """Fill the followers' disks. They still confirm their leader."""
    for follower in cluster.followers(cluster.leader()):
        fill(cluster, follower, room=0)


def resume_commits(cluster):
    for follower in cluster.followers(cluster.leader()):
        make_room(cluster, follower)


@pytest.mark.parametrize(
    ("in_flight", "added"),
    [
        pytest.param(attach(1, 1, b"new"), 1, id="one key"),
        pytest.param(attach(64, 200, b"new"), 200, id="a lease becomes large"),
        pytest.param([txn for lease in range(1, 129) for txn in attach(lease, 1, b"new")], 128, id="all leases"),
        pytest.param([Txn([], attach(7, 5, b"new"))], 5, id="nested"),
        pytest.param([kv.Put(b"large", bytes(200_000)), *attach(1, 1, b"new")], 1, id="too much to read"),
    ],
)
def test_keys_that_are_attached_just_before_the_expiry_count(in_flight, added):
    """The leader proposes the expiry before it has applied these writes."""
    cluster = Cluster()
    client = cluster.client()
    create(cluster, client, [1] * 128)
    stop_commits(cluster)
    send(cluster, client, *in_flight)
    cluster.run_for(TTL + 1)
    assert len(machine_of(cluster, cluster.leader())) == 128
    resume_commits(cluster)
    assert sum(expire_all(cluster)) == 128 + added


def test_other_writes_in_flight_do_not_add_revisions():
    cluster = Cluster()
    client = cluster.client()
    create(cluster, client, [1] * 128)
    ask(cluster, client, kv.Put(b"applied", bytes(200_000)))
    stop_commits(cluster)
    send(cluster, client, kv.Put(b"other", b""), Grant(999, TTL_MS), *attach(999, 1))
    cluster.run_for(TTL + 1)
    resume_commits(cluster)
    assert expire_all(cluster) == [128, 1]


def test_keys_that_become_leases_just_before_the_expiry_count_with_their_keys():
    """The entry that raises the feature level to 4 converts the keys of old gateways."""
    cluster = Cluster()
    client = cluster.client()
    for lease in (1, 2):
        send(cluster, client, kv.PutExpiring(lease_key(lease), b"6 ", TTL_MS))
        for key in (b"%d/%d" % (lease, number) for number in range(100)):
            send(cluster, client, kv.Transact([], [kv.Put(key, b""), kv.Put(b"\0etcd/of/%d/%b" % (lease, key), b"")]))
    cluster.run_for(0.2)
    stop_commits(cluster)
    send(cluster, client, Grant(3, TTL_MS))
    cluster.run_for(TTL + 1)
    resume_commits(cluster)
    store = machine_of(cluster, cluster.leader())
    cluster.run_until(lambda: not store.times.count, what="the last expiry")
    assert [len(command.keys) for command in commands(cluster) if isinstance(command, kv.Expire)] == [1, 1, 1]


def test_a_renewal_waits_for_the_last_of_several_entries():
    cluster = Cluster()
    client = cluster.client()
    create(cluster, client, [128, 128, 128])
    leader = cluster.leader()
    stop_commits(cluster)
    cluster.run_for(TTL + 1)
    core = cluster.replica(leader).node
    assert core.last_log_index == core.commit_index + 3
    request = client.send(leader, KeepAlive(client.next_id(), [], [(3, None)]))
    cluster.run_for(0.3)
    assert client.answer(request) is None
    assert cluster.replica(leader).requests.expiry.settle(KeepAlive(1, [], [(3, None)])) == core.last_log_index
    resume_commits(cluster)
    cluster.run_until(lambda: client.answer(request), what="the answer")
    assert client.answer(request).ttls_ms == [0]


def test_expiries_that_no_quorum_stores_are_limited():
    cluster = Cluster()
    create(cluster, cluster.client(), [500] * 10)
    stop_commits(cluster)
    cluster.run_for(TTL + 1)
    core = cluster.replica(cluster.leader()).node
    assert core.last_log_index == core.commit_index + 8, "four batches of two leases"
    resume_commits(cluster)
    assert expire_all(cluster) == [500] * 10
