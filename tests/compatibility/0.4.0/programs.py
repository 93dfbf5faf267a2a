"""A program for version 0.4.0: leases, past revisions and inexact embedded values. Its argument is HOST:PORT,..."""

import asyncio
import logging
import socket
import sys
import tempfile
import threading
from dataclasses import dataclass
from functools import cached_property
from http import HTTPMethod
from pathlib import Path

from raftnode.client import AsyncClient, Client, Compacted
from raftnode.embedded import BlockingNode, Machine, NotDone, command


def use_a_lease(client: Client) -> None:
    losses = []
    with client.lease(ttl=300, on_lost=losses.append) as lease:
        client.put("api/address", "here", lease=lease)
        client.put("api/zone", "east", lease=lease)
        written = client.put("api/zone", "permanent")
    assert [item.value for item in client.list("api/")] == [b"permanent"]
    assert [item.value for item in client.list("api/", revision=written.revision)] == [b"here", b"permanent"]
    assert losses == []
    assert issubclass(Compacted, NotDone)


async def use_an_explicit_lease(endpoints: str) -> None:
    async with AsyncClient(endpoints, timeout=60) as client:
        lease = client.lease(300)
        await lease.grant()
        await client.put("worker", "busy", lease=lease)
        await lease.revoke()
        assert await client.get("worker") is None


@dataclass
class Route:
    method: str
    path: str

    def __post_init__(self) -> None:
        self.parts = self.path.split("/")
        self._lock, self._log = threading.Lock(), logging.getLogger("routes")

    @cached_property
    def title(self) -> str:
        return f"{self.method} {self.path}"


class Routes(Machine):
    routes: list[Route] = []

    @command
    def add(self, path: str) -> str:
        self.routes.append(Route(HTTPMethod.GET, path))
        return self.routes[-1].title

    @command
    def count(self) -> int:
        return len(self.routes)


def use_inexact_values(folder: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as free:
        members = {"n1": f"127.0.0.1:{free.getsockname()[1]}"}
    with BlockingNode(folder / "n1", Routes(), name="n1", members=members) as node:
        assert node.with_timeout(60).apply(Routes.add, "a/b") == "GET a/b"
        node.snapshot()
    with BlockingNode(folder / "n1", Routes(), name="n1") as node, node.reading() as machine:
        assert [(route.title, route.parts) for route in machine.routes] == [("GET a/b", ["a", "b"])]
        assert machine.count() == 1


if __name__ == "__main__":
    with Client(sys.argv[1], timeout=60) as shared, tempfile.TemporaryDirectory() as directory:
        use_a_lease(shared)
        asyncio.run(use_an_explicit_lease(sys.argv[1]))
        use_inexact_values(Path(directory))
