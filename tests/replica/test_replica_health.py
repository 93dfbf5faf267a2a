"""What a leader proves of its members in its status: who can acknowledge an entry now, and why the others cannot."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from raftnode.core.messages import AppendEntriesRequest
from raftnode.replica.requests import statuses
from raftnode.wire import client as wire
from raftnode.wire.client import ErrorCode, GetStatus, MembersChanged, MemberState, MemberStatus, StatusResult
from tests.replica.failures import ENDS, MOMENTS, set_back, three, wal_of
from tests.support.filesystem import SimulatedFilesystem
from tests.support.full_disk import fill, make_room
from tests.support.replicas import SETTINGS, Client, Cluster, Frame, change, failed, put, remove


def members(client: Client, node: int) -> dict[int, MemberStatus]:
    """Ask a node for proof, and return the members by id."""
    answer = client.ask(node, GetStatus(client.next_id(), probe=True), timeout=2.0)
    assert isinstance(answer, StatusResult)
    return {member.id: member for member in answer.status.members}


def states(client: Client, node: int) -> dict[int, str | None]:
    return {member.id: member.state for member in members(client, node).values()}


def write(client: Client, leader: int, count: int) -> None:
    for number in range(count):
        client.ask(leader, put(client, b"k%d" % number))


def events(cluster: Cluster, node: int, kind: str) -> list[dict[str, object]]:
    """Return the data of a node's events of this type, oldest first."""
    return [dict(r.data) for r in cluster.replica(node).events.after("", kind, limit=100_000)[0]]


@pytest.mark.long
@pytest.mark.parametrize("end", ENDS, ids=lambda end: end.__name__)
@pytest.mark.parametrize("seconds", MOMENTS)
def test_a_voter_that_died_a_moment_ago_is_not_up(seconds: float, end: Callable[[Cluster, int, int], None]) -> None:
    """It was called healthy for three seconds."""
    cluster, client, leader, gone, left = three(seconds, end)
    begun = cluster.clock.now
    assert states(client, leader) == {leader: MemberState.UP, left: MemberState.UP, gone: MemberState.DOWN}
    assert cluster.clock.now - begun <= cluster.settings.election_timeout_min + 0.01


def test_proof_costs_one_round_trip_and_only_those_who_ask_for_it() -> None:
    """A follower has none to give, and answers at once."""
    cluster = Cluster()
    client, leader = cluster.client(), cluster.leader()
    cluster.settle()
    begun = cluster.clock.now
    assert set(states(client, leader).values()) == {MemberState.UP}
    assert 0 < cluster.clock.now - begun < 0.005
    follower, _ = cluster.followers(leader)
    begun = cluster.clock.now
    assert set(states(client, follower).values()) == {None}
    plain = client.ask(leader, GetStatus(client.next_id()))
    assert isinstance(plain, StatusResult)
    assert {member.state for member in plain.status.members} == {None}
    assert cluster.clock.now == begun


def test_many_statuses_share_a_round_and_too_many_are_answered_without_proof(monkeypatch: pytest.MonkeyPatch) -> None:
    """Those of one turn. What waits is bounded."""
    monkeypatch.setattr(statuses, "WAITING_MAX", 100)
    cluster, client, leader, _, _ = three(0.0, ENDS[1])
    sent = sum(kind == "request" for kind, _ in cluster.nodes[leader].journal)
    asked = [client.send(leader, GetStatus(client.next_id(), probe=True)) for _ in range(150)]
    cluster.run_for(0.01)
    assert sum(client.answer(request) is not None for request in asked) == 50
    assert len(cluster.replica(leader).requests) == 100
    assert sum(kind == "request" for kind, _ in cluster.nodes[leader].journal) - sent <= 4
    cluster.run_for(cluster.settings.election_timeout_min)
    assert all(client.answer(request) is not None for request in asked)


def test_statuses_that_wait_are_answered_when_the_leader_steps_down_or_stops() -> None:
    """Without proof: it has none any more."""
    for stops in (False, True):
        cluster, client, leader, _, other = three(0.0, ENDS[1])
        asked = client.send(leader, GetStatus(client.next_id(), probe=True))
        if stops:
            cluster.run_for(0.001)
            cluster.replica(leader).begin_shutdown()
        else:
            client.send(leader, wire.TransferLeadership(client.next_id(), other))
        cluster.run_for(0.1)
        answer = client.answer(asked)
        assert isinstance(answer, StatusResult)
        assert {member.state for member in answer.status.members} == {None}


def test_a_full_voter_is_not_up_and_does_not_count() -> None:
    """It answers, and can store nothing: to remove another voter would leave a majority that cannot commit."""
    cluster = Cluster()
    client, leader = cluster.client(), cluster.leader()
    full, other = cluster.followers(leader)
    fill(cluster, full)
    client.ask(leader, put(client, b"unlucky", b"x" * 1000))
    found = members(client, leader)
    assert {node: member.state for node, member in found.items()} == {
        leader: MemberState.UP,
        other: MemberState.UP,
        full: MemberState.FULL,
    }
    assert found[full].reason.startswith(f"n{full} takes no entries: ")
    assert failed(client.ask(leader, change(client, remove(other)))).code is ErrorCode.REFUSED
    assert failed(client.ask(leader, wire.TransferLeadership(client.next_id(), full))).code is ErrorCode.REFUSED
    cluster.run_for(1.0)
    make_room(cluster, full)
    cluster.run_for(2.0)
    assert states(client, leader)[full] == MemberState.UP
    (begun,), (ended,) = events(cluster, leader, "member.impaired"), events(cluster, leader, "member.recovered")
    assert (begun["member"], begun["state"]) == (f"n{full}", "full")
    assert ended == {"member": f"n{full}", "was": "full"}


def test_a_disk_that_fills_up_while_nothing_is_written_is_seen_too() -> None:
    """Two of three that are full tolerate no failure, also before a write has failed there."""
    cluster = Cluster()
    client, leader = cluster.client(), cluster.leader()
    cluster.settle()
    for node in cluster.followers(leader):
        fill(cluster, node, room=0)
    cluster.run_for(1.5)
    assert sorted(str(state) for state in states(client, leader).values()) == ["full", "full", "up"]
    fill(cluster, leader, room=0)
    cluster.run_for(1.5)
    assert set(states(client, leader).values()) == {MemberState.FULL}
    for node in cluster.nodes:
        make_room(cluster, node)
    cluster.run_for(1.5)
    assert set(states(client, leader).values()) == {MemberState.UP}


def test_a_file_system_that_says_it_is_full_and_is_not_stops_nobody(monkeypatch: pytest.MonkeyPatch) -> None:
    """Some give 0 as their free space, always or for a time, and take every write."""
    monkeypatch.setattr(SimulatedFilesystem, "free_bytes", lambda fs, path: 0)
    cluster = Cluster()
    client, leader = cluster.client(), cluster.leader()
    cluster.run_for(1.5)
    assert set(states(client, leader).values()) == {MemberState.UP}
    assert isinstance(client.ask(leader, put(client, b"k")), wire.Written)


def test_a_leader_of_full_voters_goes_on_leading_and_serves_reads() -> None:
    """They follow it: what they lack is room. Their silence used to end its term, and nobody could be elected."""
    cluster = Cluster()
    client, leader = cluster.client(), cluster.leader()
    for node in cluster.followers(leader):
        fill(cluster, node)
    asked = client.send(leader, put(client, b"unlucky", b"x" * 1000))
    cluster.run_for(8.0)
    assert cluster.leading() == leader
    assert client.answer(asked) is None
    assert sorted(str(state) for state in states(client, leader).values()) == ["full", "full", "up"]
    for node in cluster.followers(leader):
        make_room(cluster, node)
    cluster.run_for(2.0)
    assert isinstance(client.answer(asked), wire.Written)


def test_entries_are_not_sent_again_and_again_to_a_full_voter() -> None:
    """Only heartbeats are, until it has room."""
    cluster = Cluster()
    client, leader = cluster.client(), cluster.leader()
    full, _ = cluster.followers(leader)
    fill(cluster, full)
    client.ask(leader, put(client, b"unlucky", b"x" * 1000))
    cluster.run_for(0.5)
    sent: list[int] = []

    def count_entries(packet: Frame) -> bool:
        if packet.target == full and isinstance(packet.message, AppendEntriesRequest):
            sent.append(len(packet.message.entries))
        return False

    cluster.network.drop = count_entries
    write(client, leader, 10)
    cluster.run_for(3.0)
    assert len(sent) >= 20
    assert not any(sent)


@pytest.mark.long
@pytest.mark.parametrize("seconds", [0.0, 0.05, 0.5, 6.0])
def test_a_voter_whose_log_ends_before_what_it_acknowledged_lost_its_log(seconds: float) -> None:
    """It was healthy with a lag that never shrank. Both sides record it once, and the leader does not count it."""
    cluster = Cluster()
    client, leader = cluster.client(), cluster.leader()
    write(client, leader, 10)
    cluster.settle()
    lost, other = cluster.followers(leader)
    early = wal_of(cluster, lost)
    write(client, leader, 30)
    cluster.settle()
    acknowledged = cluster.replica(leader).node.match_index_for(lost)
    cluster.kill(lost)
    set_back(cluster, lost, early)
    cluster.restart(lost)
    cluster.run_until(lambda: cluster.nodes[leader].links[lost])
    cluster.run_for(seconds)
    found = members(client, leader)[lost]
    ends = cluster.replica(lost).node.last_log_index
    assert found.state == MemberState.LOST_LOG
    assert found.reason == (
        f"n{lost} lost its log: it ends at entry {ends}, and n{lost} had acknowledged entry {acknowledged}"
    )
    assert failed(client.ask(leader, change(client, remove(other)))).code is ErrorCode.REFUSED
    cluster.run_for(10.0)
    impaired = [event for event in events(cluster, leader, "member.impaired") if event["state"] == "lost-log"]
    assert impaired == [{"member": f"n{lost}", "state": "lost-log", "reason": found.reason}]
    assert events(cluster, lost, "node.impaired") == [{"leader": f"n{leader}", "reason": found.reason}]


def test_a_wiped_voter_is_rejected_and_not_up() -> None:
    """From its start on: the leader refuses it, and nothing that it heard before counts."""
    cluster, client, leader, wiped, _ = three(0.0, ENDS[0])
    node = cluster.nodes[wiped]
    cluster.format(wiped, cluster.replica(leader).node.configuration, "voter")
    cluster.nodes[wiped].start()
    assert node is not cluster.nodes[wiped]
    assert states(client, leader)[wiped] != MemberState.UP
    cluster.run_for(0.2)
    assert states(client, leader)[wiped] == MemberState.REJECTED
    cluster.run_for(3.0)
    (event,) = events(cluster, leader, "member.impaired")
    assert event["state"] == "rejected"


def test_a_voter_that_answers_and_acknowledges_nothing_is_stuck() -> None:
    """Heartbeats get through and entries do not. It recovers with the first that does; both sides record that."""
    cluster = Cluster()
    client, leader = cluster.client(), cluster.leader()
    cluster.settle()
    stuck, _ = cluster.followers(leader)
    cluster.network.drop = lambda packet: packet.target == stuck and bool(getattr(packet.message, "entries", None))
    write(client, leader, 3)
    cluster.run_for(4.0)
    assert states(client, leader)[stuck] == MemberState.CATCHING_UP
    cluster.run_for(4.0)
    found = members(client, leader)[stuck]
    assert found.state == MemberState.STUCK
    assert found.reason.startswith(f"n{stuck} is stuck: it answers, but has acknowledged nothing for ")
    cluster.run_for(1.0)
    assert len(events(cluster, stuck, "node.impaired")) == 1
    cluster.network.heal()
    cluster.settle()
    cluster.run_for(1.0)
    assert states(client, leader)[stuck] == MemberState.UP
    assert events(cluster, leader, "member.recovered") == [{"member": f"n{stuck}", "was": "stuck"}]
    assert events(cluster, stuck, "node.recovered") == [{"leader": f"n{leader}"}]


def test_a_voter_that_was_away_for_long_is_not_stuck_when_it_comes_back() -> None:
    """What it did not acknowledge while it was silent does not count."""
    cluster, client, leader, gone, _ = three(0.0, ENDS[0])
    write(client, leader, 3)
    cluster.run_for(20.0)
    cluster.restart(gone)
    cluster.run_until(lambda: cluster.nodes[leader].links[gone])
    assert states(client, leader)[gone] == MemberState.CATCHING_UP
    cluster.settle()
    assert states(client, leader)[gone] == MemberState.UP


def test_nobody_is_stuck_because_the_leader_stood_still() -> None:
    """The time in which it did not look does not count."""
    cluster = Cluster(1)
    client = cluster.client()
    leader = cluster.leader()
    cluster.take_in(client, leader, 2)
    cluster.run_for(3.0)
    cluster.network.drop = lambda packet: bool(getattr(packet.message, "entries", None))
    write(client, leader, 1)
    cluster.run_for(1.0)
    cluster.nodes[leader].set_clock(jump=20.0)
    cluster.run_for(2.0)
    assert states(client, leader)[2] == MemberState.UP


def test_a_voter_that_needs_a_snapshot_is_neither_up_nor_stuck() -> None:
    """A large one takes long. When the third voter was removed meanwhile, nothing could be written until its end."""
    settings = replace(SETTINGS, snapshot_trailing=0, snapshot_send_rate=64 * 1024)
    cluster = Cluster(settings=settings)
    client, leader = cluster.client(), cluster.leader()
    behind, other = cluster.followers(leader)
    cluster.kill(behind)
    for number in range(8):
        client.ask(leader, put(client, b"k%d" % number, b"x" * 256 * 1024))
    client.ask(leader, wire.TriggerSnapshot(client.next_id()))
    cluster.restart(behind)
    cluster.run_until(lambda: cluster.replica(leader).snapshots.sending_to)
    answer = client.ask(leader, change(client, remove(other)), timeout=2.0)
    assert failed(answer).code is wire.ErrorCode.REFUSED
    while cluster.replica(leader).snapshots.sending_to:
        assert states(client, leader)[behind] == MemberState.CATCHING_UP
        cluster.run_for(1.0)
    cluster.settle()
    assert states(client, leader)[behind] == MemberState.UP
    assert not [event for event in events(cluster, leader, "member.impaired") if event["state"] == "stuck"]


def test_a_new_leader_knows_at_once_who_lacks_what_was_there_before_it() -> None:
    """The voter that is behind counted as up for seconds after an election, and another one could be removed."""
    cluster = Cluster()
    client, old = cluster.client(), cluster.leader()
    behind, other = cluster.followers(old)
    cluster.network.drop = lambda packet: packet.target == behind and bool(getattr(packet.message, "entries", None))
    write(client, old, 5)
    assert isinstance(client.ask(old, wire.TransferLeadership(client.next_id(), other)), wire.LeadershipTransferred)
    assert cluster.leader() == other
    assert states(client, other) == {old: MemberState.UP, other: MemberState.UP, behind: MemberState.CATCHING_UP}
    assert failed(client.ask(other, change(client, remove(old)), timeout=2.0)).code is ErrorCode.REFUSED


def test_a_dry_run_counts_as_the_status_does() -> None:
    """One judgment serves both."""
    cluster = Cluster()
    client, leader = cluster.client(), cluster.leader()
    full, other = cluster.followers(leader)
    fill(cluster, full)
    client.ask(leader, put(client, b"unlucky", b"x" * 1000))
    up = sum(state == MemberState.UP for state in states(client, leader).values())
    seen = client.ask(leader, change(client, remove(full), dry_run=True))
    assert isinstance(seen, MembersChanged)
    assert (seen.tolerates_before, up) == (0, 2)
    assert other
