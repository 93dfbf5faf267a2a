"""The metrics that nodes export."""

import pytest
from prometheus_client.parser import text_string_to_metric_families

from raftnode.daemon.http.probes import Probes
from raftnode.metrics import NodeFigures, NodeMetrics, describe, metrics_text
from raftnode.wire.client import TlsStatus
from raftnode.wire.details import Durations, NodeDetails
from raftnode.wire.limits import LimitRefusals
from tests.replica.failures import ENDS, End, three
from tests.support.fake_node import make_status
from tests.support.reference import reference, rows
from tests.support.replicas import Cluster


def test_every_metric_is_in_the_reference_with_its_meaning() -> None:
    listed = [row for kind in ("Gauges", "Counters", "Histograms") for row in rows(reference("metrics", kind))]
    assert [tuple(row) for row in listed] == describe()


def test_each_limit_has_a_counter_of_refusals_from_the_start():
    details = NodeDetails(refusals={"connections": LimitRefusals(7, 2), "calls": LimitRefusals()})
    families = {family.name: family for family in NodeMetrics([NodeFigures(make_status(1, []), details)]).collect()}
    counted = {sample.labels["limit"]: sample.value for sample in families["raftnode_limit_refusals"].samples}
    assert counted == {"connections": 7, "calls": 0}


def test_durations_become_a_histogram_in_seconds() -> None:
    sync = Durations.none()
    for seconds in (0.0001, 0.0001, 0.003, 200.0):
        sync.add(seconds)
    status = make_status(1, [], cluster_name='a "b"')
    text = b"".join(metrics_text([NodeFigures(status, NodeDetails(sync=sync))])[0]).decode()
    found = next(family for family in text_string_to_metric_families(text) if family.name == "raftnode_fsync_seconds")
    assert {sample.labels["cluster"] for sample in found.samples} == {'a "b"'}
    buckets = {sample.labels.get("le", sample.name[-5:]): sample.value for sample in found.samples}
    assert {le: buckets[le] for le in ("6.4e-05", "0.000128", "0.004096", "67.108864", "+Inf", "count", "s_sum")} == {
        "6.4e-05": 0,
        "0.000128": 2,
        "0.004096": 3,
        "67.108864": 3,
        "+Inf": 4,
        "count": 4,
        "s_sum": 200.0032,
    }


def test_every_value_is_a_number() -> None:
    """Also in JSON, where True would not be one."""
    samples = [
        s for family in NodeMetrics([NodeFigures(make_status(1, []), NodeDetails())]).collect() for s in family.samples
    ]
    assert {type(sample.value) for sample in samples} == {int, float}


@pytest.mark.parametrize(
    ("tls", "expected"),
    [
        (TlsStatus("required", access="ab"), ["ab"]),
        (TlsStatus("optional"), ["none"]),
        (TlsStatus("off"), []),
        (None, []),
    ],
)
def test_each_node_with_tls_names_its_access_toml_even_if_it_has_none(
    tls: TlsStatus | None, expected: list[str]
) -> None:
    families = NodeMetrics([NodeFigures(make_status(1, [], tls=tls), NodeDetails())]).collect()
    samples = [sample for family in families if family.name == "raftnode_tls_info" for sample in family.samples]
    assert [sample.labels["access"] for sample in samples] == expected


def by_member(cluster: Cluster, node: int, metric: str) -> dict[str, float]:
    """Return a metric of a node's /metrics."""
    text = b"".join(Probes(cluster.replica(node), lambda _: NodeDetails())("/metrics", "").body).decode()
    families = text_string_to_metric_families(text)
    return {s.labels["member"]: s.value for family in families if family.name == metric for s in family.samples}


@pytest.mark.parametrize("end", ENDS, ids=lambda end: end.__name__)
def test_only_the_leader_says_which_members_are_up(end: End) -> None:
    cluster, _, leader, gone, left = three(3.0, end)
    assert by_member(cluster, leader, "raftnode_member_up") == {f"n{leader}": 1, f"n{left}": 1, f"n{gone}": 0}
    assert by_member(cluster, left, "raftnode_member_up") == {}


def test_each_node_says_to_which_members_it_cannot_connect() -> None:
    cluster = Cluster(campaign_order=(1, 2, 3))
    cluster.settle()
    cluster.refuse_connections(3, 2)
    cluster.run_for(3.0)
    assert by_member(cluster, 2, "raftnode_member_unreachable") == {"n1": 0, "n3": 1}
    assert by_member(cluster, 3, "raftnode_member_unreachable") == {"n1": 0, "n2": 0}
