"""The decision of member replace about an OLD that is no member, from the events alone."""

from dataclasses import replace

import pytest

from raftctl.cluster.health import build_view
from raftctl.events.removals import removals_in
from raftctl.members.replacement import excuse_absence
from raftnode.cli_common.errors import NotFound
from raftnode.wire import client as wire
from tests.support.fake_node import make_status


def event(index, type_, node, kind, name=""):
    data = {"member": name or f"n{node}", "id": node, "kind": kind, "address": "10.0.0.3:7001", "index": index}
    return wire.EventRecord("1:1", "2026-11-23T03:10:12.677Z", "n1", f"member.{type_}", 1, data)


def promoted(index, node):
    return [event(index, "promoted", node, "voter")]


def removed(index, node, kind="voter", name=""):
    return [event(index, "removed", node, kind, name)]


def swapped(index, old, new, name=""):
    return [
        event(index, "changed", old, "outgoing", name),
        *promoted(index, new),
        *removed(index + 1, old, "outgoing", name),
    ]


def demoted(index, node):
    return [event(index, "changed", node, "learner")]


REPLACED, NO_VOTER, REMOVED = "already replaced with", "only a voter", "already removed"
GIVEN, UNKNOWN = "was given again", "cannot tell"
REFUSALS = (REPLACED, NO_VOTER, GIVEN, UNKNOWN)

# The events, and the outcome for NEW, which is n9: as a learner, and as a voter.
CASES = {
    "a finished replacement": (swapped(10, 3, 9), REMOVED, REMOVED),
    "replaced with another": (swapped(10, 3, 4), REPLACED, REPLACED),
    "NEW has replaced another": (swapped(10, 3, 4) + swapped(20, 2, 9), REPLACED, REPLACED),
    "its successor is gone too": (swapped(10, 3, 4) + removed(20, 4), REPLACED, REPLACED),
    "replaced with an earlier n9": (
        [event(10, "changed", 3, "outgoing"), event(10, "promoted", 4, "voter", "n9"), *removed(11, 3, "outgoing")],
        REPLACED,
        REPLACED,
    ),
    "replaced with an added voter": (
        [event(10, "changed", 3, "outgoing"), event(10, "added", 4, "voter"), *removed(11, 3, "outgoing")],
        REPLACED,
        REPLACED,
    ),
    "one swap of two and two": (swapped(10, 3, 4) + swapped(10, 2, 9), REMOVED, REMOVED),
    "removed": (removed(10, 3), REMOVED, REMOVED),
    "the second of two removals": (removed(10, 2) + removed(11, 3) + promoted(12, 4), REMOVED, REMOVED),
    "the first of two removals": (removed(10, 3) + removed(11, 2) + promoted(12, 4), REMOVED, REMOVED),
    "its vote was given again": (removed(10, 3) + promoted(12, 4) + promoted(30, 9), GIVEN, GIVEN),
    "a voter was added since": ([*removed(10, 3), event(12, "added", 4, "voter"), *promoted(30, 9)], GIVEN, GIVEN),
    "that voter is gone too": (removed(10, 3) + promoted(12, 4) + removed(13, 4) + promoted(30, 9), GIVEN, GIVEN),
    "both of two votes were given": (
        removed(10, 2) + removed(11, 3) + promoted(12, 4) + promoted(13, 5) + promoted(30, 9),
        GIVEN,
        GIVEN,
    ),
    "an earlier vacancy was filled before": (
        removed(5, 2) + promoted(6, 4) + removed(10, 3) + promoted(12, 5) + promoted(30, 9),
        GIVEN,
        GIVEN,
    ),
    "another voter was swapped since": (removed(10, 3) + swapped(12, 2, 4), REMOVED, REMOVED),
    "another voter got its own vote back": (
        promoted(5, 4) + removed(10, 3) + demoted(11, 4) + promoted(12, 4),
        REMOVED,
        REMOVED,
    ),
    "a vote was given before": (promoted(9, 4) + removed(10, 3), REMOVED, REMOVED),
    "a vote was given after that of NEW": (removed(10, 3) + promoted(12, 9) + promoted(13, 4), GIVEN, REMOVED),
    "removed beside a new learner": ([*removed(10, 3), event(10, "added", 4, "learner")], REMOVED, REMOVED),
    "two removals in one change": (
        [event(10, "changed", 3, "outgoing"), *removed(11, 3, "outgoing")],
        REMOVED,
        REMOVED,
    ),
    "a swap that was undone": (swapped(10, 3, 4)[:2] + promoted(15, 3) + removed(20, 3), REMOVED, REMOVED),
    "the later of two swaps": (swapped(10, 3, 9)[:2] + promoted(15, 3) + swapped(20, 3, 4), REPLACED, REPLACED),
    "the start of the swap is lost": (promoted(11, 4) + removed(11, 3, "outgoing"), UNKNOWN, "do not show"),
    "an observer": (removed(10, 3, "observer"), NO_VOTER, NO_VOTER),
    "a demoted voter": (demoted(9, 3) + removed(10, 3, "learner") + promoted(11, 9), NO_VOTER, NO_VOTER),
    "a joining node, replaced": (removed(10, 3, "learner") + promoted(10, 9), NO_VOTER, REMOVED),
    "a joining node, replaced with a voter": (promoted(9, 9) + removed(10, 3, "learner"), NO_VOTER, REMOVED),
    "a joining node, before another vote": (removed(10, 3, "learner") + promoted(11, 4), NO_VOTER, REMOVED),
    "a joining node, replaced with another": (removed(10, 3, "learner") + promoted(10, 4), REPLACED, REPLACED),
    "the name returned, and was replaced": (removed(10, 3) + swapped(20, 5, 6, "n3"), REPLACED, REPLACED),
    "the name returned, and was removed": (swapped(10, 3, 4) + removed(20, 5, name="n3"), REMOVED, REMOVED),
    "the name returned after this replacement": (swapped(10, 3, 9) + swapped(20, 11, 12, "n3"), REMOVED, REMOVED),
}


def decide(old, kind, events, voters=(1, 4), **known):
    members = [wire.MemberStatus(node, f"n{node}", f"10.0.0.{node}:7001", "voter") for node in voters]
    view = build_view([make_status(1, [*members, wire.MemberStatus(9, "n9", "10.0.0.9:7001", kind)])])
    return "; ".join(excuse_absence(old, view.members[-1], view.members, replace(removals_in(events), **known)))


def refusal(*arguments, **known):
    with pytest.raises(NotFound) as refused:
        decide("n3", *arguments, **known)
    return refused.value.why


@pytest.mark.parametrize("case", CASES)
@pytest.mark.parametrize("kind", ["learner", "voter"])
def test_only_a_removal_that_left_a_vote_for_new_excuses_old(case, kind):
    """Several members report the same events, and in any order."""
    events, as_learner, as_voter = CASES[case]
    outcome = as_learner if kind == "learner" else as_voter
    for reported in (events, events * 2, events[::-1]):
        if outcome not in REFUSALS:
            assert outcome in decide("n3", kind, reported)
            continue
        with pytest.raises(NotFound) as refused:
            decide("n3", kind, reported)
        assert (outcome in refused.value.why, "member add" in refused.value.next_step) == (True, kind == "learner")


@pytest.mark.parametrize("old", ["n3", "3", "10.0.0.3:7001", "10.0.0.3"])
def test_a_refusal_names_the_successor_under_each_name_of_old(old):
    with pytest.raises(NotFound) as refused:
        decide(old, "learner", swapped(10, 3, 4))
    assert "n3 (id 3) was already replaced with n4 (id 4)" in refused.value.why


@pytest.mark.parametrize("index", [0, "10", None])
def test_events_without_an_index_name_no_successor(index):
    events = [event(index, "promoted", 4, "voter"), event(index, "changed", 3, "outgoing"), *removed(11, 3, "outgoing")]
    assert "do not show" in decide("n3", "voter", events)
    assert UNKNOWN in refusal("learner", events)


def test_a_recorded_replacement_says_which_of_two_votes_it_took():
    events = removed(10, 2) + removed(11, 3) + promoted(12, 4)
    assert "n3 (id 3) was already replaced with n4 (id 4)" in refusal("learner", events, replaced={4: 3})
    assert decide("n3", "learner", events, voters=(1, 4, 5), replaced={4: 2}) == "n3 (id 3) was already removed"
    assert REMOVED in decide("n3", "voter", events + promoted(13, 5) + promoted(14, 9), replaced={9: 3})


def test_a_voter_that_had_its_vote_before_the_removal_is_a_successor_too():
    assert REPLACED in refusal("learner", promoted(9, 4) + removed(10, 3), replaced={4: 3})


def test_a_vote_that_may_be_another_ones_is_left_only_to_an_even_number_of_voters():
    """The cluster may have shrunk on purpose, long ago."""
    events = removed(5, 6) + removed(6, 7) + removed(10, 3) + promoted(12, 4)
    assert UNKNOWN in refusal("learner", events, voters=(1, 2, 4))
    assert "n4 (id 4) may have got its vote" in decide("n3", "learner", events, voters=(1, 4))
    assert "n4 (id 4) may have got its vote" in decide("n3", "voter", events + promoted(13, 9), voters=(1, 2, 4))


def test_no_vote_is_given_if_the_events_since_the_removal_have_a_gap():
    assert UNKNOWN in refusal("learner", removed(10, 3), untraced={3})
    assert "do not show" in decide("n3", "voter", removed(10, 3), untraced={3})


def test_a_removed_name_that_is_also_a_members_host_gets_a_hint():
    members = [wire.MemberStatus(1, "n1", "n3:7001", "voter"), wire.MemberStatus(9, "n9", "10.0.0.9:7001", "learner")]
    view = build_view([make_status(1, members)])
    reasons = excuse_absence("n3", view.members[1], view.members, removals_in(removed(10, 3)))
    assert reasons[-1].startswith("n3 is the host of n1")
