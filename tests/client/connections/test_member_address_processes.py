"""A connection for one member admits no other node."""

from contextlib import nullcontext

import pytest

from raftnode.client.connections.guard import ClusterGuard, load_tls_config
from raftnode.client.connections.member_address import MemberAddress
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.blocking import BlockingNetwork, run
from raftnode.client.errors import ConnectionDenied, ConnectionFailed
from raftnode.wire.client import GetStatus, MemberStatus
from tests.support.forwarded import forwarded_cluster


@pytest.mark.parametrize("tls", [False, True])
def test_another_node_gets_no_request_over_a_new_or_a_kept_connection(tmp_path, tls):
    with forwarded_cluster(tmp_path, 1, tls=tls) as cluster:
        network = BlockingNetwork(ClusterGuard(trust=load_tls_config(cluster.credentials)))
        port = cluster.ports()

        def ask(address):
            return run(network.call(address, GetStatus(0), Deadline(30), 30)).status.node_name

        try:
            # Only the first stranger meets this kept connection.
            assert ask(port) == "n1"
            for node_id, name in [(2, "n1"), (1, "n2")] if tls else [(2, "n1")]:
                with pytest.raises(ConnectionFailed, match="forward a port to inner:7001") as caught:
                    ask(MemberAddress(port, node_id, name, "inner:7001"))
                assert not caught.value.sent
                assert not isinstance(caught.value, ConnectionDenied)
            assert ask(MemberAddress(port, 1, "n1", "inner:7001")) == "n1"
        finally:
            network.close()


@pytest.mark.parametrize("is_tunnel", [False, True])
def test_a_tunnel_may_use_a_port_that_is_another_members_own(tmp_path, is_tunnel):
    """The first node shows the tunnel, because it answers at another address than its own."""
    with forwarded_cluster(tmp_path, 1, tls=True) as cluster:
        trust, first, second = load_tls_config(cluster.credentials), cluster.ports(), cluster.forward("n1").address
        network = BlockingNetwork(ClusterGuard(trust=trust))
        try:
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(ClusterGuard, "learn", lambda *_: None)
                run(network.call(first, GetStatus(0), Deadline(30), 30))
            own = "127.0.0.1:1" if is_tunnel else first
            trust.learn([MemberStatus(1, "n1", own, "voter"), MemberStatus(2, "n2", second, "voter")], 1)
            with nullcontext() if is_tunnel else pytest.raises(ConnectionDenied):
                run(network.call(second, GetStatus(0), Deadline(30), 30))
        finally:
            network.close()
