"""Every example in every --help is run as it is printed, one after the other, against a real cluster.

On macOS, an example works too, or says that it needs Linux. It then runs on Linux, because later ones depend on it.
"""

import os
import shlex
import signal
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.cli import registry
from raftctl.cluster.connection import Cluster
from raftctl.local.cluster_files import load_cluster_file
from raftctl.recovery.dated_id import dated_id
from raftnode.client.deadline import Deadline
from raftnode.command_line import help_screen
from raftnode.wire import kv
from raftnode.wire.leases import Grant
from tests.support.old_python import on_macos
from tests.support.processes import READY_SECONDS, free_ports, neighboring_ports, python_module

ORDER = (
    "cluster init",
    "cluster up",
    "cluster list",
    "wait",
    "status",
    "cluster health",
    "cluster verify",
    "cluster plan",
    "cluster apply",
    "doctor",
    "top",
    "clients",
    "kv put",
    "kv get",
    "kv history",
    "kv list",
    "kv incr",
    "kv cas",
    "kv txn",
    "kv delete",
    "kv restore",
    "kv watch",
    "kv export",
    "kv import",
    "kv usage",
    "lease list",
    "lease show",
    "lease revoke",
    "lock",
    "elect",
    "log info",
    "log range",
    "log tail",
    "log stats",
    "log diff",
    "log bisect",
    "log verify",
    "log export",
    "snapshot trigger",
    "snapshot list",
    "snapshot save",
    "snapshot verify",
    "snapshot inspect",
    "snapshot rehearse",
    "snapshot restore",
    "recover",
    "tls init",
    "tls node",
    "tls gateway",
    "tls client",
    "tls token",
    "tls renew",
    "tls status",
    "whoami",
    "events list",
    "events explain",
    "bundle create",
    "context set",
    "context use",
    "context show",
    "context list",
    "context delete",
    "config explain",
    "config effective",
    "metrics",
    "completion",
    "version",
    "member list",
    "member can-stop",
    "member drain",
    "member undrain",
    "member forget-gateway",
    "member update",
    "member add",
    "member promote",
    "member demote",
    "events tail",
    "member transfer",
    "member remove",
    "member replace",
    "cluster add",
    "cluster remove",
    "cluster restart",
    "cluster bench",
    "cluster down",
)
STREAMS = (
    "raftctl status --watch",
    "raftctl top --every",
    "raftctl clients --watch",
    "raftctl log tail -f",
    "raftctl kv watch",
    "raftctl elect",
    "raftctl events tail -f",
)
"""These go on until they are interrupted."""


def examples(path: str) -> list[str]:
    """Return the lines of a command's example."""
    return help_screen.examples(registry.load(path))


class Shell:
    """A directory, a shell in it, and what the addresses in the examples stand for."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.base = neighboring_ports(4)
        self.new = ""
        """Where the member listens that the examples have at 10.0.0.4:7001."""
        (path / "bin").mkdir()
        self.use("linux")
        endpoints = ",".join(f"127.0.0.1:{self.base + i}" for i in range(3))
        self.environment = os.environ | {
            "PATH": f"{path / 'bin'}:{os.environ['PATH']}",
            "RAFTCTL_ENDPOINTS": endpoints,
            "RAFTCTL_CONFIG": str(path / "contexts.toml"),
        }
        self.nodes: list[subprocess.Popen[bytes]] = []

    def use(self, system: str) -> None:
        """Let raftctl run on "linux" or "macos" from now on."""
        program = python_module("raftctl") if system == "linux" else on_macos("raftctl")
        script = self.path / "bin" / "raftctl"
        script.write_text(f'#!/bin/sh\nexec {shlex.join(program)} "$@"\n')
        script.chmod(0o755)

    def here(self, line: str) -> str:
        """Return an example with this machine's addresses, and shorter."""
        for given, meant in (
            ("--base-port 7001", f"--base-port {self.base}"),
            ("10.0.0.1:7001", f"127.0.0.1:{self.base}"),
            ("10.0.0.2:7001", f"127.0.0.1:{self.base + 1}"),
            ("10.0.0.4:7001", self.new),
            ("--connections 100 --seconds 5", "--connections 10 --seconds 0.3"),
            ("--from 1042", "--from 1"),
            ("--after 1042", "--after 0"),
            ("/srv/backups", "backups"),
            ("ssh backup1 cat demo.snap", "cat backup.snap"),
        ):
            line = line.replace(given, meant)
        return line

    def start(self, line: str) -> subprocess.Popen[str]:
        return subprocess.Popen(
            ["bash", "-c", line],
            cwd=self.path,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )

    def run(self, line: str, code: int = 0) -> str:
        """Run a line of shell, which must end with this exit code, and return what it prints."""
        process = self.start(self.here(line))
        out, err = process.communicate(timeout=60)
        assert process.returncode == code, f"{line}: exit code {process.returncode}\n{out}{err}"
        return out

    def interrupt(self, line: str) -> str:
        """Run a line until it prints a line, and interrupt it. It must die by SIGINT."""
        process = self.start(self.here(line))
        assert process.stdout is not None
        watchdog = threading.Timer(READY_SECONDS, process.kill)
        watchdog.start()
        first = process.stdout.readline()
        watchdog.cancel()
        os.killpg(process.pid, signal.SIGINT)
        rest, err = process.communicate(timeout=60)
        assert process.returncode == -signal.SIGINT, f"{line}: exit code {process.returncode}\n{err}"
        return first + rest

    def join(self, name: str, directory: str) -> None:
        """Have a new node join as a learner, and start it."""
        (port,) = free_ports(1)
        self.new = f"127.0.0.1:{port}"
        raftnode = shlex.join(python_module("raftnode"))
        self.run(
            f"{raftnode} join --cluster $RAFTCTL_ENDPOINTS --name {name} --address {self.new} --data-dir {directory}"
        )
        words = python_module("raftnode", "run", "--data-dir", str(self.path / directory))
        with (self.path / f"{directory}.log").open("ab") as log:
            self.nodes.append(subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log))


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[Shell]:
    made = Shell(tmp_path)
    try:
        yield made
    finally:
        made.use("linux")
        if (tmp_path / "demo" / "cluster.toml").exists():
            made.run("raftctl cluster down -f demo/cluster.toml --kill --timeout 10s")
        for node in made.nodes:
            node.kill()
            node.wait(READY_SECONDS)


def prepare(shell: Shell, path: str) -> None:
    """Make what an example takes for granted."""
    match path:
        case "kv watch":
            shell.run("raftctl kv put users/1 anna")
        case "lease list":
            with Cluster([f"127.0.0.1:{shell.base}"], Deadline(READY_SECONDS)) as cluster:
                cluster.write(kv.encode(Grant(0x694D77AA9E38260F, 600_000)))
        case "snapshot save":
            (shell.path / "backups").mkdir()
        case "snapshot restore":
            (shell.path / "new").mkdir()
            text = (shell.path / "demo" / "cluster.toml").read_text()
            old = load_cluster_file(str(shell.path / "demo" / "cluster.toml")).id
            (shell.path / "new" / "cluster.toml").write_text(text.replace(old, dated_id(time.time())))
        case "member add":
            shell.join("n4", "first-n4")
        case "member replace":
            shell.join("n4", "second-n4")


def needs_linux(path: str, line: str) -> bool:
    command = registry.load(path)
    return command.runs_nodes or (command.runs_program and " -- " in line)


@pytest.mark.parametrize("system", ["linux", "macos"])
def test_every_example_works_as_printed(shell: Shell, system: str) -> None:
    """A user who types what the help says gets what it says; only addresses and durations are others here."""
    # The example of deploy needs machines: see tests/deployment. That of tls revoke is below.
    assert sorted((*ORDER, "deploy", "tls revoke")) == sorted(registry.COMMANDS)
    said: dict[str, str] = {}
    for path in ORDER:
        prepare(shell, path)
        for line in examples(path):
            assert f"raftctl {path}" in line
            shell.use(system)
            if system == "macos" and needs_linux(path, line):
                assert "E_NEEDS_LINUX" in shell.run(f"{line} 2>&1", 2 if registry.load(path).runs_nodes else 125)
                shell.use("linux")
            said[path] = shell.interrupt(line) if line.startswith(STREAMS) else shell.run(line)
    assert "  HEALTHY  3/3 voters up" in said["cluster up"]
    assert "  EQUAL  3 of 3 members" in said["cluster verify"]
    assert (shell.path / "file").read_text() == "hello"
    assert said["kv incr"] == "5\n"
    assert said["log stats"].startswith("n1  ")
    assert (shell.path / "new" / "data" / "n1" / "node.toml").exists()
    assert said["member add"].startswith(f"changed: true  n4 at {shell.new.partition(':')[0]}:")
    assert said["member promote"] == "changed: false  n4 is a voter\n"
    assert said["member replace"].startswith(f"changed: true  n4 at {shell.new} ")
    assert '"errors":0' in said["cluster bench"]
    assert said["cluster down"].startswith("changed: true  stopped: ")


@pytest.mark.parametrize("system", ["linux", "macos"])
def test_the_example_of_a_revocation_works_in_a_cluster_with_tls(shell: Shell, system: str) -> None:
    (init,), (up,), (issue,), (revoke,) = map(examples, ("cluster init", "cluster up", "tls client", "tls revoke"))
    shell.run(f"{init} --tls && {up} && {issue}")
    shell.use(system)
    assert shell.run(revoke).startswith("changed: true  billing is revoked")
    shell.run("raftctl whoami --credentials demo/pki/billing", 9)


def test_without_tls_that_example_says_how_to_get_it(shell: Shell) -> None:
    for path in ("cluster init", "cluster up", "tls init", "tls node", "tls client"):
        shell.run(*examples(path))
    (revoke,) = examples("tls revoke")
    assert "\n  see MOVE A RUNNING CLUSTER TO TLS" in shell.run(f"{revoke} 2>&1", 9)
