"""Programs for earlier releases run unchanged."""

import subprocess
import sys
from pathlib import Path

import pytest

from raftnode.testing.cluster import running_node
from tests.compatibility.releases import HERE


@pytest.mark.parametrize("program", sorted(HERE.glob("*/programs.py")), ids=lambda path: path.parent.name)
def test_a_program_for_an_earlier_release_runs(program: Path, tmp_path: Path) -> None:
    """It gets a node's address, and ends with an error if anything is not as it was."""
    with running_node(tmp_path) as address:
        done = subprocess.run([sys.executable, program, address], stderr=subprocess.PIPE, text=True)
    assert done.returncode == 0, done.stderr
