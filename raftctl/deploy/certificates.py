"""The certificates of a deployment, in pki/ beside the cluster file."""

import hashlib
import os
import time
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from raftctl.deploy.clocks import check_signing_clock
from raftctl.deploy.facts import Facts, IssuedFiles, MachineReport, Wishes, place_of
from raftctl.deploy.lineage import access_in
from raftctl.deploy.machines import Machines
from raftctl.deploy.ssh import MachineError
from raftctl.deploy.standing import binding_records, related_reports
from raftctl.deploy.state import Deployment, State
from raftctl.local.admin import ADMIN
from raftctl.pki.admins import admin_name, revoked_admins
from raftctl.pki.rules import CLIENT_DAYS, NODE_DAYS, certificate_host, is_due, lifetime_days
from raftnode.cli_common.advice import Advice, advise, completed, join, raftctl
from raftnode.cli_common.errors import CommandError, UsageError
from raftnode.config.cluster_file import ClusterFile
from raftnode.wire import pem
from raftnode.wire.gateway import GATEWAY_SUFFIX, gateway_identity
from raftnode.wire.identity import CLIENT, NODE, Caller, Identity
from raftnode.wire.tls import Certificate, TlsError
lazy from raftctl.pki.certificates import hosts_of, read_certificates, subjects_of
lazy from raftctl.pki.directory import Pki


def files_of(pki: Pki, name: str) -> dict[str, bytes]:
    """Return the TLS files for the machine of a node or gateway."""
    return {file: pki.read(path) for file, path in pki.files_of(name).items()}


def with_admin(pki: Pki, facts: Facts, wishes: Wishes) -> Facts:
    """Return the facts with the operator's name. Only a new cluster or directory gets an admin for a revoked one."""
    name = admin_name(pki, facts.backup_revocations | facts.shared_revocations)
    current = pki.current
    if name in current or ADMIN not in current or wishes.replaces_cluster:
        return replace(facts, admin=name, revoked_admins=tuple(revoked_admins(pki)))
    return facts


def with_certificates(pki: Pki, facts: Facts) -> Facts:
    """Return the facts with what pki/ has, and how the machines differ from it."""
    unfiled = facts.shared_revocations - pki.access.revocations
    facts = replace(facts, cannot_sign=_signing_obstacle(pki, facts), unfiled=unfiled)
    if not pki.exists:
        return facts
    own, reports = _authorities(pki), related_reports(facts)
    services = {
        place.name + suffix: (place, service.certificate)
        for place in (*facts.members, *facts.places)
        # An unfinished restore sets the identity aside, and leaves the certificate.
        if (report := reports.get(place.host)) and (not report.identity or report.identity.node_name == place.name)
        for suffix, service in (("", report.node), (GATEWAY_SUFFIX, report.gateway))
    }
    return replace(
        facts,
        certificates=issued_files(pki, facts.state.lost_authorities, facts.admin),
        revoked=pki.access.revoked_serials,
        newer={name: place for name, (place, text) in services.items() if _is_newer(pki, name, text)},
        distrusting=tuple(host for host, report in reports.items() if own - _blocks(report.authorities)),
    )


def _signing_obstacle(pki: Pki, facts: Facts) -> CommandError | None:
    """Return why no certificate can be issued now, and how to go on."""
    try:
        check_signing_clock(facts.listed_reports)
        if pki.exists:
            pki.check_can_sign()
    except UsageError as error:
        hosts = binding_records(facts) or related_reports(facts)
        error.next_step = key_advice(pki, facts.file.path, next(iter(hosts), ""))
        return error
    except CommandError as error:
        return error
    return None


def key_advice(pki: Pki, path: Path, host: str) -> Advice:
    """Return how to get a key that may sign. `host` is a machine to adopt; "": none has the cluster's record."""
    remove = f"delete {pki.key_file}, and " if os.path.lexists(pki.key_file) else ""
    reason = f"copy the CA's current key to {pki.key_file}; if no copy is left, {remove}make a new CA"
    if host:
        return advise(reason, "deploy", path, "--adopt", host, "--yes")
    steps = (raftctl("tls init --rotate", step, "-f", path) for step in ("trust", "sign"))
    return f"{reason}: " + join("; ", steps)


def _is_newer(pki: Pki, name: str, text: str) -> bool:
    """Return whether a machine's certificate comes from another copy of the directory, which has renewed it."""
    try:
        found = read_certificates(text.encode())[0]
        if found.identity.name != name or pki.is_revoked(found) or found.issuer not in pki.authority_names:
            return False
    except ValueError, TlsError:
        return False
    if (own := pki.current.get(name)) is None:
        return not (pki.directory / name).exists()
    return found.not_before > own.not_before or pki.is_revoked(own) or pki.has_forgotten_ca(own)


def fetch(pki: Pki, machines: Machines, facts: Facts) -> list[str]:
    """Copy the newer certificates and their keys from the machines. Return warnings about those that are unusable."""
    warnings = []
    for name, place in facts.newer.items():
        report = facts.reports[place.host]
        kind, service = (NODE, report.node) if name == place.name else (CLIENT, report.gateway)
        try:
            key = machines.run(place, {}, "key", kind)
            with pki.changing():
                pki.store(Identity(pki.cluster, kind, name), service.certificate.encode(), key)
                pki.update_copies(pki.authorities_file, pki.authorities_file.name)
        except (MachineError, ValueError) as error:
            warnings.append(f"warning: cannot use the certificate of {name} on {place.host}: {error}")
    return warnings


def rotation_advice(pki: Pki, state: State, path: Path) -> list[str]:
    """Return how to finish the rotation after the loss of a CA's key; nothing once that CA is no longer trusted."""
    if not pki.exists or set(state.lost_authorities).isdisjoint(pki.authority_names):
        return []
    if not pki.can_sign:
        return ["warning: the nodes still trust a CA whose key is lost; finish the rotation where the new CA's key is"]
    own = (ADMIN, admin_name(pki))
    clients = [client for client in pki.absent_clients(state.lost_authorities) if client.name not in own]
    return [
        "warning: the nodes still trust a CA whose key is lost; to finish the rotation:",
        f"  1. give each client the new {pki.authorities_file}, and a new certificate if it uses one",
        *("       " + completed(pki.client_command(client)) for client in clients),
        "  2. " + completed(raftctl("tls renew --all --install -f", path)),
        "  3. " + completed(raftctl("tls init --rotate forget --install -f", path)),
    ]


def issued_files(pki: Pki, lost_authorities: Collection[str] = (), admin: str = ADMIN) -> dict[str, IssuedFiles]:
    """Return the current certificates of nodes, gateways and the administrator, by name."""

    def needs_renewal(found: Certificate) -> bool:
        if pki.has_forgotten_ca(found):
            return True
        if found.identity.name != admin and found.issuer in lost_authorities:
            # The clients may not trust the new CA yet.
            return found.not_after < time.time()
        return is_due(found, authorities, time.time())

    def digests(name: str) -> dict[str, str]:
        if pki.has_forgotten_ca(current[name]):
            # No node would start with these files, so they count as missing.
            return {}
        return {file: hashlib.sha256(data).hexdigest() for file, data in files_of(pki, name).items()}

    def valid_serials(name: str) -> tuple[str, ...]:
        own = (found for found in (*issued, *current.values()) if found.identity.name == name)
        return tuple(sorted({found.serial for found in own if not pki.is_revoked(found)}))

    issued, current, gateways, authorities = pki.issued, pki.current, pki.gateways, pki.authorities
    # A clone or an adopted directory lacks the files of a dead machine, and must still revoke its certificates.
    elsewhere = {
        name: IssuedFiles(found.serial, {}, valid_serials(name), is_due=True)
        for found in issued
        if (name := found.identity.name) not in current and not pki.is_revoked(found)
        if found.identity.kind == NODE or name.endswith(GATEWAY_SUFFIX)
    }
    return elsewhere | {
        name: IssuedFiles(found.serial, digests(name), valid_serials(name), needs_renewal(found))
        for name, found in current.items()
        if found.identity.kind == NODE or name == admin or name in gateways
    }


def check_authority(pki: Pki, file: ClusterFile, reports: Mapping[str, MachineReport]) -> None:
    """Raise CommandError unless this is the CA of the machines' nodes, or a first CA can be made.

    Files of another CA would lock the nodes out.
    """
    own = _authorities(pki)
    trusted = {host: _blocks(report.authorities) for host, report in reports.items() if report.identity}
    advice = "name the cluster file that has the cluster's pki/ beside it"
    if pki.exists and pki.cluster != file.name:
        why = f"it is the CA of {pki.cluster}"
    elif trusted and not any(own & blocks for blocks in trusted.values()):
        why = "the nodes trust another CA" if pki.exists else "the cluster exists, and that directory has no CA"
        advice += advise("; if that is lost", "deploy", file.path, "--adopt", next(iter(trusted)))
    else:
        if not pki.exists:
            pki.check_can_create()
        return
    raise UsageError(f"{pki.directory} does not belong to cluster {file.name}", why, advice, code="E_TLS_FILES")


def shares_authority(pki: Pki, authorities: str) -> bool:
    """Return whether the text of a ca.crt has a CA that pki/ trusts."""
    return not _authorities(pki).isdisjoint(_blocks(authorities))


def authorities_except(authorities: str, names: Collection[str]) -> list[str]:
    """Return the other certificates in the text of a ca.crt; none if it is damaged."""
    try:
        return [text for text in pem.certificates(authorities) if subjects_of(text.encode())[0] not in names]
    except ValueError:
        return []


def authority_names_in(authorities: str) -> list[str]:
    """Return the CAs in the text of a ca.crt, the newest last; none if it is empty or damaged."""
    try:
        return subjects_of(authorities.encode())
    except ValueError:
        return []


def untrusted_by(pki: Pki, authorities: str) -> list[Certificate]:
    """Return the CAs of pki/ that the text of another ca.crt lacks."""
    own = pem.certificates(pki.read(pki.authorities_file).decode("ascii", "replace"))
    return [read_certificates(text.encode())[0] for text in own if not _blocks(text) & _blocks(authorities)]


def recorded_certificates(record: Deployment) -> list[tuple[Certificate, str]]:
    """Return each intact certificate that a record lists as issued, with its text."""
    found = []
    for text in record.issued.values():
        try:
            certificate = read_certificates(text.encode())[0]
            if certificate.identity.name:
                found.append((certificate, text))
        except ValueError, TlsError:
            # One damaged certificate must not hide the others, or prevent a restore.
            continue
    return found


def recorded_clients(record: Deployment) -> list[tuple[Certificate, str]]:
    """Return a record's valid certificates of clients. A gateway's is left out, because it is lost with its machine."""
    return [(found, text) for found, text in _valid_clients(record) if not hosts_of(text.encode())]


def recorded_services(record: Deployment) -> list[tuple[Certificate, str]]:
    """Return a record's valid certificates of nodes and gateways."""
    clients = {found.serial for found, _ in recorded_clients(record)}
    return [(found, text) for found, text in valid_certificates(record) if found.serial not in clients]


def recorded_gateway_hosts(record: Deployment) -> set[str]:
    """Return the hosts in a record's valid certificates of gateways."""
    return {host for _, text in _valid_clients(record) for host in hosts_of(text.encode())}


def _valid_clients(record: Deployment) -> list[tuple[Certificate, str]]:
    return [(found, text) for found, text in valid_certificates(record) if found.identity.kind == CLIENT]


def valid_certificates(record: Deployment) -> list[tuple[Certificate, str]]:
    """Return the certificates that have not expired, and that the record does not revoke."""
    access = access_in(record.access)
    valid = []
    for found, text in recorded_certificates(record):
        is_revoked = access.is_revoked(Caller(found.identity, serial=found.serial))
        if found.not_after > time.time() and not is_revoked:
            valid.append((found, text))
    return valid


def installed_serials(report: MachineReport, node: str) -> dict[str, str]:
    """Return the intact certificates that a machine has for this node and its gateway, by name."""
    serials = {}
    for name, service in ((node, report.node), (node + GATEWAY_SUFFIX, report.gateway)):
        # A machine without a valid certificate cannot be locked out.
        with suppress(ValueError, TlsError):
            found = read_certificates(service.certificate.encode())[0]
            if found.identity.name == name:
                serials[name] = found.serial
    return serials


def _authorities(pki: Pki) -> set[str]:
    return _blocks(pki.read(pki.authorities_file).decode(errors="replace")) if pki.exists else set()


def _blocks(text: str) -> set[str]:
    return {"".join(part.partition("-----")[0].split()) for part in text.split("-----BEGIN CERTIFICATE-----")[1:]}


def admin_credentials(pki: Pki) -> str:
    """Return a directory with valid credentials that have every right; "" if there is none."""
    trusted = pki.authority_names if pki.exists else []
    able = [
        (found.issuer not in trusted, name != ADMIN, found.identity.kind == NODE, name)
        for name, found in pki.current.items()
        if pki.is_valid(found) and (found.identity.kind == NODE or "admin" in found.identity.roles)
    ]
    return os.path.abspath(pki.directory / min(able)[-1]) if able else ""


def check_names(pki: Pki, names: Iterable[str]) -> None:
    """Raise CommandError if a damaged certificate or another file is in the way of a new certificate."""
    current = pki.current
    for name in names:
        if name not in current:
            pki.check_name(name)


def issue(pki: Pki, file: ClusterFile, names: Collection[str]) -> None:
    """Issue new certificates, and make the CA if there is none."""
    hosts: Mapping[str, str] = {node.name: certificate_host(place_of(node).host) for node in file.nodes}
    with pki.changing():
        if not pki.exists:
            pki.create(file.name)
        signer = pki.signer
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
            pki.issue(identity, days, signer, *dict.fromkeys(own))
