"""A job queue with any number of workers. A job is a shell command.

    export RAFTCTL_ENDPOINTS=10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001
    export RAFTCTL_CREDENTIALS=pki/jobs   # with TLS
    python jobs.py add "convert cat.png cat.jpg"
    python jobs.py work w1         each worker needs its own name, and a supervisor that restarts it
    python jobs.py release w1      if w1 died and will not be restarted

Every job is done at least once, in no particular order. Only one worker gets it, and does it once, unless the worker
dies or finds no leader for ten minutes before it has removed the job. The job then keeps the worker's name until the
worker is restarted or released, and is done again from the start, so write jobs that can be repeated. The command of a
killed worker may still be running then. A job that fails is not lost either: `release failed` tries it again.
"""

import json
import subprocess
import sys
from uuid import uuid4

from raftnode.client import Client, Gap


def add(client: Client, command: str) -> None:
    """Add a job. If this raises OutcomeUnknown, the job may be in the queue: adding it again may do it twice."""
    client.put(f"jobs/{uuid4()}", json.dumps([None, command]))


def claim(client: Client, worker: str) -> tuple[bytes, str]:
    """Put the worker's name on a free job, and return its key and command. Wait while there is none."""
    while True:
        # First the jobs after a random place, then all: workers seldom try to claim the same one.
        for start in (f"jobs/{uuid4()}", ""):
            jobs = client.list("jobs/", start=start)
            for job in jobs:
                owner, command = json.loads(job.value)
                if owner is None and client.cas(job.key, job.value, json.dumps([worker, command])):
                    return job.key, command
        # Any job that was added or released since that list was read is among these changes.
        for change in client.watch("jobs/", after=jobs.revision):
            if isinstance(change, Gap) or (change.value and json.loads(change.value)[0] is None):
                break


def work(client: Client, worker: str) -> None:
    release(client, worker)  # An earlier process of this name may have died.
    while True:
        key, command = claim(client, worker)
        if subprocess.run(command, shell=True).returncode == 0:
            client.delete(key)
        else:
            client.cas(key, json.dumps([worker, command]), json.dumps(["failed", command]))


def release(client: Client, worker: str) -> None:
    """Make the jobs that a worker has claimed available again."""
    for job in client.list("jobs/"):
        owner, command = json.loads(job.value)
        if owner == worker:
            client.cas(job.key, job.value, json.dumps([None, command]))


if __name__ == "__main__":
    # Until its timeout, the client looks for a new leader, and it applies each write once. After that, NotDone or
    # OutcomeUnknown ends the process. When a worker starts again, it releases the job that it had, if any.
    with Client.from_environment(timeout=600) as client:
        match sys.argv[1:]:
            case ["add", command]:
                add(client, command)
            case ["work", worker]:
                work(client, worker)
            case ["release", worker]:
                release(client, worker)
            case _:
                sys.exit(__doc__)
