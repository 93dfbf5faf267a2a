"""What systemd is told, and what happens if it does not listen."""

import io
import socket
from pathlib import Path

from raftnode.daemon.log import LogWriter
from raftnode.daemon.notify import Supervisor


def test_a_node_does_not_wait_for_a_systemd_that_has_frozen(tmp_path: Path) -> None:
    """Its socket takes only so many messages; the rest are logged as lost, and the heartbeats go on."""
    log = io.StringIO()
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        supervisor = Supervisor(
            LogWriter("n1", wall_clock=lambda: 0.0, stream=log), {"NOTIFY_SOCKET": str(tmp_path / "notify")}
        )
        while "systemd.not_told" not in log.getvalue():
            supervisor.tell("WATCHDOG=1")
        assert systemd.recv(4096) == b"WATCHDOG=1"


def test_a_node_without_its_systemd_says_so_once(tmp_path: Path) -> None:
    """In a container, the variables may be those of another machine."""
    log = io.StringIO()
    environment = {"NOTIFY_SOCKET": str(tmp_path / "gone"), "WATCHDOG_USEC": "soon"}
    supervisor = Supervisor(LogWriter("n1", wall_clock=lambda: 0.0, stream=log), environment)
    for _ in range(3):
        supervisor.tell("WATCHDOG=1")
    assert log.getvalue().count("systemd.not_told") == 1
