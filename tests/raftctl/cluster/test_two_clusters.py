"""`status` and `doctor` report two clusters with one name, and give up neither."""

import itertools
from collections.abc import Iterator
from typing import Any

import pytest
from msgspec.structs import replace

from raftctl.cluster.health import build_view
from raftctl.cluster.member_state import Attempts
from raftctl.diagnosis.diagnose import HEALTH, diagnose
from raftctl.diagnosis.findings import Facts
from raftnode.wire.client import GetStatus, MemberStatus, NodeStatus, StatusResult
from tests.raftctl.conftest import Cli, Outcome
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


@pytest.mark.long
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


def ask(cli: Cli, nodes: FakeCluster, command: str, *asked: int) -> Outcome:
    return cli(command, "-e", ",".join(nodes.nodes[node].address for node in asked))


def shows_both(got: Outcome) -> bool:
    said = " ".join((got.out + got.err).split())
    return all(text in said for text in ("two clusters have the name", "(cluster id beef)", f"id {CLUSTER_ID})"))


@pytest.mark.long
@pytest.mark.parametrize("leader", [3, 0])
@pytest.mark.parametrize("command", ["status", "doctor", "cluster health", "cluster health --check"])
def test_both_sides_are_shown_without_two_leaders(cli: Cli, command: str, leader: int) -> None:
    with FakeCluster(leader=leader) as nodes:
        nodes.format_wrongly(1)
        for option, *asked in (("", 1, 2, 3), ("", 1), ("", 2), ("beef", 1, 2, 3), (CLUSTER_ID, 1, 2, 3)):
            got = ask(cli, nodes, f"{command} --cluster-id {option}" if option else command, *asked)
            assert "two clusters have the name demo" in got.out + got.err, (option, asked)
            assert "--check" in command or shows_both(got), (option, asked)


def test_giving_up_a_node_of_the_other_side_depends_on_the_operators_choice(cli: Cli, nodes: FakeCluster) -> None:
    """It may have the real data. The steps stay, because it may also be an old node that returns after a restore."""
    address = nodes.format_wrongly(1).address
    two, member, *_ = cli("doctor -o json -e", nodes.endpoints).json["findings"]
    assert [(each["code"], each["severity"]) for each in (two, member)] == [
        ("cluster.split", "critical"),
        ("voter.foreign", "critical"),
    ]
    assert member["next"] == f"raftctl status -e {address} --cluster-id beef"
    before, _, steps = " ".join(member["evidence"]).partition("only if you choose")
    for command in ("member remove n1", "mv -t", "raftnode join"):
        assert (command in before, command in steps) == (False, True)


def test_a_bundle_does_not_give_up_that_node_either() -> None:
    """A bundle has only the refusal of the other cluster's node."""
    leader = leading(1, 4, {1: "up", 2: "up", 3: "down"})
    refusals = {"10.0.0.3:1": f"another cluster answers there: this is cluster beef (demo), not cluster {CLUSTER_ID}"}
    found = diagnose(Facts(0, build_view([leader], Attempts(foreign=refusals)), failures=refusals), HEALTH)[0]
    assert (found.code, found.next) == ("voter.foreign", "raftctl status -e 10.0.0.3:1")


def test_programs_get_a_side_without_a_leader(cli: Cli, nodes: FakeCluster) -> None:
    nodes.format_wrongly(1)
    got = cli("status -o json -e", nodes.endpoints).json
    assert {side["id"]: side["leader"] for side in got["clusters"]} == {"beef": None, CLUSTER_ID: "n3"}
    assert (got["health"], got["voters_up"]) == ("degraded", 2)


def test_an_old_node_outside_the_members_leaves_the_cluster_healthy(cli: Cli, nodes: FakeCluster) -> None:
    """After a restore on other machines, the endpoints may still have its address."""
    with FakeCluster(1, leader=0, cluster_id="beef") as old:
        old.name = nodes.name
        both = f"-e {nodes.endpoints},{old.endpoints}"
        assert cli(f"cluster health {both} --cluster-id {CLUSTER_ID}").code == 0
        for command, code in ((f"status --cluster-id {CLUSTER_ID}", 0), ("status", 2), ("doctor", 3)):
            got = cli(f"{command} {both}")
            assert (got.code, shows_both(got)) == (code, True), command
        first = cli(f"doctor -o json {both}").json["findings"][0]
        assert (first["code"], first["severity"]) == ("cluster.split", "warning")
