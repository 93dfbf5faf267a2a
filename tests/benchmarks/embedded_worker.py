"""One node of embedded.py, with either library. It answers each line of JSON on standard input with one line."""

import asyncio
import contextlib
import itertools
import json
import os
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from raftnode.client import NotDone, OutcomeUnknown
from raftnode.embedded import Machine, Node, command

KINDS: Final[dict[str, dict[str, object]]] = {
    "raftnode": {},
    "PySyncObj": {},
    "PySyncObj, tuned": {"autoTickPeriod": 0.001, "appendEntriesPeriod": 0.002},
    "PySyncObj, tuned, no batches": {"autoTickPeriod": 0.001, "appendEntriesUseBatch": False},
}
"""The columns, with the settings that differ from the defaults."""

RECORDERS: Final = 10
PROBE_SECONDS: Final = 0.01


class Marks(Machine):
    count: int = 0
    marks: list[str] = []

    @command
    def add(self, mark: str) -> int:
        self.count += 1
        if mark:
            self.marks.append(mark)
        return self.count


class Ours:
    def __init__(self, node: Node[Marks], name: str) -> None:
        self._node, self._name = node, name
        self._tasks: set[asyncio.Task[None]] = set()

    def repeat(self, marks: Callable[[], str | None], done: Callable[[str], None]) -> None:
        """Make one call after the other until `marks` gives None. `done` gets the mark of each acknowledged call."""

        async def calls() -> None:
            while (mark := marks()) is not None:
                with contextlib.suppress(NotDone, OutcomeUnknown):
                    await self._node.apply(Marks.add, mark)
                    done(mark)

        self._tasks.add(task := asyncio.create_task(calls()))
        task.add_done_callback(self._tasks.discard)

    def leads(self) -> bool:
        return self._node.leader == self._name

    def marks(self) -> list[str]:
        return self._node.machine.marks


def theirs(kind: str, path: Path, own: str, others: list[str]) -> Any:
    """Return the same interface for PySyncObj. It has its journal, and is called in its fastest way, by callbacks."""
    from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, replicated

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

        def repeat(self, marks: Callable[[], str | None], done: Callable[[str], None]) -> None:
            def answered(result: object, error: int) -> None:
                if error == FAIL_REASON.SUCCESS:
                    done(mark)
                self.repeat(marks, done)

            if (mark := marks()) is not None:
                self.add(mark, callback=answered)

        def leads(self) -> bool:
            return self._isLeader()

        def marks(self) -> list[str]:
            return self.kept

    return Theirs()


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

    async def rate(self, in_flight: int, seconds: float) -> float:
        times: list[float] = []
        end = time.monotonic() + seconds
        for _ in range(in_flight):
            self._node.repeat(lambda: "" if time.monotonic() < end else None, lambda _: times.append(time.monotonic()))
        await asyncio.sleep(seconds)
        return sum(each <= end for each in times) / seconds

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
