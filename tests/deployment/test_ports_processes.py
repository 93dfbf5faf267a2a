"""A probe tells a port without a node from a port that may hide one. A local shell plays the machine."""

import select
import socket
from collections.abc import Iterator

import pytest

from raftctl.deploy.ports import Port, probe_from_here, probe_from_machine
from raftctl.deploy.ssh import Ssh


@pytest.fixture
def address(state: Port) -> Iterator[str]:
    """A loopback port in that state. If a listener's queue is full, Linux drops new connections as a firewall does."""
    with socket.socket() as server, socket.socket() as queued:
        server.bind(("127.0.0.1", 0))
        if state is not Port.REFUSED:
            server.listen(0)
        if state is Port.SILENT:
            queued.connect(server.getsockname())
            select.select([server], [], [])
        yield f"127.0.0.1:{server.getsockname()[1]}"


@pytest.mark.parametrize("state", Port)
def test_a_machine_reports_the_state_of_a_port(state: Port, address: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftctl.deploy.ssh.unattended_ssh", lambda host, user, script, options: ["sh", "-ec", script])
    assert probe_from_machine(Ssh("", 60), "m1", address) is state


@pytest.mark.parametrize("state", Port)
def test_this_computer_reports_the_state_of_a_port(state: Port, address: str) -> None:
    assert probe_from_here(address) is state
