"""Every call of both clients works through forwarded ports or a balancer, also with TLS and a change of leader."""

import asyncio
import contextlib
import inspect
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from raftnode.client import AsyncClient, Client, NoLeader, Put
from raftnode.wire.client import GetStatus, TransferLeadership
from tests.support.forwarded import POLICIES, ForwardedCluster, forwarded_cluster
from tests.support.processes import READY_SECONDS

KINDS = [Client, AsyncClient]
EXCUSED = {
    "close": "it only closes connections",
    "counters": "the client counts them itself",
    "from_environment": "it only makes a client",
}


@pytest.fixture(scope="module", params=[False, True], ids=["plain", "tls"])
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ForwardedCluster]:
    with forwarded_cluster(tmp_path_factory.mktemp("forwarded"), tls=request.param) as cluster:
        yield cluster


async def result(value: Any) -> Any:
    """Return the result of a call of either client."""
    return await value if inspect.isawaitable(value) else value


@contextlib.asynccontextmanager
async def entered(block: Any) -> AsyncIterator[Any]:
    """Enter a block of either client."""
    async with contextlib.AsyncExitStack() as stack:
        if hasattr(block, "__aenter__"):
            yield await stack.enter_async_context(block)
        else:
            yield stack.enter_context(block)


def connect(kind: type, cluster: ForwardedCluster, endpoints: str) -> contextlib.AbstractAsyncContextManager[Any]:
    return entered(kind(endpoints, credentials=cluster.credentials, timeout=READY_SECONDS))


class Calls:
    """One method for each call of a client. Each begins with the one key "k/a", whose value is 1."""

    def __init__(self, client: Any) -> None:
        self._client = client

    async def _value(self, key: str = "k/a") -> bytes | None:
        found = await result(self._client.get(key))
        return None if found is None else found.value

    async def put(self) -> None:
        await result(self._client.put("k/a", "2"))
        assert await self._value() == b"2"

    async def get(self) -> None:
        assert await self._value() == b"1"
        assert await result(self._client.get("absent", consistency="local")) is None

    async def ttl(self) -> None:
        await result(self._client.put("k/a", "1", ttl=600))
        assert 0 < await result(self._client.ttl("k/a")) <= 600

    async def delete(self) -> None:
        assert await result(self._client.delete("k/a"))

    async def delete_prefix(self) -> None:
        assert await result(self._client.delete_prefix("k/")) == 1

    async def history(self) -> None:
        assert (await result(self._client.history("k/a"))).changes[-1].value == b"1"

    async def list(self) -> None:
        listing = self._client.list("k/")
        items = [each async for each in listing] if hasattr(listing, "__aiter__") else [*listing]
        assert [each.key for each in items] == [b"k/a"]

    async def cas(self) -> None:
        assert await result(self._client.cas("k/a", "1", "2"))

    async def incr(self) -> None:
        assert await result(self._client.incr("k/a")) == 2

    async def txn(self) -> None:
        assert (await result(self._client.txn(then=[Put("k/a", "2")]))).held

    async def watch(self) -> None:
        async with entered(self._client.watch("k/b")) as watcher:
            await result(self._client.put("k/b", "2"))
            assert (await result(watcher.next(READY_SECONDS))).value == b"2"

    async def mirror(self) -> None:
        async with entered(self._client.mirror("k/")) as mirror:
            written = await result(self._client.put("k/a", "2"))
            assert await result(mirror.wait(written.revision, READY_SECONDS))
            assert dict(mirror) == {b"k/a": b"2"}

    async def lock(self) -> None:
        async with entered(self._client.lock("k/lock", value="mine")):
            assert await self._value("k/lock") == b"mine"
        assert await self._value("k/lock") is None

    async def lease(self) -> None:
        async with entered(self._client.lease()) as lease:
            await result(self._client.put("k/a", "2", lease=lease))
        assert await self._value() is None

    async def keep(self) -> None:
        async with entered(self._client.keep("k/kept", "here")):
            assert await self._value("k/kept") == b"here"

    async def members(self) -> None:
        assert [member.name for member in await result(self._client.members())] == ["n1", "n2", "n3"]

    async def status(self) -> None:
        assert [status.node_name for status in await result(self._client.status())] == ["n1", "n2", "n3"]

    async def call(self) -> None:
        assert (await result(self._client.call(GetStatus(0)))).status.cluster_name == "test"


def public(kind: type) -> list[str]:
    return [name for name in dir(kind) if not name.startswith("_")]


def change_leader(cluster: ForwardedCluster) -> None:
    """Use another client, so that the client under test still knows the former leader."""
    with Client(cluster.ports(), credentials=cluster.credentials, timeout=READY_SECONDS) as other:
        other.call(TransferLeadership(0))


@pytest.mark.parametrize("kind", KINDS)
def test_every_call_is_run_or_excused(kind: type) -> None:
    assert public(kind) == sorted([*public(Calls), *EXCUSED])


@pytest.mark.parametrize("name", public(Calls))
@pytest.mark.parametrize("kind", KINDS)
def test_a_call_works_before_and_after_a_change_of_leader(cluster: ForwardedCluster, kind: type, name: str) -> None:
    def reset() -> None:
        with Client(cluster.ports(), credentials=cluster.credentials, timeout=READY_SECONDS) as other:
            other.delete_prefix("k/")
            other.put("k/a", "1")
        cluster.wait_caught_up()

    async def story() -> None:
        async with connect(kind, cluster, cluster.ports()) as client:
            call = getattr(Calls(client), name)
            reset()
            await call()
            reset()
            change_leader(cluster)
            await call()

    asyncio.run(story())


@pytest.mark.parametrize("policy", POLICIES)
@pytest.mark.parametrize("kind", KINDS)
def test_the_calls_work_through_a_balancer_while_the_leader_changes(
    cluster: ForwardedCluster, kind: type, policy: str
) -> None:
    async def story() -> None:
        async with connect(kind, cluster, cluster.balancer(policy)) as client:
            for name in public(Calls):
                await result(client.delete_prefix("k/"))
                await result(client.put("k/a", "1"))
                cluster.wait_caught_up()
                if name in ("get", "incr", "lock", "members", "watch"):
                    change_leader(cluster)
                if name == "status":
                    assert [status.role for status in await result(client.status())] == ["leader"]
                else:
                    await getattr(Calls(client), name)()

    asyncio.run(story())


@pytest.mark.parametrize("policy", POLICIES)
def test_each_thread_finds_the_leader_through_a_balancer(cluster: ForwardedCluster, policy: str) -> None:
    client = Client(cluster.balancer(policy), credentials=cluster.credentials, timeout=READY_SECONDS)
    with client, ThreadPoolExecutor(8) as threads:
        counts = list(threads.map(client.incr, 40 * [policy]))
        change_leader(cluster)
        counts += threads.map(client.incr, 40 * [policy])
        assert sorted(counts) == list(range(1, 81))
        assert client.counters["leader_changes"] >= 1


@pytest.mark.parametrize("route", ["ports", *POLICIES])
@pytest.mark.parametrize("kind", KINDS)
def test_a_watch_and_a_lock_outlast_their_leader(cluster: ForwardedCluster, kind: type, route: str) -> None:
    """The first endpoint is the leader, which hands over and stops."""
    leader = cluster.wait_leader()
    endpoints = cluster.ports(leader, *(name for name in cluster.names if name != leader))
    if route in POLICIES:
        endpoints = cluster.balancer(route)

    async def story() -> None:
        async with (
            connect(kind, cluster, endpoints) as client,
            entered(client.lock("held", ttl=60)) as lock,
            entered(client.watch(f"{kind.__name__}/")) as watcher,
        ):
            for step, happen in enumerate([lambda: change_leader(cluster), lambda: cluster.stop(leader)]):
                happen()
                await result(client.put(f"{kind.__name__}/step", str(step), locked=lock))
                assert (await result(watcher.next(READY_SECONDS))).value == b"%d" % step

    asyncio.run(story())
    cluster.start(leader)
    cluster.wait_follows(leader)


@pytest.mark.parametrize("is_balancer", [False, True], ids=["some ports", "balancer"])
@pytest.mark.parametrize("kind", KINDS)
def test_a_client_without_the_leaders_port_says_what_to_forward(
    cluster: ForwardedCluster, kind: type, is_balancer: bool
) -> None:
    leader = cluster.wait_leader()
    followers = [name for name in cluster.names if name != leader]
    endpoints = cluster.forward(*followers).address if is_balancer else cluster.ports(*followers)

    async def story() -> None:
        async with connect(kind, cluster, endpoints) as client:
            assert await result(client.get("absent", consistency="local")) is None
            with pytest.raises(NoLeader, match=f"{leader} is the leader, but cannot be reached from here") as failed:
                await result(client.put("key", "value", timeout=1))
        assert f"forward a port to {cluster.addresses[leader]}" in str(failed.value)
        async with connect(kind, cluster, f"{endpoints},{cluster.ports(leader)}") as client:
            assert (await result(client.put("key", "value"))).revision > 0

    asyncio.run(story())
