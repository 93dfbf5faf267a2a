"""A cluster of real nodes for the tests of a service. A test can kill, freeze and partition its nodes."""

import contextlib
import os
import shutil
import signal
import socket
import uuid
from collections.abc import Callable, Collection, Iterator, Sequence
from pathlib import Path
from typing import Any, Final, Self

from raftnode.client import Client
from raftnode.client.variables import EndpointSource, variables_for
from raftnode.testing.nodes import READY_SECONDS, NodeProcesses, reserved_ports, start_module

SETTINGS: Final = {"raft": {"election_timeout_min": "500ms", "election_timeout_max": "1s"}}
"""Half the defaults: a frozen leader is soon replaced, and a busy machine rarely delays a heartbeat for that long."""


class ProxyProcess:
    """A process with a proxy in front of each node of a cluster.

    With a thread instead, Python would warn at every `os.fork()` of a test, and a forked child would keep the
    connections open that a proxy closes.

    `ports` are the proxies' ports, `target_ports` the nodes' own, both in the order of the nodes' numbers.
    """

    def __init__(self, ports: Sequence[int], target_ports: Sequence[int], log: Path) -> None:
        self._log = log
        self._control, theirs = socket.socketpair()
        with theirs:
            pairs = [f"{port}:{target}" for port, target in zip(ports, target_ports, strict=True)]
            self._process = start_module("raftnode.testing.proxy", *pairs, log=log, stdin=theirs.fileno())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._process.wait()
        self._control.close()

    def cut(self, nodes: Collection[int]) -> None:
        """From now on, carry nothing to or from these nodes, and everything between the others."""
        self._control.sendall(" ".join(map(str, nodes)).encode() + b"\n")
        if not self._control.recv(1):
            raise AssertionError(f"the proxies exited with code {self._process.wait()}: see {self._log}")


class Fault:
    """A frozen or partitioned node. `with` undoes the fault at the end of the block, and yields the node's name.

    Attributes:
        name: The node's name.
    """

    def __init__(self, name: str, undo: Callable[[str], None]) -> None:
        self.name = name
        self._undo = undo

    def __enter__(self) -> str:
        return self.name

    def __exit__(self, *_: object) -> None:
        self._undo(self.name)


class RaftCluster:
    """Three nodes, n1, n2 and n3, in their own processes: the fixture `raft_cluster`.

    Faults take effect before the call returns. It does not wait for the next leader, because the service under test
    should survive the election; `wait_leader()` does.

    A method raises ValueError if no node has the name, if a node to kill or freeze is down, or if a node to start runs.
    """

    def __init__(self, nodes: NodeProcesses, proxies: ProxyProcess, resources: contextlib.ExitStack) -> None:
        self._nodes = nodes
        self._proxies = proxies
        self._resources = resources
        self._frozen: set[str] = set()
        self._cut: set[str] = set()

    @property
    def names(self) -> list[str]:
        """The nodes' names, in the order of `endpoints`."""
        return list(self._nodes.names)

    @property
    def endpoints(self) -> list[str]:
        """The nodes' addresses, each as "host:port"."""
        return self._nodes.endpoints

    @property
    def endpoints_string(self) -> str:
        """The nodes' addresses as "host:port,...", for an option of the service."""
        return ",".join(self.endpoints)

    @property
    def environment(self) -> dict[str, str]:
        """This process's environment with the cluster's variables, for the `env=` of a subprocess.

        In it, `Client.from_environment()` and raftctl reach this cluster. The variables of your own cluster, such as
        RAFTCTL_CREDENTIALS, are empty.
        """
        return os.environ | variables_for(EndpointSource(tuple(self.endpoints), self._nodes.cluster_id))

    def client(self, *, timeout: float = READY_SECONDS, **options: Any) -> Client:
        """Return a new client of the cluster, which is closed after the test. It takes the options of `Client`.

        The long default timeout is for busy machines. Give a short one if the test expects an operation to fail.
        """
        return self._resources.enter_context(Client(self.endpoints, timeout=timeout, **options))

    def wait_leader(self) -> str:
        """Wait until a node that is neither frozen nor partitioned leads a majority; return its name."""
        return self._nodes.wait_leader()

    def followers(self) -> list[str]:
        """Wait for a leader; return the names of the other nodes that are not killed, frozen or partitioned."""
        leader = self.wait_leader()
        return sorted(set(self._nodes.running) - self._nodes.silent - {leader})

    def kill(self, name: str | None = None) -> str:
        """Kill a node's process with SIGKILL; without a name, the leader's. Return the name, for `start()`.

        Killing a frozen node ends its freeze. A partitioned node stays partitioned.
        """
        name = self._running_node(name)
        self._nodes.kill(name)
        self._frozen.discard(name)
        self._update_silent()
        return name

    def kill_leader(self) -> str:
        """Kill the leader's process with SIGKILL; return the node's name."""
        return self.kill()

    def start(self, name: str) -> None:
        """Start a killed node again, on the data that it had, and wait until it answers."""
        self._check_name(name)
        self._nodes.start(name)
        if name not in self._cut:
            self._nodes.wait_started(name)

    def freeze(self, name: str | None = None) -> Fault:
        """Stop a node's process with SIGSTOP; without a name, the leader's. Its connections stay open."""
        name = self._running_node(name)
        self._nodes.signal(name, signal.SIGSTOP)
        # The signal takes effect a little later than it is sent.
        os.waitid(os.P_PID, self._nodes.pid(name), os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        self._frozen.add(name)
        self._update_silent()
        return Fault(name, self._thaw)

    def cut(self, name: str | None = None) -> Fault:
        """Partition a node from the other nodes and from all clients; without a name, the leader.

        No data reaches or leaves it, but no connection breaks. What was sent arrives when the fault is undone.
        """
        name = name or self.wait_leader()
        self._check_name(name)
        self._set_cut(self._cut | {name})
        return Fault(name, lambda name: self._set_cut(self._cut - {name}))

    def heal(self) -> None:
        """Undo every `freeze()` and `cut()`. A killed node stays down: see `start()`."""
        for name in list(self._frozen):
            self._thaw(name)
        self._set_cut(set())

    def _check_name(self, name: str) -> None:
        if name not in self.names:
            raise ValueError(f"there is no node {name!r}: the nodes are {', '.join(self.names)}")

    def _running_node(self, name: str | None) -> str:
        """Return `name`, or without one the leader's. Raises ValueError unless that node runs."""
        name = name or self.wait_leader()
        self._check_name(name)
        if name not in self._nodes.running:
            raise ValueError(f"{name} is not running")
        return name

    def _thaw(self, name: str) -> None:
        if name in self._frozen:
            self._nodes.signal(name, signal.SIGCONT)
            self._frozen.remove(name)
            self._update_silent()

    def _set_cut(self, names: set[str]) -> None:
        self._proxies.cut([self._nodes.names.index(name) + 1 for name in names])
        self._cut = names
        self._update_silent()

    def _update_silent(self) -> None:
        self._nodes.silent = self._frozen | self._cut


@contextlib.contextmanager
def running_cluster(path: Path) -> Iterator[RaftCluster]:
    """Run a new cluster of three nodes, with a leader. Its logs stay in `path`."""
    with contextlib.ExitStack() as stack:
        ports = stack.enter_context(reserved_ports(6))
        public, own = ports[:3], ports[3:]
        proxies = stack.enter_context(ProxyProcess(public, own, path / "proxies.log"))
        nodes = NodeProcesses(path, _addresses(public), SETTINGS, listen=_addresses(own), cluster_name=_unique_name())
        stack.enter_context(_running(nodes))
        yield RaftCluster(nodes, proxies, stack)


@contextlib.contextmanager
def running_node(path: Path) -> Iterator[str]:
    """Run a new cluster of one node; give its address. Its log stays in `path`."""
    with reserved_ports(1) as ports:
        nodes = NodeProcesses(path, _addresses(ports), SETTINGS, cluster_name=_unique_name())
        with _running(nodes):
            yield nodes.endpoints[0]


@contextlib.contextmanager
def _running(nodes: NodeProcesses) -> Iterator[None]:
    try:
        nodes.start()
        nodes.wait_started()
        nodes.wait_leader()
        yield
    finally:
        nodes.kill()
        # pytest keeps the directories of three runs.
        shutil.rmtree(nodes.path / "data")


def _addresses(ports: Sequence[int]) -> list[str]:
    return [f"127.0.0.1:{port}" for port in ports]


def _unique_name() -> str:
    """Return a new cluster name.

    The cluster id is derived from it, so a client of an earlier test is refused even if a port is used again.
    """
    return f"test-{uuid.uuid4()}"
