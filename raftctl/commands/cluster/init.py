"""raftctl cluster init: a cluster file and formatted data directories for a cluster on this machine."""

import os
import re
import sys
from collections.abc import Iterator
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any, Final
from uuid import uuid4

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.launcher.backup import Backup, verified_backup
from raftctl.launcher.certificates import issue_all, save_context, turn_off
from raftctl.launcher.new_directory import FILE, check_unused, new_directory
from raftctl.launcher.taken_ports import free_base_port
from raftctl.local.cluster_files import (
    chosen_credentials,
    is_taken,
    load_cluster_file,
    local_credentials,
    tls_data_dirs,
)
from raftctl.offline.data_dir import storage_errors
from raftctl.output.report import Column, Report
from raftctl.pki import open_pki_beside
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError, ConflictError, RefusedError, UsageError
from raftnode.cli_common.text import name_list, path_word
from raftnode.command_line.command import Arg, Opt
from raftnode.config import paths
from raftnode.config.cluster_file import ClusterFile, ClusterNode, founders, render
from raftnode.config.data_files import IDENTITY, LOCAL_DATA, SETTINGS
from raftnode.config.settings import NodeSettings
from raftnode.provisioning.format import format_node
from raftnode.storage.data_dir import read_identity
from raftnode.wire.address import is_loopback, normal_address, parse_address, parse_member_address, parse_node_name

NODES: Final = 3
HOST: Final = "127.0.0.1"
BASE_PORT: Final = 7001


@command("cluster init")
def init(
    ctx: CommandContext,
    directory: Annotated[str, Arg("DIR", "The directory to create; it gets cluster.toml and the data.")],
    *,
    name: Annotated[str | None, Opt("--name", "The cluster's name.", "NAME", default_text="the name of DIR")] = None,
    nodes: Annotated[
        int | None, Opt("--nodes", "The number of nodes.", "N", bounds=(1, 99), default_text=str(NODES))
    ] = None,
    host: Annotated[
        str | None, Opt("--host", "The address that the nodes listen on.", "HOST", once=True, default_text=HOST)
    ] = None,
    base_port: Annotated[
        int | None,
        Opt(
            "--base-port",
            "The first node's port; the others follow.",
            "PORT",
            bounds=(1, 65535),
            default_text=f"{BASE_PORT}; with --restore, a free one",
        ),
    ] = None,
    tls: Annotated[
        bool | None,
        Opt(
            "--tls",
            "Create certificates for the nodes and an admin. This is the default if --host is not loopback, or if the "
            "backup's cluster had TLS.",
            negative="--no-tls",
        ),
    ] = None,
    restore: Annotated[
        str | None, Opt("--restore", "Start with the data of a backup; - reads standard input.", "FILE", once=True)
    ] = None,
    short_revisions: Annotated[
        bool, Opt("--short-revisions", "With --restore, state that revisions never had 16 digits.", minor=True)
    ] = False,
    if_not_exists: Annotated[
        bool, Opt("--if-not-exists", "Accept an existing cluster that fits the given options.")
    ] = False,
    dry_run: Annotated[bool, Opt("--dry-run", "Show what would be created, and create nothing.")] = False,
) -> None:
    """Create a cluster on this machine: write DIR/cluster.toml and format a data directory for each node.

    If DIR/cluster.toml already exists, the exit code is 6.

    With --tls, DIR/pki gets the CA and the credentials of admin, who has full access. A context with the cluster's name
    uses them. With --no-tls, each node.toml turns TLS off.

    With --restore, the cluster gets a new id, so that its revisions are above the backup's. No existing cluster or
    context changes. The ports are the first free ones of 7101, 7201 and so on that the backup's members do not have.
    If a port of --base-port is in use, the exit code is 8. See RESTORE ON THIS MACHINE in raft-operations(7).

    If the command is killed, DIR has a complete cluster or none. Repeat it, which also deletes the unfinished files.

    Example: raftctl cluster init demo --nodes 3 --base-port 7001
    """
    plan = _plan(directory, name, nodes or NODES, HOST if host is None else host, base_port or BASE_PORT)
    if tls is None and host is not None and not is_loopback(host):
        tls = True
    if restore == "":
        raise UsageError("--restore is empty", "a shell variable may be unset", "give the path of a backup")
    if short_revisions and restore is None:
        raise UsageError("--short-revisions needs --restore", "a new cluster's revisions begin at 1", "leave it out")
    if paths.exists(plan.path) and not if_not_exists:
        # Refuse before a backup on standard input is used up.
        raise _exists(plan, is_restore=restore is not None)
    with nullcontext() if restore is None else verified_backup(ctx, restore) as backup:
        if tls is None and backup is not None and backup.had_tls:
            tls = True
        if not paths.exists(plan.path) and _create(ctx, plan, backup, tls=tls, dry_run=dry_run):
            return
        if not if_not_exists:
            raise _exists(plan, is_restore=restore is not None)
    file = load_cluster_file(str(plan.path), warn=ctx.note)
    found = [*_differences(file, name, nodes, host, base_port), *_tls_differences(file, tls=tls)]
    if backup is not None and not backup.is_source_of(file):
        found.append("--restore is given, but it was not restored from that backup")
    if found:
        raise RefusedError(
            f"the cluster in {plan.path} does not fit the options",
            "; ".join(found),
            "to use it as it is, give options that fit; or choose another directory",
            code="E_EXISTS",
        )
    _emit(ctx, file, backup, changed=False)


def _exists(plan: ClusterFile, *, is_restore: bool) -> RefusedError:
    use = ("cluster up", path_word(plan.path.parent))
    next_step = advise("use it", *use) + "; or choose another directory"
    if is_restore:
        next_step = advise("a restore needs another directory; to use this cluster as it is", *use)
    why = "a second cluster in its place would orphan the first one's data"
    return RefusedError(f"{plan.path} already exists", why, next_step, code="E_EXISTS")


def _create(ctx: CommandContext, plan: ClusterFile, backup: Backup | None, *, tls: bool | None, dry_run: bool) -> bool:
    """Create the cluster, and report it. Return False if another command has created one there first."""
    has_tls = bool(tls)
    warnings: list[str] = []
    if backup is not None:
        cluster_id, warnings = backup.new_id(short_revisions=ctx.option("short_revisions"))
        plan = replace(_on_free_ports(ctx, plan, backup), id=cluster_id, given_id=cluster_id)
        warnings += backup.warnings(plan, has_tls=has_tls)
    if dry_run:
        check_unused(plan.path.parent, has_tls=has_tls)
    else:
        with new_directory(plan, has_tls=has_tls) as unfinished:
            if unfinished is None:
                return False
            _fill(ctx, unfinished, backup, tls=tls)
    for warning in warnings:
        ctx.output.warn(warning)
    if dry_run:
        _emit_plan(ctx, plan, backup, has_tls=has_tls)
        return True
    file = load_cluster_file(str(plan.path), warn=ctx.note)
    _emit(ctx, file, backup, changed=True)
    if has_tls:
        save_context(ctx, file, is_copy=backup is not None)
    return True


def _on_free_ports(ctx: CommandContext, plan: ClusterFile, backup: Backup) -> ClusterFile:
    """Return the plan with ports that do not lead to the backup's cluster, which may still run on this machine."""
    if ctx.option("base_port") is None and (port := free_base_port(plan, backup.ports())):
        host, _ = parse_address(plan.nodes[0].address)
        return replace(plan, nodes=_nodes(len(plan.nodes), host, port))
    if taken := [node.address for node in plan.nodes if is_taken(node.address)]:
        raise ConflictError(
            f"another program listens on {name_list(taken)}",
            "the new nodes could not start, and their clients might reach the old cluster",
            "stop that program, or use free ports: " + ctx.command_line(base_port=free_base_port(plan, backup.ports())),
            code="E_ADDRESS_IN_USE",
        )
    return plan


def _differences(
    file: ClusterFile, name: str | None, nodes: int | None, host: str | None, base_port: int | None
) -> Iterator[str]:
    """Yield how an existing cluster differs from the options. An option that was not given is None, and fits."""
    if name not in (None, file.name):
        yield f"--name is {name}, but its name is {file.name}"
    found = list(_layout_differences([node.address for node in file.nodes], nodes, host, base_port))
    # The line that has made a cluster still fits after its members have changed.
    if found and (not (first := _first_addresses(file)) or any(_layout_differences(first, nodes, host, base_port))):
        yield from found


def _first_addresses(file: ClusterFile) -> list[str]:
    """Return the addresses of the first members; none if none of them remains. Raises CommandError."""
    for node in file.nodes:
        if node.data_dir is not None and paths.exists(node.data_dir / IDENTITY):
            with storage_errors():
                identity = read_identity(node.data_dir)
            if identity.capacity == "voter":
                return [founder.address for founder in founders(identity.configuration, node.data_dir.parent)]
    return []


def _layout_differences(
    members: list[str], nodes: int | None, host: str | None, base_port: int | None
) -> Iterator[str]:
    if nodes not in (None, len(members)):
        yield f"--nodes is {nodes}, but it has {len(members)}"
    addresses = [normal_address(member) for member in members]
    hosts = {own_host for own_host, _ in addresses}
    if host is not None and hosts != {normal_address(_address(host, BASE_PORT))[0]}:
        yield f"--host is {host}, but it uses {', '.join(sorted(hosts))}"
    first_port = min(port for _, port in addresses)
    if base_port not in (None, first_port):
        yield f"--base-port is {base_port}, but its first port is {first_port}"


def _tls_differences(file: ClusterFile, *, tls: bool | None) -> Iterator[str]:
    """Yield the same for --tls and --no-tls. Raises CommandError if a node's settings cannot be read."""
    if tls is None:
        return
    with_tls = tls_data_dirs(file)
    if not tls and with_tls:
        yield "--no-tls is given, but it uses TLS"
    required = [path for path in with_tls if NodeSettings.load(path / SETTINGS).tls_mode != "optional"]
    if tls and (plain := [node.name for node in file.nodes if node.data_dir not in required]):
        yield f"--tls is given or follows from --host or the backup, but TLS is not required on {', '.join(plain)}"


def _address(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _plan(directory: str, name: str | None, nodes: int, host: str, base_port: int) -> ClusterFile:
    """Return the cluster file to write, its data directories relative to it. Raises UsageError."""
    if not directory:
        raise UsageError("DIR is empty", "a cluster needs a directory", "specify one; . is the current directory")
    if base_port > 65536 - nodes:
        raise UsageError(
            f"--base-port cannot be {base_port}",
            f"{nodes} consecutive ports are needed, and the highest port is 65535",
            f"use 1 to {65536 - nodes}, or omit it to use {BASE_PORT}",
        )
    base = re.sub(r"[^A-Za-z0-9_.-]+", "-", os.path.basename(os.path.abspath(directory))).strip("._-")
    cluster = name if name is not None else base[:63] or "raft"
    try:
        parse_node_name(cluster)
    except ValueError as error:
        raise UsageError(f"a cluster cannot be called {cluster!r}", f"a name {error}", "pass --name") from error
    made = _nodes(nodes, host, base_port)
    for node in made:
        try:
            parse_member_address(node.address)
        except ValueError as error:
            raise UsageError(
                f"--host cannot be {host!r}", f"the address {node.address!r} {error}", "pass --host"
            ) from error
    cluster_id = uuid4().hex
    return ClusterFile(Path(directory, FILE), cluster, cluster_id, cluster_id, made)


def _nodes(count: int, host: str, base_port: int) -> tuple[ClusterNode, ...]:
    return tuple(
        ClusterNode(i, f"n{i}", _address(host, base_port + i - 1), Path(LOCAL_DATA, f"n{i}"))
        for i in range(1, count + 1)
    )


def _fill(ctx: CommandContext, plan: ClusterFile, backup: Backup | None, *, tls: bool | None) -> None:
    """Make the data directories and the certificates beside the plan's path."""
    for node in plan.nodes:
        assert node.data_dir is not None, "each node of the plan has one"
        data_dir = plan.path.parent / node.data_dir
        try:
            if backup is None:
                format_node(plan, node.name, data_dir)
            else:
                backup.restore(ctx, plan, node, data_dir)
        except CommandError as error:
            error.what = f"cannot {'format' if backup is None else 'restore'} {node.name}: {error.what}"
            raise
        if tls is False:
            turn_off(data_dir)
    if tls:
        issue_all(open_pki_beside(str(plan.path)), plan, () if backup is None else backup.stored.revocations)


def _emit_plan(ctx: CommandContext, plan: ClusterFile, backup: Backup | None, *, has_tls: bool) -> None:
    ctx.note(*render(plan.name, plan.id, plan.nodes).splitlines())
    certificates = " with certificates" if has_tls else ""
    would = f"would write {plan.path} and format {len(plan.nodes)} data directories{certificates}"
    fields: dict[str, Any] = {"file": str(plan.path), "tls": has_tls}
    if backup is not None:
        would += f"\nwould restore {backup}"
        fields |= backup.record()
    ctx.output.emit(Report("cluster.init", *ctx.changed(True, would=would, **fields)))


def _emit(ctx: CommandContext, file: ClusterFile, backup: Backup | None, *, changed: bool) -> None:
    text = f"cluster {file.name} in {file.path}"
    if backup is not None and changed:
        text += f"\nrestored {backup}"
    record = ctx.changed(
        changed,
        text,
        file=str(file.path),
        cluster={"id": file.given_id, "name": file.name},
        nodes=[{"id": n.id, "name": n.name, "address": n.address, "data_dir": n.data_path} for n in file.nodes],
        **({} if backup is None else backup.record()),
    )
    columns = [Column(title) for title in ("NAME", "ID", "ADDRESS", "DATA DIRECTORY")]
    rows = [[n.name, str(n.id), n.address, n.data_path] for n in file.nodes]
    ctx.output.emit(Report("cluster.init", *record, columns, rows, names=[n.name for n in file.nodes]))
    if not changed:
        return
    if sys.platform != "linux":
        ctx.note("its nodes cannot start on this machine, because they need Linux; see MACOS in raftctl(1)")
        return
    start = ["cluster up", path_word(file.path.parent)]
    if (own := local_credentials(file)) != chosen_credentials(file):
        # RAFTCTL_CREDENTIALS has a certificate of another CA.
        start += ["--credentials", own]
    ctx.note(advise("start it", *start))
    if backup is not None:
        ctx.note("then run the export command that it prints, so that later commands ask this cluster")
