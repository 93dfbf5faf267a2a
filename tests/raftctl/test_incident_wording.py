"""`events explain` tells each fault once, and no sentence or sign reads as something that did not happen."""

from raftctl.story.activity import Doing, find_activities
from raftctl.story.cases import CHANGE, Case
from raftctl.story.elections import Election
from raftctl.story.incident_texts import about_members, lasting
from raftctl.story.incidents import find_incidents, outages_of
from raftctl.story.outages import Outage
from raftctl.story.own import find_own_incidents
from raftctl.story.picture import draw
from raftnode.config.values import rfc3339
from raftnode.wire.client import EventRecord
from tests.raftctl.test_incidents import quiet_cluster, timeline
from tests.raftctl.test_picture import picture


def event(at: float, node: str, type: str, term: int = 1, **data: object) -> EventRecord:
    return EventRecord(f"{node[1:]}:{round(at * 1000)}", rfc3339(at), node, type, term, data)


def crash_loop(*, is_n1_down: bool) -> tuple[list[EventRecord], float]:
    """Return the events of three quick restarts of n3 while n2 leads, and the time at the end."""
    cluster, _ = quiet_cluster()
    if is_n1_down:
        cluster.kill(1)
    for _ in range(3):
        cluster.run_for(3.5)
        cluster.kill(3)
        cluster.run_for(1.2)
        cluster.restart(3)
    cluster.run_for(3.0)
    return timeline(cluster), cluster.clock.now


def last_majority_stopped() -> list[EventRecord]:
    """Return the events of a leader that is stopped while n1 is down. Its successor commits only its first entry."""
    cluster, leader = quiet_cluster()
    cluster.kill(1)
    cluster.run_for(3.0)
    replica = cluster.nodes[leader].running
    replica.begin_shutdown()
    cluster.nodes[leader].schedule_turn(0.0)
    cluster.run_until(lambda: any(e.type == "leader.ready" and e.node == "n3" for e in timeline(cluster)))
    replica.events.emit("node.stopped", replica.node.current_term)
    cluster.kill(leader)
    cluster.run_for(4.0)
    cluster.restart(leader)
    cluster.restart(1)
    cluster.run_for(3.0)
    # A leader dates its last majority by when it sent what the majority has answered.
    events = timeline(cluster)
    for step_down in events:
        if step_down.node == "n3" and "no_writes_seconds" in step_down.data:
            step_down.data["no_writes_seconds"] += 0.1
    return events


def test_quick_restarts_are_no_further_incident() -> None:
    """Each start finds the leader at once."""
    incidents = find_incidents(crash_loop(is_n1_down=False)[0])
    assert [incident.code for incident in incidents] == ["cluster.started", *["node.crashed"] * 3]


def test_a_dead_node_stays_absent_when_another_one_finds_the_same_leader() -> None:
    """Only a new leader has yet to report who is missing."""
    (row,) = [line for line in picture(*crash_loop(is_n1_down=True)) if line.startswith("n1")]
    assert len(row) == 80
    assert set(row[2:].strip()) == {"."}


def test_a_blank_in_a_row_is_explained() -> None:
    """n2 is lost, and n1 has not reported it yet."""
    events = [
        event(1.0, "n3", "leader.changed", to="n2"),
        event(5.0, "n3", "leader.changed", 2, to="n1", **{"from": "n2"}),
    ]
    assert "a blank in a node's row: no event shows what it did" in picture(events, 9.0)


def test_a_term_without_a_majority_is_drawn() -> None:
    """The text names that leader."""
    spans = find_activities(last_majority_stopped())[2].spans
    assert [span.doing for span in spans][:4] == [Doing.SEEKS, Doing.FOLLOWS, Doing.SEEKS, Doing.LEADS]
    assert spans[4].doing is Doing.SEEKS
    assert spans[4].begun - spans[3].begun < 0.1


def test_a_handover_that_brings_no_majority_has_no_outage_of_its_own() -> None:
    """Its few milliseconds would read as all that the stop has cost."""
    (outage,) = outages_of(find_incidents(last_majority_stopped()))
    assert 4.0 <= outage.seconds < 6.0


def test_outages_that_touch_are_listed_as_one() -> None:
    """They have different causes, but a client saw one."""
    drawn = draw([], [Outage(1.0, 3.0), Outage(3.0, 4.0), Outage(5.0, 6.0)], 0.0, 9.0, columns=80, clock=str)
    assert [line[-4:] for line in drawn.splitlines() if line.startswith("no writes from")] == ["3.0s", "1.0s"]


def test_nothing_lasts_0ms() -> None:
    """A node that goes from one leader straight to the next was never without one."""
    events = [
        event(1.0, "n3", "leader.changed", to="n2"),
        event(5.0, "n3", "leader.changed", 2, to="n1", **{"from": "n2"}),
    ]
    (incident,) = find_own_incidents(events)
    assert incident.text == "n3 learned of a new leader; it followed n2 before and followed n1 after"
    assert lasting(0.0002) == "1ms"


def test_a_quick_promotion_has_its_own_time() -> None:
    """The line has the time of the addition, which is before the node's start."""
    events = [event(1.0, "n1", "member.added", kind="learner"), event(1.7, "n1", "member.promoted", kind="voter")]
    story = about_members(Case("n4", 1.0, 1.7, events=events, kind=CHANGE))
    assert story.text == "n4 was added as a learner and became a voter 0.7s later"


def test_a_full_disk_is_said_once() -> None:
    """This reason adds nothing, unlike the error of a write."""
    events = [
        event(1.0, "n3", "storage.full", reason="no space is left on its disk"),
        event(5.0, "n3", "storage.recovered"),
    ]
    for find in (find_incidents, find_own_incidents):
        assert [found.text for found in find(events)] == ["the disk of n3 was full; n3 had room again after 4.0s"]


def test_a_cut_ends_when_the_old_leader_follows_if_no_event_shows_an_earlier_message() -> None:
    """It lasted forever, and the command failed when it printed that."""
    election = Election(begun=10.0, last=12.0, before="n1", winner="n2", won=12.0, followed_at=40.0)
    assert Case("n1", 10.0, 40.0, elections=[election]).cut_off == 30.0
