"""Real nodes and clients that ask for far more than they read: memory stays bounded and the leader stays in office."""

import socket
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import pytest

from raftnode.client import Client
from raftnode.wire import client as wire
from raftnode.wire.client import Answer, AnyRequest, decode_answer
from raftnode.wire.frame import FrameDecoder, encode_frame
from raftnode.wire.hello import PROTOCOL_VERSION, Hello, Welcome, decode_hello_answer
from raftnode.wire.kv import Changes, CompareAndSet, Get, encode
from tests.faults.clusters import running_cluster
from tests.support.processes import MEMORY_MAX, PATIENT, ProcessCluster
from tests.support.scale import DEEP, SECONDS_MAX

pytestmark = [
    pytest.mark.alone,
    pytest.mark.timeout(SECONDS_MAX),
    pytest.mark.skipif(not DEEP, reason="the deep run does this; tests/replica and tests/daemon test each bound alone"),
]

MIB = 1024 * 1024


class Pipeline:
    """A connection on which any number of requests are sent before an answer is read."""

    def __init__(self, address: str) -> None:
        host, _, port = address.rpartition(":")
        self._socket = socket.create_connection((host, int(port)), 60.0)
        self._decoder = FrameDecoder()
        self._socket.sendall(encode_frame(Hello(PROTOCOL_VERSION)))
        self._bodies = self._read()
        assert isinstance(decode_hello_answer(next(self._bodies)), Welcome)

    def _read(self) -> Iterator[bytes]:
        while data := self._socket.recv(MIB):
            yield from self._decoder.feed(data)

    def send(self, requests: Iterable[AnyRequest]) -> None:
        """Send requests. Blocks where the node has stopped reading."""
        self._socket.sendall(b"".join(map(encode_frame, requests)))

    def answers(self, count: int) -> list[Answer]:
        """Return the next `count` answers."""
        return [decode_answer(next(self._bodies)) for _ in range(count)]

    def close(self) -> None:
        self._socket.close()


def many_reads(cluster: ProcessCluster, leader: str) -> None:
    """10,000 reads of 1 MiB at once, of which the client takes a few hundred."""
    pipeline = Pipeline(cluster.addresses[leader])
    pipeline.send(wire.Read(n, encode(Get(b"large"))) for n in range(10_000))
    assert all(isinstance(answer, wire.ReadResult) for answer in pipeline.answers(300))
    pipeline.close()


def many_logs(cluster: ProcessCluster, leader: str) -> None:
    """10,000 times the whole log."""
    pipeline = Pipeline(cluster.addresses[leader])
    pipeline.send(wire.GetLog(n, 1, 100_000, entries_max=10_000, bytes_max=4 * MIB) for n in range(10_000))
    assert all(isinstance(answer, wire.LogResult) for answer in pipeline.answers(20))
    pipeline.close()


def many_conflicts(cluster: ProcessCluster, leader: str) -> None:
    """1,000 conditional writes without a session, each answered with the 8 MiB that are there."""
    pipeline = Pipeline(cluster.addresses[leader])
    pipeline.send(wire.Write(n, 0, 0, 0, encode(CompareAndSet(b"huge", b"", b""))) for n in range(1000))
    answers = pipeline.answers(1000)
    failed = [answer for answer in answers if isinstance(answer, wire.Failed)]
    assert len(failed) < 1000
    assert {(answer.code, answer.outcome) for answer in failed} <= {(wire.ErrorCode.BUSY, "unknown")}, failed[-1]
    pipeline.close()


def many_watches(cluster: ProcessCluster, leader: str) -> None:
    """100,000 parked watches, while others write."""
    pipelines = [Pipeline(cluster.addresses[leader]) for _ in range(25)]
    with Client(cluster.endpoints, timeout=60.0) as client:
        revision = client.put("k", "v").revision
        for number, pipeline in enumerate(pipelines):
            query = encode(Changes(b"watched-%d" % number, revision))
            pipeline.send(wire.Watch(n, query, 60_000) for n in range(4000))
        for _ in range(20):
            client.put("k", "v")
        client.put("watched-7", "v")
    assert all(isinstance(answer, wire.ReadResult) for answer in pipelines[7].answers(4000))
    for pipeline in pipelines:
        pipeline.close()


def many_sessions(cluster: ProcessCluster, leader: str) -> None:
    """As many sessions as a cluster remembers."""
    pipeline = Pipeline(cluster.addresses[leader])
    for _ in range(16):
        pipeline.send(wire.OpenSession(n) for n in range(4096))
        assert all(isinstance(answer, wire.SessionOpened) for answer in pipeline.answers(4096))
    pipeline.close()


@pytest.mark.parametrize("ask", [many_reads, many_logs, many_conflicts, many_watches, many_sessions])
def test_a_client_that_asks_for_too_much_costs_nobody_else(
    tmp_path: Path, ask: Callable[[ProcessCluster, str], None]
) -> None:
    """No node takes over 400 MiB, and the leader leads on in its term."""
    # A slow machine needs longer than the default timeout to apply the conflicts.
    with running_cluster(tmp_path, settings=PATIENT | {"limits": {"request_timeout": "60s"}}) as cluster:
        with Client(cluster.endpoints, timeout=60.0) as client:
            client.put("large", bytes(MIB))
            client.put("huge", bytes(8 * MIB))
        leader = cluster.wait_leader()
        term = cluster.statuses()[leader].term
        ask(cluster, leader)
        assert cluster.wait_leader() == leader
        assert cluster.statuses()[leader].term == term
        peaks = {name: cluster.peak_bytes(name) // MIB for name in cluster.names}
        print(ask.__name__, "peak MiB:", peaks)
        assert max(peaks.values()) * MIB < MEMORY_MAX, peaks
