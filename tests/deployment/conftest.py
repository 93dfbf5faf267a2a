"""The machines of loopback.py, their operators, and the model of world.py, as fixtures."""

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftnode.testing.nodes import reserved_ports
from tests.deployment.loopback import Loopback
from tests.deployment.operators.team import Team
from tests.deployment.world import World


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Iterator[Loopback]:
    monkeypatch.chdir(tmp_path)
    with reserved_ports(1) as (port,):
        machines = Loopback(port, monkeypatch, capsys)
        yield machines
        for number in machines.numbers:
            machines.power_off(number)


@pytest.fixture
def team(site: Loopback, monkeypatch: pytest.MonkeyPatch) -> Iterator[Team]:
    """The report of a failed test shows the acts."""
    operators = Team(site, monkeypatch)
    yield operators
    print(*operators.acts, sep="\n", file=sys.stderr)


@pytest.fixture
def world() -> World:
    """Three modelled nodes with gateways. n1 leads."""
    formed = World()
    formed.deploy(gateways=True)
    formed.log.clear()
    return formed
