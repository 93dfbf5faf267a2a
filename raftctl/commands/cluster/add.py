"""raftctl cluster add: gives a cluster on this machine another node. members/local_addition.py takes the steps."""

from contextlib import ExitStack
from typing import Annotated, Any

from raftctl.cli.command import CREDENTIALS, Arg, Opt, command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import FILE_ARGUMENT, FILE_OPTION
from raftctl.local.atomic_write import locked
from raftctl.local.cluster_files import load_cluster_file
from raftctl.local.growth import refusal
from raftctl.members.catch_up import check_name
from raftctl.members.change import effect_record, effect_text
from raftctl.members.kinds import LEARNER, OBSERVER, asked_kind
from raftctl.members.local_addition import LocalAddition, steps_text
from raftctl.members.local_cluster import LocalCluster
from raftctl.output.report import Report
from raftctl.output.text import with_article


@command("cluster add", runs_nodes=True, timed=True, timeout=60.0)
def add(
    ctx: CommandContext,
    path: Annotated[str | None, FILE_ARGUMENT] = None,
    name: Annotated[str | None, Arg("NAME", "The node's name.", default_text="the next free one, such as n4")] = None,
    *,
    cluster_file: Annotated[str, FILE_OPTION] = "cluster.toml",
    learner: Annotated[bool, LEARNER] = False,
    observer: Annotated[bool, OBSERVER] = False,
    credentials: Annotated[str | None, CREDENTIALS] = None,
    dry_run: Annotated[bool, Opt("--dry-run", "Show the steps, and change nothing.")] = False,
) -> None:
    """Add a node to a cluster on this machine: join it, write it into the cluster file, start it, and make it a voter.

    The node gets the next free port, and the directory data/NAME next to the cluster file. With TLS, its certificate
    comes from pki. It has the default settings, except that TLS is off if the other nodes have turned it off.

    Without NAME, each run adds a node. With NAME, repeating the command continues where it stopped. NAME may also be a
    node that you have written into the file, or a member that was joined by hand in data/NAME. The options decide the
    node's kind, and the file is changed to match. Without a leader, the command only starts a member that has its data,
    and writes it into the file.

    It finds the nodes and the credentials as `raftctl cluster up` does, and ignores contexts and RAFTCTL_ENDPOINTS. For
    a node on another machine, use `raftnode join` and `raftctl member add`, or `raftctl deploy`.

    If it fails after a change, the exit code is 7. Without --timeout, it waits as long as the node advances.

    In JSON, `steps` lists what was done, or would be: certificate, join, file, start and promote.

    Example: raftctl cluster add demo
    """
    asked = asked_kind(learner=learner, observer=observer)
    if name is not None:
        check_name(name)
    cluster_file = path or cluster_file
    if error := refusal(load_cluster_file(cluster_file, data_dirs=False, warn=ctx.note)):
        raise error
    with ExitStack() as lock:
        # Two commands at once would choose the same name and port.
        if not dry_run:
            lock.enter_context(locked(cluster_file))
        with LocalCluster(ctx, cluster_file, credentials) as local:
            addition = LocalAddition(local, name, asked)
            if dry_run:
                _emit_plan(ctx, addition)
                return
            with addition.explained():
                addition.admit()
                lock.close()
                addition.finish()
    node, done = addition.node, addition.done
    text = f"{node.name} at {node.address} is {with_article(node.kind)}"
    record = ctx.changed(bool(done), text, **_fields(addition), steps=done)
    ctx.output.emit(Report("cluster.add", *record, names=[node.name]))


def _emit_plan(ctx: CommandContext, addition: LocalAddition) -> None:
    node, steps, fields = addition.node, addition.steps, _fields(addition)
    text = f"{node.name} at {node.address} is {with_article(node.kind)} already"
    if steps:
        text = f"would add {node.name} at {node.address} as {with_article(node.kind)}: {steps_text(steps)}"
    if addition.effect is not None:
        text += f"\n  {effect_text(addition.effect)}"
        fields |= effect_record(addition.effect)
    record = ctx.changed(bool(steps), would=text, **fields, steps=steps)
    ctx.output.emit(Report("cluster.add", *record, names=[node.name]))


def _fields(addition: LocalAddition) -> dict[str, Any]:
    node = addition.node
    return {
        "member": node.name,
        "id": node.id if addition.is_member else None,
        "kind": node.kind,
        "address": node.address,
        "data_dir": node.data_path,
        "file": str(addition.local.file.path),
    }
