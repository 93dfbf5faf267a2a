"""A watch leaves a node that falls behind, or reports that it is stale. It reports a gap only if all nodes have one."""

import asyncio
import itertools
import time
from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace

from raftnode.client import AsyncClient, Change, Client, Gap, NotDone
from raftnode.client.deadline import Deadline
from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.client.helpers import put
from tests.support import waiting
from tests.support.fake_node import FakeCluster, Later, Reply

CHECK_S = 0.02
FAULTS: dict[str, dict[str, Any]] = {
    "no entries": {},
    "full disk": {"storage_state": "full"},
    "removed": {"leader_id": None, "leader_address": ""},
    "deposed leader": {"role": "leader", "term": 1},
}


@pytest.fixture(autouse=True)
def quick_checks(monkeypatch: pytest.MonkeyPatch, nodes: FakeCluster) -> None:
    """Node 2 leads, and a client of node 1 begins there."""
    monkeypatch.setattr("raftnode.client.watches.lag.LAG_CHECK_S", CHECK_S)
    monkeypatch.setattr("raftnode.client.watches.lag.LAG_S", 2 * CHECK_S)
    monkeypatch.setattr("raftnode.client.watches.reader.REBOOT_PAUSE_S", CHECK_S)
    nodes.leader = 2


def freeze(nodes: FakeCluster, **fields: Any) -> None:
    """Let node 1 answer from its present state for ever, with these fields in its status."""
    status = replace(nodes.status(1), **fields)

    def interfere(node: int, request: Any) -> Reply | None:
        if node == 1 and isinstance(request, wire.GetStatus):
            return wire.StatusResult(0, status)
        if node == 1 and isinstance(request, wire.Watch):
            end = Deadline(request.wait_ms / 1000)
            nothing = wire.ReadResult(0, 0, kv.encode(kv.ChangesResult([], 0)))
            return Later(lambda: nothing if end.passed else None)
        return None

    nodes.interfere = interfere


wait_until = partial(waiting.wait_until, seconds=8)


def watches_at(nodes: FakeCluster, node: int) -> int:
    return sum(isinstance(request, wire.Watch) for request in nodes.nodes[node].requests)


@pytest.mark.parametrize("fault", FAULTS)
def test_a_watch_leaves_a_node_that_falls_behind(nodes: FakeCluster, fault: str) -> None:
    with Client(nodes.nodes[1].address) as client:
        client.get("k", consistency="local")
        freeze(nodes, **FAULTS[fault])
        put(nodes, b"k", b"1")
        watch = client.watch(after=0, silence=60)
        assert watch.next(timeout=8.0) == Change(1, b"k", b"1")
        assert watch.failure is None
    assert watches_at(nodes, 1)


def test_all_watches_follow_a_local_read_that_leaves_their_node(
    nodes: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The checks then see only the new node, so nothing else would end the long polls at the old one."""
    monkeypatch.setattr("raftnode.client.watches.lag.LAG_S", 60.0)
    monkeypatch.setattr("raftnode.client.dispatch.dispatcher.CHECK_NODE_S", 0.0)
    with Client(nodes.nodes[1].address) as client:
        client.get("k", consistency="local")
        freeze(nodes)
        mirrors = [client.mirror("", silence=60, on_change=lambda change: None) for _ in range(3)]
        wait_until(lambda: watches_at(nodes, 1) > 5)
        freeze(nodes, storage_state="full")
        client.get("k", consistency="local")
        put(nodes, b"k", b"1")
        wait_until(lambda: all("k" in mirror for mirror in mirrors))


def test_one_check_moves_all_watches_of_a_client(nodes: FakeCluster) -> None:
    """The others would wait at the stale node for ten seconds."""

    async def story() -> None:
        async with AsyncClient(nodes.nodes[1].address) as client:
            await client.get("k", consistency="local")
            freeze(nodes)
            put(nodes, b"k", b"1")
            began = time.monotonic()
            found = await asyncio.gather(*(client.watch(after=0).next(timeout=8.0) for _ in range(30)))
            assert found == [Change(1, b"k", b"1")] * 30
            asked = sum(isinstance(request, wire.GetStatus) for request in nodes.nodes[2].requests)
            assert asked <= 2 + (time.monotonic() - began) / CHECK_S

    asyncio.run(story())


def test_a_watch_stays_at_a_node_that_keeps_up_with_a_busy_cluster(nodes: FakeCluster) -> None:
    """The node is always thousands of entries behind the leader, but only for a moment."""
    indexes = itertools.count(10_000, 10_000)

    def interfere(node: int, request: Any) -> Reply | None:
        if not isinstance(request, wire.GetStatus):
            return None
        index = next(indexes)
        return wire.StatusResult(0, replace(nodes.status(node), commit_index=index, applied_index=index - 5000))

    with Client(nodes.nodes[1].address) as client:
        client.get("k", consistency="local")
        nodes.interfere = interfere
        with client.mirror() as copy:
            wait_until(lambda: watches_at(nodes, 1) > 8)
            assert copy.failure is None
    assert watches_at(nodes, 2) == watches_at(nodes, 3) == 0


def test_a_stale_node_is_reported_if_there_is_no_better_one(
    nodes: FakeCluster, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """By the mirror's failure, an error of the watch, and one warning. Both go on when the node has recovered."""
    # If the watch had the short poll when it raised, the mirror makes the next check only after its long poll.
    monkeypatch.setattr("raftnode.client.watches.lag.LONG_POLL_S", 1.0)
    with Client(nodes.nodes[1].address, timeout=0.2) as client:
        client.get("k", consistency="local", timeout=5.0)
        with client.mirror(timeout=5.0) as copy:
            nodes.stop(3)
            nodes.stop(2)
            nodes.leader = 2
            freeze(nodes, storage_state="full")
            wait_until(lambda: "full disk" in str(copy.failure))
            watch = client.watch(after=0)
            with pytest.raises(NotDone):
                next(watch)
            assert "full disk" in str(watch.failure)
            nodes.interfere = lambda _node, _request: None
            # Scripted nodes send no reports, so only the leader can prove that n1 has recovered.
            nodes.restart(2)
            wait_until(lambda: copy.failure is None)
            put(nodes, b"k", b"1")
            assert watch.next(timeout=5.0) == Change(1, b"k", b"1")
    assert sum("may be stale" in message for message in caplog.messages) == 1


def test_a_watch_waits_while_there_is_no_leader_and_says_so(nodes: FakeCluster, client: Client) -> None:
    nodes.leader = 0
    watch = client.watch(after=0)
    wait_until(lambda: watch.next(timeout=0.1) or "leader" in str(watch.failure))
    nodes.leader = 1
    wait_until(lambda: watch.next(timeout=0.1) or watch.failure is None)


def lose_changes(nodes: FakeCluster, *losers: int) -> None:
    """Let these nodes answer that they have lost revision 1."""
    gap = wire.ReadResult(0, 1, kv.encode(kv.ChangesResult([], 1, lost_before=1)))
    nodes.interfere = lambda node, request: (
        gap if node in losers and isinstance(request, wire.Watch | wire.Read) else None
    )


def test_a_gap_is_filled_from_a_node_that_has_the_changes(nodes: FakeCluster) -> None:
    """As when the node of the watch has installed a snapshot."""
    with Client(nodes.nodes[1].address) as client:
        client.get("k", consistency="local")
        put(nodes, b"k", b"1")
        lose_changes(nodes, 1, 2)
        assert next(client.watch(after=0)) == Change(1, b"k", b"1")
        assert client.watch(after=0).next(timeout=30) == Change(1, b"k", b"1")
        lose_changes(nodes, 1, 2, 3)
        assert next(client.watch(after=0)) == Gap(0, 1)


def test_after_a_reboot_a_gap_waits_for_the_other_nodes(nodes: FakeCluster, client: Client) -> None:
    watch = client.watch(after=0)
    assert watch.next(timeout=0.1) is None
    nodes.leader = 0
    put(nodes, b"k", b"1")
    lose_changes(nodes, 1, 2, 3)
    assert watch.next(timeout=0.1) is None
    lose_changes(nodes, 1, 2)
    assert watch.next(timeout=5.0) == Change(1, b"k", b"1")
