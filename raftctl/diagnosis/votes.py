"""Checks the number of voters, how many failures the cluster tolerates, and whether voters share a machine."""

from collections.abc import Iterator, Sequence
from pathlib import Path

from raftctl.cluster.problems import COPIED, COPY_ADVICE
from raftctl.cluster.split import SPLIT, describe_side, split_advice, split_headline
from raftctl.cluster.view import HEALTHY, OTHER_CLUSTER
from raftctl.diagnosis.findings import MANUAL, Facts, Finding, Severity, renew_before_joining
from raftctl.diagnosis.members import ask_other_cluster, if_it_is_unwanted
from raftctl.diagnosis.remedies import Step, Target
from raftnode.cli_common.advice import advise_shell, raftctl
from raftnode.config.cluster_file import join_command, move_away
from raftnode.wire.client import NodeStatus


def find_missing_votes(facts: Facts) -> Iterator[Finding]:
    """Too few voters to survive a failure, although all are up; or an even number, where one voter is of no use.

    Nothing is reported while another voter is expected: a learner catches up, or a removed node must join again.
    """
    view = facts.view
    if (view.leader is not None and view.leader.awaited_voters) or any(m.awaits_vote for m in view.members):
        return
    if view.voters < 3:
        severity = Severity.NOTE if facts.is_on_one_machine else Severity.WARNING
        count = "1 voter tolerates" if view.voters == 1 else "2 voters tolerate"
        step = facts.remedies.add_voter(Step(MANUAL))
        yield Finding(severity, "voters.few", "", f"{count} no failure; 3 tolerate one").with_step(step)
    elif view.voters % 2 == 0 and view.voters_up == view.voters:
        last = next(m for m in reversed(view.members) if m.kind == "voter" and m.role != "leader")
        if facts.removed or _is_wanted(facts, last.name) or any(m.kind == "learner" for m in view.members):
            return
        text = (
            f"{view.voters} voters tolerate as many failures as {view.voters - 1}, and every write waits for one more"
        )
        step = facts.remedies.change_voters(Step(raftctl("member demote", last.name, "--dry-run")))
        yield Finding(Severity.NOTE, "voters.even", "", text).with_step(step)


def find_shared_machines(facts: Facts) -> Iterator[Finding]:
    """A machine whose failure would cost the quorum. A cluster with all nodes on one machine is taken for a test."""
    places: dict[str, list[str]] = {}
    for member in facts.view.members:
        if member.kind == "voter" and (machine := facts.known_machine(member.name)):
            places.setdefault(machine, []).append(member.name)
    for names in places.values():
        if len(names) < 2 or facts.view.voters - len(names) >= facts.view.quorum:
            continue
        # Containers on one machine have their own host names.
        hosts = list(dict.fromkeys(facts.nodes[name].details.host for name in names if name in facts.nodes))
        host = f"with the host names {', '.join(hosts)}" if len(hosts) > 1 else next(iter(hosts), "this one")
        severity = Severity.NOTE if len(places) == 1 else Severity.WARNING
        text = f"{', '.join(names)} are on the same machine ({host}): if it fails, the cluster stops"
        yield Finding(severity, "voters.one-machine", "", text).with_step(facts.remedies.spread_voters(Step(MANUAL)))


def _is_wanted(facts: Facts, name: str) -> bool:
    """Return whether the cluster file makes a member a voter. Then the file must be changed first."""
    node = facts.cluster_file.node(name) if facts.cluster_file is not None else None
    return node is not None and node.kind == "voter"


def find_forgotten_learners(facts: Facts) -> Iterator[Finding]:
    """Learners that have caught up and should get a vote: as many as make the number of voters odd.

    One more would be the useless voter that `find_missing_votes()` reports.
    """
    if any(m.awaits_vote for m in facts.view.members):
        # The number of voters is about to change.
        return
    ready = [m for m in facts.view.members if m.kind == "learner" and m.promotable and m.up]
    if facts.cluster_file is not None:
        # The cluster file decides which members get a vote, and `cluster plan` shows how.
        ready = [m for m in ready if facts.cluster_file.node(m.name) is None]
    spare = (facts.view.voters + len(ready)) % 2 == 0
    for member in ready[: len(ready) - spare]:
        text = f"{member.name} has caught up, and is still a learner without a vote"
        promote, evidence = raftctl("member promote", member.name), tuple(if_it_is_unwanted(facts, member))
        finding = Finding(Severity.NOTE, "learner.ready", member.name, text, promote, evidence=evidence)
        yield finding.shared("{} have caught up, and are still learners without a vote", "")


def find_drained_members(facts: Facts) -> Iterator[Finding]:
    """Members that are up and still drained, for example after work on their machines."""
    for member in facts.view.members:
        if member.drained and member.up:
            text = f"{member.name} is drained: it becomes the leader only if no other voter can"
            finding = Finding(
                Severity.NOTE, "member.drained", member.name, text, raftctl("member undrain", member.name)
            )
            yield finding.shared("{} are drained", "they become the leader only if no other voter can")


def find_twins(facts: Facts) -> Iterator[Finding]:
    """Two processes that run as the same member, because a data directory was copied."""
    known = {problem.subject for problem in facts.view.problems if problem.code == COPIED}
    for name, addresses in facts.twins.items():
        if name in known:
            # The other members report this too, with both addresses.
            continue
        text = f"{len(addresses)} processes run as {name}, at {' and '.join(addresses)}: its data directory was copied"
        member = facts.member(name)
        wrong = next((a for a in addresses if member is None or a != member.address), addresses[-1])
        yield Finding(
            Severity.CRITICAL,
            COPIED,
            name,
            text,
            raftctl("status -e", wrong),
            evidence=(COPY_ADVICE,),
        )


def find_two_clusters(facts: Facts) -> Iterator[Finding]:
    """Clusters with one name. This is only a warning if the other cluster has no effect on this one."""
    view = facts.view
    if not view.sides:
        return
    finding = two_clusters(Severity.WARNING if view.health == HEALTHY else Severity.CRITICAL, view.sides)
    if any(problem.code == OTHER_CLUSTER for problem in view.problems):
        # The other side has most of the machines, and so more to report.
        finding = finding.with_step(ask_other_cluster(facts))
    yield finding


def two_clusters(severity: Severity, sides: Sequence[NodeStatus]) -> Finding:
    """Return the finding that shows each of the clusters with one name."""
    evidence = (*map(describe_side, sides), split_advice(sides))
    return Finding(severity, SPLIT, "", split_headline(sides), MANUAL, evidence=evidence)


def find_replaced_cluster(facts: Facts) -> Iterator[Finding]:
    """Nodes that were off during a restore or a recovery, and have come back with the old cluster."""
    if not facts.replaced:
        return
    nodes = ", ".join(f"{status.node_name} ({address})" for address, status in facts.replaced.items())
    has_leader = any(status.leader_id is not None for status in facts.replaced.values())
    danger = "it has a leader, so two clusters take writes" if has_leader else "with a majority, it will take writes"
    yield Finding(
        Severity.CRITICAL if has_leader else Severity.WARNING,
        "cluster.replaced-runs",
        "",
        f"the cluster that this one replaced runs again on {nodes}: {danger}",
        evidence=("the next command stops these nodes, and keeps their data",),
    ).with_step(facts.remedies.deploy_for_replaced())


def find_unchecked_replaced(facts: Facts) -> Iterator[Finding]:
    """Nodes of a replaced cluster that cannot be asked from here, for example through a tunnel."""
    if not facts.replaced_unchecked:
        return
    addresses = ", ".join(facts.replaced_unchecked)
    forget = facts.remedies.deploy_for_replaced("--forget", "NODE")
    yield Finding(
        Severity.WARNING,
        "cluster.replaced-unchecked",
        "",
        f"cannot check from here whether the cluster that this one replaced runs again at {addresses}",
        evidence=(
            "no member answers at its own address either; the next command looks over ssh, and names the old nodes",
            "only if an old node's disk is gone for good, or after a drill, end this warning: " + forget.command,
        ),
    ).with_step(facts.remedies.deploy_for_replaced("--dry-run"))


def find_removed_nodes(facts: Facts) -> Iterator[Finding]:
    """Nodes that still run after their removal: the others refuse them."""
    for address, (status, described) in facts.removed.items():
        name, on, directory = status.node_name, status.node_name, None
        if described is not None:
            on = "" if described.details.machine == facts.machine and name not in facts.apart else name
            directory = Path(described.details.data_dir) if described.details.data_dir else None
        process = described.details.process if described is not None and facts.is_on_one_machine else 0
        join = join_command([m.address for m in facts.view.members if m.up], name, status.address, directory)
        text = f"{name} is still running at {address}, although it was removed from the cluster"
        moved = "move its data away" if directory is None else advise_shell("move its data away", move_away(directory))
        evidence: list[str] = [
            "to let it join again as a new member, stop it, and on its machine " + moved + advise_shell("; then", join)
        ]
        if status.tls is not None and status.tls.until:
            evidence.append(renew_before_joining(name))
        stop = facts.remedies.stop_removed(Target(name, str(directory or ""), on), process, evidence)
        yield Finding(Severity.WARNING, "node.removed", name, text).with_step(stop).shared("{} were removed")
