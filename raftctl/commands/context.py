"""raftctl context and config: saved clusters, and the endpoints, credentials and settings that are in use."""

import os
import shlex
from operator import itemgetter
from typing import Annotated, Any, Final

from raftctl.cli.command import CREDENTIALS, ENDPOINT_FLAGS, command
from raftctl.cli.context import CommandContext
from raftctl.cluster.fetch import ROUND_S, fetch_view, take_details
from raftctl.cluster.view import find_one_member
from raftctl.local.contexts import (
    Contexts,
    EndpointSource,
    changing_contexts,
    config_path,
    find_context,
    load_contexts,
    parse_endpoints,
    share_address,
)
from raftctl.local.overrides import check_choice, override_warning
from raftctl.local.target import Flags, Origin, Target, endpoint_origins, find_target
from raftctl.output.report import Column, Json, Report, list_report
from raftctl.output.text import escape_text
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError, NotFound, UsageError
from raftnode.cli_common.text import printable
from raftnode.client.variables import variables_for
from raftnode.command_line.command import Arg, Opt

NAME: Final = Arg("CONTEXT", "The context's name.")
DRY_RUN: Final = Opt("--dry-run", "Show whether anything would change, and save nothing.")


COLUMNS: Final = (
    Column("CURRENT", of=lambda context: "*" if context["current"] else None),
    Column("NAME", of=itemgetter("name")),
    Column("ENDPOINTS", of=lambda context: ",".join(context["endpoints"])),
    Column("CREDENTIALS", of=itemgetter("credentials")),
)


@command("context list")
def list_contexts(ctx: CommandContext) -> None:
    """List the saved contexts. The current one is marked with a star.

    Example: raftctl context list
    """
    ctx.warn_of_contexts()
    contexts = load_contexts(config_path())
    if contexts.current in contexts.saved:
        _warn_if_overridden(ctx, contexts)
    found = [
        {
            "name": name,
            "endpoints": list(saved.endpoints),
            "current": name == contexts.current,
            "credentials": saved.credentials or None,
        }
        for name, saved in sorted(contexts.saved.items())
    ]
    data = {"current": contexts.current or None, "contexts": found}
    ctx.output.emit(list_report("context.list", data, "contexts", "context", COLUMNS, name="name"))


@command("context set")
def set_(
    ctx: CommandContext,
    name: Annotated[str, NAME],
    *,
    endpoint: Annotated[tuple[str, ...], Opt(ENDPOINT_FLAGS, "A node, host:port; may be repeated.", "HOST:PORT")] = (),
    cluster_id: Annotated[
        str | None, Opt("--cluster-id", "The cluster's id; commands then talk to no other cluster.", "ID")
    ] = None,
    credentials: Annotated[str | None, CREDENTIALS] = None,
    token_file: Annotated[
        str | None, Opt("--token-file", "A file with a token, for credentials without a certificate.", "FILE")
    ] = None,
    use_: Annotated[bool, Opt("--use", "Also make it the current context.")] = False,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Save a context: a name for a cluster's endpoints. The first saved context becomes the current one.

    Only the paths of credentials and tokens are saved. In an existing context, an omitted option keeps its value, and
    an empty one, such as --credentials "", removes it. If none of its addresses stays, it loses its cluster id.

    Without --cluster-id, the first cluster that answers a command supplies the id. --use fails as `context use` does,
    and then saves nothing.

    Example: raftctl context set prod --endpoint 10.0.0.1:7001 --endpoint 10.0.0.2:7001
    """
    if not name.strip():
        raise UsageError(
            "a context needs a name", f"{name!r} is none", advise("give one", "context set NAME --endpoint HOST:PORT")
        )
    addresses = parse_endpoints(endpoint) if endpoint else ()
    credentials, token_file = (os.path.abspath(path) if path else path for path in (credentials, token_file))
    with changing_contexts(config_path(), dry_run=dry_run) as contexts:
        before = contexts.saved.get(name, EndpointSource(()))
        if not addresses and not before.endpoints:
            raise UsageError(
                "a context needs an endpoint",
                "none was given",
                ctx.command_line(endpoint=("HOST:PORT",)),
            )
        has_moved = bool(addresses) and not share_address(addresses, before.endpoints)
        kept_id = "" if has_moved else before.cluster_id
        saved = EndpointSource(
            addresses or before.endpoints,
            kept_id if cluster_id is None else cluster_id,
            before.credentials if credentials is None else credentials,
            before.token_file if token_file is None else token_file,
        )
        is_chosen = use_ or not contexts.saved
        current = name if is_chosen else contexts.current
        changed = (before, contexts.current) != (saved, current)
        contexts.saved[name] = saved
        contexts.current = current
        if use_:
            check_choice(name, contexts)
    is_same_cluster = bool(cluster_id) and cluster_id == before.cluster_id
    if has_moved and not is_same_cluster:
        _say_what_is_kept(ctx, before, saved)
    if is_chosen:
        _warn_if_overridden(ctx, contexts)
    _emit(ctx, "context.set", name, changes=changed)


@command("context use")
def use(ctx: CommandContext, name: Annotated[str, NAME], *, dry_run: Annotated[bool, DRY_RUN] = False) -> None:
    """Make a saved context the current one.

    It fails if a variable such as RAFTCTL_ENDPOINTS would override the context's cluster or credentials.
    lock, elect and kv watch set such variables for their program.

    Example: raftctl context use prod
    """
    path = config_path()
    with changing_contexts(path, dry_run=dry_run) as contexts:
        find_context(contexts, name, path)
        check_choice(name, contexts)
        changed = contexts.current != name
        contexts.current = name
    _emit(ctx, "context.use", name, changes=changed)


@command("context delete")
def delete(
    ctx: CommandContext,
    name: Annotated[str, NAME],
    *,
    if_exists: Annotated[bool, Opt("--if-exists", "Do not fail if there is no such context.")] = False,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Delete a saved context.

    Example: raftctl context delete prod --if-exists
    """
    path = config_path()
    with changing_contexts(path, dry_run=dry_run) as contexts:
        changed, was_current = name in contexts.saved, False
        if changed or not if_exists:
            try:
                find_context(contexts, name, path)
            except NotFound as error:
                error.next_step = "pass --if-exists to ignore a missing context; " + error.next_step
                raise
            del contexts.saved[name]
            if was_current := contexts.current == name:
                contexts.current = ""
    _emit(ctx, "context.delete", name, changes=changed)
    if was_current and contexts.saved and not dry_run:
        ctx.note(advise("no context is selected now; choose one", "context use NAME"))


@command("context show")
def show(
    ctx: CommandContext,
    name: Annotated[str | None, Arg("CONTEXT", "The context.", default_text="the current one")] = None,
    *,
    export: Annotated[bool, Opt("--export", "Print a shell command that sets the context's variables.")] = False,
) -> None:
    """Show a context's endpoints and credentials.

    `eval "$(raftctl context show prod --export)"` sets the context's variables, and clears those of another cluster.
    Use it for a program that calls `Client.from_environment()`, which reads no contexts.

    Example: raftctl context show prod
    """
    if export and ctx.common.get("output"):
        raise UsageError("--export cannot be combined with --output", "it prints a shell command", "leave out --output")
    ctx.warn_of_contexts()
    path = config_path()
    contexts = load_contexts(path)
    chosen = name or contexts.current
    if not chosen:
        raise NotFound("no context is selected", f"{path} names none", advise("choose one", "context use NAME"))
    saved = find_context(contexts, chosen, path)
    if export:
        # Unlike our quote(), shlex writes only what every POSIX shell reads.
        assignments = [f"{variable}={shlex.quote(value)}" for variable, value in variables_for(saved).items()]
        ctx.output.emit_text(f"export {' '.join(assignments)}")
        return
    if chosen == contexts.current:
        _warn_if_overridden(ctx, contexts)
    ctx.output.emit(
        Report(
            "context.show",
            {
                "name": chosen,
                "endpoints": list(saved.endpoints),
                "cluster_id": saved.cluster_id or None,
                "current": chosen == contexts.current,
                "credentials": saved.credentials or None,
                "token_file": saved.token_file or None,
            },
            columns=[Column("NAME"), Column("ENDPOINTS"), Column("CLUSTER ID"), Column("CREDENTIALS")],
            rows=[[chosen, ",".join(saved.endpoints), saved.cluster_id or None, saved.credentials or None]],
            names=[chosen],
        )
    )


def _warn_if_overridden(ctx: CommandContext, contexts: Contexts) -> None:
    if warning := override_warning(contexts):
        ctx.output.warn(warning)


def _say_what_is_kept(ctx: CommandContext, before: EndpointSource, saved: EndpointSource) -> None:
    """If a context now names another cluster, say what in it still belongs to the old one."""
    options = {"credentials": "--credentials", "token_file": "--token-file"}
    kept = [name for name in options if getattr(saved, name) and getattr(saved, name) == getattr(before, name)]
    if kept:
        remove = " ".join(f"{options[name]} ''" for name in kept)
        ctx.note(
            f"kept: {', '.join(getattr(saved, name) for name in kept)}; for another cluster, repeat it with {remove}"
        )


def _emit(ctx: CommandContext, schema: str, name: str, *, changes: bool) -> None:
    # Warn only now, because the change may have repaired a flaw.
    ctx.warn_of_contexts()
    record, line = ctx.changed(changes, f"context {name}")
    ctx.output.emit(Report(schema, {"name": name, **record}, line, names=[name]))


@command("config explain")
def explain(
    ctx: CommandContext,
    *,
    endpoint: Annotated[
        tuple[str, ...], Opt(ENDPOINT_FLAGS, "Show what a command would use with it.", "HOST:PORT")
    ] = (),
    context: Annotated[str | None, Opt("--context", "Show what a command would use with it.", "CONTEXT")] = None,
    credentials: Annotated[str | None, CREDENTIALS] = None,
) -> None:
    """Show every source of endpoints, in order of precedence, and which one is used.

    It also shows the cluster id and the credentials. See CHOOSING A CLUSTER in raftctl(1).

    Example: RAFTCTL_ENDPOINTS=10.0.0.1:7001 raftctl config explain
    """
    ctx.warn_of_contexts()
    flags = Flags(endpoint, context, credentials=credentials)
    flags.check()
    places = [(origin.name, *_look(origin)) for origin in endpoint_origins(flags)]
    winner, _, problem = places[0]
    target = Target() if problem else find_target(flags)
    ctx.output.emit(
        Report(
            "config.explain",
            {
                "contexts_file": config_path(),
                "endpoints": list(target.endpoints),
                "source": winner,
                "problem": problem,
                "cluster_id": target.cluster_id or None,
                "cluster_id_source": target.id_origin.name or None,
                "credentials": target.credentials or None,
                "credentials_source": target.credentials_origin.name or None,
                "token_file": target.token_file or None,
                "token_source": target.token_origin.name or None,
                "places": [
                    {"place": name, "endpoints": list(found), "won": number == 0, "problem": problem}
                    for number, (name, found, problem) in enumerate(places)
                ],
            },
            title=_sources(target),
            columns=[Column("USED"), Column("PLACE"), Column("ENDPOINTS")],
            rows=[
                ["no" if number else "yes", name, f"broken: {problem}" if problem else ",".join(found)]
                for number, (name, found, problem) in enumerate(places)
            ],
            items="places",
            item_schema="config.place",
            names=list(target.endpoints),
        )
    )


def _sources(target: Target) -> str:
    """Return a line with the origin of each value that the target has besides its endpoints."""
    found = (
        ("credentials", target.credentials, target.credentials_origin),
        ("token", target.token_file, target.token_origin),
        ("cluster id", target.cluster_id, target.id_origin),
    )
    return "\n".join(printable(f"{what}: {value}, from {origin.name}") for what, value, origin in found if value)


def _look(place: Origin) -> tuple[tuple[str, ...], str | None]:
    """Return the endpoints that a place names, and what is wrong with it."""
    try:
        return place.read().endpoints, None
    except CommandError as error:
        return (), f"{error.what}: {error.why}"


def _others(setting: Json) -> str | None:
    return ", ".join(f"{escape_text(name)}: {value}" for name, value in setting["others"].items()) or None


SETTING_COLUMNS: Final = (
    *map(Column, ("SETTING", "VALUE")),
    Column("FROM", of="source"),
    Column("AFTER RESTART", of=itemgetter("after_restart")),
    Column("OTHERS", of=_others),
)


@command("config effective", connects=True, from_bundle=True)
def effective(
    ctx: CommandContext,
    node: Annotated[str | None, Arg("MEMBER", "The member to ask.", default_text="the leader")] = None,
) -> None:
    """Show the settings that a running node uses, the source of each, and the nodes that have a different value.

    It also shows values that were changed in the file but need a restart.

    Example: raftctl config effective n1
    """
    with ctx.cluster() as cluster:
        view = fetch_view(cluster, ROUND_S)
        answering = sorted((m for m in view.members if m.status is not None), key=lambda m: m.role != "leader")
        chosen = answering[0] if node is None else find_one_member(view, node)
        details = take_details(cluster, answering)
        if chosen.id not in details and node is not None:
            details |= take_details(cluster, [chosen])
        elif chosen.id not in details:
            late = chosen.name
            chosen = next(m for m in answering if m.id in details)
            ctx.note(f"{late} did not report its settings: these are the settings of {chosen.name}")
    view.warn_if_stale(ctx.output.warn)
    own = details[chosen.id]
    settings: list[dict[str, Any]] = [
        {
            "setting": key,
            "value": value,
            "source": "file" if key in own.set_in_file else "default",
            "after_restart": own.waiting_settings.get(key),
            "others": {
                m.name: details[m.id].settings.get(key)
                for m in answering
                if m.id in details and details[m.id].settings.get(key) != value
            },
        }
        for key, value in own.settings.items()
    ]
    problem = own.settings_problem or None
    data = {"node": chosen.name, "file": own.settings_file, "problem": problem, "settings": settings}
    title = f"{escape_text(chosen.name)}, settings file: {escape_text(own.settings_file)}"
    ctx.output.emit(
        list_report(
            "config.effective", data, "settings", "config.setting", SETTING_COLUMNS, name="setting", title=title
        )
    )
    if own.settings_problem:
        ctx.note(
            f"the node would reject the file now: {own.settings_problem}", "the node keeps the settings shown above"
        )
