"""Asks the old nodes that a restore could not stop, if their machines give no report."""

from raftctl.cluster.fetch import ROUND_S
from raftctl.deploy.facts import Facts
from raftctl.deploy.site import Site
from raftnode.wire.client import GetStatus


def running_old_nodes(site: Site, facts: Facts) -> list[str]:
    """Return a warning for each such node that answers, directly or through a member's machine."""
    silent = [place for place in facts.state.unstopped if place.host in facts.failures]
    if not silent or facts.view is None:
        return []
    addresses = [place.address for place in silent]
    with site.cluster(facts.cluster_id, addresses) as cluster:
        found = cluster.ask(addresses, GetStatus(0), cluster.deadline.capped(ROUND_S), any_cluster=True)
    warnings = []
    for place in silent:
        answer = found.answers.get(place.address)
        if answer and answer.status.cluster_id in facts.state.old_ids:
            warnings.append(
                f"warning: the replaced cluster runs again on {place}, whose login fails; "
                "unless this directory is a drill, repair the login, or stop the node there"
            )
    return warnings
