"""Bugs in what a node believes of those that it does not know."""

from raftnode.core import replication, roles, stickiness
from raftnode.core.messages import AppendEntriesRequest
from raftnode.core.state import RaftState
from raftnode.core.types import NodeId
from tests.core.planted_bugs.patches import noticed_by
from tests.support.planted import Patch, replace


@noticed_by("rules_strangers::test_a_stranger_does_not_move_a_node_with_a_live_leader")
def anybody_may_lead(patch: Patch) -> None:
    replace(patch, stickiness.may_lead, lambda state, leader, term: True)


@noticed_by("rules_strangers::test_a_node_that_lags_follows_a_leader_it_has_not_heard_of_once_its_own_is_silent")
def only_members_may_lead(patch: Patch) -> None:
    def may_lead(state: RaftState, leader: NodeId, term: int) -> bool:
        return state.configuration.holds(leader)

    replace(patch, stickiness.may_lead, may_lead)


@noticed_by("rules_strangers::test_no_message_uses_up_the_terms")
def any_term_is_adopted(patch: Patch) -> None:
    replace(patch, roles.reachable_term, lambda state: 2**63)


@noticed_by("rules_strangers::test_a_request_that_would_replace_committed_entries_can_be_seen_beforehand")
def nothing_seems_to_replace_committed_entries(patch: Patch) -> None:
    def would_replace(state: RaftState, request: AppendEntriesRequest) -> bool:
        return False

    replace(patch, replication.would_replace_committed, would_replace)
