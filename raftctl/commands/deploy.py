"""raftctl deploy: make the machines match the directory of a cluster file."""

import os
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Final

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import CLUSTER_FILE, YES
from raftctl.deploy import retrieval
from raftctl.deploy.adoption import Adoption
from raftctl.deploy.certificates import admin_credentials
from raftctl.deploy.facts import Wishes
from raftctl.deploy.locks import Locks
from raftctl.deploy.machines import Machines
from raftctl.deploy.records import is_own_context
from raftctl.deploy.session import DeploySession, confirm_plan, plan_lines
from raftctl.deploy.site import Site
from raftctl.deploy.state import State
from raftctl.deploy.steps import Do, Plan
from raftctl.deploy.tunnel_advice import tunnel_advice
from raftctl.deploy.unstopped import running_old_nodes
from raftctl.local.atomic_write import cannot_write
from raftctl.local.contexts import config_path, load_contexts
from raftctl.output.report import Report
from raftnode.cli_common.advice import advise, join
from raftnode.cli_common.errors import CommandError, RefusedError, UnknownOutcomeError, UsageError
from raftnode.cli_common.interrupts import Interrupted, tell_if_interrupted
from raftnode.cli_common.text import printable
from raftnode.client.variables import TOKEN_FILE
from raftnode.command_line.command import Arg, Opt

TASKS: Final = ("remove", "restore", "recover", "upgrade", "restart", "gateway")
EXCLUSIONS: Final = {
    "adopt": (*TASKS, "retire", "forget", "stop"),
    "list_backups": (*TASKS, "retire", "forget", "stop", "adopt"),
    "retire": TASKS,
    "restart": ("no_restart", "restore", "recover"),
}
"""The options that an option cannot be combined with."""


@command("deploy", timed=True, timeout=300.0)
def deploy(
    ctx: CommandContext,
    file: Annotated[str, Arg("FILE", f"{CLUSTER_FILE.help} --adopt writes it.", convert=CLUSTER_FILE.convert)],
    *,
    gateway: Annotated[
        bool | None, Opt("--gateway", "Run etcd gateways from now on, or stop them.", negative="--no-gateway")
    ] = None,
    remove: Annotated[tuple[str, ...], Opt("--remove", "Remove, replace or rebuild it. May be repeated.", "NODE")] = (),
    restore: Annotated[
        str | None, Opt("--restore", "Replace all data with this backup.", "SNAPSHOT", once=True)
    ] = None,
    list_backups: Annotated[bool, Opt("--list-backups", "List the machines' backups, for --restore.")] = False,
    again: Annotated[bool, Opt("--again", "Restore the same backup once more.", minor=True)] = False,
    recover: Annotated[bool, Opt("--recover", "Form a new cluster from the best survivor.")] = False,
    short_revisions: Annotated[
        bool, Opt("--short-revisions", "State that revisions never had 16 digits.", minor=True)
    ] = False,
    forget: Annotated[tuple[str, ...], Opt("--forget", "Stop looking for an old node.", "NODE", minor=True)] = (),
    upgrade: Annotated[bool, Opt("--upgrade", "Install and restart, one machine at a time.")] = False,
    package: Annotated[str | None, Opt("--package", "A result of packaging/build.sh, or a checkout.", "FILE")] = None,
    no_restart: Annotated[bool, Opt("--no-restart", "Restart no running node or gateway.", minor=True)] = False,
    restart: Annotated[bool, Opt("--restart", "Restart the nodes and gateways in turn.")] = False,
    retire: Annotated[bool, Opt("--retire", "Stop the cluster for good, and keep its data.")] = False,
    stop: Annotated[
        tuple[str, ...], Opt("--stop", "Allow stopping a machine outside the file.", "HOST", minor=True)
    ] = (),
    adopt: Annotated[str | None, Opt("--adopt", "Rebuild the directory from this machine.", "HOST", once=True)] = None,
    user: Annotated[str | None, Opt("--user", "The ssh login on the machines.", "LOGIN", minor=True)] = None,
    yes: Annotated[bool, YES] = False,
    dry_run: Annotated[bool, Opt("--dry-run", "Show the steps, and change nothing.", minor=True)] = False,
) -> None:
    """Make the machines match the directory of a cluster file, over ssh.

    See OPERATE A CLUSTER in raft-operations(7) for the tasks, and DEPLOYMENTS in raft-operations(7) for the rules.

    --timeout applies to each step. Without it, downloads, backups and new members may take as long as they advance.

    Exit code 7 means that something was changed and something is left, which the error names. After the codes 2 to 6,
    8 and 9, nothing was changed.

    Example: raftctl deploy prod/cluster.toml --dry-run
    """
    _check_options(ctx)
    # The cluster and the credentials come from the directory alone.
    os.environ.pop(TOKEN_FILE, None)
    machines = Machines(user or "", ctx.timeout, is_fixed=ctx.has_timeout)
    if list_backups:
        retrieval.list_backups(ctx, Path(file), machines)
        return
    with ExitStack() as stack:
        stack.enter_context(machines.forwards).warn = ctx.note
        backup = None if restore is None else stack.enter_context(retrieval.backup_named(restore, Path(file), machines))
        wishes = Wishes(
            remove=remove,
            forget=forget,
            restore_sha256=backup.sha256 if backup else "",
            recover=recover,
            again=again,
            upgrade=upgrade,
            may_restart=not no_restart,
            gateways=gateway,
            restart=restart,
            retire=retire,
            adopt=bool(adopt),
            stop=stop,
            short_revisions=short_revisions,
            package=package or "",
            user=user or "",
        )
        locks = Locks(Path(file), machines)
        if not dry_run:
            if adopt:
                _make_directory(Path(file))
            stack.enter_context(locks)
        adopted = _adopt(ctx, Path(file), adopt, machines, locks) if adopt is not None else None
        if adopted and dry_run:
            ctx.output.emit(_report(ctx, adopted, [p.address for p in adopted.state.members], is_changed=False))
            return
        site = Site(file, machines, package)
        session = DeploySession(ctx, site, wishes, backup, locks, yes=yes)
        if adopted:
            session.done, session.notes, session.is_changed = adopted.steps, adopted.notes, bool(adopted.steps)
        ctx.note(f"checking {', '.join(node.name for node in site.file.nodes)}")
        plan = _plan(ctx, site, session) if dry_run else _run(ctx, site, session)
        _finish(ctx, site, session, plan)


def _finish(ctx: CommandContext, site: Site, session: DeploySession, plan: Plan) -> None:
    """Print the result. Raises CommandError if something is left."""
    file, adopt = ctx.option("file"), ctx.option("adopt")
    if ctx.option("dry_run"):
        tunnels = _show_tunnels(ctx, site, plan.state)
    else:
        tunnels = _show_tunnels(ctx, site, site.state)
        if not tunnels:
            _warn_of_context(ctx, site)
        plan = replace(plan, steps=session.done, notes=session.notes)
    if ctx.output.format == "jsonl" and not plan.left:
        # The lines have only the steps.
        for text in (*plan.notes, *tunnels):
            ctx.output.warn(ctx.render(text))
    ctx.output.emit(_report(ctx, plan, site.endpoints, tunnels, is_changed=session.is_changed))
    if plan.left:
        kind = UnknownOutcomeError if session.is_changed else RefusedError
        code = session.failure.code if session.failure else "E_INCOMPLETE"
        advice = "correct that; " + (advise("then", "deploy", file) if adopt else _repeat(ctx, session))
        error = kind(f"not all machines match {file}", plan.left[0], advice, code=code)
        error.details = plan.left[1:]
        if session.failure and session.way_back:
            error.details = (*error.details, session.way_back)
        if ctx.output.format == "jsonl":
            error.details = (*error.details, *plan.notes, *tunnels)
        raise error


def _make_directory(path: Path) -> None:
    try:
        path.parent.mkdir(0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise cannot_write(str(path), error) from error


def _adopt(ctx: CommandContext, path: Path, host: str, machines: Machines, locks: Locks) -> Plan:
    """Make the directory match the machines, unless this is a dry run. Return that as a plan."""
    adoption = Adoption(path, host, machines, yes=ctx.option("yes"))
    plan = adoption.plan()
    if ctx.option("dry_run"):
        return plan
    ctx.note(*plan_lines(plan))
    confirmed = None
    # A colleague may deploy, or make a new CA, while the question is open.
    while plan.question and not ctx.option("yes") and plan.state != confirmed:
        if confirmed:
            ctx.note("the machines have changed while the question was open", *plan_lines(plan))
        confirm_plan(ctx, plan, locks)
        confirmed, adoption = plan.state, Adoption(path, host, machines, yes=True)
        plan = adoption.plan()
    if plan.steps and (aside := adoption.write()):
        plan.notes.append(f"your former files are in {aside}; copy any edits from there, and deploy")
        ctx.note(plan.notes[-1])
    return plan


def _check_options(ctx: CommandContext) -> None:
    for name, others in EXCLUSIONS.items():
        for other in others:
            is_given = ctx.option(other) is not None if other == "gateway" else ctx.option(other)
            if ctx.option(name) and is_given:
                what = f"--{name.replace('_', '-')} and --{other.replace('_', '-')} cannot be used together"
                raise UsageError(what, "they are different tasks", "use only one of them")
    given = [f"--{name}" for name in ("remove", "restore", "recover") if ctx.option(name)]
    if len(given) > 1:
        why = "a new cluster has exactly the nodes of the file, and one source"
        raise UsageError(f"{' and '.join(given)} cannot be used together", why, "use only one of them")
    if ctx.option("again") and not ctx.option("restore"):
        raise UsageError("--again needs --restore", "only a restore can be done again", "leave it out")
    if ctx.option("short_revisions") and not (ctx.option("restore") or ctx.option("recover")):
        raise UsageError("--short-revisions needs --restore or --recover", "revisions never fall", "leave it out")
    if not ctx.timeout:
        raise UsageError("--timeout cannot be 0", "machines need time to answer", "write 90s or 5m, or leave it out")


def _repeat(ctx: CommandContext, session: DeploySession) -> str:
    """Return the advice to continue. After a restore, --again would discard the new cluster's writes."""
    has_begun = any(step.action in (Do.NEW_ID, Do.OUTWAIT_LOCKS) for step in session.done)
    return "to continue: " + ctx.command_line(again=ctx.option("again") and not has_begun)


def _show_tunnels(ctx: CommandContext, site: Site, state: State) -> list[str]:
    """Print the advice on tunnels, and return it for the notes of the JSON result."""
    notes = tunnel_advice(site, state)
    for text in notes:
        ctx.note(text)
    return notes


def _plan(ctx: CommandContext, site: Site, session: DeploySession) -> Plan:
    """Return the plan of a dry run. It shows the tunnels even if it refuses a pending edit."""
    try:
        facts, plan = session.plan()
    except Interrupted:
        raise
    except CommandError:
        _show_tunnels(ctx, site, site.state)
        raise
    # `doctor` names this command if it cannot reach the old nodes.
    plan.notes += running_old_nodes(site, facts)
    return plan


def _run(ctx: CommandContext, site: Site, session: DeploySession) -> Plan:
    """Run the deployment. After the first change, no error keeps an exit code that means "nothing was changed"."""

    def progress() -> str:
        if not session.is_changed:
            return "nothing was changed"
        return f"the last finished step was: {session.done[-1]}" if session.done else "the first step was begun"

    def add_targets_advice(error: CommandError) -> None:
        # JSON output has the closing notes only in a result, and the next run would not repeat this one.
        if ctx.output.structured:
            error.details = (*error.details, *session.targets_advice)

    try:
        with tell_if_interrupted(lambda: ("interrupted", progress(), _repeat(ctx, session))):
            return session.run()
    except Interrupted as error:
        add_targets_advice(error)
        raise
    except CommandError as error:
        # The commands in the advice may need the tunnel.
        _show_tunnels(ctx, site, site.state)
        if not session.is_changed:
            raise
        advice = join("; ", filter(None, (error.next_step, _repeat(ctx, session))))
        partial = UnknownOutcomeError(error.what, error.why, advice, code=error.code)
        partial.details = (*error.details, progress(), *filter(None, [session.way_back]))
        if ctx.output.structured:
            partial.details = (*partial.details, *session.notes)
        add_targets_advice(partial)
        raise partial from None
    except OSError as error:
        kind = UnknownOutcomeError if session.is_changed else UsageError
        failure = kind(str(error), progress(), _repeat(ctx, session), code="E_FILE")
        add_targets_advice(failure)
        raise failure from error
    finally:
        for text in session.closing_notes():
            session.notes.append(text)
            ctx.note(text)


def _warn_of_context(ctx: CommandContext, site: Site) -> None:
    saved = load_contexts(config_path()).saved.get(site.file.name)
    if saved and saved.cluster_id != site.state.cluster_id and not is_own_context(saved, site.file):
        options = ("-e", ",".join(site.endpoints), "--credentials", admin_credentials(site.pki))
        ctx.note(
            advise(f"the context {site.file.name} is another cluster's; save a new one", "context set NAME", *options)
        )


def _report(
    ctx: CommandContext, plan: Plan, endpoints: list[str], tunnels: Sequence[str] = (), *, is_changed: bool
) -> Report:
    dry_run, steps, name = ctx.option("dry_run"), plan.steps, plan.state.name
    matches = not plan.left and not (dry_run and steps)
    outcome = f"{'matches' if matches else 'does not match'} {Path(ctx.option('file'))}"
    record, line = ctx.changed(
        bool(steps) if dry_run else is_changed,
        f"cluster {name} {'is retired' if matches and ctx.option('retire') else outcome}",
        cluster={"id": plan.state.cluster_id or None, "name": name},
        endpoints=endpoints,
        steps=[
            {
                "action": step.action.name.lower(),
                "nodes": [place.name for place in step.places],
                "addresses": [place.address for place in step.places],
                "text": step.text,
            }
            for step in steps
        ],
        left=plan.left,
        notes=[*plan.notes, *tunnels],
    )
    text = "\n".join(map(printable, [*(plan_lines(plan) if dry_run else []), line]))
    return Report("deploy", record, text, items="steps", item_schema="deploy.step", names=list(map(str, steps)))
