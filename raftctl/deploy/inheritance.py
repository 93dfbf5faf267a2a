"""Takes over the revocations, lost CAs and certificates from records that this directory does not descend from.

lineage.py refuses a directory that is behind its own machines. But a record may also come from a machine that was wiped
or left behind, or lie beside a backup. Adopting that would turn this directory into another deployment's.

The revocations in the backup to restore count like those in such a record.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from raftctl.deploy.certificates import installed_serials, shares_authority, valid_certificates
from raftctl.deploy.facts import Facts, Inheritance, RecordedCertificate
from raftctl.deploy.lineage import includes, revocations_in
from raftctl.deploy.standing import binding_records, related_reports
from raftctl.deploy.state import Deployment, decode_deployment
from raftnode.wire.gateway import GATEWAY_SUFFIX
from raftnode.wire.revocations import by_serial
lazy from raftctl.pki.directory import Pki

BESIDE_BACKUP: Final = "beside the backup"


def other_records(facts: Facts, beside_backup: Deployment | None) -> list[tuple[str, Deployment]]:
    """Return these records, each with where it was found. The most recent one comes first."""
    records = []
    for where, record in (*_foreign_records(facts), (BESIDE_BACKUP, beside_backup)):
        if record and record.state.name == facts.file.name:
            records.append((where, record))
    return sorted(records, key=lambda found: found[1].state.stamp.at, reverse=True)


def related_records(pki: Pki, facts: Facts, beside_backup: Deployment | None) -> list[Deployment]:
    """Return those of the records that have the directory's lineage, or one of its CAs."""
    related = []
    for _, record in other_records(facts, beside_backup):
        if record.state.stamp.lineage == facts.state.stamp.lineage or shares_authority(pki, record.authorities):
            related.append(record)
    return related


def find_inheritance(
    pki: Pki, facts: Facts, beside_backup: Deployment | None = None, *, restores: bool = False
) -> Inheritance:
    """Return what these records have, and the directory lacks."""
    records = [record for _, record in other_records(facts, beside_backup)]
    cluster_ids = tuple(each for found in records for each in (found.state.cluster_id, *found.state.old_ids))

    revocations: set[str] = set()
    lost: set[str] = set()
    certificates: set[RecordedCertificate] = set()
    trusted = pki.authority_names if pki.exists and records else []
    for record in related_records(pki, facts, beside_backup):
        revocations |= revocations_in(record.access) - pki.access.revocations
        lost |= set(record.state.lost_authorities).intersection(trusted)
        for found, text in valid_certificates(record) if restores else ():
            if found.issuer in trusted and not pki.record_of(found.serial).exists():
                certificates.add(RecordedCertificate(found.identity.name, found.serial, text))
    revocations |= facts.backup_revocations - pki.access.revocations
    if revocations:
        # A restore drill revokes the nodes of production.
        revocations -= set(map(by_serial, serials_in_use(pki, facts)))
    lost -= set(facts.state.lost_authorities)
    return Inheritance(tuple(sorted(revocations)), tuple(sorted(lost)), cluster_ids, tuple(sorted(certificates)))


def _foreign_records(facts: Facts) -> Iterator[tuple[str, Deployment | None]]:
    binding = binding_records(facts)
    for host, report in facts.reports.items():
        if host not in binding:
            yield f"on {host}", report.deployment
        # Version 0.5.0 may have restored from a stale directory, because it does not see this record.
        spare = decode_deployment(report.spare_record)
        if spare and not includes(facts.state.stamp, spare.state.stamp):
            yield f"on {host}", spare


def serials_in_use(pki: Pki, facts: Facts) -> dict[str, str]:
    """Return the holders of the members' certificates, by serial; for a silent machine of a live cluster, from pki/."""
    is_live = any(report.cluster_id == facts.cluster_id for report in related_reports(facts).values())
    current = pki.current
    serials: dict[str, str] = {}
    for place in facts.members:
        if report := facts.reports.get(place.host):
            if report.identity:
                installed = installed_serials(report, report.identity.node_name)
                serials |= {serial: name for name, serial in installed.items()}
        elif is_live:
            names = (place.name, place.name + GATEWAY_SUFFIX)
            serials |= {current[name].serial: name for name in names if name in current}
    return serials


def add_certificates(pki: Pki, certificates: Iterable[RecordedCertificate]) -> None:
    """List these certificates as issued, so that a rotation and `tls revoke` know their owners. Raises CommandError."""
    for certificate in certificates:
        with pki.changing():
            pki.add_issued(certificate.serial, certificate.text.encode())
