"""raftctl member replace: a new member takes a voter's place."""

from contextlib import nullcontext
from functools import partial
from typing import Annotated

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import YES
from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import POLL_S, ROUND_S, as_leader_sees, fetch_view, view_with_leader
from raftctl.cluster.view import (
    Member,
    View,
    find_member,
    find_one_member,
    is_ip_address,
    only_member,
    with_addresses,
)
from raftctl.local.contexts import check_member_address
from raftctl.members.catch_up import (
    access_explained,
    add_newcomer,
    added_member,
    change_when_caught_up,
    check_newcomer,
    existing,
    progress_text,
    removal_to_return,
    start_hint,
    wait_for_leader,
)
from raftctl.members.change import (
    DRY_RUN,
    FOLLOW,
    MemberChange,
    say_if_access_differs,
)
from raftctl.members.operations import is_swap_wanted, swap_of, swap_question
from raftctl.members.replacement import absence_warning, check_swap, excuse_absence, removed_node
from raftctl.members.revocation import KEEP, KEEP_REASON, Revocation, check_not_revoked, unfinished
from raftnode.cli_common.advice import advise, keep_option, raftctl
from raftnode.cli_common.errors import NoLeaderError, UsageError
from raftnode.command_line.command import Arg, Opt
from raftnode.wire.client import MemberAction, MemberOperation
lazy from raftctl.events.removals import read_removals, removed_nodes


@command("member replace", connects=True, timeout=60.0)
def replace(
    ctx: CommandContext,
    old: Annotated[str, Arg("OLD", "The voter to replace: its name, id or address.")],
    new: Annotated[str, Arg("NEW", "The new member's name.")],
    *,
    address: Annotated[
        str | None, Opt("--address", "The new member's address. It is required unless NEW has joined.", "HOST:PORT")
    ] = None,
    yes: Annotated[bool, YES] = False,
    keep_certificate: Annotated[bool, KEEP] = False,
    dry_run: Annotated[bool, DRY_RUN] = False,
    wait: Annotated[
        bool,
        Opt(
            "--wait",
            "Wait until it has caught up, swap the two, and wait until every member that is up has the change (the "
            "default). Without waiting, do only what is possible now; repeat the command to continue.",
            negative="--no-wait",
        ),
    ] = True,
) -> None:
    """Replace a voter with a new member: add it as a learner, let it catch up, then swap the two.

    The swap is one change (joint consensus), and needs confirmation. Start the new node with the boot line or with
    raftnode join, before or after this command. If the cluster is still starting, the command waits for it. After a
    timeout, repeat the command to continue. OLD may also be a joining node that has not had its vote yet.

    After the swap, it revokes the certificates of OLD and its gateway, as `raftctl member remove` does.

    If OLD is not a member, the exit code is 3. But the command only warns if NEW has joined, and the events record the
    removal of OLD. It also only warns if NEW already votes, and the events of its promotion are missing. An IP address
    as OLD never names NEW.

    The exit code is still 3 if another node has replaced OLD, if OLD was an observer, or if it was a learner that left
    before NEW got its vote. After `member remove OLD`, it is 3 if that vote was given again before NEW got one, for
    example by `member add`. If NEW has no vote yet, it is also 3 if the events since the removal are incomplete, or if
    a later vote may have been another removed voter's and the number of voters is odd.

    In JSON, `done` says whether the swap was made; if it was not, `next` is the command that continues.
    `replaced` is the member that this command removed or would remove, or null.

    Example: raftctl member replace n3 n4 --address 10.0.0.4:7001 --yes
    """
    if not old:
        raise UsageError("OLD is empty", "a shell variable may be unset", advise("see the members", "member list"))
    if address is not None:
        check_member_address(address)
    with ctx.cluster() as cluster:
        view = wait_for_leader(ctx, cluster)
        address = address or _address_of(ctx, view, new)
        again = raftctl("member replace", old, new, "--address", address, "--yes", *keep_option(keep_certificate))
        view = _settled(cluster, view, old, new, address)
        member = existing(view, new, address)
        leaver, vacant = _leaver(ctx, cluster, view, old, member)
        replaced = None if leaver is None else {"id": leaver.id, "name": leaver.name}
        if member is None:
            check_newcomer(view, new, address, ctx.trust)
        if member is None or (member.kind != "voter" and not member.up):
            check_not_revoked(ctx, cluster, view, new, address)
        exchange = partial(swap_of, ctx, cluster, old, leaver, new)

        def swap(learner: Member) -> MemberChange:
            return exchange(MemberOperation(MemberAction.PROMOTE, node_id=learner.id, replaces=vacant))

        addition = MemberOperation(MemberAction.ADD_VOTER, name=new, address=address)
        asked = exchange(addition) if member is None else swap(member)
        question = "" if leaver is None else swap_question(view, leaver, new)
        revocation = None
        if leaver is not None:
            revocation = Revocation(ctx, cluster, view, leaver, keep=KEEP_REASON if keep_certificate else "")
        elif not keep_certificate and (revocation := unfinished(ctx, cluster, view, old, removed_nodes)):
            revocation.confirm(yes=yes or dry_run)
        yes = yes or leaver is None
        if not is_swap_wanted(
            asked, question, again, yes=yes, dry_run=dry_run, revocation=revocation, replaced=replaced
        ):
            if dry_run and leaver is not None:
                ctx.note(f"it would {question} at {address}")
            return
        added = False
        if member is None:
            view, member, added = add_newcomer(ctx, cluster, view, new, address)
        if member.kind == "voter":
            _, changed = swap(member).make(view)
        elif wait:
            member, changed = change_when_caught_up(swap, view, member, again, added=added)
        else:
            with access_explained(view, new, again, added=added):
                view = view_with_leader(cluster)
                member = added_member(view, new, address)
                if member.kind != "voter" and not member.promotable:
                    _emit_begun(swap(member), view, member, leaver, again, added=added)
                    return
                _, changed = swap(member).make(view)
        last = swap(member)
        with nullcontext() if revocation is None else revocation.afterward():
            if wait:
                view = last.wait_everywhere()
    revoked = {} if revocation is None else revocation.record()
    text = f"{new} at {member.address} is a voter" + (f" in place of {leaver.name}" if leaver is not None else "")
    changed = changed or added or (revocation is not None and revocation.changed)
    last.emit(changed, text, id=member.id, address=member.address, replaced=replaced, done=True, **revoked)
    say_if_access_differs(ctx, view)


def _emit_begun(
    change: MemberChange, view: View, member: Member, leaver: Member | None, again: str, *, added: bool
) -> None:
    """Print the new member's progress, and how to follow it and continue."""
    ctx = change.ctx
    stays = f"; {leaver.name} stays a voter until it has caught up" if leaver is not None else ""
    if not member.up:
        ctx.note(*start_hint(ctx, view, member.name, member.address, added=added))
    text = f"{progress_text(view, member)}{stays}"
    change.emit(added, text, id=member.id, address=member.address, replaced=None, done=False, next=ctx.render(again))
    ctx.note(FOLLOW + "; continue when its lag is small: " + again)


def _address_of(ctx: CommandContext, view: View, new: str) -> str:
    """Return the address of the member with this name. Raises UsageError if it has not joined."""
    for member in view.members:
        if member.name == new:
            return member.address
    raise UsageError(
        f"{new!r} has not joined, so --address is required",
        f"the cluster has: {with_addresses(view.members)}",
        "correct NEW, or give its address: " + ctx.command_line(address="HOST:PORT"),
    )


def _candidates(view: View, old: str, present: Member) -> list[Member]:
    """Return the members that OLD may name. The new member may have the old one's IP address."""
    return [m for m in view.members if m.id != present.id or not is_ip_address(old)]


def _settled(cluster: Cluster, view: View, old: str, new: str, address: str) -> View:
    """Return the leader's view. If OLD is missing, wait until its removal would have an event, or is rolled back."""
    while True:
        present = existing(view, new, address)
        if present is None or find_member(_candidates(view, old, present), old):
            return view
        assert view.leader is not None, "the view is the leader's"
        if view.leader.applied_index >= view.leader.configuration_index:
            return view
        if not cluster.deadline.pause(POLL_S):
            raise NoLeaderError(
                f"cannot check whether {old!r} was removed",
                "the last change of the members is not committed yet",
                advise("check which nodes are up", "status") + "; then repeat the command",
            )
        view = as_leader_sees(cluster)


def _leaver(
    ctx: CommandContext, cluster: Cluster, view: View, old: str, present: Member | None
) -> tuple[Member | None, int]:
    """Return the voter to remove, or the learner that waits for its vote, and 0.

    If it is gone, warn and return None, and its id if NEW has yet to get its vote.
    """
    if present is None:
        leaver = find_one_member(view, old, suggest=False)
    elif (found := only_member(_candidates(view, old, present), old)) is not None:
        leaver = found
    else:
        removals = read_removals(cluster, view, present)
        ctx.output.warn(absence_warning(excuse_absence(old, present, view.members, removals)))
        gone = removed_node(old, present, removals)
        return None, 0 if gone is None or present.kind == "voter" else gone.id
    is_joining = leaver.kind not in ("voter", "outgoing") and _awaits_vote(cluster, leaver)
    remove = partial(raftctl, "member remove")
    check_swap(view, leaver, present, remove, partial(removal_to_return, view), is_joining=is_joining)
    return leaver, 0


def _awaits_vote(cluster: Cluster, member: Member) -> bool:
    """Ask the member itself, because the leader does not know."""
    return any(m.id == member.id and m.awaits_vote for m in fetch_view(cluster, ROUND_S).members)
