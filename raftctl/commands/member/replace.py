"""raftctl member replace: a new member takes a voter's place."""

from functools import partial
from typing import Annotated

from raftctl.cli.command import Arg, Opt, command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import YES, require_yes
from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import ROUND_S, fetch_view, view_with_leader
from raftctl.cluster.view import Member, View, find_member, find_one_member
from raftctl.local.contexts import check_member_address
from raftctl.members.catch_up import (
    access_explained,
    add_newcomer,
    added_member,
    change_when_caught_up,
    check_newcomer,
    existing,
    progress_text,
    start_hint,
    wait_for_leader,
)
from raftctl.members.change import (
    DRY_RUN,
    FOLLOW,
    MemberChange,
    say_how_to_revoke,
    say_if_access_differs,
)
from raftctl.output.text import with_article
from raftnode.cli_common.advice import advise, raftctl
from raftnode.cli_common.errors import RefusedError, UsageError
from raftnode.wire.client import MemberAction, MemberOperation


@command("member replace", connects=True, timeout=60.0)
def replace(
    ctx: CommandContext,
    old: Annotated[str, Arg("OLD", "The voter to replace: its name, id or address.")],
    new: Annotated[str, Arg("NEW", "The new member's name.")],
    *,
    address: Annotated[str, Opt("--address", "The new member's address.", "HOST:PORT")],
    yes: Annotated[bool, YES] = False,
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

    Without --timeout, the command waits as long as a new member advances: the default limit counts from its last
    progress. With --timeout, the limit is for the whole command.

    In JSON, `done` says whether the swap was made; if it was not, `next` is the command that continues.

    Example: raftctl member replace n3 n4 --address 10.0.0.4:7001 --yes
    """
    check_member_address(address)
    again = raftctl("member replace", old, new, "--address", address, "--yes")
    with ctx.cluster() as cluster:
        view = wait_for_leader(ctx, cluster)
        member = existing(view, new, address)
        leaver = _leaver(cluster, view, old, member)
        if member is None:
            check_newcomer(view, new, address, ctx.trust)
        yes = yes or leaver is None
        require_yes(yes or dry_run, "replacing a member removes one, so without a terminal it needs --yes", again)

        def exchange(joins: MemberOperation) -> MemberChange:
            """Return the change in which the new member gets its vote, and the old one is removed."""
            leaves = [] if leaver is None else [MemberOperation(MemberAction.REMOVE, node_id=leaver.id)]
            what = f"the replacement of {old} with {new}"
            is_done = partial(_done, new=new, leaver=leaver)
            return MemberChange(ctx, cluster, "member.replace", new, what, [joins, *leaves], is_done, waits=True)

        def swap(learner: Member) -> MemberChange:
            return exchange(MemberOperation(MemberAction.PROMOTE, node_id=learner.id))

        addition = MemberOperation(MemberAction.ADD_VOTER, name=new, address=address)
        asked = exchange(addition) if member is None else swap(member)
        who = "" if leaver is None else f"{leaver.name} (id {leaver.id}, {leaver.role})"
        question = f"replace {who} of cluster {view.name} with {new}"
        if not asked.is_wanted(question, yes=yes, dry_run=dry_run):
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
            with access_explained(new, again, added=added):
                view = view_with_leader(cluster)
                member = added_member(view, new, address)
                if member.kind != "voter" and not member.promotable:
                    _emit_begun(swap(member), view, member, leaver, again, added=added)
                    return
                _, changed = swap(member).make(view)
        last = swap(member)
        if wait:
            view = last.wait_everywhere()
    text = f"{new} at {member.address} is a voter" + (f" in place of {leaver.name}" if leaver is not None else "")
    replaced = None if leaver is None else {"id": leaver.id, "name": leaver.name}
    last.emit(changed or added, text, id=member.id, address=member.address, replaced=replaced, done=True)
    say_if_access_differs(ctx, view)
    if leaver is not None:
        say_how_to_revoke(ctx, leaver.name)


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


def _leaver(cluster: Cluster, view: View, old: str, present: Member | None) -> Member | None:
    """Return the voter to remove, or the learner that waits for its vote; None if the exchange was already made."""
    if present is not None and not find_member(view.members, old):
        return None
    leaver = find_one_member(view, old, suggest=False)
    if present is not None and present.id == leaver.id:
        raise UsageError(
            f"{leaver.name} cannot replace itself",
            "OLD and NEW are the same member",
            "choose another name and address for NEW",
        )
    if leaver.kind not in ("voter", "outgoing") and not _awaits_vote(cluster, leaver):
        raise RefusedError(
            f"{leaver.name} is {with_article(leaver.kind)}",
            "only a voter can be replaced",
            advise("remove it, and add the other", "member remove", leaver.name),
        )
    # If an odd number is left, member add or the boot line has given the new member its vote: remove only the old one.
    left = view.voters - (leaver.kind == "voter")
    if present is not None and present.kind == "voter" and leaver.kind != "outgoing" and left % 2 == 0:
        raise RefusedError(
            f"{present.name} is already a voter, so it cannot replace {leaver.name}",
            f"{left} of {view.voters} voters would be left",
            advise("specify a new member; or, if that is what you want", "member remove", leaver.name),
        )
    if present is not None and present.kind == "observer":
        raise RefusedError(
            f"{present.name} is an observer",
            "an observer never has a vote",
            advise("remove it first", "member remove", present.name),
        )
    return leaver


def _awaits_vote(cluster: Cluster, member: Member) -> bool:
    """Ask the member itself, because the leader does not know."""
    return any(m.id == member.id and m.awaits_vote for m in fetch_view(cluster, ROUND_S).members)


def _done(view: View, new: str, leaver: Member | None) -> bool:
    joined = any(m.name == new and m.kind == "voter" for m in view.members)
    return not view.joint and joined and (leaver is None or all(m.id != leaver.id for m in view.members))
