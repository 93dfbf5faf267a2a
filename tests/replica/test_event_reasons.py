"""Events say why: elections, leaders that step down, a lost quorum, refused nodes, and who asked for a change."""

import pytest

from raftnode import __version__
from raftnode.storage.wal import Wal
from raftnode.wire import client as wire
from raftnode.wire import legacy
from raftnode.wire.client import EventRecord
from raftnode.wire.hello import PROTOCOL_VERSION, Hello, Welcome
from tests.support.replicas import CLUSTER_ID, SETTINGS, Cluster, change, put, remove


def events(cluster: Cluster, node: int, types: str) -> list[EventRecord]:
    return cluster.replica(node).events.after("", types)[0]


def reasons(cluster: Cluster, node: int, *, was: str = "", now: str = "") -> list[str]:
    """Return why a node's role changed so."""
    found = [event.data for event in events(cluster, node, "role.changed")]
    return [
        str(data["reason"])
        for data in found
        if data["was"] == (was or data["was"]) and data["now"] == (now or data["now"])
    ]


def codes(cluster: Cluster, node: int, *, was: str) -> list[str]:
    """Return the codes of those reasons."""
    return [str(e.data["code"]) for e in events(cluster, node, "role.changed") if e.data["was"] == was]


def test_an_election_says_why_it_began_and_why_it_was_won() -> None:
    """At the start no leader is known; later one has died, and its connection with it."""
    cluster = Cluster(campaign_order=(1, 2, 3))
    first = cluster.leader()
    assert reasons(cluster, first) == [
        "no leader: none is known",
        "pre-vote: a majority would vote for this node",
        reasons(cluster, first, now="leader")[0],
    ]
    assert reasons(cluster, first, now="leader")[0].startswith("elected: by node ")
    cluster.kill(first)
    second = cluster.leader(but=[first])
    assert reasons(cluster, second, was="follower")[-1] == f"no leader: the connection to node {first} broke"


def test_a_new_role_has_a_code_beside_its_reason() -> None:
    """Programs decide by it, and by the voters of an election."""
    cluster = Cluster(campaign_order=(1, 2, 3))
    first = cluster.leader()
    cluster.kill(first)
    second = cluster.leader(but=[first])
    changes = events(cluster, second, "role.changed")
    assert [event.data["code"] for event in changes][-3:] == ["leader-disconnected", "pre-vote", "elected"]
    assert changes[-1].data["voters"] == sorted({1, 2, 3} - {first})


def test_a_lost_election_says_who_refused_and_why() -> None:
    """A voter whose log is too short hears it from the others."""
    cluster = Cluster()
    leader, client = cluster.leader(), cluster.client()
    behind = cluster.followers(leader)[0]
    cluster.kill(behind)
    client.ask(leader, put(client, b"k"))
    cluster.run_for(1.0)
    cluster.kill(leader)
    cluster.restart(behind)
    cluster.leader(but=[leader])
    lost = [reason for reason in reasons(cluster, behind, now="follower") if reason.startswith("lost: ")]
    assert all("refused: its log ends at" in reason or "leads term" in reason for reason in lost)


def test_a_leader_without_a_majority_says_so_and_the_quorum_is_lost_until_it_is_back() -> None:
    """Check-quorum. The old leader and a voter that knows no leader both record the loss, and its end."""
    cluster = Cluster()
    leader = cluster.leader()
    lone, *others = [leader, *cluster.followers(leader)]
    for node in others:
        cluster.kill(node)
    cluster.run_for(10.0)
    assert reasons(cluster, lone, was="leader") == ["check-quorum: no majority has answered for 2 s"]
    (lost,) = events(cluster, lone, "quorum.*")
    assert lost.type == "quorum.lost"
    assert "does not answer" in str(lost.data["reason"]) or "check-quorum" in str(lost.data["reason"])
    assert not legacy.is_no_leader_reason(str(lost.data["reason"]))
    cluster.kill(lone)
    cluster.restart(others[0])
    cluster.run_for(10.0)
    (lost,) = events(cluster, others[0], "quorum.*")
    assert all(str(node) in str(lost.data["reason"]) for node in (lone, others[1]))
    assert legacy.is_no_leader_reason(str(lost.data["reason"]))
    cluster.restart(lone)
    cluster.settle()
    assert [event.type for event in events(cluster, others[0], "quorum.*")] == ["quorum.lost", "quorum.recovered"]
    assert events(cluster, others[0], "quorum.recovered")[0].data["after_seconds"]


def test_an_old_loss_of_the_quorum_is_not_reported_with_a_later_change_of_the_leader() -> None:
    """The old leader steps down, follows the new one at once, and so is a follower all the time."""
    cluster = Cluster(campaign_order=(1, 2, 3))
    first = cluster.leader()
    cluster.network.cut(first, *cluster.followers(first))
    cluster.run_until(lambda: reasons(cluster, first, was="leader"))
    cluster.heal()
    second = cluster.leader(but=[first])
    cluster.run_until(lambda: cluster.replica(first).node.leader_id == second)
    assert reasons(cluster, first)[-1].startswith("check-quorum")
    (third,) = {1, 2, 3} - {first, second}
    client = cluster.client()
    cluster.run_for(3.0)
    client.ask(second, wire.TransferLeadership(client.next_id(), third))
    cluster.run_for(1.0)
    assert [event.type for event in events(cluster, first, "quorum.*")] == ["quorum.lost", "quorum.recovered"]


def test_a_cluster_that_elects_in_time_never_reports_a_lost_quorum() -> None:
    """Neither its first election nor the next one is a loss."""
    cluster = Cluster()
    first = cluster.leader()
    cluster.run_for(10.0)
    cluster.kill(first)
    cluster.leader(but=[first])
    cluster.run_for(10.0)
    assert [events(cluster, node, "quorum.*") for node in (1, 2, 3) if node != first] == [[], []]


def test_a_leader_that_an_fsync_held_up_puts_it_down_to_the_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    """What it sees afterwards is a majority that does not answer, or another leader: neither is the cause."""
    cluster = Cluster()
    leader, client = cluster.leader(), cluster.client()
    node, sync = cluster.nodes[leader], Wal.sync

    def slow_sync(wal: Wal) -> None:
        sync(wal)
        if wal is node.storage:
            monkeypatch.undo()
            node.set_clock(jump=4.0)
            cluster.network.cut(leader, *cluster.followers(leader))

    monkeypatch.setattr(Wal, "sync", slow_sync)
    client.send(leader, put(client, b"k"))
    cluster.run_until(lambda: reasons(cluster, leader, was="leader"))
    assert reasons(cluster, leader, was="leader")[0].startswith("slow disk: an fsync took 4.0 s; then ")
    assert [e.data["code"] for e in events(cluster, leader, "role.changed") if e.data["was"] == "leader"] == [
        "slow-disk"
    ]
    assert [event.data for event in events(cluster, leader, "storage.slow")] == [{"fsync_seconds": 4.0}]


def test_a_leader_that_did_not_run_puts_it_down_to_that() -> None:
    """Stopped by SIGSTOP, say. That the others did not answer meanwhile is no cause."""
    cluster = Cluster()
    leader = cluster.leader()
    cluster.run_for(3.0)
    cluster.nodes[leader].paused = True
    cluster.run_for(5.0)
    cluster.nodes[leader].paused = False
    cluster.nodes[leader].turn()
    (paused,) = events(cluster, leader, "node.paused")
    # The pause counts from when the next turn was due, and is rounded to tenths.
    assert paused.data["seconds"] == pytest.approx(5.0, abs=SETTINGS.heartbeat_interval + 0.05)
    cluster.run_until(lambda: reasons(cluster, leader, was="leader"))
    assert reasons(cluster, leader, was="leader")[0].startswith("paused: this process did not run for ")
    assert codes(cluster, leader, was="leader") == ["paused"]
    assert [events(cluster, node, "node.paused") for node in cluster.followers(leader)] == [[], []]


def test_a_pause_before_its_election_is_not_why_a_leader_steps_down() -> None:
    """It was elected after the pause, and was cut off after that."""
    cluster = Cluster()
    first, client = cluster.leader(), cluster.client()
    second = cluster.followers(first)[0]
    cluster.nodes[second].paused = True
    cluster.run_for(4.0)
    cluster.nodes[second].paused = False
    cluster.nodes[second].turn()
    cluster.run_for(0.3)
    assert events(cluster, second, "node.paused")
    client.ask(first, wire.TransferLeadership(client.next_id(), second))
    cluster.network.cut(second, *cluster.followers(second))
    cluster.run_until(lambda: reasons(cluster, second, was="leader"))
    assert codes(cluster, second, was="leader") == ["check-quorum"]


def test_a_cluster_that_did_not_run_at_all_keeps_its_leader() -> None:
    """As on one machine that was suspended: everyone has been silent, and nobody is gone."""
    cluster = Cluster()
    leader = cluster.leader()
    cluster.run_for(3.0)
    for node in cluster.nodes.values():
        node.paused = True
    cluster.run_for(10.0)
    known = {node: len(found.event_types()) for node, found in cluster.nodes.items()}
    for node in cluster.nodes.values():
        node.paused = False
        node.turn()
    cluster.run_for(10.0)
    for number, node in cluster.nodes.items():
        assert node.event_types()[known[number] :] == ["node.paused"]
    assert cluster.leading() == leader


def test_a_leader_that_wakes_before_the_others_has_not_lost_its_quorum() -> None:
    """It has heard from no member for as long as it did not run itself."""
    cluster = Cluster()
    leader = cluster.leader()
    cluster.run_for(3.0)
    nodes = [cluster.nodes[number] for number in (leader, *cluster.followers(leader))]
    for node in reversed(nodes):
        node.paused = True
        cluster.run_for(0.05)
    cluster.run_for(10.0)
    for node in nodes:
        node.paused = False
        node.turn()
        cluster.run_for(0.05)
    cluster.run_for(10.0)
    assert events(cluster, leader, "quorum.*") + events(cluster, leader, "member.impaired") == []


def test_a_node_that_is_always_late_still_misses_its_leader() -> None:
    """Being late excuses the leader's silence once, not for ever."""
    cluster = Cluster()
    leader = cluster.leader()
    cluster.run_for(3.0)
    cluster.kill(leader)
    late = [cluster.nodes[node] for node in cluster.followers(leader)]
    for _ in range(100):
        for node in late:
            node.paused = True
        cluster.run_for(1.0)
        for node in late:
            node.paused = False
            node.turn()
        cluster.run_for(0.05)
        if cluster.leading(but=[leader]) is not None:
            return
    raise AssertionError("nobody was elected")


def test_a_new_leader_says_for_how_long_nobody_could_write() -> None:
    """From the last message of the old one to the first entry that the new one commits."""
    cluster = Cluster()
    first, client = cluster.leader(), cluster.client()
    cluster.run_for(3.0)
    assert [event.data for event in events(cluster, first, "leader.ready")] == [{}]
    cut_at = cluster.clock.now
    cluster.network.cut(first, *cluster.followers(first))
    second = cluster.leader(but=[first])
    client.ask(second, put(client, b"k"))
    (ready,) = events(cluster, second, "leader.ready")
    # The last message came up to one heartbeat before the cut.
    assert ready.data["after_seconds"] == pytest.approx(cluster.clock.now - cut_at, abs=SETTINGS.heartbeat_interval)


@pytest.mark.parametrize("by", ["operator", "shutdown"])
def test_a_leader_that_hands_over_says_to_whom_and_who_asked(by: str) -> None:
    """An operator's command, with the address that it came from, or a stop."""
    cluster = Cluster()
    leader, client = cluster.leader(), cluster.client("10.0.0.99:5000")
    if by == "operator":
        client.send(leader, wire.TransferLeadership(client.next_id()))
    else:
        cluster.replica(leader).begin_shutdown()
        cluster.nodes[leader].schedule_turn(0.0)
    cluster.run_until(lambda: reasons(cluster, leader, was="leader"))
    (event,) = [event for event in events(cluster, leader, "role.changed") if event.data["was"] == "leader"]
    (begun,) = events(cluster, leader, "transfer.begun")
    target = str(begun.data["to"]).removeprefix("n")
    assert (event.data["reason"], event.data["by"]) == (f"transfer: node {target} takes over", by)
    assert begun.data.get("client") == ("10.0.0.99:5000" if by == "operator" else None)
    cluster.run_until(lambda: reasons(cluster, int(target), now="leader"))
    assert reasons(cluster, int(target), was="follower")[-1] == f"transfer: node {leader} asked this node to take over"


def test_a_change_of_the_members_says_who_asked_where_that_is_known() -> None:
    """The leader that was asked knows; the log does not carry it to the others."""
    cluster = Cluster()
    leader, client = cluster.leader(), cluster.client("10.0.0.99:5000")
    gone, follower = cluster.followers(leader)
    client.ask(leader, change(client, remove(gone)))
    cluster.run_until(lambda: events(cluster, follower, "member.removed"))
    assert events(cluster, leader, "member.removed")[0].data["client"] == "10.0.0.99:5000"
    assert "client" not in events(cluster, follower, "member.removed")[0].data


def test_another_cluster_at_a_members_address_is_an_event() -> None:
    """This node dialed it, and refuses its answer."""
    cluster = Cluster()
    assert (
        cluster.replica(1).check_welcome(
            2, Welcome(PROTOCOL_VERSION, "other", 2, "instance", "n2", version=__version__)
        )
        is not None
    )
    assert [(e.data["peer"], e.data["code"]) for e in events(cluster, 1, "node.refused")] == [("n2", "cluster")]


def test_a_refused_node_is_an_event_and_a_flood_of_them_is_one() -> None:
    """A wiped member, and strangers under any id: what they repeat does not push other events out."""
    cluster = Cluster()
    cluster.leader()
    replica = cluster.replica(1)
    for node in (2, 2, *range(50, 80)):
        hello = Hello(
            PROTOCOL_VERSION, CLUSTER_ID if node == 2 else "other", node, "x" * 10_000, 1, version=__version__
        )
        replica.check_hello(hello, host=f"10.0.0.{node}")
    wiped, stranger = events(cluster, 1, "node.refused")
    assert (wiped.data["peer"], wiped.data["code"], stranger.data["code"]) == ("n2", "instance", "cluster")
    assert (wiped.data["address"], stranger.data["address"]) == ("10.0.0.2", "10.0.0.50")
    assert len(str(wiped.data["reason"])) <= 300
    # The limit is one a minute. A jump of exactly 60 s may be rounded to less.
    cluster.nodes[1].set_clock(jump=60.001)
    replica.check_hello(Hello(PROTOCOL_VERSION, CLUSTER_ID, 2, "wiped", 1, version=__version__))
    assert len(events(cluster, 1, "node.refused")) == 3
