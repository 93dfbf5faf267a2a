"""Real nodes that the test reaches only through forwarded ports, as in containers or through ssh tunnels.

    test, raftctl  ->  forwarded port  ->  member address  <-  the other members
    test, raftctl  ->  balancer        ->  a member address, by one of the POLICIES

This process cannot connect to a member address, because `refusing()` replaces the `connect` of its sockets. All
addresses are on loopback, so no name is looked up.
"""

import asyncio
import contextlib
import errno
import itertools
import os
import random
import socket
import threading
from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextvars import ContextVar
from pathlib import Path
from typing import Any
from unittest import mock

from raftnode.client.connections.guard import load_tls_config
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import ask_all
from raftnode.testing.proxy import Proxy
from raftnode.wire.client import GetStatus, NodeStatus
from tests.support.certificates import authority
from tests.support.forks.client import start_module
from tests.support.processes import PATIENT, READY_SECONDS, ProcessCluster, Settings

POLICIES = ("round robin", "random", "leader")

_is_forwarder = ContextVar("is_forwarder", default=False)


@contextlib.contextmanager
def refusing(is_refused: Callable[[str], bool]) -> Iterator[None]:
    """Fail each connection of this process to a "host:port" that `is_refused`. Only a forwarder is exempt."""
    real_connect, real_connect_ex = socket.socket.connect, socket.socket.connect_ex

    def has_no_route(address: Any) -> bool:
        return isinstance(address, tuple) and not _is_forwarder.get() and is_refused(f"{address[0]}:{address[1]}")

    def connect(own: socket.socket, address: Any) -> None:
        if has_no_route(address):
            raise OSError(errno.EHOSTUNREACH, os.strerror(errno.EHOSTUNREACH))
        real_connect(own, address)

    def connect_ex(own: socket.socket, address: Any) -> int:
        return errno.EHOSTUNREACH if has_no_route(address) else real_connect_ex(own, address)

    with mock.patch.multiple(socket.socket, connect=connect, connect_ex=connect_ex):
        yield


class Forwarder(Proxy):
    """Forwards each connection to the next of its targets. Like ssh, it accepts and closes if the target is down."""

    def __init__(self, targets: Sequence[str]) -> None:
        super().__init__(0, 0, lambda source, target: False)
        self.lead_to(targets)

    def lead_to(self, targets: Sequence[str]) -> None:
        """Send new connections to these addresses, beginning with the first."""
        self._ports = itertools.cycle([int(target.rpartition(":")[2]) for target in targets])

    @property
    def address(self) -> str:
        """Where it listens."""
        return f"127.0.0.1:{self.port}"

    async def admit(self, dialer: int) -> None:
        """Choose the target of this connection."""
        _is_forwarder.set(True)
        self._target_port = next(self._ports)


class Balancer(Forwarder):
    """Forwards each connection to the target that `choose` returns, or closes it for "". Open connections stay."""

    def __init__(self, choose: Callable[[], str]) -> None:
        super().__init__([])
        self._choose = choose

    async def admit(self, dialer: int) -> None:
        target = await asyncio.to_thread(self._choose)
        if not target:
            raise ConnectionRefusedError
        self.lead_to([target])
        await super().admit(dialer)


class ForwardedCluster(ProcessCluster):
    """Nodes with forwarded ports. `addresses` and `endpoints` are the member addresses, which only the nodes reach."""

    def __init__(self, path: Path, size: int, settings: Settings, *, tls: bool) -> None:
        super().__init__(path, size, settings)
        self.forwarded: dict[str, str] = {}
        """Each node's forwarded port, as "host:port"."""
        self.refused: list[str] = []
        """The member addresses that this process has tried to connect to, once for each try."""
        self.credentials: Path | None = None
        """The directory with an admin's certificate; None: the nodes speak no TLS."""
        if tls:
            for name in self.names:
                authority().issue(self.data_dir(name) / "tls", f"raft://test/node/{name}")
            self.credentials = authority().issue(path / "admin", "raft://test/client/alice?role=admin")
            self.trust = load_tls_config(self.credentials, "")
        self._forwarders: list[Forwarder] = []
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="forwarders", daemon=True)
        self._thread.start()
        for name in self.names:
            self.forwarded[name] = self.forward(name).address

    def ports(self, *names: str) -> str:
        """Return the forwarded ports of these nodes, as a value for `--endpoints`; without names, of all nodes."""
        return ",".join(self.forwarded[name] for name in names or self.names)

    def forward(self, *names: str) -> Forwarder:
        """Open another port. With several names, it is a round-robin balancer."""
        return self._open(Forwarder([self.addresses[name] for name in names]))

    def balancer(self, policy: str) -> str:
        """Open a balancer for all nodes, and return its address. The policy "leader" acts like a check of /leader."""
        if policy == "round robin":
            return self.forward(*self.names).address
        if policy == "leader":
            return self._open(Balancer(self._leader_address)).address
        # Drawing without replacement bounds a run of bad luck.
        rng, targets = random.Random(0), 2 * list(self.addresses.values())
        draws = itertools.cycle([target for _ in range(100) for target in rng.sample(targets, len(targets))])
        return self._open(Balancer(draws.__next__)).address

    def _leader_address(self) -> str:
        return next((status.address for status in self.statuses().values() if status.role == "leader"), "")

    def _open(self, forwarder: Forwarder) -> Forwarder:
        self._do(forwarder.start())
        self._forwarders.append(forwarder)
        return forwarder

    def disconnect(self, forwarder: Forwarder) -> None:
        """Break the open connections of a port, which stays open."""
        self._do(forwarder.stop())
        self._do(forwarder.start(forwarder.port))

    def join(self, name: str, *options: str) -> None:
        """Make the cluster take in a new node from the inside, and forward a port to it."""
        if self.credentials is not None:
            authority().issue(self.data_dir(name) / "tls", f"raft://test/node/{name}")
        super().join(name, *options)
        self.forwarded[name] = self.forward(name).address

    def rejoin(self, name: str) -> None:
        """Give a node an empty disk, and start it with the boot line. It becomes a member with a new id."""
        self.kill(name)
        directory = self.data_dir(name)
        lost = directory.rename(directory.with_name(f"lost-{name}"))
        directory.mkdir(0o700)
        for kept in ("node.toml", "tls"):
            if (lost / kept).exists():
                (lost / kept).rename(directory / kept)
        line = "raftnode", "run", "--cluster-file", str(self.cluster_file), "--name", name, "--rejoin"
        self._processes[name] = start_module(*line, log=self.log_file(name))

    def forget(self, name: str) -> None:
        """Kill a node that was removed, and leave it out of `ports()`."""
        self.kill(name)
        self.names.remove(name)
        del self.addresses[name], self.forwarded[name]

    def statuses(self) -> dict[str, NodeStatus]:
        """Return the status of every node that answers at its forwarded port."""
        asked = [address for name, address in self.forwarded.items() if name not in self.silent]
        found = ask_all(asked, GetStatus(0), Deadline(5.0), trust=self.trust)
        return {answer.status.node_name: answer.status for answer in found.answers.values()}

    def refuses(self, address: str) -> bool:
        """Whether this is a member address. If so, the try is recorded."""
        if address not in self.addresses.values():
            return False
        self.refused.append(address)
        return True

    def close(self) -> None:
        """Kill the nodes, and close the forwarded ports."""
        self.kill()
        for forwarder in self._forwarders:
            self._do(forwarder.stop())
        self._do(self._loop.shutdown_default_executor())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _do(self, work: Coroutine[Any, Any, None]) -> None:
        asyncio.run_coroutine_threadsafe(work, self._loop).result(READY_SECONDS)


@contextlib.contextmanager
def forwarded_cluster(
    path: Path, size: int = 3, settings: Settings = PATIENT, *, tls: bool = False
) -> Iterator[ForwardedCluster]:
    """Give a cluster with a leader, and refuse this process's connections to its member addresses."""
    with contextlib.closing(ForwardedCluster(path, size, settings, tls=tls)) as cluster, refusing(cluster.refuses):
        cluster.start()
        cluster.wait_started()
        cluster.wait_leader()
        yield cluster
