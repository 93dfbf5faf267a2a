"""raftctl cluster add and remove: change the nodes of a cluster on this machine. See launcher/plan.py."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from typing import Annotated, Any, Final

from raftctl.cli.command import CREDENTIALS, command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import FILE_ARGUMENT, FILE_OPTION, YES
from raftctl.events.removals import read_removals
from raftctl.launcher.cluster import LocalCluster
from raftctl.launcher.file_advice import FileAdvice, file_word
from raftctl.launcher.gateways import FIRST_PORT, first_port_of, without_gateway
from raftctl.launcher.plan import Plan, plan_addition, plan_removal, plan_replacement
from raftctl.launcher.settings import assignments
from raftctl.launcher.steps import Steps
from raftctl.local.atomic_write import locked
from raftctl.local.cluster_files import load_cluster_file
from raftctl.members.catch_up import check_name
from raftctl.members.change import effect_record, effect_text
from raftctl.members.kinds import LEARNER, OBSERVER, asked_kind
from raftctl.output.report import Report
from raftctl.output.text import with_article
from raftnode.cli_common.advice import advise, completed
from raftnode.cli_common.errors import UsageError
from raftnode.command_line.command import Arg, Opt
from raftnode.config.cluster_file import ClusterFile, ClusterNode

DRY_RUN: Final = Opt("--dry-run", "Show the steps, and change nothing.")


@command("cluster add", runs_nodes=True, timed=True, timeout=60.0)
def add(
    ctx: CommandContext,
    path: Annotated[str | None, FILE_ARGUMENT] = None,
    name: Annotated[str | None, Arg("NAME", "The node's name.", default_text="the next free one, such as n4")] = None,
    *,
    cluster_file: Annotated[str, FILE_OPTION] = "cluster.toml",
    learner: Annotated[bool, LEARNER] = False,
    observer: Annotated[bool, OBSERVER] = False,
    old: Annotated[
        str | None, Opt("--replace", "Give it the vote of this node, and remove that.", "NODE", once=True)
    ] = None,
    yes: Annotated[bool, YES] = False,
    credentials: Annotated[str | None, CREDENTIALS] = None,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Add a node to a cluster on this machine: join it, write it into the cluster file, start it, and make it a voter.

    The node gets the next free port, and the directory data/NAME next to the cluster file. With TLS, its certificate
    comes from pki.

    It gets the settings in the members' files, except node.listen, http.listen and raft.priority. If the members
    differ, the command warns, and takes the leader's value. To choose other values, first write them into
    data/NAME/node.toml. A node that has run before keeps its settings.

    Without NAME, each run adds a node. With NAME, repeating the command continues where it stopped. NAME may also be a
    node that you have written into the file, or a member that was joined by hand in data/NAME. The options decide the
    node's kind, and the file is changed to match. Without a leader, the command only starts a member that has its data,
    and writes it into the file.

    With --replace, the new node takes the vote of NODE, as with `raftctl member replace`. NODE must be a voter, and may
    be running or dead. The command asks first, and then cleans up as `raftctl cluster remove` does. Without NAME, the
    exit code is 6 if an earlier node has joined, and still lacks its vote.

    It finds the nodes and the credentials as `raftctl cluster up` does, and ignores contexts and RAFTCTL_ENDPOINTS.

    A saved context gets the members' addresses if it has the cluster's id, and lists only members and nodes of the
    file.

    If it fails after a change, the exit code is 7.

    In JSON, `steps` lists what was done, or would be: certificate, settings, join, file, start and promote, and with
    --replace the steps of `cluster remove`. `settings` has the copied values, as they are written in node.toml.
    `contexts` lists the updated contexts, and `replaced` describes NODE, or is null.

    Example: raftctl cluster add demo
    """
    asked = asked_kind(learner=learner, observer=observer)
    if name is not None:
        check_name(name)
    make_plan = partial(plan_addition, name=name, asked=asked)
    if old is not None:
        if asked != "voter":
            raise UsageError(f"--replace cannot be used with --{asked}", "the new node gets a vote", "use only one")
        if name == old:
            raise UsageError(f"{old} cannot replace itself", "the new node has the same name", "leave NAME out")
        make_plan = partial(plan_replacement, name=name, old=old, read_removals=read_removals)
    _run(ctx, path or cluster_file, credentials, make_plan, old, yes=yes, dry_run=dry_run)


@command("cluster remove", runs_nodes=True, timed=True, timeout=30.0)
def remove(
    ctx: CommandContext,
    path: Annotated[str, FILE_ARGUMENT],
    name: Annotated[str, Arg("NAME", "The node's name.")],
    *,
    cluster_file: Annotated[str, FILE_OPTION] = "cluster.toml",
    yes: Annotated[bool, YES] = False,
    credentials: Annotated[str | None, CREDENTIALS] = None,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Remove a node from a cluster on this machine: remove the member, stop it, and delete it from the cluster file.

    The node may be the leader, or dead. The command needs a leader, and asks and refuses as `raftctl member remove`
    does. It finds the nodes, and updates the contexts, as `raftctl cluster add` does.

    It also stops the node's gateway, and revokes the certificates of both. No data is deleted: the directory is renamed
    to NAME.removed-ID, if the file knows it. A directory that cannot be read or renamed stays, with a warning, for
    example a mount point or one on a read-only disk. With `raftctl cluster add`, the name can return as a new member,
    with new certificates.

    Repeating the command continues where it stopped. If the member is already gone, the command only cleans up, and
    does not ask. If no directory or event on this machine shows that NAME ever was a member, the exit code is 3. If it
    fails after a change, the exit code is 7.

    In JSON, `steps` lists what was done, or would be: id (the cluster's id is written into the file), remove, stop,
    revoke, rename and table. `data_dir` is where the node's data is now, or null. `contexts` names the updated ones.

    Example: raftctl cluster remove demo n4 --yes
    """
    _run(ctx, path, credentials, partial(plan_removal, name=name), name, yes=yes, dry_run=dry_run)


def _run(
    ctx: CommandContext,
    path: str,
    credentials: str | None,
    make_plan: Callable[[LocalCluster], Plan],
    leaving: str | None,
    *,
    yes: bool,
    dry_run: bool,
) -> None:
    if error := FileAdvice(load_cluster_file(path, data_dirs=False, warn=ctx.note)).refusal():
        raise error
    with ExitStack() as lock:
        # Two commands at once would choose the same name and port.
        if not dry_run:
            lock.enter_context(locked(path))
        with LocalCluster(ctx, path, credentials, leaving) as local:
            plan, first_file = make_plan(local), local.file
            steps = Steps(local, plan)
            if dry_run:
                _emit_plan(local, plan, steps)
                return
            steps.confirm(yes=yes)
            with steps.explained():
                steps.begin()
                if plan.leaver is None:
                    # Catching up may take long.
                    lock.close()
                view = steps.change_members()
                lock.close()
                if view is not None:
                    steps.finish(view)
    _emit(local, plan, steps, _outcome(plan, steps.node))
    for line in _closing_lines(local, plan, steps, first_file):
        ctx.note(line)


def _outcome(plan: Plan, node: ClusterNode | None) -> str:
    if node is None:
        return f"{plan.name} is not a member"
    in_place = f" in place of {plan.outgoing.name}" if plan.outgoing else ""
    return f"{node.name} at {node.address} is {with_article(node.kind)}{in_place}"


def _emit_plan(local: LocalCluster, plan: Plan, steps: Steps) -> None:
    effect, node = None if plan.change is None else plan.change.evaluate(), steps.node
    if plan.revocation is not None and plan.steps:
        plan.revocation.warn()
    steps.warn_if_directory_stays()
    if plan.view is not None:
        members = [member.address for member in plan.view.members if member != plan.outgoing]
        steps.follow([*members, *([node.address] if node else [])], dry_run=True)
    actions = [plan.text_of(plan.steps), *(f"update context {name}" for name in steps.contexts)]
    text = f"would remove {plan.name}"
    if node is not None:
        text = f"would add {node.name} at {node.address} as {with_article(node.kind)}"
    text += ": " + ", ".join(filter(None, actions))
    if not any(actions):
        text = _outcome(plan, node) + (" already" if node else "")
    if plan.settings.copied:
        text += f"\n  settings: {assignments(plan.settings.copied)}"
    if effect is not None:
        text += f"\n  {effect_text(effect)}"
    _emit(local, plan, steps, text, dry_run=True, **({} if effect is None else effect_record(effect)))


def _emit(local: LocalCluster, plan: Plan, steps: Steps, text: str, *, dry_run: bool = False, **more: Any) -> None:
    taken = list(plan.steps if dry_run else steps.done)
    fields: dict[str, Any] | None = None
    if plan.leaver is not None:
        old = plan.leaver.node
        fields = {"id": old.id, "address": old.address or None, "data_dir": plan.leaver.find_data(local.file)}
    if (node := steps.node) is not None:
        fields = {
            "id": None if dry_run and plan.newcomer and not plan.newcomer.is_member else node.id,
            "kind": node.kind,
            "address": node.address,
            "data_dir": node.data_path,
            "settings": dict(plan.settings.copied),
            "replaced": fields and {"name": old.name, **fields},
        }
    assert fields is not None, "a node joins or leaves"
    more |= {"file": str(local.file.path), "steps": taken, "contexts": steps.contexts}
    record = local.ctx.changed(bool(taken or steps.contexts), text, text, member=plan.name, **fields, **more)
    local.ctx.output.emit(Report("cluster.remove" if node is None else "cluster.add", *record, names=[plan.name]))


def _closing_lines(local: LocalCluster, plan: Plan, steps: Steps, first_file: ClusterFile) -> Iterator[str]:
    """Yield what the user may have to do next. `first_file` still has a leaver, whose place may decide a port."""
    if plan.settings.copied:
        yield f"{plan.name} has the members' settings: {assignments(plan.settings.copied)}"
    if plan.leaver is not None:
        old, new, place = plan.leaver.node, steps.node, plan.leaver.find_data(local.file)
        yield f"the data of {old.name} is in {place}" if place else f"no data of {old.name} was found"
        if (roster := local.roster()) is not None:
            # `cluster apply` finds the nodes by the file, and needs no options.
            yield from map(completed, local.advice.for_promoted(roster.members))
        if new and (first_port := first_port_of(first_file, old)) and without_gateway(local.file, [new]):
            port = () if first_port == FIRST_PORT else ("--gateway-port", first_port)
            reason = f"{old.name} had a gateway; start one for {new.name}"
            yield advise(reason, "cluster up", file_word(local.file), "--gateway", *port)
    for name in steps.contexts:
        yield f"context {name} now has the members' addresses"
    yield from steps.advice
