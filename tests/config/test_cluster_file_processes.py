"""Both programs read a cluster file alike."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.config.samples import CLUSTER


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ('name = "demo"', 'name = "demo x"'),
        ('"n2"', '"2"'),
        ("h2:7001", "a b:1"),
        ("h2:7001", "[foo]:1"),
        ("h2:7001", "host_[x]:1"),
        ("id = 2", "id = 2147483648"),
        ('name = "demo"', 'name = "demo"\nid = "a b"'),
    ],
)
def test_both_programs_refuse_the_same_files(tmp_path: Path, old: str, new: str) -> None:
    """What raftnode format would refuse on a machine is refused before by the raftctl commands that read the file."""
    file = tmp_path / "cluster.toml"
    file.write_text(
        CLUSTER.replace('address = "h2:7001"', 'address = "h2:7001"\ndata_dir = "data/n2"').replace(old, new)
    )
    format_node = [sys.executable, "-m", "raftnode.main", "format", "--cluster-file", str(file), "--name", "n1"]
    list_nodes = [sys.executable, "-m", "raftctl", "cluster", "list", "-f", str(file)]
    for command in (format_node, list_nodes):
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 2, (command, done)
        assert str(file) in done.stderr
