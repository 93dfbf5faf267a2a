"""raftctl cluster plan and apply: change a cluster's members to those in its file.

A step begins when every member that is up has seen the previous one.
"""

from collections.abc import Callable, Sequence
from contextlib import nullcontext
from functools import partial
from typing import Annotated, Any, Final

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cli.named_file import check_answering_cluster, open_cluster_file
from raftctl.cli.options import FILE_ARGUMENT, FILE_OPTION, YES, require_yes
from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import POLL_S, view_with_leader
from raftctl.cluster.quota import falling_quota
from raftctl.cluster.view import DOWN, Member, View, find_member, find_one_member
from raftctl.cluster.waiting import advice_of, reason_of
from raftctl.local.cluster_files import data_dir_of
from raftctl.members.change import MemberChange, effect_text, say_if_access_differs
from raftctl.members.operations import (
    Reach,
    change_of,
    hand_over,
    listen_lines,
    make_move,
    moving,
    removal_question,
    unknown_reach,
    unreached_voters,
    wait_for_move,
    wait_for_new_leader,
)
from raftctl.members.plan import Action, Step, by_member_name, plan_steps, wrong_names_and_ids
from raftctl.members.revocation import Revocation, all_unfinished
from raftctl.members.silence import check_dead, refusal_unless_dead
from raftctl.output.report import Report
from raftctl.output.text import duration, escape_text, format_bytes
from raftctl.pki import pki_beside
from raftnode.cli_common.advice import advise, command_lines, keep_option, raftctl
from raftnode.cli_common.errors import CommandError, RefusedError, UnknownOutcomeError
from raftnode.cli_common.text import printable, quote
from raftnode.command_line.command import Opt
from raftnode.config.cluster_file import ClusterFile, ClusterNode, join_command
from raftnode.wire.address import same_address
from raftnode.wire.client import ChangeMembers, MemberAction, MemberOperation, MembersChanged
from raftnode.wire.counted import counted
lazy from raftctl.launcher.file_advice import FileAdvice
lazy from raftctl.launcher.removed_nodes import former_member, outlives_removal
lazy from raftctl.launcher.roster import unlisted_nodes
lazy from raftctl.members.catch_up import certificate_hint, change_when_caught_up

DEAD_AFTER: Final = Opt(
    "--dead-after", "Remove, demote or move only members that have been down this long.", "DURATION", convert=duration
)

START_S: Final = 10.0
"""How long a node that was just started may take to answer or to join."""


def settled_view(ctx: CommandContext, cluster: Cluster, file: ClusterFile) -> View:
    """Wait until no membership change is under way, and return the cluster's view.

    Raises UsageError for the file of another cluster.
    """
    while True:
        view = view_with_leader(cluster)
        check_answering_cluster(ctx, file, view)
        if not view.joint:
            return view
        if not cluster.deadline.pause(POLL_S):
            raise UnknownOutcomeError(
                f"another membership change was still in progress after {ctx.timeout:g} s",
                "the steps depend on its outcome",
                advise("see the members", "member list") + "; then repeat the command",
                code="E_TIMEOUT",
            )


def _plan(
    ctx: CommandContext, cluster: Cluster, file: ClusterFile, dead_after: float | None
) -> tuple[View, list[Step]]:
    """Return the view and the remaining steps. Raises RefusedError if --dead-after forbids any of them."""
    view = settled_view(ctx, cluster, file)
    steps = plan_steps(file.nodes, view, ctx.owner)
    check_dead(view, steps, dead_after)
    return view, steps


def _plan_after_joins(
    ctx: CommandContext, cluster: Cluster, file: ClusterFile, dead_after: float | None
) -> tuple[View, list[Step]]:
    """Return the same. With --dead-after, first wait while a join is next, unless its node is silent for START_S.

    Raises UnknownOutcomeError if that node's boot line still waits at the deadline, or for a fault that needs a person.
    """
    report, patience = ctx.progress(), cluster.deadline.capped(START_S)
    while True:
        view, steps = _plan(ctx, cluster, file, dead_after)
        if dead_after is None or not steps or steps[0].action is not Action.JOIN:
            return view, steps
        name = steps[0].member
        node = next((each for each in view.waiting.values() if each.node_name == name), None)
        if node is None:
            if not patience.pause(POLL_S):
                return view, steps
            continue
        patience = cluster.deadline.capped(START_S)
        report(f"still waiting: {name} has not joined: {reason_of(node)}")
        if node.is_cause_known or not patience.pause(POLL_S):
            next_step = f"{advice_of(node)}; then repeat: " + ctx.command_line()
            raise UnknownOutcomeError(f"{name} has not joined", reason_of(node), next_step, code="E_NOT_JOINED")


def plan_record(ctx: CommandContext, file: ClusterFile, view: View, steps: Sequence[Step]) -> dict[str, Any]:
    """Return the steps as JSON."""
    return {
        "cluster": {"id": view.cluster_id, "name": view.name},
        "file": str(file.path),
        "fits": not steps,
        "steps": [
            {
                "action": step.action.value,
                "member": step.member,
                "kind": step.kind or None,
                "address": step.address,
                "voters": {"before": step.before.voters, "after": step.after.voters},
                "quorum": {"before": step.before.quorum, "after": step.after.quorum},
                "tolerates": {"before": max(0, step.before.tolerates), "after": max(0, step.after.tolerates)},
                "quota_bytes": {"before": step.quota_bytes[0] or None, "after": step.quota_bytes[1] or None},
                "safe": step.is_safe,
                "on": step.address if step.action is Action.JOIN else None,
                "commands": step_commands(ctx, file, view, step),
            }
            for step in steps
        ],
        "notes": wrong_names_and_ids(file, view),
    }


def plan_text(ctx: CommandContext, file: ClusterFile, view: View, steps: Sequence[Step]) -> str:
    """Return the steps for people, with each command on a separate line for pasting."""
    path, name = escape_text(str(file.path)), escape_text(view.name)
    lines = [f"cluster {name} matches {path}"]
    if steps:
        lines = [f"cluster {name} has {steps[0].before}; {counted(len(steps), 'step')} to match {path}"]
    for number, step in enumerate(steps, 1):
        lines += ["", printable(f"{number}. {step}{arithmetic(step)}")]
        if not step.is_safe:
            lines.append("   cluster apply stops here: this step would reduce fault tolerance")
        if view.quota and falling_quota(*step.quota_bytes):
            lines.append(f"   the data takes {format_bytes(view.quota.data_bytes)}, and must fit into the new quota")
        if step.action is Action.JOIN:
            lines += [f"   {line}" for line in joining_lines(ctx, file, view, step)]
        elif step.action is Action.REMOVE and (removal := _removal(ctx, file, view, step)):
            lines.append(f"     {removal}")
        else:
            lines += [f"     {line}" for line in step_commands(ctx, file, view, step)]
        if step.action is Action.DEMOTE and (keep := _local_promotion(ctx, file, view, step)):
            lines += ["   or, if it is to keep its vote, correct the file:", f"     {keep}"]
    return "\n".join([*lines, *(printable(f"note: {note}") for note in wrong_names_and_ids(file, view))])


def arithmetic(step: Step) -> str:
    """Return a step's effect on the votes, in the words of the member commands; empty if there is none."""
    old, new = step.before, step.after
    if old == new:
        return ""
    votes = old.voters, new.voters, old.quorum, new.quorum, old.tolerates, new.tolerates
    return ": " + effect_text(MembersChanged(0, True, 0, [], *votes, *step.quota_bytes))


def joining_lines(ctx: CommandContext, file: ClusterFile, view: View, step: Step) -> list[str]:
    """Return the instructions and commands for the machine of a new node."""
    node = file.node(step.member)
    assert node is not None, "only nodes of the file join"
    advice = _advice(ctx, file, view)
    if join := advice and advice.to_join(node):
        is_returning = find_member(view.members, node.name) or former_member(file, node.name)
        return command_lines(ctx.render(advice.for_removed(node) if is_returning else "run: " + join))
    unknown = "" if data_dir_of(file, node) else ", with its data directory in place of DIR"
    machine = f"on the machine of {step.member}{unknown} (if there is old data, joining explains how to move it):"
    certificate = certificate_hint(ctx, step.member, file.path)
    return [machine, *certificate, *(f"  {line}" for line in step_commands(ctx, file, view, step))]


def _advice(ctx: CommandContext, file: ClusterFile, view: View) -> FileAdvice | None:
    """Return the advice for a file; None if this machine's files say nothing about the nodes."""
    return None if view.is_embedded or ctx.recording is not None else FileAdvice(file, ctx.flags.credentials)


def _removal(ctx: CommandContext, file: ClusterFile, view: View, step: Step) -> str:
    """Return the command that also cleans up after a member; "" if there is none, or its table must stay."""
    advice = _advice(ctx, file, view)
    if advice is None or step.member in by_member_name(file.nodes, view):
        return ""
    return ctx.render(advice.to_remove(step.member, step.address))


def _local_promotion(ctx: CommandContext, file: ClusterFile, view: View, step: Step) -> str:
    """Return the command that makes a member a voter, also in a local file; "" for other files."""
    advice = _advice(ctx, file, view)
    return advice.add(ClusterNode(0, step.member, step.address, None)) if advice and advice.is_local else ""


def step_commands(ctx: CommandContext, file: ClusterFile, view: View, step: Step) -> list[str]:
    """Return the commands that take only this step in any cluster, to be pasted."""
    if step.action is Action.JOIN:
        node = file.node(step.member)
        assert node is not None, "only nodes of the file join"
        there = [member.address for member in view.members if member.up]
        directory = data_dir_of(file, node)
        join = join_command(there, node.name, node.address, directory, observer=step.kind == "observer")
        if view.is_embedded:
            return [join, f"# then start the program that embeds {quote(step.member)}, on that directory"]
        return [join, f"raftnode run --data-dir {quote(directory or 'DIR')}"]
    options = {Action.REMOVE: ["--yes"], Action.UPDATE: ["--address", step.address]}.get(step.action, [])
    if step.action is Action.REMOVE and step.member in by_member_name(file.nodes, view):
        options += keep_option(view.has_certificates)
    return [ctx.render(raftctl("member", step.action.value, step.member, *options))]


@command("cluster plan", connects=True, from_bundle=True, from_file=True, timeout=10.0)
def plan(
    ctx: CommandContext,
    path: Annotated[str | None, FILE_ARGUMENT] = None,
    *,
    cluster_file: Annotated[str, FILE_OPTION] = "cluster.toml",
    dead_after: Annotated[float | None, DEAD_AFTER] = None,
) -> None:
    """Show the steps that make the cluster's members match the cluster file.

    New voters are added before others are removed. In JSON, `commands` has the `member` and `raftnode` commands, which
    work in any cluster.

    Nodes in the file are matched to members by name. The exit code is 0 even if there are steps; in a script, -o name
    prints one line for each step. With --dead-after, it is 6 if `cluster apply` would refuse a step for that option.

    Example: raftctl cluster plan demo
    """
    cluster_file = path or cluster_file
    file = open_cluster_file(ctx, cluster_file)
    with ctx.cluster() as cluster:
        view, steps = _plan(ctx, cluster, file, dead_after)
    record, text = plan_record(ctx, file, view, steps), plan_text(ctx, file, view, steps)
    names = [str(step) for step in steps]
    ctx.output.emit(Report("cluster.plan", record, text, items="steps", item_schema="cluster.step", names=names))


@command("cluster apply", connects=True, from_file=True, timeout=300.0)
def apply(
    ctx: CommandContext,
    path: Annotated[str | None, FILE_ARGUMENT] = None,
    *,
    cluster_file: Annotated[str, FILE_OPTION] = "cluster.toml",
    dead_after: Annotated[float | None, DEAD_AFTER] = None,
    yes: Annotated[bool, YES] = False,
    dry_run: Annotated[
        bool, Opt("--dry-run", "Show the steps and let the leader evaluate them, but change nothing.")
    ] = False,
) -> None:
    """Change the cluster's members to match the cluster file, with the steps of `raftctl cluster plan`.

    Repeating the command continues where it stopped. Removing a member needs confirmation, but a demotion does not.

    With TLS, a removal revokes certificates as `raftctl member remove` does, unless the file still has that name. The
    command also revokes those of each former member that the file lacks, so a node that is to return must stay in it.

    Use --dead-after if a program writes the file, and its list may be stale. Each member to remove, demote or move must
    then be down or rejected, and the present leader must have led for that long without hearing from it. So an election
    restarts the count, and the count pauses while the leader is frozen or waits for its disk. The command checks all
    steps first, and each again before it takes it. It also waits for a new node whose boot line is about to join.

    If it stops early, the steps already taken are not undone. The exit codes are then:

    - 6: After the next step, the cluster would tolerate fewer failures than it does now and than it will at the end.
      Or a new voter's quota is too small for the data, or --dead-after forbids a step.
    - 7: The command timed out, or you must start a new or moved node on its machine.

    Example: raftctl cluster apply demo --dry-run
    """
    cluster_file = path or cluster_file
    file = open_cluster_file(ctx, cluster_file)
    done: list[Step] = []
    with ctx.cluster() as cluster:
        if dry_run:
            _emit_evaluation(ctx, cluster, file, *_plan(ctx, cluster, file, dead_after))
            return
        view, steps = _plan_after_joins(ctx, cluster, file, dead_after)
        # Look before the removal, after which a node may exit.
        removes = any(step.action is Action.REMOVE for step in steps)
        unlisted = {node.id: node for node in unlisted_nodes(file)} if removes else {}
        revocations = _left_revocations(ctx, cluster, file, view)
        for revocation in revocations:
            revocation.confirm(yes=yes)
        try:
            for revocation in revocations:
                if not revocation.is_last:
                    revocation.make()
            while steps:
                _check(ctx, file, view, steps)
                if any(step.action is Action.REMOVE for step in steps):
                    require_yes(
                        yes,
                        "removing members needs --yes without a terminal",
                        advise("see the steps", "cluster plan -f", cluster_file) + "; then pass --yes",
                    )
                _warn_of_demotion(ctx, file, view, steps[0])
                revocations += _take(ctx, cluster, file, view, steps[0], dead_after, yes=yes)
                done.append(steps[0])
                ctx.note(f"done: {steps[0]}")
                if steps[0].action is Action.REMOVE:
                    removed = find_one_member(view, steps[0].member)
                    if _removal(ctx, file, view, steps[0]):
                        clean_up = FileAdvice(file, ctx.flags.credentials).to_clean_up(removed.name)
                        ctx.note(f"to stop {removed.name}, and clean up after it: " + clean_up)
                    else:
                        _say_if_it_runs(ctx, file, removed, unlisted.get(removed.id))
                view, steps = _plan_after_joins(ctx, cluster, file, dead_after)
            for revocation in sorted(revocations, key=lambda each: each.revokes_caller):
                if revocation.is_last:
                    revocation.make()
        except CommandError as error:
            if done:
                error.details = (f"done before: {', '.join(map(str, done))}", *error.details)
            raise
    for member in view.members:
        if member.state == DOWN:
            # A node with a new address may still listen at the old one, and a new node may not have been started.
            ctx.note(advise(f"{member.name} does not answer at {member.address}; see why", "doctor"))
    names = [str(step) for step in done]
    changed = bool(done) or any(revocation.changed for revocation in revocations)
    record, line = ctx.changed(changed, plan_text(ctx, file, view, steps), done=names, **_revoked(view, revocations))
    ctx.output.emit(Report("cluster.apply", {**plan_record(ctx, file, view, steps), **record}, line, names=names))
    say_if_access_differs(ctx, view)


def _revocation(ctx: CommandContext, cluster: Cluster, file: ClusterFile, view: View, member: Member) -> Revocation:
    """Return the revocation for the removal of a member."""
    keep = f"{file.path} still has it" if member.name in by_member_name(file.nodes, view) else ""
    return Revocation(ctx, cluster, view, member, pki=pki_beside(str(file.path)), keep=keep)


def _left_revocations(ctx: CommandContext, cluster: Cluster, file: ClusterFile, view: View) -> list[Revocation]:
    """Return the revocations that earlier removals have left."""
    return all_unfinished(ctx, cluster, view, [node.name for node in file.nodes], pki_beside(str(file.path)))


def _revoked(view: View, revocations: Sequence[Revocation]) -> dict[str, Any]:
    """Return the field for JSON with the serial numbers; none without TLS."""
    serials = sorted(serial for revocation in revocations for serial in revocation.revoked)
    return {"revoked": serials} if view.has_certificates else {}


def _warn_of_demotion(ctx: CommandContext, file: ClusterFile, view: View, step: Step) -> None:
    """The file may be out of date, as after `member replace`. A question would block scripts."""
    if step.action is not Action.DEMOTE or step.after.tolerates >= step.before.tolerates:
        return
    undo = _local_promotion(ctx, file, view, step) or raftctl("member promote", step.member)
    what = f"warning: {file.path} calls {step.member} a learner, and taking its vote lowers the fault tolerance"
    ctx.output.warn(ctx.render(f"{what}{arithmetic(step)}; to give the vote back: " + undo))


def _say_if_it_runs(ctx: CommandContext, file: ClusterFile, removed: Member, local: ClusterNode | None) -> None:
    """Say how to stop a removed member, unless it exits. `local` is its node, if that was seen running here."""
    name = removed.name
    if local is None:
        if removed.up:
            ctx.note(f"{name} exits if it was started with --cluster-file; otherwise stop it on its machine")
    elif outlives_removal(local):
        what = f"{name} keeps running; stop it"
        if file.node(name) is None and all(node.data_dir for node in file.nodes):
            ctx.note(advise(what, "cluster down -f", file.path, "--node", name))
        else:
            ctx.note(f"{what} on its machine")


def _check(ctx: CommandContext, file: ClusterFile, view: View, steps: Sequence[Step]) -> None:
    """Raise CommandError if this command must not take the first step."""
    step, again = steps[0], ctx.command_line()
    if step.action is Action.JOIN:
        joins = [s for s in steps if s.action is Action.JOIN and _can_join(view, s)]
        error = UnknownOutcomeError(
            f"{', '.join(s.member for s in joins)} must be started first",
            f"{counted(len(steps), 'step')} left, and each new node must be started on its own machine",
            "then repeat: " + again,
            code="E_NOT_JOINED",
        )
        error.details = [line for joining in joins for line in joining_lines(ctx, file, view, joining)]
        raise error
    if not step.is_safe:
        down = [m.name for m in view.members if m.kind == "voter" and not m.up and m.name != step.member]
        way_out = f"bring {' and '.join(down)} back" if down else "give the new node another name and address"
        (by_hand,) = step_commands(ctx, file, view, step)
        raise RefusedError(
            f"refusing to {step}: fault tolerance would drop below both its current and its final level",
            f"now {step.before}; after: {step.after}",
            f"{way_out}, then repeat: " + again + f"; or run this step manually: {by_hand}",
            code="E_TOLERANCE",
        )


def _can_join(view: View, step: Step) -> bool:
    """Return whether a node can join before any other step."""
    return all(step.member != m.name and not same_address(step.address, m.address) for m in view.members)


def _take(
    ctx: CommandContext,
    cluster: Cluster,
    file: ClusterFile,
    view: View,
    step: Step,
    dead_after: float | None,
    *,
    yes: bool,
) -> list[Revocation]:
    """Take a step, and wait until every member that answers has the change.

    Return the revocation of a removal. It is made already, unless it must come last.
    """
    member = find_one_member(view, step.member)

    def objection() -> RefusedError | None:
        """The member may have returned during a question, or after an answer was lost."""
        if dead_after is None:
            return None
        now = view_with_leader(cluster)
        same = next((each for each in now.members if each.id == member.id), None)
        return None if same is None else refusal_unless_dead(now, same, step, dead_after)

    if step.action is Action.TRANSFER:
        assert view.leader is not None, "the view is the leader's"
        leader_id, term, _ = hand_over(cluster, view.leader, member.id)
        wait_for_new_leader(ctx, cluster, leader_id, term, member.name)
    elif step.action is Action.UPDATE:
        _move(ctx, cluster, view, member, step.address, objection)
    elif step.action is Action.PROMOTE:
        promotion = partial(change_of, ctx, cluster, action=MemberAction.PROMOTE)
        directory = data_dir_of(file, by_member_name(file.nodes, view)[member.name])
        member, _ = change_when_caught_up(promotion, view, member, ctx.command_line(), added=False, data_dir=directory)
        promotion(member).wait_everywhere()
    else:
        change = change_of(ctx, cluster, member, MemberAction(step.action.value))._replace(objection=objection)
        if step.action is Action.REMOVE:
            return [_remove(change, view, member, _revocation(ctx, cluster, file, view, member), yes=yes)]
        change.make(view)
        change.wait_everywhere()
    return []


def _remove(change: MemberChange, view: View, member: Member, revocation: Revocation, *, yes: bool) -> Revocation:
    change.is_wanted(removal_question(view, member), yes=yes, dry_run=False, revocation=revocation)
    change.make(view)
    with nullcontext() if revocation.is_last else revocation.afterward():
        change.wait_everywhere()
    return revocation


def _move(
    ctx: CommandContext,
    cluster: Cluster,
    view: View,
    member: Member,
    address: str,
    objection: Callable[[], RefusedError | None],
) -> None:
    """Give a member another address. Raises UnknownOutcomeError if a moved voter does not answer there yet.

    Members move one at a time: if several were out of reach, the next leader might not reach a quorum.
    """
    silent = unreached_voters(view)
    if silent and member not in silent:
        raise _not_moved(ctx, silent[0])
    change = moving(ctx, cluster, view, member, address)._replace(objection=objection)
    make_move(change, view, member)
    reach, moved = wait_for_move(change, member, address), member._replace(address=address)
    if reach is Reach.NO:
        raise _not_moved(ctx, moved)
    if reach is Reach.UNKNOWN:
        what, why, check = unknown_reach(moved)
        raise UnknownOutcomeError(what, why, check + "; then repeat: " + ctx.command_line(), code="E_NOT_MOVED")


def _not_moved(ctx: CommandContext, member: Member) -> UnknownOutcomeError:
    what, why, *lines, then = listen_lines(member)
    error = UnknownOutcomeError(what, why, f"{then}, and repeat: " + ctx.command_line(), code="E_NOT_MOVED")
    error.details = lines
    return error


def _emit_evaluation(
    ctx: CommandContext, cluster: Cluster, file: ClusterFile, view: View, steps: Sequence[Step]
) -> None:
    """Print the steps, and the leader's evaluation of all of them together."""
    record, text = plan_record(ctx, file, view, steps), plan_text(ctx, file, view, steps)
    would_change = bool(steps)
    if operations := _operations(file, view, steps):
        # Evaluate as if the new nodes had caught up.
        effect = cluster.call_leader(ChangeMembers(0, operations, True, True, 1))
        would_change = effect.changed
        which = "up to the first new address" if any(s.action is Action.UPDATE for s in steps) else "of all steps"
        text += f"\n\nthe leader's evaluation {which}: {effect_text(effect)}"
    left = _left_revocations(ctx, cluster, file, view)
    leavers = [find_one_member(view, step.member) for step in steps if step.action is Action.REMOVE]
    revocations = [*left, *(_revocation(ctx, cluster, file, view, member) for member in leavers)]
    for revocation in revocations:
        revocation.warn()
        if revocation.action:
            text += "\n" + printable(f"it would {revocation.action}")
    change, line = ctx.changed(would_change or bool(left), text, **_revoked(view, revocations))
    ctx.output.emit(Report("cluster.apply", {**record, **change}, line, names=[str(step) for step in steps]))


def _operations(file: ClusterFile, view: View, steps: Sequence[Step]) -> list[MemberOperation]:
    """Return the steps as one change of the members, up to the first new address."""
    ids = {member.name: member.id for member in view.members}
    found: list[MemberOperation] = []
    for step in steps:
        match step.action:
            case Action.UPDATE:
                # Several changes at once could cost the quorum, although the same changes one by one do not.
                if not found:
                    found.append(MemberOperation(MemberAction.UPDATE, node_id=ids[step.member], address=step.address))
                break
            case Action.JOIN:
                node = file.node(step.member)
                assert node is not None, "only nodes of the file join"
                # A member that joins again gets a new id.
                ids.pop(step.member, None)
                found.append(MemberOperation(MemberAction(f"add_{node.kind}"), name=node.name, address=node.address))
            case Action.PROMOTE | Action.DEMOTE | Action.REMOVE if step.member in ids:
                found.append(MemberOperation(MemberAction(step.action.value), node_id=ids[step.member]))
    return found
