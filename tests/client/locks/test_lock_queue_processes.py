"""Many waiters for one lock, on real nodes."""

import asyncio
from pathlib import Path

from raftnode.client import AsyncClient
from raftnode.testing.cluster import running_cluster

WAITERS = 100


def test_a_hundred_waiters_get_the_lock_in_order_and_write_little(tmp_path: Path) -> None:
    """Each has its own client. It opens a session, acquires and releases, which makes three log entries."""
    order = []

    async def wait(number: int, queued: asyncio.Event) -> None:
        async with AsyncClient(cluster.endpoints, timeout=30) as client:
            lock = client.lock("job")
            contender = lock._options.contender()
            contender.on_taken = queued.set
            lock._options.contender = lambda: contender
            async with lock:
                order.append(number)

    async def main() -> int:
        async with AsyncClient(cluster.endpoints, timeout=30) as client:
            async with asyncio.TaskGroup() as tasks, client.lock("job") as lock:
                first = lock.token
                for number in range(WAITERS):
                    queued = asyncio.Event()
                    tasks.create_task(wait(number, queued))
                    await queued.wait()
            return (await client.put("end", "")).revision - first

    with running_cluster(tmp_path) as cluster:
        entries = asyncio.run(main())
    assert order == list(range(WAITERS))
    assert entries <= 4 * WAITERS
