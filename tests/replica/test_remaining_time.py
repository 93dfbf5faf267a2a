"""The leader reports how long a key still lives, together with the write to which that time belongs."""

import pytest

from raftnode.wire.client import ErrorCode, GetTtl, KeyTtl, Write
from raftnode.wire.kv import KEY_BYTES_MAX, KeyValue, Put, PutExpiring, encode
from tests.replica.locks import SLOW, TTL, ask, lock, machine_of, renewal
from tests.replica.requests.parts import Parts
from tests.support.full_disk import fill
from tests.support.replicas import Client, Cluster, failed


def read(cluster: Cluster, client: Client, key: bytes = b"lock", *, with_value: bool = False) -> KeyTtl:
    answer = client.ask(cluster.leader(), GetTtl(client.next_id(), key, with_value))
    assert isinstance(answer, KeyTtl), answer
    return answer


def test_a_key_without_a_ttl_differs_from_a_missing_key() -> None:
    cluster = Cluster(1)
    client = cluster.client()
    at = ask(cluster, client, Put(b"k", b"v"))
    found = read(cluster, client, b"k", with_value=True)
    assert found == KeyTtl(found.id, KeyValue(b"k", b"v", at, at, 1), at, 0, 0, 0)
    assert read(cluster, client, b"k").item == KeyValue(b"k", b"", at, at, 1)
    assert read(cluster, client, b"other").item is None
    for key, code in ((b"", ErrorCode.BAD_REQUEST), (bytes(KEY_BYTES_MAX + 1), ErrorCode.TOO_LARGE)):
        assert failed(client.ask(1, GetTtl(client.next_id(), key))).code is code


@pytest.mark.parametrize("ttl", [TTL, 3600.0])
def test_the_time_counts_down_from_each_write_and_renewal(ttl: float) -> None:
    """Reading it renews nothing. The node has run for a while, so the cluster clock is behind."""
    cluster = Cluster(1)
    client = cluster.client()
    cluster.run_for(20.0)
    token = lock(cluster, client, ttl=ttl)
    for start_again in (
        lambda: None,
        lambda: client.ask(1, renewal(client, (b"lock", token))),
        lambda: ask(cluster, client, Put(b"lock", b"")),
    ):
        start_again()
        for passed in (0, 2):
            found = read(cluster, client)
            assert found.ttl_ms == ttl * 1000
            assert found.remaining_ms == pytest.approx((ttl - passed) * 1000, abs=50)
            cluster.run_for(2.0)


def test_a_new_leader_starts_a_short_time_again_and_continues_a_long_one() -> None:
    """It does not know when within a minute of the cluster clock the key was written."""
    cluster = Cluster(settings=SLOW)
    client = cluster.client()
    lock(cluster, client, b"session", 3600.0)
    cluster.run_for(70.0)
    lock(cluster, client)
    cluster.run_for(4.0)
    cluster.kill(cluster.leader())
    assert read(cluster, client).remaining_ms > 5500
    assert 3600 - 80 < read(cluster, client, b"session").remaining_ms / 1000 < 3600 - 74 + 60


def test_a_ttl_that_a_new_leader_has_not_read_yet_is_whole(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster()
    client = cluster.client()
    lock(cluster, client)
    cluster.settle()
    monkeypatch.setattr("raftnode.replica.requests.expiry.PAGES_AT_ONCE", 0)
    monkeypatch.setattr("raftnode.replica.requests.expiry.Expiry.has_work", False)
    cluster.kill(cluster.leader())
    cluster.run_for(3.0)
    assert read(cluster, client).remaining_ms == 6000


def test_a_key_whose_expiry_waits_for_a_quorum_has_no_time_left() -> None:
    cluster = Cluster()
    client = cluster.client()
    lock(cluster, client)
    for follower in cluster.followers(cluster.leader()):
        fill(cluster, follower, room=0)
    cluster.run_for(TTL + 1)
    found = read(cluster, client)
    assert found.item is not None
    assert (found.ttl_ms, found.remaining_ms) == (6000, 0)


def test_a_write_that_overtakes_the_expiry_has_its_own_time() -> None:
    """The write is applied, and the Expire behind it is not."""
    cluster = Cluster()
    client = cluster.client()
    lock(cluster, client)
    leader = cluster.leader()
    cluster.network.delay = (0.3, 0.3)
    cluster.run_for(TTL - 0.2)
    client.send(leader, Write(client.next_id(), 0, 1, 0, encode(PutExpiring(b"lock", b"new", 9000))))
    replica, machine = cluster.replica(leader), machine_of(cluster, leader)
    cluster.run_until(lambda: machine.times.find(b"lock")[0] == 9000, what="the write")
    assert replica.node.last_log_index > replica.node.last_applied, "the Expire is under way"
    found = replica.requests.expiry.read_ttl(GetTtl(1, b"lock"))
    assert isinstance(found, KeyTtl)
    assert found.remaining_ms == 9000


def test_a_node_that_no_longer_leads_reports_no_time() -> None:
    """An answer may wait after its confirmation, until the client has room for it."""
    assert failed(Parts().expiry.read_ttl(GetTtl(1, b"k"))).code is ErrorCode.NOT_LEADER
