"""A snapshot on a distant link: several chunks are in flight, also when something fails. Time is simulated."""

import math
from dataclasses import replace

import pytest

from raftnode.core.messages import InstallSnapshotRequest
from raftnode.replica.snapshots import snapshot_transfer
from raftnode.wire.window import PROMPT_SECONDS, WINDOW_CHUNKS_MAX, Window
from tests.support.replicas import SETTINGS, Cluster, local_value, put

ROUND_TRIP = 0.07
CHUNK = 1000


class Transfer:
    """A follower that needs a snapshot of about `chunks` chunks."""

    def __init__(self, monkeypatch, *, chunk_bytes=CHUNK, chunks=200, rate=0):
        monkeypatch.setattr(snapshot_transfer, "CHUNK_BYTES", chunk_bytes)
        settings = replace(SETTINGS, snapshot_entries=20, snapshot_trailing=0, snapshot_send_rate=rate)
        self.cluster = cluster = Cluster(settings=settings)
        client, self.leader = cluster.client(), cluster.leader()
        cluster.settle()
        self.follower = cluster.followers(self.leader)[0]
        cluster.kill(self.follower)
        self.value = bytes(chunks * chunk_bytes // 10)
        for number in range(25):
            client.ask(self.leader, put(client, b"k%d" % number, self.value if number < 10 else b""))
        cluster.run_for(1.0)
        self.chunks = math.ceil(cluster.replica(self.leader).snapshots.newest.size_bytes / chunk_bytes)
        self.sent = []
        """The time of each chunk."""
        self.most_in_flight = 0
        cluster.network.delay = (ROUND_TRIP / 2, ROUND_TRIP / 2)
        cluster.network.drop = self._note
        cluster.restart(self.follower)

    def _note(self, frame):
        if isinstance(chunk := frame.message, InstallSnapshotRequest):
            answered, _ = self.cluster.replica(frame.source).snapshots.progress_of(self.follower)
            self.most_in_flight = max(self.most_in_flight, chunk.offset + len(chunk.data) - answered)
            self.sent.append(self.cluster.clock.now)
        return False

    def run_to_the_middle(self):
        self.cluster.run_until(lambda: len(self.sent) > self.chunks // 2)
        assert self.most_in_flight == WINDOW_CHUNKS_MAX * CHUNK

    def finish(self):
        self.cluster.settle(60)
        assert local_value(self.cluster, self.follower, b"k9") == self.value


def test_a_round_trip_moves_a_whole_window(monkeypatch):
    transfer = Transfer(monkeypatch)
    transfer.finish()
    round_trips = (transfer.sent[-1] - transfer.sent[0]) / ROUND_TRIP
    assert round_trips <= transfer.chunks / WINDOW_CHUNKS_MAX + math.log2(WINDOW_CHUNKS_MAX)
    assert (len(transfer.sent), transfer.most_in_flight) == (transfer.chunks, WINDOW_CHUNKS_MAX * CHUNK)


def test_the_send_rate_holds_within_a_window(monkeypatch):
    transfer = Transfer(monkeypatch, rate=100 * CHUNK)
    transfer.finish()
    assert transfer.most_in_flight > 4 * CHUNK
    for first, tenth_next in zip(transfer.sent, transfer.sent[10:], strict=False):
        assert round(tenth_next - first + snapshot_transfer.BURST_SECONDS, 6) >= 0.1
    assert transfer.sent[-1] - transfer.sent[0] == pytest.approx(transfer.chunks / 100, rel=0.1)


def test_a_small_node_has_a_smaller_window(monkeypatch):
    monkeypatch.setattr("raftnode.replica.process.Process.memory_limit", lambda self: 96 << 20)
    transfer = Transfer(monkeypatch, chunk_bytes=200_000, chunks=31)
    transfer.finish()
    assert 2 << 20 < transfer.most_in_flight <= 3 << 20


def test_a_broken_connection_costs_at_most_one_window(monkeypatch):
    transfer = Transfer(monkeypatch)
    transfer.run_to_the_middle()
    cluster = transfer.cluster
    cluster.network.cut(transfer.leader, transfer.follower)
    cluster.disconnect(transfer.leader, transfer.follower)
    cluster.run_for(0.3)
    cluster.network.blocked.clear()
    transfer.finish()
    assert transfer.chunks < len(transfer.sent) <= transfer.chunks + WINDOW_CHUNKS_MAX


def test_the_next_leader_resumes_in_the_middle_of_a_window(monkeypatch):
    transfer = Transfer(monkeypatch)
    transfer.run_to_the_middle()
    transfer.cluster.network.cut(transfer.leader, transfer.follower)
    transfer.cluster.kill(transfer.leader)
    transfer.finish()
    assert len(transfer.sent) <= transfer.chunks + WINDOW_CHUNKS_MAX + 1


def test_a_follower_that_restarts_gets_the_snapshot_once_more(monkeypatch):
    transfer = Transfer(monkeypatch)
    transfer.run_to_the_middle()
    before = len(transfer.sent)
    transfer.cluster.kill(transfer.follower)
    transfer.cluster.restart(transfer.follower)
    transfer.finish()
    assert len(transfer.sent) - before <= transfer.chunks + WINDOW_CHUNKS_MAX


@pytest.mark.parametrize("chunk_seconds", [0.08, 0.3, 4.0])
def test_on_a_narrow_link_the_window_keeps_the_queue_short(chunk_seconds):
    window = Window()
    for _ in range(50):
        window.answered(window.size * chunk_seconds)
        assert chunk_seconds <= window.size * chunk_seconds <= PROMPT_SECONDS + chunk_seconds + 1e-9
