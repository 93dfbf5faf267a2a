"""What raftctl concludes if the members' own addresses do not work from its machine."""

import pytest
from msgspec.structs import replace

from raftctl.cluster.health import build_view
from raftctl.cluster.member_state import Attempts
from raftnode.wire.client import MemberState, MemberStatus, StatusResult
from tests.raftctl.conftest import Cli
from tests.support.fake_node import FakeCluster
from tests.support.processes import free_ports


def test_a_lost_majority_is_not_blamed_on_the_network_of_a_forwarded_survivor(cluster: FakeCluster) -> None:
    cluster.leader = None
    survivor = replace(cluster.status(1), cannot_dial={2: "connection refused", 3: "connection refused"})
    inner = [member.address for member in survivor.members]
    view = build_view([survivor], Attempts(unreached=inner, answered_at={1: "localhost:7001"}))
    assert [(m.state, m.is_unforwarded) for m in view.members[1:]] == [("down", False)] * 2
    assert "majority.lost" in [problem.code for problem in view.problems]


def test_only_the_follower_that_answers_can_call_another_one_down(cluster: FakeCluster) -> None:
    follower = replace(cluster.status(2), leader_contact_ms=10)
    silent = [member.address for member in follower.members if member.id != 2]
    assert build_view([follower], Attempts(unreached=silent, heard={1})).members[2].state == "unreachable"
    follower = replace(follower, cannot_dial={3: "connection refused"})
    assert build_view([follower], Attempts(unreached=silent, heard={1})).members[2].state == "down"


@pytest.mark.parametrize(("contact_ms", "state"), [(0, "unreachable"), (2000, "down")])
def test_a_closed_address_is_up_only_if_the_leader_has_heard_from_it_since_the_question(
    cluster: FakeCluster, cli: Cli, clock, contact_ms: int, state: str
) -> None:
    cluster.members = [*cluster.members, MemberStatus(4, "n4", f"127.0.0.1:{free_ports(1)[0]}", "voter")]

    def answer(node: int, request: object) -> StatusResult:
        clock.advance(0.01)
        status = cluster.status(node)
        closed = replace(status.members[-1], state=MemberState.UP, last_contact_ms=contact_ms)
        return StatusResult(0, replace(status, members=[*status.members[:-1], closed]))

    cluster.interfere = answer
    assert cli("status -o json").json["members"][-1]["state"] == state
