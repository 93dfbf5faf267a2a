"""An incident has its own effects and their times, and takes nothing from what happened shortly before or after it."""

import pytest

from raftctl.story.incidents import find_incidents, outages_of
from raftctl.story.outages import INF
from raftctl.story.own import find_own_incidents
from raftnode.config.values import rfc3339
from tests.raftctl.test_missing_events import TWO_FULL, own_texts, story

ROOM_AGAIN = """\
    27 n3 1 storage.recovered
    27 n1 1 member.recovered member=n3 was=full
    27 n1 1 writes.resumed   after_seconds=5.0 cause=voters
    30 n1 1 quorum.recovered after_seconds=6.0
"""


def test_a_leaders_report_of_an_outage_is_not_a_second_incident() -> None:
    """The leader records the loss of its majority seconds after writes stopped."""
    found = find_incidents(story(TWO_FULL + ROOM_AGAIN))
    (told,) = (incident for incident in found if any(event.type == "quorum.lost" for event in incident.events))
    assert (told.code, [outage.seconds for outage in told.outages]) == ("storage.full", [5.0])


def test_an_incident_begins_no_later_than_its_outage() -> None:
    """Its time and the length of the outage must add up to when writes were possible again."""
    events = story("""
         1 n1 1 leader.changed   from=null to=n1
         1 n1 1 leader.ready
        26 n1 1 quorum.lost      reason=n2-and-n3-are-full
        27 n1 1 writes.resumed   after_seconds=5.0 cause=voters
        30 n1 1 quorum.recovered after_seconds=4.0
    """)
    assert [found.start for found in find_own_incidents(events) if found.outages] == [rfc3339(22.0)]


@pytest.mark.parametrize(
    "fault",
    [
        "10 n3 1 node.stopped\n20 n3 1 node.started after=stop\n20 n3 1 leader.changed from=null to=n1",
        "10 n3 1 storage.full reason=no-room\n20.5 n3 1 storage.recovered",
    ],
    ids=["restart", "full disk"],
)
def test_a_followers_fault_does_not_explain_the_loss_of_its_leader(fault: str) -> None:
    """The node followed n1 after its start, and also while its disk was full."""
    events = story(f"""
         1 n3 1 leader.changed from=null to=n1
        {fault}
        21 n3 1 leader.changed from=n1 to=null silent_seconds=0.5
        22 n3 2 leader.changed from=null to=n2
    """)
    own, election = own_texts(events)
    assert "followed" not in own
    assert election.startswith("n3 had no leader for 1.5s; it followed n1 before and followed n2 after")


@pytest.mark.parametrize("stopped", [13, 20])
def test_a_node_that_had_stepped_down_did_not_lead_before_its_restart(stopped: int) -> None:
    """The stop does not explain the loss of the majority either, however soon it followed."""
    events = story(f"""
         1 n2 1 leader.changed from=null to=n2
        12 n2 1 role.changed   was=leader now=follower code=check-quorum no_writes_seconds=1.0
        12 n2 1 leader.changed from=n2 to=null
        {stopped} n2 1 node.stopped
        30 n2 1 node.started   after=stop
        31 n2 2 leader.changed from=null to=n3
    """)
    found = find_own_incidents(events)
    assert [incident.code for incident in found] == ["quorum.lost", "node.restarted"]
    assert "led before" not in found[1].text


def test_a_leaders_report_about_a_member_has_its_own_time_and_no_length() -> None:
    """The member may have been full before the election, and the report comes seconds late."""
    events = story("""
         1 n1 1 leader.changed   from=null to=n1
         3 n1 1 member.impaired  member=n3 state=full reason=n3-is-full
         9 n1 1 member.recovered member=n3 was=full
    """)
    assert [(found.start, found.text) for found in find_own_incidents(events)] == [
        (rfc3339(3.0), "n1, which led, reported: n3-is-full"),
        (rfc3339(9.0), "n1, which led, reported that n3 was up"),
    ]


def test_an_outage_soon_after_an_election_is_not_part_of_that_election() -> None:
    """It still lasts, so no later election tells it."""
    events = story("""
         1 n1 1 leader.changed from=null to=n1
         1 n1 1 leader.ready
         3 n1 1 role.changed   was=leader now=follower code=check-quorum no_writes_seconds=1.0
         3 n1 1 leader.changed from=n1 to=null
    """)
    assert [(outage.begun, outage.ended) for outage in outages_of(find_incidents(events))] == [(2.0, INF)]


def test_a_leader_that_never_committed_hides_no_outage() -> None:
    """Its followers' events must not count as those about a leader from before all events."""
    events = story("""
         1 n1 1 leader.changed from=null to=n1
         1 n1 1 leader.ready
        10 n1 1 node.stopped
        11 n2 2 role.changed   was=candidate now=leader
        11 n2 2 leader.changed from=null to=n2
        11 n3 2 leader.changed from=n1 to=n2
        15 n2 2 role.changed   was=leader now=follower
        16 n3 3 leader.changed from=n2 to=n3
        16 n3 3 leader.ready
    """)
    assert [(outage.begun, outage.ended) for outage in outages_of(find_incidents(events))] == [(10.0, 16.0)]
