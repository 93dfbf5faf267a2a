"""One scheduler among several processes. At each interval it adds a job to the queue of jobs.py.

    export RAFTCTL_ENDPOINTS=10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001
    export RAFTCTL_CREDENTIALS=pki/scheduler   # with TLS
    python scheduler.py 60 "./report.sh"      on any number of hosts: every 60 seconds

One process holds a lock and schedules; the others wait. Another one takes over at once after Ctrl-C, and about 10
seconds after a crash. No interval gets two jobs. An interval gets no job if no process can schedule during it.
"""

import asyncio
import json
import sys
import time

from raftnode.client import AsyncClient, AsyncLock, LockLost, NotDone, OutcomeUnknown, Put


async def schedule(client: AsyncClient, lock: AsyncLock, seconds: float, command: str) -> None:
    while True:
        due = time.time() // seconds * seconds
        last = await client.get("scheduler/last")
        if last is None or float(last.value) < due:
            await client.txn(
                # This process may stand still just here, and go on when another one has the lock.
                locked=lock,
                then=[Put(f"jobs/{due}", json.dumps([None, command])), Put("scheduler/last", str(due))],
            )
        await asyncio.sleep(due + seconds - time.time())


async def main(seconds: float, command: str) -> None:
    async with AsyncClient.from_environment() as client:
        while True:
            try:
                # If the lock is lost, the block is cancelled before another process can get the lock.
                async with client.lock("scheduler/lock", ttl=10) as lock:
                    print(f"scheduling with token {lock.token}", flush=True)
                    await schedule(client, lock, seconds, command)
            except (LockLost, NotDone, OutcomeUnknown) as error:
                print(f"standing by: {error}", flush=True)
                await asyncio.sleep(1)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    asyncio.run(main(float(sys.argv[1]), sys.argv[2]))
