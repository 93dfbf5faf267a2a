"""A removed node that still runs lists itself as a member. A resumed stream must not read its events again."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from msgspec.structs import replace

from raftctl.cli.time_range import Range
from raftctl.cluster.connection import Cluster
from raftctl.cluster.health import build_view
from raftctl.cluster.view import View
from raftctl.events.stream import EventStream, StreamedEvent
from raftnode.cli_common.errors import Unreachable
from raftnode.client.deadline import Deadline
from tests.raftctl.scripted import event
from tests.support.fake_node import FakeCluster, make_status


class Collector:
    """Reads a stream, and gives it each view of the cluster."""

    def __init__(self, cluster: Cluster, cursor: dict[int, int], node: str | None) -> None:
        self.said: list[str] = []
        self.cursor = ""
        self._stream = EventStream(cluster, "", node, Range(cursor), say=self.said.append)

    def read(self, view: View) -> list[str]:
        self._stream.find_members(view)
        found = [item for item in self._stream.read_all() if isinstance(item, StreamedEvent)]
        if found:
            self.cursor = found[-1].cursor
        return [item.event.cursor for item in found]


@contextmanager
def collector(cluster: FakeCluster, cursor: dict[int, int], node: str | None = None) -> Iterator[Collector]:
    cluster.events = [event(1, 1), event(2, 2), event(3, 3), event(3, 4)]
    with Cluster(cluster.endpoints.split(","), Deadline(600.0)) as connection:
        yield Collector(connection, cursor, node)


def led(cluster: FakeCluster, *ids: int) -> View:
    """Return the view if these are the members, and all answer."""
    members = [member for member in cluster.status(1).members if member.id in ids]
    return build_view([replace(cluster.status(node), members=members) for node in ids])


def alone(cluster: FakeCluster, node: int, ids: tuple[int, ...] = (1, 2, 3)) -> View:
    """Return the view if only one node answers, which has no leader and lists these members."""
    return build_view([make_status(node, [member for member in cluster.members if member.id in ids])])


def test_a_node_that_was_dropped_from_the_cursor_is_not_read_again(cluster: FakeCluster) -> None:
    with collector(cluster, {1: 0, 2: 2, 3: 3}) as stream:
        assert (stream.read(led(cluster, 1, 2)), stream.cursor) == (["1:1"], "1:1,2:2")
        with pytest.raises(Unreachable, match="n1 does not answer"):
            stream.read(alone(cluster, 3))
        cluster.events.append(event(2, 5))
        assert (stream.read(led(cluster, 1, 2)), stream.cursor) == (["2:5"], "1:1,2:5")


@pytest.mark.parametrize(("node", "error"), [(None, "n1 does not answer"), ("n3", "n3 may have been removed")])
def test_nor_is_it_after_the_next_resume(cluster: FakeCluster, node: str | None, error: str) -> None:
    with collector(cluster, {1: 1, 2: 2}, node) as stream, pytest.raises(Unreachable, match=error):
        stream.read(alone(cluster, 3))


def test_a_node_of_the_cursor_is_read_until_a_leader_shows_its_removal(cluster: FakeCluster) -> None:
    with collector(cluster, {1: 0, 2: 2, 3: 3}) as stream:
        assert stream.read(alone(cluster, 3)) == ["3:4"]
        assert stream.read(led(cluster, 1, 2)) == ["1:1"]
        assert sum("node 3 is no longer a member" in line for line in stream.said) == 1
        with pytest.raises(Unreachable):
            stream.read(alone(cluster, 3))


def test_a_removal_while_the_stream_runs_is_reported_once(cluster: FakeCluster) -> None:
    with collector(cluster, {}) as stream:
        assert len(stream.read(led(cluster, 1, 2, 3))) == 4
        assert stream.read(led(cluster, 1, 2)) == stream.read(led(cluster, 1, 2)) == []
        assert stream.said == ["node 3 is no longer a member: its later events are missing"]
        assert stream.read(alone(cluster, 3)) == []


def test_a_stream_without_a_cursor_reads_any_node(cluster: FakeCluster) -> None:
    with collector(cluster, {}) as stream:
        assert stream.read(alone(cluster, 3)) == ["3:3", "3:4"]


def test_a_new_member_is_read_once_it_has_a_leader(cluster: FakeCluster) -> None:
    """The leader itself need not answer."""
    leaderless = build_view([make_status(node, cluster.members) for node in (2, 3)])
    with collector(cluster, {1: 1, 2: 2}) as stream:
        assert stream.read(leaderless) == stream.read(leaderless) == []
        assert sum("n3 may have been removed" in line for line in stream.said) == 1
        assert stream.read(build_view([cluster.status(3)])) == ["3:3", "3:4"]


def test_an_old_list_of_members_does_not_shut_out_a_node_of_the_cursor(cluster: FakeCluster) -> None:
    with collector(cluster, {1: 1, 2: 2, 3: 3}) as stream:
        assert stream.read(alone(cluster, 2, (1, 2))) == []
        assert "no node that answers lists node 3: its events are missing until one does" in stream.said
        assert stream.read(led(cluster, 1, 2, 3)) == ["3:4"]


def test_a_dropped_node_that_is_a_member_after_all_continues_after_the_cursor(cluster: FakeCluster) -> None:
    """The next leader may discard a removal that was not committed."""
    with collector(cluster, {1: 1, 2: 2, 3: 3}) as stream:
        assert stream.read(led(cluster, 1, 2)) == []
        assert (stream.read(led(cluster, 1, 2, 3)), stream.cursor) == (["3:4"], "1:1,2:2,3:4")
