"""When writes were impossible, as the events of all nodes show it, compared with what a writer measures.

The events are those that the nodes' own code records on a simulated clock, network and disk.
"""

import functools
from collections.abc import Callable, Iterable
from datetime import datetime
from itertools import pairwise

import pytest
from msgspec.structs import replace

from raftctl.story.activity import find_activities
from raftctl.story.incidents import find_incidents, outages_of
from raftctl.story.outages import INF
from raftctl.story.own import find_own_incidents
from raftnode.config.values import rfc3339
from raftnode.wire.client import Answer, EventRecord, TransferLeadership, Written
from tests.raftctl.test_incidents import KILLED, UNCLEAN, quiet_cluster, timeline, undated
from tests.support.replicas import change, put, remove

TOLERANCE_S = 0.3
STEP_S = 0.1
NEW_FIELDS = {"no_writes_seconds", "silent_seconds", "alive_until", "leads", "code", "voters"}


class Story:
    """A cluster with a writer. `acknowledged` has the times of its writes."""

    def __init__(self) -> None:
        self.cluster, self.leader = quiet_cluster()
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
        """The times without an acknowledged write."""
        return [(a, b) for a, b in pairwise(self.acknowledged) if b - a > TOLERANCE_S]


def leader_killed(story: Story) -> None:
    story.kill([story.leader], 4.0)


def followers_killed(story: Story) -> None:
    story.kill(story.followers, 4.0)


def all_killed(story: Story) -> None:
    story.kill(story.cluster.nodes, 4.0)


def leader_killed_after_its_followers(story: Story) -> None:
    for node in story.followers:
        story.cluster.kill(node)
    story.write_for(1.0)
    story.kill([story.leader], 3.0)
    for node in story.followers:
        story.cluster.restart(node)


def leader_stopped(story: Story) -> None:
    story.hold([story.leader], 4.0)


def leader_stopped_for_a_moment(story: Story) -> None:
    story.hold([story.leader], 0.9)


def follower_stopped(story: Story) -> None:
    story.hold(story.followers[:1], 4.0)


def followers_stopped(story: Story) -> None:
    story.hold(story.followers, 4.0)


def followers_stopped_for_a_moment(story: Story) -> None:
    story.hold(story.followers, 0.9)


def all_stopped(story: Story) -> None:
    story.hold(story.cluster.nodes, 4.0)


def leader_cut_off(story: Story) -> None:
    story.cut([(story.leader, node) for node in story.followers], 4.0)


def all_cut_off(story: Story) -> None:
    story.cut([(1, 2), (2, 3), (3, 1)], 4.0)


def disks_of_the_followers_full(story: Story) -> None:
    story.fill_disks(story.followers, 4.0)


def disk_of_the_leader_full(story: Story) -> None:
    """The others store what it still takes, and it hands over at once."""
    story.fill_disks([story.leader], 4.0)


def all_disks_full(story: Story) -> None:
    story.fill_disks(story.cluster.nodes, 5.0)


Fault = Callable[[Story], None]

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
    story = Story()
    fault(story)
    story.write_for(3.0)
    return timeline(story.cluster), story.measured


def told(events: list[EventRecord], lost: int | None = None) -> list[tuple[float, float]]:
    """Return the outages that would matter to a writer. `lost`: a former leader whose events are missing."""
    outages = outages_of(find_incidents(events))
    assert not any(outage.since_unknown for outage in outages)
    assert {outage.missing for outage in outages if outage.at_least} == ({(f"n{lost}",)} if lost else set())
    return [(outage.begun, outage.ended) for outage in outages if outage.seconds > TOLERANCE_S]


def assert_near(found: list[tuple[float, float]], measured: list[tuple[float, float]]) -> None:
    assert len(found) == len(measured), (found, measured)
    for outage, gap in zip(found, measured, strict=True):
        assert outage == pytest.approx(gap, abs=TOLERANCE_S)


@pytest.mark.parametrize("fault", FAULTS)
def test_explain_knows_what_a_writer_measures(fault: Fault) -> None:
    """Beginning and end, whatever was lost; and the incidents tell each outage once."""
    events, measured = night(fault)
    assert_near(told(events), measured)
    for incident in find_incidents(events):
        assert ("nobody could write for about" in incident.text) == bool(incident.outages)


def as_recorded_before(events: list[EventRecord]) -> list[EventRecord]:
    """Return events as release 0.1.0-5fc36df recorded them."""
    return [
        replace(event, data={name: value for name, value in event.data.items() if name not in NEW_FIELDS})
        for event in events
        if event.type != "writes.resumed"
    ]


@pytest.mark.parametrize(
    "fault", [leader_killed, followers_killed, leader_stopped, follower_stopped, followers_stopped, leader_cut_off]
)
def test_the_events_of_an_earlier_release_tell_nearly_the_same(fault: Fault) -> None:
    """They do not say since when a majority was missing, but that the leader waited for an election timeout."""
    events, measured = night(fault)
    assert_near(told(as_recorded_before(events)), measured)


@pytest.mark.parametrize("fault", [leader_killed, leader_stopped, leader_cut_off, follower_stopped])
def test_the_events_of_one_node_never_tell_more_than_a_writer_measures(fault: Fault) -> None:
    """As those of a data directory: a node that was away itself does not know how long the others had no leader."""
    events, measured = night(fault)
    longest = max((b - a for a, b in measured), default=0.0)
    for node in ("n1", "n2", "n3"):
        own = [event for event in events if event.node == node]
        for outage in outages_of(find_own_incidents(own)):
            assert outage.since_unknown or outage.seconds < longest + TOLERANCE_S, (node, outage)


def test_an_outage_that_still_lasts_has_no_end() -> None:
    """One follower is gone and the other one is cut off, so nobody can be elected."""
    story = Story()
    gone_at = story.cluster.clock.now
    story.cluster.kill(story.followers[0])
    story.cluster.network.cut(story.leader, story.followers[1])
    story.write_for(10.0)
    events = timeline(story.cluster)
    *_, outage = outages_of(find_incidents(events))
    assert (outage.begun, outage.ended) == (pytest.approx(gone_at, abs=TOLERANCE_S), INF)
    (text,) = [incident.text for incident in find_incidents(events) if incident.outages]
    since = f"; nobody could write since {rfc3339(outage.begun)} (the events of n1 are missing)"
    assert text.endswith(f"{since}; nobody has been elected since")


def test_a_removed_leader_hides_no_outage() -> None:
    """Its events are gone, and the others then know it by its id."""
    story = Story()
    story.hold([story.leader], 4.0)
    story.write_for(5.0)
    before = story.measured
    removed = story.cluster.leader()
    client = story.cluster.client()
    client.ask(removed, change(client, remove(removed)))
    story.write_for(5.0)
    story.cluster.kill(removed)
    events = timeline(story.cluster)
    assert_near(told(events, removed), before)
    assert [activity.node for activity in find_activities(events)] == ["n1", "n2", "n3"]


def test_a_node_that_led_twice_and_does_not_answer_has_led_twice() -> None:
    """The others say so. Else one outage would reach from its first loss to the next leader after it."""
    story = Story()
    first = story.leader
    story.hold([first], 4.0)
    story.write_for(5.0)
    client = story.cluster.client()
    client.ask(story.cluster.leader(), TransferLeadership(client.next_id(), first))
    story.write_for(5.0)
    assert story.cluster.leader() == first
    story.hold([first], 4.0)
    story.write_for(5.0)
    others = [event for event in timeline(story.cluster) if event.node != f"n{first}"]
    assert len(story.measured) == 2
    assert_near(told(others, first), story.measured)


@pytest.mark.parametrize("fault", [followers_killed, followers_stopped])
def test_a_leader_that_lost_its_majority_says_which_nodes_did_not_run(fault: Fault) -> None:
    """The events of those nodes say why, so the sentence must not say that none does."""
    (text,) = [i.text for i in find_incidents(night(fault)[0]) if i.code == "quorum.lost"]
    assert "and later stopped leading; n1 and n3 did not run; " in text


def one_stopped_and_one_cut_off(story: Story) -> None:
    first, second = story.followers
    story.cluster.network.cut(second, first, story.leader)
    story.hold([first], 8.0)
    story.cluster.heal()


def both_cut_off(story: Story) -> None:
    first, second = story.followers
    story.cut([(first, second), (first, story.leader), (second, story.leader)], 8.0)


def all_cut_off_and_leader_back_last(story: Story) -> None:
    first, second = story.followers
    story.cluster.network.cut(story.leader, first, second)
    story.cluster.network.cut(first, second)
    story.write_for(8.0)
    story.cluster.heal()
    story.cluster.network.cut(story.leader, first, second)
    story.write_for(6.0)
    story.cluster.heal()


def all_killed_and_leader_back_last(story: Story) -> None:
    story.cluster.kill(story.leader)
    story.kill(story.followers, 4.0)
    story.write_for(6.0)
    story.cluster.restart(story.leader)


def one_full_and_one_stopped(story: Story) -> None:
    first, second = story.followers
    story.cluster.nodes[second].paused = True
    story.fill_disks([first], 8.0)
    story.hold([second], 0.0)


def one_full_and_leader_killed(story: Story) -> None:
    story.cluster.kill(story.leader)
    story.fill_disks(story.followers[:1], 8.0)
    story.cluster.restart(story.leader)


def one_cut_off_and_leader_killed(story: Story) -> None:
    story.cluster.network.cut(*story.followers)
    story.kill([story.leader], 8.0)
    story.cluster.heal()


@pytest.mark.parametrize(
    ("fault", "text"),
    [
        (
            one_stopped_and_one_cut_off,
            "n2 had no answer from a majority of the voters, and later stopped leading; n1 did not run, and n2 had no "
            "contact with n3; n2 was elected",
        ),
        (
            both_cut_off,
            "n2 had no answer from a majority of the voters, and later stopped leading; n1, n2 and n3 had no contact "
            "with each other; n1 was elected",
        ),
        (
            all_cut_off_and_leader_back_last,
            "n2 had no answer from a majority of the voters, and later stopped leading; it was cut off, and in contact "
            "again after 14.0s; n1 had no contact with n3; n1 was elected",
        ),
        (
            all_killed_and_leader_back_last,
            f"n1 and n3 were away for up to 4.2s, and started again {UNCLEAN}; n2 did not run either; n3 was elected",
        ),
        (
            one_full_and_one_stopped,
            "the disk of n1 was full: cannot write to /data/wal/segment-000000000001.wal: No space left on device; "
            "n3 did not run",
        ),
        (
            one_full_and_leader_killed,
            f"n2 {KILLED}; n1 had reported a full disk; n3 was elected",
        ),
        (
            one_cut_off_and_leader_killed,
            f"n2 {KILLED}; n1 had no contact with n3; n1 was elected",
        ),
    ],
)
def test_one_missing_node_of_three_is_never_the_whole_cause(fault: Fault, text: str) -> None:
    """The incident of the outage says what happened to each of the two."""
    events, ((begun, ended),) = night(fault)
    (found,) = [i for i in find_incidents(events) if any(o.seconds > TOLERANCE_S for o in i.outages)]
    assert undated(found.text).partition("; nobody could write for about ")[0] == text
    assert sum(outage.seconds for outage in found.outages) == pytest.approx(ended - begun, abs=TOLERANCE_S)


@pytest.mark.parametrize("lone", [0, 1])
def test_a_leader_led_until_the_last_node_lost_it(lone: int) -> None:
    """A follower that was cut off before the leader was stopped had lost it alone, whoever is elected then."""
    story = Story()
    cluster, leader, follower = story.cluster, story.leader, story.followers[lone]
    cluster.network.cut(follower, leader, story.followers[1 - lone])
    story.write_for(8.0)
    stopped_at = cluster.clock.now
    cluster.nodes[leader].paused = True
    story.write_for(7.0)
    cluster.heal()
    story.write_for(5.0)
    without_leader = [event for event in timeline(cluster) if event.node != f"n{leader}"]
    cluster.nodes[leader].paused = False
    cluster.nodes[leader].turn()
    story.write_for(5.0)
    for events, lost in ((without_leader, leader), (timeline(cluster), None)):
        assert_near(told(events, lost), story.measured)
        *_, cut, stopped = find_incidents(events)
        assert (cut.code, cut.node, stopped.node) == ("node.unreachable", f"n{follower}", f"n{leader}")
        assert datetime.fromisoformat(stopped.start).timestamp() == pytest.approx(stopped_at, abs=TOLERANCE_S)


@pytest.mark.parametrize(
    ("missing", "others"),
    [("n1", "n1 did not answer, and n2 had no contact with n3"), ("n3", "n1 did not run, and n3 did not answer")],
)
def test_a_voter_without_its_events_still_belongs_to_the_cause(missing: str, others: str) -> None:
    """The leader had no answer from it."""
    events = [event for event in night(one_stopped_and_one_cut_off)[0] if event.node != missing]
    (text,) = [incident.text for incident in find_incidents(events) if incident.outages]
    assert f", and later stopped leading; {others}; n2 was elected" in text


def test_nodes_that_were_all_killed_are_named_once() -> None:
    """They are what the incident is about."""
    _, found = find_incidents(night(all_killed)[0])
    assert found.text == (
        f"n1, n2 and n3 were away for up to 4.2s, and started again {UNCLEAN}; n2 was elected; "
        "nobody could write for about 5.2s"
    )


@pytest.mark.parametrize("is_leader_first", [False, True])
def test_a_node_that_was_down_before_all_others_is_not_part_of_their_incident(*, is_leader_first: bool) -> None:
    """Writes went on without it, so the outage has its own time, and each start is told once."""
    story = Story()
    first = story.leader if is_leader_first else story.followers[0]
    story.cluster.kill(first)
    story.write_for(4.0)
    killed_at, others = story.cluster.clock.now, [node for node in story.cluster.nodes if node != first]
    for node in others:
        story.cluster.kill(node)
    story.write_for(3.0)
    for node in (first, *others):
        story.cluster.restart(node)
    story.write_for(3.0)
    _, *found = find_incidents(timeline(story.cluster))
    (outage,) = [incident for incident in found if any(outage.seconds > 3.0 for outage in incident.outages)]
    assert datetime.fromisoformat(outage.start).timestamp() == pytest.approx(killed_at, abs=TOLERANCE_S)
    assert outage.text.startswith("for some or all of an outage, n1, n2 and n3 did not run; ")
    starts = [event.node for incident in found for event in incident.events if event.type == "node.started"]
    assert sorted(starts) == ["n1", "n2", "n3"]
