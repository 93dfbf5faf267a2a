"""Log replication: what a leader sends, what a follower accepts, and when an entry is committed (§5.3, §5.4.2)."""

from collections.abc import Iterable
from operator import attrgetter

from raftnode.core import commit, promotion, reads, transfer
from raftnode.core.causes import RoleCause, RoleReason
from raftnode.core.errors import InvalidRequest, InvariantError, SerializationError, StorageError
from raftnode.core.membership import Configuration, decode_configuration
from raftnode.core.messages import ENTRIES_MAX, AppendEntriesRequest, AppendEntriesResponse
from raftnode.core.progress import Progress, ProgressState
from raftnode.core.quorum import quorum_value
from raftnode.core.ready import Ready
from raftnode.core.roles import become_follower, higher_term
from raftnode.core.state import RaftState
from raftnode.core.stickiness import may_lead
from raftnode.core.storage import data_bytes
from raftnode.core.types import EntryKind, LogEntry, NodeId, NodeRole

ROUND_TIMES_MAX = 4096

PROBE_BYTES_MAX = 64 * 1024
"""The most bytes of data in a probe. It may be refused or repeated, so larger entries wait until the logs match."""

_CONFIGURATION = EntryKind.CONFIGURATION
_SNAPSHOT = ProgressState.SNAPSHOT
_index_of, _term_of, _kind_of = attrgetter("index"), attrgetter("term"), attrgetter("kind")


def tick(state: RaftState, now: float) -> None:
    """Do a leader's work when a heartbeat is due: check-quorum and the other deadlines as of `now`, and a round."""
    state.heartbeat_deadline = state.clock() + state.config.heartbeat_interval
    transfer.expire(state, now)
    if state.promotions:
        promotion.tick(state, now)
    if now - _silent_since(state, now) >= state.config.election_timeout_max:
        # Cut off from a majority: requests to this leader would wait in vain (thesis 6.2).
        if state.config.check_quorum:
            silent = f"no majority has answered for {state.config.election_timeout_max:g} s"
            become_follower(state, state.current_term, None, RoleReason(RoleCause.CHECK_QUORUM, silent))
            return
        reads.abort(state)
    if _storage_is_stuck(state, now):
        waited = f"its entries have waited {now - state.stable_at:.1f} s for the disk"
        become_follower(state, state.current_term, None, RoleReason(RoleCause.SLOW_DISK, waited))
        return
    state.round_wanted = True
    for progress in state.progress.values():
        if progress.state is ProgressState.PROBE:
            progress.probe = None


def discount_stall(state: RaftState, seconds: float) -> None:
    """Subtract `seconds` from the time without an answer from a majority."""
    now = state.clock()
    state.excused_until = min(now, _silent_since(state, now) + seconds)


def collect(state: RaftState, ready: Ready) -> None:
    """Put into `ready` what may be sent to each member now."""
    now = state.clock()
    if state.outgoing_entries:
        ready.messages, state.outgoing_entries = state.outgoing_entries, []
    if state.round_wanted or (state.hedge_deadline is not None and now >= state.hedge_deadline):
        state.round_wanted, state.hedge_deadline = False, None
        _begin_round(state, now, state.progress.values())
    elif state.reads and state.reads[-1][1] > state.round:
        _begin_round(state, now, reads.fastest_quorum(state))
        if state.hedge_deadline is None:
            state.hedge_deadline = now + state.config.read_hedge_delay
    if state.commit_broadcast_deadline is not None and now >= state.commit_broadcast_deadline:
        state.commit_broadcast_deadline = None
        for progress in state.progress.values():
            progress.must_send = progress.must_send or progress.sent_commit < state.commit_index
    last, all_know_commit, state.spare_deadline = state.log.last_index, True, None
    for progress in state.progress.values():
        if progress.must_send or progress.state is _SNAPSHOT:
            _collect_for(state, progress, now, ready)
        elif progress.next_index <= last:
            if progress.outside_commit_quorum and now < progress.batch_due and state.transfer_target is None:
                if state.spare_deadline is None or progress.batch_due < state.spare_deadline:
                    state.spare_deadline = progress.batch_due
                # Its batch will carry the commit index.
                continue
            _collect_for(state, progress, now, ready)
        all_know_commit &= progress.sent_commit >= state.commit_index
    if all_know_commit:
        state.commit_broadcast_deadline = None
    if state.reads:
        reads.confirm(state)


def send_deadline(state: RaftState, latest: float) -> float:
    """Return when `collect()` gives the first of the messages that it holds back, or `latest` if that is earlier."""
    for deadline in (state.commit_broadcast_deadline, state.hedge_deadline, state.spare_deadline):
        if deadline is not None and deadline < latest:
            latest = deadline
    return latest


def release_spares(state: RaftState, index: int) -> None:
    """Send the delayed entries before those up to `index` are discarded, so that no member needs a snapshot."""
    ready = Ready(messages=state.outgoing_entries)
    for progress in state.progress.values():
        if progress.state is ProgressState.REPLICATE and state.log.snapshot_index < progress.next_index <= index:
            _collect_for(state, progress, state.clock(), ready)


def trim_cache(state: RaftState) -> None:
    """Drop entries from memory if the cache is over its budget, or if they are applied and no member needs them."""
    log, config = state.log, state.config
    if config.log_cache_bytes_min is not None and log.cached_bytes > 2 * config.log_cache_bytes_min:
        now, within = state.clock(), 2 * config.heartbeat_interval
        sent = [progress.next_index - 1 for progress in state.progress.values() if progress.answers(now, within)]
        log.shrink(config.log_cache_bytes_min, min(state.applied_index, log.stable_index, *sent))
    log.evict()


def append(state: RaftState, entries: list[LogEntry]) -> None:
    """Append a leader's own entries, and commit at once if this node alone is a quorum."""
    state.log.append(entries)
    if state.configuration.voters == (state.node_id,):
        commit.update_commit(state)


def handle_append_entries(state: RaftState, request: AppendEntriesRequest) -> AppendEntriesResponse:
    """Follow the leader and store its entries (figure 2, AppendEntries). Kept whole, as the figure is."""
    configurations = check_entries(request)
    log = state.log
    if request.term < state.current_term:
        return _refusal(state, request)
    if request.leader_id == state.node_id:
        raise InvalidRequest(f"AppendEntries of term {request.term} from this node itself")
    if not follow(state, request.term, request.leader_id):
        return _refusal(state, request)

    state.leader_commit = request.leader_commit
    prev = request.prev_log_index
    if prev < log.snapshot_index:
        # The snapshot covers that index: everything up to the commit index is known to match (§7).
        fresh = [entry for entry in request.entries if entry.index > log.snapshot_index]
        proven = max(prev + len(request.entries), state.commit_index)
    else:
        if log.term_at(prev) != request.prev_log_term:
            return _refusal(state, request)
        fresh = request.entries
        proven = prev + len(fresh)
    if fresh:
        _store(state, fresh, configurations)
    commit.advance_commit(state, min(request.leader_commit, proven))
    return AppendEntriesResponse(state.current_term, True, proven, request.round, group_id=state.config.group_id)


def would_replace_committed(state: RaftState, request: AppendEntriesRequest) -> bool:
    """Whether `request`, if it were followed, would replace an entry that is committed here."""
    if request.term < state.current_term or not request.entries or request.entries[0].index > state.commit_index:
        return False
    log = state.log
    return any(
        log.snapshot_index < entry.index <= state.commit_index and log.term_at(entry.index) != entry.term
        for entry in request.entries
    )


def handle_append_entries_response(state: RaftState, peer: NodeId, response: AppendEntriesResponse) -> None:
    """Handle a member's response. Those of an older term, and of nodes that are not members, are ignored."""
    progress = state.progress.get(peer)
    if progress is None and not state.configuration.holds(peer):
        return
    if response.term > state.current_term:
        become_follower(state, response.term, None, higher_term(peer, response.term))
        return
    if response.term < state.current_term or progress is None:
        return
    if response.success and response.last_log_index > state.log.last_index:
        raise InvalidRequest(
            f"node {peer} acknowledges entry {response.last_log_index}; this leader's log ends at "
            f"{state.log.last_index}"
        )
    now = state.clock()
    record_answer(state, progress, response.round, now)
    progress.cannot_store = response.cannot_store
    if not response.success:
        if response.round > progress.match_round:
            progress.log_end = response.last_log_index
        progress.rejected(response.rejected_index, _next_hint(state, response))
        return
    progress.log_end = None
    if progress.acknowledged(response.last_log_index):
        progress.match_round = state.round
        commit.update_commit(state)
    member_caught_up(state, progress, now)


def can_wait(state: RaftState, peer: NodeId, response: AppendEntriesResponse) -> bool:
    """Whether nothing waits for this answer: no commit, read, transfer or promotion, and no entries to send now."""
    progress = state.progress.get(peer)
    return (
        progress is not None
        and response.success
        and response.last_log_index <= state.commit_index
        and (
            progress.next_index > state.log.last_index
            or (progress.outside_commit_quorum and state.spare_deadline is not None)
        )
        and not state.reads
        and progress.acked_round >= state.probed_round
        and progress.state is ProgressState.REPLICATE
        and response.term == state.current_term
        and state.transfer_target is None
        and not state.promotions
    )


def member_caught_up(state: RaftState, progress: Progress, now: float) -> None:
    """Act on a member's match index: measure a learner's catch-up, continue a transfer to this member."""
    if progress.peer in state.configuration.learners:
        progress.measure_catch_up(state.log.last_index, now, state.config.election_timeout_min)
    transfer.proceed(state)


def record_answer(state: RaftState, progress: Progress, round_: int, now: float) -> None:
    """Record a member's response of the current term, to any request. It confirms the round that it names."""
    progress.last_contact = now
    if state.round >= round_ > progress.acked_round:
        progress.acked_round = round_
        if state.reads:
            reads.confirm(state)


def follow(state: RaftState, term: int, leader_id: NodeId) -> bool:
    """Accept the leader of `term`, which is at least the current one: end a campaign, restart the timeout.

    Returns False if another node leads, or if the term is too far ahead to be reached with this message.
    """
    if not may_lead(state, leader_id, term):
        return False
    if (
        term > state.current_term
        or state.leader_id != leader_id
        or state.role
        in (
            NodeRole.CANDIDATE,
            NodeRole.PRE_CANDIDATE,
        )
    ):
        later = term > state.current_term
        lost = RoleReason(RoleCause.LOST, f"node {leader_id} leads term {term}")
        reason = higher_term(leader_id, term, "leads") if later else lost
        become_follower(state, term, leader_id, reason)
        if state.current_term < term:
            return False
        transfer.note_successor(state)
    now = state.clock()
    state.leader_contact = now
    state.postpone_election(now)
    return True


def check_entries(request: AppendEntriesRequest) -> list[tuple[int, Configuration]]:
    """Return the configurations among the entries, by index.

    Raises InvalidRequest unless the entries follow `prev_log_index` without a gap, terms never fall, and every
    configuration can be read. Nothing else checks this.
    """
    if request.term < 0 or request.prev_log_index < 0 or request.prev_log_term < 0 or request.leader_commit < 0:
        raise InvalidRequest(
            f"AppendEntries with a negative term or index: {request.term=}, "
            f"{request.prev_log_index=}, {request.prev_log_term=}, {request.leader_commit=}"
        )
    entries = request.entries
    if not entries:
        return []
    first = request.prev_log_index + 1
    if list(map(_index_of, entries)) != list(range(first, first + len(entries))):
        raise InvalidRequest(f"AppendEntries after {request.prev_log_index} with entries out of order")
    terms = list(map(_term_of, entries))
    if terms[0] < request.prev_log_term or terms[-1] > request.term or terms != sorted(terms):
        raise InvalidRequest(
            f"AppendEntries of term {request.term} after term {request.prev_log_term} with "
            f"entries of terms {terms[0]} to {terms[-1]}"
        )
    if _CONFIGURATION not in map(_kind_of, entries):
        return []
    try:
        return [(e.index, decode_configuration(e.data)) for e in entries if e.kind is _CONFIGURATION]
    except SerializationError as error:
        raise InvalidRequest(str(error)) from error


def _store(state: RaftState, entries: list[LogEntry], configurations: list[tuple[int, Configuration]]) -> None:
    """Append the missing entries. Only a conflict shortens the log, and never below the commit index."""
    log = state.log
    skip = 0
    if entries[0].index <= log.last_index:
        for entry in entries:
            if entry.index > log.last_index or log.term_at(entry.index) != entry.term:
                break
            skip += 1
    if skip == len(entries):
        return
    fresh = entries[skip:] if skip else entries
    first = fresh[0].index
    if first <= state.commit_index:
        raise InvariantError(
            f"node {state.leader_id} would replace entry {first} of term {log.term_at(first)}, which is committed "
            f"here (commit index {state.commit_index}), by one of term {fresh[0].term}"
        )
    if first <= log.last_index:
        log.truncate(first)
        commit.on_truncate(state, first)
    log.append(fresh)
    for index, configuration in configurations:
        if index >= first:
            commit.take_effect(state, index, configuration)


def _collect_for(state: RaftState, progress: Progress, now: float, ready: Ready) -> None:
    log, config = state.log, state.config
    if progress.state is ProgressState.SNAPSHOT:
        _ask_for_snapshot(state, progress, now, ready)
        if progress.must_send:
            # Accepted only if a snapshot is installed there, so a lost acknowledgement does no harm.
            _send(state, progress, log.snapshot_index, log.snapshot_term, [], ready)
        return
    while progress.window_is_open():
        if progress.next_index <= log.snapshot_index:
            progress.become_snapshot(log.snapshot_index)
            _ask_for_snapshot(state, progress, now, ready)
            return
        probing = progress.state is ProgressState.PROBE
        # Do not send the same entries with every heartbeat to a member that is silent or has a full disk.
        waiting = progress.next_index <= log.last_index and not (
            (probing and progress.unanswered) or progress.cannot_store
        )
        if not (waiting or progress.must_send):
            return
        entries: list[LogEntry] = []
        if waiting:
            last = min(log.last_index, progress.next_index + min(config.append_entries_max, ENTRIES_MAX) - 1)
            bytes_max = min(config.append_bytes_max, PROBE_BYTES_MAX) if probing else config.append_bytes_max
            try:
                entries = log.entries(progress.next_index, last, bytes_max)
            except StorageError:
                if not config.heals_log or progress.next_index > state.applied_index:
                    raise
                # Try again after each heartbeat, until the caller has compacted past the damage.
                progress.unreachable()
                progress.unanswered = True
                continue
            if probing and data_bytes(entries) > PROBE_BYTES_MAX:
                entries = []
            progress.batch_due = now + config.spare_batch_delay
        prev = progress.next_index - 1
        _send(state, progress, prev, _known_term(state, prev), entries, ready)
        if entries or probing:
            progress.sent(prev + len(entries), data_bytes(entries))
        if probing or not entries:
            return
    if progress.must_send:
        # If the window is full, send an empty request at its end: a refusal shows that entries were lost. If a probe is
        # in flight, send an empty request at the match index, only to show that this node still leads.
        prev = progress.next_index - 1 if progress.state is ProgressState.REPLICATE else progress.match_index
        _send(state, progress, prev, log.term_at(prev), [], ready)


def _ask_for_snapshot(state: RaftState, progress: Progress, now: float, ready: Ready) -> None:
    """Request a snapshot for a member, at most once per election timeout: with a request in every Ready, the caller
    would never see an empty one."""
    if now >= progress.snapshot_due:
        progress.snapshot_due = now + state.config.election_timeout_max
        ready.snapshots_needed.append(progress.peer)


def _send(
    state: RaftState, progress: Progress, prev: int, prev_term: int | None, entries: list[LogEntry], ready: Ready
) -> None:
    progress.must_send = False
    if prev_term is None:
        # The entry at the match index was discarded. The snapshot point is the nearest index with a known term.
        prev, prev_term = state.log.snapshot_index, state.log.snapshot_term
    progress.sent_commit = state.commit_index
    ready.messages.append(
        (
            progress.peer,
            AppendEntriesRequest(
                state.current_term,
                state.node_id,
                prev,
                prev_term,
                entries,
                state.commit_index,
                state.config.group_id,
                state.round,
            ),
        )
    )


def _known_term(state: RaftState, index: int) -> int:
    term = state.log.term_at(index)
    if term is None:
        raise InvariantError(
            f"no term is known for entry {index}: the log holds {state.log.first_index} to {state.log.last_index}"
        )
    return term


def _refusal(state: RaftState, request: AppendEntriesRequest) -> AppendEntriesResponse:
    log = state.log
    # A restarted leader counts rounds from 0 again: a late request's round could confirm a read of a later term.
    round_ = request.round if request.term == state.current_term else 0
    hint_index, hint_term = log.last_index_with_term_at_most(
        min(request.prev_log_index, log.last_index), request.prev_log_term
    )
    return AppendEntriesResponse(
        state.current_term,
        False,
        log.last_index,
        round_,
        request.prev_log_index,
        hint_index,
        hint_term,
        state.config.group_id,
    )


def _next_hint(state: RaftState, response: AppendEntriesResponse) -> int:
    """Return where to probe next: after this leader's last entry of a term at most the follower's hint.

    Index 0 is a valid hint: nothing in the follower's log can be used.
    """
    if not response.rejected_index:
        return min(response.last_log_index, state.log.last_index) + 1
    index, _ = state.log.last_index_with_term_at_most(response.conflict_index, response.conflict_term)
    return index + 1


def _begin_round(state: RaftState, now: float, members: Iterable[Progress]) -> None:
    state.round += 1
    if state.config.lease_reads:
        state.round_times.append((state.round, now))
        if len(state.round_times) > ROUND_TIMES_MAX:
            state.round_times.popleft()
    for progress in members:
        progress.must_send = True


def _silent_since(state: RaftState, now: float) -> float:
    """Return the time from which check-quorum counts."""
    return max(_quorum_contact(state, now), state.excused_until)


def _quorum_contact(state: RaftState, now: float) -> float:
    """Return the latest time since which a majority of the voters has answered."""
    node, progress = state.node_id, state.progress

    def contact(voter: NodeId) -> float:
        if voter == node:
            return now
        return (progress[voter].last_contact or 0.0) if voter in progress else 0.0

    return quorum_value(contact, state.configuration)


def _storage_is_stuck(state: RaftState, now: float) -> bool:
    """Whether entries have waited for the disk for an election timeout: another voter should lead.

    The wait counts from the first tick that sees it. The tick before that may be long ago.
    """
    stable = state.log.stable_index
    if stable == state.log.last_index or state.configuration.voter_union() == (state.node_id,):
        state.stable_seen = None
        return False
    if stable != state.stable_seen:
        state.stable_seen, state.stable_at = stable, now
    return now - state.stable_at >= state.config.election_timeout_max
