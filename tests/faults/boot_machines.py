"""Directories that stand for machines. Each has its own cluster file, and runs the same boot line at every start."""

import shutil
import subprocess
from collections.abc import Callable, Mapping
from pathlib import Path

import tomli_w

from raftnode.client.connections.guard import load_tls_config
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import Answers, ask_all
from raftnode.config import data_files
from raftnode.testing.nodes import LOG_LINES
from raftnode.wire.client import GetStatus, StatusResult
from tests.simulation.boot.story import Listing
from tests.support.certificates import authority
from tests.support.forks.client import start_module
from tests.support.processes import free_ports

PATIENCE = 300.0
"""Seconds after which a test takes a condition for one that never comes."""

Found = Answers[StatusResult]


class BootMachines:
    def __init__(self, path: Path, kinds: Mapping[str, str], *, rejoin: bool, tls: bool) -> None:
        self._path, self._kinds, self._rejoin = path, kinds, rejoin
        self.addresses = {name: f"127.0.0.1:{port}" for name, port in zip(kinds, free_ports(len(kinds)), strict=True)}
        self.files: dict[str, Listing] = {}
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self.credentials = authority().issue(path / "admin", "raft://test/client/admin?role=admin") if tls else None
        """The operator's; None: the nodes have no TLS."""
        self.trust = load_tls_config(self.credentials)
        for name in kinds:
            (path / name).mkdir()
            (path / name / "node.toml").write_text(tomli_w.dumps({"tls": {"mode": "required"}} if tls else {}))
            if tls:
                authority().issue(path / name / "tls", f"raft://test/node/{name}")

    def give_file(self, name: str, listing: Listing) -> None:
        nodes = [{"name": each, "address": self.addresses[each], "kind": self._kinds[each]} for each in listing]
        copy = self._path / name / "cluster.toml.new"
        copy.write_text(tomli_w.dumps({"cluster": {"name": "test"}, "node": nodes}))
        copy.replace(copy.with_suffix(""))
        self.files[name] = listing

    def start(self, name: str) -> None:
        assert name not in self._processes, f"{name} runs"
        home = self._path / name
        line = ["run", "--cluster-file", str(home / "cluster.toml"), "--name", name]
        line += ["--data-dir", str(home / "data"), "--config", str(home / "node.toml")]
        if self.credentials is not None:
            line += ["--credentials", str(home / "tls")]
        if self._rejoin:
            line.append("--rejoin")
        self._processes[name] = start_module("raftnode", *line, log=home / "log")

    def kill(self, *names: str) -> None:
        """Send SIGKILL to these nodes; without names, to all."""
        processes = [self._processes.pop(name) for name in names or list(self._processes)]
        for process in processes:
            process.kill()
        for process in processes:
            process.wait()

    def release(self, name: str) -> subprocess.Popen[bytes]:
        """Return the process of a node that is expected to exit. The caller must end it."""
        return self._processes.pop(name)

    def wipe(self, name: str) -> None:
        shutil.rmtree(self._path / name / "data")

    def has_data(self, name: str) -> bool:
        return (self._path / name / "data" / data_files.IDENTITY).exists()

    def wait_for(self, what: str, condition: Callable[[Found], object]) -> Found:
        """Ask all nodes until `condition` holds for their answers. Fail as soon as one of them exits."""
        deadline = Deadline(PATIENCE)
        while True:
            for name, process in self._processes.items():
                assert process.poll() is None, f"{name} exits with {process.returncode}"
            found = ask_all(self.addresses.values(), GetStatus(0), Deadline(10.0), trust=self.trust)
            if condition(found):
                return found
            assert deadline.pause(), f"timed out: {what}"

    def log_ends(self) -> str:
        lines = []
        for log in sorted(self._path.glob("*/log")):
            lines += [f"the end of {log}:", *log.read_text().splitlines()[-LOG_LINES:]]
        return "\n".join(lines)
