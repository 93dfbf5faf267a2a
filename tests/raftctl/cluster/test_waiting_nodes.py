"""What the commands say about nodes without data, and about a new cluster that waits for its voters."""

from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.blocking import run
from raftnode.client.dispatch.discovery import KnownNodes
from raftnode.client.dispatch.fanout import Answers
from raftnode.client.errors import ConnectionFailed
from raftnode.wire.client import ErrorCode, Failed, GetStatus, StatusResult, Write
from raftnode.wire.hello import Waiting
from tests.raftctl.conftest import Cli
from tests.support.certificates import authority
from tests.support.fake_node import HANG_UP, FakeCluster, FakeNode, Reply


@pytest.mark.long
@pytest.mark.parametrize("command", ["status", "doctor", "cluster health", "wait --leader --timeout 1s"])
def test_if_all_nodes_wait_their_reasons_are_the_error(cli: Cli, cluster: FakeCluster, command: str) -> None:
    for number in (1, 2):
        cluster.nodes[number].wait_for_data(f"n{number}", "n3 may have data", "start all nodes of the file")
    cluster.stop(3)
    got = cli(command)
    assert (got.code, got.error) == (4, "E_UNREACHABLE")
    assert "n1 and n2 are waiting without data: n3 may have data" in got.err
    assert cluster.nodes[3].address in got.err
    assert got.err.splitlines()[-1].strip() == "start all nodes of the file"


def test_a_member_without_data_is_waiting_for_people_and_down_for_programs(cli: Cli, cluster: FakeCluster) -> None:
    cluster.nodes[3].wait_for_data("n3", "its data directory is empty")
    got = cli("status")
    assert got.out.splitlines()[-1].split()[:4] == ["n3", "3", "voter", "waiting"]
    assert "its data directory is empty; mount its volume" in got.err
    member = cli("status -o json").json["members"][2]
    assert (member["state"], member["up"]) == ("down", False)
    assert member["waiting"]["reason"] == "its data directory is empty"
    assert cli("member list -o json").json["members"][2]["waiting"] == member["waiting"]

    got = cli("doctor -o json")
    (finding,) = got.json["findings"]
    assert (got.code, finding["code"], finding["next"], finding["next_on"]) == (3, "voter.down", "lsblk -f", "n3")
    assert "member remove n3" in finding["evidence"][0]
    assert "raftnode join" not in got.out


def test_without_a_quorum_no_waiting_member_is_to_be_removed_or_started(cli: Cli, cluster: FakeCluster) -> None:
    cluster.leader = 0
    for number in (2, 3):
        cluster.nodes[number].wait_for_data(f"n{number}", "no leader answers", "mount their volumes")
    for command in ("status", "doctor"):
        got = cli(command)
        assert "n2 is waiting without data: no leader answers" in got.out + got.err
        assert "mount their volumes" in got.out + got.err
        assert "remove" not in got.out + got.err


def test_a_waiting_node_that_is_no_member_is_a_warning(cli: Cli, cluster: FakeCluster) -> None:
    with FakeNode(lambda _request: HANG_UP) as node:
        node.wait_for_data("n4", "the file has no node n4", "add it to the file")
        endpoints = f"{cluster.endpoints},{node.address}"
        got = cli("status -e", endpoints)
        assert (got.code, "HEALTHY" in got.out) == (0, True)
        assert "is waiting without data: the file has no node n4; add it to the file" in got.err
        assert cli("status -o json -e", endpoints).json["waiting"][0]["endpoint"] == node.address
        (finding,) = [f for f in cli("doctor -o json -e", endpoints).json["findings"] if f["severity"] != "note"]
        assert (finding["code"], finding["severity"]) == ("node.waiting", "warning")


@pytest.mark.parametrize(
    ("command", "code"),
    [
        ("status", 0),
        ("cluster health", 3),
        ("cluster health --check", 2),
        ("doctor", 3),
        ("wait --health healthy --timeout 0", 3),
        ("kv put key value --timeout 0.5s", 5),
    ],
)
@pytest.mark.parametrize("is_embedded", [False, True], ids=["boot line", "embedded"])
def test_a_new_cluster_says_for_which_voters_it_waits(cli: Cli, command: str, code: int, is_embedded: bool) -> None:
    machine = ("Counter", 1, (1,)) if is_embedded else None
    with FakeCluster(1) as cluster:

        def interfere(node: int, request: Any) -> Reply | None:
            if isinstance(request, GetStatus):
                return StatusResult(0, replace(cluster.status(node), awaited_voters=("n2", "n3"), machine=machine))
            return Failed(0, ErrorCode.BUSY, "not yet") if isinstance(request, Write) else None

        cluster.interfere = interfere
        got = cli(command, "-e", cluster.endpoints)
    said = got.out + got.err
    assert (got.code, "HEALTHY" in said) == (code, False)
    if is_embedded:
        assert "accepts no calls until it has met n2 and n3" in said
        assert ("member remove n3" in said, "cluster file" in said) == (True, False)
    else:
        assert "accepts no writes until n2 and n3 have joined as voters" in said
        assert "delete them from the cluster file on every machine" in said
    assert "tolerates no failure" not in said


def test_a_node_with_other_credentials_does_not_hide_the_waiting_ones(cli: Cli, tmp_path: Path) -> None:
    tls = authority().issue(tmp_path / "n2", "raft://demo/node/n2")
    with FakeNode(lambda _request: HANG_UP) as waiting, FakeNode(lambda _request: HANG_UP, credentials=tls) as other:
        waiting.wait_for_data("n1", "n2 may have data", "start all nodes of the file")
        got = cli("status -e", f"{waiting.address},{other.address}")
    assert (got.code, "n1 is waiting" in got.err, other.address in got.err) == (4, True, True)


def test_a_last_attempt_without_time_does_not_make_a_waiting_node_look_hung() -> None:
    waits = ConnectionFailed("n1:1", "it waits")
    waits.waiting = Waiting("n1", "demo", "run", "")
    network = Mock(guard=ClusterGuard())
    network.ask_all = AsyncMock(side_effect=[Answers([waits]), Answers([ConnectionFailed("n1:1", "it may hang")])])
    nodes = KnownNodes(["n1:1"], network, explain_s=0)
    run(nodes.survey(Deadline(5)))
    run(nodes.survey(Deadline(0)))
    assert run(nodes.no_leader(Deadline(0), "")).failures == {"n1:1": waits}


@pytest.mark.parametrize("command", ["status", "doctor"])
def test_a_waiting_member_with_a_known_fault_gets_its_own_advice(cli: Cli, cluster: FakeCluster, command: str) -> None:
    cluster.nodes[3].wait_for_data("n3", "raft.typo is no setting", "correct node.toml", is_cause_known=True)
    got = cli(command)
    assert "correct node.toml" in got.out + got.err
    assert not any(word in got.out + got.err for word in ("mount", "lsblk", "remove"))
