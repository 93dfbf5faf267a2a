"""The CPU time of all servers for a request of etcd's API: three nodes with their gateways, and three members of etcd.

python -m tests.benchmarks.gateway [PROGRAM]    PROGRAM is etcd; by default the one in the PATH

gRPC uses etcd's Go client, in gateway_load.go. On Debian 12: apt install golang-go golang-etcd-server-dev.
"""

import contextlib
import http.client
import os
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import NamedTuple

import msgspec

from raftnode.gateway.as_json import to_json
from raftnode.gateway.messages import PutRequest, RangeRequest
from tests.benchmarks.costs import cluster_of, processor_time
from tests.benchmarks.etcd import build_load, running_etcd
from tests.gateway.processes import Gateway, running_gateway
from tests.support.waiting import wait_until

ROUNDS, CALLERS, CALLS_EACH, WATCHERS, LEASES = 5, 32, 100, 1000, 10_000
JSON_CALLS = {"put": lambda key: PutRequest(key, bytes(256)), "range": RangeRequest}
GRPC_COUNTS = {
    "put": {1: 500, 100: 5000},
    "get": {1: 1000, 100: 10_000},
    "compare-and-swap": {1: 500, 100: 4000},
    "keep-alive": {1: 1000, 100: 20_000},
    "watch event": {1: 20_000, 100: 100_000},
    "watch event, own connections": {1: 20_000, 100: 100_000},
}
"""The requests or events of one round, by the number in flight."""
SETTLE_S = 0.1
"""The time in which the followers and their gateways finish their part."""


class Servers(NamedTuple):
    """The port of the leader or its gateway, and all processes."""

    port: int
    pids: list[int]


def by_json(method: str, port: int) -> None:
    """Each caller has a connection."""

    def call(caller: int) -> None:
        body = msgspec.json.encode(to_json(JSON_CALLS[method](b"%d" % caller)))
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
            for _ in range(CALLS_EACH):
                connection.request("POST", f"/v3/kv/{method}", body)
                response = connection.getresponse()
                text = response.read()
                assert response.status == 200, text

    with ThreadPoolExecutor(CALLERS) as pool:
        list(pool.map(call, range(CALLERS)))


@contextlib.contextmanager
def prepared(load: Path, port: int, kind: str, count: int, in_flight: int) -> Iterator[Callable[[], str]]:
    """Give a function that runs a load of the Go client, and returns its output."""

    def run() -> str:
        output, _ = process.communicate()
        assert process.returncode == 0, kind
        return output

    command = [load, f"127.0.0.1:{port}", kind, str(count), str(in_flight)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout.readline() == "ready\n", kind
        yield run


def cost(run: Callable[[], object], count: int, servers: Servers) -> float:
    """Return the microseconds for one of `count` requests."""
    time.sleep(SETTLE_S)
    before = sum(map(processor_time, servers.pids))
    run()
    time.sleep(SETTLE_S)
    return (sum(map(processor_time, servers.pids)) - before) / count * 1e6


def grpc_cost(load: Path, kind: str, in_flight: int, servers: Servers) -> float:
    count = GRPC_COUNTS[kind][in_flight]
    with prepared(load, servers.port, kind, count, in_flight) as run:
        return cost(run, count, servers)


def json_cost(method: str, servers: Servers) -> float:
    return cost(partial(by_json, method, servers.port), CALLERS * CALLS_EACH, servers)


def cost_beside(watchers: int, gateway: Gateway, servers: Servers) -> float:
    """Return the microseconds for one put in JSON, while idle watchers are open."""
    with contextlib.ExitStack() as watches:
        for _ in range(watchers):
            watches.enter_context(gateway.watch("aWRsZQ=="))  # the key "idle"
        wait_until(lambda: gateway.metric("watchers") == watchers)
        return json_cost("put", servers)


def main(program: str = "etcd") -> None:
    with contextlib.ExitStack() as stack:
        path = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        load = build_load("gateway_load.go", path)
        cluster, etcd = stack.enter_context(cluster_of()), stack.enter_context(running_etcd(program, path))
        gateways = {name: stack.enter_context(running_gateway(path, node)) for name, node in cluster.addresses.items()}
        gateway = gateways[cluster.wait_leader()]
        ours = Servers(gateway.port, [*map(cluster.pid, gateways), *(each.process.pid for each in gateways.values())])
        theirs = Servers(int(etcd.address.rpartition(":")[2]), etcd.pids)

        rows = {(kind, n): partial(grpc_cost, load, kind, n) for kind, counts in GRPC_COUNTS.items() for n in counts}
        rows |= {(f"{method} in JSON", CALLERS): partial(json_cost, method) for method in JSON_CALLS}
        print("| CPU time, all servers | In flight | Gateway | etcd | Ratio |\n| --- | ---: | ---: | ---: | ---: |")
        for (name, in_flight), measure in rows.items():
            rounds = [(measure(ours), measure(theirs)) for _ in range(ROUNDS)]
            own, other = map(statistics.median, zip(*rounds, strict=True))
            print(f"| {name} | {in_flight} | {own:,.1f} µs | {other:,.1f} µs | {own / other:.1f} |", flush=True)

        rounds = [[cost_beside(count, gateway, ours) for count in (1, WATCHERS)] for _ in range(ROUNDS)]
        few, many = map(statistics.median, zip(*rounds, strict=True))
        print(f"Put, JSON: {few:,.0f} µs beside one idle watcher, and {many:,.0f} µs beside {WATCHERS:,}")

        with prepared(load, ours.port, "leases", LEASES, 50) as run:
            os.kill(cluster.pid(cluster.wait_leader()), signal.SIGKILL)
            print(f"Of {LEASES:,} leases, {int(run()):,} survive a killed leader")


if __name__ == "__main__":
    main(*sys.argv[1:])
