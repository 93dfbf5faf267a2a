"""The certificates of embedded nodes that are removed, and that come back."""

import asyncio
import re
import shutil
import subprocess
import time
from pathlib import Path
from typing import Any

import pytest

from raftctl.recovery.dated_id import dated_id
from raftnode.client import NotDone
from raftnode.config.cluster_file import ClusterNode, render
from raftnode.embedded import NodeFailed
from raftnode.wire.tls import Credentials
from tests.embedded.nodes import Counters, Nodes, address, cluster
from tests.support.processes import python_module
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def _in_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RAFTCTL_CONFIG", "config.toml")


async def raftctl(line: str, code: int = 0) -> str:
    command = python_module("raftctl", *line.split())
    done = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, timeout=60)
    assert done.returncode == code, done
    return done.stdout


async def start(nodes: Nodes, name: str, **options: Any) -> None:
    await nodes.start(name, Counters(), path=nodes.path / name / "data", credentials=f"pki/{name}", **options)


async def form(nodes: Nodes) -> str:
    """Start three nodes, and return the options with which the node a asks them."""
    for words in ("init --name app", "node a b c"):
        await raftctl(f"tls {words} --pki pki")
    shutil.copytree("pki/a", "caller")
    nodes.members = {name: address() for name in "abc"}
    await asyncio.gather(*(start(nodes, name) for name in "abc"))
    for name in "abc":
        await nodes[name].apply(Counters.add, "x")
    await until(lambda: all(member.instance_id for member in nodes["a"].status().members if member.name != "a"))
    return f"-e {nodes.members['a']} --credentials caller"


async def wipe_c(nodes: Nodes) -> None:
    await nodes.stop("c")
    shutil.rmtree(nodes.path / "c")


async def join_c(nodes: Nodes) -> None:
    await start(nodes, "c", members=None, join=nodes.members["a"], address=nodes.members["c"])
    await nodes["a"].add_member("c", nodes.members["c"])
    await nodes["c"].apply(Counters.add, "x")


def test_a_node_comes_back_with_its_certificate_until_a_removal_revokes_that(tmp_path: Path) -> None:
    async def main() -> None:
        async with cluster(tmp_path / "data", "") as nodes:
            options = await form(nodes)
            await wipe_c(nodes)
            with pytest.raises(NodeFailed) as lost:
                await start(nodes, "c")
            (removal,) = re.findall(r"\(raftctl (member remove .*?)\)", str(lost.value))
            await raftctl(f"{removal} --yes {options}")
            await join_c(nodes)

            await wipe_c(nodes)
            await nodes["a"].remove_member("c")
            await join_c(nodes)

            await wipe_c(nodes)
            await nodes["a"].remove_member("c")
            assert "changed: true" in await raftctl(f"member remove c --yes {options}")
            with pytest.raises(NodeFailed, match="raftctl tls renew c"):
                await start(nodes, "c")
            with pytest.raises(NodeFailed, match="raftctl tls renew c"):
                await join_c(nodes)
            await raftctl("tls renew c --pki pki")
            await join_c(nodes)

    asyncio.run(main())


def test_a_member_that_starts_with_a_revoked_certificate_says_so(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        async with cluster(tmp_path / "data", "") as nodes:
            options = await form(nodes)
            old = shutil.copytree("pki/c", "old")
            await nodes.stop("c")
            await raftctl("tls renew c --pki pki")
            await start(nodes, "c")
            await nodes["c"].apply(Counters.add, "x")
            await raftctl(f"tls revoke {Credentials(old).certificate.serial} --pki pki {options}")
            await nodes.stop("c")
            nodes.settings["limits"] = {"request_timeout": "3s"}
            node = await nodes.start("c", Counters(), path=nodes.path / "c" / "data", credentials=old)
            await until(lambda: "raftctl tls renew c" in caplog.text)
            with pytest.raises(NotDone, match="raftctl tls renew c"):
                await node.apply(Counters.add, "x")
            await raftctl("tls renew c --pki pki")
            await nodes.stop("c")
            await start(nodes, "c")
            await until(lambda: nodes["c"].leader)

    asyncio.run(main())


def test_a_restored_node_refuses_the_clients_that_its_backup_revokes(tmp_path: Path) -> None:
    async def main() -> None:
        async with cluster(tmp_path / "data", "") as nodes:
            options = await form(nodes)
            await raftctl("tls client billing --role reader --pki pki")
            await raftctl(f"tls revoke billing --pki pki {options}")
            await raftctl(f"snapshot save backup.snap {options}")
        async with cluster(tmp_path / "restored", "") as nodes:
            nodes.members = {"a": address()}
            node = ClusterNode(1, "a", nodes.members["a"], nodes.path / "a" / "data")
            Path("new.toml").write_text(render("app", dated_id(time.time()), [node]))
            await raftctl("snapshot restore backup.snap -f new.toml --name a")
            for file in Path("pki").glob("**/access.toml"):
                file.unlink()
            await start(nodes, "a")
            await raftctl(f"whoami -e {node.address} --credentials pki/billing", code=9)

    asyncio.run(main())
