"""Programs that share one client as servers do, and note what each of their calls returned.

    python -m tests.support.sharing PROGRAM ENDPOINTS PREFIX WRITES SECONDS SEED DIRECTORY

It ends when so many writes are acknowledged and the directory has a file ENOUGH, or when the seconds are over.
Each worker writes keys that no other worker writes, reads them back, increments counters that all share, and tries to
get locks. In the end it leaves its notes in the directory, which tests/faults/test_shared_clients_processes.py compares
with the store.
"""

import asyncio
import faulthandler
import itertools
import json
import multiprocessing
import os
import random
import signal
import sys
import threading
import time
import zlib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, Literal, NamedTuple

from raftnode.client import AsyncClient, Client, ClientError, NotDone, OutcomeUnknown

TIMEOUT_S = 1.0
"""Short enough for calls that end with an unknown outcome while nodes are frozen."""

PROCESSES = 4
THREADS = 16
LENGTHS = (5, 20, 100)
"""How many writes each process or thread does with a client, before all begin again with a new one.

Much can go wrong only in the first calls, and some things only when nodes die under a client.
"""

TASKS = 300
TASKS_FEW = 10
RUNS = 3
COUNTERS = 4
WRONG_MAX = 20
"""After so many wrong answers a worker ends."""

ENOUGH = "enough"
LOCK_EVERY = 20
"""How many calls a worker makes from one lock to the next. It begins with one."""

SWITCH_S = 1e-5
"""After this time another thread may go on. With the default of 5 ms, threads rarely meet inside the client."""

Kind = Literal["put", "get", "incr", "cas"]


class Call(NamedTuple):
    """One call of a client's method."""

    kind: Kind
    arguments: tuple[Any, ...]


@dataclass
class Notes:
    """What a worker was told."""

    name: str
    acknowledged: int = 0
    """All writes of known success, increments and locks too."""
    reads: int = 0
    put: list[str] = field(default_factory=list)
    put_unknown: list[str] = field(default_factory=list)
    put_undone: list[str] = field(default_factory=list)
    sums: dict[str, list[int]] = field(default_factory=dict)
    """The results of the increments of each counter."""
    sums_unknown: dict[str, int] = field(default_factory=dict)
    locks_won: list[str] = field(default_factory=list)
    locks_lost: list[str] = field(default_factory=list)
    locks_unknown: list[str] = field(default_factory=list)
    wrong: list[str] = field(default_factory=list)
    """Answers that belong to another request, and errors that a client must not raise."""


class Worker:
    """Chooses calls until `writes` are acknowledged, and notes their results. A key's value is its name."""

    def __init__(self, job: Job, name: str, writes: int) -> None:
        self.notes = Notes(name)
        self._prefix, self._writes, self._give_up = job.prefix, writes, job.give_up
        # A text as the seed would import a module. A child that is forked during that import waits for it forever.
        self._rng = random.Random(zlib.crc32(f"{job.seed} {name}".encode()))
        self._number = 0

    def calls(self) -> Iterator[Call]:
        """Give the next call; the caller reports its end before it asks for another one."""
        while self.notes.acknowledged < self._writes:
            if time.monotonic() > self._give_up:
                self.notes.wrong.append(f"too slow: only {self.notes.acknowledged} of {self._writes} writes")
                return
            if len(self.notes.wrong) > WRONG_MAX:
                return
            self._number += 1
            key = f"{self._prefix}/{self.notes.name}/{self._number}"
            if self._number % LOCK_EVERY == 1:
                yield Call("cas", (f"{self._prefix}/lock/{self._number // LOCK_EVERY}", None, self.notes.name))
            elif self._rng.random() < 0.3:
                yield Call("incr", (f"{self._prefix}/counter/{self._rng.randrange(COUNTERS)}",))
            else:
                yield Call("put", (key, key))
                if self.notes.put and self._rng.random() < 0.5:
                    yield Call("get", (self._rng.choice(self.notes.put),))
        if self.notes.put:
            yield Call("get", (self.notes.put[-1],))

    def succeeded(self, call: Call, result: Any) -> None:
        """Note a result."""
        notes, key = self.notes, call.arguments[0]
        if call.kind == "get":
            notes.reads += 1
            if result is None or (result.key, result.value) != (key.encode(), key.encode()):
                notes.wrong.append(f"get({key!r}) returned {result}")
            return
        notes.acknowledged += 1
        match call.kind:
            case "put":
                notes.put.append(key)
            case "incr":
                notes.sums.setdefault(key, []).append(result)
            case "cas":
                (notes.locks_won if result else notes.locks_lost).append(key)

    def failed(self, call: Call, error: Exception) -> None:
        """Note an error."""
        notes, key = self.notes, call.arguments[0]
        if not isinstance(error, (NotDone, OutcomeUnknown)) or (
            call.kind == "get" and isinstance(error, OutcomeUnknown)
        ):
            notes.wrong.append(f"{call.kind}({key!r}) raised {type(error).__name__}: {error}")
        is_unknown = not isinstance(error, NotDone)
        match call.kind:
            case "put":
                (notes.put_unknown if is_unknown else notes.put_undone).append(key)
            case "incr" if is_unknown:
                notes.sums_unknown[key] = notes.sums_unknown.get(key, 0) + 1
            case "cas" if is_unknown:
                notes.locks_unknown.append(key)


@dataclass(frozen=True)
class Job:
    """What is done with one client. `length`: the writes of each process or thread."""

    endpoints: str
    prefix: str
    length: int
    give_up: float
    """When to end without them, on the monotonic clock."""
    seed: int
    directory: Path

    def work(self, client: Client, name: str) -> None:
        """Do a worker's part, and leave its notes."""
        worker = Worker(self, name, self.length)
        for call in worker.calls():
            try:
                result = getattr(client, call.kind)(*call.arguments)
            except Exception as error:
                worker.failed(call, error)
            else:
                worker.succeeded(call, result)
        self._leave(worker.notes)

    async def work_tasks(self, client: AsyncClient, name: str, tasks: int) -> None:
        """Do the same in an event loop, with the writes divided among tasks."""
        await asyncio.gather(*(self._work_task(client, f"{name}.{n}", 3 + self.length // tasks) for n in range(tasks)))

    async def _work_task(self, client: AsyncClient, name: str, writes: int) -> None:
        worker = Worker(self, name, writes)
        for call in worker.calls():
            try:
                result = await getattr(client, call.kind)(*call.arguments)
            except Exception as error:
                worker.failed(call, error)
            else:
                worker.succeeded(call, result)
        self._leave(worker.notes)

    def _leave(self, notes: Notes) -> None:
        (self.directory / f"{notes.name}.json").write_text(json.dumps(asdict(notes)))


def warm_up(client: Client) -> None:
    """Use a client until it has a connection and a session."""
    give_up = time.monotonic() + 30
    while True:
        try:
            client.put("warm", "yes")
            client.get("warm")
            return
        except ClientError:
            if time.monotonic() > give_up:
                raise


async def warm_up_async(client: AsyncClient) -> None:
    """Do the same in an event loop."""
    give_up = time.monotonic() + 30
    while True:
        try:
            await client.put("warm", "yes")
            await client.get("warm")
            return
        except ClientError:
            if time.monotonic() > give_up:
                raise


def forked(work: Callable[[int], None]) -> list[Callable[[], None]]:
    """Start PROCESSES children, some with os.fork() and some with multiprocessing; return how to wait for each.

    A child made by os.fork() ends without any cleanup, as those of preforking servers do.
    """
    waits: list[Callable[[], None]] = []
    for number in range(PROCESSES):
        if number % 2:
            process = multiprocessing.get_context("fork").Process(target=work, args=(number,))
            process.start()
            waits.append(process.join)
            continue
        pid = os.fork()
        if pid == 0:
            status = 1
            try:
                work(number)
                status = 0
            finally:
                os._exit(status)
        waits.append(lambda pid=pid: void(os.waitpid(pid, 0)))
    return waits


def void(_: object) -> None:
    """Drop a result."""


# The programs.


def prefork(job: Job) -> None:
    """A client is used, then children use it, and their parent goes on with it. Children that are done close it."""
    client = Client(job.endpoints, timeout=TIMEOUT_S)
    warm_up(client)

    def work(number: int) -> None:
        job.work(client, f"child{number}")
        client.close()

    waits = forked(work)
    job.work(client, "parent")
    for wait in waits:
        wait()
    client.close()


def busy_fork(job: Job) -> None:
    """Children are forked while threads of their parent make their first calls."""
    client = Client(job.endpoints, timeout=TIMEOUT_S)
    threads = [threading.Thread(target=job.work, args=(client, f"thread{n}")) for n in range(PROCESSES)]
    for thread in threads:
        thread.start()
    for wait in forked(lambda number: job.work(client, f"child{number}")):
        wait()
    for thread in threads:
        thread.join()
    client.close()


def pool(job: Job) -> None:
    """Threads share a client that none of them has used before."""
    client = Client(job.endpoints, timeout=TIMEOUT_S)
    with ThreadPoolExecutor(THREADS) as executor:
        for done in [executor.submit(job.work, client, f"thread{number}") for number in range(THREADS)]:
            done.result()
    client.close()


def loops(job: Job) -> None:
    """Event loops use a client one after the other."""
    client = AsyncClient(job.endpoints, timeout=TIMEOUT_S)
    for run in range(RUNS):
        asyncio.run(job.work_tasks(client, f"run{run}", TASKS))


def loops_at_once(job: Job) -> None:
    """Event loops of several threads use a client at the same time."""
    client = AsyncClient(job.endpoints, timeout=TIMEOUT_S)
    asyncio.run(warm_up_async(client))
    with ThreadPoolExecutor(PROCESSES) as executor:
        for done in [
            executor.submit(asyncio.run, job.work_tasks(client, f"loop{number}", TASKS_FEW))
            for number in range(PROCESSES)
        ]:
            done.result()


def loops_after_fork(job: Job) -> None:
    """An AsyncClient is used, then each child uses it in its own event loop, and the parent in a new one."""
    client = AsyncClient(job.endpoints, timeout=TIMEOUT_S)
    asyncio.run(warm_up_async(client))
    waits = forked(lambda number: asyncio.run(job.work_tasks(client, f"child{number}", TASKS_FEW)))
    asyncio.run(job.work_tasks(client, "parent", TASKS_FEW))
    for wait in waits:
        wait()


PROGRAMS = {program.__name__: program for program in (prefork, busy_fork, pool, loops, loops_at_once, loops_after_fork)}


def main() -> None:
    """Run a program again and again, each time with a new client."""
    program, endpoints, prefix, writes, seconds, seed, directory = sys.argv[1:]
    faulthandler.register(signal.SIGUSR1, all_threads=True)
    if program in (busy_fork.__name__, pool.__name__):
        sys.setswitchinterval(SWITCH_S)
    give_up = time.monotonic() + float(seconds)
    acknowledged = 0
    for generation in itertools.count():
        place = Path(directory) / str(generation)
        place.mkdir()
        length = LENGTHS[generation % len(LENGTHS)]
        PROGRAMS[program](Job(endpoints, f"{prefix}/{generation}", length, give_up, int(seed), place))
        acknowledged += sum(json.loads(path.read_text())["acknowledged"] for path in place.iterdir())
        if time.monotonic() > give_up or (acknowledged >= int(writes) and (place.parent / ENOUGH).exists()):
            return


if __name__ == "__main__":
    main()
