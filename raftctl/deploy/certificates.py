"""The certificates of a deployment, in pki/ beside the cluster file."""

import hashlib
import os
import time
from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING

from raftctl.deploy.facts import IssuedFiles, MachineReport, place_of
from raftctl.deploy.steps import ADMIN
from raftctl.pki.rules import CLIENT_DAYS, NODE_DAYS, certificate_host, is_due, lifetime_days
from raftnode.cli_common.errors import UsageError
from raftnode.config.access_file import render_revoked
from raftnode.config.cluster_file import ClusterFile
from raftnode.wire.gateway import GATEWAY_SUFFIX, gateway_identity
from raftnode.wire.identity import CLIENT, NODE, Identity

if TYPE_CHECKING:
    from raftctl.pki.directory import Pki


def files_of(pki: "Pki", name: str) -> dict[str, bytes]:
    """Return the TLS files for the machine of a node or gateway."""
    return {file: pki.read(path) for file, path in pki.files_of(name).items()}


def issued_files(pki: "Pki") -> dict[str, IssuedFiles]:
    """Return the current certificates of nodes, gateways and the administrator, by name."""
    if not pki.exists:
        return {}
    issued, gateways, authorities = pki.issued, pki.gateways, pki.authorities
    return {
        name: IssuedFiles(
            current.serial,
            {file: hashlib.sha256(data).hexdigest() for file, data in files_of(pki, name).items()},
            tuple(sorted({c.serial for c in (*issued, current) if c.identity.name == name and not pki.is_revoked(c)})),
            is_due(current, authorities, time.time()),
        )
        for name, current in pki.current.items()
        if current.identity.kind == NODE or name == ADMIN or name in gateways
    }


def check_authority(pki: "Pki", file: ClusterFile, reports: Collection[MachineReport]) -> None:
    """Raise UsageError unless this is the CA of the machines' nodes. Files of another CA would lock them out."""
    own = _blocks(pki.read(pki.authorities_file).decode(errors="replace")) if pki.exists else set()
    trusted = [_blocks(report.authorities) for report in reports if report.identity]
    if pki.exists and pki.cluster != file.name:
        why = f"it is the CA of {pki.cluster}"
    elif trusted and not any(own & blocks for blocks in trusted):
        why = "the nodes trust another CA" if pki.exists else "the cluster exists, and that directory has no CA"
    else:
        return
    advice = "name the cluster file that has the cluster's pki/ beside it"
    raise UsageError(f"{pki.directory} does not belong to cluster {file.name}", why, advice, code="E_TLS_FILES")


def _blocks(pem: str) -> set[str]:
    return {"".join(part.partition("-----")[0].split()) for part in pem.split("-----BEGIN CERTIFICATE-----")[1:]}


def admin_credentials(pki: "Pki") -> str:
    """Return a directory with valid credentials that have every right; "" if there is none."""
    owners = [found.identity for found in pki.current.values() if pki.is_valid(found)]
    able = [(o.name != ADMIN, o.kind == NODE, o.name) for o in owners if o.kind == NODE or "admin" in o.roles]
    return os.path.abspath(pki.directory / min(able)[2]) if able else ""


def issue(pki: "Pki", file: ClusterFile, names: Collection[str]) -> None:
    """Issue new certificates, and make the CA if there is none."""
    hosts: Mapping[str, str] = {node.name: certificate_host(place_of(node).host) for node in file.nodes}
    with pki.changing():
        if not pki.exists:
            pki.create(file.name)
        for name in names:
            node = name.removesuffix(GATEWAY_SUFFIX)
            if name in hosts:
                identity, days, own = Identity(file.name, NODE, name), NODE_DAYS, [hosts[name]]
            elif node in hosts:
                identity, days, own = gateway_identity(file.name, node), NODE_DAYS, [hosts[node], *pki.hosts_of(name)]
            else:
                identity, days, own = Identity(file.name, CLIENT, name, ("admin",)), CLIENT_DAYS, []
            if name not in pki.current or pki.current[name].identity.kind != identity.kind:
                pki.check_name(name)
            else:
                identity, days = pki.current[name].identity, lifetime_days(pki.current[name])
            pki.issue(identity, days, pki.signer, *dict.fromkeys(own))


def revoke(pki: "Pki", serials: Collection[str]) -> None:
    with pki.changing():
        pki.add_access("\n".join(render_revoked("serial", serial) for serial in serials))
