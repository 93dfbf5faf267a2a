"""Embedded nodes begin to keep values exactly at one entry, and compare their declarations when they meet."""

import asyncio
import enum
from datetime import datetime
from pathlib import Path

import pytest

from raftnode.client import NotDone, Refused
from raftnode.embedded import Machine, NodeFailed, command
from raftnode.replica.levels import Levels
from raftnode.storage.data_dir import DataDir, read_identity
from tests.embedded.adapters import box
from tests.embedded.nodes import Nodes, address, cluster
from tests.embedded.samples import BERLIN, NEW_YEAR, REPEATED, order
from tests.support.waiting import until


class Calendar(Machine):
    times: list[datetime] = []

    @command
    def add(self, at: datetime) -> datetime:
        self.times.append(at)
        return at

    @command
    def add_local(self, at: datetime) -> None:
        self.times.append(at.astimezone(BERLIN))


async def start(nodes: Nodes, names: str, cls: type[Machine] = Calendar) -> None:
    nodes.members = nodes.members or {name: address() for name in "abc"}
    for name in names:
        await nodes.start(name, cls())


async def restart(nodes: Nodes, name: str, cls: type[Machine] = Calendar) -> None:
    await nodes.stop(name)
    await nodes.start(name, cls())


async def states(nodes: Nodes) -> set[str]:
    for node in nodes.running.values():
        await node.refresh()
    return {repr(node.machine.times) for node in nodes.running.values()}


def test_the_first_call_keeps_zones_while_a_member_is_down(tmp_path: Path) -> None:
    async def main() -> None:
        async with cluster(tmp_path, "") as nodes:
            await start(nodes, "abc")
            # Entry 2 records that the founders have met.
            await until(lambda: all(node.status().applied_index > 1 for node in nodes.running.values()))
            for name in "abc":
                await nodes.stop(name)
            await start(nodes, "ab")
            assert repr(await nodes["a"].apply(Calendar.add, REPEATED)) == repr(REPEATED)
            await nodes["b"].snapshot()
            await restart(nodes, "b")
            await start(nodes, "c")
            assert await states(nodes) == {repr([REPEATED])}

    asyncio.run(main())


@pytest.mark.parametrize(
    ("has_snapshot", "started", "reloads"), [(False, "abc", False), (True, "abc", True), (True, "ab", True)]
)
def test_values_are_exact_from_the_first_call_after_an_upgrade(
    has_snapshot: bool, started: str, reloads: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If node c may have lost a zone in a snapshot of 0.2.0, all nodes drop that zone."""

    async def main() -> None:
        async with cluster(tmp_path, "") as nodes:
            with monkeypatch.context() as as_0_2_0:
                as_0_2_0.setattr(Levels, "raise_to", lambda *_: None)
                await start(nodes, "abc")
                await nodes["a"].apply(Calendar.add_local, NEW_YEAR)
                assert await states(nodes) == {repr([NEW_YEAR.astimezone(BERLIN)])}
                if has_snapshot:
                    await nodes["c"].snapshot()
                for name in "abc":
                    await nodes.stop(name)
            assert {read_identity(tmp_path / name).level for name in "abc"} == {1}

            await start(nodes, started)
            # Each node is current, so the leader has met it.
            await states(nodes)
            await nodes["a"].apply(Calendar.add, REPEATED)
            await start(nodes, "abc".removeprefix(started))
            wanted = {repr([NEW_YEAR if reloads else NEW_YEAR.astimezone(BERLIN), REPEATED])}
            assert await states(nodes) == wanted
            await restart(nodes, "b")
            assert await states(nodes) == wanted
            assert {read_identity(tmp_path / name).level for name in "abc"} == {3}

    asyncio.run(main())


def test_a_reordered_enum_is_refused_by_a_directory_a_member_and_a_leader(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    # The many members make the declarations longer than a Hello may be.
    names = ["OPEN", "PAID", *(f"STATE_{number}" for number in range(100))]
    right, wrong = (box(enum.Enum("State", each)) for each in (names, ["PAID", "OPEN", *names[2:]]))
    change = r"values\[\]\.OPEN: \w+ has the value 1, and this program has the value 2"

    async def main() -> None:
        async with cluster(tmp_path, "") as nodes:
            await start(nodes, "ab", right)
            await start(nodes, "c", wrong)
            await until(lambda: "values[].OPEN: node 3 has the value 2" in caplog.text)
            await until(lambda: nodes["a"].leader and nodes["a"].status().cannot_dial_codes.get(3) == "machine")
            with pytest.raises(NotDone, match=r"until it has met c; .* to c is refused: .*values\[\]\.OPEN"):
                await nodes["a"].with_timeout(0.5).apply(right.upgrade)
            await nodes["a"].remove_member("c")
            await nodes["a"].apply(right.upgrade)
            with pytest.raises(NodeFailed, match=change):
                await nodes.start("d", wrong(), join=nodes.members["a"], address=address())
            with pytest.raises(NodeFailed, match=change):
                await restart(nodes, "b", wrong)

    asyncio.run(main())


def test_a_directory_without_declarations_gets_them_at_its_first_start(tmp_path: Path) -> None:
    cls = box(int)

    async def main() -> None:
        async with cluster(tmp_path, "") as nodes:
            nodes.members = {"a": address()}
            await start(nodes, "a", cls)
            await nodes.stop("a")
            directory = DataDir.open(tmp_path / "a")
            declared = directory.identity.declarations
            directory.keep_machine(directory.identity.machine)
            directory.close()
            await start(nodes, "a", cls)
            assert read_identity(tmp_path / "a").declarations == declared != ()

    asyncio.run(main())


def test_a_result_with_a_new_field_works_throughout_an_upgrade(tmp_path: Path) -> None:
    old, new = order(id=int), order(id=int, note=(str, "none"))

    class One(Machine):
        @command
        def get(self) -> old:
            return old(1)

        @command
        def put(self, value: old) -> None:
            pass

    class Two(Machine):
        machine_previous = One

        @command
        def get(self) -> new:
            return new(1, "new")

        @command
        def put(self, value: new) -> None:
            pass

    async def main() -> None:
        async with cluster(tmp_path, "") as nodes:
            await start(nodes, "abc", One)
            await nodes["a"].apply(One.get)
            for name in "abc":
                await restart(nodes, name, Two)
                assert await nodes[name].apply(Two.get) == new(1)
            with pytest.raises(Refused, match=r"put\(value\)\.note: version 1 has nothing, and version 2 has str"):
                await nodes["a"].apply(Two.put, new(1))
            calls = [asyncio.create_task(node.apply(Two.get)) for node in nodes.running.values() for _ in range(20)]
            await nodes["a"].apply(Two.upgrade)
            assert {each.id for each in await asyncio.gather(*calls)} == {1}
            assert await nodes["b"].apply(Two.get) == new(1, "new")

    asyncio.run(main())
