"""The feature level rises with the first command that needs it, and no older version takes part from then on."""

import pytest

from raftnode.core.types import EntryKind, NodeRole
from raftnode.provisioning.join import members_configuration
from raftnode.storage.data_dir import DataDirError, read_identity
from raftnode.wire import client as wire
from raftnode.wire.client import ErrorCode, GetStatus, StatusResult, Written
from raftnode.wire.codes import Refusal
from raftnode.wire.hello import REJECT_VERSION
from raftnode.wire.kv import (
    BadCommand,
    Deleted,
    DeletePrefix,
    GetKey,
    KvCommand,
    PutExpiring,
    RangeIs,
    Transact,
    decode_result,
    encode,
)
from tests.support.filesystem import Fault
from tests.support.replicas import DATA, Client, Cluster, add_learner, change, failed, local_value, put, remove

pytestmark = pytest.mark.usefixtures("future_levels")


def write(client: Client, command: KvCommand) -> wire.Write:
    """Return a write outside any session."""
    return wire.Write(client.next_id(), 0, 1, 0, encode(command))


def lock(client: Client, key: bytes = b"lock") -> wire.Write:
    """Return a command of level 2."""
    return write(client, PutExpiring(key, b"h1", 30_000))


def stored_level(cluster: Cluster, node: int) -> int:
    """Return the level in a node's identity.json."""
    return read_identity(DATA, cluster.nodes[node].fs).level


def restart(cluster: Cluster, node: int, level: int) -> None:
    """Stop a node's process, and start another version of it."""
    cluster.kill(node)
    cluster.nodes[node].level = level
    cluster.restart(node)


def test_the_first_later_command_raises_the_level_everywhere() -> None:
    """The LEVEL entry comes right before it. Each node says it once, and goes on with it after a restart."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    client.ask(leader, put(client, b"plain"))
    assert [stored_level(cluster, node) for node in cluster.nodes] == [1, 1, 1]
    first = client.send(leader, lock(client, b"a"))
    answer = client.ask(leader, lock(client, b"b"))
    assert isinstance(client.answer(first), Written)
    assert isinstance(answer, Written)
    cluster.settle()
    assert list(cluster.levels) == [answer.index - 2], "one entry for both"
    for node in cluster.nodes:
        assert stored_level(cluster, node) == 2
        cluster.kill(node)
        cluster.restart(node)
    cluster.leader()
    cluster.settle()
    for node in cluster.nodes:
        assert cluster.replica(node).machine.level == 2
        assert local_value(cluster, node, b"a") == b"h1"
        assert cluster.nodes[node].event_types().count("level.raised") == 1
        status = client.ask(node, GetStatus(client.next_id()))
        assert isinstance(status, StatusResult)
        assert status.status.level == 2


def test_an_older_client_can_read_the_log() -> None:
    """It does not know the kind of the LEVEL entry, and could not read the whole answer."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    client.ask(leader, lock(client))
    (index,) = cluster.levels
    for level, kind in ((1, EntryKind.NOOP), (2, EntryKind.LEVEL)):
        answer = client.ask(leader, wire.GetLog(client.next_id(), index, index, level=level))
        assert isinstance(answer, wire.LogResult)
        assert [(view.entry.kind, view.summary) for view in answer.entries] == [(kind, "raises the feature level to 2")]


def test_an_older_member_prevents_it_and_the_refusal_names_it() -> None:
    """The other members can still return to the older version: nothing was written, not even their identities."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    old, other = cluster.followers(leader)
    restart(cluster, old, 1)
    cluster.settle()
    before = cluster.replica(leader).node.last_log_index
    answer = failed(client.ask(leader, lock(client)))
    expected = f"n{old} runs an older version without feature level 2: upgrade it"
    assert (answer.message, answer.outcome) == (expected, "not_done")
    assert answer.reason_code == Refusal.OLD_MEMBER
    restart(cluster, old, 2)
    cluster.kill(other)
    restart(cluster, leader, 2)
    leader = cluster.leader()
    answer = failed(client.ask(leader, lock(client)))
    expected = f"n{other} has not been up since n{leader} started: start it, or remove it"
    assert (answer.message, answer.reason_code) == (expected, Refusal.UNKNOWN_MEMBER)
    assert not cluster.levels
    assert {stored_level(cluster, node) for node in cluster.nodes} == {1}
    cluster.restart(other)
    cluster.settle()
    assert isinstance(client.ask(leader, lock(client)), Written)
    assert cluster.replica(leader).node.last_log_index > before


def test_only_a_condition_on_a_range_raises_level_3_and_a_member_of_level_2_prevents_it() -> None:
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    old, _ = cluster.followers(leader)
    ranged = Transact([RangeIs(b"a", b"b", 0, 0)], [GetKey(b"a")])
    assert isinstance(client.ask(leader, write(client, Transact([], [GetKey(b"a")]))), Written)
    restart(cluster, old, 2)
    cluster.settle()
    before = cluster.replica(leader).node.last_log_index
    assert failed(client.ask(leader, write(client, ranged))).reason_code == Refusal.OLD_MEMBER
    assert cluster.replica(leader).node.last_log_index == before
    assert {stored_level(cluster, node) for node in cluster.nodes} == {2}
    restart(cluster, old, 3)
    cluster.settle()
    assert isinstance(client.ask(leader, write(client, ranged)), Written)
    cluster.settle()
    assert {stored_level(cluster, node) for node in cluster.nodes} == {3}


def test_a_node_of_the_older_version_refuses_the_command_as_unknown() -> None:
    """It leads, so nobody asks the others."""
    cluster = Cluster()
    client = cluster.client()
    for node in cluster.nodes:
        restart(cluster, node, 1)
    leader = cluster.leader()
    assert failed(client.ask(leader, lock(client))).code is ErrorCode.BAD_REQUEST


def test_a_member_that_was_replaced_by_an_older_version_meanwhile_gets_no_entry_of_the_level() -> None:
    """The leader has heard of the newer version before. The older one could not even read such a message."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    old, other = cluster.followers(leader)
    # The leader proposes in the turn in which the old version connects.
    cluster.network.cut(leader, other)
    cluster.network.cut(leader, old)
    request = client.send(leader, lock(client))
    cluster.run_for(0.01)
    restart(cluster, old, 1)
    cluster.heal()
    cluster.run_until(lambda: client.answer(request) is not None, what="an answer")
    cluster.run_for(1.0)
    leader = cluster.leader()
    # Until the level was applied, the older version could connect.
    assert cluster.levels
    assert cluster.replica(old).machine.level == 1
    refused = [rejected.reason for rejected in cluster.nodes[old].rejections if rejected.code == REJECT_VERSION]
    assert [reason for reason in refused if reason.endswith("upgrade it")]
    restart(cluster, old, 2)
    cluster.settle()
    assert cluster.replica(old).machine.level == 2


def test_the_older_version_does_not_start_where_the_level_was_acknowledged() -> None:
    """Even after a power loss right after the acknowledgement."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    assert isinstance(client.ask(leader, lock(client)), Written)
    acknowledged = [n for n in cluster.nodes if cluster.replica(n).node.last_log_index >= max(cluster.levels)]
    assert len(acknowledged) >= 2
    for node in acknowledged:
        cluster.crash(node, keep=lambda piece: False)
        cluster.nodes[node].level = 1
        with pytest.raises(DataDirError, match="format 2"):
            cluster.restart(node)


@pytest.mark.parametrize("leads", [True, False])
def test_a_node_without_room_for_the_level_does_not_acknowledge_it(leads: bool) -> None:
    """Its disk counts as full, and the other two go on. Later it has room, and follows."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    full = leader if leads else cluster.followers(leader)[0]
    cluster.nodes[full].fs.faults.append(Fault("pwrite", 28, f"{DATA}/identity.json*", count=3))
    request = client.send(leader, lock(client))
    cluster.run_until(lambda: "storage.full" in cluster.nodes[full].event_types(), what="a full disk")
    assert stored_level(cluster, full) == 1
    log = cluster.nodes[full].storage
    assert log is not None
    assert not [e for e in log.load_entries(1, log.stable_index) if e.kind is EntryKind.LEVEL]
    cluster.run_until(lambda: client.answer(request) is not None, what="an answer")
    cluster.run_until(lambda: "storage.recovered" in cluster.nodes[full].event_types(), what="room")
    cluster.leader()
    cluster.settle()
    assert stored_level(cluster, full) == 2


def test_a_node_takes_the_level_from_a_snapshot() -> None:
    """It was down when the level rose, and the log no longer has that entry."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    late = cluster.followers(leader)[0]
    cluster.kill(late)
    client.ask(leader, lock(client))
    for number in range(20):
        client.ask(leader, put(client, b"k%d" % number))
    client.ask(leader, wire.TriggerSnapshot(client.next_id()))
    cluster.run_until(lambda: cluster.replica(leader).node.log_snapshot_index > max(cluster.levels), what="a snapshot")
    cluster.restart(late)
    cluster.settle()
    assert "snapshot.installed" in cluster.nodes[late].event_types()
    assert cluster.replica(late).machine.level == stored_level(cluster, late) == 2
    assert cluster.replica(late).machine.digest() == cluster.replica(leader).machine.digest()


def test_a_dry_run_needs_no_level_and_raises_none() -> None:
    """It says what the command would do, and is refused if the command would be."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    client.ask(leader, put(client, b"tmp/a"))
    answer = client.ask(leader, wire.EvaluateWrite(client.next_id(), encode(DeletePrefix(b"tmp/"))))
    assert isinstance(answer, wire.ReadResult)
    assert decode_result(answer.result) == Deleted(answer.applied_index, 1, False)
    restart(cluster, cluster.followers(leader)[0], 1)
    cluster.settle()
    answer = client.ask(leader, wire.EvaluateWrite(client.next_id(), encode(DeletePrefix(b"tmp/"))))
    assert failed(answer).reason_code == Refusal.OLD_MEMBER
    assert not cluster.levels


def test_a_new_leader_refuses_nothing_for_a_level_that_its_log_has() -> None:
    """It has not applied the entry yet, and a member has not been up since its start."""
    cluster = Cluster()
    client = cluster.client()
    client.ask(cluster.leader(), lock(client, b"first"))
    for node in cluster.nodes:
        cluster.crash(node, keep=lambda piece: False)
    cluster.network.delay = (0.05, 0.05)
    cluster.restart(1)
    cluster.restart(2)
    cluster.run_until(lambda: any(cluster.replica(node).node.role is NodeRole.LEADER for node in (1, 2)))
    leader = cluster.replica(1).node.leader_id or 2
    assert cluster.replica(leader).machine.level == 1
    assert failed(client.ask(leader, lock(client))).code is ErrorCode.BUSY
    assert isinstance(client.ask(cluster.leader(), lock(client)), Written)


@pytest.mark.parametrize("level", [1, 2])
def test_a_new_member_takes_part_only_if_it_knows_the_level(level: int) -> None:
    """An older version is told to upgrade, and gets nothing until then."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    client.ask(leader, lock(client))
    added = client.ask(leader, change(client, add_learner(4)))
    assert isinstance(added, wire.MembersChanged)
    new = cluster.format(4, members_configuration(added.members), "learner")
    new.level = level
    new.start()
    if level == 1:
        cluster.run_for(1.0)
        assert {rejected.code for rejected in new.rejections} == {REJECT_VERSION}
        assert new.running.node.last_log_index == 0
        restart(cluster, 4, 2)
    cluster.settle()
    assert stored_level(cluster, 4) == 2
    assert new.running.machine.digest() == cluster.replica(leader).machine.digest()


def test_an_older_member_that_was_removed_prevents_nothing() -> None:
    """The leader still remembers what it said."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    old = cluster.followers(leader)[0]
    restart(cluster, old, 1)
    cluster.settle()
    assert isinstance(client.ask(leader, change(client, remove(old), force=True)), wire.MembersChanged)
    assert isinstance(client.ask(leader, lock(client)), Written)


def test_a_write_with_wrong_numbers_raises_no_level() -> None:
    """There is no way back from it."""
    cluster = Cluster(1)
    client = cluster.client()
    answer = client.ask(cluster.leader(), wire.Write(client.next_id(), 7, 0, 0, lock(client).command))
    assert failed(answer).code is ErrorCode.BAD_REQUEST
    assert not cluster.levels


def test_a_transaction_that_reads_too_much_is_told_so() -> None:
    """BUSY would make the client repeat it until its timeout."""
    cluster = Cluster(1, segment_bytes=1 << 22)
    client = cluster.client()
    client.ask(cluster.leader(), lock(client))
    client.ask(1, put(client, b"large", bytes(1 << 19)))
    opened = client.ask(1, wire.OpenSession(client.next_id()))
    assert isinstance(opened, wire.SessionOpened)
    command = encode(Transact([], [GetKey(b"large")] * 128))
    answer = client.ask(1, wire.Write(client.next_id(), opened.session, 1, 0, command))
    assert isinstance(answer, Written)
    assert isinstance(decode_result(answer.result), BadCommand)


def test_few_deletions_of_a_prefix_are_under_way_at_once() -> None:
    """400 of them in one turn took so long that the leader was deposed. Other writes are not held up."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    for _ in range(2):
        requests = [client.send(leader, write(client, DeletePrefix(b"k"))) for _ in range(10)]
        cluster.nodes[leader].turn()
        requests += [client.send(leader, write(client, DeletePrefix(b"k"))) for _ in range(10)]
        assert isinstance(client.ask(leader, put(client, b"plain")), Written)
        assert [type(client.answer(request)) for request in requests] == [Written] * 16 + [wire.Failed] * 4
        assert failed(client.answer(requests[-1])).code is ErrorCode.BUSY
