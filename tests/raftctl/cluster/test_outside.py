"""What raftctl concludes if the members' own addresses do not work from its machine."""

import pytest
from msgspec.structs import replace

from raftctl.cluster.health import build_view
from raftctl.cluster.member_state import Attempts
from raftnode.wire.client import MemberState, MemberStatus, StatusResult
from tests.raftctl.conftest import Cli
from tests.support.fake_node import FakeCluster
from tests.support.processes import free_ports


@pytest.mark.parametrize("answered_at", [{}, {1: "localhost:7001"}])
@pytest.mark.parametrize(
    ("reason", "state", "first"),
    [("network is unreachable", "unreachable", "node.cut-off"), ("connection refused", "down", "quorum.lost")],
)
def test_the_only_member_that_answers_is_judged_alike_at_any_address(cluster, answered_at, reason, state, first):
    cluster.leader = None
    alone = replace(cluster.status(1), cannot_dial={2: reason, 3: reason})
    view = build_view([alone], Attempts(unreached=[m.address for m in alone.members], answered_at=answered_at))
    assert [(m.state, m.is_unforwarded) for m in view.members[1:]] == [(state, False)] * 2
    assert view.problems[0].code == first
    assert "majority.lost" in [problem.code for problem in view.problems], "lost machines look the same"


def test_a_forwarded_member_that_reports_no_failure_is_not_cut_off(cluster):
    cluster.leader = None
    electing = cluster.status(1)
    attempts = Attempts(unreached=[m.address for m in electing.members], answered_at={1: "localhost:7001"})
    view = build_view([electing], attempts)
    assert [(m.state, m.is_unforwarded) for m in view.members[1:]] == [("unreachable", True)] * 2
    assert not {"node.cut-off", "majority.lost"} & {problem.code for problem in view.problems}


def test_a_majority_that_refuses_connections_may_be_behind_a_firewall(cluster):
    cluster.leader = None
    alone = replace(cluster.status(1), cannot_dial={2: "connection refused", 3: "connection refused"})
    view = build_view([alone], Attempts(refused=[m.address for m in alone.members[1:]]))
    assert [m.state for m in view.members[1:]] == ["down", "down"]
    assert "firewall" in view.reasons[0]


def test_a_follower_that_is_cut_off_is_the_first_reason_and_the_only_subject(cluster):
    leader = cluster.status(1)
    members = [replace(m, state="down" if m.id == 3 else "up") for m in leader.members]
    statuses = [
        replace(leader, members=members, cannot_dial={3: "no answer"}),
        replace(cluster.status(2), cannot_dial={3: "no answer"}),
        replace(cluster.status(3), cannot_dial={1: "no answer", 2: "no answer"}, uptime_ms=60_000),
    ]
    problems = build_view(statuses).problems
    assert [(p.code, p.subject) for p in problems] == [("voter.isolated", "n3"), ("connection.failed", "n3")]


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
