"""Operations on one member: change its kind or address, transfer leadership, remove it, or replace it."""

import enum
from typing import Any, Final

from msgspec.structs import replace

from raftctl.cli.context import CommandContext
from raftctl.cli.options import require_yes
from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import LEADER_S, POLL_S, ROUND_S, as_leader_sees
from raftctl.cluster.health import build_view
from raftctl.cluster.problems import SETTLED_MS, is_out_of_reach
from raftctl.cluster.view import Member, View
from raftctl.members.change import ALL_CHECKS, Checks, MemberChange, wait_everywhere
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError, NoLeaderError, RefusedError, UnknownOutcomeError, Unreachable
from raftnode.cli_common.interrupts import tell_if_interrupted
from raftnode.client.deadline import Deadline
from raftnode.client.errors import NoLeader
from raftnode.command_line.command import Arg
from raftnode.wire.address import same_address
from raftnode.wire.client import (
    GetStatus,
    MemberAction,
    MemberOperation,
    NodeStatus,
    TransferLeadership,
)
lazy from raftctl.members.catch_up import check_foreign_node
lazy from raftctl.members.revocation import Revocation

MEMBER: Final = Arg("MEMBER", "The member's name, id or address.")

KIND_AFTER: Final = {MemberAction.PROMOTE: "voter", MemberAction.DEMOTE: "learner"}

_CHANGE_NAMES: Final = {
    MemberAction.PROMOTE: "the promotion",
    MemberAction.DEMOTE: "the demotion",
    MemberAction.REMOVE: "the removal",
    MemberAction.DRAIN: "the drain",
    MemberAction.UNDRAIN: "the undrain",
    MemberAction.UPDATE: "the address change",
}


def change_of(
    ctx: CommandContext,
    cluster: Cluster,
    member: Member,
    action: MemberAction,
    checks: Checks = ALL_CHECKS,
    address: str = "",
) -> MemberChange:
    """Return the change that applies `action` to an existing member. `address` is the new address for UPDATE."""

    def holds(view: View) -> bool:
        now = next((m for m in view.members if m.id == member.id), None)
        if now is None:
            return action is MemberAction.REMOVE and not view.joint
        if action is MemberAction.UPDATE:
            return now.address == address
        if action in (MemberAction.DRAIN, MemberAction.UNDRAIN):
            return now.drained == (action is MemberAction.DRAIN)
        return now.kind == KIND_AFTER.get(action) and not view.joint

    what = f"{_CHANGE_NAMES[action]} of {member.name}"
    operation = MemberOperation(action, node_id=member.id, address=address)
    return MemberChange(ctx, cluster, f"member.{action.value}", member.name, what, [operation], holds, checks)


def removal_question(view: View, member: Member) -> str:
    """Return the question to ask before a removal."""
    return f"remove {member.name} (id {member.id}, {member.role}) from cluster {view.name}"


def is_removal_wanted(
    change: MemberChange, view: View, member: Member, revocation: Revocation, *, yes: bool, dry_run: bool
) -> bool:
    """Ask before a removal, as `MemberChange.is_wanted()` does. Raises UsageError if it cannot ask."""
    require_yes(
        yes or dry_run,
        "removing a member needs --yes without a terminal",
        "see what it would do with --dry-run; then pass --yes",
    )
    leads = "; it is the leader, so another voter takes over" if member.role == "leader" else ""
    return change.is_wanted(
        removal_question(view, member), yes=yes, dry_run=dry_run, besides=leads, revocation=revocation
    )


def swap_of(
    ctx: CommandContext, cluster: Cluster, old: str, leaver: Member | None, new: str, joins: MemberOperation
) -> MemberChange:
    """Return the change in which the member `new` gets its vote, and the `leaver` is removed. `old` names that."""

    def holds(view: View) -> bool:
        joined = any(m.name == new and m.kind == "voter" for m in view.members)
        return not view.joint and joined and (leaver is None or all(m.id != leaver.id for m in view.members))

    if leaver is not None and leaver.kind in ("voter", "outgoing"):
        joins = replace(joins, replaces=leaver.id)
    leaves = [] if leaver is None else [MemberOperation(MemberAction.REMOVE, node_id=leaver.id)]
    what = f"the replacement of {old} with {new}"
    return MemberChange(ctx, cluster, "member.replace", new, what, [joins, *leaves], holds, waits=True)


def swap_question(view: View, leaver: Member, new: str) -> str:
    return f"replace {leaver.name} (id {leaver.id}, {leaver.role}) of cluster {view.name} with {new}"


def is_swap_wanted(change: MemberChange, question: str, again: str, *, yes: bool, dry_run: bool, **more: Any) -> bool:
    """Ask before a swap, as `MemberChange.is_wanted()` does. `again` is the command with --yes."""
    require_yes(yes or dry_run, "replacing a member removes one, so without a terminal it needs --yes", again)
    return change.is_wanted(question, yes=yes, dry_run=dry_run, **more)


CHECK_LEADER: Final = advise("check which node is the leader", "status")


def hand_over(cluster: Cluster, before: NodeStatus, target: int, *, dry_run: bool = False) -> tuple[int, int, bool]:
    """Have the leader `before` hand leadership to the voter `target`; 0: the leader chooses.

    Return the new leader's id, the term, and whether the leader changed.
    """
    left = "nothing was changed" if dry_run else "the transfer may have completed, or may still complete"
    with tell_if_interrupted(lambda: (f"interrupted: {left}", f"{before.node_name} led before", CHECK_LEADER)):
        try:
            answer = cluster.call_leader(TransferLeadership(0, target, dry_run), LEADER_S)
        except UnknownOutcomeError as error:
            return *_successor(cluster, before, error), True
        return answer.leader_id, answer.term, answer.changed


def wait_for_new_leader(ctx: CommandContext, cluster: Cluster, leader_id: int, term: int, name: str) -> NodeStatus:
    """Wait until every member that answers follows the new leader, `name`, or a later one. Return that leader."""
    what = f"the transfer of leadership to {name}"
    seen = wait_everywhere(ctx, cluster, lambda s: s.term > term or s.leader_id == leader_id, what).leader
    assert seen is not None, "it waits for a leader"
    return seen


def _successor(cluster: Cluster, before: NodeStatus, lost: UnknownOutcomeError) -> tuple[int, int]:
    """Return the next leader and its term, because the old leader's answer is often lost when it steps down.

    Raises UnknownOutcomeError if none is elected within LEADER_S or by the deadline.
    """
    wait_limit = cluster.deadline.capped(LEADER_S)
    known = f"{before.node_name} led in term {before.term}"
    while wait_limit.pause(POLL_S):
        try:
            leader = as_leader_sees(cluster).leader
        except NoLeaderError as error:
            known = "there is no leader"
            if isinstance(error.__cause__, NoLeader) and error.__cause__.unforwarded_leader:
                known = f"{error.what}: {error.next_step}"
            continue
        except CommandError as error:
            known = error.what
            continue
        if leader is not None and leader.term > before.term:
            return leader.node_id, leader.term
    raise UnknownOutcomeError(
        "the transfer may have completed, or may still complete", f"last known: {known}; {lost.why}", CHECK_LEADER
    ) from lost


ANSWER_S: Final = 1.0
"""How long a member has to answer at its address."""


def moving(
    ctx: CommandContext, cluster: Cluster, view: View, member: Member, address: str, *, check: bool = True
) -> MemberChange:
    """Return the change that gives a member another address.

    Raises RefusedError if another member has the address or, with `check`, if another node answers there.
    """
    for other in view.members:
        if other.id != member.id and same_address(other.address, address):
            raise RefusedError(
                f"the address {address} is taken",
                f"{other.name} (id {other.id}) has it",
                f"choose another address, or move {other.name} first",
            )
    if check and member.address != address:
        check_foreign_node(view, address, ctx.trust, member.id)
    return change_of(ctx, cluster, member, MemberAction.UPDATE, address=address)


def make_move(change: MemberChange, view: View, member: Member) -> bool:
    """Make the change that `moving()` returned. Return whether it changed anything."""
    try:
        return change.make(view)[1]
    except RefusedError as error:
        if error.code != "E_QUORUM":
            raise
        way_out = advise(f"first make {member.name} the leader", "member transfer", member.name)
        raise RefusedError(error.what, error.why, way_out, code=error.code) from error


class Reach(enum.Enum):
    """Whether a member is reached at its address."""

    YES = enum.auto()
    NO = enum.auto()
    UNKNOWN = enum.auto()
    """This machine does not reach it there, and no other member has reported on it in time."""


def wait_for_move(change: MemberChange, member: Member, address: str) -> Reach:
    """Wait until the others know the new address. Return whether the member is reached there."""

    def knows(status: NodeStatus) -> bool:
        # The member itself gets the change when the others reach it at its new address.
        return status.node_id == member.id or change.holds(build_view([status]))

    wait_everywhere(change.ctx, change.cluster, knows, change.what)
    return reach_at(change.cluster, member, address)


def reach_at(cluster: Cluster, member: Member, address: str) -> Reach:
    """Return whether this machine or the other members reach a member at its new address.

    Only a leader can prove that it does. A follower reports a failed connection within SETTLED_MS, so if the leader
    itself has moved and this machine does not reach it, the answer takes that long.
    """
    grace, settled = Deadline(ANSWER_S), Deadline(SETTLED_MS / 1000)
    while not _answers(cluster, member, address):
        # At first, the member may not listen there yet, and a report may still be about its old address.
        if grace.passed:
            is_settled = settled.passed
            reports = _reports_about(cluster, member, address)
            leaders = [status for status in reports if status.role == "leader"]
            if not reports:
                return Reach.UNKNOWN
            if is_out_of_reach(member.id, leaders or reports):
                return Reach.NO
            if leaders or is_settled:
                break
        if not cluster.deadline.pause(POLL_S):
            return Reach.UNKNOWN
    return Reach.YES


def _answers(cluster: Cluster, member: Member, address: str) -> bool:
    answer = cluster.ask([address], GetStatus(0), cluster.deadline.capped(ANSWER_S)).answers.get(address)
    return answer is not None and answer.status.node_id == member.id


def _reports_about(cluster: Cluster, member: Member, address: str) -> list[NodeStatus]:
    """Return the statuses of the other members that dial a member at `address`."""
    try:
        statuses, _ = cluster.statuses(ROUND_S)
    except Unreachable:
        # The only endpoint may have been the member's old address.
        return []
    others = [status for status in statuses if status.node_id != member.id]
    return [s for s in others if any(m.id == member.id and m.address == address for m in s.members)]


def unreached_voters(view: View) -> list[Member]:
    """Return the voters that the leader does not reach, and the leader if no other member reaches it."""
    assert view.leader is not None, "the view is the leader's"
    statuses = [m.status for m in view.members if m.status is not None]
    found = []
    for voter in (m for m in view.members if m.kind == "voter"):
        if is_out_of_reach(voter.id, statuses if voter.role == "leader" else [view.leader]):
            found.append(voter)
    return found


def unknown_reach(member: Member) -> tuple[str, str, str]:
    """Return the fact, the reason and the advice for `Reach.UNKNOWN`."""
    return (
        f"{member.name} does not answer this machine at {member.address}",
        "this is normal behind NAT, and no other member has confirmed or denied that the address works",
        advise(f"check on the machine of {member.name}", "doctor --data-dir DIR"),
    )


def listen_step(member: Member) -> str:
    """Return the one-line advice on how to make a member listen at its new address."""
    return (
        f'check the address; if it is correct, write listen = "{member.address}" under [node] into the node.toml of '
        f"{member.name}, and start it again"
    )


def listen_lines(member: Member) -> list[str]:
    """Return the same advice in several lines."""
    return [
        f"{member.name} does not answer at {member.address} yet; set that address in its node.toml:",
        "  [node]",
        f'  listen = "{member.address}"',
        "then start it again",
    ]
