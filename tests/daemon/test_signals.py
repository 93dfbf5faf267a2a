"""What signals do to a node, before it has started and while it runs."""

import asyncio
import contextlib
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftnode.config.cluster_file import ClusterFile
from raftnode.config.settings import NodeSettings
from raftnode.daemon import run, server
from raftnode.daemon.controls import Controls
from raftnode.daemon.notify import Supervisor
from raftnode.daemon.signals import hand_over, handled, take_signals
from raftnode.provisioning.format import format_node
from raftnode.storage.data_dir import DataDir
from tests.replica.fakes import Node, running, until
from tests.support.processes import free_ports


@pytest.fixture
def early_signals() -> Iterator[None]:
    """Handle signals as a node does that has just begun; afterwards the test runner gets them back."""
    before = {number: signal.getsignal(number) for number in handled()}
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
    take_signals()
    yield
    # What still waits would stop a node of a later test.
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        hand_over(loop, lambda number: None)
    for number, handler in before.items():
        signal.signal(number, handler)


@pytest.mark.usefixtures("early_signals")
def test_a_node_that_still_opens_its_log_stops_on_sigterm(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    """Exit 0, with a line, and without its lock; also if whoever started it had blocked the signal."""
    file = tmp_path / "cluster.toml"
    address = f"127.0.0.1:{free_ports(1)[0]}"
    file.write_text(f'[cluster]\nname = "one"\n[[node]]\nid = 1\nname = "n1"\naddress = "{address}"\n')
    format_node(ClusterFile.load(file), "n1", tmp_path / "d")
    monkeypatch.setattr(server, "open_storage", lambda *_: os.kill(os.getpid(), signal.SIGTERM))
    with pytest.raises(SystemExit) as ended:
        run.run_node(tmp_path / "d")
    assert ended.value.code == 0
    assert "event=node.stopped" in capfd.readouterr().err
    DataDir.open(tmp_path / "d").close()


@pytest.mark.usefixtures("early_signals")
def test_a_running_node_reads_its_settings_again_and_ignores_other_signals(tmp_path: Path) -> None:
    """Each leaves a line. What needs a restart is named, and a wrong file changes nothing."""
    config = tmp_path / "node.toml"
    config.write_text(
        '[log]\nlevel = "warn"\n[limits]\nconnections = 7\n[raft]\npre_vote = false\n[tls]\npeer_grace = "1d"\n'
    )

    async def main() -> None:
        async with running() as node:
            log = node.runtime.log
            controls = Controls(node.runtime, config, NodeSettings(), log, Supervisor(log, {}), data_dir=tmp_path)
            controls.take_signals()
            await said(
                node,
                "event=settings.reloaded",
                'changed="log.level=warn,limits.connections=7,tls.peer_grace=1d"',
                "restart_needed=raft.pre_vote",
            )
            config.write_text("[log]\nlevel = 3\n")
            os.kill(os.getpid(), signal.SIGHUP)
            await said(node, "event=settings.refused", "log.level = 3")
            assert controls.failures[0].endswith(f"then reload: raftnode config reload --data-dir {tmp_path}")
            config.unlink()
            os.mkfifo(config)
            os.kill(os.getpid(), signal.SIGHUP)
            await said(node, "event=settings.refused", "not a regular file")
            for number in (signal.SIGUSR1, signal.SIGALRM, signal.SIGRTMIN + 3):
                os.kill(os.getpid(), number)
            await said(node, "signal=SIGUSR1", "signal=SIGALRM", "signal=SIGRTMIN+3")
            assert "level=info" not in node.log_text.getvalue().partition("settings.refused")[2]
            config.unlink()
            config.touch()
            os.kill(os.getpid(), signal.SIGHUP)
            await until(lambda: not controls.failures)

    # Before the event loop runs: it waits.
    os.kill(os.getpid(), signal.SIGHUP)
    asyncio.run(main())


@pytest.mark.usefixtures("early_signals")
def test_a_settings_file_that_was_named_must_exist(tmp_path: Path) -> None:
    """Without it the node keeps its settings: the defaults may be all wrong for it."""

    async def main() -> None:
        async with running() as node:
            log, settings = node.runtime.log, NodeSettings(connections_max=7)
            controls = Controls(
                node.runtime,
                tmp_path / "typo.toml",
                settings,
                log,
                Supervisor(log, {}),
                data_dir=tmp_path,
                missing_ok=False,
            )
            controls.reload()
            assert "typo.toml: the file does not exist" in controls.failures[0]
            assert controls.settings.connections_max == 7

    asyncio.run(main())


async def said(node: Node, *texts: str) -> None:
    """Wait until the node's log has all of these."""
    await until(lambda: all(text in node.log_text.getvalue() for text in texts))
