"""The CPU time of all servers for a request of etcd's API: three nodes with their gateways, and three members of etcd.

python -m tests.benchmarks.gateway [PROGRAM]    PROGRAM is etcd; by default the one in the PATH
"""

import asyncio
import contextlib
import http.client
import statistics
import sys
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import NamedTuple

import msgspec
from grpclib.client import Channel

from raftnode.gateway.as_json import to_json
from raftnode.gateway.messages import PutRequest, PutResponse, RangeRequest, RangeResponse
from tests.benchmarks.costs import cluster_of, processor_time
from tests.benchmarks.etcd import running_etcd
from tests.gateway.processes import Codec, Gateway, running_gateway, unary, wait_until

CALLERS, CALLS_EACH, ROUNDS, WATCHERS = 32, 100, 9, 1000
CALLS = {
    "Put": (lambda key: PutRequest(key=key, value=bytes(256)), PutResponse),
    "Range": (lambda key: RangeRequest(key=key), RangeResponse),
}


class Servers(NamedTuple):
    """The port of the leader or its gateway, and all processes."""

    port: int
    pids: list[int]


def by_json(method: str, port: int) -> None:
    """Each caller has a connection."""

    def call(caller: int) -> None:
        body = msgspec.json.encode(to_json(CALLS[method][0](b"%d" % caller)))
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
            for _ in range(CALLS_EACH):
                connection.request("POST", f"/v3/kv/{method.lower()}", body)
                response = connection.getresponse()
                text = response.read()
                assert response.status == 200, text

    with ThreadPoolExecutor(CALLERS) as pool:
        list(pool.map(call, range(CALLERS)))


def by_grpc(method: str, port: int) -> None:
    """The callers share a connection."""
    request, response = CALLS[method]

    async def call(channel: Channel, caller: int) -> None:
        for _ in range(CALLS_EACH):
            await unary(channel, f"KV/{method}", response)(request(b"%d" % caller))

    async def call_all() -> None:
        async with Channel("127.0.0.1", port, codec=Codec()) as channel:
            await asyncio.gather(*(call(channel, caller) for caller in range(CALLERS)))

    asyncio.run(call_all())


def cost(load: Callable[[int], None], servers: Servers) -> float:
    """Return the microseconds for one request."""
    before = sum(map(processor_time, servers.pids))
    load(servers.port)
    return (sum(map(processor_time, servers.pids)) - before) / (CALLERS * CALLS_EACH) * 1e6


def cost_beside(watchers: int, gateway: Gateway, servers: Servers) -> float:
    """Return the microseconds for one put in JSON, while idle watchers are open."""
    with contextlib.ExitStack() as watches:
        for _ in range(watchers):
            watches.enter_context(gateway.watch("aWRsZQ=="))  # the key "idle"
        wait_until(lambda: gateway.metric("watchers") == watchers)
        return cost(partial(by_json, "Put"), servers)


def main(program: str = "etcd") -> None:
    with contextlib.ExitStack() as stack:
        path = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        cluster, etcd = stack.enter_context(cluster_of()), stack.enter_context(running_etcd(program, path))
        gateways = {name: stack.enter_context(running_gateway(path, node)) for name, node in cluster.addresses.items()}
        gateway = gateways[cluster.wait_leader()]
        ours = Servers(gateway.port, [*map(cluster.pid, gateways), *(each.process.pid for each in gateways.values())])
        theirs = Servers(int(etcd.address.rpartition(":")[2]), etcd.pids)

        print("| CPU time per request, all servers | Gateway | etcd | Ratio |\n| --- | ---: | ---: | ---: |")
        for protocol, send in (("JSON", by_json), ("gRPC", by_grpc)):
            for method in CALLS:
                rounds = [[cost(partial(send, method), each) for each in (ours, theirs)] for _ in range(ROUNDS)]
                own, other = map(statistics.median, zip(*rounds, strict=True))
                print(f"| {method}, {protocol} | {own:,.0f} µs | {other:,.0f} µs | {own / other:.2f} |", flush=True)

        rounds = [[cost_beside(count, gateway, ours) for count in (1, WATCHERS)] for _ in range(ROUNDS)]
        few, many = map(statistics.median, zip(*rounds, strict=True))
        print(f"Put, JSON: {few:,.0f} µs beside one idle watcher, and {many:,.0f} µs beside {WATCHERS:,}")


if __name__ == "__main__":
    main(*sys.argv[1:])
