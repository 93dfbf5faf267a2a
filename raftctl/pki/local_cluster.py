"""TLS for a cluster on this machine: certificates and a context that uses them, or a setting that turns TLS off."""

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from raftctl.cli.context import CommandContext
from raftctl.local.atomic_write import whole_file
from raftctl.local.contexts import EndpointSource, changing_contexts, config_path
from raftctl.pki import open_pki_beside
from raftctl.pki.rules import CLIENT_DAYS, NODE_DAYS
from raftnode.cli_common.advice import advise, raftctl
from raftnode.cli_common.errors import CommandError, RefusedError
from raftnode.config import data_files
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.config.paths import exists
from raftnode.config.settings import template
from raftnode.wire.gateway import gateway_identity
from raftnode.wire.identity import CLIENT, NODE, Identity

if TYPE_CHECKING:
    from raftctl.pki.directory import Pki

ADMIN: Final = "admin"

_OFF: Final = 'mode = "off"'
_WARNING: Final = (
    "# Anyone who can reach this node's port can read and change everything. To use TLS, see node.toml(5)."
)


def new_pki(plan: ClusterFile) -> "Pki":
    """Return the new cluster's authority, without creating it yet. Raises CommandError if it cannot be created."""
    pki = open_pki_beside(str(plan.path))
    if exists(pki.directory):
        raise RefusedError(
            f"{pki.directory} exists already",
            "it may be the CA of a cluster whose cluster.toml is missing",
            "move it away, or choose another directory",
            code="E_EXISTS",
        )
    return pki


def issue_all(pki: "Pki", plan: ClusterFile) -> None:
    """Make the authority, an admin's certificate, and a certificate in each node's data directory."""
    with pki.changing():
        pki.create(plan.name)
        signer = pki.signer
        pki.issue(Identity(plan.name, CLIENT, ADMIN, ("admin",)), CLIENT_DAYS, signer)
        for node in plan.nodes:
            assert node.data_dir is not None, "each node of the plan has one"
            pki.issue(Identity(plan.name, NODE, node.name), NODE_DAYS, signer, node.address.rpartition(":")[0])
            pki.install(node.name, plan.path.parent / node.data_dir / data_files.TLS)


def gateway_credentials(file: ClusterFile, nodes: Sequence[ClusterNode]) -> Mapping[str, str]:
    """Return the directory of each node's gateway in the CA's directory, and issue the missing certificates."""
    pki, directories = open_pki_beside(str(file.path)), {}
    pki.check_exists()
    with pki.changing():
        for node in nodes:
            identity = gateway_identity(pki.cluster, node.name)
            if identity.name not in pki.gateways:
                pki.check_name(identity.name)
                pki.issue(identity, NODE_DAYS, pki.signer, node.address.rpartition(":")[0])
            directories[node.name] = os.path.abspath(pki.directory / identity.name)
    return directories


def turn_off(data_dir: Path) -> None:
    """Write a node.toml that turns TLS off and explains what that means."""
    text = template({"tls.mode": "off"}).replace(_OFF, f"{_WARNING}\n{_OFF}")
    with whole_file(str(data_dir / data_files.SETTINGS), replace=True, keep_access=True) as write:
        write(text.encode())


def save_context(ctx: CommandContext, file: ClusterFile, pki: "Pki") -> None:
    """Save a context with the cluster's name and the admin's credentials, unless that name is taken.

    Errors are only reported, because the cluster already exists.
    """
    credentials = os.path.abspath(pki.directory / ADMIN)
    found = EndpointSource(tuple(node.address for node in file.nodes), file.id, credentials)
    reason = "another cluster's context has that name"
    try:
        with changing_contexts(config_path(), dry_run=False) as contexts:
            if file.name not in contexts.saved or contexts.saved[file.name].cluster_id == file.id:
                contexts.saved[file.name] = found
                contexts.current = contexts.current or file.name
                if contexts.current != file.name:
                    ctx.note(advise("use its context", "context use", file.name))
                return
    except CommandError as error:
        reason = f"{error.what}: {error.why}"
    ctx.note(
        f"no context {file.name} was saved: {reason}",
        "save one: "
        + raftctl(
            "context set NAME -e", ",".join(found.endpoints), "--credentials", credentials, "--cluster-id", file.id
        ),
    )
