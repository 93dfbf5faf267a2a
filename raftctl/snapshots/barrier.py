"""Makes sure that a snapshot has every write that was acknowledged before the command began.

The barrier is that of a linearizable read (thesis 6.4), but it comes from the members' statuses, because the roles
backup and operator may not read keys. If a majority of the voters is still in the leader's term after the command
began, no later leader has acknowledged anything before that.

A node's snapshot can be older than the barrier, because a follower may lag. Then the node is asked again.
"""

from typing import Final, NamedTuple

from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import LEADER_S, POLL_S, ROUND_S, fetch_view
from raftctl.cluster.patience import Patience
from raftctl.cluster.problems import REPLACED
from raftctl.cluster.view import REJECTED, Member, View
from raftctl.output.progress import reported
from raftctl.snapshots.nodes import SnapshotUnavailable, ask_member, view_with_time_left
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import Unreachable
from raftnode.cli_common.founders import awaits_founders, unmet_founders
from raftnode.wire.client import MemberState, SnapshotInfo, SnapshotTaken, TriggerSnapshot
from raftnode.wire.counted import counted

NOT_HEARD: Final = (None, MemberState.DOWN, MemberState.REJECTED)
"""The states of a member that has not answered the leader since the request for the status."""


class Barrier(NamedTuple):
    """A leader's term and log, at a moment after the command began. A majority has confirmed that it led."""

    term: int
    commit_index: int
    last_index: int

    def is_covered_by(self, snapshot: SnapshotInfo) -> bool:
        """Return whether the snapshot has every write that was acknowledged before the command began.

        A new leader's commit index may lag until it has committed an entry of its own term (§8).
        """
        if snapshot.term >= self.term:
            return snapshot.index >= self.commit_index
        return snapshot.index >= self.last_index


def barrier_of(view: View) -> Barrier | None:
    """Return the barrier that a view proves; None: there is no leader, or it may have been deposed."""
    leader = view.leader
    if leader is None or awaits_founders(leader):
        return None
    # No node that answered is in a later term, or the view would have no leader.
    confirming = {m.id for m in view.members if _answers(m)}
    confirming |= {m.id for m in leader.members if m.state not in NOT_HEARD}
    voters = {m.id for m in view.members if m.kind in ("voter", "outgoing")}
    # The status of a joint configuration does not show which of the new voters are also old ones.
    needed = len(voters) if view.joint else view.quorum
    if len(voters & confirming) < needed:
        return None
    return Barrier(leader.term, leader.commit_index, leader.last_log_index)


def _answers(member: Member) -> bool:
    """Return whether a member gave its status. A wiped one does not count: it has forgotten its term and its log."""
    return member.status is not None and member.state != REJECTED


def _majority_answers(view: View) -> bool:
    return sum(m.kind == "voter" and _answers(m) for m in view.members) >= view.quorum


def view_after_election(cluster: Cluster) -> View:
    """Return the view. Without a leader, wait for one only if enough voters answer to elect it."""
    view = fetch_view(cluster, ROUND_S)
    return view_with_time_left(cluster) if view.leader is None and _majority_answers(view) else view


def view_with_barrier(cluster: Cluster) -> View:
    """Return the view. If it proves no barrier, first wait for an election: a deposed leader may still answer."""
    wait_limit = cluster.deadline.for_one_try(LEADER_S)
    view = view_with_time_left(cluster)
    while barrier_of(view) is None and wait_limit.pause(POLL_S):
        view = fetch_view(cluster, ROUND_S, at_least=ROUND_S)
    return view


def take_snapshot(cluster: Cluster, member: Member, barrier: Barrier | None) -> SnapshotTaken:
    """Have a member take a snapshot, as `retake_if_stale` says."""
    return retake_if_stale(cluster, member, barrier, _trigger(cluster, member))


def _trigger(cluster: Cluster, member: Member) -> SnapshotTaken:
    with reported(f"{member.name} is taking a snapshot") as report:
        return ask_member(cluster, member, TriggerSnapshot(0), report=report)


def retake_if_stale(cluster: Cluster, member: Member, barrier: Barrier | None, taken: SnapshotTaken) -> SnapshotTaken:
    """Return `taken`, or a later snapshot of the member that covers the barrier.

    Without a barrier, or if the cluster loses its leader before the member has caught up, the snapshot has what the
    member had applied. Raises MemberLost, SnapshotUnavailable, CommandError.
    """

    def retake() -> SnapshotTaken:
        later = _trigger(cluster, member)
        return SnapshotTaken(later.id, taken.changed or later.changed, later.snapshot)

    while barrier is not None:
        if barrier.is_covered_by(taken.snapshot):
            return taken
        with reported(f"{member.name} is catching up"):
            if not _await_applied(cluster, member, max(barrier.commit_index, taken.snapshot.index + 1)):
                break
        taken = retake()
    return retake() if taken.snapshot.index < (member.applied_index or 0) else taken


def _await_applied(cluster: Cluster, member: Member, index: int) -> bool:
    """Wait until a member has applied an entry. Return False if it cannot, because the cluster has no leader.

    Raises SnapshotUnavailable at the deadline, or earlier if the member stays cut off from the leader.
    """
    wait_limit = cluster.deadline.for_one_try(LEADER_S)
    now: Member | None = member
    while cluster.deadline.pause():
        view = fetch_view(cluster, ROUND_S, at_least=ROUND_S)
        now = next((m for m in view.members if m.id == member.id), None)
        # If the member is silent, the next request reports why.
        if now is not None and (now.applied_index is None or now.applied_index >= index):
            return True
        if now is not None and isinstance(cluster.deadline, Patience):
            _observe_catching_up(cluster.deadline, view, now)
        is_led = barrier_of(view) is not None
        if is_led and now is not None and now.up:
            wait_limit = cluster.deadline.for_one_try(LEADER_S)
        elif wait_limit.passed:
            if not is_led:
                return False
            break
    what = f"{member.name} is behind"
    state = "it was removed" if now is None else f"it is {now.condition}"
    raise SnapshotUnavailable(
        what,
        Unreachable(
            f"{what}: its snapshot may lack acknowledged writes",
            f"it has no snapshot with entry {index} after {cluster.deadline.elapsed:.1f} s; {state}",
            advise("see why", "status") + advise("; list its snapshots", "snapshot list --node", member.name),
            code="E_BEHIND",
        ),
    )


def _observe_catching_up(patience: Patience, view: View, member: Member) -> None:
    patience.observe((member.id, "applied"), member.applied_index or 0)
    if view.leader is not None:
        sent = next((m.snapshot_sent for m in view.leader.members if m.id == member.id), 0)
        patience.observe((member.id, "sent"), sent)


def why_not_led(view: View) -> str:
    """Return the beginning of a sentence if no leader with a quorum answers; else ""."""
    if view.leader is None:
        return f"{view.without_leader}: "
    if awaits_founders(view.leader):
        return f"{unmet_founders(view.leader)[0]}: "
    if view.voters_up < view.quorum:
        return f"{view.leader.node_name} has lost its quorum: "
    return "" if barrier_of(view) else f"too few voters confirm that {view.leader.node_name} is the leader: "


def longest_log(*members: Member) -> int:
    """Return the last index in any log of the members that gave their status."""
    return max((m.status.last_log_index for m in members if m.status is not None), default=0)


def may_miss(view: View, missing: int) -> str:
    """Say how many entries a snapshot may lack if no leader gave it: one member may lack committed entries."""
    if any(problem.code == REPLACED for problem in view.problems):
        return "entries may be missing: other members have lost their data"
    if view.leader is not None and awaits_founders(view.leader):
        return "entries may be missing: these members may have lost their data"
    if _majority_answers(view):
        return f"up to {counted(missing, 'entry')} may be missing" if missing else "no entries are missing"
    known = f"{counted(missing, 'entry')} or more" if missing else "entries"
    return f"{known} may be missing: most voters do not answer"
