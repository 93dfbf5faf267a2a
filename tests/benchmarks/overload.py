"""What more than a cluster can take costs it: more requests, a follower that reads nothing, many idle connections."""

import resource
from contextlib import ExitStack, closing
from signal import SIGCONT, SIGSTOP
from typing import Final, NamedTuple

from raftctl.store.bench_load import run_load
from raftnode.client.connections.connection import Connection
from raftnode.client.deadline import Deadline
from raftnode.wire.client import ErrorCode
from tests.benchmarks.costs import SATURATED, cluster_of, nodes_of, once, rate, resident, silent

TWICE: Final = "2000 in flight for 20 s"
TWICE_SECONDS: Final = 20.0
FROZEN_SECONDS: Final = 10.0
IDLE: Final = 10_000
OPEN_FILES: Final = 2 * IDLE


class Overload(NamedTuple):
    """What twice the load at which a cluster is saturated does to it."""

    elections: float
    errors: float
    """Requests that failed, without those that were told to come back later."""
    p50: float
    """Latency against that at saturation; the same for `p99`."""
    p99: float
    memory: float
    """The most megabytes that the leader held."""


@once
def _overload() -> Overload:
    with cluster_of() as cluster:
        leader = cluster.wait_leader()
        term = cluster.statuses()[leader].term
        before = run_load(SATURATED, nodes_of(cluster), silent)
        twice = SATURATED._replace(depth=2 * SATURATED.depth, seconds=TWICE_SECONDS)
        found = run_load(twice, nodes_of(cluster), silent)
        return Overload(
            elections=max(status.term for status in cluster.statuses().values()) - term,
            errors=found.errors - found.failures[ErrorCode.BUSY.value],
            p50=found.percentile_ms(0.5) / before.percentile_ms(0.5),
            p99=found.percentile_ms(0.99) / before.percentile_ms(0.99),
            memory=cluster.peak_bytes(leader) / 1024**2,
        )


def twice_saturated(figure: str) -> float:
    """Return one of the figures of `Overload`."""
    return float(getattr(_overload(), figure))


@once
def _frozen_follower() -> tuple[float, float]:
    """Return the rate while a follower is frozen, against that before, and the megabytes that it costs the leader."""
    with cluster_of() as cluster:
        leader = cluster.wait_leader()
        load = SATURATED._replace(seconds=FROZEN_SECONDS)
        rate_before, memory_before = rate(cluster, load), resident(cluster)
        follower = next(name for name in cluster.names if name != leader)
        cluster.signal(follower, SIGSTOP)
        try:
            return rate(cluster, load) / rate_before, resident(cluster) - memory_before
        finally:
            cluster.signal(follower, SIGCONT)


def frozen_follower_rate() -> float:
    """The rate with a frozen follower, against that before."""
    return _frozen_follower()[0]


def frozen_follower_memory() -> float:
    """The megabytes that a frozen follower costs the leader: what it was sent and does not read."""
    return _frozen_follower()[1]


def idle_connections() -> float:
    """The rate while many clients are connected to the leader and ask for nothing, against that without them."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(OPEN_FILES, most), most))
    with cluster_of(settings={"limits": {"connections": OPEN_FILES}}) as cluster, ExitStack() as opened:
        before = rate(cluster)
        leader, guard = cluster.addresses[cluster.wait_leader()], nodes_of(cluster).guard
        for _ in range(IDLE):
            connection = opened.enter_context(closing(Connection(leader, guard)))
            connection.open(Deadline(5.0))
        return rate(cluster) / before
