"""raftctl gives no verdict and no advice for a lost majority while nodes that are too old may take writes."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftnode import __version__
from raftnode.cli_common.errors import UsageError
from raftnode.provisioning.join import JoinRequest, join
from raftnode.storage.data_dir import DataDir, read_identity
from raftnode.wire import client as wire
from raftnode.wire.hello import REJECT_VERSION
from raftnode.wire.versions import WAYS_ON, too_old_reason
from tests.raftctl.conftest import Cli
from tests.raftctl.data_dirs import make_data_dir
from tests.support.fake_node import FakeCluster

OLD = "0.11.0"
COMMANDS = [
    "status",
    "doctor",
    "wait --leader",
    "wait --health healthy",
    "member list",
    "member can-stop n3",
    "member remove n1 --yes",
    "cluster verify",
    "snapshot save backup.snap",
    "kv put k v",
    "kv get k",
]


@pytest.fixture
def nodes(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[FakeCluster]:
    monkeypatch.chdir(tmp_path)
    with FakeCluster(3) as nodes:
        monkeypatch.setenv("RAFTCTL_ENDPOINTS", nodes.endpoints)
        yield nodes


def make_old(nodes: FakeCluster, *old: int) -> None:
    for node in old:
        nodes.nodes[node].run_version(OLD)


def report(nodes: FakeCluster, **fields: object) -> None:
    """Add these fields to each status."""
    nodes.interfere = lambda node, request: (
        wire.StatusResult(0, replace(nodes.status(node), **fields)) if isinstance(request, wire.GetStatus) else None
    )


def assert_refused(cli: Cli, command: str, named: str) -> None:
    got = cli(f"{command} --timeout 0.5s")
    assert (got.code, got.error, got.out) == (2, "E_VERSION", ""), got.err
    said = " ".join(got.err.split())
    assert (named in said, WAYS_ON in said) == (True, True), got.err
    assert ("recover" in said, "NO QUORUM" in said) == (False, False)


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize("old", [(1, 2, 3), (1, 2)], ids=["all", "the majority"])
def test_old_nodes_that_may_lead_are_named_in_place_of_a_verdict(nodes, cli, old, command):
    make_old(nodes, *old)
    nodes.leader = 0
    assert_refused(cli, command, f"version {__version__} needs nodes of 0.14.0 or later, and n1 runs {OLD}, n2 runs")
    assert not any(nodes.nodes[node].requests for node in old)


@pytest.mark.parametrize("command", COMMANDS)
def test_an_old_leader_is_named_although_a_majority_answers(nodes, cli, command):
    """Nodes of 0.14.0 follow it."""
    make_old(nodes, 1)
    assert_refused(cli, command, f"n1 runs {OLD}")


@pytest.mark.parametrize("command", COMMANDS)
def test_a_new_node_tells_of_old_ones_that_this_machine_cannot_reach(nodes, cli, command):
    nodes.leader = 0
    nodes.stop(1)
    nodes.stop(2)
    report(nodes, cannot_dial={1: too_old_reason("node 1", OLD)}, cannot_dial_codes={1: REJECT_VERSION})
    assert_refused(cli, command, f"node 1 runs raftnode {OLD}")


def test_a_monitoring_check_says_that_it_cannot_look(nodes, cli):
    make_old(nodes, 1, 2)
    nodes.leader = 0
    got = cli("doctor --check --timeout 0.5s")
    assert (got.code, got.out.startswith("RAFT UNKNOWN"), OLD in got.out) == (3, True, True), got.out


def test_one_old_node_beside_a_leader_is_a_problem_of_that_member(nodes, cli):
    make_old(nodes, 3)
    assert cli("kv put k v").code == 0
    got = cli("status")
    assert too_old_reason("n3", OLD) in " ".join(got.err.split())
    assert [member["state"] for member in cli("status -o json").json["members"]][2] == "unreachable"


def test_a_majority_without_a_leader_gets_its_verdict_beside_an_old_node(nodes, cli):
    """That node alone cannot take writes."""
    make_old(nodes, 3)
    nodes.leader = 0
    got = cli("status --timeout 0.5s")
    assert (got.error, "NO LEADER" in got.out) == ("", True), got.err


def test_a_stopped_node_is_named_beside_the_old_one(nodes, cli):
    make_old(nodes, 3)
    nodes.leader = 0
    nodes.stop(2)
    assert_refused(cli, "status", f"{nodes.nodes[2].address}: connection refused")


def test_half_of_the_voters_are_no_majority(cli):
    with FakeCluster(4) as nodes:
        make_old(nodes, 1, 2)
        nodes.leader = 0
        assert_refused(cli, f"status -e {nodes.endpoints}", f"n2 runs {OLD}")


@pytest.mark.parametrize(("refuses", "why"), [(True, "n2 cannot connect to n3"), (False, "its version is too old")])
def test_a_leader_cannot_stop_if_the_quorum_would_need_an_old_voter(nodes, cli, refuses, why):
    """A leader of 0.14.0 works with both."""
    make_old(nodes, 3)
    refusal = {"cannot_dial": {3: too_old_reason("node 3", OLD)}, "cannot_dial_codes": {3: REJECT_VERSION}}

    def answer(node, request):
        if not isinstance(request, wire.GetStatus):
            return None
        status = nodes.status(node)
        members = [replace(member, state="up") for member in status.members]
        return wire.StatusResult(0, replace(status, members=members, **(refusal if refuses and node == 2 else {})))

    nodes.interfere = answer
    got = cli("member can-stop n1 --timeout 1s")
    assert (got.code, why in got.out + got.err) == (6, True), got


@pytest.mark.parametrize("old", [(1, 2, 3), (1, 2)], ids=["all", "the majority"])
def test_a_node_that_cannot_join_names_the_old_nodes(nodes, tmp_path, old):
    make_old(nodes, *old)
    nodes.leader = 0
    request = JoinRequest(tuple(nodes.endpoints.split(",")), "n4", "127.0.0.1:9", tmp_path / "n4", timeout=0.5)
    with pytest.raises(UsageError, match=f"n1 runs {OLD}") as raised:
        join(request)
    assert (raised.value.code, raised.value.next_step) == ("E_VERSION", WAYS_ON)


@pytest.fixture
def running(nodes, tmp_path):
    """Give a data directory whose process is this one, and whose address is that of n1."""
    path = make_data_dir(tmp_path / "n1")
    (path / "node.toml").write_text(f'[node]\nlisten = "{nodes.nodes[1].address}"\n')
    with closing(DataDir.open(path)):
        yield path


def test_recover_gives_no_plan_for_a_node_that_refuses_the_old_majority(nodes, cli, running):
    nodes.leader = 0
    assert cli(f"recover {running}").code == 0
    report(nodes, cannot_dial={2: too_old_reason("node 2", OLD)}, cannot_dial_codes={2: REJECT_VERSION})
    got = cli(f"recover {running}")
    assert (got.error, got.out, OLD in got.err) == ("E_VERSION", "", True)


@pytest.mark.parametrize(("leader", "error"), [(2, "E_VERSION"), (0, "")])
def test_recover_gives_a_plan_for_an_old_node_only_if_it_has_no_leader(nodes, cli, running, leader, error):
    nodes.leader = leader
    report(nodes, version=OLD)
    assert cli(f"recover {running}").error == error


def test_the_doctor_does_not_judge_the_status_of_an_old_node_on_this_machine(nodes, cli, running):
    report(nodes, version=OLD, cluster_id=read_identity(running).cluster_id)
    assert_refused(cli, f"doctor --data-dir {running}", f"n1 runs {OLD}")
