"""One node of embedded.py, with either library. It answers each line of JSON on standard input with one line."""

import asyncio
import contextlib
import itertools
import json
import os
import sys
import time
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

from raftnode.client import NotDone, OutcomeUnknown
from raftnode.embedded import Machine, Node, command

TUNED: Final = {"autoTickPeriod": 0.001, "appendEntriesPeriod": 0.002}
KINDS: Final[dict[str, dict[str, Any]]] = {
    "raftnode": {},
    "PySyncObj": {},
    "PySyncObj, tuned": TUNED,
    "PySyncObj, tuned, callbacks": TUNED,
    "PySyncObj, no batches": {"autoTickPeriod": 0.001, "appendEntriesUseBatch": False},
}
"""The columns, with the settings that differ from the defaults.

The callers are tasks of an asyncio program. Only "callbacks" has none: each call begins in PySyncObj's own thread.
"""

DRAIN_SECONDS: Final = 5.0
RECORDERS: Final = 10
PROBE_SECONDS: Final = 0.01


@dataclass
class Order:
    customer: str
    quantity: int
    price: float
    tags: list[str]


ARGUMENTS: Final = {"str": "", "dataclass": Order("customer-17", 3, 9.5, ["gift", "express"])}


class Marks(Machine):
    count: int = 0
    marks: list[str] = []

    @command
    def add(self, mark: str) -> int:
        self.count += 1
        if mark:
            self.marks.append(mark)
        return self.count

    @command
    def order(self, order: Order) -> int:
        self.count += order.quantity
        return self.count


class Tasks:
    """Callers that are tasks of the program's loop. `call` makes one call, and raises NotDone or OutcomeUnknown."""

    def __init__(self, call: Callable[[str], Awaitable[object]]) -> None:
        self._call = call
        self._tasks: set[asyncio.Task[None]] = set()

    def repeat(self, marks: Callable[[], str | None], done: Callable[[str], None]) -> None:
        """Make one call after the other until `marks` gives None. `done` gets the mark of each acknowledged call."""

        async def calls() -> None:
            while (mark := marks()) is not None:
                try:
                    await self._call(mark)
                except NotDone, OutcomeUnknown:
                    continue
                done(mark)

        self._tasks.add(task := asyncio.create_task(calls()))
        task.add_done_callback(self._tasks.discard)


class Ours:
    def __init__(self, node: Node[Marks], name: str) -> None:
        self._node, self._name = node, name
        self.repeat = Tasks(partial(node.apply, Marks.add)).repeat
        self.repeat_orders = Tasks(partial(node.apply, Marks.order)).repeat

    def leads(self) -> bool:
        return self._node.leader == self._name

    def marks(self) -> list[str]:
        return self._node.machine.marks


def theirs(kind: str, path: Path, own: str, others: list[str]) -> Any:
    """Return the same interface for PySyncObj, with its journal."""
    from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, replicated

    loop = asyncio.get_running_loop()
    answers: deque[tuple[asyncio.Future[object], object, int]] = deque()

    def deliver() -> None:
        while answers:
            future, result, error = answers.popleft()
            if future.cancelled():
                continue
            if error == FAIL_REASON.SUCCESS:
                future.set_result(result)
            else:
                future.set_exception(OutcomeUnknown(f"PySyncObj's error {error}"))

    def on_answer(future: asyncio.Future[object], result: object, error: int) -> None:
        answers.append((future, result, error))
        # As in raftnode, the loop is woken once for many answers.
        if len(answers) == 1:
            loop.call_soon_threadsafe(deliver)

    def call(method: Any, mark: object) -> asyncio.Future[object]:
        future = loop.create_future()
        method(mark, callback=partial(on_answer, future))
        return future

    def repeat_by_callbacks(method: Any, marks: Callable[[], str | None], done: Callable[[str], None]) -> None:
        def answered(result: object, error: int) -> None:
            if error == FAIL_REASON.SUCCESS:
                done(mark)
            repeat_by_callbacks(method, marks, done)

        if (mark := marks()) is not None:
            method(mark, callback=answered)

    def repeater(method: Any) -> Any:
        return (
            partial(repeat_by_callbacks, method) if kind.endswith("callbacks") else Tasks(partial(call, method)).repeat
        )

    class Theirs(SyncObj):
        def __init__(self) -> None:
            files = {"journalFile": f"{path}.journal", "fullDumpFile": f"{path}.dump"}
            super().__init__(own, others, SyncObjConf(**files, **KINDS[kind]))
            self.count, self.kept = 0, []

        @replicated
        def add(self, mark: str) -> int:
            self.count += 1
            if mark:
                self.kept.append(mark)
            return self.count

        @replicated
        def order(self, order: Order) -> int:
            self.count += order.quantity
            return self.count

    node = Theirs()
    return SimpleNamespace(
        repeat=repeater(node.add), repeat_orders=repeater(node.order), leads=node._isLeader, marks=lambda: node.kept
    )


class Work:
    """What the benchmark asks of a node."""

    def __init__(self, node: Any, acknowledged: Path) -> None:
        self._node, self._acknowledged = node, acknowledged

    async def next_call(self, since: float) -> float:
        """Return the seconds until a call is done. One begins every 10 ms, so a call that hangs delays nothing."""
        times: list[float] = []
        while not times:
            self._node.repeat(iter(["", None]).__next__, lambda _: times.append(time.monotonic()))
            await asyncio.sleep(PROBE_SECONDS)
        return times[0] - since

    async def leads(self) -> bool:
        await self.next_call(0)
        return self._node.leads()

    async def rate(self, argument: str, in_flight: int, seconds: float) -> tuple[int, float, float]:
        """Return the number of calls, their seconds, and the longest time by which a timer of the loop was late.

        Calls begin for `seconds`. Those that end later count too, because their CPU time does.
        """
        times: list[float] = []
        ended: list[None] = []
        end = (began := time.monotonic()) + seconds
        repeat, value = self._node.repeat if argument == "str" else self._node.repeat_orders, ARGUMENTS[argument]
        for _ in range(in_flight):
            repeat(
                lambda: value if time.monotonic() < end else ended.append(None),
                lambda _: times.append(time.monotonic()),
            )
        pause = 0.0
        while len(ended) < in_flight and (before := time.monotonic()) < end + DRAIN_SECONDS:
            await asyncio.sleep(PROBE_SECONDS)
            pause = max(pause, time.monotonic() - before - PROBE_SECONDS)
        return len(times), max(times, default=end) - began, pause

    async def cpu(self) -> float:
        return time.process_time()

    async def record(self) -> None:
        """Make calls with unique marks until this process is killed, and write down those that are acknowledged."""
        file = os.open(self._acknowledged, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
        numbers, size = itertools.count(), os.fstat(file).st_size
        for _ in range(RECORDERS):
            self._node.repeat(lambda: f"{size}-{next(numbers)}", lambda mark: os.write(file, f"{mark}\n".encode()))
        while os.fstat(file).st_size < size + 500:
            await asyncio.sleep(PROBE_SECONDS)

    async def lost(self) -> int:
        await self.next_call(0)
        return len(set(self._acknowledged.read_text().split()) - set(self._node.marks()))


async def main(kind: str, directory: str, number: str, *addresses: str) -> None:
    members = {f"n{place}": address for place, address in enumerate(addresses)}
    name = f"n{number}"
    async with contextlib.AsyncExitStack() as stack:
        if kind == "raftnode":
            node = Ours(
                await stack.enter_async_context(Node(Path(directory, name), Marks(), name=name, members=members)), name
            )
        else:
            node = theirs(kind, Path(directory, name), members.pop(name), list(members.values()))
        work = Work(node, Path(directory, "acknowledged"))
        while line := await asyncio.to_thread(sys.stdin.readline):
            verb, *arguments = json.loads(line)
            print(json.dumps(await getattr(work, verb)(*arguments)), flush=True)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
