"""Waits and timeouts in clusters of several nodes."""

import asyncio
from pathlib import Path

import pytest

from raftnode.client import NotDone, OutcomeUnknown, Refused
from raftnode.embedded import Node
from raftnode.embedded.node import ADMIN_TIMEOUT_S
from tests.embedded.nodes import Counters, address, cluster
from tests.support.processes import READY_SECONDS


async def until_leader(node: Node[Counters], name: str | None) -> None:
    seen = node.leader_change_count
    while node.leader != name:
        seen = await node.wait_for_leader_change(seen, timeout=READY_SECONDS)


def test_followers_see_changes_of_the_state_and_the_leader_until_they_are_removed(tmp_path: Path) -> None:
    async def main() -> None:
        async with cluster(tmp_path) as nodes:
            a, b, c = (nodes[name] for name in "abc")

            async def next_values(node: Node[Counters]) -> dict[str, int]:
                await node.wait_for_change(0, timeout=READY_SECONDS)
                return dict(node.machine.values)

            *values, _ = await asyncio.gather(*map(next_values, [a, b, c] * 100), a.apply(Counters.add, "x"))
            assert values == [{"x": 1}] * 300, "the entry that opens the session is no change"
            await asyncio.gather(until_leader(c, "a"), a.transfer_leadership("a"))
            seen = a.leader_change_count
            await a.transfer_leadership("b")
            await a.transfer_leadership("a")
            assert await a.wait_for_leader_change(seen, timeout=0) > seen, "the same name in a new term"
            removed = asyncio.create_task(c.wait_for_change(c.change_count, timeout=READY_SECONDS))
            await a.remove_member("c")
            with pytest.raises(NotDone, match="c was removed"):
                await removed
            await asyncio.gather(until_leader(a, None), nodes.stop("b"))

    asyncio.run(main())


def test_a_snapshot_from_the_leader_is_a_change(tmp_path: Path) -> None:
    async def main() -> None:
        async with cluster(tmp_path, "a", snapshot={"trailing_entries": 0}) as nodes:
            await nodes["a"].apply(Counters.add, "x")
            await nodes["a"].snapshot()
            b = await nodes.start("b", Counters(), join=nodes.members["a"], address=address())
            await b.wait_for_change(0, timeout=READY_SECONDS)
            assert b.machine.values == {"x": 1}

    asyncio.run(main())


def test_a_timeout_covers_the_catching_up_of_a_new_member(tmp_path: Path) -> None:
    async def main() -> None:
        async with cluster(tmp_path, "a") as nodes, asyncio.timeout(ADMIN_TIMEOUT_S / 2):
            await nodes["a"].refresh()
            # It is Refused, unless a busy machine delays the leader's answer.
            with pytest.raises((Refused, OutcomeUnknown)):
                await nodes["a"].with_timeout(0.5).add_member("b", address())

    asyncio.run(main())


def test_a_call_may_take_longer_than_the_setting(tmp_path: Path) -> None:
    async def main() -> None:
        async with cluster(tmp_path, "", limits={"request_timeout": 1}) as nodes:
            nodes.members = {"a": address(), "b": address()}
            a = await nodes.start("a", Counters())
            patient = a.with_timeout(READY_SECONDS)
            hasty = asyncio.create_task(a.apply(Counters.add, "hasty"))
            calls = asyncio.gather(patient.apply(Counters.add, "x"), patient.refresh())
            for call in (hasty, a.with_timeout(0.1).remove_member("b"), a.with_timeout(0.1).transfer_leadership()):
                with pytest.raises(NotDone):
                    await call
            await nodes.start("b", Counters())
            assert await calls == [1, None]

    asyncio.run(main())
