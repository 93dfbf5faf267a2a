"""With only some forwarded ports, or a balancer, raftctl says which member it cannot reach and what to forward.

tests/raftctl/cli/test_forwarded_ports_processes.py runs every command with a port for each member.
"""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.cluster.comparison import Comparison
from raftnode.client.deadline import Deadline
from tests.raftctl.conftest import Cli, Outcome
from tests.raftctl.outside import Operator
from tests.support.forwarded import ForwardedCluster, forwarded_cluster
from tests.support.processes import READY_SECONDS

NEED_ONE_MEMBER = (
    "snapshot trigger --node {}",
    "snapshot list --node {}",
    "snapshot save backup.snap --from {}",
    "events list --node {}",
    "events tail --node {}",
    "events explain --node {}",
    "log range 1 1 --node {}",
    "log tail --node {}",
    "log stats --node {}",
    "log export 1 1 --node {}",
    "log diff {} {leader}",
    "log bisect {} {leader}",
    "metrics {}",
    "config effective {}",
)
ASK_ALL_MEMBERS = {
    "status": "",
    "cluster health": "E_CONDITION",
    "cluster verify": "E_UNCHECKED",
    "doctor": "E_CONDITION",
    "snapshot trigger --all": "",
    "snapshot list": "",
    "events list": "",
    "events explain": "",
    "metrics": "",
    "bundle create fault.zip": "",
    "log info": "",
    "tls status": "",
    "version": "",
}
"""Each command with the error that it ends with."""
NEED_THE_LEADER = ("kv put key value", "member can-stop n1", "cluster verify", "cluster health", "wait --up 3")


@pytest.fixture(scope="module", params=["plain", "tls"])
def nodes(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ForwardedCluster]:
    with forwarded_cluster(tmp_path_factory.mktemp("some-ports"), tls=request.param == "tls") as cluster:
        yield cluster


@pytest.fixture
def operator(nodes: ForwardedCluster, cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Operator:
    return Operator(nodes, cli, tmp_path, monkeypatch)


def assert_advises_forwarding(operator: Operator, done: Outcome, name: str) -> None:
    said = done.out + done.err
    assert f"forward a port to {operator.cluster.addresses[name]}" in said, said
    assert not re.search(r"\bdown\b|bring a member back", said), said


@pytest.mark.parametrize("line", NEED_ONE_MEMBER)
def test_a_command_for_a_member_without_a_port_says_what_to_forward(operator: Operator, line: str) -> None:
    operator.use(operator.cluster.ports(operator.leader, operator.follower))
    done = operator.attempt(line.format(operator.other, leader=operator.leader))
    assert done.error == "E_UNREACHABLE"
    assert f"cannot reach {operator.other}" in done.err
    assert_advises_forwarding(operator, done, operator.other)
    operator.use(operator.cluster.ports())
    operator.run(line.format(operator.other, leader=operator.leader))


@pytest.mark.parametrize("line", ASK_ALL_MEMBERS)
def test_a_command_for_all_members_names_the_one_without_a_port(operator: Operator, line: str) -> None:
    operator.use(operator.cluster.ports(operator.leader, operator.follower))
    done = operator.attempt(f"{line} --timeout 2s")
    assert done.error == ASK_ALL_MEMBERS[line]
    assert_advises_forwarding(operator, done, operator.other)


@pytest.mark.parametrize("line", NEED_THE_LEADER)
def test_a_command_for_a_leader_without_a_port_says_what_to_forward(operator: Operator, line: str) -> None:
    operator.use(operator.cluster.ports(operator.follower))
    done = operator.attempt(f"{line} --timeout 1s")
    assert done.code != 0
    assert_advises_forwarding(operator, done, operator.leader)


def test_a_backup_needs_only_the_port_of_the_leader(operator: Operator) -> None:
    operator.use(operator.cluster.ports(operator.leader))
    index = operator.json("kv put saved yes")["revision"]
    saved = operator.json("snapshot save backup.snap")
    assert (saved["node"], saved["index"] >= index, saved["entries_missing"]) == (operator.leader, True, 0)


def test_a_member_that_the_leader_misses_is_still_called_down(operator: Operator) -> None:
    cluster, name = operator.cluster, operator.other
    operator.use(cluster.ports(operator.leader, operator.follower))
    cluster.kill(name)
    try:
        deadline = Deadline(READY_SECONDS)
        while "down" not in (done := operator.attempt("status")).out:
            assert deadline.pause(), done
        assert "forward a port" not in done.err
    finally:
        cluster.start(name)
        cluster.wait_follows(name)
        cluster.wait_caught_up()


@pytest.mark.parametrize("first", range(3))
def test_through_a_balancer_an_answer_is_from_the_member_that_was_asked(operator: Operator, first: int) -> None:
    """Whether the balancer leads to the member depends on its turn. No other node may answer in the member's place."""
    cluster, name = operator.cluster, operator.other
    balancer = cluster.forward(*cluster.names)
    operator.use(balancer.address)
    for line, is_own in (
        (f"config effective {name}", lambda result: result["file"] == str(cluster.data_dir(name) / "node.toml")),
        (f"events list --node {name}", lambda result: {event["node"] for event in result["events"]} == {name}),
    ):
        balancer.lead_to(cluster.endpoints[first:] + cluster.endpoints[:first])
        done = operator.attempt(f"{line} -o json")
        if done.code == 0:
            assert is_own(done.json)
        else:
            assert_advises_forwarding(operator, done, name)


@pytest.mark.parametrize("first", range(3))
def test_through_a_balancer_verify_never_compares_a_node_with_itself(operator: Operator, first: int) -> None:
    cluster = operator.cluster
    operator.use(cluster.forward(*cluster.names[first:], *cluster.names[:first]).address)
    done = operator.attempt("cluster verify --timeout 1s -o json")
    assert done.error in ("E_UNCHECKED", "E_NO_LEADER")
    assert "forward a port to" in done.err
    if done.error == "E_UNCHECKED":
        assert [member["verdict"] for member in done.json["members"]].count("unchecked") >= 2


def test_verify_notices_a_port_that_leads_to_another_node_after_the_first_answer(
    operator: Operator, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The comparison gets new connections, and the port of one member now leads to the leader."""
    cluster, name = operator.cluster, operator.other
    port = cluster.forward(name)
    operator.use(f"{cluster.ports(operator.leader, operator.follower)},{port.address}")
    compare_logs = Comparison.compare_logs

    def after_a_switch(comparison: Comparison, first: int, last: int) -> None:
        port.lead_to([cluster.addresses[operator.leader]])
        cluster.disconnect(port)
        compare_logs(comparison, first, last)

    monkeypatch.setattr(Comparison, "compare_logs", after_a_switch)
    done = operator.attempt("cluster verify --timeout 2s -o json")
    verdicts = {member["name"]: member["verdict"] for member in done.json["members"]}
    assert verdicts == {operator.leader: "equal", operator.follower: "equal", name: "unchecked"}
    assert_advises_forwarding(operator, done, name)
