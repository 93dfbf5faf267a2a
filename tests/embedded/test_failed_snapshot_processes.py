"""An embedded node that cannot save its machine is not healthy."""

import asyncio
import sys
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
