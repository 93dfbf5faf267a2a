"""Embedded nodes that start with members= and without a directory: for the first time, or after they have lost it."""

import asyncio
import shutil
from pathlib import Path
from typing import Any

import pytest

from raftnode.client import NotDone
from raftnode.embedded import Node, NodeFailed
from tests.embedded.nodes import Counters, Nodes, address, cluster
from tests.support.certificates import authority
from tests.support.processes import READY_SECONDS
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def _wait_for_slow_members(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftnode.provisioning.peer_query.PEER_QUERY_TIMEOUT_S", READY_SECONDS)


async def start(nodes: Nodes, name: str, **options: Any) -> Node[Counters]:
    """Start a node whose directory the others cannot see, as on separate machines."""
    return await nodes.start(name, Counters(), path=nodes.path / name / "data", **options)


async def form(nodes: Nodes) -> None:
    """Start three nodes at the same moment, and let them acknowledge a call."""
    nodes.members = {name: address() for name in "abc"}
    await asyncio.gather(*(start(nodes, name) for name in "abc"))
    await nodes["a"].apply(Counters.add, "x", 100)
    await nodes["c"].refresh()
    await until(lambda: all(member.instance_id for member in nodes["c"].status().members if member.name != "c"))


async def wipe(nodes: Nodes, names: str) -> None:
    for name in names:
        await nodes.stop(name)
        shutil.rmtree(nodes.path / name)


@pytest.mark.parametrize("tls", [False, True], ids=["plain", "tls"])
def test_a_late_first_start_works_and_a_wiped_node_comes_back_only_as_a_new_member(tmp_path: Path, tls: bool) -> None:
    given = {
        name: {"credentials": authority().issue(tmp_path / f"tls-{name}", f"raft://test/node/{name}")} if tls else {}
        for name in "abc"
    }

    async def main() -> None:
        async with cluster(tmp_path, "") as nodes:
            nodes.members = {name: address() for name in "abc"}
            a, _ = await asyncio.gather(*(start(nodes, name, **given[name]) for name in "ab"))
            await nodes.leader()
            c = await start(nodes, "c", **given["c"])
            await a.apply(Counters.add, "x")
            assert await c.apply(Counters.add, "x") == 2

            await wipe(nodes, "b")
            with pytest.raises(NodeFailed, match=r"b has lost its data.*member remove b.*join="):
                await start(nodes, "b", **given["b"])
            assert not (tmp_path / "b").exists()

            await a.remove_member("b")
            with pytest.raises(NodeFailed, match=r"b is not a member.*join="):
                await start(nodes, "b", **given["b"])
            b = await start(nodes, "b", join=nodes.members["a"], address=nodes.members["b"], **given["b"])
            await a.add_member("b", nodes.members["b"])
            assert await b.apply(Counters.add, "x") == 3

    asyncio.run(main())


def test_a_wiped_majority_is_not_formatted_while_the_third_node_runs(tmp_path: Path) -> None:
    async def main() -> None:
        async with cluster(tmp_path, "") as nodes:
            await form(nodes)
            await wipe(nodes, "ab")
            for name in "ab":
                with pytest.raises(NodeFailed, match=f"{name} has lost its data.*c has the data"):
                    await start(nodes, name)

    asyncio.run(main())


def test_a_wiped_node_is_not_formatted_if_a_peer_refuses_to_answer(tmp_path: Path) -> None:
    """The node's certificate was lost with its disk, and at a loopback address it may run without TLS."""
    given = {name: authority().issue(tmp_path / f"tls-{name}", f"raft://test/node/{name}") for name in "ab"}

    async def main() -> None:
        async with cluster(tmp_path, "") as nodes:
            nodes.members = {name: address() for name in "ab"}
            a, _ = await asyncio.gather(*(start(nodes, name, credentials=given[name]) for name in "ab"))
            await a.apply(Counters.add, "x")
            await wipe(nodes, "a")
            with pytest.raises(NodeFailed, match=r"cannot tell whether the cluster has run.*credentials="):
                await start(nodes, "a")
            assert not (tmp_path / "a").exists()

    asyncio.run(main())


def test_the_directory_of_a_stopped_node_on_this_machine_shows_the_loss(tmp_path: Path) -> None:
    async def main() -> None:
        async with cluster(tmp_path, "ab") as nodes:
            await nodes["a"].apply(Counters.add, "x")
            await nodes.stop("b")
            await wipe(nodes, "a")
            with pytest.raises(NodeFailed, match=r"a has lost its data.*b has the data"):
                await nodes.start("a", Counters())

    asyncio.run(main())


def test_a_node_that_was_formatted_while_the_others_were_down_is_refused_when_they_return(tmp_path: Path) -> None:
    async def main() -> None:
        async with cluster(tmp_path, "") as nodes:
            await form(nodes)
            await nodes.stop("b")
            await nodes.stop("c")
            await wipe(nodes, "a")
            a = await start(nodes, "a", settings={**nodes.settings, "limits": {"request_timeout": "500ms"}})
            await start(nodes, "c")
            await until(lambda: "lost" in a.status().no_leader_reason)
            with pytest.raises(NotDone, match=r"a has lost its data.*member remove a.*join="):
                await a.apply(Counters.add, "x")

    asyncio.run(main())
