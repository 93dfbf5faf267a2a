"""raftctl doctor says how to replace a member whose machine is gone."""

from typing import Any

import msgspec

from raftnode.wire import client as wire
from tests.raftctl.conftest import Cli
from tests.support.fake_node import HANG_UP, FakeCluster, FakeNode, Reply
from tests.support.printed_commands import commands_in


def lose(cluster: FakeCluster, *lost: int) -> None:
    """Stop nodes, and have the leader say so."""
    for node in lost:
        cluster.stop(node)

    def status(node: int, request: Any) -> Reply | None:
        if node != cluster.leader or not isinstance(request, wire.GetStatus):
            return None
        found = cluster.status(node)
        down = {"state": wire.MemberState.DOWN, "last_contact_ms": 600_000}
        members = [msgspec.structs.replace(m, **down) if m.id in lost else m for m in found.members]
        return wire.StatusResult(0, msgspec.structs.replace(found, members=members))

    cluster.interfere = status


def changes_advised(cli: Cli, cluster: FakeCluster) -> list[tuple[str, ...]]:
    """Return the member commands in the evidence of all findings."""
    findings = cli(f"doctor -o json -e {cluster.endpoints}").json["findings"]
    lines = (line for finding in findings for line in finding["evidence"])
    return [shown.words for line in lines for shown in commands_in(line) if "member" in shown.words]


def test_the_command_replaces_a_voter_that_is_gone(cli: Cli) -> None:
    """It asks the same cluster as doctor did."""
    with FakeCluster() as cluster, FakeNode(lambda _request: HANG_UP, node_id=4) as new:
        lose(cluster, 3)
        (words,) = changes_advised(cli, cluster)
        assert words[:2] == ("-e", cluster.endpoints)
        done = cli("", *(new.address if word == "HOST:PORT" else word for word in words), "--yes", "--no-wait")
        assert done.code == 0, done.err
        assert [member.name for member in cluster.members] == ["n1", "n2", "n4"]


def test_an_observer_that_is_gone_is_removed(cli: Cli) -> None:
    """Only a voter can be replaced."""
    with FakeCluster(4) as cluster:
        cluster.members[3] = msgspec.structs.replace(cluster.members[3], kind="observer")
        lose(cluster, 4)
        assert changes_advised(cli, cluster) == [("-e", cluster.endpoints, "member", "remove", "n4")]


def test_no_change_of_members_is_advised_without_a_quorum(cli: Cli) -> None:
    with FakeCluster() as cluster:
        lose(cluster, 2, 3)
        assert changes_advised(cli, cluster) == []
