"""What a cluster does besides its puts: short-lived clients with leases and watches, and backups."""

import itertools
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

from raftnode.client import Client
from raftnode.gateway import messages as etcd
from tests.gateway.links import LINKS, text
from tests.gateway.processes import WAIT_S, Gateway
from tests.support.processes import ProcessCluster

PREFIX = "leased/"
TTL_SECONDS = 10
VISIT_SECONDS = 0.5
BACKUP_SECONDS = 60


def visit_gateway(gateway: Gateway, number: int) -> None:
    """Watch a new key, and write it with a new lease. The protocols take turns, and half of the leases expire."""
    key, protocol = f"{PREFIX}etcd/{number}", LINKS[number % 2]
    with closing(protocol(gateway.port)) as link, closing(protocol(gateway.port)) as watcher:
        events = watcher.stream(etcd.WatchRequest(etcd.WatchCreateRequest(key.encode())))
        assert next(events)["created"]
        lease = int(link.call(etcd.LeaseGrantRequest(TTL_SECONDS))["ID"])
        link.call(etcd.PutRequest(key.encode(), b"here", lease))
        assert int(link.call(etcd.LeaseKeepAliveRequest(lease))["TTL"]) == TTL_SECONDS
        assert text(next(events)["events"][0]["kv"], "key") == key
        assert text(link.call(etcd.RangeRequest(key.encode()))["kvs"][0], "value") == "here"
        if number % 4 < 2:
            link.call(etcd.LeaseRevokeRequest(lease))


def visit_nodes(cluster: ProcessCluster, number: int) -> None:
    with Client(cluster.endpoints, timeout=WAIT_S) as client, client.lease(ttl=TTL_SECONDS) as lease:
        client.put(f"{PREFIX}native/{number}", "here", lease=lease)


def back_up(cluster: ProcessCluster, number: int) -> None:
    """The nodes take turns."""
    node = cluster.names[number % len(cluster.names)]
    cluster.raftctl("snapshot", "save", "--from", node, "--to", str(cluster.path / "backups"), "--keep", "2")


@contextmanager
def routine(cluster: ProcessCluster, gateway: Gateway) -> Iterator[Callable[[], None]]:
    """Repeat all of it in the background. Give a function that raises the error of a job that has failed."""
    ended = threading.Event()

    def repeat(seconds: float, job: Callable[..., None], target: object) -> None:
        numbers = itertools.count()
        while not ended.wait(seconds):
            job(target, next(numbers))

    def check() -> None:
        for job in jobs:
            if job.done():
                job.result()

    (cluster.path / "backups").mkdir()
    with ThreadPoolExecutor(3) as threads:
        jobs = [
            threads.submit(repeat, VISIT_SECONDS, visit_gateway, gateway),
            threads.submit(repeat, VISIT_SECONDS, visit_nodes, cluster),
            threads.submit(repeat, BACKUP_SECONDS, back_up, cluster),
        ]
        try:
            yield check
        finally:
            ended.set()
    check()
