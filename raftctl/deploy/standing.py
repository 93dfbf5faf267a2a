"""Gives each machine its standing, which decides whether a run may touch it. It does no I/O.

A copy of production's directory whose file names other machines still has production's lineage, members and CA. A
restore from such a copy is either a drill or the end of a disaster, and only the operator knows which. So a cluster of
which the file has no machine is spared until the operator names it with --stop.

The rules answer four questions in turn:

    _is_own()           Does the machine belong to this deployment?         If not, it is FOREIGN.
    _is_left_behind()   Was its cluster replaced on other machines?         Then it is LEFT_BEHIND.
    _outside_hosts()    Is it a member of a cluster outside the file?       Then it is OUTSIDE.
    _unnamed()          Has the operator named such a machine?              Then it is RELEASED or OWN instead.

Within a question, the first rule that applies decides. tests/deployment/test_standing.py has a test for each rule.
"""

import enum
from collections.abc import Iterable, Mapping

from raftctl.deploy.facts import Facts, MachineReport, Wishes
from raftctl.deploy.state import Deployment, Placement, State


class Standing(enum.Enum):
    """How a machine relates to this directory during one run."""

    SILENT = enum.auto()
    """It has not answered, or was not asked."""
    FOREIGN = enum.auto()
    """It is empty, or belongs to another deployment. It gets a record only when it becomes a member."""
    OWN = enum.auto()
    """It belongs to this deployment, and the run may change it."""
    OUTSIDE = enum.auto()
    """It is a member of the directory's cluster, of which the file has no machine. It may be production."""
    LEFT_BEHIND = enum.auto()
    """This directory has replaced its cluster on other machines, and has not stopped it. It may be production."""
    RELEASED = enum.auto()
    """It was left behind, and the operator now allows the run to stop it."""

    @property
    def is_related(self) -> bool:
        """Whether the machine has this deployment's data or record. No option of the command changes that."""
        return self not in (Standing.SILENT, Standing.FOREIGN)

    @property
    def is_replaced(self) -> bool:
        """Whether its cluster was replaced elsewhere. Its record may be production's, so it is never adopted."""
        return self in (Standing.LEFT_BEHIND, Standing.RELEASED)

    @property
    def is_binding(self) -> bool:
        """Whether the directory must descend from the machine's record, and must have its revocations."""
        return self.is_related and not self.is_replaced

    @property
    def is_spared(self) -> bool:
        """Whether the run must leave the machine alone: it gets no step and no record."""
        return self in (Standing.OUTSIDE, Standing.LEFT_BEHIND)


class Standings:
    """The standing of each machine, by host."""

    def __init__(self, answered: Mapping[str, Standing]) -> None:
        self._answered = answered

    def __getitem__(self, host: str) -> Standing:
        return self._answered.get(host, Standing.SILENT)


def find_standings(facts: Facts, wishes: Wishes) -> Standings:
    """Apply the rules to each machine that has answered."""
    own = {host for host in facts.reports if _is_own(facts, host)}
    left_behind = {host for host in own if _is_left_behind(facts, host)}
    outside = _outside_hosts(facts, wishes, own, left_behind)
    spared = _unnamed(facts, wishes, left_behind) | _unnamed(facts, wishes, outside)

    standings = {}
    for host in facts.reports:
        if host not in own:
            standings[host] = Standing.FOREIGN
        elif host in left_behind and host in spared:
            standings[host] = Standing.LEFT_BEHIND
        elif host in left_behind:
            standings[host] = Standing.RELEASED
        elif host in spared:
            standings[host] = Standing.OUTSIDE
        else:
            standings[host] = Standing.OWN
    return Standings(standings)


def related_reports(facts: Facts) -> dict[str, MachineReport]:
    """Return the reports of the machines whose standing `is_related`, by host."""
    standings = find_standings(facts, Wishes())
    return {host: report for host, report in facts.reports.items() if standings[host].is_related}


def binding_records(facts: Facts) -> dict[str, Deployment]:
    """Return the records that the directory must descend from, by host. inheritance.py reads the others."""
    standings = find_standings(facts, Wishes())
    records = {}
    for host, report in facts.reports.items():
        if report.deployment and standings[host].is_binding:
            records[host] = report.deployment
    return records


def _is_own(facts: Facts, host: str) -> bool:
    """Return whether a machine belongs to this deployment. A former member may serve another cluster by now."""
    state, report = facts.state, facts.reports[host]
    record = report.deployment
    is_in_file = host in _hosts(facts.places)

    if report.cluster_name != facts.file.name:
        # An id proves nothing here, because it is copied with a cluster file.
        return False
    if report.is_wiped and host not in _hosts(state.members):
        # The wiped machine of a drill keeps a spare record that descends from production's. That must not make
        # production's directory stale. A wiped member still counts, because its spare record may be the last one.
        return False
    if record and record.state.stamp.lineage == state.stamp.lineage:
        # A copy of this directory has deployed it, perhaps with a cluster id that this copy has never seen.
        return True
    if report.identity and is_in_file:
        # The run would change this node, so a directory without a state or of another lineage must be compared with it.
        return True
    if report.identity:
        # Version 0.4.0 wrote no record, so only the cluster's id can show that the node is ours.
        return report.cluster_id in (facts.cluster_id, state.cluster_id, *state.old_ids)
    if not is_in_file:
        # It has only the record of another lineage, and the run puts no node there.
        return False
    # The record of a cluster that was formed outlasts its data. But after a failed first run, a new directory must
    # work without an adoption.
    return record is not None and record.state.cluster_id != ""


def _is_left_behind(facts: Facts, host: str) -> bool:
    """Return whether this directory has replaced the cluster of an own machine elsewhere, without reaching it."""
    state, report = facts.state, facts.reports[host]
    members = _hosts(state.members)
    # Without a record, as after version 0.4.0, its fellow members are the nodes that the restore could not stop.
    recorded = State(members=state.unstopped)
    if report.deployment:
        recorded = report.deployment.state
    cluster_id = report.cluster_id
    if not report.has_run:
        # Its data is gone, or comes from an unfinished restore. The record still names the cluster that it served.
        cluster_id = recorded.cluster_id

    if cluster_id in recorded.old_ids:
        # It has the record of the restore. A spared machine gets no record, so an earlier run was allowed to stop it.
        return False
    if host in _hosts(facts.places) and not report.node.is_on:
        # The operator has stopped it, and has listed it for the new cluster. Listing alone is not enough, because a
        # drill's file may name a machine of production by mistake.
        return False
    if host in members:
        # It was off during a restore that includes it, and must now join the new cluster.
        return False
    if not members.isdisjoint(_hosts(recorded.members)) and not members.isdisjoint(_hosts(facts.places)):
        # The new cluster has taken over a machine of the old one, which a drill never does. But a drill may begin with
        # a copy of such a directory, and its file then has no member.
        return False
    if cluster_id in state.old_ids:
        # It was out of reach during a restore on other machines. A drill looks exactly like that.
        return True
    # Production may have been restored since the drill, and then has an id that this directory does not know.
    return host in _hosts(state.unstopped) and cluster_id not in ("", state.cluster_id)


def _outside_hosts(facts: Facts, wishes: Wishes, own: set[str], left_behind: set[str]) -> set[str]:
    """Return the own machines of the directory's cluster, if that cluster is outside the file."""
    members = _hosts(facts.members)
    names = {place.name for place in facts.members}

    if not members.isdisjoint(_hosts(facts.places)):
        # The file describes this cluster, even if it omits some members.
        return set()
    if not names.isdisjoint(wishes.remove):
        # The operator is moving the cluster to the machines in the file.
        return set()
    if any(removal.place.name in names for removal in facts.state.removals):
        # Such a move was confirmed, and continues without its options.
        return set()
    if (wishes.replaces_cluster or wishes.retire) and not _may_work(facts):
        # A cluster without a quorum serves no writes, and the question of the plan names its machines.
        return set()

    outside = set()
    for host in members & own:
        report = facts.reports[host]
        is_restoring = report.deployment is not None and report.deployment.state.founding is not None
        if is_restoring and not report.node.is_on and host not in left_behind:
            # An earlier run was allowed to stop it for this restore, which continues without --stop.
            continue
        outside.add(host)
    return outside


def _may_work(facts: Facts) -> bool:
    """Return False only if a node or the machines show that there is no quorum."""
    if facts.view is not None:
        # A leader that this computer cannot reach may still serve its clients.
        return facts.has_leader or bool(facts.view.unreachable_leader)
    # No node answers, for example because of a firewall. A silent machine may therefore be running.
    possible = [p for p in facts.members if p.host not in facts.reports or facts.reports[p.host].node.is_on]
    return 2 * len(possible) > len(facts.members)


def _unnamed(facts: Facts, wishes: Wishes, cluster: set[str]) -> set[str]:
    """Return the hosts of one cluster that --stop does not cover."""
    named = set()
    for place in (*facts.members, *facts.places, *facts.state.unstopped, *facts.state.removed):
        if place.host in wishes.stop or place.address in wishes.stop:
            named.add(place.host)

    if cluster.isdisjoint(named):
        # Even a stopped node is spared, because production may only be down for maintenance.
        return cluster
    # The operator means this cluster, so a stopped node needs no --stop. Each running node does.
    return {host for host in cluster - named if facts.reports[host].node.is_on}


def _hosts(places: Iterable[Placement]) -> set[str]:
    return {place.host for place in places}
