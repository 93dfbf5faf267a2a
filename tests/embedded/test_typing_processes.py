"""A type checker gives callers the exact types, and refuses wrong calls."""

import subprocess
import sys
from pathlib import Path

import raftnode

# With --strict, an unused `type: ignore` is an error too.
PROGRAM = """
from typing import assert_type

from raftnode.embedded import BlockingNode, Machine, Node, command


class Counters(Machine):
    values: dict[str, int] = {}

    @command
    def add(self, name: str, by: int = 1) -> int:
        return by

    @command
    def find(self, *, method: str) -> list[str] | None:
        return None


class Other(Machine):
    machine_previous = Counters
    machine_name = "Counters"

    @command
    def clear(self) -> None: ...

    def migrate(self, previous: Counters) -> None: ...


async def main() -> None:
    async with Node("data", Counters(), name="a") as node:
        assert_type(node, Node[Counters])
        assert_type(node.machine.values, dict[str, int])
        assert_type(node.leader, str | None)
        assert_type(await node.apply(Counters.add, "a", by=2), int)
        assert_type(await node.apply(Counters.find, method="a"), list[str] | None)
        assert_type(await node.apply(Counters.upgrade), int)
        await node.apply(Counters.add, 1)  # type: ignore[arg-type]
        await node.apply(Counters.add)  # type: ignore[call-arg]
        await node.apply(Counters.add, "a", other=1)  # type: ignore[call-arg]
        await node.apply(Other.clear)  # type: ignore[arg-type]
        assert_type(await node.with_timeout(2).apply(Counters.add, "a"), int)
        await node.with_timeout(2).apply(Counters.add, "a", timeout=2)  # type: ignore[call-arg]


with BlockingNode("data", Counters(), name="a") as blocking, blocking.reading() as machine:
    assert_type(machine, Counters)
    assert_type(blocking.start(), BlockingNode[Counters])
    assert_type(blocking.with_timeout(2).apply(Counters.find, method="a"), list[str] | None)
    blocking.apply(Counters.add, 1)  # type: ignore[arg-type]
    blocking.apply(Other.clear)  # type: ignore[arg-type]
"""


def test_mypy_knows_the_arguments_and_the_result_of_a_call(tmp_path: Path) -> None:
    (tmp_path / "program.py").write_text(PROGRAM)
    # In the checkout, mypy has the project's settings and its cache.
    done = subprocess.run(
        [sys.executable, "-m", "mypy", str(tmp_path / "program.py")],
        cwd=Path(raftnode.__file__).parents[1],
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout + done.stderr
