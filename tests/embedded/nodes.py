"""Machines for the tests of nodes, and clusters of embedded nodes in one event loop."""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

from raftnode.embedded import Machine, Node, command
from tests.support.processes import READY_SECONDS, free_ports
from tests.support.waiting import until


class Registers(Machine):
    """What the linearizability checker knows, and ballast for a large state."""

    values: dict[str, str] = {}
    ballast: list[bytes] = []

    @command
    def put(self, key: str, value: str) -> None:
        self.values[key] = value

    @command
    def cas(self, key: str, expected: str | None, value: str) -> bool:
        if matches := self.values.get(key) == expected:
            self.values[key] = value
        return matches

    @command
    def delete(self, key: str) -> bool:
        return self.values.pop(key, None) is not None

    @command
    def incr(self, key: str, by: int = 1) -> int:
        total = int(self.values.get(key, "0")) + by
        self.values[key] = str(total)
        return total

    @command
    def diverge(self) -> None:
        self.values["process"] = str(os.getpid())

    @command
    def spoil(self) -> None:
        self.values["spoiled"] = 1

    @command
    def grow(self, kibibytes: int) -> None:
        self.ballast += [number.to_bytes(4) * 256 for number in range(kibibytes)]


class Counters(Machine):
    values: dict[str, int] = {}

    @command
    def add(self, name: str, by: int = 1) -> int:
        if by < 0:
            raise ValueError(f"{name} cannot shrink")
        self.values[name] = total = self.values.get(name, 0) + by
        return total


class CountersWithSum(Machine):
    """The next version of Counters."""

    machine_previous = Counters

    values: dict[str, int] = {}
    sum: int = 0

    def migrate(self, previous: Counters) -> None:
        self.values, self.sum = previous.values, sum(previous.values.values())

    @command
    def add(self, name: str, by: int = 1) -> int:
        self.sum += by
        self.values[name] = total = self.values.get(name, 0) + by
        return total

    @command
    def clear(self) -> None:
        self.values, self.sum = {}, 0


def address() -> str:
    return f"127.0.0.1:{free_ports(1)[0]}"


class Nodes:
    """Nodes with one-letter names, which a test starts and stops."""

    def __init__(self, path: Path, names: str, settings: dict[str, dict[str, object]]) -> None:
        self.path = path
        self.members = {name: address() for name in names}
        self.settings = {
            # A short time for the first election, and a long one for calls on a busy machine.
            "raft": {"election_timeout_min": "400ms", "election_timeout_max": "800ms"},
            "limits": {"request_timeout": READY_SECONDS},
            **settings,
        }
        self.running: dict[str, Node[Any]] = {}

    def __getitem__(self, name: str) -> Node[Any]:
        return self.running[name]

    async def start(self, name: str, machine: Machine, **options: Any) -> Node[Any]:
        options = {"members": None if "join" in options else self.members, "settings": self.settings, **options}
        path = options.pop("path", self.path / name)
        self.running[name] = await Node(path, machine, name=name, **options).__aenter__()
        return self.running[name]

    async def stop(self, name: str) -> None:
        await self.running.pop(name).__aexit__(None, None, None)

    async def leader(self) -> str:
        def found() -> str | None:
            return next((name for name, node in self.running.items() if node.leader == name), None)

        while (name := found()) is None:
            await until(found)
        return name


@contextlib.asynccontextmanager
async def cluster(path: Path, names: str = "abc", **settings: dict[str, object]) -> AsyncIterator[Nodes]:
    """Give running nodes with Counters."""
    nodes = Nodes(path, names, settings)
    try:
        for name in names:
            await nodes.start(name, Counters())
        yield nodes
    finally:
        await asyncio.gather(*map(nodes.stop, list(nodes.running)))
