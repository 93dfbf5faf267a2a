"""What `events explain` says while some events are missing: of nodes that are down, or that were left out with --node.

Each story has the fewest events that tell it, a line each: seconds, node, term, type, and the fields that count.
"""

import json
from datetime import datetime

import pytest
from msgspec.structs import replace

from raftctl.story.activity import Doing, find_activities
from raftctl.story.incidents import find_incidents, outages_of
from raftctl.story.outages import INF
from raftctl.story.own import find_own_incidents
from raftctl.story.picture import draw
from raftctl.story.timeline import is_minority, without_late_leaders
from raftnode.config.values import rfc3339
from raftnode.wire.client import EventRecord
from tests.raftctl.conftest import Cli
from tests.raftctl.test_incidents import KILLED, UNCLEAN, undated
from tests.support.fake_node import FakeCluster

ALL_KILLED = """
     1 n2 1 leader.changed    from=null to=n1
     1 n3 1 leader.changed    from=null to=n1
    17 n2 1 node.started      after=crash alive_until=10.0
    17 n3 1 node.started      after=crash alive_until=10.1
    18 n2 2 role.changed      was=pre_candidate now=candidate code=pre-vote
    18 n2 2 role.changed      was=candidate now=leader code=elected voters=[2,3]
    18 n2 2 leader.changed    from=null to=n2
    18 n3 2 leader.changed    from=null to=n2
    18 n2 2 leader.ready
    20 n2 2 member.impaired   member=n1 state=down
"""
"""The old leader, n1, is not back."""

IDLE_KILLED = """
     1 n1 1 leader.changed    from=null to=n2
     1 n2 1 leader.changed    from=null to=n2
     1 n3 1 leader.changed    from=null to=n2
    10 n2 1 peer.disconnected peer=n1
    10 n3 1 peer.disconnected peer=n1
    10 n3 1 peer.disconnected peer=n2
    18 n1 1 node.started      after=crash
    18 n2 1 node.started      after=crash
    18 n3 1 node.started      after=crash
"""
"""n1, n2 and n3 were killed one after another. They were idle, so they do not know until when they worked."""

TWO_STOPPED = """
     1 n3 1 peer.connected    peer=n1
     1 n3 1 leader.changed    from=null to=n2
    12 n3 1 role.changed      was=follower now=pre_candidate code=leader-silent
    12 n3 1 leader.changed    from=n2 to=null silent_seconds=2.0
"""
"""n2, which led, and n1 do not run."""

CUT_OFF = """
     1 n1 1 leader.changed    from=null to=n3
     1 n2 1 leader.changed    from=null to=n3
     1 n3 1 leader.changed    from=null to=n3
     1 n3 1 leader.ready
    12 n1 1 leader.changed    from=n3 to=null silent_seconds=1.4
    12 n1 2 role.changed      was=candidate now=leader code=elected voters=[1,2]
    12 n1 2 leader.changed    from=null to=n1
    12 n1 2 leader.ready      after_seconds=1.4
    12 n2 2 leader.changed    from=n3 to=n1 silent_seconds=1.4
    13 n3 1 role.changed      was=leader now=follower code=check-quorum no_writes_seconds=2.4
    13 n3 1 leader.changed    from=n3 to=null
    13 n3 1 quorum.lost       reason=check-quorum
    19 n2 2 peer.connected    peer=n3
    22 n3 2 leader.changed    from=null to=n1
    22 n3 2 quorum.recovered  after_seconds=9.0
"""
"""n3 was cut off from 10.6 to 18.6. Its connection to n1 came back later."""

LEADER_REMOVED = """
     1 n1 1 leader.changed    from=null to=n2
     1 n3 1 leader.changed    from=null to=n2
    19 n1 1 node.started      after=crash alive_until=10.0
    19 n3 1 node.started      after=crash alive_until=10.1
    20 n1 1 leader.changed    from=null to=n2
    20 n3 1 leader.changed    from=null to=n2
    90 n1 2 leader.changed    from=n2 to=n1
    90 n1 2 leader.ready
    99 n1 2 member.removed    member=n2 id=2 index=9
"""
"""n2 led while the two others did not run. Its own events went with it."""

TWO_FULL = """
     1 n1 1 leader.changed    from=null to=n1
     1 n1 1 leader.ready
    20 n2 1 storage.full      reason=no-room
    22 n3 1 storage.full      reason=no-room
    23 n1 1 member.impaired   member=n2 state=full
    23 n1 1 member.impaired   member=n3 state=full
    24 n1 1 quorum.lost       reason=n2-and-n3-are-full
"""
"""n1 goes on leading."""

PAUSED = """
     1 n1 1 leader.changed    from=null to=n2
     1 n2 1 leader.changed    from=null to=n2
     1 n2 1 peer.connected    peer=n3
    15 n2 1 node.paused       seconds=5.0 leads=true
    15 n2 1 member.impaired   member=n3 state=down reason=silence
    15 n2 2 leader.changed    from=n2 to=n1
    20 n1 2 member.added      member=n4 id=4 index=9
    23 n1 2 member.impaired   member=n4 state=down reason=silence
"""
"""The leader did not run for 5 seconds, and then missed n3, which ran all the time."""

JOINED_AGAIN = """
     1 n1 1   leader.changed    from=null to=n3
     1 n2 1   leader.changed    from=null to=n3
    10 n1 1   peer.disconnected peer=n3
    10 n2 1   peer.disconnected peer=n3
    11 n1 1   leader.changed    from=n3 to=null silent_seconds=1.0
    11 n1 2   role.changed      was=candidate now=leader code=elected voters=[1,2]
    11 n1 2   leader.changed    from=null to=n1
    11 n1 2   leader.ready      after_seconds=1.0
    11 n2 2   leader.changed    from=n3 to=n1 silent_seconds=1.0
    14 n1 2   member.impaired   member=n3 state=down reason=silence
    16 n1 2   member.removed    member=n3 id=3 index=90
    24 n1 2   member.added      member=n3 id=4 index=99 kind=learner
    25 n1 2   member.impaired   member=n3 state=down reason=silence
    26 n3/4 0 node.started      after=first
    26 n1 2   peer.connected    peer=n3
    26 n3/4 2 leader.changed    from=null to=n1
    26 n3/4 2 node.refused      peer=4 reason=this-is-node-4-and-not-node-3
    26 n3/4 2 member.removed    member=n3 id=3 index=90
    26 n3/4 2 member.added      member=n3 id=4 index=99 kind=learner
    27 n1 2   member.recovered  member=n3 was=down
    28 n1 2   member.promoted   member=n3 id=4 index=101 kind=voter
"""
"""n3 led and was killed. Its disk was lost, so it was removed, and joined again as a new member."""


def story(text: str, *nodes: str) -> list[EventRecord]:
    """Return the events of these nodes, or of all. "n3/5" is n3 with the id 5."""
    events = []
    for number, line in enumerate(text.strip().splitlines(), 1):
        at, node, term, type, *fields = line.split()
        data = {name: value(name, text) for name, text in (field.split("=") for field in fields)}
        if not nodes or node in nodes:
            name, _, node_id = node.partition("/")
            cursor = f"{node_id or name[1:]}:{number}"
            events.append(EventRecord(cursor, rfc3339(float(at)), name, type, int(term), data))
    return events


def value(name: str, text: str) -> object:
    """Return a field: a number, a list, null, a text, or the time that stands for so many seconds."""
    if name == "alive_until":
        return rfc3339(float(text))
    is_json = text == "null" or (name != "peer" and text[0] in "0123456789[")
    return json.loads(text) if is_json else text


def picture(events: list[EventRecord], end: float) -> dict[str, str]:
    """Return the rows of the picture from 0 to `end`, a second in each column, and what stands below as "below"."""
    drawn = draw(
        find_activities(events), outages_of(find_incidents(events)), 0.0, end, columns=11 + int(end), clock=str
    )
    lines = [line.ljust(11) for line in drawn.splitlines()]
    rows = {line[:9].strip(): line[11:] for line in lines[2:] if line.startswith(("n1 ", "n2 ", "n3 ", "no writes  "))}
    return rows | {"below": "\n".join(lines[3 + len(rows) :])}


def test_writes_stopped_when_the_next_leader_and_its_voters_were_killed() -> None:
    """Nothing is committed without one of them, so the events of the old leader are not needed to know it."""
    events = story(ALL_KILLED)
    *_, first, second = find_incidents(events)
    assert first.text.endswith("; n2 was elected; nobody could write for at least 7.9s (the events of n1 are missing)")
    assert (
        second.text == "n1 did not answer n2, which led; no event says why; no event shows that n1 answers a leader now"
    )
    drawn = picture(events, 40.0)
    assert drawn["no writes"] == " " * 10 + "X" * 8
    # Nobody knows until when it led.
    assert drawn["n1"] == " LLLLLLLLLL" + " " * 7 + "." * 22
    assert "no writes from 1970-01-01T00:00:10.100Z for at least 7.9s" in drawn["below"]


@pytest.mark.parametrize("text", [TWO_STOPPED, CUT_OFF.partition("    19 n2")[0]], ids=["follower", "leader"])
def test_a_minority_does_not_know_whether_the_others_write(text: str, cluster: FakeCluster, cli: Cli) -> None:
    """Its events are the same if it is cut off itself, together with the machine that asks."""
    events = story("1 n3 1 peer.connected peer=n2" + text, "n3")
    cluster.events = [replace(event, cursor=f"3:{number}") for number, event in enumerate(events, 1)]
    *_, found = cli("events explain -o json").json["incidents"]
    assert (found["node"], found["outages"], found["outages_known"], found["over"]) == ("n3", [], False, False)
    drawn = cli(f"events explain --timeline --until {rfc3339(40.0)}").out
    (row,) = [line for line in drawn.splitlines() if line.startswith("no writes")]
    assert row.endswith("~" * 50)
    assert "X" not in drawn


def test_members_without_a_vote_make_no_majority() -> None:
    """Whether their events are known or missing."""
    text = """
         1 n1 1 peer.connected peer=n2
         1 n1 1 peer.connected peer=n3
         1 n2 1 peer.connected peer=n1
         2 n1 1 member.added   member=n4 id=4 index=8 kind=observer
         3 n1 1 member.added   member=n5 id=5 index=9 kind=learner
         4 n4 1 peer.connected peer=n1
         4 n5 1 peer.connected peer=n1
    """
    assert not is_minority(story(text, "n1", "n2"))
    assert is_minority(story(text, "n1", "n4", "n5"))


def test_the_last_of_idle_nodes_to_be_killed_is_drawn_as_absent() -> None:
    """No node was left to miss it. It would have recorded that it missed its leader."""
    drawn = picture(story(IDLE_KILLED), 40.0)
    assert [drawn[node] for node in ("n1", "n2", "n3")] == [
        " " + "-" * 9 + "." * 8 + "?" * 22,
        " " + "L" * 9 + "." * 8 + "?" * 22,
        " " + "-" * 9 + "." * 8 + "?" * 22,
    ]


def test_a_follower_that_did_not_record_the_end_of_its_leader_is_drawn_as_absent_since_then() -> None:
    """Another one did, so both went down at about the same time."""
    events = [event for event in story(IDLE_KILLED) if event.type != "peer.disconnected" or event.data["peer"] == "n2"]
    drawn = picture(events, 40.0)
    assert drawn["n1"] == drawn["n3"] == " " + "-" * 9 + "." * 8 + "?" * 22


def test_idle_nodes_that_were_killed_at_once_are_not_drawn_at_work() -> None:
    """None of them recorded anything, so nobody knows for how long they were down."""
    events = [event for event in story(IDLE_KILLED) if event.type != "peer.disconnected"]
    drawn = picture(events, 40.0)
    assert [drawn[node] for node in ("n1", "n2", "n3")] == [
        f" {doing}{' ' * 16}{'?' * 22}" for doing in ("-", "L", "-")
    ]
    assert "no event says when n1, n2 and n3 went down: blank until the next start" in drawn["below"]


def test_a_cut_ends_with_the_first_contact_and_not_when_the_leader_is_followed() -> None:
    """The sentence and the timeline have the same beginning."""
    events = story(CUT_OFF)
    (found,) = [incident for incident in find_incidents(events) if incident.node == "n3"]
    assert found.text == (
        "n3 had no answer from a majority of the voters, and later stopped leading; it was cut off, and in contact "
        "again after 8.4s; n1 was elected; nobody could write for about 1.4s"
    )
    assert f"no writes from {found.start} for 1.4s" in picture(events, 40.0)["below"]
    (spans,) = [activity.spans for activity in find_activities(events) if activity.node == "n3"]
    (lost, followed) = [span.begun for span in spans if span.doing in (Doing.SEEKS, Doing.FOLLOWS)]
    assert followed - lost == pytest.approx(11.4)


@pytest.mark.parametrize(
    ("node", "text"),
    [
        ("n1", "n1 had no leader for 1.4s; it followed n3 before and led after"),
        ("n2", "n2 had no leader for 1.4s; it followed n3 before and followed n1 after"),
        (
            "n3",
            "n3 had no answer from a majority of the voters, and stopped leading; n3 had no leader for 9.0s; "
            "it led before and followed n1 after",
        ),
    ],
)
def test_one_node_tells_what_it_noticed_and_no_outage_of_the_others(node: str, text: str) -> None:
    """With --node and --data-dir: it knows neither why the leader was silent, nor who could write."""
    *_, found = find_own_incidents(story(CUT_OFF, node))
    assert found.text == text
    assert (found.outages, found.is_blind) == ((), True)


@pytest.mark.parametrize("down", ["node.started after=crash alive_until=10.0", "node.paused seconds=12.0"])
def test_one_node_does_not_know_whether_anybody_could_write_while_it_was_away(down: str) -> None:
    """With --node and --data-dir. The others may have had no leader in that time."""
    away = f"""
         1 n1 1 leader.changed from=null to=n2
        22 n1 1 {down}
        23 n1 1 leader.changed from=null to=n2
    """
    *_, found = find_own_incidents(story(away))
    assert (found.outages, found.is_blind) == ((), True)


def test_a_leader_that_was_cut_off_shows_no_outage_after_the_others_were_replaced() -> None:
    """Their events are gone for good. They may have elected the next leader at once."""
    assert not outages_of(find_incidents(story(CUT_OFF + "30 n3 2 member.removed member=n1 id=1 index=9", "n3")))


def test_only_a_leader_shows_that_a_node_without_events_follows() -> None:
    """Another follower keeps its connection to a node that is cut off."""
    drawn = picture(story(TWO_STOPPED), 40.0)
    assert (drawn["n1"], drawn["n2"][:10]) == ("", " " + "L" * 9)


def test_a_node_that_was_cut_off_does_not_show_what_the_others_did() -> None:
    """It knew nothing of them then."""
    drawn = picture(story(CUT_OFF, "n3"), 40.0)
    assert (drawn["n1"], drawn["n3"]) == (" " * 22 + "L" * 18, " " + "L" * 10 + "?" * 11 + "-" * 18)


def test_a_leader_that_nobody_followed_could_commit_nothing() -> None:
    """Also if its own events are gone, because it was removed later."""
    events = story(LEADER_REMOVED)
    (first, *_) = [incident for incident in find_incidents(events) if incident.outages]
    assert first.text == (
        f"n3 {KILLED.replace('TIME', rfc3339(19.0))}; n1 did not run either; "
        "nobody could write for about 9.9s; n3 was away for 8.9s"
    )


def test_a_leader_without_a_majority_goes_on_leading_but_nobody_can_write() -> None:
    """As long as no event says that it has ended, it lasts."""
    texts = [incident.text for incident in find_incidents(story(TWO_FULL)) if incident.node]
    assert texts == [
        "the disk of n2 was full: no-room; no event says that n2 had room again",
        "the disk of n3 was full: no-room; n2 had reported a full disk; nobody could write since "
        "1970-01-01T00:00:22.000Z; no event says that n3 had room again",
    ]


def test_others_are_not_drawn_as_absent_because_the_leader_was() -> None:
    """Nor a member before it was added."""
    absent = {
        activity.node: [span.begun for span in activity.spans if span.doing is Doing.ABSENT]
        for activity in find_activities(story(PAUSED))
    }
    assert absent == {"n1": [], "n2": [10.0], "n3": [], "n4": [20.0]}


def test_a_node_that_was_killed_just_after_its_start_was_away_since_then() -> None:
    """That its connections were new does not mean that a cut broke them."""
    killed = """
         1.0 n1 1 node.started      after=stop
         1.1 n1 1 peer.connected    peer=n2
         1.1 n2 1 peer.connected    peer=n1
         1.5 n2 1 peer.disconnected peer=n1
         3.5 n1 1 node.started      after=crash
    """
    *_, found = find_incidents(story(killed))
    assert found.text == f"n1 {KILLED.replace('TIME', rfc3339(3.5))}; n1 was away for 2.0s"


def test_a_node_that_did_not_answer_was_missed_since_it_was_last_heard() -> None:
    """The leader notices that an election timeout later."""
    down = {"member": "n2", "state": "down", "reason": "n2 does not answer: it was last heard from 2.0 s ago"}
    missed = EventRecord("1:1", rfc3339(12.0), "n1", "member.impaired", 1, dict(down))
    back = EventRecord("1:2", rfc3339(15.0), "n1", "member.recovered", 1, {"member": "n2", "was": "down"})
    (found,) = find_incidents([missed, back])
    assert (found.start, found.text) == (
        rfc3339(10.0),
        "n2 did not answer n1, which led; no event says why; this lasted 5.0s",
    )


@pytest.mark.parametrize(
    ("moved_at", "why"), [(10, "at about that time it was moved to h:2"), (14, "no event says why")]
)
def test_a_move_is_named_if_the_member_stopped_answering_then(moved_at: int, why: str) -> None:
    moved = f"""
         1 n1 1 leader.changed  from=null to=n1
        {moved_at} n1 1 member.updated member=n2 id=2 index=9 address=h:2
        11 n1 1 member.impaired member=n2 state=down reason=silence
    """
    events = sorted(story(moved), key=lambda event: event.ts)
    (text,) = [incident.text for incident in find_incidents(events) if incident.code == "node.unreachable"]
    assert text.startswith(f"n2 did not answer n1, which led; {why}; ")


def test_a_leader_that_was_replaced_does_not_know_for_how_long_a_node_was_down() -> None:
    """It lost its majority and was elected again. It has not reported n2 again yet, whose events are missing."""
    down = """
         1 n1 1 leader.changed  from=null to=n1
        10 n1 1 member.impaired member=n2 state=down reason=silence
        12 n1 1 leader.changed  from=n1 to=null
        18 n1 2 leader.changed  from=null to=n1
    """
    texts = [incident.text for incident in find_incidents(story(down)) if incident.node == "n2"]
    assert texts == ["n2 did not answer n1, which led; no event says why; no event shows that n2 answers a leader now"]


def test_a_removed_node_keeps_its_name() -> None:
    """The others know its id only, once it was removed."""
    removed = """
         1 n1 1 member.removed member=n4 id=4 index=9
         2 n1 1 node.refused   peer=4 reason=removed
         3 n1 1 node.refused   peer=5 reason=removed
    """
    texts = [incident.text for incident in find_incidents(story(removed))]
    assert texts == ["n4 was removed", "n1 refused n4: removed", "n1 refused node 5: removed"]


@pytest.mark.parametrize(("recovered_at", "codes"), [(7, []), (30, ["node.unreachable"])])
def test_a_node_that_answers_a_while_after_its_restart_was_restarted(recovered_at: int, codes: list[str]) -> None:
    """The next leader misses it until then, which is no incident with an unknown cause. If it takes long, it is one."""
    restart = f"""
         1 n2 1 node.stopped
         2 n2 1 node.started     after=stop
         5 n1 2 member.impaired  member=n2 state=down
         {recovered_at} n1 2 member.recovered member=n2 was=down
    """
    first, *others = find_incidents(story(restart))
    assert first.text == "n2 was stopped and started again; n2 was away for 1.0s"
    assert [incident.code for incident in others] == codes


def test_a_leader_that_is_being_restarted_is_one_incident() -> None:
    """It handed over and closed its connections. That it does not answer then has a known cause."""
    restart = """
         1 n1 1 leader.changed     from=null to=n2
         9 n1 1 transfer.requested leader=n2
         9 n1 2 role.changed       was=follower now=candidate code=transfer
         9 n1 2 leader.changed     from=n2 to=null silent_seconds=0.002
         9 n1 2 role.changed       was=candidate now=leader code=elected voters=[1,2]
         9 n1 2 leader.changed     from=null to=n1
         9 n1 2 leader.ready       after_seconds=0.012
         9 n1 2 peer.disconnected  peer=n2
        11 n1 2 member.impaired    member=n2 state=down
    """
    _, found = find_incidents(story(restart))
    assert found.text.startswith("n2 handed over and closed its connections, as a stopping node does; n1 took ")
    assert found.text.endswith("; no event shows that n2 answers a leader now")


def test_the_outage_of_a_cluster_that_was_stopped_is_told_once() -> None:
    """The leader takes no more writes when it begins to stop, although nobody is left to take over."""
    stopped = """
         1 n1 1 leader.changed from=null to=n1
         1 n1 1 leader.ready
        10 n1 1 transfer.begun to=n2 by=shutdown
        10 n2 1 node.stopped
        12 n1 1 transfer.ended to=n2 by=shutdown outcome=unknown
        13 n1 1 node.stopped
        17 n1 1 node.started   after=stop
        17 n2 1 node.started   after=stop
        19 n1 2 leader.changed from=null to=n1
        19 n1 2 leader.ready
    """
    (outage,) = outages_of(find_incidents(story(stopped)))
    assert (outage.begun, outage.ended) == (10.0, 19.0)


def test_a_leader_led_until_the_last_of_the_others_lost_it() -> None:
    """The next leader may have heard from it earlier."""
    lost = """
         1 n2 1 leader.changed  from=null to=n1
         1 n3 1 leader.changed  from=null to=n1
        12 n2 1 leader.changed  from=n1 to=null silent_seconds=2.0
        12 n2 2 role.changed    was=candidate now=leader code=elected voters=[2,3]
        12 n2 2 leader.changed  from=null to=n2
        12 n2 2 leader.ready    after_seconds=2.0
        12 n3 2 leader.changed  from=n1 to=n2 silent_seconds=1.2
    """
    (outage,) = outages_of(find_incidents(story(lost)))
    assert (outage.begun, outage.ended) == (pytest.approx(10.8), 12.0)


def test_a_leader_that_was_replaced_does_not_know_who_is_down() -> None:
    """The others follow the next one, so it is they who left."""
    replaced = """
         1 n3 1 leader.changed  from=null to=n1
         9 n2 2 leader.changed  from=n1 to=n2 silent_seconds=1.2
        10 n1 1 member.impaired member=n3 state=down
    """
    assert [incident.node for incident in find_incidents(story(replaced))] == ["", "n1"]


def test_the_loss_of_a_member_is_told_alike_before_and_after_its_machine_joins_again() -> None:
    """The new member has the name of the old one, but is another node. The events of the old one are gone."""
    events = story(JOINED_AGAIN)
    lost = (
        "n3, which led, was lost; no event says why, and the events of n3 from that time are missing; n1 was elected; "
        "nobody could write for at least 1.0s (the events of n3 are missing); "
        "no event shows that n3 recovered before its removal"
    )
    _, *told = [(datetime.fromisoformat(i.start).timestamp(), i.text) for i in find_incidents(events)]
    assert told == [
        (10.0, lost),
        (16.0, "n3 was removed"),
        (24.0, "n3 was added as a learner and became a voter 4.0s later"),
        (26.0, "n3, which had been removed, was started with an empty data directory as a new member"),
    ]
    assert "\x1f" not in repr(find_incidents(events))
    drawn = picture(events, 40.0)
    assert drawn["n3"] == " " + "L" * 9 + " " + "." * 5 + " " * 8 + ".." + "-" * 14
    assert "the events of n3 are missing until 1970-01-01T00:00:24.000Z: " in drawn["below"]


def test_who_is_cut_off_does_not_know_who_is_absent() -> None:
    """n3 was the only follower of n1 then."""
    events = story("""
         1 n1 1 leader.changed    from=null to=n2
         1 n2 1 leader.changed    from=null to=n2
         5 n2 1 peer.connected    peer=n3
        11 n1 1 leader.changed    from=n2 to=null silent_seconds=1.0
        11 n1 2 role.changed      was=candidate now=leader code=elected voters=[1,3]
        11 n1 2 leader.changed    from=null to=n1
        12 n2 1 member.impaired   member=n3 state=down reason=silence
        13 n2 1 role.changed      was=leader now=follower code=check-quorum no_writes_seconds=3.0
        13 n2 1 leader.changed    from=n2 to=null
        20 n2 1 peer.disconnected peer=n1
        20 n2 1 peer.disconnected peer=n3
        25 n2 2 leader.changed    from=null to=n1
        30 n2 1 peer.connected    peer=n3
    """)
    assert picture(events, 40.0)["n3"] == ""


@pytest.mark.parametrize(("known", "away"), [("alive_until=10.0", "20.0s"), ("", "at least 5.0s")])
def test_a_node_that_did_not_run_itself_saw_the_end_of_another_one_late(known: str, away: str) -> None:
    """It noticed the broken connection when it ran again."""
    killed = f"""
         1 n1 1 leader.changed    from=null to=n2
        25 n1 1 node.paused       seconds=18.0
        25 n1 1 peer.disconnected peer=n2
        30 n2 1 node.started      after=crash {known}
    """
    *_, found = find_incidents(story(killed))
    assert undated(found.text).startswith(f"n2 {KILLED}; " if known else f"n2 was started again at TIME {UNCLEAN}; ")
    assert found.text.endswith(f"; n2 was away for {away}")


def test_a_removed_member_worked_until_then_although_the_next_one_of_its_name_came_late() -> None:
    """It was neither absent when it was removed, nor since the election before, of which it recorded nothing now."""
    removed = """
         1 n2 1   leader.changed    from=null to=n2
         1 n1 1   leader.changed    from=null to=n2
         2 n1 1   peer.connected    peer=n3
        12 n1 2   leader.changed    from=n2 to=n1
        20 n1 2   peer.disconnected peer=3
        20 n1 2   member.removed    member=n3 id=3 index=90
        24 n1 2   member.added      member=n3 id=4 index=99 kind=learner
        25 n1 2   member.impaired   member=n3 state=down reason=silence
        26 n3/4 0 node.started      after=first
        26 n3/4 2 leader.changed    from=null to=n1
    """
    assert picture(story(removed), 40.0)["n3"] == " " * 24 + ".." + "-" * 14


def test_a_new_member_of_an_old_name_is_not_missed_since_the_election() -> None:
    """The leader may report it as down before it records that it was added."""
    events = story("""
         1   n1 1   role.changed     was=candidate now=leader code=elected voters=[1,2]
         1   n1 1   leader.changed   from=null to=n1
         1   n2 1   leader.changed   from=null to=n1
        20   n1 1   member.removed   member=n3 id=3 index=90
        24   n1 1   member.impaired  member=n3 state=down reason=silence
        24.1 n1 1   member.added     member=n3 id=4 index=99 kind=learner
        40   n1 1   member.recovered member=n3 was=down
    """)
    (missed,) = [incident for incident in find_incidents(events) if incident.code == "node.unreachable"]
    assert (missed.start, missed.end) == (rfc3339(24.0), rfc3339(40.0))


@pytest.mark.parametrize(
    ("resumed", "said"),
    [
        (27.6, "after a pause of its own process, n2 heard nothing from n3, which had led; "),
        (22.0, "n3, which led, was lost; "),
    ],
)
def test_a_node_that_was_paused_itself_does_not_know_that_the_leader_was_lost(resumed: float, said: str) -> None:
    """The leader may have stopped leading because that node did not answer. Only its own events could show it."""
    events = story(f"""
         1   n2 1 leader.changed from=null to=n3
        {resumed} n2 1 node.paused seconds=20.0
        28.9 n2 1 leader.changed from=n3 to=null silent_seconds=1.3
        28.9 n2 2 role.changed   was=candidate now=leader code=elected voters=[2,3]
        28.9 n2 2 leader.changed from=null to=n2
    """)
    (lost,) = [incident for incident in find_incidents(events) if incident.code == "leader.lost"]
    assert lost.text.startswith(said)


def test_no_event_says_when_a_node_was_killed_that_was_cut_off() -> None:
    """The others notice it when the network works again: their old connections break."""
    killed = [event for event in story(CUT_OFF) if event.ts < rfc3339(18.0)]
    killed += story("""
        18.6 n1 2 peer.disconnected peer=n3
        18.6 n2 2 peer.disconnected peer=n3
        18.9 n3 1 node.started      after=crash
        19.0 n3 2 leader.changed    from=null to=n1
    """)
    killed = [replace(event, cursor=f"{event.cursor}{number:03d}") for number, event in enumerate(killed)]
    _, cut, end = find_incidents(killed)
    assert "; it was cut off until its process ended; n1 was elected; " in cut.text
    assert end.text.endswith("; n3 was away for at least 0.3s")


def test_a_leader_that_did_not_run_does_not_blame_the_others() -> None:
    """It had heard from nobody, because it could not. n2 is down, and n3 is not."""
    events = story("""
         1 n1 1 leader.changed   from=null to=n1
         1 n1 1 leader.ready
         1 n3 1 leader.changed   from=null to=n1
        14 n1 1 node.paused      seconds=4.0 leads=true
        14 n1 1 quorum.lost      reason=n3-does-not-answer
        20 n1 1 quorum.recovered after_seconds=6.0
    """)
    _, *texts = [incident.text for incident in find_incidents(events)]
    assert texts == [
        "the process of n1 did not run for about 4.0s: a signal, or a suspended or busy machine; "
        "nobody could write for about 4.0s"
    ]


def test_a_node_without_incidents_says_until_when_it_recorded_anything(cluster: FakeCluster, cli: Cli) -> None:
    """It may have been killed since, and the others may have had trouble."""
    cluster.events = [replace(event, cursor=f"1:{n}") for n, event in enumerate(story(LEADER_REMOVED, "n1")[:1])]
    told = cli("events explain --node n1").out
    assert told == "n1 recorded no incident in that time; its last event is from 1970-01-01T00:00:01.000Z\n"


def test_a_removed_node_reports_no_outage_of_the_others() -> None:
    """With --data-dir: it has no contact with the members, which is normal."""
    events = story("""
         1 n1 1 leader.changed    from=null to=n2
        20 n1 1 peer.disconnected peer=n2
        20 n1 1 node.removed
        21 n1 1 leader.changed    from=n2 to=null silent_seconds=1.0
        23 n1 1 node.stopped
    """)
    assert not outages_of(find_own_incidents(events))
    assert picture(events, 40.0)["n2"] == " " + "L" * 19


def test_a_leader_that_never_had_a_majority_with_room_takes_no_writes() -> None:
    """Both disks were full before it was elected."""
    events = story("""
         1 n1 1 storage.full   reason=no-room
         2 n2 1 storage.full   reason=no-room
         3 n3 2 leader.changed from=null to=n3
         3 n3 2 leader.ready
         7 n3 2 quorum.lost    reason=n1-and-n2-are-full
    """)
    assert [(outage.begun, outage.ended) for outage in outages_of(find_incidents(events))] == [(3.0, INF)]


def test_an_election_just_before_a_stop_is_not_its_effect() -> None:
    """As in a rolling restart: the node led when it was stopped."""
    events = story("""
         1.0 n2 1 leader.changed from=null to=n1
         7.0 n2 2 leader.changed from=n1 to=n2
         9.0 n2 2 transfer.begun to=n3 by=shutdown
         9.0 n2 3 leader.changed from=n2 to=n3
         9.1 n2 3 node.stopped
    """)
    elected, handed_over, stopped = find_own_incidents(events)
    assert (elected.elections, handed_over.elections) == (1, 1)
    # It followed n3 before it stopped, not afterwards.
    assert (stopped.elections, "followed" in stopped.text) == (0, False)


def test_each_time_without_a_leader_counts_however_soon_the_next_one_comes() -> None:
    """And the time in between does not."""
    events = story("""
         1.0 n1 1 leader.changed from=null to=n1
         1.0 n3 1 leader.changed from=null to=n1
        11.0 n3 1 leader.changed from=n1 to=null silent_seconds=1.0
        13.0 n3 1 leader.changed from=null to=n1
        14.5 n3 1 leader.changed from=n1 to=null silent_seconds=1.0
        16.5 n3 1 leader.changed from=null to=n1
    """)
    assert "and had no leader 2 times, for 6.0s in all" in find_incidents(events)[-1].text


def test_a_node_that_was_down_long_before_is_not_the_cause_of_an_outage() -> None:
    """The two others had worked without it."""
    events = story("""
         1 n3 1 leader.changed  from=null to=n3
         1 n3 1 leader.ready
        10 n3 1 member.impaired member=n1 state=down reason=silence
        20 n3 1 writes.resumed  after_seconds=1.5 cause=voters
    """)
    (found,) = [incident for incident in find_incidents(events) if incident.outages]
    assert (found.code, found.node, found.start) == ("writes.stopped", "n3", rfc3339(18.5))


def test_a_lost_campaign_shows_that_other_voters_answered() -> None:
    """A drained node campaigns only after it has recorded that it has no quorum."""
    events = story("""
         1 n1 1 node.started   after=stop
         5 n1 1 quorum.lost    reason=waiting
         6 n1 1 role.changed   was=follower now=pre_candidate code=no-leader
         6 n1 1 role.changed   was=pre_candidate now=follower code=lost
        13 n1 1 leader.changed from=null to=n2
    """)
    events[3].data["reason"] = "lost: node 2 refused: node 2 leads and is alive"
    assert find_incidents(events)[-1].text == "n1 had no leader for 12.0s; other voters answered it"


def test_the_first_leader_of_a_node_may_not_have_led_before() -> None:
    """Only its own events show when it was elected."""
    events = story("""
         1 n1 0 node.started   after=first
         3 n1 0 role.changed   was=follower now=pre_candidate code=no-leader
         4 n1 1 leader.changed from=null to=n2
    """)
    assert find_incidents(events)[-1].text == "n1 had no leader for 3.0s; no event says why"


def test_a_leader_that_was_replaced_during_a_pause_is_not_drawn_as_leading_after_it() -> None:
    """It needs a moment to learn of the next one, which would be a whole column with two leaders."""
    events = story("""
         1.0 n2 1 leader.changed from=null to=n2
        15.0 n2 1 node.paused    seconds=5.0 leads=true
        15.1 n2 2 role.changed   was=leader now=follower code=paused no_writes_seconds=5.1
        15.1 n2 2 leader.changed from=n2 to=n1
    """)
    assert picture(events, 40.0)["n2"] == " " + "L" * 9 + "." * 5 + "-" * 25


def own_texts(events: list[EventRecord]) -> list[str]:
    """Return what each node tells by itself."""
    return [incident.text for incident in find_own_incidents(events)]


def test_a_member_is_not_missed_before_it_was_added() -> None:
    """The leader may report a new member as down just before it records the change."""
    events = story("""
         1 n1 1 leader.changed   from=null to=n1
         1 n1 1 leader.ready
        20 n1 1 member.impaired  member=n3 state=down
        20 n1 1 member.added     member=n3 id=3 kind=learner index=9 client=host:1
        25 n1 1 member.recovered member=n3 was=down
    """)
    assert picture(events, 40.0)["n3"] == " " * 20 + "." * 5


@pytest.mark.parametrize(("alive", "away"), [("alive_until=10.0", "20.0s"), ("", "at least 19.0s")])
def test_a_machine_without_power_was_gone_before_its_connections_broke(alive: str, away: str) -> None:
    """n2 went down together with the leader, so no leader knows when it was last heard from."""
    events = story(f"""
         1 n2 1 leader.changed    from=null to=n1
         1 n3 1 leader.changed    from=null to=n1
        11 n3 2 leader.changed    from=n1 to=n3 silent_seconds=1.0
        11 n3 2 leader.ready      after_seconds=1.0
        13 n3 2 member.impaired   member=n2 state=down
        17 n3 2 peer.disconnected peer=n2
        30 n2 1 node.started      after=crash {alive}
        30 n3 2 member.recovered  member=n2 was=down
    """)
    (found,) = [incident for incident in find_incidents(events) if incident.node == "n2"]
    assert found.text.endswith(f"n2 was away for {away}")


def test_a_node_was_not_killed_before_its_last_event() -> None:
    """It saves only from time to time until when it worked."""
    events = story("""
         1.0 n2 1 leader.changed    from=null to=n2
         1.0 n2 1 leader.ready
         1.0 n1 1 leader.changed    from=null to=n2
        10.2 n2 1 member.removed    member=n3 id=3 kind=voter index=9 client=host:1
        10.4 n1 1 peer.disconnected peer=n2
        10.4 n1 1 leader.changed    from=n2 to=null silent_seconds=0.05
        15.0 n2 1 node.started      after=crash alive_until=10.0
        15.5 n1 2 role.changed      was=candidate now=leader code=elected voters=[1,2]
        15.5 n1 2 leader.changed    from=null to=n1
        15.5 n2 2 leader.changed    from=null to=n1
        15.5 n1 2 leader.ready      after_seconds=5.15
    """)
    for found in find_incidents(events), find_own_incidents(events):
        (killed,) = [incident for incident in found if incident.code == "node.crashed"]
        assert killed.start >= rfc3339(10.2)


def test_the_next_start_of_an_idle_node_is_not_the_end_of_its_process() -> None:
    """No event says when it was killed."""
    events = story("""
         1 n3 1 leader.changed from=null to=n2
         5 n3 1 storage.full   reason=ENOSPC
        30 n3 1 node.started   after=crash
        30 n3 1 leader.changed from=null to=n2
    """)
    full, killed = own_texts(events)
    assert full == "the disk of n3 was full: ENOSPC; its process ended before it recorded that it had room"
    assert killed == f"n3 was started again {UNCLEAN}; it had run at least until {rfc3339(5.0)}"


@pytest.mark.parametrize(("full_at", "cause"), [(5, "voters"), (20, "node")])
def test_a_fault_of_the_leader_does_not_explain_every_outage_that_it_overlaps(full_at: int, cause: str) -> None:
    """The outage from 10 to 30 was due to the voters, or began before the disk was full."""
    events = story(f"""
         1 n2 1 leader.changed from=null to=n2
        {full_at} n2 1 storage.full reason=ENOSPC
        30 n2 1 writes.resumed after_seconds=20.0 cause={cause}
        35 n2 1 storage.recovered
    """)
    assert [(i.code, i.start) for i in find_own_incidents(events) if i.outages] == [("writes.stopped", rfc3339(10.0))]


def test_a_follower_knows_only_when_it_learned_of_a_change() -> None:
    """It may have been catching up."""
    events = story("""
         5 n3 1 member.drained   member=n1 id=1 kind=voter index=9
        50 n3 1 member.undrained member=n1 id=1 kind=voter index=20
    """)
    assert own_texts(events) == ["n3 learned that n1 was drained", "n3 learned that n1 was undrained"]


def test_a_leader_that_did_not_run_does_not_know_that_its_majority_is_lost() -> None:
    """It records the loss as soon as it runs again, and the recovery only at its next check."""
    events = story("""
         1 n1 1 leader.changed from=null to=n1
         1 n2 1 leader.changed from=null to=n1
         1 n1 1 leader.ready
        15 n1 1 node.paused    seconds=5 leads=true
        15 n1 1 quorum.lost
        15 n2 1 node.paused    seconds=5
    """)
    assert [(outage.begun, outage.ended) for outage in outages_of(find_incidents(events))] == [(10.0, 15.0)]


def test_messages_that_waited_during_a_pause_do_not_show_who_leads() -> None:
    """n1 may have stepped down long before n2 read them."""
    events = story("""
         1 n2 1 leader.changed from=null to=n1
        20 n2 1 node.paused    seconds=10
        22 n2 1 leader.changed from=n1 to=null silent_seconds=1.5
    """)
    leader, _ = find_activities(events)
    assert leader.spans[:2] == [(1.0, Doing.LEADS), (10.0, Doing.UNKNOWN)]
    assert all(span.doing is Doing.UNKNOWN for span in leader.spans[2:])


def test_one_node_does_not_know_whether_its_machine_was_a_member_before() -> None:
    """The events of an earlier member are gone with its data."""
    events = story("""
         1 n1 0 node.started   after=first
         2 n1 1 leader.changed from=null to=n2
    """)
    assert own_texts(events) == ["n1 was started for the first time with this data directory"]


def test_a_search_for_a_leader_is_told_before_it_has_an_event() -> None:
    """The node has only just been started."""
    events = story("""
         1 n1 1 leader.changed from=null to=n2
        20 n1 1 node.started   after=crash alive_until=10.0
    """)
    assert own_texts(events)[-1] == "n1 had no leader from then on, as far as its events show"


def test_a_member_that_a_new_leader_never_heard_is_missed_since_the_election() -> None:
    """It followed the same node in the term before, and its connections never broke."""
    events = story("""
         1 n1 1 leader.changed  from=null to=n1
         1 n2 1 leader.changed  from=null to=n1
         1 n1 1 peer.connected  peer=n3
        10 n1 1 leader.changed  from=n1 to=null
        10 n2 1 leader.changed  from=n1 to=null
        20 n1 2 leader.changed  from=null to=n1
        20 n2 2 leader.changed  from=null to=n1
        22 n1 2 member.impaired member=n3 state=down
    """)
    assert picture(events, 40.0)["n3"] == " " * 20 + "." * 20
    assert [found.start for found in find_incidents(events) if found.node == "n3"] == [rfc3339(20.0)]


LATE_HEARTBEATS = """
     1 n2 1 leader.changed   from=null to=n2
     1 n1 1 leader.changed   from=null to=n2
    12 n1 1 leader.changed   from=n2 to=null silent_seconds=2.0
    12 n2 1 leader.changed   from=n2 to=null
    20 n1 1 leader.changed   from=null to=n2
    20 n1 1 quorum.recovered
    22 n1 1 leader.changed   from=n2 to=null silent_seconds=1.0
    22 n1 2 leader.changed   from=null to=n1
    22 n1 2 leader.ready     after_seconds=1.0
"""


def test_heartbeats_that_a_cut_delayed_do_not_show_who_leads() -> None:
    """n2 had stepped down 8 seconds before n1 read them."""
    _, former = find_activities(without_late_leaders(story(LATE_HEARTBEATS, "n1")))
    assert [span.begun for span in former.spans if span.doing is Doing.LEADS] == [1.0]


def test_a_leader_that_hands_over_still_led() -> None:
    """n1 was cut off, and n2 asked it to take over a second after the cut. These are two incidents."""
    events = story("""
         1 n1 1 leader.changed     from=null to=n2
        12 n1 1 leader.changed     from=n2 to=null silent_seconds=2.0
        20 n1 1 peer.disconnected  peer=n2
        20 n1 1 leader.changed     from=null to=n2
        21 n1 1 transfer.requested leader=n2
        21 n1 2 leader.changed     from=n2 to=null silent_seconds=0.002
        21 n1 2 leader.changed     from=null to=n1
        21 n1 2 leader.ready       after_seconds=0.004
    """)
    _, cut, handed = find_incidents(without_late_leaders(events))
    assert cut.text.startswith("n1 lost contact with n2, which led, and had no leader for 10.0s")
    assert (handed.start, handed.cause) == (rfc3339(20.998), "n2 handed over")


@pytest.mark.parametrize("change", [("12 n2 1 leader.changed ", "12 n2 1 quorum.lost "), ("22 n1", "25 n1")])
def test_a_return_to_a_leader_counts_if_it_still_led_or_was_heard_for_long(change: tuple[str, str]) -> None:
    """Delayed messages arrive within a moment."""
    events = story(LATE_HEARTBEATS.replace(*change))
    assert without_late_leaders(events) == events


def test_a_return_to_a_leader_counts_if_a_node_that_had_not_lost_it_still_heard_from_it() -> None:
    """Only n1 was cut off. n2 was paused a second after the cut, and its events are missing."""
    witness = """ 1 n3 1 leader.changed   from=null to=n2
    22 n3 2 leader.changed   from=n2 to=n1 silent_seconds={}"""
    events = story(LATE_HEARTBEATS + witness.format(1.0), "n1", "n3")
    assert without_late_leaders(events) == events
    events = story(LATE_HEARTBEATS + witness.format(3.0), "n1", "n3")
    assert without_late_leaders(events) != events


def test_a_leader_without_events_was_elected_if_a_restarted_node_follows_it() -> None:
    """All nodes were stopped. n3 was elected after their start, and is paused now."""
    events = story("""
         1 n1 1 leader.changed from=null to=n1
         1 n1 1 leader.ready
         3 n1 1 transfer.begun to=n2 by=shutdown
         5 n1 1 node.stopped
         8 n1 1 node.started   after=stop
        10 n1 2 leader.changed from=null to=n3
        13 n1 2 leader.changed from=n3 to=null silent_seconds=1.5
    """)
    (stopped,) = [incident for incident in find_incidents(events) if incident.code == "node.restarted"]
    assert "; n3 took over" in stopped.text


@pytest.mark.parametrize(
    "between", ["22.0 n1 1 member.impaired member=n4 state=down", "23.5 n1 1 node.paused seconds=2.0"]
)
def test_a_leader_knows_best_since_when_it_has_had_no_majority(between: str) -> None:
    """Neither a learner that is missed later nor its own pause changes that."""
    events = story(f"""
         1.0 n1 1 leader.changed from=null to=n1
         1.0 n1 1 leader.ready
        {between}
        24.0 n1 1 quorum.lost    reason=n2-and-n3-are-full no_writes_seconds=4.0
    """)
    assert [(outage.begun, outage.ended) for outage in outages_of(find_incidents(events))] == [(20.0, INF)]


def test_a_fault_that_ended_before_a_node_was_elected_does_not_explain_its_loss() -> None:
    """n2 had room again, took over, and was cut off at once."""
    events = story("""
         1.0 n2 1 leader.changed    from=null to=n1
         3.0 n2 1 storage.full      reason=no-room
         9.3 n2 1 storage.recovered
         9.4 n2 2 role.changed      was=candidate now=leader code=elected voters=[1,2]
         9.4 n2 2 leader.changed    from=n1 to=n2
         9.4 n2 2 leader.ready
        11.6 n2 2 role.changed      was=leader now=follower code=check-quorum no_writes_seconds=2.0
        11.6 n2 2 leader.changed    from=n2 to=null
    """)
    (full,) = [incident for incident in find_incidents(events) if incident.code == "storage.full"]
    assert full.is_over
    assert not full.outages


@pytest.mark.parametrize("report", ["quorum.lost no_writes_seconds=2.0", "member.impaired member=n2 state=full"])
def test_a_leader_that_is_killed_while_it_has_no_majority_did_not_begin_the_outage(report: str) -> None:
    """The other two disks were full. n1 was never cut off."""
    events = story(f"""
         1.0 n1 1 leader.changed    from=null to=n1
         1.0 n1 1 leader.ready
         1.0 n2 1 leader.changed    from=null to=n1
         3.0 n2 1 storage.full      reason=no-room
         3.0 n3 1 storage.full      reason=no-room
         5.0 n1 1 {report}
         7.0 n2 1 peer.disconnected peer=n1
         7.1 n2 1 leader.changed    from=n1 to=null silent_seconds=0.1
        10.0 n2 1 storage.recovered
        10.0 n3 1 storage.recovered
        10.0 n2 2 role.changed      was=candidate now=leader code=elected voters=[2,3]
        10.0 n2 2 leader.changed    from=null to=n2
        10.0 n2 2 leader.ready      after_seconds=3.0
        12.0 n1 1 node.started      after=crash alive_until=3.0
        12.0 n1 2 leader.changed    from=null to=n2
    """)
    found = [(i.code, outage.begun, outage.ended) for i in find_incidents(events) for outage in i.outages]
    assert found == [("storage.full", 3.0, 7.0), ("node.crashed", 7.0, 10.0)]


@pytest.mark.parametrize("missed", ["member.impaired state=down member", "peer.disconnected peer"])
def test_the_last_commit_of_a_leader_without_followers_is_not_the_end_of_its_process(missed: str) -> None:
    """No node was left to notice when it was killed. A new leader does not report its members at once."""
    events = story(f"""
         7.0 n1 1 leader.changed  from=null to=n1
         7.0 n1 1 leader.ready
         8.0 n1 1 {missed}=n2
         8.2 n1 1 {missed}=n3
        14.0 n1 1 node.started    after=crash alive_until=8.1
    """)
    (killed,) = [incident for incident in find_incidents(events) if incident.code == "node.crashed"]
    assert "no event says how long n1 was away" in killed.text


def test_a_request_to_take_over_that_is_read_after_a_pause_is_older() -> None:
    """n3 may have stopped leading long before."""
    events = story("""
         1 n2 1 leader.changed     from=null to=n3
        16 n2 1 node.paused        seconds=8.0
        16 n2 1 transfer.requested leader=n3
        16 n2 2 leader.changed     from=n3 to=n2 silent_seconds=0.0
    """)
    assert own_texts(events)[-1].startswith("after a pause, n2 read a request of n3 to take over; ")


def test_a_failed_transfer_is_dated_by_its_beginning() -> None:
    """Its end may be recorded long after the node has stopped leading."""
    events = story("""
         1 n1 1 leader.changed from=null to=n1
         3 n1 1 transfer.begun to=n2 by=operator
         3 n1 2 leader.changed from=n1 to=null
        11 n1 3 transfer.ended to=n2 by=operator outcome=failed reason=n3-leads
    """)
    (failed,) = [incident for incident in find_own_incidents(events) if incident.code == "transfer.failed"]
    assert (failed.start, failed.end) == (rfc3339(3.0), rfc3339(11.0))


def test_a_leader_that_no_follower_missed_ran_until_its_connections_broke() -> None:
    """It could not commit while its followers were paused."""
    events = story("""
         1.0 n2 1 leader.changed    from=null to=n2
         1.0 n2 1 leader.ready
         1.0 n4 1 leader.changed    from=null to=n2
        11.5 n4 1 peer.disconnected peer=n2
        12.3 n2 1 node.started      after=crash alive_until=10.2
    """)
    (killed,) = [incident for incident in find_incidents(events) if incident.code == "node.crashed"]
    assert (killed.start, killed.away_seconds) == (rfc3339(11.5), pytest.approx(0.8))


def test_a_stop_does_not_explain_an_outage_that_had_ended() -> None:
    """A short cut came first, and no event shows it."""
    events = story("""
         1.0 n2 1 leader.changed from=null to=n2
         1.0 n2 1 leader.ready
        10.0 n2 1 writes.resumed after_seconds=0.9 cause=voters
        10.9 n1 1 node.stopped
        10.95 n2 1 member.impaired member=n1 state=down
    """)
    assert [incident.code for incident in find_incidents(events) if incident.outages] == ["writes.stopped"]


def test_a_cut_right_after_a_short_pause_is_another_outage() -> None:
    """The leader had its majority for a moment in between."""
    events = story("""
         1.0 n1 1 leader.changed from=null to=n1
         1.0 n1 1 leader.ready
        10.0 n1 1 writes.resumed after_seconds=0.75 cause=node
        12.0 n1 1 role.changed   was=leader now=follower code=check-quorum no_writes_seconds=2.0
        12.0 n1 1 leader.changed from=n1 to=null
    """)
    assert [(outage.begun, outage.ended) for outage in outages_of(find_incidents(events))] == [
        (9.25, 10.0),
        (10.0, INF),
    ]


def test_a_leader_was_not_cut_off_if_the_other_voters_could_not_help() -> None:
    """Their disks were full when it was stopped."""
    events = story("""
         1.0 n1 1 leader.changed from=null to=n1
         1.0 n1 1 leader.ready
         1.0 n2 1 leader.changed from=null to=n1
         3.0 n2 1 storage.full   reason=no-room
         3.0 n3 1 storage.full   reason=no-room
         5.0 n1 1 quorum.lost    reason=n2-and-n3-are-full no_writes_seconds=2.0
         7.0 n1 1 node.stopped
         7.1 n2 1 leader.changed from=n1 to=null silent_seconds=0.1
        10.0 n2 2 leader.changed from=null to=n2
        10.0 n2 2 leader.ready   after_seconds=3.0
        12.0 n1 1 node.started   after=stop
        12.0 n1 2 leader.changed from=null to=n2
    """)
    assert not [incident.text for incident in find_incidents(events) if "cut off" in incident.text]


def test_a_node_that_was_paused_does_not_show_that_its_leader_was_absent() -> None:
    """n2 had stepped down, and went on running. Its events are missing."""
    events = story("""
         1 n1 1 leader.changed from=null to=n2
         1 n3 1 leader.changed from=null to=n2
         6 n3 2 leader.changed from=n2 to=n3 silent_seconds=1.0
         6 n3 2 leader.ready
        11 n1 1 node.paused    seconds=5.5
        11 n1 1 leader.changed from=n2 to=null silent_seconds=6.0
    """)
    _, former, _ = find_activities(events)
    assert Doing.ABSENT not in {span.doing for span in former.spans}


@pytest.mark.parametrize(("saved", "lost"), [(9.65, 10.0), (9.5, 9.5)])
def test_a_killed_leader_worked_for_a_moment_after_the_time_that_it_saved(saved: float, lost: float) -> None:
    """It saves that time only a few times a second. If the time is older than that, it had lost its majority."""
    events = story(f"""
         1.0 n1 1 leader.changed    from=null to=n1
         1.0 n1 1 leader.ready
         1.0 n2 1 leader.changed    from=null to=n1
        10.0 n2 1 peer.disconnected peer=n1
        10.2 n2 1 leader.changed    from=n1 to=null silent_seconds=0.2
        10.3 n2 2 leader.changed    from=null to=n2
        10.3 n2 2 leader.ready      after_seconds=0.3
        13.0 n1 1 node.started      after=crash alive_until={saved}
        13.0 n1 2 leader.changed    from=null to=n2
    """)
    (outage,) = outages_of(find_incidents(events))
    assert (outage.begun, outage.ended) == pytest.approx((lost, 10.3))


def test_a_refusal_has_its_own_time() -> None:
    """Neither that of the node's later start with the right data, nor that at which it was first missed."""
    refused = """
         1 n1 1 leader.changed   from=null to=n1
         1 n1 1 leader.ready
         4 n1 1 member.impaired  member=n2 state=down reason=silence
         9 n1 1 node.refused     peer=n2 reason=other-cluster
    """
    restored = """20 n2 1 node.started     after=first snapshot_index=7
        21 n1 1 member.recovered member=n2 was=down
    """
    told = [(i.start, i.text) for i in find_incidents(story(refused + restored)) if i.node == "n2"]
    assert told == [
        (rfc3339(9.0), "n1 refused n2: other-cluster"),
        (rfc3339(20.0), "n2 was started from a snapshot of entry 7"),
    ]
    (missed,) = [incident for incident in find_incidents(story(refused)) if incident.node == "n2"]
    assert missed.text.startswith("n2 did not answer n1, which led; ")
    assert f"; later, at {rfc3339(9.0)}, n1 refused n2: other-cluster" in missed.text


def test_a_connection_that_is_made_again_is_no_absence() -> None:
    """First n2 loads new certificates, and then n1, which leads."""
    renewed = """
         1     n2 1 leader.changed    from=null to=n1
        10     n2 1 tls.reloaded
        10     n2 1 peer.disconnected peer=n1
        10.5   n2 1 peer.connected    peer=n1
        20     n2 1 peer.disconnected peer=n1
        20.015 n2 1 peer.connected    peer=n1
    """
    assert [span.doing for span in find_activities(story(renewed))[0].spans] == [Doing.LEADS]


def test_the_nodes_are_named_whose_events_would_show_whether_anybody_could_write() -> None:
    restarted = """
         1 n1 1 leader.changed from=null to=n2
        10 n1 1 node.stopped
        12 n1 1 node.started   after=stop
        12 n1 1 leader.changed from=null to=n2
    """
    text = find_incidents(story(restarted))[-1].text
    assert text.endswith("the events of n2 are missing, and the others do not show whether anybody could write then")


def test_each_refusal_has_its_own_reason() -> None:
    refused = """
        1 n1 1 node.refused peer=n2 code=cluster reason=other-cluster
        9 n3 1 node.refused peer=n2 code=wiped   reason=wiped
    """
    texts = [incident.text for incident in find_incidents(story(refused))]
    assert texts == ["n1 refused n2: other-cluster; then n3 refused n2: wiped"]
