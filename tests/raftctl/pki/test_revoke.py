"""What a revocation reports about each node and gateway, and about the CA's file, on scripted nodes."""

import pytest

from raftctl.pki.directory import Pki
from raftnode.wire import client as wire
from raftnode.wire.revocations import ConnectedGateway, by_name, by_serial
from tests.raftctl.launcher.scripted_demo import ScriptedDemo


@pytest.fixture
def demo(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with ScriptedDemo(monkeypatch, tls=True) as demo:
        yield demo


def connect_gateway(demo, revocation, is_current):
    """Let all nodes have this revocation, and report a gateway."""
    gateway = ConnectedGateway("n1-gateway", "0.14.0", is_current)
    known = wire.Revocations(0, [revocation], stored_by=[1, 2, 3, 4], gateways=[gateway])
    asked = wire.GetRevocations | wire.AddRevocations
    demo.nodes.interfere = lambda _, request: known if isinstance(request, asked) else None


@pytest.mark.parametrize(("is_current", "code"), [(True, 0), (False, 7)])
def test_the_json_says_where_the_revocation_is_in_effect(cli, demo, is_current, code):
    connect_gateway(demo, by_name("billing"), is_current)
    done = cli("tls revoke billing -f demo --timeout 1s -o json")
    assert done.code == code, done.err
    report = done.lines[0]
    assert {node["name"]: node["in_effect"] for node in report["nodes"]} == dict.fromkeys(demo.members(), True)
    reason = None if is_current else "has not confirmed it"
    assert report["gateways"] == [{"name": "n1-gateway", "in_effect": is_current, "reason": reason, "has_file": None}]


def test_narrowing_a_client_says_the_same_of_its_older_certificate(cli, demo):
    assert cli("tls client bob --role writer -f demo").code == 0
    connect_gateway(demo, by_serial(Pki("demo/pki").current["bob"].serial), is_current=True)
    report = cli("tls client bob --read public/ --replace -f demo -o json").json
    assert report["gateways"] == [{"name": "n1-gateway", "in_effect": True, "reason": None, "has_file": None}]


def test_the_files_other_revocations_are_shared_unless_they_lock_out_a_member(cli, demo):
    pki = Pki("demo/pki")
    serial = pki.current["n2"].serial
    pki.add_revocations({by_name("anna"), by_serial(serial)})
    report = cli("tls revoke billing --unknown -f demo -o json").json
    assert (report["carried_over"], report["skipped"]) == ([{"name": "anna"}], [{"serial": serial, "holder": "n2"}])
    assert demo.nodes.shared == {by_name("anna"), by_name("billing")}
