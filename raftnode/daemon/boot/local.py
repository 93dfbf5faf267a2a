"""Answers systemd and `raftnode config reload` for a node without data, even while its port cannot be opened."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from raftnode.daemon.boot.decision import Wait
from raftnode.daemon.boot.port import running_in_thread
from raftnode.daemon.log import LogWriter
from raftnode.daemon.notify import Supervisor
from raftnode.daemon.reload import Reloaded, serve_reloads

DIRECTORY_CHECK_S: Final = 0.5
"""How often to check whether the data directory was created, or a volume mounted on it."""


@contextmanager
def answering_locally(
    data_dir: Path, log: LogWriter, explain: Callable[[], Wait], reload: Callable[[], Reloaded]
) -> Iterator[None]:
    """Answer during the block. Other threads call `explain` and `reload`, and have finished when the block is left."""

    async def answer() -> None:
        # With READY=1, `systemctl start` returns, so a script can start the other machines next.
        supervisor = Supervisor(log).keep_informed(lambda: f"waiting: {explain().reason}")
        await asyncio.gather(_follow_directory(data_dir, lambda: asyncio.to_thread(reload), log), supervisor)

    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        answering = runner.get_loop().create_task(answer())
        with running_in_thread(runner.get_loop()):
            yield
        answering.cancel()


async def _follow_directory(data_dir: Path, reload: Callable[[], Awaitable[Reloaded]], log: LogWriter) -> None:
    """Serve reloads for the directory that is at the path now, because the socket is named after its inode."""
    while True:
        served = _inode(data_dir)
        serving = None if served is None else asyncio.create_task(serve_reloads(str(data_dir), reload, log))
        while _inode(data_dir) == served:
            await asyncio.sleep(DIRECTORY_CHECK_S)
        if serving is not None:
            serving.cancel()


def _inode(path: Path) -> tuple[int, int] | None:
    """Return the device and inode, or None if the path leads nowhere."""
    try:
        found = path.stat()
    except OSError:
        return None
    return found.st_dev, found.st_ino
