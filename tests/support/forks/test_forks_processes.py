"""A fork must behave as the program that it replaces, or the tests with forks would prove less."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from raftctl.launcher.processes import locked_by
from tests.support.forks.client import Fork
from tests.support.processes import ProcessCluster, running_cluster
from tests.support.waiting import wait_until


def parent_of(pid):
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])


def test_the_nodes_of_a_cluster_are_forks_of_different_servers(tmp_path):
    with running_cluster(tmp_path) as cluster:
        assert {type(process) for process in cluster._processes.values()} == {Fork}
        assert len({parent_of(parent_of(cluster.pid(name))) for name in cluster.names}) == 3
        assert locked_by(str(cluster.data_dir("n1"))) == cluster.pid("n1")
        assert cluster.stop("n1") == 0
        cluster.signal("n2", signal.SIGKILL)
        assert cluster.wait_exit("n2") == -signal.SIGKILL


@pytest.mark.parametrize(("variable", "is_fork"), [("COLOR", True), ("PYTHONHASHSEED", False)])
@pytest.mark.parametrize(("end", "code"), [("TERM", 0), ("KILL", 137)])
def test_a_node_of_a_script_inherits_from_it_and_ends_with_its_process(tmp_path, variable, is_fork, end, code):
    """A variable that Python reads at its start prevents the fork."""
    data = ProcessCluster(tmp_path, 1).data_dir("n1")
    line = [sys.executable, "-P", "-m", "raftnode", "run", "--data-dir", "data/n1"]
    script = f'umask 027; ulimit -c 7; {variable}=1 "$@" 5>five & echo $!; read -r; kill -{end} $!; wait $!'
    words = ["bash", "-c", script, "-", *line]
    with subprocess.Popen(words, cwd=tmp_path, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as shell:
        started = int(shell.stdout.readline())
        node = Path("/proc", str(pid := wait_until(lambda: locked_by(str(data)))))
        assert (pid != started) == is_fork
        assert (node / "cmdline").read_text().split("\0") == [*line, ""]
        assert f"{variable}=1" in (node / "environ").read_text().split("\0")
        assert "Umask:\t0027" in (node / "status").read_text()
        assert " 7168 " in (node / "limits").read_text()
        assert os.path.samefile(node / "fd/5", tmp_path / "five")
    assert shell.returncode == code
    wait_until(lambda: locked_by(str(data)) is None)


def test_a_command_of_a_script_has_its_output_and_exit_code():
    script = '"$0" -m raftctl context use absent; echo $?; "$0" -m raftnode --version; echo $?'
    forked, real = (
        subprocess.run(["sh", "-c", script, sys.executable], env=os.environ | more, capture_output=True, text=True)
        for more in ({}, {"PYTHONHASHSEED": "1"})
    )
    assert (forked.stdout, forked.stderr) == (real.stdout, real.stderr)
    assert forked.stdout.startswith("3\nraftnode ")
    assert "no context" in forked.stderr
