"""lock(), keep() and txn() of both clients, and writes that only the holder of a lock can make."""

import asyncio
import signal
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from raftnode.client import (
    Absent,
    AsyncClient,
    Client,
    ClientClosed,
    Conflict,
    Delete,
    Get,
    Increment,
    LockLost,
    LockTaken,
    Put,
    Refused,
    Unchanged,
    Value,
)
from raftnode.client.locks.background_renewer import BackgroundRenewer
from raftnode.client.locks.key_contender import KeyContender
from raftnode.client.locks.lease import now
from raftnode.client.watches import cache
from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.client.helpers import KEY, asynchronously, change, has
from tests.support.fake_node import SILENCE, FakeCluster, Reply
from tests.support.programs import in_threads, run_program
from tests.support.waiting import wait_until


@pytest.fixture
def nodes() -> Iterator[FakeCluster]:
    with FakeCluster(level=2) as found:
        yield found


@pytest.fixture
def skip(monkeypatch: pytest.MonkeyPatch) -> Callable[[float], None]:
    """Lets seconds pass for holders, as in a suspended machine. A short TTL instead would end on a busy machine."""
    skipped: list[float] = []
    monkeypatch.setattr("raftnode.client.locks.lease.BOOT_CLOCK", lambda: time.monotonic() + sum(skipped))
    monkeypatch.setattr("raftnode.client.locks.background_renewer.CLOCK_POLL_S", 0.01)
    monkeypatch.setattr("raftnode.client.locks.renewer.EXISTENCE_CHECK_S", 0.01)
    return skipped.append


def test_a_lock_has_one_holder_at_a_time(nodes: FakeCluster, client: Client) -> None:
    """The next holder has a higher token. The same lock can be used again."""
    lock = client.lock("cron/report", value="h1", wait=0)
    with lock:
        first = lock.token
        assert lock.key == KEY
        lock.check()
        with pytest.raises(LockTaken, match='"cron/report" is held by "h1"') as taken, client.lock(KEY, wait=0):
            pass
        assert taken.value.current is not None
        assert taken.value.current.create_revision == first
        with pytest.raises(RuntimeError, match="in use"):
            lock.__enter__()
    assert has(nodes, KEY) is None
    with pytest.raises(LockLost, match="use it in a `with` block"):
        lock.check()
    with lock:
        assert lock.token > first


def test_locks_are_renewed_while_their_blocks_run(client: Client, skip: Callable[[float], None]) -> None:
    with client.lock("a") as one, client.lock("b") as two:
        for _ in range(4):
            skip(10)
            wait_until(lambda: all(lock._holding().lease.renew_at > now() + 5 for lock in (one, two)))
        one.check()
        two.check()


def test_a_lost_lock_is_noticed(nodes: FakeCluster, client: Client) -> None:
    """By `check()`, by a write, and at the end of the block."""

    def work() -> None:
        with client.lock(KEY) as lock:
            client.put("report/last", "1", locked=lock)
            change(nodes, kv.Delete(KEY))
            change(nodes, kv.PutExpiring(KEY, b"h2", 30_000))
            with pytest.raises(LockLost):
                client.put("report/last", "2", locked=lock)
            wait_until(lambda: _is_lost(lock))

    with pytest.raises(LockLost, match="before the block ended"):
        work()
    assert has(nodes, b"report/last") == b"1"
    assert has(nodes, KEY) == b"h2"


def _is_lost(lock: Any) -> bool:
    try:
        lock.check()
    except LockLost:
        return True
    return False


def test_without_renewals_check_raises_in_time(nodes: FakeCluster, client: Client) -> None:
    """Even if the thread that renews is gone. An exception of the block is not replaced."""

    def work() -> None:
        with client.lock(KEY, ttl=0.3) as lock:
            lock._renewer.remove(lock._holding())
            wait_until(lambda: _is_lost(lock))
            raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        work()


def test_a_fork_does_not_hold_the_lock(nodes: FakeCluster) -> None:
    """Nor does it release the lock of its parent."""
    program = """
        import os, warnings
        from raftnode.client import Client, LockLost
        # The lock's renewer is a thread, and this fork is the subject of the test.
        warnings.filterwarnings("ignore", ".*multi-threaded", DeprecationWarning)
        client = Client(os.environ["ENDPOINTS"])
        with client.lock("cron/report") as lock:
            child = os.fork()
            if child:
                os.waitpid(child, 0)
                lock.check()
                print("held", client.get("cron/report") is not None)
            else:
                try:
                    lock.check()
                except LockLost as error:
                    print(error, flush=True)
        if not child:
            os._exit(0)
        client.close()
    """
    assert run_program(nodes, program) == ["this process is a fork of the process that holds the lock", "held True"]


def test_put_has_a_time_to_live_and_conditions(nodes: FakeCluster, client: Client) -> None:
    written = client.put("session/17", "alice", ttl=600)
    assert nodes.ttl_ms(b"session/17") == 600_000
    with client.lock(KEY) as lock:
        client.put("session/17", "bob", locked=lock, expected_revision=written.revision)
        with pytest.raises(Conflict) as conflict:
            client.put("session/17", "carol", locked=lock, ttl=5, expected_revision=written.revision)
    assert conflict.value.current is not None
    assert conflict.value.current.value == b"bob"


def test_a_transaction_is_true_if_its_conditions_held(client: Client) -> None:
    """As the result of cas() is."""
    assert [bool(client.txn(when=[Absent("a")], then=[Put("a", "1")])) for _ in range(2)] == [True, False]


def test_a_transaction_does_all_or_the_other(nodes: FakeCluster, client: Client) -> None:
    client.put("a", "1")
    done = client.txn(
        when=[Value("a", "1"), Absent("b")],
        then=[Put("b", "2", ttl=60), Increment("n", 5), Delete("a"), Get("a")],
        otherwise=[Get("b")],
    )
    assert done.held
    assert [type(result) for result in done.results] == [
        kv.PutResult,
        kv.IncrementResult,
        kv.DeleteResult,
        kv.GetResult,
    ]
    assert (has(nodes, b"a"), has(nodes, b"b"), has(nodes, b"n")) == (None, b"2", b"5")
    again = client.txn(when=[Unchanged("b", 0)], then=[Put("b", "3")], otherwise=[Get("b")])
    assert not again.held
    (found,) = again.results
    assert isinstance(found, kv.GetResult)
    assert found.item is not None
    assert found.item.value == b"2"
    with pytest.raises(Refused):
        client.txn(then=[Put("c", "3"), Increment("b", 1 << 62), Increment("a/b", 1), Put("c", "4")])
    with pytest.raises(TypeError, match="then must have items such as Put or Get, not str"):
        client.txn(then=["Put"])  # type: ignore[list-item]


def test_a_kept_key_exists_while_its_block_runs(nodes: FakeCluster, client: Client) -> None:
    """It replaces one from an earlier run, and comes back after it was lost."""
    change(nodes, kv.PutExpiring(b"api/h1", b"old", 30_000))
    with client.keep("api/h1", "127.0.0.1:80"):
        assert has(nodes, b"api/h1") == b"127.0.0.1:80"
        wait_until(lambda: nodes.count(wire.Watch))
        change(nodes, kv.Delete(b"api/h1"))
        wait_until(lambda: has(nodes, b"api/h1") == b"127.0.0.1:80")
    assert has(nodes, b"api/h1") is None


def test_a_kept_key_is_removed_if_its_block_ends_while_it_is_created_again(
    nodes: FakeCluster, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The node has created it, but the client does not know the new token yet."""
    released, confirm, release = threading.Event(), KeyContender._confirm, BackgroundRenewer.release

    async def late_confirm(*arguments):
        assert released.wait(30)
        return await confirm(*arguments)

    async def noted_release(*arguments):
        try:
            return await release(*arguments)
        finally:
            released.set()

    with client.keep("api/h1", "127.0.0.1:80"):
        wait_until(lambda: nodes.count(wire.Watch))
        monkeypatch.setattr(BackgroundRenewer, "release", noted_release)
        monkeypatch.setattr(
            KeyContender, "_confirm", lambda *given: (confirm if given[3] is None else late_confirm)(*given)
        )
        change(nodes, kv.Delete(b"api/h1"))
        wait_until(lambda: has(nodes, b"api/h1"))
    assert has(nodes, b"api/h1") is None


def test_a_lost_lock_cancels_the_block_of_a_task(nodes: FakeCluster) -> None:
    """Like asyncio.timeout(): only the block, and the error says why."""

    async def body(client: AsyncClient) -> None:
        async def work() -> None:
            async with client.lock(KEY) as lock:
                await client.put("report/last", "1", locked=lock)
                change(nodes, kv.Delete(KEY))
                await asyncio.sleep(20)

        with pytest.raises(LockLost, match="cancelled"):
            await work()
        await asyncio.sleep(0)
        async with client.lock(KEY) as lock:
            lock.check()
        assert has(nodes, KEY) is None

    asynchronously(nodes, body)


def test_a_task_has_time_to_clean_up_before_its_lock_ends(nodes: FakeCluster, skip: Callable[[float], None]) -> None:
    """The block is cancelled while the lock is still held, also if the event loop's clock has not counted the time."""

    async def body(client: AsyncClient) -> None:
        async def work() -> None:
            async with client.lock(KEY) as lock:
                nodes.interfere = lambda _node, request: SILENCE if isinstance(request, wire.KeepAlive) else None
                skip(23.5)
                try:
                    await asyncio.sleep(4.5)
                finally:
                    lock.check()

        with pytest.raises(LockLost, match="cancelled"):
            await work()

    asynchronously(nodes, body)


def test_cancelling_a_task_releases_its_lock(nodes: FakeCluster) -> None:
    async def body(client: AsyncClient) -> None:
        started = asyncio.Event()

        async def work() -> None:
            async with client.lock(KEY):
                started.set()
                await asyncio.sleep(20)

        task = asyncio.create_task(work())
        await started.wait()
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert has(nodes, KEY) is None

    asynchronously(nodes, body)


def test_a_task_can_keep_a_key(nodes: FakeCluster) -> None:
    async def body(client: AsyncClient) -> None:
        async with client.keep("api/h1", "127.0.0.1:80"):
            assert has(nodes, b"api/h1") == b"127.0.0.1:80"
            assert (await client.txn(when=[Absent("api/h1")])).held is False
        assert has(nodes, b"api/h1") is None

    asynchronously(nodes, body)


def test_threads_take_and_release_locks_while_they_are_renewed(
    nodes: FakeCluster, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One thread renews them all the time, and survives it."""
    monkeypatch.setattr("raftnode.client.locks.renewer.EXISTENCE_CHECK_S", 0.0)

    def work() -> None:
        for _ in range(10):
            with client.lock("slot", slots=3) as lock:
                lock.check()

    with client.lock("a"), client.lock("b"):
        assert in_threads(*[work] * 4) == [None] * 4
        before = nodes.count(wire.KeepAlive)
        wait_until(lambda: nodes.count(wire.KeepAlive) > before + 1)


def test_a_lock_that_one_thread_waits_for_is_in_use(nodes: FakeCluster, client: Client) -> None:
    """If two threads shared it, a holder that has lost the lock would check that of the next holder."""
    lock = client.lock(KEY, wait=10)

    def wait() -> None:
        with lock:
            pass

    waiter = threading.Thread(target=wait)
    with client.lock(KEY):
        waiter.start()
        wait_until(lambda: nodes.count(wire.AwaitLock) > 1)
        with pytest.raises(RuntimeError, match="in use"):
            lock.__enter__()
    waiter.join()


def test_an_interrupted_acquisition_leaves_no_key(nodes: FakeCluster, client: Client) -> None:
    """The write was applied, and Ctrl-C comes before its answer."""

    def interrupt(node: int, request: Any) -> Reply | None:
        if not isinstance(request, wire.Write) or nodes.log:
            return None
        nodes._answer(node, request)
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGUSR1)
        return SILENCE

    nodes.interfere = interrupt
    before = signal.signal(signal.SIGUSR1, signal.default_int_handler)
    try:
        lock = client.lock(KEY, wait=0)
        with pytest.raises(KeyboardInterrupt), lock:
            threading.Event().wait(30)
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert has(nodes, KEY) is None
    with lock:
        pass


def test_a_cancelled_acquisition_leaves_no_key(nodes: FakeCluster) -> None:
    async def body(client: AsyncClient) -> None:
        def cancel(node: int, request: Any) -> Reply | None:
            if not isinstance(request, wire.Write) or nodes.log:
                return None
            nodes._answer(node, request)
            task.get_loop().call_soon_threadsafe(task.cancel)
            return SILENCE

        nodes.interfere = cancel
        task = asyncio.create_task(client.lock(KEY).__aenter__())
        with pytest.raises(asyncio.CancelledError):
            await task
        assert has(nodes, KEY) is None

    asynchronously(nodes, body)


def test_the_key_of_a_lost_lock_is_released_too(nodes: FakeCluster, client: Client) -> None:
    """It can outlive an outage, and the next holder would wait for a whole TTL."""
    with pytest.raises(LockLost, match="was paused"), client.lock(KEY) as lock:
        lock._holding().lease.until = now()
    assert has(nodes, KEY) is None


def test_a_kept_key_that_outlives_an_outage_goes_on_without_a_gap(nodes: FakeCluster, client: Client) -> None:
    with client.keep("api/h1", "127.0.0.1:80", ttl=0.6) as kept:
        nodes.leader = 0
        wait_until(lambda: kept.failure is not None)
        nodes.leader = 1
        wait_until(lambda: kept.failure is None)
        assert len(client.history("api/h1").changes) == 1
    assert has(nodes, b"api/h1") is None


def test_a_kept_key_that_another_client_has_replaced_is_left_to_it(nodes: FakeCluster, client: Client) -> None:
    with client.keep("api/h1", "old") as old:
        with nodes.machine.lock:
            change(nodes, kv.Delete(b"api/h1"))
            change(nodes, kv.PutExpiring(b"api/h1", b"new", 30_000))
        wait_until(lambda: isinstance(old.failure, LockTaken))
    assert has(nodes, b"api/h1") == b"new"


def test_a_closed_client_takes_no_lock_and_renews_again_when_it_is_opened(nodes: FakeCluster, client: Client) -> None:
    with client.lock("a"):
        client.close()
    with pytest.raises(ClientClosed), client.lock("b"):
        pass
    with client, client.keep("b", "", ttl=0.6):
        wait_until(lambda: nodes.count(wire.KeepAlive))


def test_closing_the_client_cancels_the_block_in_time(nodes: FakeCluster) -> None:
    async def body(client: AsyncClient) -> None:
        async def work() -> None:
            async with client.lock(KEY, ttl=0.3):
                await client.close()
                await asyncio.sleep(20)

        with pytest.raises(LockLost, match="cancelled"):
            await work()

    asynchronously(nodes, body)


@pytest.mark.long
def test_the_locks_of_an_event_loop_share_their_renewals(nodes: FakeCluster) -> None:
    """One client serves two loops. The loss of a lock cancels only its own block, and no task is left at the end."""
    client = AsyncClient(nodes.endpoints)

    async def main(name: bytes) -> list[type]:
        async def hold(key: bytes) -> None:
            async with client.lock(key):
                await entered.wait()
                if key.endswith(b"0"):
                    await client.delete(key)
                    try:
                        await asyncio.sleep(20)
                    finally:
                        lost.set()
                await lost.wait()

        entered, lost = asyncio.Barrier(5), asyncio.Event()
        ends = await asyncio.gather(*(hold(b"%b%d" % (name, n)) for n in range(5)), return_exceptions=True)
        await asyncio.wait_for(asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()}), 10)
        return [type(end) for end in ends]

    ends = in_threads(lambda: asyncio.run(main(b"a")), lambda: asyncio.run(main(b"b")))
    assert ends == [[LockLost, *[type(None)] * 4]] * 2
    renewals = [request for request in nodes.nodes[1].requests if isinstance(request, wire.KeepAlive)]
    assert max(len(request.keys) for request in renewals) == 5


def test_a_mirror_does_not_show_half_a_transaction(
    nodes: FakeCluster, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Other threads look while the mirror has applied one of two changes. They have to wait."""
    seen: list[object] = []
    apply = cache._apply

    with client.mirror() as copy:
        looks = (lambda: len(copy) == 2, lambda: len(list(iter(copy))) == 2, lambda: "b" in copy, lambda: copy.get("b"))
        readers = [threading.Thread(target=lambda look=look: seen.append(bool(look()))) for look in looks]

        def apply_slowly(items: dict[bytes, bytes], change: kv.Change) -> None:
            apply(items, change)
            for reader in readers if change.key == b"a" else ():
                reader.start()
                reader.join(0.02)

        monkeypatch.setattr(cache, "_apply", apply_slowly)
        client.txn(then=[Put("a", "1"), Put("b", "2")])
        wait_until(lambda: len(seen) == len(looks))
    assert seen == [True] * len(looks)
