"""Who may make a node reload, and whose answer counts."""

import asyncio
import io
import os
import socket
from contextlib import closing
from pathlib import Path

import pytest

from raftnode.cli_common.errors import NotAllowedError, Unreachable
from raftnode.daemon import reload
from raftnode.daemon.log import LogWriter
from raftnode.daemon.reload import Reloaded, request_reload, serve_reloads
from raftnode.storage.data_dir import DataDir
from tests.raftctl.data_dirs import make_data_dir


@pytest.mark.parametrize("stranger", ["command", "node"])
def test_another_user_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, stranger: str) -> None:
    """An abstract socket has no permissions, so each side checks the other."""
    reloads: list[Reloaded] = []

    async def count() -> Reloaded:
        reloads.append(Reloaded())
        return reloads[-1]

    def peer_user(connection: socket.socket) -> int:
        # Only the node's end of the connection has a name.
        peer = "command" if connection.getsockname() else "node"
        return os.geteuid() + (peer == stranger)

    async def main() -> None:
        server = asyncio.create_task(serve_reloads(str(tmp_path), count, LogWriter("n1", wall_clock=lambda: 0.0)))
        await asyncio.sleep(0)
        assert await asyncio.to_thread(request_reload, tmp_path, 30) == Reloaded()
        monkeypatch.setattr(reload, "_peer_user", peer_user)
        with pytest.raises(NotAllowedError, match="cannot reload" if stranger == "command" else "cannot reach"):
            await asyncio.to_thread(request_reload, tmp_path, 30)
        assert stranger == "node" or len(reloads) == 1
        server.cancel()

    asyncio.run(main())


def test_a_node_runs_on_if_the_address_is_taken(tmp_path: Path) -> None:
    text = io.StringIO()
    log = LogWriter("n1", wall_clock=lambda: 0.0, stream=text)

    async def nothing() -> Reloaded:
        return Reloaded()

    async def main() -> None:
        first = asyncio.create_task(serve_reloads(str(tmp_path), nothing, log))
        await asyncio.sleep(0)
        await serve_reloads(str(tmp_path), nothing, log)
        first.cancel()

    asyncio.run(main())
    assert "level=warn node=n1 event=reload.unavailable" in text.getvalue()


@pytest.mark.parametrize("kind", ["daemon", "embedded", "unknown"])
def test_only_an_embedded_node_is_told_to_restart_its_program(tmp_path: Path, kind: str) -> None:
    path = make_data_dir(tmp_path / "n1")
    if kind == "embedded":
        with closing(DataDir.open(path)) as opened:
            opened.keep_machine(("counter", 1, (7,)))
    elif kind == "unknown":
        (path / "identity.json").write_text("{")
    with pytest.raises(Unreachable) as caught:
        request_reload(path, 30)
    assert ("restart the program" in caught.value.next_step) == (kind == "embedded")
