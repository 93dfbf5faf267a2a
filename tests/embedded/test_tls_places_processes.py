"""raftctl names and reads the directory that an embedded node has in `credentials=`."""

import asyncio
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from raftnode.cli_common.errors import EXIT_USAGE
from raftnode.config.access_file import AccessList
from raftnode.config.tls_path import recorded_tls_dir
from raftnode.wire.tls import Credentials
from tests.embedded.nodes import Counters, Nodes
from tests.support.processes import python_module
from tests.support.waiting import until


def run(command: list[str]) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, capture_output=True, text=True, timeout=60)


async def program(line: str) -> subprocess.CompletedProcess[str]:
    """Run raftctl or raftnode, while the nodes go on in this event loop."""
    return await asyncio.to_thread(run, python_module(*shlex.split(line)))


async def paste(line: str) -> None:
    """Run a command, and then all indented lines that it has printed."""
    said = (await program(f"raftctl {line} --pki pki")).stderr
    commands = [line for line in said.splitlines() if line.startswith("  ")]
    done = await asyncio.to_thread(run, ["bash", "-ec", "\n".join(commands)])
    assert (done.returncode, bool(commands)) == (0, True), (said, done)


def test_the_printed_commands_reach_running_and_stopped_nodes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The node a reads the authority's own directory for it, and c is down."""
    nodes = Nodes(tmp_path / "data", "abc", {})
    places = {"a": tmp_path / "pki" / "a", "b": tmp_path / "it's $b", "c": tmp_path / "c *"}
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("raftnode.daemon.tls.watch.FILE_CHECK_SECONDS", 0.05)
    monkeypatch.setenv("RAFTCTL_CONFIG", str(tmp_path / "config.toml"))
    monkeypatch.setenv("RAFTCTL_ENDPOINTS", nodes.members["a"])

    async def story() -> None:
        for words in ("init --name app", "node a b c", "client admin --role admin", "client billing --role writer"):
            assert (await program(f"raftctl tls {words} --pki pki")).returncode == 0
        monkeypatch.setenv("RAFTCTL_CREDENTIALS", "pki/admin")
        for name in "bc":
            shutil.copytree(f"pki/{name}", places[name]).chmod(0o750)
        for name, place in places.items():
            await nodes.start(name, Counters(), credentials=place)
        for name in "abc":
            await nodes[name].apply(Counters.add, "x")
        await nodes.stop("c")
        # Without this record, only the other members know the directory.
        (nodes.path / "c" / "tls-path").unlink()

        revoked = await program("raftctl tls revoke billing --timeout 1s")
        assert (revoked.returncode, "may not be in effect on c " in revoked.stderr) == (7, True), revoked.stderr
        assert "E_DENIED" in (await program("raftctl whoami --credentials pki/billing")).stderr

        await paste("tls token ci --role reader")
        digest = AccessList.load(Path("pki/access.toml")).digest
        await until(lambda: {nodes[name].status().tls.access for name in "ab"} == {digest})
        assert AccessList.load(places["c"] / "access.toml").digest == digest

        before = nodes["b"].status().tls.until
        await paste("tls renew a b c --days 700")
        await until(lambda: all(nodes[name].status().tls.until > before for name in "ab"))
        assert Credentials(places["c"]).certificate.serial == Credentials("pki/c").certificate.serial
        assert (places["b"].stat().st_mode & 0o777, list(nodes.path.glob("*/tls"))) == (0o750, [])

        assert "node.silent" not in (await program("raftctl doctor --data-dir data/b -o name")).stdout
        await nodes.stop("b")
        (places["b"] / "node.crt").unlink()
        assert "start.refused b" in (await program("raftctl doctor --data-dir data/b -o name")).stdout
        check = await program("raftnode config check --data-dir data/b")
        assert (check.returncode, str(places["b"]) in check.stderr) == (EXIT_USAGE, True)

        await nodes.start("b", Counters(), settings={"tls": {"mode": "off"}})
        assert recorded_tls_dir(nodes.path / "b") is None

    async def main() -> None:
        try:
            await story()
        finally:
            await asyncio.gather(*map(nodes.stop, list(nodes.running)))

    asyncio.run(main())
