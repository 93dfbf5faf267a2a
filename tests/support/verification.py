"""Runs the comparison of `raftctl cluster verify` on simulated clusters, in simulated time."""

from collections.abc import Callable
from typing import Any
from unittest.mock import patch

from msgspec.structs import replace

from raftctl.cluster.connection import Cluster as CommandCluster
from raftctl.cluster.verification import EQUAL, Verification, verify_members
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.blocking import BlockingNetwork
from raftnode.client.dispatch.fanout import Answers, Round
from raftnode.client.errors import ConnectionFailed
from raftnode.replica.membership.address_book import member_context
from raftnode.wire.client import Request
from tests.support.replicas import CLUSTER_ID, Cluster

TIMEOUT_S = 30.0


class SimulatedTime:
    """Replaces the module `time`: the cluster runs while the caller sleeps."""

    def __init__(self, cluster: Cluster) -> None:
        self.monotonic = lambda: cluster.clock.now
        self.sleep = cluster.run_for


class SimulatedNetwork(BlockingNetwork):
    """Sends raftctl's requests to simulated nodes. It takes the place of a bundle's recording."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(ClusterGuard(CLUSTER_ID))
        self.as_of = cluster.clock.now
        self._cluster = cluster
        self._client = cluster.client()

    def addresses(self) -> dict[str, int]:
        """Return the running nodes by the addresses that they have as members."""
        running = {node.id: node.replica for node in self._cluster.nodes.values() if node.replica is not None}
        return {
            member_context(replica.node.configuration, member).address: member
            for replica in running.values()
            for member in replica.node.configuration.members()
            if member in running
        }

    async def ask_all[T](
        self, round_: Round[T], request: Request[T] | Callable[[str], Request[T]], *, any_cluster: bool = False
    ) -> Answers[T]:
        client, nodes = self._client, self.addresses()
        sent: dict[int, str] = {}
        while not round_.is_over:
            for address in round_.due():
                if address in nodes:
                    asked: Any = request(address) if callable(request) else request
                    sent[client.send(nodes[address], replace(asked, id=client.next_id()))] = address
                else:
                    round_.on_failure(ConnectionFailed(address, "connection refused", refused=True))
            self._await_any(sent, round_.wait_s)
            for number in [number for number in sent if number not in client.waiting]:
                address, answer = sent.pop(number), client.answer(number)
                if answer is None:
                    round_.on_failure(ConnectionFailed(address, "it closed the connection", sent=True))
                else:
                    round_.on_answer(address, answer)
        client.hang_up()
        return round_.end()

    def _await_any(self, sent: dict[int, str], seconds: float) -> None:
        """Run the cluster until one of the requests has ended, for `seconds` at most."""
        clock = self._cluster.clock
        until = clock.now + seconds
        while sent and sent.keys() <= self._client.waiting.keys():
            if clock.next_time() > until:
                clock.now = until
                return
            self._cluster.step()


def verify_simulated(cluster: Cluster, timeout: float = TIMEOUT_S) -> Verification:
    """Verify a cluster, with the leader as the only endpoint. Raises CommandError."""
    leader = cluster.leader()
    network, time = SimulatedNetwork(cluster), SimulatedTime(cluster)
    endpoints = [cluster.replica(leader).address_book.address_of(leader)]
    with patch("raftnode.client.deadline.time", time), patch("raftctl.cluster.comparison.time", time):
        return verify_members(CommandCluster(endpoints, Deadline(timeout), recording=network), timeout, no_progress)


def no_progress(text: str, share: float | None = None) -> None:
    """A ProgressReporter that shows nothing."""


def assert_equal(found: Verification) -> None:
    """Fail with the reasons unless the verdict is EQUAL."""
    reasons = [difference.text for difference in found.comparison.differences]
    reasons += [f"{side.name} is unchecked: {side.unchecked}" for side in found.comparison.sides if side.unchecked]
    assert found.verdict == EQUAL, f"cluster verify says {found.verdict}: {'; '.join(reasons)}"
