"""Leader stickiness (thesis 4.2.3): decides whether to trust the sender id in an unauthenticated message.

A node that lags must follow even an unknown leader, which may have joined later. But while a node is in contact with
its leader, it accepts another leader only from among the members, and only for a term within `TERM_LEAP_MAX`.
"""

from typing import Final

from raftnode.core.state import RaftState
from raftnode.core.types import NodeId, NodeRole

TERM_LEAP_MAX: Final = 2**20
"""How many terms may pass while a node is in contact with its leader: twelve days at one election a second."""


def follows_live_leader(state: RaftState) -> bool:
    """Whether this node leads, or had contact with its leader within the last `election_timeout_min`."""
    if state.role is NodeRole.LEADER:
        return True
    if state.leader_contact is None:
        return False
    if state.leader_id is None and not state.config.lease_reads:
        return False
    return state.clock() - state.leader_contact < state.config.election_timeout_min


def may_lead(state: RaftState, leader: NodeId, term: int) -> bool:
    """Whether `leader` may lead `term`, which is at least the current one, as far as this node can know.

    While the current leader is alive and a member, only another member may replace it. Once it has been silent for
    `election_timeout_min`, any node may lead a later term: the majority that elected it may know more than this node.
    """
    known = state.leader_id
    if known is None or known == leader or not (known == state.node_id or state.configuration.holds(known)):
        return True
    if term == state.current_term:
        # A term has at most one leader.
        return False
    return not state.config.check_quorum or not follows_live_leader(state) or _is_plausible(state, leader, term)


def may_depose(state: RaftState, candidate: NodeId, term: int, *, transfer: bool) -> bool:
    """Whether a campaign for a later term may end the current one, whatever the vote.

    A server that was removed, or was cut off, must not depose a leader that works (thesis 4.2.3), unless that leader
    asked for the election (`transfer`).
    """
    if not state.config.check_quorum or not follows_live_leader(state):
        return True
    return transfer and _is_plausible(state, candidate, term)


def _is_plausible(state: RaftState, sender: NodeId, term: int) -> bool:
    return state.configuration.holds(sender) and term - state.current_term <= TERM_LEAP_MAX
