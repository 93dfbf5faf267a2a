"""Takes over the revocations and lost CAs from records that this directory does not descend from.

lineage.py refuses a directory that is behind its own machines. But a record may also come from a machine that was wiped
or left behind, or lie beside a backup. Adopting that would turn this directory into another deployment's.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from raftctl.deploy.certificates import shares_authority
from raftctl.deploy.facts import Facts, Inheritance
from raftctl.deploy.lineage import revocations_in
from raftctl.deploy.state import Deployment
from raftnode.config.access_file import render_revoked
from raftnode.wire.gateway import GATEWAY_SUFFIX

if TYPE_CHECKING:
    from raftctl.pki.directory import Pki


def find_inheritance(pki: "Pki", facts: Facts, beside_backup: Deployment | None = None) -> Inheritance:
    """Return what these records have, and the directory lacks."""
    on_machines = (report.deployment for host, report in facts.reports.items() if host not in facts.deployments)
    records = [found for found in (*on_machines, beside_backup) if found and found.state.name == facts.file.name]
    cluster_ids = tuple(each for found in records for each in (found.state.cluster_id, *found.state.old_ids))

    revocations: set[tuple[str, str]] = set()
    lost: set[str] = set()
    for record in records if pki.exists else ():
        if record.state.stamp.lineage == facts.state.stamp.lineage or shares_authority(pki, record.authorities):
            revocations |= revocations_in(record.access) - pki.access.revocations
            lost |= set(record.state.lost_authorities).intersection(pki.authority_names)
    if revocations:
        # A restore drill revokes the nodes of production.
        members = {place.name for place in facts.members}
        servers = (found for found in pki.issued if found.identity.name.removesuffix(GATEWAY_SUFFIX) in members)
        revocations -= {("serial", found.serial) for found in servers}
    return Inheritance(tuple(sorted(revocations)), tuple(sorted(lost - {*facts.state.lost_authorities})), cluster_ids)


def add_revocations(pki: "Pki", revocations: Iterable[tuple[str, str]]) -> None:
    """Add entries to access.toml. Raises CommandError."""
    if section := "\n".join(render_revoked(key, value) for key, value in revocations):
        with pki.changing():
            pki.add_access(section)
