"""`status` and `doctor` report two clusters with one name, and give up neither."""

import itertools
from collections.abc import Iterator
from typing import Any

import pytest
from msgspec.structs import replace

from raftctl.cluster.health import build_view
from raftnode.wire.client import GetStatus, MemberStatus, NodeStatus, StatusResult
from tests.raftctl.conftest import Cli
from tests.support.fake_node import CLUSTER_ID, FakeCluster, Reply, make_status


def split(cluster: FakeCluster, founder_id: str, founder_term: int, *, lists_founder: bool) -> None:
    """Let n1 lead itself with 900 entries, and n3 lead n2 with none."""
    first, *others = cluster.members
    own = {"cluster_id": founder_id, "term": founder_term, "leader_id": 1, "leader_address": first.address}
    founder = make_status(1, [first], role="leader", last_log_index=900, commit_index=900, **own)
    cluster.format_wrongly(1, founder_id).handler = lambda request: (
        StatusResult(0, founder) if isinstance(request, GetStatus) else cluster.nodes[2].handler(request)
    )
    cluster.members = [first, *others] if lists_founder else others

    def interfere(node: int, request: Any) -> Reply | None:
        if node != 3 or not isinstance(request, GetStatus):
            return None
        status = cluster.status(3)
        members = [replace(m, state="down" if m.id == 1 else "up") for m in status.members]
        return StatusResult(0, replace(status, members=members))

    cluster.interfere = interfere


@pytest.fixture
def nodes() -> Iterator[FakeCluster]:
    with FakeCluster(leader=3) as cluster:
        yield cluster


@pytest.mark.parametrize("lists_founder", [True, False])
@pytest.mark.parametrize(("founder_id", "term"), [(CLUSTER_ID, 2), (CLUSTER_ID, 7), (CLUSTER_ID, 9), ("beef", 2)])
def test_all_endpoints_that_show_both_clusters_say_so(
    cli: Cli, nodes: FakeCluster, founder_id: str, term: int, lists_founder: bool
) -> None:
    split(nodes, founder_id, term, lists_founder=lists_founder)
    orders = [(1, 2), (2, 1), (1, 2, 3), (3, 2, 1), *[(2,)] * lists_founder]
    for order, command in itertools.product(orders, ("status", "doctor", "cluster health")):
        got = cli(command, "-e", ",".join(nodes.nodes[node].address for node in order))
        said = " ".join((got.out + got.err).split())
        assert got.code in ((0, 2) if command == "status" else (2, 3)), said
        assert "two clusters" in said
        assert "leads n1, last index 900" in said
        assert "n2 and n3, last index 0" in said
        for harmful in ("remove", "replace", "ping", "away", "HEALTHY"):
            assert harmful not in said


def test_programs_get_both_clusters(cli: Cli, nodes: FakeCluster) -> None:
    split(nodes, "beef", 2, lists_founder=True)
    got = cli("status -o json -e", nodes.endpoints)
    assert (got.code, got.json["health"]) == (0, "degraded")
    sides = [(side["id"], side["members"], side["last_log_index"]) for side in got.json["clusters"]]
    assert sides == [("beef", ["n1"], 900), (CLUSTER_ID, ["n1", "n2", "n3"], 0)]
    (finding,) = cli("doctor -o json -e", nodes.endpoints).json["findings"]
    assert (finding["code"], finding["severity"]) == ("cluster.split", "critical")


def test_the_other_leader_is_found_through_its_follower(cli: Cli, nodes: FakeCluster) -> None:
    split(nodes, "beef", 2, lists_founder=True)
    got = cli("status --cluster-id beef -e", f"{nodes.nodes[1].address},{nodes.nodes[2].address}")
    assert "two clusters have the name" in got.err


def leading(node: int, term: int, states: dict[int, str | None], **fields: Any) -> NodeStatus:
    members = [MemberStatus(i, f"n{i}", f"10.0.0.{i}:1", "voter", state=state) for i, state in states.items()]
    return make_status(node, members, role="leader", term=term, leader_id=node, **fields)


@pytest.mark.parametrize(
    "old",
    [
        pytest.param(leading(1, 4, {1: "up", 2: "down", 3: "down"}), id="cut off"),
        pytest.param(leading(1, 4, {1: None, 2: None, 3: None}), id="without a probe"),
        pytest.param(leading(1, 4, {1: "up", 2: "up", 3: "down", 6: "down", 7: "down"}), id="with a minority"),
        pytest.param(leading(1, 4, {1: "up", 2: "up", 3: "up"}), id="just before a transfer"),
        pytest.param(leading(1, 4, {1: "up", 2: "up", 3: "down"}, joint=True), id="during a change"),
    ],
)
def test_a_deposed_leader_is_not_a_second_cluster(old: NodeStatus) -> None:
    new = leading(4, 5, {3: "up", 4: "up", 5: "up"}, configuration_index=20)
    assert "two clusters" not in " ".join(build_view([old, new]).reasons)


def test_a_cluster_with_another_name_is_not_a_second_one() -> None:
    other = leading(2, 1, {2: "up"}, cluster_id="beef", cluster_name="test")
    assert "two clusters" not in " ".join(build_view([leading(1, 4, {1: "up"}), other]).reasons)
