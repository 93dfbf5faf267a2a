"""The simulation as a program: a seed gives the same run in every process."""

import os
import subprocess
import sys

import pytest

from tests.simulation.world import World
from tests.support.paths import ROOT
from tests.support.scale import SECONDS_MAX

pytestmark = pytest.mark.timeout(SECONDS_MAX)


def test_a_seed_replays_to_the_byte() -> None:
    """Also in another process with other hashes: the same events in the same order, to the last one."""
    lines = []
    for hash_seed in ("1", "2"):
        command = [sys.executable, "-m", "tests.simulation", "--seed", "4711", "--events", "3000"]
        done = subprocess.run(
            command,
            cwd=ROOT,
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            capture_output=True,
            text=True,
            timeout=SECONDS_MAX,
            check=True,
        )
        lines.append(done.stdout.splitlines()[-1])
    assert "trace" in lines[0]
    assert lines[0] == lines[1]


def test_a_trace_changes_nothing() -> None:
    """A failure that is found without a trace is there again with one."""
    command = [sys.executable, "-m", "tests.simulation", "--seed", "11", "--events", "2000", "--trace"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=SECONDS_MAX, check=True)
    world = World(11, 2000)
    world.run()
    assert f"seed 11: {world.cluster.events} events, {len(world.history)} operations" in done.stdout.splitlines()[-1]
    assert len(done.stdout.splitlines()) > world.cluster.events
