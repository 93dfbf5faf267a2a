"""An error after a wait says what is true at its end, not what the first answers said."""

from typing import Any

import msgspec
import pytest

from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import view_with_leader
from raftnode.cli_common.errors import Unreachable
from raftnode.client import Client, NoLeader
from raftnode.client.deadline import Deadline
from raftnode.wire import client as wire
from tests.raftctl.conftest import Cli
from tests.raftctl.scripted import fall_silent
from tests.support.fake_node import HANG_UP, FakeCluster, FakeNode, Reply, make_status

NOT_CAUGHT_UP = wire.Failed(0, wire.ErrorCode.REFUSED, "n4 has not caught up", reason_code="not-caught-up")


def test_no_node_leads_after_all_nodes_have_stopped(cluster: FakeCluster, cli: Cli) -> None:
    fall_silent(cluster, lambda request: isinstance(request, wire.Read))
    got = cli("kv get k --timeout 0.3s")
    assert (got.code, got.error) == (4, "E_UNREACHABLE")
    assert "is the leader" not in got.err


def test_an_old_answer_is_marked(cluster: FakeCluster, cli: Cli) -> None:
    def step_down(_node: int, request: Any) -> Reply | None:
        if not isinstance(request, wire.Read):
            return None
        cluster.leader = 0
        return wire.Failed(0, wire.ErrorCode.NOT_LEADER, "n1 is not the leader; n2 is")

    cluster.interfere = step_down
    got = cli("kv get k --timeout 0.3s")
    assert (got.code, got.error) == (5, "E_NO_LEADER")
    assert "the last answer was: n1 is not the leader; n2 is" in got.err


def test_the_library_forgets_the_status_of_stopped_nodes(cluster: FakeCluster) -> None:
    with Client(cluster.endpoints.split(","), timeout=0.3) as client:
        client.get("k")
        for node in cluster.nodes:
            cluster.stop(node)
        with pytest.raises(NoLeader) as caught:
            client.get("k")
    assert (caught.value.statuses, len(caught.value.failures)) == ([], 3)


def test_the_wait_for_a_leader_notices_that_all_nodes_have_stopped(cluster: FakeCluster) -> None:
    cluster.leader = 0
    fall_silent(cluster, lambda _request: cluster.count(wire.GetStatus) > len(cluster.nodes))
    with Cluster(cluster.endpoints.split(","), Deadline(0.3)) as asked, pytest.raises(Unreachable):
        view_with_leader(asked)


@pytest.mark.long
def test_member_add_says_that_the_leader_was_lost_during_the_wait(cluster: FakeCluster, cli: Cli) -> None:
    def step_down(_node: int, request: Any) -> Reply | None:
        if not isinstance(request, wire.ChangeMembers) or len(cluster.members) == 3:
            return None
        cluster.leader = 0
        return NOT_CAUGHT_UP

    cluster.interfere = step_down
    with FakeNode(lambda _request: HANG_UP, node_id=4) as newcomer:
        got = cli(f"member add n4 --address {newcomer.address} --timeout 0.6s")
    assert (got.code, got.error) == (7, "E_TIMEOUT")
    assert "wait --leader" in got.advice


def test_member_add_names_a_stranger_that_took_the_address_during_the_wait(cluster: FakeCluster, cli: Cli) -> None:
    def answer(_request: Any) -> Reply:
        return HANG_UP if len(cluster.members) == 3 else wire.StatusResult(0, make_status(1, [], cluster_id="beef"))

    def keep_it_down(node: int, request: Any) -> Reply | None:
        if len(cluster.members) == 3:
            return None
        if isinstance(request, wire.ChangeMembers):
            return NOT_CAUGHT_UP
        status = cluster.status(node)
        down = msgspec.structs.replace(cluster.members[-1], state=wire.MemberState.DOWN)
        return wire.StatusResult(0, msgspec.structs.replace(status, members=[*status.members[:-1], down]))

    cluster.interfere = keep_it_down
    with FakeNode(answer, cluster_id="beef") as stranger:
        got = cli(f"member add n4 --address {stranger.address} --timeout 0.6s")
    assert (got.code, got.error) == (7, "E_TIMEOUT")
    assert f"another cluster answers at {stranger.address}" in got.err
