"""Finds the certificates whose keys a restore leaves on lost machines, according to the records of inheritance.py.

The directory may be an old copy, which lacks renewals, gateways and whole nodes. A record may be old too, or a drill's.
So only the serial numbers in a record count, and never those that a member or a machine of the file has. founding.py
adds all certificates of the members that the file omits.
"""

from collections.abc import Collection, Iterator
from typing import TYPE_CHECKING

from raftctl.deploy.certificates import installed_serials, recorded_certificates, recorded_services
from raftctl.deploy.facts import Facts
from raftctl.deploy.inheritance import related_records, serials_in_use
from raftctl.deploy.lineage import includes
from raftctl.deploy.standing import binding_records
from raftctl.deploy.state import Deployment, LostKey, Placement
from raftnode.cli_common.advice import advise
from raftnode.wire.gateway import GATEWAY_SUFFIX
from raftnode.wire.tls import Certificate

if TYPE_CHECKING:
    from raftctl.pki.directory import Pki


def find_lost_keys(pki: "Pki", facts: Facts, beside_backup: Deployment | None) -> tuple[LostKey, ...]:
    """Return the certificates that a restore must still revoke."""
    if not pki.exists:
        return ()
    in_use = set(serials_in_use(pki, facts))
    for listed, report in facts.listed_reports.items():
        in_use.update(installed_serials(report, listed.name))

    lost = set(facts.state.founding.lost_keys if facts.state.founding else ())
    for record in related_records(pki, facts, beside_backup):
        for certificate, place in _admitted(pki, record):
            if place and certificate.serial not in in_use and _is_lost(facts, certificate, place):
                lost.add(LostKey(place, certificate.serial))
    return tuple(sorted(key for key in lost if key.serial not in facts.revoked))


def _admitted(pki: "Pki", record: Deployment) -> Iterator[tuple[Certificate, Placement | None]]:
    """Give a record's certificates of nodes and gateways that pki/ accepts, each with its machine if that is known."""
    state, trusted = record.state, pki.authority_names
    leaving = [removal.place for removal in state.removals]
    # A name may have been used again, so the members come last.
    places = {place.name: place for place in (*state.removed, *state.unstopped, *leaving, *state.members)}
    for certificate, _ in recorded_services(record):
        if certificate.issuer in trusted and not pki.is_revoked(certificate):
            name = certificate.identity.name
            yield certificate, places.get(name) or places.get(name.removesuffix(GATEWAY_SUFFIX))


def _is_lost(facts: Facts, certificate: Certificate, place: Placement) -> bool:
    """Return whether the new cluster has neither the disk that a certificate was sent to, nor a use for its key."""
    new_host = next((new.host for new in facts.places if new.name == place.name), None)
    own = facts.certificates.get(certificate.identity.name)
    if own and own.files and own.serial == certificate.serial:
        is_member = any(member.name == place.name for member in facts.members)
        is_irreplaceable = new_host and facts.cannot_sign
        return not (is_member or is_irreplaceable or new_host == place.host)
    if new_host != place.host:
        return True
    # A silent machine of the file may come back with its disk.
    report = facts.reports.get(place.host)
    return report is not None and not installed_serials(report, place.name)


def lost_key_warnings(pki: "Pki", facts: Facts, beside_backup: Deployment | None, issued: Collection[str]) -> list[str]:
    """Name the keys that may be lost, and that a restore does not revoke. It gives the names in `issued` new keys."""
    if not pki.exists:
        return []
    records = related_records(pki, facts, beside_backup)
    warnings = _unknown_certificates(facts, beside_backup if beside_backup in records else None)

    for serial, owner in sorted(_unplaced_serials(pki, facts, records).items()):
        reason = f"a record has {owner}, whose machine is unknown; if that is lost, run this after the restore"
        warnings.append(advise(reason, "tls revoke", serial, "--install", "-f", facts.file.path))

    known = {place.name for state in (facts.state, *(record.state for record in records)) for place in state.members}
    reused = []
    for place, report in facts.listed_reports.items():
        if place.name in known and place.name not in issued and not installed_serials(report, place.name):
            reused.append(place.name)
    if reused and not facts.state.founding:
        warnings.append(
            f"the former keys of {', '.join(reused)} are used again; if others may have the former disks, "
            "see ROTATE THE CA in raft-operations(7)"
        )
    return ["warning: " + text for text in warnings]


def _unknown_certificates(facts: Facts, beside_backup: Deployment | None) -> list[str]:
    """Return a warning unless a member or the record shows that the directory is up to date."""
    binding = binding_records(facts)
    if any(place.host in binding for place in facts.members):
        return []
    if beside_backup is None:
        return [
            "no record of this deployment is beside the backup, so the lost machines' certificates stay valid if this "
            "directory lacks them; put deployment*.json there and repeat the command, or see ROTATE THE CA in "
            "raft-operations(7)"
        ]
    if includes(facts.state.stamp, beside_backup.state.stamp):
        return []
    return [
        f"the record beside the backup dates from {beside_backup.state.stamp.at}; if a lost machine got a certificate "
        "later, that stays valid: see ROTATE THE CA in raft-operations(7)"
    ]


def _unplaced_serials(pki: "Pki", facts: Facts, records: list[Deployment]) -> dict[str, str]:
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
