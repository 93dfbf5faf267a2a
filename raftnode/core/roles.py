"""Every change of role. Nothing else writes `state.role`."""

from typing import Final

from raftnode.core import reads, transfer
from raftnode.core.causes import RoleCause, RoleReason
from raftnode.core.progress import Progress
from raftnode.core.ready import PromotionOutcome
from raftnode.core.state import RaftState
from raftnode.core.types import NodeId, NodeRole

TERM_AT_ONCE_MAX: Final = 2**40
"""No cluster reaches this term by elections: one every millisecond would take 35 years."""

TERM_STEP_MAX: Final = 2**20
"""How far one message may raise a term beyond that. No election is possible after the last term, 2**63 - 1."""


def become_follower(state: RaftState, term: int, leader_id: NodeId | None, reason: RoleReason) -> None:
    """Follow `leader_id` (None: not known yet) in `term`, which is at least the current one, because of `reason`.

    If `term` is above `reachable_term()`, the node goes only that far and follows no leader yet: the sender will repeat
    its message. The vote is cleared only if the term grows: within a term a node votes once (§5.2). A node without a
    vote becomes the learner or observer that the configuration makes it.
    """
    now = state.clock()
    if term > reachable_term(state):
        term, leader_id = reachable_term(state), None
    if term > state.current_term:
        if state.transfer_sent:
            reason = RoleReason(RoleCause.TRANSFER, f"node {state.transfer_target} takes over")
        state.current_term = term
        state.voted_for = None
    if state.role is NodeRole.LEADER or state.election_deadline <= now:
        # Otherwise the timeout keeps running: a candidate that cannot win must not keep another from trying (§5.2).
        state.postpone_election(now)
    _leave_role(state)
    state.leader_id = leader_id
    _enter(state, _passive_role(state), reason)


def reachable_term(state: RaftState) -> int:
    """Return the latest term that a message may bring this node to at once.

    So one false message cannot use up the terms. A real leader of a later term is still followed, after a few more
    messages.
    """
    return max(TERM_AT_ONCE_MAX, state.current_term + TERM_STEP_MAX)


def become_pre_candidate(state: RaftState, reason: RoleReason) -> None:
    """Ask whether an election could be won, without changing the term (thesis 9.6)."""
    _leave_role(state)
    _enter(state, NodeRole.PRE_CANDIDATE, reason)
    state.leader_id = None
    state.ballot = {state.node_id: True}
    state.refusals = {}
    _start_timers(state)


def become_candidate(state: RaftState, reason: RoleReason, *, by_transfer: bool = False) -> None:
    """Stand for election in the next term (§5.2). `by_transfer`: a leader asked for it (thesis 3.10)."""
    _leave_role(state)
    _enter(state, NodeRole.CANDIDATE, reason)
    state.leader_id = None
    state.current_term += 1
    state.voted_for = state.node_id
    state.ballot = {state.node_id: True}
    state.refusals = {}
    state.transfer_campaign = by_transfer
    _start_timers(state)


def become_leader(state: RaftState) -> None:
    """Lead the current term, with nothing known of the others' logs yet (figure 2)."""
    now = state.clock()
    voters = tuple(sorted(peer for peer, granted in state.ballot.items() if granted))
    reason = RoleReason(RoleCause.ELECTED, f"by node {', '.join(map(str, voters))}", voters)
    _leave_role(state)
    _enter(state, NodeRole.LEADER, reason)
    state.leader_id = state.node_id
    transfer.note_successor(state)
    state.term_start_index = state.log.last_index + 1
    state.progress = {}
    # `round` is not reset, so the round of a request from an earlier term can never confirm a new read.
    state.round_wanted = True
    state.round_times.clear()
    state.lease_blocked = False
    state.stable_seen = None
    state.heartbeat_deadline = now + state.config.heartbeat_interval
    sync_progress(state)
    # Check-quorum counts from here, so every voter has one election timeout to answer.
    for progress in state.progress.values():
        progress.last_contact = now


def sync_progress(state: RaftState) -> None:
    """Update a leader's progress table to the members in force; members that stay keep theirs."""
    configuration = state.configuration
    members = set(configuration.members()) - {state.node_id}
    for gone in state.progress.keys() - members:
        del state.progress[gone]
    now, config = state.clock(), state.config
    for peer in sorted(members):
        observer = peer in configuration.observers
        messages = config.observer_inflight_messages_max if observer else config.inflight_messages_max
        size = config.observer_inflight_bytes_max if observer else config.inflight_bytes_max
        progress = state.progress.get(peer)
        if progress is None:
            progress = Progress(peer, state.log.last_index + 1, now, messages, size)
            # As after an election: a new voter does not count as silent from the start.
            progress.last_contact = now
            state.progress[peer] = progress
        progress.inflight_messages_max, progress.inflight_bytes_max = messages, size
    if state.transfer_target is not None and state.transfer_target not in configuration.voters:
        transfer.end_transfer(state, f"node {state.transfer_target} is no longer a voter")


def settle_passive_role(state: RaftState) -> None:
    """Adapt the role of a node that does not lead to a changed configuration; without a vote, a campaign ends."""
    if state.role is NodeRole.LEADER:
        return
    if state.role in (NodeRole.PRE_CANDIDATE, NodeRole.CANDIDATE):
        if not state.has_vote:
            reason = RoleReason(RoleCause.MEMBERS, "this node lost its vote")
            become_follower(state, state.current_term, None, reason)
        return
    before = state.role
    _enter(state, _passive_role(state), RoleReason(RoleCause.MEMBERS, "they have changed"))
    if before is not NodeRole.FOLLOWER and state.role is NodeRole.FOLLOWER:
        state.postpone_election(state.clock())


def _enter(state: RaftState, role: NodeRole, reason: RoleReason) -> None:
    if state.role is not role:
        state.role, state.role_reason = role, reason


def higher_term(peer: NodeId, term: int, does: str = "is in") -> RoleReason:
    """Return the reason for following `peer` into a later term."""
    return RoleReason(RoleCause.HIGHER_TERM, f"node {peer} {does} term {term}")


def _start_timers(state: RaftState) -> None:
    now = state.clock()
    state.postpone_election(now)
    state.heartbeat_deadline = now + state.config.heartbeat_interval


def _leave_role(state: RaftState) -> None:
    """Clear the state of the role that ends, and abort the reads that wait for confirmation."""
    state.progress = {}
    state.ballot = {}
    state.outgoing_entries = []
    state.outgoing_votes = []
    state.outgoing_pre_votes = []
    state.transfer_campaign = False
    state.round_wanted = False
    state.commit_broadcast_deadline = state.spare_deadline = None
    if state.transfer_target is not None:
        # The outcome of the transfer is reported when the next leader is known.
        state.transfer_awaited, state.transfer_target, state.transfer_sent = state.transfer_target, None, False
    for peer in state.promotions:
        state.promotion_outcomes.append(PromotionOutcome(peer, False, "this node stopped leading"))
    state.promotions.clear()
    reads.abort(state)
    if state.role is NodeRole.LEADER:
        state.leader_id = None


def _passive_role(state: RaftState) -> NodeRole:
    configuration, node = state.configuration, state.node_id
    if state.has_vote:
        return NodeRole.FOLLOWER
    if node in configuration.learners:
        return NodeRole.LEARNER
    return NodeRole.OBSERVER if node in configuration.observers else NodeRole.FOLLOWER
