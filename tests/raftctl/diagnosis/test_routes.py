"""What the doctor concludes if a tunnel or a firewall may lie between this machine and the members."""

import socket

import pytest

from raftctl.cluster.gateway_health import Gateway
from raftctl.cluster.gateway_probe import ask_gateways
from raftctl.cluster.gateway_summary import with_gateways
from raftctl.cluster.health import build_view
from raftctl.cluster.view import View
from raftctl.diagnosis.diagnose import diagnose
from raftctl.diagnosis.findings import Facts
from raftctl.diagnosis.remedies import Deployed
from raftctl.events.present import describe_writes
from raftctl.output.report import Report
from raftnode.testing.nodes import reserved_ports
from raftnode.wire.client import MemberStatus
from raftnode.wire.details import NodeDetails
from tests.raftctl.facts import make_view
from tests.support.fake_node import FakeCluster, make_status
from tests.support.processes import free_ports

MEMBERS = [MemberStatus(i, f"n{i}", f"127.0.0.{i}:1", "voter") for i in (1, 2, 3)]


def with_members(view: View, **fields) -> View:
    return view._replace(members=tuple(m if m.id == 1 else m._replace(**fields) for m in view.members))


@pytest.mark.parametrize("host", ["localhost", "192.0.2.1"])
def test_another_address_may_be_a_forwarded_port_or_a_move(host: str) -> None:
    statuses = [make_status(i, MEMBERS, cannot_dial={3 - i: "timed out", 3: "refused"}) for i in (1, 2)]
    facts = Facts(0, build_view(statuses), elsewhere={f"n{i}": f"{host}:{i}" for i in (1, 2)})
    (found,) = [found for found in diagnose(facts) if found.code == "members.moved"]
    assert "forwarded ports" in found.text
    assert "change no address" in found.evidence[0]
    assert found.evidence[1].startswith("only if")
    assert "member update" not in found.next


def test_a_dry_run_is_advised_for_the_closed_tunnel_of_a_deployed_member() -> None:
    view = with_members(build_view([make_view().leader]), is_unforwarded=True)
    findings = diagnose(Facts(0, view, setup=Deployed("prod.toml")))
    assert [found.next for found in findings if found.subject == "n2"] == ["raftctl deploy prod.toml --dry-run"]


def test_refused_connections_may_come_from_a_firewall() -> None:
    alone = make_status(1, MEMBERS, cannot_dial={2: "refused", 3: "refused"}, last_log_index=5)
    view = with_members(build_view([alone]), state="down", is_closed=True)
    assert describe_writes(view).startswith("unless a firewall")
    findings = diagnose(Facts(0, view, not_listening=[m.address for m in MEMBERS[1:]]))
    assert ["firewall" in line for f in findings for line in f.evidence if "nothing listens" in line] == [True, True]


@pytest.mark.parametrize(
    ("member", "state"),
    [
        ({}, "down"),
        ({"answered_at": "127.0.0.1:2"}, "unknown"),
        ({"status": None, "up": True, "is_unreached": True}, "unknown"),
        ({"status": None, "up": False, "is_closed": True}, "down"),
    ],
)
def test_a_gateway_is_unknown_if_its_running_member_is_out_of_reach_too(member: dict, state: str) -> None:
    urls = {2: f"http://127.0.0.1:{free_ports(1)[0]}"}
    view = build_view([make_status(i, MEMBERS, gateways=urls) for i in (1, 2, 3)])
    view = with_members(view, address=f"127.0.0.1:{free_ports(1)[0]}", **member)
    assert [gateway.state for gateway in ask_gateways(view, None, 60)] == [state]


def test_another_name_for_a_member_does_not_hide_its_stopped_gateway() -> None:
    with socket.create_server(("127.0.0.1", 0)) as member:
        port, urls = member.getsockname()[1], {2: f"http://127.0.0.1:{free_ports(1)[0]}"}
        view = build_view([make_status(i, MEMBERS, gateways=urls) for i in (1, 2, 3)])
        view = with_members(view, address=f"127.0.0.1:{port}", answered_at=f"localhost:{port}")
        assert [gateway.state for gateway in ask_gateways(view, None, 60)] == ["down"]


@pytest.mark.parametrize("route", ["direct", "alias", "tunnel"])
def test_a_silent_old_node_counts_as_stopped_only_on_a_direct_route(cluster: FakeCluster, cli, route: str) -> None:
    with reserved_ports(2) as ports:
        old, hidden = (f"127.0.0.1:{port}" for port in ports)
        endpoint = cluster.nodes[1].address
        cluster.members = [MemberStatus(1, "n1", hidden if route == "tunnel" else endpoint, "voter")]
        cluster.details[1] = NodeDetails(unstopped=[old])
        if route == "alias":
            endpoint = endpoint.replace("127.0.0.1", "localhost")
        findings = cli("doctor -o json -e", endpoint).json["findings"]
    found = [(each["severity"], each["next"]) for each in findings if old in each["text"]]
    if route == "tunnel":
        assert found == [("warning", "raftctl deploy cluster.toml --dry-run")]
    else:
        assert found == []


def test_an_unknown_gateway_is_only_a_note() -> None:
    gateways = [Gateway(1, "n1", "https://n1:2379", "unknown", "why")]
    findings = diagnose(Facts(0, build_view([make_status(1, MEMBERS)]), gateways=gateways))
    (found,) = [found for found in findings if found.code.startswith("gateway.")]
    assert found.severity == "note"
    assert "access.toml" in found.text
    assert with_gateways(Report("status", {}, "healthy"), gateways).title == "healthy, 1 gateway unknown"
