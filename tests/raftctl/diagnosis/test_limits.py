"""What `doctor` says about refusals at the limits."""

import subprocess
from dataclasses import replace

import pytest

from raftctl.cluster.gateway_health import Gateway
from raftctl.diagnosis.diagnose import HEALTH, diagnose
from raftctl.diagnosis.remedies import Kubernetes, Local
from raftnode.wire.limits import Holder, LimitRefusals
from tests.raftctl.facts import MEMBERS, file, healthy, make_view, with_n2


def with_gateway(state="healthy", **fields):
    return replace(healthy(), gateways=[Gateway(2, "n2", "http://n2:2379", state, **fields)])


def test_a_full_node_is_a_warning_that_names_the_client_and_the_setting():
    facts = with_n2(refusals={"connections": LimitRefusals(9, 3, Holder("job", "10.0.0.7:4000", 9990))})
    (found,) = diagnose(facts)
    assert (found.severity, found.code, found.subject) == ("warning", "limit.reached", "n2")
    assert found.text == "n2 has refused clients 3 times in the last 10 minutes, at its limit of connections"
    assert "job at 10.0.0.7 held the most connections: 9990" in found.evidence[0]
    assert "raise limits.connections" in found.evidence[1]
    assert "open files" in found.evidence[2]
    assert found.next.endswith("node.toml")
    assert diagnose(facts, HEALTH) == []


def test_a_limit_of_a_later_version_is_reported_too():
    (found,) = diagnose(with_n2(refusals={"new_things": LimitRefusals(1, 1)}))
    assert found.text.endswith("limit of new things")
    assert "fewer at once" in found.evidence[0]
    assert found.next == "raftctl top"


def test_a_full_gateway_is_a_warning_that_leads_to_its_log():
    (found,) = diagnose(with_gateway(refusals=(("calls", 0), ("watches", 5))))
    assert (found.severity, found.code, found.on) == ("warning", "gateway.limit-reached", "n2")
    assert "5 times in the last 10 minutes, at its limit of watches" in found.text
    assert "raftnode-gateway" in found.next


def test_the_advice_finds_the_line_in_the_log_of_a_test_cluster_or_a_pod(tmp_path, monkeypatch):
    def advice(setup):
        return diagnose(replace(with_gateway(refusals=(("calls", 1),)), setup=setup))[0].next

    monkeypatch.chdir(tmp_path)
    assert advice(Kubernetes("db", "raft", "raft")).startswith("kubectl logs n2 -c gateway -n db | grep")
    assert advice(Local(file(*MEMBERS))).startswith("journalctl")
    (tmp_path / "gateways/n2").mkdir(parents=True)
    (tmp_path / "gateways/n2/url").write_text("http://n2:2379\n")
    (tmp_path / "gateways/n2/raftnode.log").write_text("event=limits.reached\n" + "event=other\n" * 100)
    assert subprocess.check_output(["sh", "-c", advice(Local(file(*MEMBERS)))]) == b"event=limits.reached\n"


def test_old_refusals_are_no_finding():
    assert diagnose(with_n2(refusals={"connections": LimitRefusals(9, 0, Holder("", "a:1", 1))})) == []


@pytest.mark.parametrize(
    ("facts", "end"),
    [
        (with_n2(refusals={}), "does not count them: n2"),
        (with_gateway(), "does not count them: the gateway of n2"),
        (with_gateway("unknown"), "cannot be asked from here: the gateway of n2"),
    ],
)
def test_unknown_refusals_are_a_note(facts, end):
    (found,) = diagnose(facts)
    assert (found.severity, found.code) == ("note", "limit.unchecked")
    assert found.text.endswith(end)


def test_a_bundle_says_that_it_lacks_the_refusals_of_gateways():
    facts = replace(healthy(), view=make_view(1, gateways={1: "http://n1:2379"}))
    (found,) = [each for each in diagnose(facts) if each.code == "limit.unchecked"]
    assert found.text.endswith("the gateway of n1")
