"""Gathers the facts for a plan. It changes nothing."""

import time
import tomllib
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace

from raftctl.cluster.fetch import POLL_S, ROUND_S, ask_details, view_when_led
from raftctl.cluster.view import View
from raftctl.deploy.backups import Backup
from raftctl.deploy.certificates import admin_credentials, check_authority, with_admin, with_certificates
from raftctl.deploy.clocks import check_signing_clock, machines_ahead_s
from raftctl.deploy.facts import Facts, MachineReport, Wishes
from raftctl.deploy.forgotten_ca import find_forgotten_ca
from raftctl.deploy.inheritance import find_inheritance
from raftctl.deploy.lineage import check_current
from raftctl.deploy.lost_keys import find_lost_keys
from raftctl.deploy.plan import existing_cluster
from raftctl.deploy.publisher import Publisher
from raftctl.deploy.records import is_own_context, update_records
from raftctl.deploy.schedule import read_schedule
from raftctl.deploy.settings import changed_keys
from raftctl.deploy.sharing import find_unshared
from raftctl.deploy.site import Site
from raftctl.deploy.standing import related_reports
from raftctl.deploy.state import Placement
from raftctl.deploy.too_old import old_nodes
from raftctl.deploy.versions import check_release
from raftctl.local.contexts import config_path, load_contexts
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError, NotAllowedError, RefusedError, Unreachable
from raftnode.config.cluster_file import derived_id


def survey(site: Site, wishes: Wishes, failed: Mapping[str, str], backup: Backup | None = None) -> Facts:
    """Ask the machines, except those that have `failed` in this run, and then the nodes. Raises CommandError."""
    state, beside_backup = site.state, backup.record if backup else None
    facts = Facts(site.file, state, {}, failed, package=site.packages.version() if wishes.upgrade else "")
    facts = replace(facts, schedule=read_schedule(site.path.parent), gateway_arguments=site.gateway_arguments)
    if backup:
        facts = replace(facts, backup_level=backup.level, backup_revocations=backup.revocations)
    others = [
        *state.members,
        *(removal.place for removal in state.removals),
        *(place for place in state.unstopped if place.name not in wishes.forget),
        *(place for place in state.removed if place.name in wishes.remove),
    ]
    facts = with_reports(site, facts, [*others, *facts.places])
    listed = {place.host: facts.reports[place.host] for place in facts.places if place.host in facts.reports}
    cluster_id = existing_cluster(site.file, state, facts.reports, list(_traces(site, listed.values())))
    # A restore on other machines may have another CA.
    check_authority(site.pki, site.file, listed if wishes.replaces_cluster else related_reports(facts))
    facts = replace(facts, cluster_id=cluster_id)
    # Any admin may have added to the list, and may have revoked the credentials that this run would use.
    site.pki.learn(facts.shared_revocations)
    facts = with_view(site, facts)
    if wishes.package and old_nodes(facts):
        # The advice to upgrade them repeats this option, and must not fail after it has stopped the cluster.
        check_release(site.packages.version())
    facts = with_reports(site, facts, facts.members)
    site.pki.learn(facts.shared_revocations)
    facts = with_certificates(site.pki, with_admin(site.pki, facts, wishes))
    if site.pki.current and not admin_credentials(site.pki):
        # To a clock that is far ahead, all certificates have expired, and the cluster seems to be down.
        check_signing_clock(facts.listed_reports)
    restores = bool(wishes.restore_sha256)
    if restores:
        facts = replace(facts, forgotten_ca=find_forgotten_ca(site.pki, facts, beside_backup))
        facts = replace(facts, lost_keys=find_lost_keys(site.pki, facts, beside_backup))
    inheritance = find_inheritance(site.pki, facts, beside_backup, restores=restores)
    facts = replace(facts, inheritance=inheritance, now=time.time() + machines_ahead_s(facts.listed_reports))
    unrecorded = update_records(facts, dry_run=True) if facts.has_leader else ()
    if not wishes.adopt and Publisher(site, facts, wishes).is_needed:
        unrecorded += ("the record on the machines",)
    return replace(
        facts, settings=_pending_settings(site, facts), unrecorded=unrecorded, unshared=find_unshared(site, facts)
    )


def with_reports(site: Site, facts: Facts, places: Iterable[Placement], *, probes: bool = True) -> Facts:
    """Add the reports of the machines that have not been asked. The last place of a host counts.

    Raises ConflictError if another run holds a machine, or if a report shows that the directory is stale.
    """
    # With this setting, a node may listen elsewhere, for example behind NAT.
    probed = [n for n, own in site.settings.items() if not (own and own.values.get("node.listen"))] if probes else []
    new = {place.host: place for place in places if place.host not in (*facts.reports, *facts.failures)}
    reports, failures = site.machines.reports(
        list(new.values()), lambda place: (site.files_for(place), "probe" if place.name in probed else "")
    )
    site.machines.forwards.note_logins(reports, failures)
    facts = replace(facts, reports={**facts.reports, **reports}, failures={**facts.failures, **failures})
    check_current(facts, site.pki.access)
    return replace(facts, asked={**facts.asked, **new})


def with_view(site: Site, facts: Facts) -> Facts:
    """Add the cluster's view, or the fact that a node is too old for one. Raises CommandError."""
    running = [report for report in facts.reports.values() if report.node.is_running]
    if running and not facts.failures and len(running) == len(old_nodes(facts)):
        return facts
    try:
        return replace(facts, view=find_view(site, facts.cluster_id))
    except CommandError as error:
        if error.code != "E_VERSION":
            raise
        return replace(facts, too_old=error)


def _traces(site: Site, reports: Iterable[MachineReport]) -> Iterator[str]:
    """Give the ids of the clusters that were formed from this directory or on these machines."""
    for context in load_contexts(config_path()).saved.values():
        if context.cluster_id and is_own_context(context, site.file):
            yield context.cluster_id
    for report in reports:
        with suppress(tomllib.TOMLDecodeError):
            cluster = tomllib.loads(report.cluster_file).get("cluster", {})
            if cluster.get("name") == site.file.name:
                yield cluster.get("id") or derived_id(site.file.name, site.file.nodes)


def find_view(site: Site, cluster_id: str) -> View | None:
    """Return the view of a cluster after any change of its members; None if none of its nodes can be asked.

    Raises CommandError, also if no leader answers and a node is too old, because the old nodes may have a leader.
    """
    if not cluster_id or not admin_credentials(site.pki):
        return None
    try:
        with site.cluster(cluster_id, site.endpoints) as cluster:
            while (view := site.machines.forwards.whole_view(cluster, view_when_led)).joint and view.leader is not None:
                if not cluster.deadline.pause(POLL_S):
                    why = "the steps depend on its outcome"
                    raise RefusedError("a membership change is in progress", why, advise("see why", "status"))
            return view
    except CommandError as error:
        # Expired certificates and nodes of a replaced cluster are for the plan to repair.
        if isinstance(error, Unreachable | NotAllowedError) or error.code == "E_WRONG_CLUSTER":
            return None
        raise


def _pending_settings(site: Site, facts: Facts) -> dict[str, tuple[str, ...]]:
    """Return the settings that each machine's file lacks, or that its node has not applied."""
    pending = {
        place: changed_keys(wanted, facts.reports[place.host].settings)
        for place in facts.places
        if (wanted := site.settings[place.name]) and place.host in facts.reports
    }
    if pending and facts.view:
        answering = {member.name: member.route for member in facts.view.members if member.status}
        with site.cluster(facts.cluster_id, site.endpoints) as cluster:
            found, _, _ = ask_details(cluster, answering.values(), cluster.deadline.capped(ROUND_S))
        for place, keys in pending.items():
            if report := found.get(answering.get(place.name, "")):
                keys.update(report.details.waiting_settings)
    return {place.name: tuple(sorted(keys)) for place, keys in pending.items()}
