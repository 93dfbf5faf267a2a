"""A background job that runs on the leader only. It takes the arguments of counter.py.

This does not guarantee that exactly one node runs the job:

- A leader that is paused or cut off learns late that it was replaced. Until then, two nodes run the job.
- During an election, and without a majority, no node runs it.
- The job can be cancelled at any `await`, and its process can die at any point.

So a command decides which node makes each report. No report is made twice, but one is skipped if its node stops right
after that command. For work that must not be skipped, see job_queue.py.
"""

import asyncio
import sys
import time

from raftnode.embedded import Machine, Node, NotDone, OutcomeUnknown, command


class Reports(Machine):
    last_second: int = 0

    @command
    def claim(self, second: int) -> bool:
        """Return whether the caller is the first to claim the report for this second."""
        if second <= self.last_second:
            return False
        self.last_second = second
        return True


async def report_each_second(node: Node[Reports]) -> None:
    print("leading in term", node.status().term, flush=True)
    while True:
        second = int(time.time())
        try:
            if await node.with_timeout(2).apply(Reports.claim, second):
                print("report", second, flush=True)
        except (NotDone, OutcomeUnknown) as error:
            print(repr(error), flush=True)
        await asyncio.sleep(1 - time.time() % 1)


async def main(directory: str, name: str, *members: str) -> None:
    async with Node(directory, Reports(), name=name, members=dict(each.split("=") for each in members)) as node:
        while True:
            seen = node.leader_change_count  # Read it before `leader`, so that no change is missed.
            # The group waits for the cancelled job, and ends the program if the job has a bug.
            async with asyncio.TaskGroup() as group:
                job = group.create_task(report_each_second(node)) if node.leader == name else None
                await node.wait_for_leader_change(seen)
                if job is not None:
                    job.cancel()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
