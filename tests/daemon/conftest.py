"""Fixtures that several test files of the daemon share."""

from pathlib import Path

import pytest

from tests.daemon.loop_helpers import LOOPS, Run
from tests.daemon.tls_helpers import NODE, Files, Running
from tests.support.certificates import authority


@pytest.fixture(params=sorted(LOOPS))
def run(request: pytest.FixtureRequest) -> Run:
    """Run a coroutine on asyncio's own loop, and on the fastest that is installed."""
    return Run(request.param)


@pytest.fixture
def files(tmp_path: Path) -> Files:
    return Files(tmp_path)


@pytest.fixture
def node(tmp_path: Path) -> Running:
    authority().issue(tmp_path / "tls", NODE)
    return Running(tmp_path)
