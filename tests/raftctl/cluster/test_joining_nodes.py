"""What the commands say about a node of the boot line that has not had its vote, and that they can still mend it."""

import pytest
from msgspec.structs import replace

from raftnode.storage.data_dir import format_data_dir
from raftnode.wire.client import GetStatus, Joining, StatusResult
from raftnode.wire.codes import JoinState
from tests.support.processes import free_ports
from tests.support.replicas import first_configuration


def let_n3_join(cluster, state):
    cluster.members[2] = replace(cluster.members[2], kind="learner")

    def interfere(node, request):
        is_learner = any(m.id == 3 and m.kind == "learner" for m in cluster.members)
        if node == 3 and is_learner and isinstance(request, GetStatus):
            return StatusResult(0, replace(cluster.status(3), joining=Joining(state, "the reason")))
        return None

    cluster.interfere = interfere


@pytest.mark.parametrize("state", [*JoinState, "of a later version"])
@pytest.mark.parametrize(
    ("command", "code"),
    [("status", 0), ("cluster health", 3), ("cluster health --check", 1), ("wait --health healthy --timeout 0", 3)],
)
def test_the_cluster_is_degraded_and_says_why(cli, cluster, state, command, code):
    let_n3_join(cluster, state)
    got = cli(command)
    assert (got.code, "n3 is joining: the reason" in got.out + got.err) == (code, True)


def test_the_member_is_joining_for_people_and_up_for_programs(cli, cluster):
    let_n3_join(cluster, JoinState.REFUSED)
    assert cli("status").out.splitlines()[-1].split()[:4] == ["n3", "3", "learner", "joining"]
    first, _, member = cli("status -o json").json["members"]
    assert (member["state"], member["up"], first["joining"]) == ("healthy", True, None)
    assert member["joining"] == {"state": "refused", "reason": "the reason"}


@pytest.mark.parametrize(
    ("state", "step", "evidence"),
    [
        (JoinState.CATCHING_UP, "wait --health healthy", ""),
        (JoinState.REFUSED, "member promote n3", "a refusal says"),
        (JoinState.UNLISTED, "wait --health healthy", "member remove n3"),
    ],
)
def test_doctor_has_one_finding_and_does_not_ask_for_more_voters(cli, cluster, state, step, evidence):
    let_n3_join(cluster, state)
    (finding,) = [f for f in cli("doctor -o json").json["findings"] if f["code"].startswith(("member", "vot", "lea"))]
    assert (finding["code"], finding["severity"], step in finding["next"]) == ("member.joining", "warning", True)
    assert evidence in " ".join(finding["evidence"])


@pytest.mark.parametrize("command", ["can-stop", "drain"])
def test_a_refused_stop_advises_to_wait_for_the_promotion(cli, cluster, command):
    let_n3_join(cluster, JoinState.CATCHING_UP)
    got = cli(f"member {command} n2")
    assert (got.code, "after the promotion of n3" in got.err) == (6, True)
    assert cli("member can-stop n3").code == 0


@pytest.mark.parametrize("command", ["promote n3", "remove n3 --yes", "replace n2 n3 --yes --address ADDRESS"])
def test_an_operator_can_mend_it(cli, cluster, command):
    let_n3_join(cluster, JoinState.REFUSED)
    assert cli("member " + command.replace("ADDRESS", cluster.nodes[3].address)).code == 0
    assert cli("cluster health").code == 0


def test_the_joining_node_itself_can_be_replaced(cli, cluster):
    let_n3_join(cluster, JoinState.REFUSED)
    assert cli("member replace n3 n2 --yes --address", cluster.nodes[2].address).code == 6
    assert cli("member replace n3 n4 --address 127.0.0.1:9 --yes").code == 0
    assert [(m.name, m.kind) for m in cluster.members] == [("n1", "voter"), ("n2", "voter"), ("n4", "voter")]


def test_doctor_does_not_advise_the_bare_run_for_a_node_without_its_vote(cli, tmp_path):
    """That node would never ask for its vote, and its cluster would be healthy."""
    names = {"cluster_id": "id", "cluster_name": "demo", "node_id": 2, "node_name": "n2", "capacity": "learner"}
    members = first_configuration([1], [2])
    address = f"127.0.0.1:{free_ports(1)[0]}"
    format_data_dir(tmp_path / "n2", address=address, configuration=members, wants_vote=True, **names)
    stopped = cli("doctor -o json --data-dir", str(tmp_path / "n2")).json["findings"][0]
    assert stopped["next"] == f"raftnode run --cluster-file FILE --name n2 --data-dir {tmp_path / 'n2'}"
    assert "boot line" in stopped["evidence"][0]
