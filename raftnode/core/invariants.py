"""Invariants of one node: of each of its states, and from one state to the next (modeled on LogCabin's).

The simulator runs `check()` after every event; an embedder may do so in its tests.
"""

import msgspec

from raftnode.core.errors import InvariantError
from raftnode.core.node import RaftNode
from raftnode.core.types import NodeId, NodeRole

_LEADER, _CANDIDATE = NodeRole.LEADER, NodeRole.CANDIDATE


class Observation(msgspec.Struct, frozen=True, gc=False):
    """What `check()` compares of one node."""

    node_id: NodeId
    role: NodeRole
    term: int
    voted_for: NodeId | None
    leader_id: NodeId | None
    commit_index: int
    applied_index: int
    last_log_index: int
    last_log_term: int
    snapshot_index: int
    match: tuple[tuple[NodeId, int], ...]
    members_without_progress: tuple[NodeId, ...]


def observe(node: RaftNode) -> Observation:
    """Return the current state of `node` that `check()` compares."""
    state = node._state
    log, progress = state.log, state.progress
    match: tuple[tuple[NodeId, int], ...] = ()
    missing: tuple[NodeId, ...] = ()
    if state.role is _LEADER:
        others = [member for member in state.configuration.members() if member != state.node_id]
        match = tuple([(peer, progress[peer].match_index) for peer in others if peer in progress])
        if len(match) < len(others):
            missing = tuple([peer for peer in others if peer not in progress])
    return Observation(
        state.node_id,
        state.role,
        state.current_term,
        state.voted_for,
        state.leader_id,
        state.commit_index,
        state.applied_index,
        log.last_index,
        log.last_term,
        log.snapshot_index,
        match,
        missing,
    )


def check(previous: Observation | None, current: Observation) -> None:
    """Raise InvariantError if `current` is impossible, or cannot follow `previous` without a restart.

    `previous` was `current` in an earlier call, so if the two are equal there is nothing to check.
    """
    if current == previous:
        return
    broken = _broken_in(current)
    if broken is None and previous is not None:
        broken = _broken_between(previous, current)
    if broken is not None:
        raise InvariantError(f"node {current.node_id}: {broken}: {current}")


def _broken_in(now: Observation) -> str | None:
    """Return a violation in one state."""
    if not now.snapshot_index <= now.applied_index <= now.commit_index <= now.last_log_index:
        return "snapshot <= applied <= commit <= last does not hold"
    if now.last_log_term > now.term:
        return "the log is ahead of the term"
    if now.role is _LEADER:
        if now.leader_id != now.node_id:
            return "it leads but names another leader"
        for _, index in now.match:
            if index > now.last_log_index:
                return "a match index is beyond its log"
        if now.members_without_progress:
            return "a member has no progress"
    elif now.leader_id == now.node_id:
        return "it names itself as leader but does not lead"
    if now.role is _CANDIDATE and now.voted_for != now.node_id:
        return "a candidate votes for itself"
    return None


def _broken_between(old: Observation, now: Observation) -> str | None:
    """Return a violation between two states."""
    if now.term < old.term:
        return f"the term fell from {old.term}"
    if now.term == old.term and old.voted_for is not None and now.voted_for != old.voted_for:
        return f"the vote of term {old.term} changed from {old.voted_for}"
    if now.commit_index < old.commit_index:
        return f"the commit index fell from {old.commit_index}"
    if now.applied_index < old.applied_index:
        return f"the applied index fell from {old.applied_index}"
    if now.snapshot_index < old.snapshot_index:
        return f"the snapshot point fell from {old.snapshot_index}"
    if now.role is _LEADER and old.role is _LEADER and now.term == old.term:
        if now.last_log_index < old.last_log_index:
            return "a leader's log became shorter"
        if now.match != old.match:
            before = dict(old.match)
            if any(index < before.get(peer, 0) for peer, index in now.match):
                return "a match index fell"
    return None
