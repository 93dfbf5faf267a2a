"""The scripted cluster decides about its members as raftnode does, and threads can share its store."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftnode.client import Client
from raftnode.client.errors import Refused
from raftnode.wire import client as wire
from raftnode.wire.client import MemberAction, MemberOperation
from tests.support.fake_node import FakeCluster


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with FakeCluster() as nodes:
        yield nodes


def change(cluster: FakeCluster, action: MemberAction, node: int = 0, address: str = "") -> wire.MembersChanged:
    """Ask the cluster for one change of its members."""
    operation = MemberOperation(action, node, f"n{address.rpartition(':')[2]}" if address else "", address)
    with Client(cluster.endpoints) as client:
        return client.call(wire.ChangeMembers(0, [operation]))


def test_the_id_of_a_removed_member_is_not_used_again(cluster: FakeCluster) -> None:
    """The next member gets a new one."""
    change(cluster, MemberAction.REMOVE, 3)
    added = change(cluster, MemberAction.ADD_LEARNER, address="127.0.0.1:9")
    assert [(m.id, m.kind) for m in added.members] == [(1, "voter"), (2, "voter"), (4, "learner")]
    assert [m.id for m in cluster.members] == [1, 2, 4]


def test_a_removed_leader_has_a_successor(cluster: FakeCluster) -> None:
    """Of a later term."""
    change(cluster, MemberAction.REMOVE, 1)
    assert (cluster.leader in (2, 3), cluster.term) == (True, 8)


def test_a_stopped_voter_counts_as_down(cluster: FakeCluster) -> None:
    """So the removal of another one would lose the quorum."""
    cluster.stop(3)
    with pytest.raises(Refused):
        change(cluster, MemberAction.REMOVE, 2)
    assert len(cluster.members) == 3


@pytest.mark.usefixtures("busy_threads")
def test_a_test_can_read_the_store_while_a_client_writes(cluster: FakeCluster) -> None:
    """The client's writes are applied by another thread."""

    def write() -> None:
        with Client(cluster.endpoints) as client:
            for _ in range(300):
                client.put("k", "v")
                client.delete("k")

    with ThreadPoolExecutor(1) as beside:
        written = beside.submit(write)
        seen = set()
        while not written.done():
            record = cluster.machine.record(b"k")
            seen.add(record and record.value)
        written.result()
    assert seen == {None, b"v"}
