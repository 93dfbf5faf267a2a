"""Decides which cluster the machines belong to, and whether to keep it or to form a new one. It does no I/O."""

import dataclasses
from collections.abc import Collection, Mapping

from msgspec.structs import replace

from raftctl.deploy.catalog import restore_advice, staged_name
from raftctl.deploy.clocks import check_clocks
from raftctl.deploy.facts import Facts, Inheritance, MachineReport, Wishes, place_of
from raftctl.deploy.founding import FoundingPlanner
from raftctl.deploy.outsiders import check_steps
from raftctl.deploy.standing import Standing, Standings, find_standings
from raftctl.deploy.state import RESCUE, State
from raftctl.deploy.steps import DeployStep, Do, Plan, Planner, explained
from raftctl.deploy.too_old import check_old_nodes, check_old_programs
from raftctl.deploy.upkeep import UpkeepPlanner
from raftctl.deploy.versions import check_level
from raftnode.cli_common.advice import advise, advise_shell
from raftnode.cli_common.errors import ConflictError, NotFound, RefusedError, Unreachable
from raftnode.config.cluster_file import ClusterFile
from raftnode.wire.gateway import GATEWAY_SUFFIX
from raftnode.wire.revocations import subject_of


def existing_cluster(
    file: ClusterFile, state: State, reports: Mapping[str, MachineReport], traces: Collection[str]
) -> str:
    """Return the id of the cluster that exists or has existed; "" if an empty one may be formed.

    `traces` are the ids that a context or a machine's old cluster file has. They count if there is no state, as after a
    deployment by version 0.3.0. Raises ConflictError if the machines have the data of another cluster.
    """
    unfinished = state.founding.cluster_id if state.founding else None
    found: dict[str, list[str]] = {}
    for place in map(place_of, file.nodes):
        report = reports.get(place.host)
        if report is None or (owner := report.identity) is None:
            continue
        if owner.cluster_name != file.name:
            raise _wrong_cluster(file, f"{place} has the data of cluster {owner.cluster_name}")
        if owner.cluster_id not in state.old_ids and (owner.cluster_id != unfinished or report.has_run):
            found.setdefault(owner.cluster_id, []).append(place.name)
    if len(found) > 1:
        each = "; ".join(f"{', '.join(names)}: {cluster_id}" for cluster_id, names in found.items())
        raise _wrong_cluster(file, f"they have the data of different clusters: {each}")
    if found:
        (cluster_id,) = found
        # The file names a cluster that was restored by hand.
        if state.cluster_id and cluster_id not in (state.cluster_id, file.given_id):
            raise _wrong_cluster(file, f"they have the data of {cluster_id}, but {state.cluster_id} was deployed")
        return cluster_id
    known = [state.cluster_id, *state.old_ids] if state.cluster_id else list(traces)
    has_new_id = file.given_id and file.given_id not in known
    is_all_gone = all(place_of(node).host in reports for node in file.nodes) and not any(
        report.cluster_id in known for report in reports.values()
    )
    return known[0] if known and not (has_new_id and is_all_gone) else ""


def _wrong_cluster(file: ClusterFile, why: str, advice: str = "") -> ConflictError:
    advice = advice or "correct the addresses, the name or the id in the file"
    return ConflictError(f"the machines do not belong to {file.path}", why, advice, code="E_WRONG_CLUSTER")


def make_plan(facts: Facts, wishes: Wishes) -> Plan:
    """Return the steps that are safe now. Raises CommandError if the wishes cannot or must not be met."""
    check_old_nodes(facts, wishes)
    standings = find_standings(facts, wishes)
    plan = _choose_plan(facts, wishes, standings)
    check_steps(facts, wishes, standings, plan)
    check_old_programs(facts, wishes, plan)
    return plan


def _choose_plan(facts: Facts, wishes: Wishes, standings: Standings) -> Plan:
    file, state = facts.file, facts.state
    if not facts.reports:
        raise Unreachable(
            "no machine can be used",
            "; ".join(f"{place}: {facts.failures[place.host]}" for place in facts.places),
            advise_shell("correct that; this must work without a question", "ssh HOST sudo -n true"),
        )
    if facts.newer:
        # The nodes may not answer until the directory has these.
        return Plan(replace(state, name=file.name), [DeployStep(Do.FETCH, (), tuple(facts.newer))], continues=True)
    _check_names(facts, wishes)
    if facts.inheritance.is_pending:
        if wishes.restore_sha256:
            return _preview_restore(facts, wishes, standings)
        return plan_inheritance(facts)
    if wishes.adopt:
        return plan_adoption(facts, wishes, standings)
    if wishes.retire:
        return _plan_retirement(facts, wishes, standings)
    restores = wishes.replaces_cluster and not _is_restored(facts, wishes)
    if wishes.upgrade:
        check_level(facts.package, facts.backup_level if restores and facts.backup_level else facts.level)
    if restores:
        if facts.forgotten_ca:
            raise facts.forgotten_ca
        check_clocks(facts.listed_reports)
        return FoundingPlanner(facts, wishes, standings).restore()
    if unfinished := _unfinished_restore(facts):
        raise unfinished
    if not facts.cluster_id:
        return FoundingPlanner(facts, wishes, standings).form()
    _check_data_exists(facts)
    if state.is_retired and not wishes.restart:
        advice = advise("to start it again", "deploy", file.path, "--restart")
        raise RefusedError(f"cluster {file.name} is retired", f"it has {state.stamp}", advice)
    if file.given_id not in ("", facts.cluster_id):
        why = f"their cluster has the id {facts.cluster_id}, not {file.given_id}"
        raise _wrong_cluster(file, why, f'write id = "{facts.cluster_id}" under [cluster]')
    planner = UpkeepPlanner(facts, wishes, standings)
    # A finished restore may be repeated with a record that it lacked.
    planner.revoke_lost()
    plan = planner.build()
    if wishes.replaces_cluster:
        plan.notes.append("the cluster was already restored from this backup; to go back to it once more, add --again")
    return plan


def plan_inheritance(facts: Facts) -> Plan:
    """Plan to take over what the records of other copies have. The rest is planned afterward, as it depends on that."""
    inheritance = facts.inheritance
    names = (
        *(f"the revocation of {subject_of(each)}" for each in inheritance.revocations),
        *(f"the loss of {ca}" for ca in inheritance.lost_authorities),
        *(f"the certificate of {name}" for name in sorted({found.name for found in inheritance.certificates})),
    )
    state = facts.state.with_lost_authorities(inheritance.lost_authorities)
    return Plan(state, [DeployStep(Do.INHERIT, (), names)], continues=True)


def _preview_restore(facts: Facts, wishes: Wishes, standings: Standings) -> Plan:
    """Return a restore that begins with INHERIT, so that one confirmation covers both.

    This plan is only shown. The session carries out `plan_inheritance()`, and then plans the restore again.
    """
    remaining = Inheritance(cluster_ids=facts.inheritance.cluster_ids)
    plan = _choose_plan(dataclasses.replace(facts, inheritance=remaining), wishes, standings)
    (inherit,) = plan_inheritance(facts).steps
    plan.steps.insert(0, inherit)
    plan.question = plan.question or inherit.text
    return plan


def _unfinished_restore(facts: Facts) -> RefusedError | None:
    begun = facts.state.founding
    if not begun or not begun.source or begun.cluster_id == facts.cluster_id:
        return None
    option = ["--recover"] if begun.source == RESCUE else ["--restore", staged_name(facts, begun.source) or "BACKUP"]
    return RefusedError(
        "a restore was interrupted",
        "the new cluster is not complete",
        advise("finish it", "deploy", facts.file.path, *option),
        code="E_RESTORING",
    )


def plan_adoption(facts: Facts, wishes: Wishes, standings: Standings) -> Plan:
    """Plan what an adopted directory still lacks. The machines change only if they must trust a new CA."""
    planner = Planner(facts, wishes, standings)
    plan = planner.plan = Plan(facts.state)
    held = {name for name, issued in facts.certificates.items() if issued.files}
    members = [p for p in facts.members if standings[p.host].is_related and p.name in held]
    if facts.state.lost_authorities and any(place.host in facts.distrusting for place in members):
        gateways = [place for place in members if place.name + GATEWAY_SUFFIX in held]
        planner.send_certificates(gateways, GATEWAY_SUFFIX)
        planner.send_to_members(members, [place.name for place in facts.members])
    if facts.certificates:
        planner.issue((), ())
    if facts.unrecorded:
        plan.add(Do.RECORD, *facts.unrecorded)
    if unfinished := _unfinished_restore(facts):
        plan.left.append(explained(unfinished))
    return plan


def _plan_retirement(facts: Facts, wishes: Wishes, standings: Standings) -> Plan:
    """Plan to stop all nodes and gateways. The record comes first, so that no plain deployment starts them again."""
    if not facts.cluster_id:
        raise NotFound(f"there is no cluster {facts.file.name}", "it has not been formed", "check the cluster file")
    planner, members = Planner(facts, wishes, standings), tuple(sorted(facts.members or facts.places))
    plan = planner.plan
    plan.state = replace(plan.state, cluster_id=facts.cluster_id, members=members)
    places = {place.host: place for place in (*plan.state.unstopped, *facts.places, *members)}
    plan.left = [f"{place}: {facts.failures[host]}" for host, place in places.items() if host in facts.failures]
    if not facts.state.is_retired:
        plan.add(Do.RETIRE)
        plan.question = f"stop cluster {facts.file.name} on {', '.join(place.host for place in members)} for good"
    # A machine that is LEFT_BEHIND may be production. One that is OUTSIDE stays in the plan, so that it is refused.
    stopped = (Standing.OWN, Standing.RELEASED, Standing.OUTSIDE)
    planner.stop(place for host, place in places.items() if standings[host] in stopped)
    plan.notes.append("the data stays on the machines")
    return plan


def _is_restored(facts: Facts, wishes: Wishes) -> bool:
    """Return whether the command is repeated. A second restore would discard the writes since the first one."""
    state = facts.state
    if wishes.recover or wishes.again or state.founding:
        return False
    is_gone = not facts.failures and all(r.cluster_id != state.cluster_id for r in facts.reports.values())
    return (state.source, state.cluster_id) == (wishes.restore_sha256, facts.cluster_id) and not is_gone


def _check_names(facts: Facts, wishes: Wishes) -> None:
    state = facts.state
    former = (*state.members, *state.removed, *state.unstopped, *(removal.place for removal in state.removals))
    known = sorted({place.name for place in (*facts.places, *facts.members, *former)})
    for name in (*wishes.remove, *wishes.forget):
        if name not in known:
            raise NotFound(f"there is no node {name!r}", f"the known nodes are {', '.join(known)}", "correct the name")


def _check_data_exists(facts: Facts) -> None:
    """Refuse to go on without any data. An empty cluster with the old id would repeat revisions and lock tokens."""
    if facts.view is None and all(report.cluster_id != facts.cluster_id for report in facts.reports.values()):
        error = RefusedError(
            f"cluster {facts.file.name} was formed before, but no machine that answers has its data",
            "an empty cluster in its place would have no keys, and would give out old lock tokens again",
            "mount the data volumes; or, for an empty cluster, write a new id under [cluster]; or "
            + restore_advice(facts),
            code="E_LOST_DATA",
        )
        error.details = [f"{host}: {reason}" for host, reason in facts.failures.items()]
        raise error
