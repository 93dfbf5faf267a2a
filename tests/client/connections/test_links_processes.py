"""Real nodes: large requests on a slow link, and thousands of watches beside a lock."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.main import run
from raftnode.client import AsyncClient, Client
from raftnode.wire.kv import Change
from tests.support.processes import ProcessCluster, running_cluster
from tests.support.proxy import proxied_cluster


@pytest.fixture
def node(tmp_path: Path) -> Iterator[ProcessCluster]:
    with running_cluster(tmp_path, 1) as cluster:
        yield cluster


def test_a_large_request_that_sits_in_buffers_is_sent_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The sockets take the value at once, and the node receives it for two seconds."""
    monkeypatch.setattr("raftnode.client.dispatch.dispatcher.ATTEMPT_S", 1.0)
    monkeypatch.setattr("raftnode.client.connections.sockets.UNSENT_BYTES_MAX", 8 * 1024 * 1024)
    value = bytes(1280 * 1024)

    async def put(endpoints: list[str]) -> int:
        async with AsyncClient(endpoints, timeout=20) as client:
            return (await client.put("k", value)).revision

    with proxied_cluster(tmp_path, 1) as (cluster, network), Client(cluster.endpoints, timeout=20) as client:
        network.faults.delay[0, 1] = 0.1
        revisions = [client.put("k", value).revision, asyncio.run(put(cluster.endpoints))]
        assert revisions[1] == revisions[0] + 2, "only the second session lies between them"
        assert cluster.statuses()["n1"].last_log_index == revisions[1]


def test_raftctl_says_that_its_timeout_is_too_short_for_a_transfer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("RAFTCTL_CONFIG", str(tmp_path / "config.toml"))
    with proxied_cluster(tmp_path, 1) as (cluster, network), Client(cluster.endpoints, timeout=20) as client:
        client.put("k", bytes(7 * 1024 * 1024))
        network.faults.delay[1, 0] = 0.05
        assert run(["kv", "get", "k", "--timeout", "2s", "--endpoint", cluster.endpoints[0]]) == 5
    assert "this link needs a longer timeout" in capsys.readouterr().err


@pytest.mark.alone
def test_more_watches_than_a_connection_holds_delay_no_call_and_get_their_change(node: ProcessCluster) -> None:
    """A watch waits for 10 s at the node, which is longer than the timeout of the calls."""

    async def story() -> None:
        async with AsyncClient(node.endpoints) as client, client.lock("lock", ttl=6) as lock:
            after = (await client.put("other", "v")).revision
            watches = [client.watch("k", after=after) for _ in range(4300)]
            steps = [asyncio.create_task(watch.next()) for watch in watches]
            for _ in range(25):
                assert await client.get("k") is None
                await asyncio.sleep(0.1)
            written = await client.put("k", "v")
            assert await asyncio.gather(*steps) == [Change(written.revision, b"k", b"v")] * len(watches)
            lock.check()

    asyncio.run(story())
