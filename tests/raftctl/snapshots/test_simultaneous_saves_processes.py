"""Real commands that save into one directory at the same time."""

import sys
from contextlib import ExitStack
from pathlib import Path
from subprocess import PIPE, Popen

import pytest

from tests.raftctl.conftest import Cli
from tests.support.processes import READY_SECONDS, running_cluster

SAVE = """
import sys, types
from raftctl.commands.snapshot import save
from raftctl.main import run

def finish(*arguments, finish=save._finish):
    print("ready", flush=True)
    sys.stdin.read()
    finish(*arguments)

save._finish, save.time = finish, types.SimpleNamespace(time=lambda: float(sys.argv[1]))
sys.exit(run(sys.argv[2:]))
"""
"""Saves at a given time of day, and removes old backups only when its input ends."""


@pytest.mark.parametrize("keep", [1, 2])
def test_simultaneous_commands_leave_backups(tmp_path: Path, cli: Cli, keep: int) -> None:
    (backups := tmp_path / "backups").mkdir()
    with running_cluster(tmp_path, size=1) as cluster, ExitStack() as stack:
        assert cli(f"kv put a 1 -e {cluster.endpoints[0]}").code == 0
        words = ["snapshot", "save", "--to", backups, "--keep", str(keep), "-e", cluster.endpoints[0]]
        lines = [[sys.executable, "-c", SAVE, f"1800000000.{n}", *words] for n in range(3)]
        runs = [stack.enter_context(Popen(line, stdin=PIPE, stdout=PIPE)) for line in lines]
        assert [run.stdout.readline() for run in runs] == [b"ready\n"] * 3
        for run in runs:
            run.stdin.close()
        assert [run.wait(READY_SECONDS) for run in runs] == [0] * 3
    assert [cli(f"snapshot verify {file}").code for file in backups.iterdir()] == [0] * keep
