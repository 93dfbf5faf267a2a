"""A client stays with its first cluster, whichever call comes first."""

import asyncio
import inspect
from collections.abc import Iterator
from contextlib import AsyncExitStack, closing, nullcontext

import pytest
from msgspec.structs import replace

from raftnode.client import AsyncClient, Client, NoLeader, Put, WrongCluster
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.deadline import Deadline
from raftnode.wire import client as wire
from tests.client.helpers import put
from tests.client.relay import Relay
from tests.support.fake_node import CLUSTER_ID, HANG_UP, FakeCluster
from tests.support.replacement import replaced

CALLS = {
    "call": lambda c: c.call(wire.GetStatus(0)),
    "call to the leader": lambda c: c.call(wire.OpenSession(0)),
    "cas": lambda c: c.cas("k", "1", "2"),
    "delete": lambda c: c.delete("k"),
    "delete_prefix": lambda c: c.delete_prefix("k"),
    "get": lambda c: c.get("k"),
    "get locally": lambda c: c.get("k", consistency="local"),
    "history": lambda c: c.history("k"),
    "incr": lambda c: c.incr("k"),
    "keep": lambda c: c.keep("service", "here"),
    "lease": lambda c: c.lease(),
    "list": lambda c: c.list(),
    "lock": lambda c: c.lock("lock"),
    "members": lambda c: c.members(),
    "mirror": lambda c: c.mirror(),
    "put": lambda c: c.put("k", "2"),
    "status": lambda c: c.status(),
    "ttl": lambda c: c.ttl("k"),
    "txn": lambda c: c.txn(then=[Put("k", "2")]),
    "watch": lambda c: c.watch(after=0),
}
"""The first word of each name is the method."""
ASK_NO_NODE = {"from_environment", "close", "counters"}


class Caller:
    """Makes the same calls with either kind of client."""

    def __init__(self, client: Client | AsyncClient, runner: asyncio.Runner) -> None:
        self.client, self._runner = client, runner

    def __call__(self, name: str) -> None:
        self.finish(CALLS[name](self.client))

    def finish(self, result) -> None:
        """Await a call's result, enter its block and take its first item, as far as it has these."""

        async def finish() -> None:
            if inspect.isawaitable(result):
                await result
                return
            async with AsyncExitStack() as stack:
                if hasattr(result, "__aenter__"):
                    await stack.enter_async_context(result)
                if hasattr(result, "__anext__"):
                    await anext(result)

        if isinstance(self.client, AsyncClient):
            self._runner.run(finish())
            return
        with result if hasattr(result, "__enter__") else nullcontext():
            if isinstance(result, Iterator):
                next(result)


@pytest.fixture
def nodes():
    with FakeCluster(level=4) as found:
        put(found, b"k", b"1")
        yield found


@pytest.fixture(params=[Client, AsyncClient])
def call(request, nodes):
    with asyncio.Runner() as runner:
        caller = Caller(request.param(nodes.endpoints, timeout=2), runner)
        yield caller
        caller.finish(caller.client.close())


def check_stays(call: Caller, nodes: FakeCluster) -> None:
    with replaced(nodes) as requests:
        for name in ("get", "put", "status", "get locally"):
            with pytest.raises(WrongCluster) as raised:
                call(name)
            assert raised.value.expected == CLUSTER_ID
    assert {type(request) for request in requests} == {wire.GetStatus}


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_every_public_call_is_tried(kind):
    public = {name for name in dir(kind) if not name.startswith("_")}
    assert public == {name.split()[0] for name in CALLS} | ASK_NO_NODE


@pytest.mark.long
@pytest.mark.parametrize("first", CALLS)
def test_a_client_stays_after_any_first_call(call, nodes, first):
    call(first)
    check_stays(call, nodes)


@pytest.mark.long
@pytest.mark.parametrize("first", ["status", "watch", "get locally", "call"])
def test_a_client_stays_with_a_last_survivor_that_has_answered_it(call, nodes, first):
    nodes.stop(1)
    nodes.stop(2)
    call(first)
    with replaced(nodes, [1, 2]) as requests, pytest.raises(NoLeader):
        call("put")
    assert {type(request) for request in requests} <= {wire.GetStatus}


@pytest.mark.long
def test_a_client_stays_after_a_write_to_a_leader_that_gave_no_status(call, nodes):
    nodes.interfere = lambda node, request: HANG_UP if node == 1 and isinstance(request, wire.GetStatus) else None
    call("put")
    nodes.leader = 0
    with replaced(nodes, [1, 2]), pytest.raises(NoLeader):
        call("get")


@pytest.mark.long
def test_a_client_stays_after_a_first_call_that_found_no_leader(call, nodes):
    nodes.leader = 0
    with pytest.raises(NoLeader):
        call("put")
    check_stays(call, nodes)


@pytest.mark.long
def test_a_wrongly_formatted_node_that_starts_first_does_not_capture_a_writer(call, nodes):
    nodes.format_wrongly(3)
    nodes.stop(1)
    nodes.stop(2)
    with pytest.raises(NoLeader):
        call("put")
    with replaced(nodes, [1, 2], CLUSTER_ID) as requests:
        call("put")
    assert wire.Write in map(type, requests)


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_a_member_whose_handshake_outlasts_a_wrong_first_choice_is_not_called_foreign(kind, caplog):
    """n4 is formatted wrongly, and answers first. n3 gets its first Hello after the client has corrected its choice."""

    async def story():
        await network.call(stranger.address, wire.GetStatus(0), Deadline(5), 5)
        found = client.status()
        return await found if kind is AsyncClient else found

    with FakeCluster(4) as nodes, closing(Relay([nodes.nodes[3].address])) as slow, asyncio.Runner() as runner:
        nodes.members[2] = replace(nodes.members[2], address=slow.address)
        stranger = nodes.format_wrongly(4)
        client = kind([member.address for member in nodes.members])
        network = client._network
        slow.held = {0}
        nodes.interfere = lambda _node, _request: slow.held.clear() if network.guard.is_decided else None
        with closing(network):
            statuses = runner.run(story())
    assert sorted(status.node_id for status in statuses) == [1, 2, 3]
    assert caplog.messages == [f"asking cluster {CLUSTER_ID} without {stranger.address}, where another cluster answers"]


def test_a_concurrent_search_cannot_change_the_decision():
    guard = ClusterGuard()
    guard.decide("first")
    guard.decide("second")
    assert guard.cluster_id == "first"
