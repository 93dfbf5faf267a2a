"""The state of a gateway follows from its metrics."""

from types import SimpleNamespace

import pytest

from raftctl.cluster import gateway_probe
from raftctl.cluster.health import build_view
from raftnode.wire.client import MemberStatus
from raftnode.wire.gateway import HEALTHY_METRIC
from tests.support.fake_node import make_status


@pytest.mark.parametrize(
    ("member", "url", "metrics", "state", "reason"),
    [
        ("127.0.0.1:1", "http://127.0.0.1:2", {"other": 0, HEALTHY_METRIC: 1}, "healthy", ""),
        ("127.0.0.1:1", "http://127.0.0.1:2", {"other": 1, HEALTHY_METRIC: 0}, "unhealthy", "it reaches no leader"),
        ("127.0.0.1:1", "http://127.0.0.1:2", {"other": 1}, "down", "another program"),
        ("127.0.0.1:1", "https://127.0.0.1:2", {HEALTHY_METRIC: 1}, "unknown", "it uses TLS"),
        ("n1.invalid:1", "http://n1.invalid:2", {HEALTHY_METRIC: 1}, "healthy", ""),
        ("n1.invalid:1", "http://127.0.0.1:2", {HEALTHY_METRIC: 1}, "unknown", "it serves only its own machine"),
    ],
)
def test_the_state_of_a_gateway(monkeypatch, member, url, metrics, state, reason):
    samples = [SimpleNamespace(name=name, labels={}, value=value) for name, value in metrics.items()]
    monkeypatch.setattr(gateway_probe, "read_metrics", lambda *_: samples)
    view = build_view([make_status(1, [MemberStatus(1, "n1", member, "voter")], gateways={1: url})])
    (gateway,) = gateway_probe.ask_gateways(view, None, 60)
    assert (gateway.state, bool(gateway.reason)) == (state, bool(reason))
    assert gateway.reason.startswith(reason)
