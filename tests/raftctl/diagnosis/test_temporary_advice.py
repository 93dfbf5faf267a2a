"""Only for a node that reports a temporary directory, the advice is to make a cluster that lasts."""

import pytest
from msgspec.structs import replace

from raftctl.diagnosis.remedies import Target, Temporary
from tests.support.fake_node import FakeCluster

INIT = "cluster init ./demo"


@pytest.mark.parametrize("is_temporary", [False, True])
def test_a_single_node_is_told_to_grow_unless_it_is_temporary(cli, monkeypatch, is_temporary):
    with FakeCluster(1) as cluster:
        status = cluster.status
        monkeypatch.setattr(cluster, "status", lambda node: replace(status(node), is_temporary=is_temporary))
        findings = cli("doctor -o json -e", cluster.endpoints).json["findings"]
        refusal = cli("member can-stop n1 -e", cluster.endpoints)
    (few,) = (finding for finding in findings if finding["code"] == "voters.few")
    assert (few["next"] == f"raftctl {INIT}", refusal.advice == [INIT]) == (is_temporary, is_temporary)


def test_only_a_setting_that_needs_no_restart_can_be_changed():
    node = Target("dev", "data")
    assert Temporary().change_settings(node).command.endswith(" data/node.toml")
    assert Temporary().change_settings(node, needs_restart=True).command == f"raftctl {INIT}"
    assert Temporary().restart(node).command == f"raftctl {INIT}"
