"""A machine with its own network, mounts and processes. It has no route to this one, so any port is free there."""

import contextlib
import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.containers.container import BRIDGE, SUBNET
from tests.containers.images import STATE_VARIABLE
from tests.support.documents import shell_environment
from tests.support.paths import ROOT

ADDRESS = SUBNET[1]
"""Where containers reach the host."""

NAMESPACES = ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
# Its first process waits for the end of its input. All other processes end with it.
BOOT = f"""
    mount -t tmpfs tmpfs /run
    ip link set lo up
    ip link add {BRIDGE} up address 02:00:00:00:00:01 type bridge
    ip address add {ADDRESS}/{SUBNET.prefixlen} dev {BRIDGE}
    echo ready
    cat
"""


class Host:
    def __init__(self, home: Path, unshare: int) -> None:
        self.home = home
        own = f"/proc/{unshare}/ns"
        self._enter = ["nsenter", f"--net={own}/net", f"--mount={own}/mnt", f"--pid={own}/pid_for_children"]
        docker = home / "bin/docker"
        docker.parent.mkdir()
        python = f"PYTHONPATH={shlex.quote(str(ROOT))} exec {shlex.quote(sys.executable)}"
        docker.write_text(f'#!/bin/sh\n{python} -P -m tests.containers.docker "$@"\n')
        docker.chmod(0o755)
        self._environment = shell_environment(home) | {"HOME": str(home), STATE_VARIABLE: str(home / "docker")}
        Path(self._environment["RAFTCTL_CONFIG"]).touch()
        self._environment["PATH"] = f"{docker.parent}:{self._environment['PATH']}"

    def attempt(self, script: str, directory: Path | None = None) -> subprocess.CompletedProcess[str]:
        """Run a script up to its first failure. Redirect the output of what it leaves running."""
        command = [*self._enter, "env", "--chdir", directory or self.home, "bash", "-eo", "pipefail", "-c", script]
        return subprocess.run(command, env=self._environment, stdin=subprocess.DEVNULL, capture_output=True, text=True)

    def run(self, script: str, directory: Path | None = None) -> str:
        """Return the output of a script that must succeed."""
        done = self.attempt(script, directory)
        assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
        return done.stdout


@contextlib.contextmanager
def running_host(home: Path, *programs: str) -> Iterator[Host]:
    """Give a host, or skip the test if this machine cannot make one, or lacks one of the programs."""
    if missing := [name for name in ("ip", "unshare", "nsenter", *programs) if shutil.which(name) is None]:
        pytest.skip(f"not installed: {', '.join(missing)}")
    if os.geteuid() != 0 or subprocess.run([*NAMESPACES, "true"], capture_output=True).returncode != 0:
        pytest.skip("only root can make the namespaces")
    with subprocess.Popen([*NAMESPACES, "bash", "-ec", BOOT], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as first:
        assert first.stdout.readline() == b"ready\n"
        yield Host(home, first.pid)
