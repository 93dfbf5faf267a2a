"""Subjects the `tls` commands with --install to the lock and the serial of a deployment."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from msgspec.structs import replace

from raftctl.deploy.certificates import check_authority, fetch, with_certificates
from raftctl.deploy.clocks import check_signing_clock
from raftctl.deploy.facts import Facts, Wishes
from raftctl.deploy.inheritance import find_inheritance
from raftctl.deploy.locks import Locks
from raftctl.deploy.machines import Machines
from raftctl.deploy.outsiders import check_members
from raftctl.deploy.publisher import Publisher
from raftctl.deploy.site import Site
from raftctl.deploy.standing import find_standings, related_reports
from raftctl.deploy.survey import with_reports, with_view
from raftctl.deploy.too_old import check_old_nodes, old_nodes


@contextmanager
def tls_session(path: Path, machines: Machines, warn: Callable[[str], None]) -> Iterator[Callable[[], str]]:
    """Lock the machines, and refuse a stale directory, an old cluster or a wrong clock.

    Yields a function that publishes the changes of pki/, and returns the id of their stamp. Raises CommandError.
    """
    with Locks(path, machines):
        site = Site(str(path), machines)
        facts = Facts(site.file, site.state, {}, cluster_id=site.state.cluster_id)
        facts = with_reports(site, facts, (*site.state.members, *facts.places), probes=False)
        for host, reason in facts.failures.items():
            warn(f"warning: cannot lock {facts.asked[host]}: {reason}")
        check_authority(site.pki, site.file, related_reports(facts))
        check_members(facts, find_standings(facts, Wishes()))
        if old_nodes(facts):
            check_old_nodes(with_view(site, facts), Wishes(user=machines.user))
        check_signing_clock(facts.listed_reports)
        inheritance = find_inheritance(site.pki, facts)
        site.pki.add_revocations(facts.shared_revocations.union(inheritance.revocations))
        site.save(site.state.with_lost_authorities(inheritance.lost_authorities))
        for warning in fetch(site.pki, machines, with_certificates(site.pki, facts)):
            warn(warning)
        publisher = Publisher(site, facts, Wishes(), only_pki=True)

        def publish() -> str:
            site.save(replace(site.state, name=site.file.name))
            for warning in publisher.publish():
                warn(warning)
            return site.state.stamp.id

        yield publish
