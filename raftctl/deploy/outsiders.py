"""Protects a cluster of which the file has no machine. It does no I/O.

A copy of production's directory whose file names other machines still has production's lineage, members and CA. So
every step is checked here, and publisher.py gives these machines no record, until the operator names them.
"""

from raftctl.deploy.facts import Facts, Wishes
from raftctl.deploy.state import Placement
from raftctl.deploy.steps import LOCAL, Plan
from raftnode.cli_common.errors import RefusedError
from raftnode.cli_common.text import quote


def spared_hosts(facts: Facts, wishes: Wishes) -> set[str]:
    """Return the hosts that answer, and that this run must leave alone."""
    spared = set()
    for hosts in (facts.left_behind, {place.host for place in _outside_members(facts, wishes)}):
        unnamed = hosts - _named_hosts(facts, wishes)
        # If the operator has named the cluster, a node that is already stopped needs no --stop.
        spared |= {host for host in unnamed if unnamed == hosts or facts.reports[host].node.is_on}
    return spared


def _named_hosts(facts: Facts, wishes: Wishes) -> set[str]:
    state = facts.state
    known = (*facts.members, *facts.places, *state.unstopped, *state.removed)
    return {place.host for place in known if {place.host, place.address} & {*wishes.stop}}


def _outside_members(facts: Facts, wishes: Wishes) -> list[Placement]:
    """Return the reachable members of the directory's cluster, if that is outside the file."""
    leaving = {*wishes.remove, *(removal.place.name for removal in facts.state.removals)}
    listed = {place.host for place in facts.places}
    if any(place.host in listed or place.name in leaving for place in facts.members):
        return []
    if (wishes.replaces_cluster or wishes.retire) and not _may_work(facts):
        # The question of the plan names these machines.
        return []
    reached = [place for place in facts.members if place.host in facts.own_reports]
    return [place for place in reached if not _knows_of_restore(facts, place)]


def _may_work(facts: Facts) -> bool:
    """Return False only if a node or the machines show that there is no quorum."""
    if facts.view is not None:
        return facts.has_leader or bool(facts.view.unreachable_leader)
    possible = [p for p in facts.members if p.host not in facts.reports or facts.reports[p.host].node.is_on]
    return 2 * len(possible) > len(facts.members)


def _knows_of_restore(facts: Facts, place: Placement) -> bool:
    """Return whether an earlier run has named this machine, and stopped it for an unfinished restore."""
    record = facts.deployments.get(place.host)
    return record is not None and record.state.founding is not None and not facts.reports[place.host].node.is_on


def check_steps(facts: Facts, wishes: Wishes, plan: Plan) -> None:
    """Raise RefusedError if a step would stop or change a cluster that the operator has not named."""
    spared = spared_hosts(facts, wishes)
    steps = [step for step in plan.steps if step.action not in LOCAL]
    if touched := [place for step in steps for place in step.places if place.host in spared]:
        raise _refusal(facts, "stop", touched, "to stop this one, add " + stop_options(touched))
    if steps and not wishes.replaces_cluster:
        check_members(facts, wishes)


def check_members(facts: Facts, wishes: Wishes) -> None:
    """Raise RefusedError if the directory's cluster is outside the file, and has not been named."""
    spared = spared_hosts(facts, wishes)
    if any(place.host in spared for place in facts.members):
        options = " ".join(f"--remove {place.name}" for place in facts.members)
        raise _refusal(facts, "change", facts.members, f"to move this one to the machines in the file, add {options}")


def stop_options(places: list[Placement]) -> str:
    return " ".join(f"--stop {quote(host)}" for host in dict.fromkeys(place.host for place in places))


def _refusal(facts: Facts, verb: str, places: list[Placement], advice: str) -> RefusedError:
    return RefusedError(
        f"this would {verb} a working cluster {facts.file.name} whose machines are not in {facts.file.path}",
        f"its nodes are {', '.join(map(str, dict.fromkeys(places)))}",
        f"for a second cluster, use a new directory and another name; {advice}",
        code="E_STILL_RUNS",
    )
