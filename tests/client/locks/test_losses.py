"""How a holder learns that its lock or kept key is lost, and why."""

import asyncio
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from datetime import timedelta

import pytest

from raftnode.client import AsyncClient, Client, LockLost, OutcomeUnknown
from raftnode.client.deadline import Deadline
from raftnode.client.locks.background_renewer import BackgroundRenewer
from raftnode.client.locks.key_contender import KeyContender
from raftnode.client.locks.lease import now
from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.client.helpers import KEY, asynchronously, change, has
from tests.support.fake_node import FakeCluster
from tests.support.waiting import wait_until


@pytest.fixture
def nodes(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeCluster]:
    monkeypatch.setattr("raftnode.client.locks.renewer.EXISTENCE_CHECK_S", 0.01)
    monkeypatch.setattr("raftnode.client.locks.renewer.WATCH_AFTER_S", 0.0)
    monkeypatch.setattr("raftnode.client.locks.renewer.LOSS_REASON_WAIT_S", 30.0)
    monkeypatch.setattr("raftnode.client.locks.background_renewer.CLOCK_POLL_S", 0.01)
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
            time = lock._holding().lease
            change(nodes, command)
            wait_until(lambda: time.is_deleted or time.until < now() + 6)
            time.give_up()
        assert has(nodes, KEY) is None


def test_another_value_does_not_cost_the_lock(nodes: FakeCluster, client: Client) -> None:
    """The key keeps its token and its TTL."""
    with client.lock(KEY) as lock:
        change(nodes, kv.Put(KEY, b"another"))
        wait_until(lambda: nodes.count(wire.KeepAlive))
        lock.check()


def test_acquire_and_release_work_without_a_block(nodes: FakeCluster, client: Client) -> None:
    lock, other = client.lock(KEY), client.lock(KEY)
    assert lock.acquire() is True
    assert other.acquire(blocking=False) is False
    assert other.acquire(timeout=timedelta(milliseconds=10)) is False
    with pytest.raises(RuntimeError, match="not acquired"):
        other.release()
    lock.release()
    assert other.acquire(False) is True
    nodes.expire(KEY)
    with pytest.raises(LockLost, match="before it was released: its key was deleted"):
        other.release()


def test_another_exception_of_the_block_gets_the_loss_as_a_note(nodes: FakeCluster, client: Client) -> None:
    with pytest.raises(KeyError, match="was lost before the block ended"), client.lock(KEY):  # noqa: PT012
        nodes.expire(KEY)
        raise KeyError


@pytest.mark.parametrize(
    ("cause", "reason"), [("deleted", "was deleted"), ("hanging", "not renewed in time"), ("closed", "closed")]
)
def test_on_lost_is_called_once_and_in_time(
    nodes: FakeCluster, client: Client, monkeypatch: pytest.MonkeyPatch, cause: str, reason: str
) -> None:
    if cause == "hanging":
        monkeypatch.setattr(BackgroundRenewer, "keep", lambda *_: None)
    calls: list[LockLost] = []
    lock = client.lock(KEY, on_lost=calls.append)
    lock.acquire()
    time = lock._holding().lease
    if cause == "hanging":
        time.until = now() + time.grace
    elif cause == "closed":
        client.close()
    else:
        nodes.expire(KEY)
    wait_until(lambda: calls)
    assert now() < time.until
    with pytest.raises(LockLost):
        lock.check()
    with pytest.raises(LockLost, match=reason):
        lock.release()
    assert [reason in str(error) for error in calls] == [True]
    assert has(nodes, KEY) is None


def test_on_lost_does_not_affect_other_locks(
    nodes: FakeCluster, client: Client, caplog: pytest.LogCaptureFixture
) -> None:
    """It waits for further renewals, and then raises."""

    def on_lost(_: LockLost) -> None:
        before = nodes.count(wire.KeepAlive)
        wait_until(lambda: nodes.count(wire.KeepAlive) > before + 1)
        raise ZeroDivisionError

    with client.lock("a"), client.lock("b"):
        assert client.lock(KEY, on_lost=on_lost).acquire()
        nodes.expire(KEY)
        wait_until(lambda: "ZeroDivisionError" in caplog.text)


def test_a_loss_cancels_no_task_without_a_block(nodes: FakeCluster) -> None:
    """The callback can be a coroutine function."""

    async def body(client: AsyncClient) -> None:
        losses: asyncio.Queue[LockLost] = asyncio.Queue()
        lock = client.lock(KEY, on_lost=losses.put)
        assert await lock.acquire()
        assert not await client.lock(KEY).acquire(blocking=False)
        nodes.expire(KEY)
        assert "was deleted" in str(await losses.get())
        with pytest.raises(LockLost):
            await lock.release()
        assert await lock.acquire()
        await lock.release()
        assert losses.empty()

    asynchronously(nodes, body)


def test_a_block_that_swallows_its_cancellation_ends_with_the_loss(nodes: FakeCluster) -> None:
    """Even though the key still exists at the release."""

    async def body(client: AsyncClient) -> None:
        with pytest.raises(LockLost, match="shorter TTL"):  # noqa: PT012
            async with client.lock(KEY):
                change(nodes, kv.PutExpiring(KEY, b"old", 5000))
                with suppress(asyncio.CancelledError):
                    await asyncio.sleep(20)

    asynchronously(nodes, body)


def test_a_kept_key_has_a_failure_once_its_time_is_over(client: Client) -> None:
    """No renewal reports it, because the client is closed."""
    with client.keep(KEY, "h1", ttl=0.1) as kept:
        client.close()
        wait_until(lambda: kept.failure is not None)


def test_a_kept_key_gets_its_ttl_back(nodes: FakeCluster, client: Client) -> None:
    """Otherwise it would stay forever if its process died."""
    with client.keep(KEY, "h1") as kept:
        change(nodes, kv.PutExpiring(KEY, b"old", 0))
        wait_until(lambda: nodes.ttl_ms(KEY) == 30_000 and kept.failure is None)
        assert has(nodes, KEY) == b"h1"


def test_a_kept_key_is_renewed_although_its_new_creation_was_not_answered(
    nodes: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftnode.client.locks.ephemeral.LOCK_RETRY_S", 0.01)
    attempt = KeyContender.attempt

    async def without_answer(contender: KeyContender, deadline: Deadline) -> None:
        monkeypatch.setattr(KeyContender, "attempt", attempt)
        change(nodes, kv.PutExpiring(KEY, b"h1", 30_000))
        raise OutcomeUnknown("no answer")

    with Client(nodes.endpoints) as client, client.keep(KEY, "h1") as kept:
        monkeypatch.setattr(KeyContender, "attempt", without_answer)
        nodes.expire(KEY)
        wait_until(lambda: has(nodes, KEY) and kept.failure is None)
    assert has(nodes, KEY) is None
