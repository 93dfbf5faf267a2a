"""raftctl tls init: the authority that signs a cluster's certificates."""

from contextlib import nullcontext
from typing import Annotated

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import CLUSTER_FILE
from raftctl.commands.tls.issued import DIRECTORY, DRY_RUN, find_pki
from raftctl.deploy.tls_install import INSTALL, USER, install, install_options, installing
from raftctl.deploy.tls_places import find_cluster_file, find_places, own_cluster_file
from raftctl.output.report import Report
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import RefusedError, UsageError
from raftnode.command_line.command import Opt
from raftnode.config.values import rfc3339
from raftnode.wire.address import parse_node_name
lazy from raftctl.pki.directory import Pki
lazy from raftctl.pki.rotation import forget, sign, trust

STEPS = ("trust", "sign", "forget")


@command("tls init", connects=True)
@installing
def init(
    ctx: CommandContext,
    *,
    cluster_file: Annotated[str, CLUSTER_FILE] = "cluster.toml",
    pki: Annotated[str | None, DIRECTORY] = None,
    name: Annotated[
        str | None, Opt("--name", "The cluster's name.", "NAME", default_text="the name in the cluster file")
    ] = None,
    rotate: Annotated[
        str | None, Opt("--rotate", "Rotate the CA of a running cluster, step by step.", "STEP", STEPS)
    ] = None,
    install_: Annotated[bool, INSTALL] = False,
    user: Annotated[str | None, USER] = None,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Create the certificate authority (CA) that signs the certificates of a cluster's nodes and clients.

    Anyone who has its key, ca.key, controls the cluster. Keep the key on this machine.

    For the steps of --rotate, see ROTATE THE CA in raft-operations(7).

    Example: raftctl tls init -f demo/cluster.toml
    """
    authority = find_pki(cluster_file, pki)
    if rotate is not None:
        _rotate(ctx, authority, rotate, cluster_file, installs=install_ and not dry_run, dry_run=dry_run)
        return
    if install_:
        raise UsageError("--install needs --rotate", "a new CA has no files for nodes", "leave out --install")
    cluster = _cluster_name(ctx, cluster_file, name, authority)
    with nullcontext() if dry_run else authority.changing():
        is_new = not authority.exists
        if not is_new and authority.cluster != cluster:
            raise RefusedError(
                f"{authority.directory} is the CA of another cluster",
                f"its cluster is {authority.cluster}, not {cluster}",
                "give another directory: --pki DIR",
                code="E_EXISTS",
            )
        if is_new and dry_run:
            authority.check_can_create()
        elif is_new:
            authority.create(cluster)
    _emit(ctx, authority, changes=is_new)
    if is_new and not dry_run:
        ctx.note(
            f"{authority.directory}/ca.key controls the cluster: keep it on this machine, and keep a copy offline",
            advise("issue the nodes' certificates", "tls node NAME...", *authority.option),
            advise("and the clients'", "tls client NAME --role ROLE", *authority.option),
        )


def _cluster_name(ctx: CommandContext, cluster_file: str, name: str | None, authority: Pki) -> str:
    file = find_cluster_file(ctx, cluster_file)
    found = name or (file.name if file is not None else "") or (authority.cluster if authority.exists else "")
    if not found:
        raise UsageError(
            "the CA needs the cluster's name",
            f"there is no {cluster_file}",
            "name the cluster file with -f, or the cluster with --name",
        )
    try:
        return parse_node_name(found)
    except ValueError as error:
        raise UsageError(f"{found!r} is not a valid cluster name", f"a name {error}", "give another --name") from error


def _rotate(
    ctx: CommandContext, authority: Pki, step: str, cluster_file: str, *, installs: bool, dry_run: bool
) -> None:
    authority.check_exists()
    option = install_options(ctx, authority) if installs else authority.option
    change, next_step = {
        "trust": (trust, advise("give each client its new ca.crt, then", "tls init --rotate sign", *option)),
        "sign": (sign, advise("renew all certificates", "tls renew --all", *option)),
        "forget": (forget, "give each client its new ca.crt"),
    }[step]
    if installs and step != "trust" and change(authority, dry_run=True):
        # These steps lock out a node that has missed the previous one.
        install(ctx, authority, cluster_file)
    with nullcontext() if dry_run else authority.changing():
        changed = change(authority, dry_run=dry_run)
    _emit(ctx, authority, changes=changed)
    if installs and step != "sign":
        install(ctx, authority, cluster_file, files=authority.authorities_file.name)
    elif step != "sign" and not dry_run:
        places = find_places(ctx, authority, own_cluster_file(ctx, authority, cluster_file))
        sources = dict.fromkeys(places.servers or ["each node"], authority.directory)
        ctx.note("copy ca.crt to the nodes:", *places.copy(sources, authority.authorities_file.name))
    ctx.note(next_step)


def _emit(ctx: CommandContext, authority: Pki, *, changes: bool) -> None:
    known = authority.authorities if authority.exists else []
    directory = str(authority.directory)
    record, line = ctx.changed(
        changes,
        f"CA in {directory}",
        directory=directory,
        authorities=[{"name": c.issuer, "serial": c.serial, "until": rfc3339(c.not_after)} for c in known],
    )
    ctx.output.emit(Report("tls.init", record, line, names=[directory]))
