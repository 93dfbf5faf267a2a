"""Several embedded nodes in one event loop. They wait for real elections, so they run with the tests of processes."""

import asyncio
import multiprocessing
from pathlib import Path

import pytest

from raftnode.client import NotDone, Refused
from raftnode.client.dispatch.lanes import CALLS_MAX
from raftnode.embedded import NodeFailed
from raftnode.wire.address import parse_address
from tests.embedded.nodes import Counters, CountersWithSum, Registers, address, cluster
from tests.support.processes import READY_SECONDS
from tests.support.waiting import until


def test_every_node_takes_calls_and_each_is_applied_once_while_leaders_change(tmp_path: Path) -> None:
    async def main() -> None:
        async with cluster(tmp_path) as nodes:
            totals: list[int] = []
            over = False

            async def count(name: str) -> None:
                while not over:
                    totals.append(await nodes[name].apply(Counters.add, "x"))

            callers = asyncio.gather(*map(count, "abc" * 10))
            for name in "abcab":
                goal = len(totals) + 50
                await until(lambda goal=goal: len(totals) >= goal)
                await nodes["a"].transfer_leadership(name)
                assert nodes["a"].leader == name
            over = True
            await callers
            assert sorted(totals) == list(range(1, len(totals) + 1))
            for writer, reader in ("ab", "bc", "ca"):
                total = await nodes[writer].apply(Counters.add, "x")
                await nodes[reader].refresh()
                assert nodes[reader].machine.values == {"x": total}

    asyncio.run(main())


def test_a_node_that_has_lost_its_snapshot_is_replaced_only_with_a_quorum(tmp_path: Path) -> None:
    members = {"a": address()}

    async def main() -> None:
        async with cluster(tmp_path, "", snapshot={"trailing_entries": 0}) as nodes:
            a = await nodes.start("a", Counters(), members=members)
            await a.apply(Counters.add, "x")
            await a.snapshot()
        for file in tmp_path.glob("a/snapshots/*"):
            file.unlink()
        async with cluster(tmp_path, "") as nodes:
            with pytest.raises(NodeFailed, match=r"is missing.*only if the other members have a quorum"):
                await nodes.start("a", Counters(), members=members)

    asyncio.run(main())


def test_members_join_from_a_snapshot_and_are_removed(tmp_path: Path) -> None:
    async def main() -> None:
        async with cluster(tmp_path, "a", snapshot={"trailing_entries": 0}) as nodes:
            a, there, own = nodes["a"], nodes.members["a"], address()
            await a.apply(Counters.add, "x")
            await a.snapshot()
            with pytest.raises(NodeFailed, match=r"Counters version 1.*Registers version 1"):
                await nodes.start("b", Registers(), join=there, address=own)
            with pytest.raises(Refused, match="has not caught up"):
                await a.add_member("b", own, timeout=0.05)
            machine = Counters()
            _, b = await asyncio.gather(a.add_member("b", own), nodes.start("b", machine, join=there, address=own))
            await a.add_member("b", own, timeout=float("inf"))
            c = await nodes.start("c", Counters(), join=there, address=address(), observer=True)
            assert await c.apply(Counters.add, "x") == 2
            await b.refresh()
            assert (b.machine is machine, b.machine.values, b.status().snapshot_index > 0) == (True, {"x": 2}, True)
            assert [member.kind for member in b.status().members] == ["voter", "voter", "observer"]
            await b.remove_member("c")
            assert [member.name for member in b.status().members] == ["a", "b"]
            with pytest.raises(Refused, match="no member 'c'"):
                await b.remove_member("c")
            await until(lambda: "removed" in c.status().no_leader_reason)
            with pytest.raises(NotDone, match="c was removed"):
                await c.apply(Counters.add, "x")

    asyncio.run(main())


def test_a_member_with_another_machine_is_refused_and_can_come_back(tmp_path: Path) -> None:
    async def main() -> None:
        async with cluster(tmp_path, "") as nodes:
            nodes.members = {"a": address(), "b": address()}
            a, b = await nodes.start("a", Counters()), await nodes.start("b", Registers())
            for node in (a, b):
                await until(lambda node=node: node.status().cannot_dial)
                assert list(node.status().cannot_dial_codes.values()) == ["machine"]
            (reason,) = a.status().cannot_dial.values()
            assert "node 1 has the machine Counters version 1, and b has the machine Registers version 1" in reason
            await nodes.stop("b")
            (tmp_path / "b").rename(tmp_path / "wrong")
            await nodes.start("b", Counters())
            assert await a.apply(Counters.add, "x") == 1

    asyncio.run(main())


def test_a_snapshot_from_after_the_upgrade_stops_an_older_program(tmp_path: Path) -> None:
    """It would otherwise refuse the leader's snapshots forever, and its program would not learn why."""

    async def main() -> None:
        async with cluster(tmp_path, "", snapshot={"trailing_entries": 0}) as nodes:
            a = await nodes.start("a", CountersWithSum(), members={"a": (there := address())})
            await a.apply(CountersWithSum.add, "x")
            await a.snapshot()

            async def join() -> None:
                await (await nodes.start("b", Counters(), join=there, address=address())).failed

            with pytest.raises(NodeFailed, match="Counters version 2, and this program has Counters version 1"):
                await asyncio.wait_for(join(), READY_SECONDS)

    asyncio.run(main())


def test_two_versions_run_side_by_side_until_the_upgrade(tmp_path: Path) -> None:
    async def main() -> None:
        async with cluster(tmp_path) as nodes:

            async def restart(name: str, machine: Counters | CountersWithSum) -> None:
                await nodes.stop(name)
                await (await nodes.start(name, machine)).refresh()

            await nodes["a"].apply(Counters.add, "x")
            await restart("a", CountersWithSum())
            for leader in "ab":
                await nodes["c"].transfer_leadership(leader)
                await nodes["a"].apply(CountersWithSum.add, "x")
                await nodes["b"].apply(Counters.add, "x")
                for too_early, advice in ((CountersWithSum.upgrade, "new program"), (CountersWithSum.clear, "version")):
                    with pytest.raises(Refused, match=advice):
                        await nodes["a"].apply(too_early)
            await nodes["a"].refresh()
            assert nodes["a"].machine == CountersWithSum({"x": 5}, 5)
            await nodes["a"].snapshot()

            await restart("a", Counters())
            assert nodes["a"].machine.values == {"x": 5}, "until the upgrade, a node can go back"
            for name in "abc":
                await restart(name, CountersWithSum())
            while True:
                try:
                    assert await nodes["b"].apply(CountersWithSum.upgrade) == 2
                    break
                except Refused:
                    # The leader learns of the last restart when it has connected again.
                    await asyncio.sleep(0.05)
            await nodes["c"].apply(CountersWithSum.add, "y")
            for node in nodes.running.values():
                await node.refresh()
                assert node.machine == CountersWithSum({"x": 5, "y": 1}, 6)

    asyncio.run(main())


@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
def test_a_forked_worker_keeps_no_lock_port_connection_or_file_of_the_node(tmp_path: Path) -> None:
    forking = multiprocessing.get_context("fork")
    here, there = forking.Pipe()

    def work() -> None:
        there.send("started")
        there.recv()

    worker = forking.Process(target=work, daemon=True)

    async def main() -> None:
        async with cluster(tmp_path, "a") as nodes:
            reader, writer = await asyncio.open_connection(*parse_address(nodes.members["a"]))
            await nodes["a"].apply(Counters.add, "x")
            worker.start()
            assert here.recv() == "started"
            await nodes.stop("a")
            await nodes.start("a", Counters())
            assert await nodes["a"].apply(Counters.add, "x") == 2
            await asyncio.wait_for(reader.read(), READY_SECONDS)
            writer.close()
            held = map(Path.resolve, Path(f"/proc/{worker.pid}/fd").iterdir())
            assert [file for file in held if file.is_relative_to(tmp_path)] == []

    with here, there:
        try:
            asyncio.run(main())
        finally:
            here.send("end")
            worker.join()


def test_calls_beyond_the_limit_get_the_permits_of_finished_and_cancelled_calls(tmp_path: Path) -> None:
    async def main() -> None:
        async with cluster(tmp_path, "a") as nodes:
            node = nodes["a"]
            await node.apply(Counters.add, "first")
            cancelled = [asyncio.create_task(node.apply(Counters.add, "y")) for _ in range(CALLS_MAX)]
            waiting = asyncio.gather(*(node.apply(Counters.add, "x") for _ in range(2 * CALLS_MAX)))
            await asyncio.sleep(0)
            for task in cancelled:
                task.cancel()
            assert sorted(await waiting) == list(range(1, 2 * CALLS_MAX + 1))

    asyncio.run(main())
