"""Writes with `locked=`."""

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from raftnode.client import Absent, Client, Conflict, Get, Lock, LockLost, NotAllowed, Put
from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.client.helpers import KEY, change, has
from tests.support.fake_node import FakeCluster

LARGE = b"x" * (kv.TRANSACT_READ_BYTES_MAX + 1)


@pytest.fixture
def nodes() -> Iterator[FakeCluster]:
    with FakeCluster(level=2) as found:
        yield found


@pytest.fixture
def lock(client: Client, monkeypatch: pytest.MonkeyPatch) -> Lock:
    """An acquired lock that is not renewed, so that only the cluster can refuse a write."""
    monkeypatch.setattr("raftnode.client.locks.background_renewer.BackgroundRenewer.keep", lambda *_: None)
    found = client.lock(KEY, value=LARGE)
    assert found.acquire()
    return found


def test_the_holder_can_make_every_write(nodes: FakeCluster, client: Client, lock: Lock) -> None:
    assert client.incr("n", 2, locked=lock) == 2
    assert [client.cas("n", "2", "3", locked=lock) for _ in range(2)] == [True, False]
    assert [client.txn([Absent("a")], [Put("a", "1")], [Get("a")], locked=lock).held for _ in range(2)] == [True, False]
    assert [client.delete("a", locked=lock) for _ in range(2)] == [True, False]
    assert (has(nodes, b"n"), has(nodes, b"a")) == (b"3", None)
    with pytest.raises(ValueError, match="otherwise must not write"):
        client.txn(otherwise=[Put("a", "1")], locked=lock)


@pytest.mark.parametrize(
    "write",
    [
        lambda client, lock: client.put("a", "1", locked=lock),
        lambda client, lock: client.put("a", "1", locked=lock, expected_revision=2),
        lambda client, lock: client.delete("a", locked=lock),
        lambda client, lock: client.cas("a", LARGE, "1", locked=lock),
        lambda client, lock: client.incr("a", locked=lock),
        lambda client, lock: client.txn(then=[Put("a", "1")], locked=lock),
    ],
)
def test_a_former_holder_writes_nothing(
    nodes: FakeCluster, client: Client, lock: Lock, write: Callable[[Any, Any], object]
) -> None:
    """Both values are too large for a transaction to read. Afterwards, `check()` raises too."""
    client.put("a", LARGE)
    nodes.expire(KEY)
    change(nodes, kv.PutExpiring(KEY, LARGE + b"2", 30_000))
    with pytest.raises(LockLost, match="nothing was written") as lost:
        write(client, lock)
    assert lost.value.holder is not None
    assert lost.value.holder.value == LARGE + b"2"
    assert has(nodes, b"a") == LARGE
    with pytest.raises(LockLost):
        lock.check()


def test_a_conflict_has_the_large_value(client: Client, lock: Lock) -> None:
    revision = client.put("a", LARGE).revision
    with pytest.raises(Conflict, match=f"revision is {revision}; 1 was expected") as conflict:
        client.delete("a", locked=lock, expected_revision=1)
    assert conflict.value.current is not None
    assert conflict.value.current.value == LARGE


def test_a_failed_read_of_the_holder_does_not_hide_the_loss(nodes: FakeCluster, client: Client, lock: Lock) -> None:
    """With a second condition, the client cannot know which of them was false."""
    nodes.expire(KEY)
    refusal = wire.Failed(0, wire.ErrorCode.DENIED, "no")
    nodes.interfere = lambda _node, request: refusal if isinstance(request, wire.Read) else None
    with pytest.raises(NotAllowed):
        client.put("a", "1", locked=lock, expected_revision=0)
    with pytest.raises(LockLost):
        client.put("a", "1", locked=lock)
