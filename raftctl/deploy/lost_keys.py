"""Finds the certificates whose keys a restore leaves on lost machines, according to the records of inheritance.py.

The directory may be an old copy, which lacks renewals, gateways and whole nodes. A record may be old too, or a drill's.
So only the serial numbers in a record count, and never those that a member or a machine of the file has. founding.py
adds the lost keys that the directory knows, also in a recovery.
"""

from collections.abc import Collection, Iterator
from typing import Final

from raftctl.deploy.certificates import installed_serials, recorded_certificates, recorded_services
from raftctl.deploy.facts import Facts, MachineReport
from raftctl.deploy.inheritance import related_records, serials_in_use
from raftctl.deploy.lineage import includes
from raftctl.deploy.standing import binding_records
from raftctl.deploy.state import Deployment, LostKey, Placement
from raftnode.cli_common.advice import advise
from raftnode.wire.gateway import GATEWAY_SUFFIX
from raftnode.wire.tls import Certificate
lazy from raftctl.pki.directory import Pki

ROTATE: Final = "see ROTATE THE CA in raft-operations(7)"
NO_RECORD: Final = (
    "warning: no record of this deployment is beside the backup, so the certificates of lost machines may stay valid; "
    f"put the former cluster's deployment*.json there and repeat the command, or {ROTATE}"
)
OWN_RECORD: Final = (
    "warning: the newest record beside the backup is the restored cluster's, so the certificates of lost machines may "
    f"stay valid; leave only the deployment*.json from before the restore there and repeat the command, or {ROTATE}"
)
LATER_RECORD: Final = (
    "warning: the record beside the backup dates from {}; if a lost machine got a certificate later, that stays valid: "
    + ROTATE
)


def find_lost_keys(pki: Pki, facts: Facts, beside_backup: Deployment | None) -> tuple[LostKey, ...]:
    """Return the certificates that a restore must still revoke."""
    if not pki.exists:
        return ()
    in_use = set(serials_in_use(pki, facts))
    for listed, report in facts.listed_reports.items():
        in_use.update(installed_serials(report, listed.name).values())

    lost = set(facts.state.founding.lost_keys if facts.state.founding else ())
    for record in related_records(pki, facts, beside_backup):
        for certificate, place in _admitted(pki, record):
            if place and certificate.serial not in in_use and _is_lost(facts, record, certificate, place):
                lost.add(LostKey(place, certificate.serial))
    return tuple(sorted(key for key in lost if key.serial not in facts.revoked))


def is_listed(facts: Facts, place: Placement) -> bool:
    """Return whether the file has this node on the same machine. The port may differ."""
    return any((new.name, new.host) == (place.name, place.host) for new in facts.places)


def missing_keys(facts: Facts, place: Placement) -> list[str]:
    """Return the names of a node and its gateway, if pki/ lists a certificate and the machine reports none."""
    report = facts.reports[place.host]
    if report.credentials:
        # The report does not show the certificate in that directory.
        return []
    installed = installed_serials(report, place.name)
    names = [place.name]
    # The gateway's key is not on the data volume, so either key can be lost alone.
    if facts.state.has_gateways or place.name not in installed:
        names.append(place.name + GATEWAY_SUFFIX)
    return [name for name in names if name in facts.certificates and name not in installed]


def _admitted(pki: Pki, record: Deployment) -> Iterator[tuple[Certificate, Placement | None]]:
    """Give a record's certificates of nodes and gateways that pki/ accepts, each with its machine if that is known."""
    state, trusted = record.state, pki.authority_names
    leaving = [removal.place for removal in state.removals]
    # A name may have been used again, so the members come last.
    places = {place.name: place for place in (*state.removed, *state.unstopped, *leaving, *state.members)}
    for certificate, _ in recorded_services(record):
        if certificate.issuer in trusted and not pki.is_revoked(certificate):
            name = certificate.identity.name
            yield certificate, places.get(name) or places.get(name.removesuffix(GATEWAY_SUFFIX))


def _is_lost(facts: Facts, record: Deployment, certificate: Certificate, place: Placement) -> bool:
    """Return whether the new cluster has neither the disk that a certificate was sent to, nor a use for its key."""
    new_host = next((new.host for new in facts.places if new.name == place.name), None)
    own = facts.certificates.get(certificate.identity.name)
    if own and own.files and own.serial == certificate.serial:
        is_member = any(member.name == place.name for member in facts.members)
        is_irreplaceable = new_host and facts.cannot_sign
        return not (is_member or is_irreplaceable or new_host == place.host)
    if new_host and new_host not in facts.reports:
        # A silent machine of the file may come back with its disk, which may have moved there since the record.
        is_member_there = any((member.name, member.host) == (place.name, new_host) for member in facts.members)
        has_moved = is_member_there and includes(facts.state.stamp, record.state.stamp)
        return new_host != place.host and not has_moved
    if new_host != place.host:
        return True
    report = facts.reports[place.host]
    if report.credentials:
        # The node may use any of its certificates.
        return False
    # A certificate alone does not show the former disk, because an earlier run may have sent it to a new machine.
    has_certificate = place.name in installed_serials(report, place.name)
    return not (has_certificate and _has_served(report, [record.state.cluster_id]))


def _has_served(report: MachineReport, cluster_ids: Collection[str]) -> bool:
    """Return whether a machine has the data of one of these clusters, or a backup that its job has taken of one."""
    found = {report.cluster_id, *(backup.cluster_id for backup in report.backups)} - {""}
    return not found.isdisjoint(cluster_ids)


def reuse_warning(names: Collection[str]) -> str:
    """Return the warning about keys that both the new cluster and a lost disk may have."""
    return (
        f"warning: the former keys of {', '.join(names)} are used again; if others may have the former disks, {ROTATE}"
    )


def silence_warning(place: Placement) -> str:
    """Return the warning about a machine of the file that is either off or lost."""
    return (
        f"warning: {place} does not answer, so its certificates stay valid; if its disk is lost, delete it from the "
        f"cluster file afterward, and deploy with --remove {place.name}"
    )


def lost_key_warnings(
    pki: Pki, facts: Facts, beside_backup: Deployment | None, issued: Collection[str], *, is_complete: bool = False
) -> list[str]:
    """Name the keys that may be lost, and that the records do not let a restore revoke.

    The plan gives new keys to the names in `issued`. With `is_complete`, the command repeats a finished restore.
    """
    if not pki.exists:
        return []
    records = related_records(pki, facts, beside_backup)
    warnings = []
    if not _has_witness(facts, facts.state.old_ids[-1:] if is_complete else [facts.cluster_id]):
        if beside_backup is None or beside_backup not in records:
            warnings.append(NO_RECORD)
        elif is_complete and beside_backup.state.cluster_id == facts.cluster_id:
            # On the former addresses, the new cluster copies its record to the same folder at the remote.
            warnings.append(OWN_RECORD)
        else:
            if not includes(facts.state.stamp, beside_backup.state.stamp):
                warnings.append(LATER_RECORD.format(beside_backup.state.stamp.at))
            # In the first run, founding.py sees the empty machines, and warns.
            reused = _recorded_keys(facts, beside_backup) - set(issued)
            if reused and (is_complete or facts.state.founding):
                warnings.append(reuse_warning(sorted(reused)))

    for place in facts.places if is_complete else ():
        if place.host not in facts.reports:
            warnings.append(silence_warning(place) + "; otherwise repeat this command when it answers")
    for serial, owner in sorted(_unplaced_serials(pki, facts, records).items()):
        reason = f"warning: a record has {owner}, whose machine is unknown; if that is lost, run this after the restore"
        warnings.append(advise(reason, "tls revoke", serial, "-f", facts.file.path))
    return warnings


def _has_witness(facts: Facts, replaced_ids: Collection[str]) -> bool:
    """Return whether a machine of the replaced cluster shows that the directory is up to date.

    A new machine shows nothing, because its record comes from this directory.
    """
    binding = binding_records(facts)
    return any(
        place.host in binding and _has_served(facts.reports[place.host], replaced_ids) for place in facts.members
    )


def _recorded_keys(facts: Facts, record: Deployment) -> set[str]:
    """Return the nodes and gateways of the reachable machines whose keys in pki/ are valid and in a record."""
    names = set()
    for place in facts.listed_reports:
        for name in (place.name, place.name + GATEWAY_SUFFIX):
            own = facts.certificates.get(name)
            if own and own.files and own.serial in own.valid_serials and own.serial in record.issued:
                names.add(name)
    return names


def _unplaced_serials(pki: Pki, facts: Facts, records: list[Deployment]) -> dict[str, str]:
    """Describe the certificates that belong to no known node, such as a gateway's that was set up by hand."""
    members = {place.name + suffix for place in facts.members for suffix in ("", GATEWAY_SUFFIX)}
    listed = {place.name + suffix for place in facts.places for suffix in ("", GATEWAY_SUFFIX)}
    needed = {own.serial for name, own in facts.certificates.items() if name in listed and own.files}
    issued = {certificate.serial for certificate in pki.issued}
    unplaced = {}
    for record in records:
        for certificate, place in _admitted(pki, record):
            if place is None and certificate.identity.name not in members and certificate.serial not in needed:
                unplaced[certificate.serial] = f"a certificate of {certificate.identity.name}"
        intact = {certificate.serial for certificate, _ in recorded_certificates(record)}
        for serial in record.issued.keys() - intact - facts.revoked:
            if serial not in issued:
                unplaced[serial] = "a damaged certificate"
    return unplaced
