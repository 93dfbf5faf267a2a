"""Carries the revocations of pki/access.toml over to the list that the members share.

That is a plan's last step. Its first one is the reverse, so that the machines' files and the record have the whole
list, which a restore from an older backup needs.
"""

from typing import Final

from raftctl.cluster.revocations import Survey, carry_over, majority, spread, survey
from raftctl.deploy.facts import Facts, Unshared
from raftctl.deploy.inheritance import serials_in_use
from raftctl.deploy.site import Site
from raftnode.client.deadline import Deadline

SHARE_S: Final = 10.0
"""How long to wait for a majority. The members keep passing the revocations on afterward."""


def find_unshared(site: Site, facts: Facts) -> Unshared:
    """Return the revocations of the file that the members' list lacks. Raises CommandError."""
    if not facts.has_leader or not site.pki.access.revocations:
        return Unshared()
    with site.cluster(facts.cluster_id, site.endpoints) as cluster:
        return _unshared(site, facts, survey(cluster, facts.view))


def _unshared(site: Site, facts: Facts, found: Survey) -> Unshared:
    in_use: dict[str, list[str]] = {}
    for serial, name in serials_in_use(site.pki, facts).items():
        in_use.setdefault(name, []).append(serial)
    return Unshared(*carry_over(found, site.pki.access.revocations, in_use))


def share(site: Site, facts: Facts) -> list[str]:
    """Add them to the list, and return warnings. `facts` has the present members' reports. Raises CommandError."""
    with site.cluster(facts.cluster_id, site.endpoints) as cluster:
        found = survey(cluster, facts.view)
        revocations = _unshared(site, facts, found).ready
        if not revocations:
            return []
        cluster.deadline = Deadline(min(site.timeout, SHARE_S))
        result = spread(cluster, revocations, enough=majority, found=found)
    if result.has_majority:
        return []
    lacking = [f"{name} {lack}" for name, lack in result.nodes.items() if lack]
    return [f"warning: no majority has stored the revocations yet: {'; '.join(lacking)}"]
