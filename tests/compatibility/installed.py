"""Runs the programs of an installed release, and clusters that mix them with those of this checkout."""

import os
import shlex
import shutil
import subprocess
from pathlib import Path

import tomli_w

from raftnode.testing.nodes import Settings, watched_group
from tests.compatibility.releases import ROOT
from tests.support.processes import ProcessCluster, python_module


def program(release: Path | None, name: str) -> list[str]:
    """Return how to run a program of an installed release; None: of this checkout."""
    return [str(release / name)] if release else python_module(name)


def environment(release: Path | None) -> dict[str, str]:
    """Return an environment in which Python finds the packages of a release, or of this checkout."""
    known = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "RAFT"))}
    return known if release else known | {"PYTHONPATH": str(ROOT)}


class MixedCluster(ProcessCluster):
    """Three nodes that a release has formatted. Each runs with that release or with this version."""

    def __init__(self, path: Path, release: Path, settings: Settings) -> None:
        super().__init__(path, 3, settings)
        for name in self.names:
            shutil.rmtree(self.data_dir(name))
            format_node = ("format", "--cluster-file", str(self.cluster_file), "--name", name)
            command = [*program(release, "raftnode"), *format_node]
            subprocess.run(command, env=environment(release), check=True, capture_output=True)
            (self.data_dir(name) / "node.toml").write_text(tomli_w.dumps(settings))

    def command(self, name: str, release: Path | None) -> list[str]:
        """Return the command line that runs a node."""
        return [*program(release, "raftnode"), "run", "--data-dir", str(self.data_dir(name))]

    def run(self, name: str, release: Path | None) -> None:
        """Start a node with the programs of a release."""
        command = self.command(name, release)
        with self.log_file(name).open("ab") as log:
            self._processes[name] = subprocess.Popen(
                command,
                env=environment(release),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                process_group=watched_group(os.getpid()),
            )

    def replace(self, name: str, release: Path | None) -> None:
        """Stop a node, start it with the programs of a release, and wait until it follows."""
        assert self.stop(name) == 0
        self.run(name, release)
        self.must(None, "wait --health healthy --timeout 30s")

    def lead(self, name: str) -> None:
        """Let a node lead, when all nodes are up."""
        self.must(None, "wait --health healthy --timeout 30s")
        self.must(None, f"member transfer {name}")

    def raftctl_of(self, release: Path | None, line: str) -> subprocess.CompletedProcess[str]:
        """Run a command line of a release's raftctl beside the data directories, with JSON as its output."""
        cluster = {"RAFTCTL_ENDPOINTS": ",".join(self.endpoints), "RAFTCTL_CONFIG": str(self.path / "contexts.toml")}
        command = [*program(release, "raftctl"), *shlex.split(line)]
        if "-o" not in command:
            command += ["-o", "json"]
        return subprocess.run(
            command,
            cwd=self.path,
            env=environment(release) | cluster,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=60,
        )

    def must(self, release: Path | None, line: str) -> str:
        """Run a command line that has to succeed, and return what it prints."""
        done = self.raftctl_of(release, line)
        assert done.returncode == 0, (release, line, done.stderr)
        return done.stdout
