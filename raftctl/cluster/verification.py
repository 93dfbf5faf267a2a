"""Verifies a running cluster: waits for its members, and compares their statuses, then their logs and keys.

The members give their statuses at different moments, and some may be behind. So a member's term or configuration is a
difference only if lag cannot explain it.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from raftctl.cluster.comparison import Comparison, Difference, Side
from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import POLL_S, view_with_leader
from raftctl.cluster.view import FOREIGN, Member, View
from raftctl.output.progress import ProgressReporter
from raftnode.cli_common.advice import raftctl
from raftnode.wire.client import MemberState, NodeStatus
from raftnode.wire.counted import counted

EQUAL, DIFFERS, UNCHECKED = "equal", "differs", "unchecked"

LOST_DATA: Final = (MemberState.REJECTED, MemberState.LOST_LOG)
"""The states of a member that will never catch up."""


class Verification(NamedTuple):
    """The result of comparing the members up to the entry at `target`."""

    view: View
    target: int
    comparison: Comparison

    @property
    def verdicts(self) -> dict[str, str]:
        """EQUAL, DIFFERS or UNCHECKED for each member, by name."""
        different = {name for difference in self.comparison.differences for name in difference.members}
        return {
            side.name: DIFFERS if side.name in different else UNCHECKED if side.unchecked else EQUAL
            for side in sorted(self.comparison.sides, key=lambda side: side.node_id)
        }

    @property
    def verdict(self) -> str:
        """The verdict for the cluster: EQUAL, "different" or UNCHECKED."""
        found = self.verdicts.values()
        return "different" if DIFFERS in found else UNCHECKED if UNCHECKED in found else EQUAL


def verify_members(
    cluster: Cluster, timeout: float, progress: ProgressReporter, *, is_fixed: bool = True
) -> Verification:
    """Compare all members. They may catch up until the cluster's deadline, and take `timeout` seconds for each page.

    A digest may take longer while it advances, unless the timeout `is_fixed`.

    Raises CommandError if there is no leader, or if the caller lacks a right.
    """
    view, target = _await_members(cluster, progress)
    view = _with_own_names(view)
    members = sorted(view.members, key=lambda m: m.role != "leader")
    sides = [Side(m.id, m.name, m.route, unchecked=_why_not_comparable(m, target)) for m in members]
    # The cluster continued while some members caught up, so compare everything that all of them have now.
    target = min((r for m in members if (r := _reached(m)) >= target), default=target)
    comparison = Comparison(cluster, sides, timeout, progress, is_fixed=is_fixed)
    mismatches = [_mismatches(view, member) for member in members]
    comparison.differences += [m.difference for found in mismatches for m in found if not m.may_be_lag]
    comparison.differences += _wrong_identities(view)
    comparison.compare_logs(max(m.status.first_log_index for m in members if m.status is not None), target)
    (comparison.compare_machines if view.is_embedded else comparison.compare_keys)()
    for side, found in zip(sides, mismatches, strict=True):
        side.unchecked = side.unchecked or "; ".join(m.difference.text for m in found if m.may_be_lag)
    return Verification(view, target, comparison)


def _await_members(cluster: Cluster, progress: ProgressReporter) -> tuple[View, int]:
    """Wait until all members agree and have applied everything that is committed now, or until the time is over."""
    view = view_with_leader(cluster)
    target = _newest_entry(view)
    while waiting := [text for m in view.members if (text := _why_awaited(view, m, target))]:
        progress(f"still waiting: {'; '.join(waiting)}")
        if not cluster.deadline.pause(POLL_S):
            break
        view = view_with_leader(cluster)
        # Another leader may have dropped uncommitted entries.
        target = min(target, _newest_entry(view))
    return view, target


def _newest_entry(view: View) -> int:
    """Return the leader's last entry, because a new leader's commit index may lag (§8).

    Without a quorum, that entry cannot be committed: then return the commit index.
    """
    assert view.leader is not None, "view_with_leader returns a view with a leader"
    return view.leader.last_log_index if view.voters_up >= view.quorum else view.leader.commit_index


def _with_own_names(view: View) -> View:
    """Return the view, with ids instead of names that several members share. Commands accept ids too."""
    names = [m.name for m in view.members]
    return view._replace(
        members=tuple(m._replace(name=str(m.id)) if names.count(m.name) > 1 else m for m in view.members)
    )


def _why_awaited(view: View, member: Member, target: int) -> str:
    """Return why to keep waiting for a member; "" if it has caught up or is down."""
    if member.status is None:
        return member.absence if member.up else ""
    return "; ".join(m.difference.text for m in _mismatches(view, member)) or _why_not_comparable(member, target)


def _why_not_comparable(member: Member, target: int) -> str:
    """Return why a member's log and keys cannot be compared up to `target`; "" if they can."""
    if member.status is None:
        return f"it is {member.condition}"
    reached = _reached(member)
    return f"{member.name} has applied {reached} of the {counted(target, 'entry')}" if reached < target else ""


def _reached(member: Member) -> int:
    """Return the last entry that a member has committed and applied; -1 if it does not answer."""
    status = member.status
    return -1 if status is None else min(status.commit_index, status.applied_index)


class _Mismatch(NamedTuple):
    """A field in which a member's status is not the leader's. `may_be_lag`: it may end when more is committed."""

    difference: Difference
    may_be_lag: bool


def _mismatches(view: View, member: Member) -> list[_Mismatch]:
    """Compare a member's term and configuration with the leader's."""
    leader, status, name = view.leader, member.status, member.name
    assert leader is not None, "view_with_leader returns a view with a leader"
    if status is None:
        return []
    can_catch_up = member.state not in LOST_DATA
    found = []
    if status.term != leader.term:
        text = f"{name} is in term {status.term}, {leader.node_name} leads in term {leader.term}"
        is_behind = status.commit_index < leader.last_log_index
        found.append(_Mismatch(Difference("term", (name,), text), can_catch_up and is_behind))
    # A configuration is in force before it is committed, and may still be replaced.
    newest = max(status.configuration_index, leader.configuration_index)
    is_changing = can_catch_up and newest > min(status.commit_index, leader.commit_index)
    if _membership(status) != _membership(leader):
        look = raftctl("member list -e", member.route)
        text = f"{name} and {leader.node_name} list different members: see " + look
        found.append(_Mismatch(Difference("configuration", (name,), text), is_changing))
    elif _lacks_configuration(status, leader) or _lacks_configuration(leader, status):
        index = status.configuration_index
        text = (
            f"{name} has the configuration of entry {index}, {leader.node_name} "
            f"that of entry {leader.configuration_index}"
        )
        found.append(_Mismatch(Difference("configuration", (name,), text, index=index), is_changing))
    return found


def _membership(status: NodeStatus) -> tuple[bool, list[tuple[int, str, str, str]]]:
    return (status.joint, sorted((m.id, m.name, m.address, m.kind) for m in status.members))


def _lacks_configuration(status: NodeStatus, other: NodeStatus) -> bool:
    """Return whether `other` has its configuration from a later entry.

    A snapshot does not record the index of its configuration, so a node that loaded one reports the snapshot's index.
    Only an index after the node's newest snapshot is certainly that of a configuration entry.
    """
    in_snapshot = max(other.snapshot_index, other.first_log_index - 1)
    return other.configuration_index > max(in_snapshot, status.configuration_index)


def _wrong_identities(view: View) -> Iterator[Difference]:
    """Give the members at whose address another cluster answers, and the members that share one instance."""
    instances: dict[str, list[str]] = {}
    for member in view.members:
        if member.status is not None:
            instances.setdefault(member.status.instance_id, []).append(member.name)
        elif member.state == FOREIGN:
            text = f"another cluster answers at {member.address}, the address of {member.name}"
            yield Difference("cluster_id", (member.name,), text)
    for instance, names in instances.items():
        if len(names) > 1:
            text = f"{', '.join(names)} are all instance {instance}: one data directory is a copy of another"
            yield Difference("instance_id", tuple(names), text, undecided=True)
