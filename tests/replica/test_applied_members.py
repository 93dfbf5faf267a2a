"""What a node concludes from applied configurations: who was removed, and whether it has had its vote."""

import pytest
from msgspec.structs import replace

from raftnode.core.membership import ConfChange, apply_changes
from raftnode.replica.membership.applied_config import AppliedMembers
from raftnode.replica.reporting.events import EventLog
from raftnode.storage.data_dir import NodeIdentity
from raftnode.wire.peer import MemberContext
from tests.support.replicas import first_configuration

AT_JOIN = first_configuration([1, 2, 3], [4, 5])


def joined_as_n5(removed, first=AT_JOIN):
    identity = NodeIdentity(1, "ours", "demo", 5, "n5", "instance", "10.0.0.5:7000", "learner", first, "")
    return AppliedMembers(identity, EventLog("n5", 5, 1, lambda: 0.0), removed.extend)


@pytest.mark.parametrize(
    ("snapshot", "expected"),
    [
        (first_configuration([1, 2, 3]), []),
        (apply_changes(first_configuration([1, 2, 3]), [ConfChange.remove(3)]), [3]),
        (apply_changes(AT_JOIN, [ConfChange.remove(4)]), [4]),
    ],
    ids=["older than n4", "without n3", "without n4"],
)
def test_a_snapshot_from_before_a_members_addition_does_not_remove_it(snapshot, expected):
    removed = []
    joined_as_n5(removed).load(snapshot)
    assert removed == expected


@pytest.mark.parametrize("first", [AT_JOIN, replace(AT_JOIN, learners=(4,), observers=(5,))])
def test_a_node_is_removed_only_after_it_has_applied_its_addition(first):
    removed = []
    members = joined_as_n5(removed, first)
    assert 5 not in members.configuration.members()
    members.load(first)
    members.load(apply_changes(first, [ConfChange.remove(5)]))
    assert (removed, members.is_added) == ([5], True)


@pytest.mark.parametrize(
    ("change", "has_had_vote"),
    [
        (ConfChange.promote(4), False),
        (ConfChange.promote(5), True),
        (ConfChange.update(5, MemberContext("n5", "10.0.0.5:7000", demoted=True).encode()), True),
    ],
    ids=["another voter", "a voter", "a demotion in a snapshot"],
)
def test_a_node_that_has_had_its_vote_knows_it_for_good(change, has_had_vote):
    """Otherwise the boot line would ask for the vote again, and undo a demotion."""
    members = joined_as_n5([])
    for configuration in (apply_changes(AT_JOIN, [change]), AT_JOIN):
        members.load(configuration)
        assert members.has_had_vote is has_had_vote
