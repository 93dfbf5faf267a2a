"""Programs for the last release run unchanged."""

import subprocess
import sys
from pathlib import Path

from raftnode.testing.cluster import running_node
from tests.compatibility.releases import HERE, LAST


def test_the_programs_for_the_last_release_run(tmp_path: Path) -> None:
    """They get a node's address, and end with an error if anything is not as it was."""
    with running_node(tmp_path) as address:
        command = [sys.executable, HERE / LAST / "programs.py", address]
        done = subprocess.run(command, stderr=subprocess.PIPE, text=True)
    assert done.returncode == 0, done.stderr
