"""The machines of loopback.py as a fixture."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from raftnode.testing.nodes import reserved_ports
from tests.deployment.loopback import Loopback


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Iterator[Loopback]:
    monkeypatch.chdir(tmp_path)
    with reserved_ports(1) as (port,):
        machines = Loopback(port, monkeypatch, capsys)
        yield machines
        for number in machines.numbers:
            machines.power_off(number)
