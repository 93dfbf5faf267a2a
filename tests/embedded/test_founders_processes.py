"""A cluster of members= that has never had a command, and whose leader has not met every founder."""

import asyncio
import json
import os
import shutil
import subprocess
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
import tomli_w

from raftctl.recovery.dated_id import dated_id
from raftnode.client import NotDone, Refused
from raftnode.embedded import Node
from raftnode.wire.client import NodeStatus
from tests.embedded.nodes import Counters, Nodes, address, cluster
from tests.support.processes import python_module
from tests.support.waiting import until

SHORT_S = 0.5


class Founders:
    """Nodes that cannot see each other's directories, as on separate machines."""

    def __init__(self, nodes: Nodes, names: str) -> None:
        self.nodes = nodes
        nodes.members = {name: address() for name in names}

    def __getitem__(self, name: str) -> Node[Counters]:
        return self.nodes[name]

    def directory(self, name: str) -> Path:
        return self.nodes.path / name / "data"

    async def start(self, names: str, **options: Any) -> None:
        await asyncio.gather(*(self.nodes.start(n, Counters(), path=self.directory(n), **options) for n in names))

    async def stop(self, names: str) -> None:
        await asyncio.gather(*map(self.nodes.stop, names))

    async def until_all(self, condition: Callable[[NodeStatus], object], names: str = "") -> None:
        await until(lambda: all(condition(self[name].status()) for name in names or self.nodes.running))

    async def add(self, name: str) -> int:
        return await self[name].apply(Counters.add, "x")

    async def raftctl(self, *words: str, check: bool = True) -> str:
        command = python_module("raftctl", *words)
        environment = os.environ | {"RAFTCTL_ENDPOINTS": ",".join(self.nodes.members.values())}
        done = await asyncio.to_thread(subprocess.run, command, env=environment, capture_output=True, text=True)
        assert not check or not done.returncode, done.stderr
        return done.stdout if "json" in words else " ".join((done.stdout + done.stderr).split())

    async def check_refusal(self, names: str, missing: tuple[str, ...], text: str) -> None:
        """Check that each kind of call fails on each of these nodes. Concurrent calls wait for one session."""

        async def check(node: Node[Counters], call: Callable[[Node[Counters]], Awaitable[object]]) -> None:
            with pytest.raises(NotDone, match=text):
                await call(node.with_timeout(SHORT_S))

        await self.until_all(lambda status: status.leader_id and status.awaited_voters == missing, names)
        calls = (lambda n: n.apply(Counters.add, "x"), lambda n: n.apply(Counters.upgrade), lambda n: n.refresh())
        await asyncio.gather(*(check(self[name], call) for name in names for call in calls))
        assert not any(self[name].machine.values for name in names)


def run(path: Path, names: str, story: Callable[[Founders], Awaitable[None]]) -> None:
    async def main() -> None:
        async with cluster(path, "") as nodes:
            await story(Founders(nodes, names))

    asyncio.run(main())


@pytest.mark.parametrize("names", ["a", "ab", "abc", "abcde"])
def test_founders_that_are_all_up_accept_calls(tmp_path: Path, names: str) -> None:
    async def story(founders: Founders) -> None:
        await founders.start(names)
        await founders["a"].refresh()
        assert await founders.add("a") == 1
        await founders.until_all(lambda status: not status.awaited_voters)

    run(tmp_path, names, story)


@pytest.mark.parametrize(("first", "late"), [("ab", "c"), ("bcde", "a"), ("abc", "de")])
def test_calls_wait_for_the_last_founder(tmp_path: Path, first: str, late: str) -> None:
    async def story(founders: Founders) -> None:
        await founders.start(first)
        waiting = asyncio.gather(founders.add(first[0]), founders[first[1]].refresh())
        for position, name in enumerate(late):
            missing = tuple(late[position:])
            await founders.check_refusal(first, missing, f"until it has met {' and '.join(missing)};")
            assert not waiting.done()
            await founders.start(name)
        assert await waiting == [1, None]

    run(tmp_path, first + late, story)


def test_a_new_leader_a_snapshot_and_a_restart_without_members_still_wait(tmp_path: Path) -> None:
    async def story(founders: Founders) -> None:
        await founders.start("ab")
        other = "ab".replace(await founders.nodes.leader(), "")
        await founders["a"].transfer_leadership(other)
        assert founders["a"].leader == other
        await founders.check_refusal("ab", ("c",), "met c;")
        for name in "ab":
            await founders[name].snapshot()
        await founders.stop("ab")
        await founders.start("ab", members=None)
        await founders.check_refusal("ab", ("c",), "met c;")

    run(tmp_path, "abc", story)


@pytest.mark.parametrize("has_snapshots", [False, True], ids=["log", "snapshots"])
@pytest.mark.parametrize("calls", [0, 1])
def test_founders_that_have_met_need_only_a_majority(tmp_path: Path, calls: int, has_snapshots: bool) -> None:
    async def story(founders: Founders) -> None:
        await founders.start("abc")
        for _ in range(calls):
            await founders.add("a")
        # Entry 1 begins the first term.
        await founders.until_all(lambda status: status.applied_index > 1)
        if has_snapshots:
            await asyncio.gather(*(founders[name].snapshot() for name in "ab"))
        await founders.stop("abc")
        await founders.start("ab")
        assert await founders.add("b") == calls + 1
        await founders.until_all(lambda status: not status.awaited_voters)

    run(tmp_path, "abc", story)


def test_the_removal_of_a_founder_ends_the_wait_for_it(tmp_path: Path) -> None:
    async def story(founders: Founders) -> None:
        await founders.start("abc")
        await founders["a"].remove_member("d")
        assert [member.name for member in founders["a"].status().members] == list("abce")
        await founders.check_refusal("abc", ("e",), "raftctl member remove e")
        await founders["a"].remove_member("e")
        assert await founders.add("b") == 1

    run(tmp_path, "abcde", story)


def test_a_member_that_has_joined_waits_too_and_is_not_awaited(tmp_path: Path) -> None:
    async def story(founders: Founders) -> None:
        await founders.start("ab")
        await founders.nodes.leader()
        addresses = {name: address() for name in "do"}
        for name, own in addresses.items():
            await founders.start(name, join=founders.nodes.members["a"], address=own, observer=name == "o")
        await founders["a"].add_member("d", addresses["d"])
        await founders["a"].transfer_leadership("d")
        await founders.check_refusal("abdo", ("c",), "met c;")
        await founders.stop("o")
        await founders.start("c")
        assert await founders.add("d") == 1

    run(tmp_path, "abc", story)


async def mount_old_directories(founders: Founders) -> None:
    await founders.stop("ab")
    for name in "ab":
        shutil.rmtree(founders.directory(name))
        (founders.nodes.path / f"unmounted-{name}").rename(founders.directory(name))


async def restore_from_c(founders: Founders) -> None:
    path, members = founders.nodes.path, founders.nodes.members
    assert "have lost their data" in await founders.raftctl(
        "snapshot", "save", str(path / "rescue.snap"), "--from", "c"
    )
    await founders.stop("abc")
    listed = [
        {"id": number, "name": name, "address": members[name], "data_dir": str(founders.directory(name))}
        for number, name in enumerate("abc", 1)
    ]
    file = path / "new.toml"
    file.write_text(tomli_w.dumps({"cluster": {"name": "embedded", "id": dated_id(time.time())}, "node": listed}))
    for name in "abc":
        founders.directory(name).rename(path / f"kept-{name}")
    # c stays down: a restored cluster has data, so it needs only its majority.
    for name in "ab":
        await founders.raftctl("snapshot", "restore", str(path / "rescue.snap"), "-f", str(file), "--name", name)


@pytest.mark.parametrize("repair", [mount_old_directories, restore_from_c])
def test_an_empty_majority_never_begins_again(tmp_path: Path, repair: Callable[[Founders], Awaitable[None]]) -> None:
    async def story(founders: Founders) -> None:
        await founders.start("abc")
        assert await founders.add("a") == 1
        await founders["c"].refresh()
        await founders.until_all(lambda status: sum(bool(member.instance_id) for member in status.members) == 2)
        await founders.stop("abc")
        for name in "ab":
            founders.directory(name).rename(tmp_path / f"unmounted-{name}")
        await founders.start("ab")
        await founders.check_refusal("ab", ("c",), "met c;")

        await founders.start("c")
        await founders.until_all(lambda status: "instance" in status.cannot_dial_codes.values())
        await founders.check_refusal("ab", ("c",), "met c; c has the data of an earlier cluster.*A LOST DIRECTORY")
        # The new cluster has the same id and addresses, so c must not forward its calls.
        await until(lambda: list(founders["c"].status().cannot_dial_codes.values()) == ["instance"] * 2)
        with pytest.raises(NotDone, match=r"c and a, b refuse each other.*lost.*raftctl doctor"):
            await founders["c"].with_timeout(SHORT_S).refresh()
        assert founders["c"].machine.values == {"x": 1}

        with pytest.raises(Refused, match="c has the data of an earlier cluster"):
            await founders["a"].remove_member("c")
        findings = json.loads(await founders.raftctl("doctor", "-o", "json", check=False))["findings"]
        critical = {finding["code"] for finding in findings if finding["severity"] == "critical"}
        # raftctl sees no leader if the old cluster has had more elections than the new one.
        assert critical - {"leader.none"} == {"data.replaced"}

        await repair(founders)
        await founders.start("ab")
        assert await founders.add("a") == 2

    run(tmp_path, "abc", story)


def test_a_cluster_that_waits_gives_no_backup(tmp_path: Path) -> None:
    """Empty backups would displace those with the data."""

    async def story(founders: Founders) -> None:
        await founders.start("ab")
        await founders.check_refusal("ab", ("c",), "met c;")
        with pytest.raises(AssertionError, match=r"(?s)has met c: a backup may lack acknowledged writes.*start c;"):
            await founders.raftctl("snapshot", "save", str(tmp_path / "backup.snap"))
        assert not (tmp_path / "backup.snap").exists()

    run(tmp_path, "abc", story)


def test_a_founder_with_data_does_not_count_even_if_it_accepts_the_leader(tmp_path: Path) -> None:
    """c has never seen the old directory of a, so it cannot tell that the new one is another."""

    async def story(founders: Founders) -> None:
        await founders.start("ab")
        await founders.until_all(lambda status: status.awaited_voters == ("c",))
        await founders.stop("a")
        await founders.start("c")
        assert await founders.add("c") == 1
        await founders["c"].refresh()
        await founders["c"].snapshot()
        stopped = founders["c"]
        await founders.stop("bc")
        # A leader that stops hands over, which begins another term.
        old_term = stopped.status().term
        for name in "ab":
            shutil.rmtree(founders.directory(name))

        await founders.start("ab")
        # With a higher term, c would depose the leader.
        while (leader := await founders.nodes.leader()) != "a" or founders["a"].status().term < old_term:
            await founders[leader].transfer_leadership()
        await founders.start("c")
        await until(lambda: 3 not in founders["a"].status().cannot_dial)
        await founders.check_refusal("a", ("c",), "met c;")
        assert founders["c"].machine.values == {"x": 1}

    run(tmp_path, "abc", story)
