"""The read index (ReadIndex, thesis 6.4): a barrier for linearizable reads, which a quorum confirms after they arrived.

`replica/requests/reads.py` serves the reads, and lists what could make one stale.
"""

from operator import attrgetter

from raftnode.core.errors import NotLeader
from raftnode.core.progress import Progress
from raftnode.core.quorum import quorum_value
from raftnode.core.state import RaftState
from raftnode.core.types import NodeId, NodeRole

_acked_round_of = attrgetter("acked_round")


def request(state: RaftState) -> int:
    """Open a barrier and return its id, which a later Ready names in `reads` or `reads_aborted`.

    All reads that arrive between two Readys share one round of messages. Raises NotLeader.
    """
    if state.role is not NodeRole.LEADER:
        raise NotLeader(state.leader_id)
    state.read_count += 1
    if _lease_is_valid(state):
        state.reads_ready.append((state.read_count, state.commit_index))
    else:
        state.reads.append((state.read_count, state.round + 1))
        if not state.config.read_hedge_delay or state.configuration.joint:
            state.round_wanted = True
        confirm(state)
    return state.read_count


def fastest_quorum(state: RaftState) -> list[Progress]:
    """Return as many voters as this leader needs for a quorum: those that were first to answer the latest round."""
    voters = state.configuration.voters
    others = [progress for peer, progress in state.progress.items() if peer in voters]
    others.sort(key=lambda progress: (-progress.acked_round, progress.last_contact or 0.0))
    return others[: len(voters) // 2 + (state.node_id not in voters)]


def probe(state: RaftState) -> int:
    """Begin a round of messages with the next Ready and return its number. Raises NotLeader."""
    if state.role is not NodeRole.LEADER:
        raise NotLeader(state.leader_id)
    state.round_wanted = True
    state.probed_round = state.round + 1
    return state.probed_round


def confirm(state: RaftState) -> None:
    """Release the reads whose round a quorum has answered, once an entry of this term is committed.

    Until then this leader may not know the latest committed entries of its predecessors (§8).
    """
    if not state.reads or state.commit_index < state.term_start_index:
        return
    configuration, answered = state.configuration, max(map(_acked_round_of, state.progress.values()), default=0)
    if answered < state.reads[0][1] and len(configuration.voters) > 1:
        # No other member has answered yet. This takes less time than to count a quorum.
        return
    if configuration.voters == (state.node_id,) and not configuration.joint:
        confirmed = state.round + 1
    else:
        confirmed = _confirmed_round(state)
    if state.reads[0][1] > confirmed:
        return
    while state.reads and state.reads[0][1] <= confirmed:
        state.reads_ready.append((state.reads.popleft()[0], state.commit_index))
    if state.hedge_deadline is not None:
        state.hedge_deadline = state.clock() + state.config.read_hedge_delay if state.reads else None


def abort(state: RaftState) -> None:
    """Abort the waiting reads: no quorum will confirm them, or not soon."""
    state.reads_aborted.extend(read_id for read_id, _ in state.reads)
    state.reads.clear()
    state.hedge_deadline = None


def _confirmed_round(state: RaftState) -> int:
    node, progress, own = state.node_id, state.progress, state.round

    def acked(voter: NodeId) -> int:
        if voter == node:
            return own
        return progress[voter].acked_round if voter in progress else 0

    return int(quorum_value(acked, state.configuration))


def _lease_is_valid(state: RaftState) -> bool:
    """Whether no other leader can have been elected: a quorum answered a round that was sent recently enough.

    Counted from when the round was sent, not from when the answers came: those may have been delayed.
    """
    config = state.config
    if not config.lease_reads or state.lease_blocked or state.commit_index < state.term_start_index:
        return False
    confirmed = _confirmed_round(state)
    times = state.round_times
    while len(times) > 1 and times[1][0] <= confirmed:
        times.popleft()
    if not times or times[0][0] > confirmed:
        return state.configuration.voters == (state.node_id,) and not state.configuration.joint
    lease = config.election_timeout_min * (1 - config.clock_drift_max)
    return state.clock() < times[0][1] + lease
