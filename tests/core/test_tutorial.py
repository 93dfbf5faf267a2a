"""The tutorial in examples/embedded: each step runs, and the last one loses nothing under kill -9."""

import asyncio
import importlib
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from raftnode import RaftConfig
from tests.core.tutorial import SECONDS, TUTORIAL
from tests.support.paths import ROOT
from tests.support.processes import free_ports


def run_step(name: str, *arguments: str) -> list[str]:
    """Run a step to its end; return the lines that it printed."""
    done = subprocess.run(
        [sys.executable, str(TUTORIAL / name), *arguments], capture_output=True, text=True, timeout=SECONDS
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


def test_each_step_is_in_the_list() -> None:
    """README.md beside the steps says what each shows."""
    steps = sorted(TUTORIAL.glob("*.py"))
    listed = re.findall(r"^\d\. \[(\w+\.py)\]", (TUTORIAL / "README.md").read_text(), re.MULTILINE)
    assert sorted(listed) == [step.name for step in steps]


def test_the_page_shows_the_counter_as_it_is() -> None:
    code = (TUTORIAL / "counter.py").read_text().split("\n\n", 1)[1]
    assert code in (ROOT / "docs" / "how-to" / "embedded.md").read_text()


def test_one_node_applies_what_it_committed() -> None:
    """Step 1."""
    assert run_step("one_node.py") == [
        "1 NOOP b''",
        "2 COMMAND b'color=blue'",
        "3 COMMAND b'size=3'",
        "4 COMMAND b'color=green'",
        "{'color': 'green', 'size': '3'}",
    ]


def test_a_snapshot_is_sent_in_chunks_and_installed_with_the_last() -> None:
    """Step 2."""
    lines = run_step("snapshots.py")
    assert [line.endswith("installed: True") for line in lines[:-1]] == [False, False, True]
    assert lines[-1] == "[b'one', b'two', b'three']"


@pytest.mark.long
def test_a_durable_node_finds_what_it_had(tmp_path: Path) -> None:
    """Step 3: entry 2 is the first run's word, and entry 4 the second's, after each term's first entry."""
    assert run_step("durable_node.py", str(tmp_path)) == ["word-1"]
    assert run_step("durable_node.py", str(tmp_path)) == ["word-1 word-3"]


def test_clients_read_what_they_wrote(tmp_path: Path) -> None:
    """Step 4."""
    assert run_step("clients.py", str(tmp_path)) == ["ok", "ok", "ok one two", "leader; voters (1,)"]


@pytest.mark.long
def test_two_groups_share_their_connections(tmp_path: Path) -> None:
    """Step 7: each of the three hosts has applied what was proposed to each group, and nothing else."""
    groups = [f"group {group}: [b'for-group-{group}']" for group in (7, 8)]
    assert run_step("groups.py", str(tmp_path)) == [f"node {node} of {group}" for node in (1, 2, 3) for group in groups]


def test_a_node_joins_while_one_leads_that_joined_itself(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The fifth node is started with the addresses of the first three, and has to answer the fourth."""
    monkeypatch.syspath_prepend(TUTORIAL)
    module: Any = importlib.import_module("server")
    servers: dict[int, Any] = {}

    class Server(module.Server):
        def __init__(self, config: RaftConfig, *rest: Any) -> None:
            super().__init__(config, *rest)
            servers[config.node_id] = self

    monkeypatch.setattr(module, "Server", Server)
    addresses = [f"127.0.0.1:{port}" for port in free_ports(5)]

    async def ask(node: int, *words: str) -> str:
        answer = servers[node].me.ask(*words)
        servers[node].news.set()
        return str(await answer)

    async def led_by(node: int) -> None:
        while await ask(node, "append", "word") != "ok":
            await asyncio.sleep(0.01)

    async def play() -> None:
        async with asyncio.timeout(SECONDS), asyncio.TaskGroup() as tasks:
            starts = [(node, tmp_path / str(node), [*addresses[:3], addresses[node - 1]]) for node in range(1, 6)]
            running = [tasks.create_task(module.main(*start)) for start in starts]
            await asyncio.sleep(0)
            servers[1].me.node.election_deadline_override(0.0)
            servers[1].news.set()
            await led_by(1)
            assert await ask(1, "add", "4", addresses[3]) == "ok"
            servers[1].me.node.transfer_leadership(4)
            servers[1].news.set()
            await led_by(4)
            assert await ask(4, "add", "5", addresses[4]) == "ok"
            for task in running:
                task.cancel()

    asyncio.run(play())
