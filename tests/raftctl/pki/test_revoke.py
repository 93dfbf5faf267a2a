"""What `tls revoke` reports about each node and gateway, on scripted nodes."""

import pytest

from raftnode.wire import client as wire
from raftnode.wire.revocations import ConnectedGateway
from tests.raftctl.launcher.scripted_demo import ScriptedDemo


@pytest.mark.parametrize(("is_current", "code"), [(True, 0), (False, 7)])
def test_the_json_says_where_the_revocation_is_in_effect(cli, tmp_path, monkeypatch, is_current, code):
    monkeypatch.chdir(tmp_path)
    gateway = ConnectedGateway("n1-gateway", "0.14.0", is_current)
    known = wire.Revocations(0, ["name:billing"], stored_by=[1, 2, 3, 4], gateways=[gateway])
    with ScriptedDemo(monkeypatch, tls=True) as demo:
        asked = wire.GetRevocations | wire.AddRevocations
        demo.nodes.interfere = lambda _, request: known if isinstance(request, asked) else None
        done = cli("tls revoke billing -f demo --timeout 1s -o json")
    assert done.code == code, done.err
    report = done.lines[0]
    assert {node["name"]: node["in_effect"] for node in report["nodes"]} == dict.fromkeys(demo.members(), True)
    reason = None if is_current else "has not confirmed it"
    assert report["gateways"] == [{"name": "n1-gateway", "in_effect": is_current, "reason": reason, "has_file": None}]
