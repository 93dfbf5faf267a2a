"""A node reports to its watchers, and holds their watches, only while it is current. Time is simulated."""

import math
from dataclasses import replace
from itertools import pairwise

import pytest

from raftnode.core.messages import AppendEntriesRequest
from raftnode.replica.freshness import BARRIERS_PER_MEMBER_MAX, LINGER_S
from raftnode.replica.requests import polls, reports
from raftnode.wire.client import TransferLeadership, TriggerSnapshot, Watch
from raftnode.wire.kv import Changes, decode_result, encode
from raftnode.wire.peer import ReadIndexRequest, ReadIndexResponse
from raftnode.wire.progress import CURRENT_S
from tests.support.full_disk import fill, make_room
from tests.support.replicas import SETTINGS, Cluster, put

LEADER, FOLLOWER = 1, 3


def running(voters=3, **options):
    cluster = Cluster(voters, campaign_order=(1, 2, 3, 4, 5), **options)
    assert cluster.leader() == LEADER
    cluster.settle()
    return cluster


class Watcher:
    """Follows the keys that begin with "w" at one node."""

    def __init__(self, cluster, node, wait_ms=1000, hold_ms=10_000):
        self.cluster, self.node, self.times = cluster, node, (wait_ms, hold_ms)
        self.client = cluster.client()
        self.client.on_answer = self.on_answer
        self.reports, self.answered_at, self.revision = self.client.reports, [], 0
        self.watch()

    def watch(self):
        self.client.send(self.node, Watch(self.client.next_id(), encode(Changes(b"w", self.revision)), *self.times))

    def on_answer(self, answer):
        self.answered_at.append(self.cluster.clock.now)
        self.revision = decode_result(answer.result).through
        self.cluster.clock.after(0.001, self.watch)

    @property
    def as_of(self):
        at, report = self.reports[-1]
        return at - report.age_ms / 1000

    @property
    def is_behind(self):
        return self.cluster.replica(self.node).status().is_behind


def questions(cluster, node):
    sent = [what[1] for kind, what in cluster.nodes[node].journal if kind == "request"]
    return [message for message in sent if isinstance(message, ReadIndexRequest)]


def write_for(cluster, seconds, key=b"k"):
    client = cluster.client()
    for _ in range(round(seconds * 10)):
        client.send(LEADER, put(client, key, bytes(1000)))
        cluster.run_for(0.1)


@pytest.mark.parametrize(("voters", "node"), [(1, LEADER), (3, LEADER), (3, FOLLOWER), (3, 4)])
def test_a_current_node_reports_at_once_and_each_second_and_holds_the_watch(voters, node):
    cluster = running(voters)
    if node > voters:
        cluster.take_in(cluster.client(), LEADER, node)
    begun, watcher, plain = cluster.clock.now, Watcher(cluster, node), Watcher(cluster, node, hold_ms=0)
    cluster.run_for(10.5)
    assert [at - begun for at, _ in watcher.reports] == pytest.approx(list(range(11)), abs=0.01)
    assert watcher.answered_at == [pytest.approx(math.floor(begun + 10), abs=0.001)]
    assert watcher.reports[-1][1].configuration_index == cluster.replica(node).status().configuration_index
    assert (plain.reports, len(plain.answered_at), watcher.is_behind) == ([], 10, False)


def test_a_node_asks_once_for_all_watchers_and_only_while_it_has_some():
    cluster = running()
    Watcher(cluster, FOLLOWER, hold_ms=0)
    cluster.run_for(2)
    assert not questions(cluster, FOLLOWER)
    leaving, ending = Watcher(cluster, FOLLOWER), Watcher(cluster, FOLLOWER, wait_ms=2500, hold_ms=2500)
    ending.watch()
    ending.client.on_answer = lambda answer: None
    cluster.run_for(2.5)
    leaving.client.hang_up()
    cluster.run_for(10)
    assert (len(leaving.reports), len(ending.reports), len(questions(cluster, FOLLOWER))) == (3, 3, 3 + LINGER_S)
    assert not ending.is_behind
    later = Watcher(cluster, FOLLOWER)
    cluster.run_for(0.1)
    assert later.reports


def test_a_watch_that_never_waits_gets_each_report_once_before_its_answer():
    cluster = running()
    write_for(cluster, 0.1, b"w")
    client = cluster.client()
    for _ in range(45):
        client.ask(FOLLOWER, Watch(client.next_id(), encode(Changes(b"w", 0)), 1000, 10_000))
        cluster.run_for(0.1)
    assert [report.age_ms for _, report in client.reports] == [100] * 5
    kinds = [kind for kind, _ in cluster.nodes[FOLLOWER].journal]
    assert {after for kind, after in pairwise(kinds) if kind == "report"} == {"answer"}


@pytest.mark.long
@pytest.mark.parametrize("check_quorum", [True, False])
@pytest.mark.parametrize("node", [LEADER, FOLLOWER])
def test_a_cut_off_leader_and_its_follower_report_nothing_and_end_their_holds(check_quorum, node):
    cluster = running(5, settings=replace(SETTINGS, check_quorum=check_quorum))
    watcher, patient = Watcher(cluster, node), Watcher(cluster, node, wait_ms=10_000)
    cluster.run_for(1.9)
    cluster.network.cut(LEADER, 2, 4, 5)
    cluster.network.cut(FOLLOWER, 2, 4, 5)
    cluster.run_for(7.5)
    assert len(watcher.reports) == 2
    assert [at - watcher.as_of for at in watcher.answered_at] == pytest.approx(list(range(2, 9)), abs=0.01)
    assert not patient.answered_at
    assert watcher.is_behind is not check_quorum, "with check-quorum, the status has no leader instead"
    cluster.heal()
    cluster.run_until(lambda: len(watcher.reports) > 2, timeout=1)
    assert not watcher.is_behind


@pytest.mark.long
@pytest.mark.parametrize("late", ["everything", "entries", "answers"])
def test_a_follower_whose_messages_come_steadily_but_late_is_behind(late):
    """If only the entries are late, heartbeats and the read index overtake them."""
    cluster = running()
    watcher, begun = Watcher(cluster, FOLLOWER), cluster.clock.now
    kind = {"everything": object, "entries": AppendEntriesRequest, "answers": ReadIndexResponse}[late]

    def delay(frame):
        if frame.target != FOLLOWER or not isinstance(frame.message, kind):
            return False
        cluster.clock.after(min(2.5, cluster.clock.now - begun), cluster.network.arrive, frame)
        if late == "entries" and (heartbeat := cluster.replica(LEADER).peer_receiving(FOLLOWER)):
            cluster.replica(FOLLOWER).receive_peer(LEADER, heartbeat)
            cluster.nodes[FOLLOWER].schedule_turn(0.001)
        return True

    cluster.network.drop = delay
    write_for(cluster, 5)
    watcher.reports.clear()
    write_for(cluster, 4)
    assert cluster.replica(FOLLOWER).status().leader_contact_ms < 200
    assert (watcher.reports, watcher.is_behind) == ([], True)


def test_a_node_that_applies_slowly_is_behind_although_it_has_every_entry(monkeypatch):
    cluster = running()
    watcher, replica = Watcher(cluster, FOLLOWER), cluster.replica(FOLLOWER)
    cluster.run_for(0.5)
    apply_batch = replica._apply_batch

    def apply_one(entries, until):
        cluster.nodes[FOLLOWER]._lag += 0.2
        return apply_batch(entries, until)

    monkeypatch.setattr("raftnode.replica.replica.APPLYING_SECONDS", -1)
    monkeypatch.setattr(replica, "_apply_batch", apply_one)
    client = cluster.client()
    for _ in range(30):
        client.send(LEADER, put(client, b"k"))
    cluster.run_for(4)
    assert replica.node.last_applied < replica.node.commit_index == cluster.replica(LEADER).node.commit_index
    assert (len(watcher.reports), watcher.is_behind) == (1, True)
    cluster.run_until(lambda: len(watcher.reports) > 1)
    assert replica.node.last_applied == replica.node.commit_index


@pytest.mark.parametrize("one_way_s", [0.15, 0.3])
def test_a_distant_node_stays_current_under_writes(one_way_s):
    cluster = running()
    cluster.network.delay = one_way_s, one_way_s
    watcher = Watcher(cluster, FOLLOWER)
    for _ in range(80):
        write_for(cluster, 0.1)
        assert not watcher.is_behind
    assert all(at < watcher.reports[0][0] for at in watcher.answered_at)
    assert watcher.reports[-1][1].age_ms >= 4000 * one_way_s


def test_a_full_disk_ends_the_reports_and_the_holds_also_without_writes():
    cluster = running()
    watcher = Watcher(cluster, FOLLOWER)
    cluster.run_for(2.5)
    fill(cluster, FOLLOWER)
    cluster.run_until(lambda: watcher.answered_at, timeout=1.2)
    watcher.reports.clear()
    cluster.run_for(3)
    assert (watcher.reports, watcher.is_behind) == ([], True)
    make_room(cluster, FOLLOWER)
    cluster.run_until(lambda: watcher.reports, timeout=2.2)


def test_a_node_that_cannot_ask_its_leader_reports_nothing_and_is_not_behind():
    cluster = running()
    cluster.refuse_connections(LEADER, FOLLOWER)
    watcher = Watcher(cluster, FOLLOWER)
    cluster.run_for(4.5)
    assert (questions(cluster, FOLLOWER), watcher.reports, watcher.is_behind) == ([], [], False)
    assert len(watcher.answered_at) == 4


def test_a_new_leader_is_asked_at_once_so_that_an_election_ends_no_hold():
    cluster = running()
    watchers = [Watcher(cluster, 2), Watcher(cluster, 3)]
    cluster.run_for(1.99)
    cluster.kill(LEADER)
    cluster.leader()
    cluster.run_until(lambda: all(len(watcher.reports) == 3 for watcher in watchers), timeout=0.02)
    cluster.run_for(3)
    assert not any(watcher.answered_at for watcher in watchers)


def test_a_leader_that_has_not_committed_in_its_term_answers_no_question():
    cluster = running()
    cluster.network.drop = lambda frame: bool(getattr(frame.message, "entries", ()))
    cluster.kill(LEADER)
    watchers = [Watcher(cluster, 2), Watcher(cluster, 3)]
    cluster.run_until(lambda: cluster.replica(3).node.leader_id == 2)
    cluster.run_for(CURRENT_S - 0.1)
    assert not any(watcher.is_behind for watcher in watchers)
    cluster.run_for(8)
    assert [(watcher.reports, watcher.is_behind) for watcher in watchers] == [([], True)] * 2
    assert cluster.replica(2).node.status().pending_reads == 2 * BARRIERS_PER_MEMBER_MAX


@pytest.mark.parametrize("node", [LEADER, FOLLOWER])
def test_the_questions_that_a_deposed_leader_dropped_do_not_count_in_its_next_term(node):
    cluster = running()
    replica, client = cluster.replica(LEADER), cluster.client()
    cluster.network.cut(LEADER, 2, 3)
    for nonce in range(BARRIERS_PER_MEMBER_MAX):
        replica._freshness.handle_request(node, ReadIndexRequest(nonce))
    assert replica.node.status().pending_reads == BARRIERS_PER_MEMBER_MAX
    successor = cluster.leader(but=[LEADER])
    cluster.heal()
    cluster.settle()
    client.ask(successor, TransferLeadership(client.next_id(), LEADER))
    assert cluster.leader() == LEADER
    watcher = Watcher(cluster, node)
    cluster.run_for(CURRENT_S + 0.5)
    assert (len(watcher.reports), watcher.is_behind) == (3, False)


def test_a_repeated_answer_and_an_answer_to_an_earlier_process_prove_nothing():
    cluster = running()
    watcher = Watcher(cluster, FOLLOWER)
    cluster.run_for(0.5)
    (question,) = questions(cluster, FOLLOWER)
    cluster.network.drop = lambda frame: isinstance(frame.message, ReadIndexResponse)
    for _ in range(2):
        for _ in range(20):
            cluster.replica(FOLLOWER).receive_peer(LEADER, ReadIndexResponse(question.nonce, 1))
            cluster.run_for(0.1)
        cluster.kill(FOLLOWER)
        cluster.restart(FOLLOWER)
        watcher.watch()
    assert len(watcher.reports) == 1


def test_a_quiet_watch_on_a_busy_store_keeps_a_revision_that_the_history_has():
    cluster = running(changes_max=32)
    watcher = Watcher(cluster, FOLLOWER)
    for _ in range(8):
        write_for(cluster, 1)
        result = cluster.replica(LEADER).machine.query(encode(Changes(b"w", watcher.revision)))
        assert not decode_result(result).lost_before
    assert len(watcher.answered_at) <= 8
    cluster.run_for(2)
    watcher.answered_at.clear()
    cluster.run_for(5)
    assert not watcher.answered_at


def test_a_quiet_watch_has_no_gap_if_its_node_restarts_from_a_recent_snapshot():
    cluster = running(1)
    watcher, client = Watcher(cluster, LEADER), cluster.client()
    write_for(cluster, 2)
    client.ask(LEADER, TriggerSnapshot(client.next_id()))
    cluster.run_for(0.2)
    assert watcher.revision == cluster.replica(LEADER).status().snapshot_index


def test_a_connection_that_must_close_gets_its_answers_and_no_further_hold_or_report():
    cluster = running()
    watcher = Watcher(cluster, FOLLOWER)
    cluster.run_for(0.1)
    cluster.replica(FOLLOWER).client_retired(*watcher.client.waiting.values())
    cluster.nodes[FOLLOWER].turn()
    assert len(watcher.answered_at) == 1
    cluster.run_for(1.5)
    assert (len(watcher.answered_at), len(watcher.reports)) == (2, 1)


def test_holds_that_end_at_almost_the_same_time_share_a_turn():
    cluster = running()
    watchers = []
    for _ in range(20):
        watchers.append(Watcher(cluster, FOLLOWER, wait_ms=9000))
        cluster.run_for(0.04)
    cluster.run_for(10.1)
    assert len({watcher.answered_at[0] for watcher in watchers}) <= 2


def test_a_stopping_node_answers_its_held_watches():
    cluster = running()
    watcher = Watcher(cluster, FOLLOWER)
    cluster.run_for(1.5)
    cluster.replica(FOLLOWER).begin_shutdown()
    cluster.nodes[FOLLOWER].turn()
    assert watcher.answered_at
    assert cluster.replica(FOLLOWER).shutdown_ready


def test_a_connection_that_reads_nothing_gets_no_reports(monkeypatch):
    cluster = running()
    watcher = Watcher(cluster, FOLLOWER)
    cluster.run_for(0.5)
    monkeypatch.setattr(cluster.replica(FOLLOWER)._transport, "is_writable", lambda client: False)
    cluster.run_for(3)
    assert len(watcher.reports) == 1


def test_reports_and_the_end_of_the_holds_take_bounded_steps():
    cluster = running()
    watchers = [Watcher(cluster, FOLLOWER) for _ in range(300)]
    cluster.run_until(lambda: watchers[0].reports)
    assert sum(len(watcher.reports) for watcher in watchers) == reports.REPORTS_PER_TURN
    cluster.run_until(lambda: watchers[-1].reports, timeout=0)
    cluster.network.cut(FOLLOWER, 1, 2)
    cluster.run_until(lambda: watchers[0].answered_at)
    assert sum(len(watcher.answered_at) for watcher in watchers) == polls.RELEASED_PER_TURN
    cluster.run_until(lambda: watchers[-1].answered_at, timeout=0)
