"""The delays between retries."""

import pytest

from raftnode.client import Client, NotDone
from raftnode.client.backoff import Backoff
from raftnode.wire import client as wire
from tests.support.fake_node import FakeCluster


def test_delays_double_up_to_the_cap_and_begin_again_after_a_reset() -> None:
    backoff = Backoff(1.0, 5.0)
    for _ in range(2):
        for longest in (1.0, 2.0, 4.0, 5.0, 5.0):
            assert longest / 2 < backoff.next_delay() <= longest
        backoff.reset()


def test_clients_do_not_retry_in_step() -> None:
    assert len({Backoff().next_delay() for _ in range(100)}) > 1


def test_redirects_in_a_circle_are_followed_with_backoff(nodes: FakeCluster) -> None:
    """Behind a port forward, the leader's address can lead back to a follower."""
    with Client(nodes.endpoints) as client:
        client.put("k", "v")
        node = nodes.nodes[nodes.leader]
        redirect = wire.Failed(0, wire.ErrorCode.NOT_LEADER, "no", leader_address=node.address)
        nodes.interfere = lambda _, request: redirect if isinstance(request, wire.Write) else None
        with pytest.raises(NotDone):
            client.put("k", "v", timeout=0.2)
        assert sum(isinstance(request, wire.Write) for request in node.requests) < 15
