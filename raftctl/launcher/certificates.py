"""TLS for a cluster on this machine: certificates and a context that uses them, or a setting that turns TLS off."""

import os
from collections.abc import Collection, Mapping, Sequence, Set
from pathlib import Path

from raftctl.cli.context import CommandContext
from raftctl.launcher.settings import settings_text, write_settings
from raftctl.local.cluster_files import local_credentials, tls_data_dirs
from raftctl.local.contexts import EndpointSource, changing_contexts, config_path
from raftctl.pki import open_pki_beside
from raftctl.pki.admins import admin_name
from raftctl.pki.rules import CLIENT_DAYS, NODE_DAYS
from raftnode.cli_common.advice import advise, raftctl
from raftnode.cli_common.errors import CommandError, RefusedError
from raftnode.config import data_files
from raftnode.config.access_file import ACCESS_FILE
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.config.paths import exists
from raftnode.config.tls_path import tls_dir_of
from raftnode.provisioning.format import formatting
from raftnode.storage.data_dir import read_boots
from raftnode.wire.gateway import gateway_identity
from raftnode.wire.identity import CLIENT, NODE, Identity
from raftnode.wire.revocations import by_serial
lazy from raftctl.pki.directory import Pki
lazy from raftnode.wire.tls import Certificate


def issue_all(pki: Pki, plan: ClusterFile, revocations: Collection[str] = ()) -> None:
    """Make the authority, an admin's certificate, and a certificate in each node's data directory.

    `revocations` are those of a backup, which may have the name admin.
    """
    pki.add_revocations(revocations)
    with pki.changing():
        pki.create(plan.name)
        pki.issue(Identity(plan.name, CLIENT, admin_name(pki), ("admin",)), CLIENT_DAYS, pki.signer)
        for node in plan.nodes:
            assert node.data_dir is not None, "each node of the plan has one"
            _issue_node(pki, node)
            pki.install(node.name, plan.path.parent / node.data_dir / data_files.TLS)


def _issue_node(pki: Pki, node: ClusterNode) -> None:
    pki.issue(Identity(pki.cluster, NODE, node.name), NODE_DAYS, pki.signer, node.address.rpartition(":")[0])


def needs_certificate(file: ClusterFile, node: ClusterNode, revocations: Set[str], *, is_new: bool) -> bool:
    """Return whether a node lacks the certificate that its cluster needs. Raises CommandError if it cannot get one.

    A node that `is_new` may have the revoked or expired certificate of a former member, which does not count. A member
    keeps such a certificate, because it may have been locked out on purpose. The same goes for its gateway's.
    `revocations` are those of the running cluster, which the CA's directory may lack.
    """
    if not tls_data_dirs(file):
        return False
    directory, pki = tls_dir_of(node.data_path), open_pki_beside(str(file.path))
    if is_new and pki.exists and _has_revoked_gateway(pki, node, revocations) and pki.can_sign:
        return True
    is_revoked = False
    if exists(installed := directory / f"{NODE}.crt"):
        if not is_new:
            return False
        certificate = pki.certificates_in(installed)[0]
        is_revoked = by_serial(certificate.serial) in revocations
        if not is_revoked and (not pki.exists or pki.is_usable(certificate)):
            return False
    if pki.exists and _is_issued(pki, node, revocations):
        return True
    if not pki.exists or not pki.can_sign:
        is_revoked = is_revoked or (pki.exists and node.name in pki.current)
        raise RefusedError(
            f"{node.name} needs a {'new ' * is_revoked}certificate, and {pki.directory} has no CA with its key",
            "its last one is revoked or has expired" if is_revoked else "the other nodes use TLS",
            f"put its TLS files into {directory}, and repeat the command with its name; "
            + advise("the machine that has the CA makes them", "tls renew" if is_revoked else "tls node", node.name),
        )
    pki.check_can_sign()
    return True


def _is_revoked(pki: Pki, certificate: Certificate, revocations: Set[str]) -> bool:
    return pki.is_revoked(certificate) or by_serial(certificate.serial) in revocations


def _has_revoked_gateway(pki: Pki, node: ClusterNode, revocations: Set[str]) -> bool:
    current = pki.gateways.get(gateway_identity(pki.cluster, node.name).name)
    return current is not None and _is_revoked(pki, current, revocations)


def _issue_gateway(pki: Pki, node: ClusterNode) -> None:
    pki.issue(gateway_identity(pki.cluster, node.name), NODE_DAYS, pki.signer, node.address.rpartition(":")[0])


def _is_issued(pki: Pki, node: ClusterNode, revocations: Set[str]) -> bool:
    """Return whether the CA's directory has a usable certificate for a node. Raises if another holder has its name."""
    current = pki.current.get(node.name)
    if current is None:
        pki.check_name(node.name)
        return False
    if current.identity != Identity(pki.cluster, NODE, node.name):
        why = f"{pki.directory / node.name} has the credentials of a {current.identity.kind} with that name"
        raise RefusedError(f"a node cannot be called {node.name}", why, "choose another name", code="E_EXISTS")
    return pki.is_usable(current) and not _is_revoked(pki, current, revocations)


def give_certificate(
    ctx: CommandContext, file: ClusterFile, node: ClusterNode, revocations: Set[str], *, is_new: bool
) -> None:
    """Put a certificate into the data directory of a node that `needs_certificate()`."""
    pki = open_pki_beside(str(file.path))
    with pki.changing(), formatting(Path(node.data_path)):
        if is_new and _has_revoked_gateway(pki, node, revocations) and pki.can_sign:
            _issue_gateway(pki, node)
        if not _is_issued(pki, node, revocations):
            if (old := pki.current.get(node.name)) is not None and _is_revoked(pki, old, revocations):
                ctx.output.warn(f"warning: the last certificate of {node.name} was revoked, so it gets a new one")
            _issue_node(pki, node)
        pki.install(node.name, Path(node.data_path, data_files.TLS))


def give_access_file(file: ClusterFile, node: ClusterNode) -> None:
    """Give a node that has never run the CA's present access.toml, which may have changed since its certificate."""
    pki, directory = open_pki_beside(str(file.path)), tls_dir_of(node.data_path)
    is_first_start = exists(directory / f"{NODE}.crt") and read_boots(node.data_path) == 0
    if is_first_start and pki.exists and pki.cluster == file.name and pki.access.digest:
        pki.write(directory / ACCESS_FILE, pki.read(pki.access_file))


def gateway_credentials(file: ClusterFile, nodes: Sequence[ClusterNode]) -> Mapping[str, str]:
    """Return the directory of each node's gateway in the CA's directory, and issue the missing certificates."""
    pki, directories = open_pki_beside(str(file.path)), {}
    pki.check_exists()
    with pki.changing():
        for node in nodes:
            identity = gateway_identity(pki.cluster, node.name)
            if identity.name not in pki.gateways:
                pki.check_name(identity.name)
                _issue_gateway(pki, node)
            directories[node.name] = os.path.abspath(pki.directory / identity.name)
    return directories


def turn_off(data_dir: Path) -> None:
    """Write a node.toml that turns TLS off and explains what that means."""
    write_settings(data_dir, settings_text({"tls.mode": "off"}))


def save_context(ctx: CommandContext, file: ClusterFile, *, is_copy: bool) -> None:
    """Save a context with the cluster's name and the admin's credentials, unless that name is taken.

    It becomes current if no context is, unless the cluster `is_copy` of one that commands may reach without a context.
    Errors are only reported, because the cluster already exists.
    """
    credentials = os.path.abspath(local_credentials(file))
    found = EndpointSource(tuple(node.address for node in file.nodes), file.id, credentials)
    reason = "another cluster's context has that name"
    try:
        with changing_contexts(config_path(), dry_run=False) as contexts:
            if file.name not in contexts.saved or contexts.saved[file.name].cluster_id == file.id:
                contexts.saved[file.name] = found
                if is_copy:
                    ctx.note(advise("ask it through its context", "status --context", file.name))
                    return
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
