"""Locks, kept keys and transactions of both clients on real nodes that are killed, frozen and cut off."""

import asyncio
import contextlib
import itertools
import random
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftnode.client import (
    AsyncClient,
    Change,
    HeldLock,
    Increment,
    LockLost,
    NotDone,
    OutcomeUnknown,
    Refused,
)
from raftnode.testing.cluster import RaftCluster, running_cluster
from tests.support.processes import READY_SECONDS
from tests.support.scale import FAULT_ROUNDS
from tests.support.waiting import wait_until

TTL = 3.0
"""The shortest that these nodes accept."""

ACCOUNTS = ("bank/a", "bank/b", "bank/c")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RaftCluster]:
    with running_cluster(tmp_path_factory.mktemp("cluster")) as found:
        yield found


class Service:
    """Threads and tasks that contend for one lock and move money, until `is_over` is set."""

    def __init__(self, cluster: RaftCluster) -> None:
        self.client = cluster.client()
        self.endpoints = cluster.endpoints
        self.is_over = threading.Event()
        self.moments: list[tuple[float, int]] = []
        """When a holder with this token believed that it had the lock."""

    def note(self, lock: HeldLock) -> None:
        moment = time.monotonic()
        lock.check()
        self.moments.append((moment, lock.token))

    def hold(self) -> None:
        while not self.is_over.wait(0.02):
            with (
                contextlib.suppress(LockLost, NotDone, OutcomeUnknown),
                self.client.lock("lock", ttl=TTL) as lock,
            ):
                for _ in range(random.randrange(1, 20)):
                    self.note(lock)
                    time.sleep(0.01)
                self.client.put("fenced", str(lock.token), locked=lock)

    async def hold_in_a_task(self) -> None:
        async with AsyncClient(self.endpoints) as client:
            while not self.is_over.is_set():
                with contextlib.suppress(LockLost, NotDone, OutcomeUnknown):
                    async with client.lock("lock", ttl=TTL) as lock:
                        for _ in range(random.randrange(1, 20)):
                            self.note(lock)
                            await asyncio.sleep(0.01)
                        await client.put("fenced", str(lock.token), locked=lock)
                await asyncio.sleep(0.02)

    def transfer(self) -> None:
        with self.client.mirror("bank/") as bank:
            while not self.is_over.wait(0.01):
                (source, target), amount = random.sample(ACCOUNTS, 2), random.randrange(1, 100)
                with contextlib.suppress(NotDone, OutcomeUnknown):
                    self.client.txn(then=[Increment(source, -amount), Increment(target, amount)])
                assert sum(map(int, bank.values())) == 0

    def audit(self) -> None:
        """Follow all changes: the sum is 0 after each revision, and no earlier holder writes after a later one."""
        balances: dict[bytes, int] = {}
        token = 0
        with self.client.watch(after=0) as changes:
            while not self.is_over.is_set():
                change = changes.next(0.5)
                if not isinstance(change, Change) or change.value is None:
                    continue
                if change.key == b"fenced":
                    assert int(change.value) > token
                    token = int(change.value)
                elif change.key.startswith(b"bank/"):
                    balances[change.key] = int(change.value)
                    assert changes.revision == change.revision - 1 or sum(balances.values()) == 0

    def wait_for_holders(self) -> None:
        """Wait until the lock has had two more holders."""
        before = len(self.moments)
        wait_until(lambda: len({token for _, token in self.moments[before:]}) > 2)


def test_holders_never_overlap_while_nodes_fail(cluster: RaftCluster) -> None:
    """Transfers keep their sum, and a kept key is there again after an outage that is longer than its TTL."""
    service = Service(cluster)
    works = (service.hold, service.hold, lambda: asyncio.run(service.hold_in_a_task()), service.transfer, service.audit)
    with ThreadPoolExecutor(len(works)) as pool, service.client.keep("api/h1", "here", ttl=TTL) as kept:
        running = [pool.submit(work) for work in works]
        try:
            for _ in range(FAULT_ROUNDS):
                service.wait_for_holders()
                killed = cluster.kill_leader()
                service.wait_for_holders()
                cluster.start(killed)
                for fault in (cluster.freeze, cluster.cut):
                    with fault():
                        service.wait_for_holders()
                with cluster.cut("n1"), cluster.freeze("n2"):
                    wait_until(lambda: kept.failure is not None)
                wait_until(lambda: kept.failure is None and service.client.get("api/h1"))
            service.wait_for_holders()
        finally:
            cluster.heal()
            service.is_over.set()
            for work in running:
                work.result()
    tokens = [token for _, token in sorted(service.moments)]
    assert all(earlier <= later for earlier, later in itertools.pairwise(tokens))
    assert service.client.get("api/h1") is None


def test_a_block_has_ended_before_the_next_holder_begins(cluster: RaftCluster) -> None:
    """The first holder can no longer renew its lock."""
    story: list[str] = []

    async def main() -> None:
        async def follow() -> None:
            async with AsyncClient(cluster.endpoints, timeout=READY_SECONDS) as other, other.lock("turn", ttl=TTL):
                story.append("the next holder begins")

        async def lead() -> None:
            async with client.lock("turn", ttl=TTL):
                tasks.create_task(follow())
                try:
                    await client.close()
                    await asyncio.sleep(READY_SECONDS)
                finally:
                    story.append("the block ends")

        async with AsyncClient(cluster.endpoints, timeout=READY_SECONDS) as client, asyncio.TaskGroup() as tasks:
            with pytest.raises(LockLost, match="cancelled"):
                await lead()

    asyncio.run(main())
    assert story == ["the block ends", "the next holder begins"]


def test_a_ttl_that_is_too_short_is_refused_at_once(cluster: RaftCluster) -> None:
    """Even if the caller would wait for ever."""
    client = cluster.client()
    for block in (client.lock("short", ttl=1), client.keep("short", "", ttl=1)):
        with pytest.raises(Refused, match="3 s"), block:
            pass
