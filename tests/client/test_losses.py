"""The reason that a holder gets for the loss of its lock."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from raftnode.client import Client, LockLost
from raftnode.client.holding import now
from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.client.test_locks import KEY, change, has, until
from tests.support.fake_node import FakeCluster


@pytest.fixture
def nodes(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeCluster]:
    monkeypatch.setattr("raftnode.client.locking.CHECK_S", 0.01)
    monkeypatch.setattr("raftnode.client.locking.WATCH_AFTER_S", 0.0)
    monkeypatch.setattr("raftnode.client.locking.LOOKUP_S", 30.0)
    with FakeCluster(level=2) as found:
        yield found


@pytest.mark.parametrize("others", [0, 2])
@pytest.mark.parametrize(
    ("command", "reason"),
    [
        (kv.Delete(KEY), "its key was deleted, or another client has it"),
        (kv.PutExpiring(KEY, b"old", 0), "its key was overwritten without a TTL"),
        (kv.PutExpiring(KEY, b"old", 6000), "its key was overwritten with a shorter TTL of 6s"),
    ],
)
def test_a_holder_learns_what_was_done_to_its_key(
    nodes: FakeCluster, client: Client, command: kv.KvCommand, reason: str, others: int
) -> None:
    """The key does not stay behind, even if it no longer expires."""
    with ExitStack() as stack:
        for number in range(others):
            stack.enter_context(client.lock(f"other/{number}"))
        with pytest.raises(LockLost, match=f"{reason}$"), client.lock(KEY) as lock:  # noqa: PT012
            time = lock._holding().time
            change(nodes, command)
            until(lambda: time.is_deleted or time.until < now() + 6)
            time.until = now()
        assert has(nodes, KEY) is None


def test_another_value_does_not_cost_the_lock(nodes: FakeCluster, client: Client) -> None:
    """The key keeps its token and its TTL."""
    with client.lock(KEY) as lock:
        change(nodes, kv.Put(KEY, b"another"))
        until(lambda: nodes.count(wire.KeepAlive))
        lock.check()
