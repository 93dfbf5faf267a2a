"""raftctl member add: a new member joins."""

from typing import Annotated

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cluster.view import Member, View
from raftctl.local.contexts import check_member_address
from raftctl.members.catch_up import (
    add_newcomer,
    change_when_caught_up,
    check_newcomer,
    existing,
    progress_text,
    removal_to_return,
    wait_for_leader,
)
from raftctl.members.change import (
    DRY_RUN,
    MemberChange,
    say_if_access_differs,
)
from raftctl.members.kinds import LEARNER, OBSERVER, asked_kind, final_kind
from raftctl.members.revocation import check_not_revoked
from raftctl.output.text import with_article
from raftnode.cli_common.advice import raftctl
from raftnode.command_line.command import Arg, Opt
from raftnode.wire.client import MemberAction, MemberOperation


@command("member add", connects=True, timeout=60.0)
def add(
    ctx: CommandContext,
    name: Annotated[str, Arg("NAME", "The new member's name.")],
    *,
    address: Annotated[str, Opt("--address", "The new member's address.", "HOST:PORT")],
    learner: Annotated[bool, LEARNER] = False,
    observer: Annotated[bool, OBSERVER] = False,
    dry_run: Annotated[bool, DRY_RUN] = False,
    wait: Annotated[
        bool,
        Opt(
            "--wait",
            "Wait until it has caught up, make it a voter, and wait until every member that is up has the change (the "
            "default). Without waiting, it stays a learner.",
            negative="--no-wait",
        ),
    ] = True,
) -> None:
    """Add a member as a learner, and make it a voter when it has caught up.

    Adding a learner never risks the quorum. Start the new node with raftnode join, before or after this command.
    If the cluster is still starting, the command waits for it until --timeout. Repeating the command continues where
    it stopped.

    Example: raftctl member add n4 --address 10.0.0.4:7001
    """
    asked = asked_kind(learner=learner, observer=observer)
    check_member_address(address)
    if asked == "voter" and not wait:
        asked = "learner"
    votes = asked == "voter"
    with ctx.cluster() as cluster:
        view = wait_for_leader(ctx, cluster)
        member = existing(view, name, address)
        if member is None:
            check_newcomer(view, name, address, ctx.trust)
        if member is None or (member.kind != "voter" and not member.up):
            check_not_revoked(ctx, cluster, view, name, address)
        kind = asked if member is None else final_kind(name, member.kind, asked, removal_to_return(view, name))

        def change(operation: MemberOperation) -> MemberChange:
            def is_made(now: View) -> bool:
                return not now.joint and any(m.name == name and m.kind == kind for m in now.members)

            what = f"the addition of {name} as {with_article(kind)}"
            return MemberChange(ctx, cluster, "member.add", name, what, [operation], is_made, waits=votes)

        def promotion(new: Member) -> MemberChange:
            return change(MemberOperation(MemberAction.PROMOTE, node_id=new.id))

        if dry_run:
            if member is not None and member.kind == "learner" and votes:
                operation = MemberOperation(MemberAction.PROMOTE, node_id=member.id)
                if not member.promotable:
                    progress = progress_text(view, member)
                    ctx.note(f"{name} is a learner and is promoted when it has caught up: {progress}")
            else:
                operation = MemberOperation(MemberAction(f"add_{asked}"), name=name, address=address)
            change(operation).is_wanted("", yes=False, dry_run=True)
            return
        added = False
        if member is None:
            view, member, added = add_newcomer(ctx, cluster, view, name, address, observer=observer)
        changed = added
        if votes and member.kind == "learner":
            again = raftctl("member add", name, "--address", address)
            member, promoted = change_when_caught_up(promotion, view, member, again, added=added)
            changed = promoted or added
        last = promotion(member)
        if wait:
            view = last.wait_everywhere()
    text = f"{name} at {member.address} is {with_article(kind)}"
    last.emit(changed, text, id=member.id, kind=kind, address=member.address)
    say_if_access_differs(ctx, view)
