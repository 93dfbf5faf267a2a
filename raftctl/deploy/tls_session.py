"""Subjects the `tls` commands with --install to the lock and the serial of a deployment."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from msgspec.structs import replace

from raftctl.deploy.certificates import check_authority, fetch, with_certificates
from raftctl.deploy.facts import Facts
from raftctl.deploy.machines import Machines
from raftctl.deploy.publisher import Publisher
from raftctl.deploy.site import Site
from raftctl.deploy.state import only_run
from raftctl.deploy.survey import with_reports


@contextmanager
def tls_session(path: Path, machines: Machines, warn: Callable[[str], None]) -> Iterator[Callable[[], str]]:
    """Lock the machines, and refuse a stale directory. Raises CommandError.

    Yields a function that publishes the changes of pki/, and returns the id of their stamp.
    """
    with only_run(path), machines.locking():
        site = Site(str(path), machines)
        facts = Facts(site.file, site.state, {})
        facts = with_reports(site, facts, (*site.state.members, *facts.places), probes=False)
        for host, reason in facts.failures.items():
            warn(f"warning: cannot lock {facts.asked[host]}: {reason}")
        check_authority(site.pki, site.file, facts.own_reports)
        for warning in fetch(site.pki, machines, with_certificates(site.pki, facts)):
            warn(warning)
        publisher = Publisher(site, facts, only_pki=True)

        def publish() -> str:
            site.save(replace(site.state, name=site.file.name))
            for warning in publisher.publish():
                warn(warning)
            return site.state.stamp.id

        yield publish
