"""The last check of a restore: no node of the old cluster may run beside the new one, or have a later revocation."""

from raftctl.deploy.facts import place_of
from raftctl.deploy.site import Site
from raftctl.deploy.survey import find_view
from raftnode.cli_common.errors import ConflictError, RefusedError, Unreachable
from raftnode.wire.revocations import summary_of


def check_stopped(site: Site) -> None:
    """Raise CommandError if a machine has come back with the old cluster since the survey, or may have.

    It also raises one if the old nodes have stored a revocation since the survey, because the plan lacks it.

    Every machine and every port is tried again, because either may be the only way to see a node.
    """
    old_id, forwards = site.state.cluster_id, site.machines.forwards
    if not old_id:
        return
    places = {place.host: place for place in (*map(place_of, site.file.nodes), *site.state.members)}
    reports, failures = site.machines.reports(list(places.values()))
    forwards.reset()
    forwards.note_logins(reports, failures)

    if view := find_view(site, old_id):
        raise _still_runs(", ".join(member.name for member in view.members if member.status) + " answered")
    for host, report in reports.items():
        if report.node.is_running and report.cluster_id == old_id:
            raise _still_runs(f"the service of {places[host]} is active")
        if report.has_data_of(old_id) and (late := set(report.shared_revocations) - site.pki.access.revocations):
            what, why = (
                f"{summary_of(late)} was revoked during this run",
                "the new cluster must begin with that revocation",
            )
            raise ConflictError(what, why, "a repeated run takes it over", code="E_STALE")
    for place in site.state.members:
        if place.host in failures and place.address in forwards.blocked:
            why = f"{place} listens on its port, and cannot be asked: {failures[place.host]}"
            advice = "repair the login, or stop the node there"
            raise RefusedError("the old cluster may still run", why, advice, code="E_STILL_RUNS")
    if not reports:
        # The jump host may be down, and would then hide every old node.
        why = "; ".join(f"{places[host]}: {reason}" for host, reason in failures.items())
        raise Unreachable("cannot check that the old cluster is stopped", why, "repair the login")
    forwards.require_routes(site.endpoints)


def _still_runs(why: str) -> RefusedError:
    return RefusedError("the old cluster still runs", why, "a repeated run stops it", code="E_STILL_RUNS")
