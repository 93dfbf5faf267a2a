"""Real files in a program that forks."""

import subprocess
import sys

PROGRAM = """
import os, sys
from raftnode.storage.filesystem import RealFile
file = RealFile(sys.argv[1], os.open(sys.argv[1], os.O_RDWR))
if os.fork() == 0:
    print(file.size())
else:
    os.wait()
"""


def test_a_program_without_an_embedded_node_can_use_its_files_after_a_fork(tmp_path):
    """A service on the bare core may open its log, and then become a daemon."""
    (tmp_path / "log").write_bytes(b"12345")
    done = subprocess.run([sys.executable, "-c", PROGRAM, tmp_path / "log"], capture_output=True, text=True, check=True)
    assert done.stdout == "5\n", done.stderr
