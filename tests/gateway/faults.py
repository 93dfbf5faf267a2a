"""Three nodes with a gateway each, and the faults that happen to them. A fault lasts for its `with` block."""

import contextlib
import signal
from collections import Counter
from collections.abc import Callable, Coroutine, Iterator
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

from raftnode.testing.proxy import Streams
from tests.faults.clusters import proxied_cluster
from tests.gateway.processes import Gateway
from tests.support.forks.client import start_module
from tests.support.processes import ProcessCluster, free_ports, frozen
from tests.support.proxy import Faults, FaultyProxy
from tests.support.waiting import wait_until

NODES = (1, 2, 3)
SOURCES = {node: f"127.0.0.{10 + node}" for node in NODES}
"""The address from which each gateway connects, so that the proxies can tell the gateways apart."""
SETTINGS: dict[str, dict[str, object]] = {
    "raft": {"election_timeout_min": "500ms", "election_timeout_max": "1s", "heartbeat_interval": "100ms"}
}
"""Elections are quick, and the shortest TTL is 3 seconds."""


class Deployment:
    """The nodes and their gateways. For the proxies, the gateway of node N has the number -N."""

    def __init__(self, path: Path, bug: str) -> None:
        self.cluster: ProcessCluster
        self.network: Faults
        self.gateways: dict[int, Gateway] = {}
        self.restarted: set[int] = set()
        self.connections: Counter[int] = Counter()
        """How many connections each gateway has opened."""
        self._path = path
        self._bug = bug
        self._ports = dict(zip(NODES, free_ports(len(NODES)), strict=True))

    def start(self, node: int) -> None:
        port, log = self._ports[node], self._path / f"gateway-{node}.log"
        options = "--node", self.cluster.addresses[f"n{node}"], "--listen", f"127.0.0.1:{port}"
        process = start_module("tests.gateway.program", SOURCES[node], self._bug, "gateway", *options, log=log)
        self.gateways[node] = Gateway(process, port, log)

    def kill(self, node: int) -> None:
        self.gateways[node].process.kill()
        self.gateways[node].process.wait()

    def is_healthy(self, node: int) -> bool:
        gateway = self.gateways[node]
        assert gateway.process.poll() is None, gateway.log.read_text()
        with gateway.connect() as connection:
            try:
                connection.request("GET", "/health")
            except ConnectionRefusedError:
                return False
            with connection.getresponse() as response:
                return response.status == 200


@contextlib.contextmanager
def deployed(path: Path, bug: str = "") -> Iterator[Deployment]:
    """Give healthy gateways, with the planted bug of this name. Afterwards, their logs must show no exception."""
    deployment = Deployment(path, bug)

    class Proxy(FaultyProxy):
        def flows(self, dialer: int, near: Streams, far: Streams) -> list[Coroutine[Any, Any, None]]:
            host, _ = near[1].get_extra_info("peername")
            gateway = next((node for node in NODES if SOURCES[node] == host), 0)
            deployment.connections[gateway] += 1
            return super().flows(dialer or -gateway, near, far)

    with proxied_cluster(path, settings=SETTINGS, kind=Proxy) as (cluster, network), contextlib.ExitStack() as stack:
        deployment.cluster, deployment.network = cluster, network.faults
        for node in NODES:
            deployment.start(node)
            stack.callback(deployment.kill, node)
        wait_until(lambda: all(map(deployment.is_healthy, NODES)))
        yield deployment
        for gateway in deployment.gateways.values():
            assert "Traceback" not in gateway.log.read_text()


Fault = Callable[[Deployment, int], AbstractContextManager[None]]


@contextlib.contextmanager
def kill_node(deployment: Deployment, node: int) -> Iterator[None]:
    deployment.cluster.kill(f"n{node}")
    yield
    deployment.cluster.start(f"n{node}")


def freeze_node(deployment: Deployment, node: int) -> AbstractContextManager[None]:
    return frozen(deployment.cluster, f"n{node}")


@contextlib.contextmanager
def partition_node(deployment: Deployment, node: int) -> Iterator[None]:
    """The node's gateway is on the same side, so it reaches only this node."""
    others = tuple(sign * other for other in NODES if other != node for sign in (1, -1))
    deployment.network.isolate(node, others)
    deployment.network.isolate(-node, others)
    yield
    deployment.network.heal()


@contextlib.contextmanager
def lose_responses(deployment: Deployment, node: int) -> Iterator[None]:
    """The gateway's requests arrive, but its connections break before the responses do."""
    deployment.network.stalled |= {(other, -node) for other in NODES}
    yield
    deployment.network.refused |= {(-node, other) for other in NODES}
    before = deployment.connections[node]
    wait_until(lambda: deployment.connections[node] > before)
    deployment.network.heal()


@contextlib.contextmanager
def kill_gateway(deployment: Deployment, node: int) -> Iterator[None]:
    deployment.restarted.add(node)
    deployment.kill(node)
    yield
    deployment.start(node)


@contextlib.contextmanager
def freeze_gateway(deployment: Deployment, node: int) -> Iterator[None]:
    deployment.gateways[node].process.send_signal(signal.SIGSTOP)
    yield
    deployment.gateways[node].process.send_signal(signal.SIGCONT)


@contextlib.contextmanager
def partition_gateway(deployment: Deployment, node: int) -> Iterator[None]:
    """The partition lasts until the gateway reports it."""
    deployment.network.isolate(-node, NODES)
    yield
    wait_until(lambda: not deployment.is_healthy(node))
    deployment.network.heal()


NODE_FAULTS: list[Fault] = [kill_node, freeze_node, partition_node]
GATEWAY_FAULTS: list[Fault] = [kill_gateway, freeze_gateway, partition_gateway, lose_responses]
