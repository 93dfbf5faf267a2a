"""When writes were impossible, as the events of all nodes show it, compared with what a writer measures.

The events are those that the nodes' own code records on a simulated clock, network and disk.
"""

import functools
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from itertools import pairwise

import pytest
from msgspec.structs import replace

from raftctl.events.fields import INF
from raftctl.events.grouping import find_incidents
from raftctl.events.outages import Outage
from raftnode.config.values import rfc3339
from raftnode.replica.reporting.outages import COMMIT_CHECK_SECONDS
from raftnode.wire.client import Answer, EventRecord, TransferLeadership, Written
from tests.raftctl.histories import STEP_S, History
from tests.raftctl.scenarios import outages_in, quiet_cluster, scripted_events, timeline
from tests.support.replicas import SETTINGS, change, put, remove
from tests.support.scale import HISTORIES, SECONDS_MAX

TOLERANCE_S = STEP_S + SETTINGS.heartbeat_interval + COMMIT_CHECK_SECONDS
"""How far each end of an outage may be off: writes, heartbeats and the leader's checks all come at intervals."""
EDGE_S = 0.5
"""The same in a random history, where faults overlap. Both ends share the second to which an outage is timed."""
NEW_FIELDS = {"no_writes_seconds", "silent_seconds", "alive_until", "leads", "code", "voters"}


class Workload:
    """A cluster with random election timeouts and a writer. `acknowledged` has the times of its writes."""

    def __init__(self) -> None:
        self.cluster, self.leader = quiet_cluster(campaign_order=())
        self.followers = self.cluster.followers(self.leader)
        self.acknowledged: list[float] = []
        self._client = self.cluster.client()
        self._client.on_answer = self._take
        self.write_for(1.0)

    def _take(self, answer: Answer) -> None:
        if isinstance(answer, Written):
            self.acknowledged.append(self.cluster.clock.now)

    def write_for(self, seconds: float) -> None:
        """Let time pass, and write through every node that runs."""
        until = self.cluster.clock.now + seconds
        while self.cluster.clock.now < until:
            for node in self.cluster.nodes.values():
                if node.replica and not node.paused:
                    self._client.send(node.id, put(self._client, b"k"))
            self.cluster.run_for(STEP_S)

    def hold(self, nodes: Iterable[int], seconds: float) -> None:
        """Stop nodes for a while, as SIGSTOP does."""
        held = [self.cluster.nodes[node] for node in nodes]
        for node in held:
            node.paused = True
        self.write_for(seconds)
        for node in held:
            node.paused = False
            node.turn()

    def kill(self, nodes: Iterable[int], seconds: float) -> None:
        """Kill nodes, and start them again."""
        killed = list(nodes)
        for node in killed:
            self.cluster.kill(node)
        self.write_for(seconds)
        for node in killed:
            self.cluster.restart(node)

    def fill_disks(self, nodes: Iterable[int], seconds: float) -> None:
        """Leave no room on the nodes' disks for a while."""
        disks = [self.cluster.nodes[node].fs for node in nodes]
        for disk in disks:
            disk.capacity_bytes = sum(len(disk.contents(path)) for path in disk.files()) + 100
        self.write_for(seconds)
        for disk in disks:
            disk.capacity_bytes = None

    def cut(self, pairs: Iterable[tuple[int, int]], seconds: float) -> None:
        """Let nothing through between pairs of nodes for a while."""
        for one, other in pairs:
            self.cluster.network.cut(one, other)
        self.write_for(seconds)
        self.cluster.heal()

    @property
    def measured(self) -> list[tuple[float, float]]:
        """The gaps between acknowledged writes in which the writer missed at least one step."""
        return [(a, b) for a, b in pairwise(self.acknowledged) if b - a > 1.5 * STEP_S]


def leader_killed(workload: Workload) -> None:
    workload.kill([workload.leader], 4.0)


def followers_killed(workload: Workload) -> None:
    workload.kill(workload.followers, 4.0)


def all_killed(workload: Workload) -> None:
    workload.kill(workload.cluster.nodes, 4.0)


def leader_killed_after_its_followers(workload: Workload) -> None:
    for node in workload.followers:
        workload.cluster.kill(node)
    workload.write_for(1.0)
    workload.kill([workload.leader], 3.0)
    for node in workload.followers:
        workload.cluster.restart(node)


def leader_stopped(workload: Workload) -> None:
    workload.hold([workload.leader], 4.0)


def leader_stopped_for_a_moment(workload: Workload) -> None:
    workload.hold([workload.leader], 0.9)


def follower_stopped(workload: Workload) -> None:
    workload.hold(workload.followers[:1], 4.0)


def followers_stopped(workload: Workload) -> None:
    workload.hold(workload.followers, 4.0)


def followers_stopped_for_a_moment(workload: Workload) -> None:
    workload.hold(workload.followers, 0.9)


def all_stopped(workload: Workload) -> None:
    workload.hold(workload.cluster.nodes, 4.0)


def leader_cut_off(workload: Workload) -> None:
    workload.cut([(workload.leader, node) for node in workload.followers], 4.0)


def all_cut_off(workload: Workload) -> None:
    workload.cut([(1, 2), (2, 3), (3, 1)], 4.0)


def disks_of_the_followers_full(workload: Workload) -> None:
    workload.fill_disks(workload.followers, 4.0)


def disk_of_the_leader_full(workload: Workload) -> None:
    """The others store what it still takes, and it hands over at once."""
    workload.fill_disks([workload.leader], 4.0)


def all_disks_full(workload: Workload) -> None:
    workload.fill_disks(workload.cluster.nodes, 5.0)


Fault = Callable[[Workload], None]

FAULTS: list[Fault] = [
    leader_killed,
    followers_killed,
    all_killed,
    leader_killed_after_its_followers,
    leader_stopped,
    leader_stopped_for_a_moment,
    follower_stopped,
    followers_stopped,
    followers_stopped_for_a_moment,
    all_stopped,
    leader_cut_off,
    all_cut_off,
    disks_of_the_followers_full,
    disk_of_the_leader_full,
    all_disks_full,
]


@functools.cache
def night(fault: Fault) -> tuple[list[EventRecord], list[tuple[float, float]]]:
    """Return the events of all nodes around a fault, and the times without an acknowledged write."""
    workload = Workload()
    fault(workload)
    workload.write_for(3.0)
    return timeline(workload.cluster), workload.measured


def told(events: list[EventRecord], lost: int | None = None) -> list[tuple[float, float]]:
    """Return the beginning and end of each outage. `lost`: a former leader whose events are missing."""
    outages = outages_in(events)
    assert not any(outage.since_unknown for outage in outages)
    assert {outage.missing for outage in outages if outage.missing} == ({(f"n{lost}",)} if lost else set())
    return [(outage.begun, outage.ended) for outage in outages]


def assert_near(found: list[tuple[float, float]], measured: list[tuple[float, float]]) -> None:
    """Check that each period has one match in the other list. A period within the tolerance needs none."""
    for periods, others in ((found, measured), (measured, found)):
        for begun, ended in periods:
            if ended - begun > TOLERANCE_S:
                assert others.count(pytest.approx((begun, ended), abs=TOLERANCE_S)) == 1, (found, measured)


@pytest.mark.long
@pytest.mark.parametrize("fault", FAULTS)
def test_explain_knows_what_a_writer_measures(fault: Fault) -> None:
    """Beginning and end, whatever was lost; and the incidents tell each outage once."""
    events, measured = night(fault)
    assert_near(told(events), measured)
    for incident in find_incidents(events):
        assert ("no writes for" in incident.text) == bool(incident.outages)


def as_recorded_before(events: list[EventRecord]) -> list[EventRecord]:
    """Return events as release 0.1.0-5fc36df recorded them."""
    return [
        replace(event, data={name: value for name, value in event.data.items() if name not in NEW_FIELDS})
        for event in events
        if event.type != "writes.resumed"
    ]


@pytest.mark.parametrize("fault", [leader_stopped, follower_stopped])
def test_the_events_of_an_earlier_release_show_the_same_outages(fault: Fault) -> None:
    events, measured = night(fault)
    assert_near(told(as_recorded_before(events)), measured)


def test_an_earlier_release_did_not_record_when_a_killed_leader_fell_silent() -> None:
    """Its outage begins only with the campaign, which follows the kill after a random time."""
    events, _ = night(leader_killed)
    ((begun, ended),) = told(events)
    ((old_begun, old_ended),) = told(as_recorded_before(events))
    assert begun <= old_begun <= old_ended == ended


@pytest.mark.parametrize("fault", [followers_killed, followers_stopped, leader_cut_off])
def test_an_earlier_release_did_not_record_when_a_leader_lost_its_majority(fault: Fault) -> None:
    events, ((_, ended),) = night(fault)
    (outage,) = outages_in(as_recorded_before(events))
    assert (outage.since_unknown, outage.ended) == (True, pytest.approx(ended, abs=TOLERANCE_S))


@pytest.mark.parametrize("fault", [leader_killed, leader_stopped, leader_cut_off, follower_stopped])
def test_the_events_of_one_node_never_tell_more_than_a_writer_measures(fault: Fault) -> None:
    """As those of a data directory: a node that was away itself does not know how long the others had no leader."""
    events, measured = night(fault)
    longest = max((b - a for a, b in measured), default=0.0)
    for node in ("n1", "n2", "n3"):
        own = [event for event in events if event.node == node]
        for outage in outages_in(own):
            assert outage.since_unknown or outage.seconds < longest + TOLERANCE_S, (node, outage)


def test_an_outage_that_still_lasts_has_no_end() -> None:
    """One follower is gone and the other one is cut off, so nobody can be elected."""
    workload = Workload()
    gone_at = workload.cluster.clock.now
    workload.cluster.kill(workload.followers[0])
    workload.cluster.network.cut(workload.leader, workload.followers[1])
    workload.write_for(10.0)
    events = timeline(workload.cluster)
    *_, outage = outages_in(events)
    assert (outage.begun, outage.ended) == (pytest.approx(gone_at, abs=TOLERANCE_S), INF)
    (text,) = [incident.text for incident in find_incidents(events) if incident.outages]
    assert text.endswith(f"; no writes since {rfc3339(outage.begun)}; this may still be ongoing")


def test_a_removed_leader_hides_no_outage() -> None:
    """Its events are gone, and the others then know it by its id."""
    workload = Workload()
    workload.hold([workload.leader], 4.0)
    workload.write_for(5.0)
    before = workload.measured
    removed = workload.cluster.leader()
    client = workload.cluster.client()
    client.ask(removed, change(client, remove(removed)))
    workload.write_for(5.0)
    workload.cluster.kill(removed)
    events = timeline(workload.cluster)
    assert_near(told(events, removed), before)


@pytest.mark.long
def test_a_node_that_led_twice_and_does_not_answer_has_led_twice() -> None:
    """The others say so. Else one outage would reach from its first loss to the next leader after it."""
    workload = Workload()
    first = workload.leader
    workload.hold([first], 4.0)
    workload.write_for(5.0)
    client = workload.cluster.client()
    client.ask(workload.cluster.leader(), TransferLeadership(client.next_id(), first))
    workload.write_for(5.0)
    assert workload.cluster.leader() == first
    workload.hold([first], 4.0)
    workload.write_for(5.0)
    others = [event for event in timeline(workload.cluster) if event.node != f"n{first}"]
    assert len(workload.measured) == 2
    assert_near(told(others, first), workload.measured)


@pytest.mark.long
@pytest.mark.parametrize("lone", [0, 1])
def test_a_leader_led_until_the_last_node_lost_it(lone: int) -> None:
    """A follower that was cut off before the leader was stopped had lost it alone, whoever is elected then."""
    workload = Workload()
    cluster, leader, follower = workload.cluster, workload.leader, workload.followers[lone]
    cluster.network.cut(follower, leader, workload.followers[1 - lone])
    workload.write_for(8.0)
    stopped_at = cluster.clock.now
    cluster.nodes[leader].paused = True
    workload.write_for(7.0)
    cluster.heal()
    workload.write_for(5.0)
    without_leader = [event for event in timeline(cluster) if event.node != f"n{leader}"]
    cluster.nodes[leader].paused = False
    cluster.nodes[leader].turn()
    workload.write_for(5.0)
    for events, lost in ((without_leader, leader), (timeline(cluster), None)):
        assert_near(told(events, lost), workload.measured)
        *_, cut, stopped = find_incidents(events)
        assert (cut.code, cut.node, stopped.node) == ("node.unreachable", f"n{follower}", f"n{leader}")
        assert stopped.begun == pytest.approx(stopped_at, abs=TOLERANCE_S)


@pytest.mark.parametrize("removal", ["member.removed member=n3 id=3 index=9", "peer.disconnected peer=3"])
def test_an_outage_is_reported_after_both_of_its_leaders_events_are_gone(removal: str) -> None:
    """All nodes were stopped, and n3, which led before and afterwards, was removed.

    Until the removal is committed, no event says that the id 3 belongs to n3.
    """
    (outage,) = outages_in(
        scripted_events(f"""
         1 n1 1 leader.changed from=null to=n3
         1 n2 1 leader.changed from=null to=n3
        10 n1 1 node.stopped
        11 n2 1 node.stopped
        19 n1 1 node.started   after=stop
        19 n2 1 node.started   after=stop
        20 n1 2 leader.changed from=null to=n3
        20 n2 2 leader.changed from=null to=n3
        30 n1 2 {removal}
    """)
    )
    assert (outage.begun, outage.ended, outage.missing) == (11.0, 20.0, ("n3",))


def test_the_restart_of_the_last_original_member_was_no_outage() -> None:
    """The other two had a majority then, and were replaced later."""
    assert not outages_in(
        scripted_events("""
         1 n1 1 peer.connected peer=n2
         1 n1 1 leader.changed from=null to=n3
        10 n1 1 node.stopped
        19 n1 1 node.started   after=stop
        20 n1 1 leader.changed from=null to=n3
        30 n1 1 member.removed member=n2 id=2 index=9
        31 n1 1 member.added   member=n4 id=4 index=10 kind=voter
        32 n4 1 leader.changed from=null to=n3
    """)
    )


def test_a_leader_that_commits_and_steps_down_at_once_does_not_lead_the_next_term() -> None:
    """Its leader.ready event has the term of its successor."""
    (outage,) = outages_in(
        scripted_events("""
        1 n1 1 leader.changed from=null to=n1
        1 n2 1 leader.changed from=null to=n1
        2 n1 2 leader.ready
        2 n1 2 role.changed   was=leader now=follower no_writes_seconds=0
        3 n2 2 leader.changed from=null to=n2
        3 n2 2 leader.ready
    """)
    )
    assert (outage.begun, outage.ended) == (2.0, 3.0)


def false_outages(history: History) -> list[Outage]:
    """Return the outages during which writes succeeded: in each view, from all events and from each node's own."""
    found = []
    for now, events in history.views:
        for known in (events, *([event for event in events if event.node == node] for node in ("n1", "n2", "n3"))):
            for outage in outages_in(known):
                begun, ended = outage.begun + EDGE_S, min(outage.ended, now) - EDGE_S
                if any(max(a, begun) < min(b, ended) for a, b in history.writable):
                    found.append(outage)
    return found


def verdicts(history: History) -> Iterator[str]:
    """Yield how the final events report each outage of a second or more that the writer measured."""
    _, events = history.views[-1]
    outages = outages_in(events)
    for (_, begun), (ended, _) in pairwise(history.writable):
        if ended - begun < 1.0:
            continue
        found = [outage for outage in outages if outage.begun < ended and outage.ended > begun]
        if not found:
            yield "missed"
        elif any(outage.missing or outage.since_unknown for outage in found):
            yield "uncertain"
        elif sum(outage.seconds for outage in found) == pytest.approx(ended - begun, rel=0.2, abs=1.0):
            yield "timed"
        else:
            yield "wrong"


def test_a_stall_of_a_second_is_reported_soon_after_a_shorter_one() -> None:
    """The leader may measure only 0.8 to 0.9 s for it, and records only some of the short stalls."""
    workload = Workload()
    for seconds in (0.55, 0.75):
        workload.hold(workload.followers, seconds)
        workload.write_for(1.0)
    outages = outages_in(timeline(workload.cluster))
    gaps = [ended - begun for begun, ended in workload.measured]
    assert gaps == pytest.approx([0.7, 0.9], abs=0.01)
    # The leader notices the end of a stall at its next check, and the election decides when the checks are due.
    for outage, gap in zip(outages, gaps, strict=True):
        assert gap - COMMIT_CHECK_SECONDS - 0.01 <= outage.seconds <= gap + 0.01


@pytest.mark.long
@pytest.mark.timeout(max(SECONDS_MAX, 60 * HISTORIES))
def test_the_outages_of_random_histories_are_those_of_their_writers() -> None:
    """No outage is false or missed. 95% are timed to a second or a fifth, and the rest say "unknown" or "at least"."""
    counts: Counter[str] = Counter()
    for seed in range(HISTORIES + 20):
        # A history may have no outage, so a short run continues until it has timed one.
        if seed >= HISTORIES and counts["timed"]:
            break
        history = History(seed)
        assert not false_outages(history), f"seed {seed}"
        counts.update(verdicts(history))
        assert counts["missed"] == counts["wrong"] == 0, f"seed {seed}: {counts}"
        _, events = history.views[-1]
        # n4 is never started if the answer to its addition is lost.
        assert all(incident.is_over for incident in find_incidents(events) if incident.node != "n4"), f"seed {seed}"
    assert counts["timed"], counts
    # In a short run, a single outage is more than 5%.
    assert counts["uncertain"] <= max(1, 0.05 * counts.total()), counts
