"""Real `raftnode` processes on loopback, for tests. They never outlive the process that started them."""

import contextlib
import functools
import os
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

import tomli_w

from raftnode.client.connections.tls import TlsConfig
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import ask_all
from raftnode.config import data_files
from raftnode.config.cluster_file import ClusterFile
from raftnode.provisioning.format import format_node
from raftnode.wire.client import GetStatus, NodeStatus

READY_SECONDS: Final = 30.0
"""How long a test waits for anything. This is enough on a busy machine."""

LOG_LINES: Final = 20
"""How many lines of a node's log an error shows."""

Settings = Mapping[str, Mapping[str, object]]
"""The contents of a node.toml."""

_WATCHDOG: Final = """
import os, signal, sys, time
signal.signal(signal.SIGHUP, signal.SIG_IGN)
while os.getppid() == int(sys.argv[1]):
    time.sleep(0.2)
os.killpg(0, signal.SIGKILL)
"""


def reserve_port(port: int = 0) -> socket.socket:
    """Reserve a port on loopback until the returned socket is closed; 0: the system chooses the port.

    The socket is bound but does not listen, so a node can bind the port too, and no other test gets it.
    """
    holder = socket.socket()
    try:
        # With this option set before bind(), two holders could get the same given port.
        if port == 0:
            holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", port))
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    except OSError:
        holder.close()
        raise
    return holder


@contextlib.contextmanager
def reserved_ports(count: int) -> Iterator[list[int]]:
    """Reserve `count` ports that the system chooses."""
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(reserve_port()).getsockname()[1] for _ in range(count)]


def start_module(*arguments: str, log: Path, stdin: int = subprocess.DEVNULL) -> subprocess.Popen[bytes]:
    """Run a module as a process that is killed when this one ends, however that happens.

    Its output is appended to `log`. Ctrl-C at the terminal does not reach it: a test may need it to clean up.
    """
    with log.open("ab") as file:
        return subprocess.Popen(
            # -P: a queue.py in the user's working directory must not replace that of Python.
            [sys.executable, "-P", "-m", *arguments],
            stdin=stdin,
            stdout=file,
            stderr=file,
            process_group=watched_group(os.getpid()),
        )


@functools.cache
def watched_group(owner: int) -> int:
    """Return a process group that a watchdog kills soon after its parent, the process `owner`, has ended.

    The watchdog polls its parent's id. A parent-death signal would also come when only the thread that started a node
    ends; a pipe would stay open in forked children of `owner`; a pidfd needs Linux 5.3. It ignores SIGHUP, which the
    kernel sends to a group with a stopped process when the last parent of the group's processes ends.
    """
    files = [(os.POSIX_SPAWN_OPEN, descriptor, os.devnull, os.O_RDWR, 0) for descriptor in range(3)]
    command = [sys.executable, "-I", "-S", "-c", _WATCHDOG, str(owner)]
    return os.posix_spawn(sys.executable, command, os.environ, file_actions=files, setpgroup=0)


class NodeProcesses:
    """The nodes n1, n2, ... of one cluster, each in its own process.

    `addresses` are the members' addresses. `listen` are the addresses where the nodes listen, if these differ.
    Each node's data directory and log are in `path`.
    """

    def __init__(
        self,
        path: Path,
        addresses: Sequence[str],
        settings: Settings | None = None,
        *,
        listen: Sequence[str] = (),
        cluster_name: str = "test",
    ) -> None:
        self.path = path
        self.names = [f"n{number}" for number in range(1, len(addresses) + 1)]
        self.addresses = dict(zip(self.names, addresses, strict=True))
        self.silent: set[str] = set()
        """The nodes not to ask for their status, because they cannot answer."""
        self.trust: TlsConfig | None = None
        """The credentials for asking the nodes; None: they speak no TLS."""
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        nodes = [
            {"id": number, "name": name, "address": self.addresses[name], "data_dir": str(self.data_dir(name))}
            for number, name in enumerate(self.names, 1)
        ]
        self.cluster_file = path / "cluster.toml"
        self.cluster_file.write_text(tomli_w.dumps({"cluster": {"name": cluster_name}, "node": nodes}))
        file = ClusterFile.load(self.cluster_file)
        self.cluster_id = file.id
        for number, name in enumerate(self.names):
            # The function behind `raftnode format`: a process for each node would take long.
            format_node(file, name, None)
            own = {**(settings or {}), **({"node": {"listen": listen[number]}} if listen else {})}
            if own:
                (self.data_dir(name) / data_files.SETTINGS).write_text(tomli_w.dumps(own))

    @property
    def endpoints(self) -> list[str]:
        """The members' addresses."""
        return list(self.addresses.values())

    def data_dir(self, name: str) -> Path:
        """Return a node's data directory."""
        return self.path / "data" / name

    def log_file(self, name: str) -> Path:
        """Return the file with a node's standard output and error."""
        return self.path / f"{name}.log"

    def log_text(self, name: str) -> str:
        """Return what the node has written to its log, over all its runs."""
        file = self.log_file(name)
        return file.read_text() if file.exists() else ""

    def pid(self, name: str) -> int:
        """Return the process id of a running node."""
        return self._processes[name].pid

    @property
    def running(self) -> list[str]:
        """The nodes whose processes have not ended."""
        return [name for name, process in self._processes.items() if process.poll() is None]

    def start(self, *names: str, program: Sequence[str] = ("raftnode",)) -> None:
        """Start nodes that do not run; without names, all. `program`: a module that runs in raftnode's place."""
        for name in names or set(self.names).difference(self.running):
            if name in self.running:
                raise ValueError(f"{name} is running")
            data_dir = str(self.data_dir(name))
            self._processes[name] = start_module(*program, "run", "--data-dir", data_dir, log=self.log_file(name))

    def kill(self, *names: str) -> None:
        """Send SIGKILL to nodes, and wait until their processes have ended; without names, to all that run."""
        for name in names or list(self._processes):
            self._processes[name].kill()
        for name in names or list(self._processes):
            self._processes.pop(name).wait()

    def signal(self, name: str, number: int) -> None:
        """Send a signal to a node's process."""
        self._processes[name].send_signal(number)

    def statuses(self) -> dict[str, NodeStatus]:
        """Return the status of every node that answers."""
        asked = [address for name, address in self.addresses.items() if name not in self.silent]
        found = ask_all(asked, GetStatus(0), Deadline(5.0), trust=self.trust)
        return {answer.status.node_name: answer.status for answer in found.answers.values()}

    def wait_for(self, what: str, condition: Callable[[dict[str, NodeStatus]], bool]) -> dict[str, NodeStatus]:
        """Ask all nodes until `condition` holds for their statuses, and return these. Raises AssertionError."""
        deadline = Deadline(READY_SECONDS)
        while True:
            statuses = self.statuses()
            if condition(statuses):
                return statuses
            if not deadline.pause():
                logs = "\n".join(map(self._log_end, self.names))
                raise AssertionError(f"timed out after {READY_SECONDS:.0f} s: {what}; {statuses}\n{logs}")

    def wait_started(self, *names: str) -> None:
        """Wait until these nodes answer; without names, all. Raises AssertionError as soon as one of them has ended."""

        def started(statuses: dict[str, NodeStatus]) -> bool:
            for name in names or self.names:
                code = self._processes[name].poll()
                if code is not None:
                    raise AssertionError(f"{name} did not start: exit code {code}\n{self._log_end(name)}")
            return statuses.keys() >= set(names or self.names)

        self.wait_for("nodes answer", started)

    def wait_leader(self, but: Sequence[str] = ()) -> str:
        """Wait until a node leads and a majority follows it; return its name. The nodes in `but` do not count."""

        def leaders(statuses: dict[str, NodeStatus]) -> list[str]:
            return [
                name
                for name, status in statuses.items()
                if status.role == "leader"
                and name not in but
                and 2 * sum(s.leader_id == status.node_id and s.term == status.term for s in statuses.values())
                > sum(m.kind == "voter" for m in status.members)
            ]

        return leaders(self.wait_for("a leader", lambda statuses: bool(leaders(statuses))))[0]

    def _log_end(self, name: str) -> str:
        lines = self.log_text(name).splitlines()[-LOG_LINES:]
        return "\n".join([f"the end of {self.log_file(name)}:", *lines])
