"""An embedded node that cannot save its machine is not healthy, and loses nothing."""

import asyncio
import json
import sys
from dataclasses import dataclass
from http import HTTPMethod
from pathlib import Path

import pytest

from raftnode.client import Refused
from raftnode.embedded import Machine, Node, command
from raftnode.testing.nodes import reserved_ports


class Box(Machine):
    item: int = 0

    @command
    def fill(self, can_be_saved: bool) -> None:
        self.item = 1 if can_be_saved else object()


def test_the_cluster_is_degraded_until_a_snapshot_succeeds(tmp_path: Path) -> None:
    async def health(address: str) -> int:
        line = ("-m", "raftctl", "cluster", "health", "--timeout", "60s", "-e", address)
        return await (await asyncio.create_subprocess_exec(sys.executable, *line)).wait()

    async def story(address: str) -> None:
        async with Node(tmp_path / "a", Box(), name="a", members={"a": address}) as node:
            await node.apply(Box.fill, False)
            with pytest.raises(Refused):
                await node.snapshot()
            assert await health(address) == 3
            await node.apply(Box.fill, True)
            await node.snapshot()
            assert await health(address) == 0

    with reserved_ports(1) as (port,):
        asyncio.run(story(f"127.0.0.1:{port}"))


@dataclass
class Journal:
    def __post_init__(self) -> None:
        self.lines = []


class Server(Machine):
    methods: list[list[str]] = []
    journal: Journal = Journal()

    @command
    def serve(self, line: str) -> None:
        self.methods.append([HTTPMethod.GET])
        self.journal.lines.append(line)


def test_the_log_keeps_an_undeclared_attribute_and_doctor_names_each_field(tmp_path: Path) -> None:
    async def story(address: str) -> None:
        async with Node(tmp_path / "a", Server(), name="a", members={"a": address}) as node:
            await node.apply(Server.serve, "first")
            with pytest.raises(Refused):
                await node.snapshot()
            line = ("-m", "raftctl", "doctor", "-o", "json", "--timeout", "60s", "-e", address)
            doctor = await asyncio.create_subprocess_exec(sys.executable, *line, stdout=asyncio.subprocess.PIPE)
            found = {each["code"]: each["text"] for each in json.loads((await doctor.communicate())[0])["findings"]}
            assert "journal.lines" in found["snapshot.failed"]
            assert "field methods" in found["machine.inexact"]
        async with Node(tmp_path / "a", Server(), name="a") as node:
            await node.refresh()
            assert node.machine.journal.lines == ["first"]

    with reserved_ports(1) as (port,):
        asyncio.run(story(f"127.0.0.1:{port}"))
