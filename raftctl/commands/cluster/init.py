"""raftctl cluster init: a cluster file and formatted data directories for a cluster on this machine."""

import os
import re
import shutil
import sys
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final
from uuid import uuid4

from raftctl.cli.command import Arg, Opt, command
from raftctl.cli.context import CommandContext
from raftctl.launcher.certificates import issue_all, new_pki, save_context, turn_off
from raftctl.local.atomic_write import PUBLIC, locked, whole_file
from raftctl.local.cluster_files import load_cluster_file, tls_data_dirs
from raftctl.offline.data_dir import storage_errors
from raftctl.output.report import Column, Report
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError, RefusedError, UsageError
from raftnode.cli_common.text import path_word
from raftnode.config import paths
from raftnode.config.cluster_file import ClusterFile, ClusterNode, founders, render
from raftnode.config.data_files import IDENTITY, LOCAL_DATA, SETTINGS
from raftnode.config.settings import NodeSettings
from raftnode.provisioning.format import format_node
from raftnode.storage.data_dir import read_identity
from raftnode.wire.address import is_loopback, normal_address, parse_member_address, parse_node_name

if TYPE_CHECKING:
    from raftctl.pki.directory import Pki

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
            default_text=str(BASE_PORT),
        ),
    ] = None,
    tls: Annotated[
        bool | None,
        Opt(
            "--tls",
            "Create certificates for the nodes and an admin. This is the default if --host is not loopback.",
            negative="--no-tls",
        ),
    ] = None,
    if_not_exists: Annotated[
        bool, Opt("--if-not-exists", "Accept an existing cluster that fits the given options.")
    ] = False,
    dry_run: Annotated[bool, Opt("--dry-run", "Show what would be created, and create nothing.")] = False,
) -> None:
    """Create a cluster on this machine: write DIR/cluster.toml and format a data directory for each node.

    If DIR/cluster.toml already exists, the exit code is 6.

    With --tls, DIR/pki gets the CA and the credentials of admin, who has full access. A context with the cluster's name
    uses them. With --no-tls, each node.toml turns TLS off.

    Example: raftctl cluster init demo --nodes 3 --base-port 7001
    """
    plan = _plan(directory, name, nodes or NODES, HOST if host is None else host, base_port or BASE_PORT)
    if tls is None and host is not None and not is_loopback(host):
        tls = True
    has_tls = bool(tls)
    path, pki = str(plan.path), None
    with nullcontext() if dry_run else locked(path):
        exists = paths.exists(path)
        if exists and not if_not_exists:
            raise RefusedError(
                f"{path} already exists",
                "a second cluster in its place would orphan the first one's data",
                advise("use it", "cluster up", path_word(plan.path.parent)) + "; or choose another directory",
                code="E_EXISTS",
            )
        if dry_run and not exists:
            ctx.note(*render(plan.name, plan.id, plan.nodes).splitlines())
            certificates = " with certificates" if has_tls else ""
            would = f"would write {path} and format {len(plan.nodes)} data directories{certificates}"
            ctx.output.emit(Report("cluster.init", *ctx.changed(True, would=would, file=path, tls=has_tls)))
            return
        if not exists:
            pki = new_pki(plan) if has_tls else None
            _make(plan, pki, turn_tls_off=tls is False)
    file = load_cluster_file(path, warn=ctx.note)
    if exists and (found := [*_differences(file, name, nodes, host, base_port), *_tls_differences(file, tls=tls)]):
        raise RefusedError(
            f"the cluster in {path} does not fit the options",
            "; ".join(found),
            "to use it as it is, give options that fit; or choose another directory",
            code="E_EXISTS",
        )
    _emit(ctx, file, changed=not exists)
    if pki is not None:
        save_context(ctx, file, pki)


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
        yield f"--tls is given or follows from --host, but TLS is not required on {', '.join(plain)}"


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
    made = [
        ClusterNode(i, f"n{i}", _address(host, base_port + i - 1), Path(LOCAL_DATA, f"n{i}"))
        for i in range(1, nodes + 1)
    ]
    for node in made:
        try:
            parse_member_address(node.address)
        except ValueError as error:
            raise UsageError(
                f"--host cannot be {host!r}", f"the address {node.address!r} {error}", "pass --host"
            ) from error
    cluster_id = uuid4().hex
    return ClusterFile(Path(directory, "cluster.toml"), cluster, cluster_id, cluster_id, tuple(made))


def _make(plan: ClusterFile, pki: "Pki | None", *, turn_tls_off: bool) -> None:
    """Format the data directories, then write cluster.toml: if it exists, the cluster is complete."""
    data = plan.path.parent / LOCAL_DATA
    if paths.is_directory(data) and os.listdir(data):
        raise RefusedError(
            f"{data} is not empty",
            "it contains data of a cluster whose cluster.toml is missing",
            "move it away, or choose another directory",
            code="E_EXISTS",
        )
    with whole_file(str(plan.path), mode=PUBLIC) as write:
        write(render(plan.name, plan.id, plan.nodes).encode())
        made = not paths.exists(data)
        try:
            for node in plan.nodes:
                _format(plan, node)
                if turn_tls_off:
                    turn_off(plan.path.parent / f"{node.data_dir}")
            if pki is not None:
                issue_all(pki, plan)
        except BaseException:
            for directory in [*([data] if made else data.iterdir()), *([pki.directory] if pki is not None else [])]:
                shutil.rmtree(directory, ignore_errors=True)
            raise


def _format(plan: ClusterFile, node: ClusterNode) -> None:
    assert node.data_dir is not None, "each node of the plan has one"
    try:
        format_node(plan, node.name, plan.path.parent / node.data_dir)
    except CommandError as error:
        error.what = f"cannot format {node.name}: {error.what}"
        raise


def _emit(ctx: CommandContext, file: ClusterFile, *, changed: bool) -> None:
    record = ctx.changed(
        changed,
        f"cluster {file.name} in {file.path}",
        file=str(file.path),
        cluster={"id": file.given_id, "name": file.name},
        nodes=[{"id": n.id, "name": n.name, "address": n.address, "data_dir": n.data_path} for n in file.nodes],
    )
    columns = [Column(title) for title in ("NAME", "ID", "ADDRESS", "DATA DIRECTORY")]
    rows = [[n.name, str(n.id), n.address, n.data_path] for n in file.nodes]
    ctx.output.emit(Report("cluster.init", *record, columns, rows, names=[n.name for n in file.nodes]))
    if changed and sys.platform == "linux":
        ctx.note(advise("start it", "cluster up", path_word(file.path.parent)))
    elif changed:
        ctx.note("its nodes cannot start on this machine, because they need Linux; see MACOS in raftctl(1)")
