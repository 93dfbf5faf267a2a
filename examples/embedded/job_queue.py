"""A replicated job queue, to which each node adds jobs while it works. It takes the arguments of counter.py.

A job belongs to one worker for a time. If that worker dies, another takes the job, so a job may run twice.
"""

import asyncio
import sys
import time
from dataclasses import dataclass

from raftnode.embedded import Machine, Node, NotDone, OutcomeUnknown, command

LEASE_SECONDS = 10.0


@dataclass
class Job:
    id: int
    task: str
    worker: str | None = None
    until: float = 0.0


class NotYours(Exception):
    """Another worker has taken the job."""


class Jobs(Machine):
    jobs: dict[int, Job] = {}
    last_id: int = 0

    @command
    def submit(self, task: str) -> int:
        self.last_id += 1
        self.jobs[self.last_id] = Job(self.last_id, task)
        return self.last_id

    @command
    def take(self, worker: str, now: float) -> Job | None:
        """Return the oldest free job. The time is an argument, because each node's clock shows another."""
        for job in self.jobs.values():
            if job.until <= now:
                job.worker, job.until = worker, now + LEASE_SECONDS
                return job
        return None

    @command
    def finish(self, job_id: int, worker: str) -> None:
        if job_id not in self.jobs or self.jobs[job_id].worker != worker:
            raise NotYours(job_id)
        del self.jobs[job_id]


async def main(directory: str, name: str, *members: str) -> None:
    async with Node(directory, Jobs(), name=name, members=dict(each.split("=") for each in members)) as node:
        while True:
            try:
                await node.apply(Jobs.submit, f"greet {name}")
                while job := await node.apply(Jobs.take, name, time.time()):
                    await asyncio.sleep(0.1)  # The work.
                    await node.apply(Jobs.finish, job.id, name)
                    print(f"finished job {job.id}: {job.task}", flush=True)
            except (NotYours, NotDone, OutcomeUnknown) as error:
                print(repr(error), flush=True)
            await asyncio.sleep(1)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
