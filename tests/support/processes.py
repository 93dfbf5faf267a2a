"""Real `raftnode` processes on loopback, in a temporary directory, that are gone when the test is over."""

import atexit
import contextlib
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

from raftnode.testing.nodes import READY_SECONDS as READY_SECONDS
from raftnode.testing.nodes import NodeProcesses, Settings, reserve_port
from raftnode.wire.client import NodeStatus
from tests.support.forks.client import start_module

MEMORY_MAX = 400 * 1024 * 1024
"""More than any node may take, whatever others ask of it."""

PATIENT: dict[str, dict[str, object]] = {"raft": {"election_timeout_min": "2s", "election_timeout_max": "4s"}}
"""For a leader that has to stay: the machine may be busy with other tests."""

_reserved: list[socket.socket] = []


def free_ports(count: int) -> list[int]:
    """Return ports that the system chose. They stay reserved until the test or its fixture ends."""
    holders = [reserve_port(0) for _ in range(count)]
    _reserved.extend(holders)
    return [holder.getsockname()[1] for holder in holders]


def neighboring_ports(count: int) -> int:
    """Return the first of `count` ports in a row, which are reserved in the same way."""
    while True:
        row = [reserve_port(0)]
        base: int = row[0].getsockname()[1]
        try:
            for port in range(base + 1, base + count):
                row.append(reserve_port(port))
        except OSError, OverflowError:
            for holder in row:
                holder.close()
        else:
            _reserved.extend(row)
            return base


def hold_port(port: int) -> None:
    """Reserve a given port for as long as those of `free_ports()`. Raises OSError if another program has it."""
    if all(holder.getsockname()[1] != port for holder in _reserved):
        _reserved.append(reserve_port(port))


@contextlib.contextmanager
def releasing_ports() -> Iterator[None]:
    """Release the ports that the block reserves. Each is an open file, and select() takes only the first 1,024."""
    earlier = len(_reserved)
    try:
        yield
    finally:
        _release_ports(keep=earlier)


@atexit.register
def _release_ports(keep: int = 0) -> None:
    while len(_reserved) > keep:
        _reserved.pop().close()


def python_module(*arguments: str) -> list[str]:
    """Return the command line that runs a module of this checkout with this interpreter."""
    return [sys.executable, "-m", *arguments]


class ProcessCluster(NodeProcesses):
    """Nodes at ports that are reserved for as long as the tests run, with what tests of the programs need besides.

    `addresses` are where everybody else reaches the nodes, where that is not where they `listen`.
    """

    def __init__(
        self,
        path: Path,
        size: int = 3,
        settings: Settings | None = None,
        *,
        addresses: Sequence[str] = (),
        listen: Sequence[str] = (),
    ) -> None:
        addresses = addresses or [f"127.0.0.1:{port}" for port in free_ports(size)]
        super().__init__(path, addresses, settings, listen=listen)

    def start(self, *names: str, program: Sequence[str] = ("raftnode",)) -> None:
        """Start nodes as forks. Those of the shipped `RaftCluster` cannot be, because it waits for its children."""
        for name in names or set(self.names).difference(self.running):
            assert name not in self.running
            line = (*program, "run", "--data-dir", str(self.data_dir(name)))
            self._processes[name] = start_module(*line, log=self.log_file(name))

    def peak_bytes(self, name: str) -> int:
        """Return the most memory that a node's process has had."""
        status = Path(f"/proc/{self.pid(name)}/status").read_text()
        (line,) = (line for line in status.splitlines() if line.startswith("VmHWM"))
        return int(line.split()[1]) * 1024

    def open_files(self, name: str) -> int:
        """Return how many descriptors a node's process has: files and connections."""
        return len(os.listdir(f"/proc/{self.pid(name)}/fd"))

    def stop(self, name: str) -> int:
        """SIGTERM; return the exit code."""
        process = self._processes.pop(name)
        process.terminate()
        return process.wait(READY_SECONDS)

    def wait_exit(self, name: str) -> int:
        """Wait until a node's process ends by itself; return its exit code."""
        return self._processes.pop(name).wait(READY_SECONDS)

    def join(self, name: str, *options: str) -> None:
        """Make the running cluster take in a new node, and format its data directory."""
        (port,) = free_ports(1)
        address = f"127.0.0.1:{port}"
        self._raftnode(
            "join",
            "--cluster",
            ",".join(self.endpoints),
            "--name",
            name,
            "--address",
            address,
            "--data-dir",
            str(self.data_dir(name)),
            *options,
        )
        self.names.append(name)
        self.addresses[name] = address

    def add_voter(self, name: str) -> None:
        """Take in a new node, and give it a vote as soon as it has caught up."""
        self.join(name)
        self.start(name)
        done = self.raftctl("member", "add", name, "--address", self.addresses[name])
        assert done.stdout.startswith("changed: true"), done

    def wait_follows(self, name: str) -> None:
        """Wait until a node answers and knows a leader."""
        self.wait_for(f"{name} knows a leader", lambda found: name in found and found[name].leader_id is not None)

    def wait_caught_up(self) -> None:
        """Wait until every running node has applied all that the leader has committed."""

        def equal(statuses: dict[str, NodeStatus]) -> bool:
            indexes = {(s.commit_index, s.applied_index) for s in statuses.values()}
            return len(statuses) == len(self._processes) and len(indexes) == 1

        self.wait_for("all nodes equal", equal)

    def raftctl(self, *arguments: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run the command line against this cluster."""
        environment = os.environ | {"RAFTCTL_ENDPOINTS": ",".join(self.endpoints)}
        return subprocess.run(
            python_module("raftctl", *arguments),
            check=check,
            capture_output=True,
            text=True,
            env=environment,
            stdin=subprocess.DEVNULL,
            timeout=60,
        )

    def _raftnode(self, *arguments: str) -> None:
        done = subprocess.run(python_module("raftnode", *arguments), capture_output=True, text=True, timeout=60)
        assert done.returncode == 0, done.stderr


@contextlib.contextmanager
def running_cluster(
    path: Path, size: int = 3, settings: dict[str, dict[str, object]] | None = None
) -> Iterator[ProcessCluster]:
    """Give a cluster with a leader; kill what still runs at the end."""
    cluster = ProcessCluster(path, size, settings)
    try:
        cluster.start()
        cluster.wait_leader()
        yield cluster
    finally:
        cluster.kill()


@contextlib.contextmanager
def frozen(cluster: ProcessCluster, *names: str) -> Iterator[None]:
    """Stop these nodes with SIGSTOP until the block ends."""
    for name in names:
        cluster.signal(name, signal.SIGSTOP)
    try:
        yield
    finally:
        for name in names:
            cluster.signal(name, signal.SIGCONT)
