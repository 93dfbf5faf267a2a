"""raftctl kv watch at a node that has fallen behind."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.raftctl.conftest import Cli
from tests.support.fake_node import FakeCluster, Reply


def test_a_watch_says_that_its_only_node_is_stale(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It says so once, and keeps trying."""
    for name in (
        "raftnode.client.watches.lag.LAG_CHECK_S",
        "raftnode.client.watches.lag.LAG_S",
        "raftctl.cli.reconnect.RETRY_S",
    ):
        monkeypatch.setattr(name, 0.0)
    full = wire.StatusResult(0, replace(cluster.status(2), storage_state="full"))
    nothing = wire.ReadResult(0, 0, kv.encode(kv.ChangesResult([], 0)))
    answers: list[Reply] = [*[nothing] * 5, wire.Failed(0, wire.ErrorCode.REFUSED, "the end of the test")]

    def interfere(_node: int, request: Any) -> Reply:
        return answers.pop(0) if isinstance(request, wire.Watch) else full

    cluster.stop(1)
    cluster.stop(3)
    cluster.interfere = interfere
    got = cli("kv watch --after 0")
    assert not answers
    assert got.err.count(f"{cluster.nodes[2].address} has a full disk, and no better node answers; still trying") == 1
