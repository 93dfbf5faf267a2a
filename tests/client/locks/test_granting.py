"""lease(): many keys with one renewal."""

import asyncio
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from raftnode.client import (
    Absent,
    AsyncClient,
    Client,
    Conflict,
    Delete,
    Get,
    Increment,
    LeaseLost,
    LockLost,
    NotDone,
    Put,
    Refused,
    Unchanged,
    Value,
)
from raftnode.client.locks import lease as lease_time
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.leases import Revoke, lease_key
from tests.client.helpers import KEY, asynchronously, change, has
from tests.support.fake_node import SILENCE, FakeCluster
from tests.support.waiting import wait_until


@pytest.fixture
def nodes(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeCluster]:
    monkeypatch.setattr("raftnode.client.locks.renewer.EXISTENCE_CHECK_S", 0.01)
    monkeypatch.setattr("raftnode.client.locks.background_renewer.CLOCK_POLL_S", 0.01)
    with FakeCluster(level=4) as found:
        yield found


def test_one_request_renews_a_lease_and_a_lock_and_one_revision_ends_the_keys(
    nodes: FakeCluster, client: Client
) -> None:
    with client.lease(20) as lease, client.lock(KEY) as lock:
        for key in ("a/1", "a/2", "a/3"):
            client.put(key, "v", lease=lease)
        client.put("a/4", "v", lease=lease.id)
        before = client.put("a/3", "detached").revision
        both = [(KEY, lock.token)], [(lease.id, "")]
        wait_until(
            lambda: [(r.keys, r.leases) for r in nodes.nodes[1].requests if type(r) is wire.KeepAlive].count(both) > 1
        )
        assert (client.ttl("a/1"), lock._holding().lease.ttl) == (20, 30)
    ends = {client.history(key).changes[-1].revision for key in ("a/1", "a/2", "a/4")}
    assert (ends, [item.key for item in client.list()]) == ({before + 2}, [b"a/3"])
    with pytest.raises(LeaseLost):
        client.put("a/1", "late", lease=lease)


def test_a_put_with_a_lease_has_the_same_conditions_and_result(nodes: FakeCluster, client: Client) -> None:
    with client.lease() as lease:
        first = client.put("k", "1", lease=lease, expected_revision=0)
        second = client.put("k", "2", lease=lease)
        assert (first.previous_revision, second.previous_revision) == (0, first.revision)
        with pytest.raises(Conflict) as raised:
            client.put("k", "3", lease=lease, expected_revision=first.revision)
        assert raised.value.current == client.get("k")
        with pytest.raises(LockLost), client.lock(KEY) as lock:  # noqa: PT012
            client.put("k", "4", lease=lease, locked=lock, expected_revision=second.revision)
            nodes.interfere = lambda _, request: change(nodes, kv.Delete(KEY)) if type(request) is wire.Write else None
            client.put("k", "5", lease=lease, locked=lock)
        assert has(nodes, b"k") == b"4"


def test_a_transaction_attaches_only_the_puts_that_name_the_lease(client: Client) -> None:
    job = client.put("job", "new").revision
    with client.lease() as lease:
        when = [Absent("claim"), Value("job", "new"), Unchanged("job", job)]
        then = [Delete("none"), Put("job", "taken"), Put("claim", "me", lease=lease)]
        done = client.txn(when, iter(then))
        at = done.revision
        assert done == kv.Transacted(at, True, [kv.DeleteResult(at, False), kv.PutResult(at, job), kv.PutResult(at)])
        for condition in when:
            assert not client.txn([condition], then, [Put("waiter", "me", lease=lease)])
        assert client.ttl("waiter") == 30
    assert [item.key for item in client.list()] == [b"job"]


@pytest.mark.parametrize(
    ("call", "error"),
    [
        (lambda c: c.lease(0), ValueError),
        (lambda c: c.lease(601), ValueError),
        (lambda c: c.lease(on_lost=asyncio.sleep), TypeError),
        (lambda c: c.put("k", "v", lease=c.lease()), LeaseLost),
        (lambda c: c.put("k", "v", lease=c.lock("k")), TypeError),
        (lambda c: c.put("k", "v", lease=True), TypeError),
        (lambda c: c.put("k", "v", lease=0), ValueError),
        (lambda c: c.put("k", "v", lease=2**63), ValueError),
        (lambda c: c.put("k", "v", lease=7, ttl=9), ValueError),
        (lambda c: c.txn(then=[Put("k", "v", lease=7), Increment("n")]), ValueError),
        (lambda c: c.txn(then=[Put("k", "v", lease=7), Delete("k")]), ValueError),
        (lambda c: c.txn(then=[Put("k", "v", lease=7)], otherwise=[Get("k")]), ValueError),
    ],
)
def test_a_mistake_writes_nothing(
    nodes: FakeCluster, client: Client, call: Callable[[Client], object], error: type[Exception]
) -> None:
    with pytest.raises(error):
        call(client)
    assert nodes.log == []


@pytest.mark.parametrize("cause", ["revoked", "silence", "closed"])
def test_a_loss_is_reported_once(nodes: FakeCluster, client: Client, cause: str) -> None:
    losses: list[LeaseLost] = []
    lease = client.lease(0.5 if cause == "silence" else 30, on_lost=losses.append).grant()
    client.put("k", "v", lease=lease)
    if cause == "revoked":
        change(nodes, Revoke(lease.id))
        with pytest.raises(LeaseLost):
            client.put("k", "v", lease=lease.id)
    elif cause == "silence":
        nodes.interfere = lambda _, request: SILENCE if type(request) is wire.KeepAlive else None
    else:
        client.close()
    wait_until(lambda: losses)
    for call in (lease.check, lease.revoke):
        with pytest.raises(LeaseLost):
            call()
    lease.revoke()
    assert ([type(loss) for loss in losses], has(nodes, b"k")) == ([LeaseLost], None)


@pytest.mark.parametrize("expires", [False, True])
def test_a_slow_grant_gives_a_lease_with_its_full_time(
    nodes: FakeCluster, client: Client, monkeypatch: pytest.MonkeyPatch, expires: bool
) -> None:
    clock = lease_time.BOOT_CLOCK
    monkeypatch.setattr(lease_time, "BOOT_CLOCK", lambda: clock() + 60 * bool(nodes.log))

    def expire(_node: int, request: Any) -> None:
        if expires and type(request) is wire.KeepAlive and len(nodes.log) == 1:
            nodes.expire(lease_key(request.leases[0][0]))

    nodes.interfere = expire
    with client.lease() as lease:
        assert client.put("k", "v", lease=lease).revision == (4 if expires else 2)


def test_a_cancelled_block_revokes_its_lease_and_a_loss_cancels_nothing(nodes: FakeCluster) -> None:
    async def story(client: AsyncClient) -> None:
        with pytest.raises(TimeoutError):  # noqa: PT012
            async with asyncio.timeout(None) as limit, client.lease() as lease:
                await client.put("k", "v", lease=lease)
                limit.reschedule(0)
                await asyncio.Event().wait()
        assert await client.get("k") is None
        losses: asyncio.Queue[LeaseLost] = asyncio.Queue()
        with pytest.raises(LeaseLost):  # noqa: PT012
            async with client.lease(on_lost=losses.put) as lease:
                nodes.expire(lease_key(lease.id))
                await losses.get()
                await client.put("k", "continued")
        assert has(nodes, b"k") == b"continued"

    asynchronously(nodes, story)


def test_cas_and_incr_keep_a_key_in_its_lease(nodes: FakeCluster, client: Client) -> None:
    with client.lease() as lease, client.lock(KEY) as lock:
        assert [client.cas("c", old, "x", lease=lease) for old in (None, None, "y", "x")] == [True, False, False, True]
        assert [client.incr("n", 5, lease=lease), client.incr("n", -1, lease=lease.id, locked=lock)] == [5, 4]
        for key, by in (("c", 1), ("n", 2**63 - 1)):
            with pytest.raises(Refused):
                client.incr(key, by, lease=lease)
    with pytest.raises(LeaseLost):
        client.incr("n", lease=lease.id)
    assert list(client.list()) == []


def test_concurrent_increments_with_a_lease_each_count_once(nodes: FakeCluster) -> None:
    async def story(client: AsyncClient) -> None:
        async with client.lease() as lease:
            sums = await asyncio.gather(*(client.incr("n", lease=lease, timeout=60) for _ in range(10)))
        assert sorted(sums) == list(range(1, 11))

    asynchronously(nodes, story)


@pytest.mark.long
def test_an_increment_that_is_always_overtaken_is_not_done(nodes: FakeCluster, client: Client) -> None:
    with client.lease() as lease:
        nodes.interfere = lambda _, asked: change(nodes, kv.Increment(b"n", 2)) if type(asked) is wire.Write else None
        with pytest.raises(NotDone):
            client.incr("n", lease=lease, timeout=1)
        assert int(client.get("n").value) % 2 == 0
