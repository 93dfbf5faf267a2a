"""Judges the health of a cluster from the states of its members and the nodes' reports, without I/O."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.certificates import certificate_problems, reload_problems
from raftctl.cluster.member_state import Attempts, Survey
from raftctl.cluster.problems import (
    LEADER_UNREACHABLE,
    Problem,
    connection_problems,
    copy_problems,
    damage_problems,
    replaced_problems,
    snapshot_problem,
)
from raftctl.cluster.split import find_sides, rival_leaders, split_problem
from raftctl.cluster.view import (
    CUT_OFF,
    DOWN,
    FOREIGN,
    HEALTHY,
    ISOLATED,
    OTHER_CLUSTER,
    REJECTED,
    STARTING,
    Member,
    View,
    has_taken_part,
    may_work_unseen,
)
from raftctl.cluster.waiting import forming_problems, joining_problems, waiting_member_problem
from raftctl.output.text import escape_text, human_duration
from raftnode.cli_common.advice import Advice, Arguments, ShellCommand, advise, raftctl
from raftnode.client.connections.member_address import forwarding_advice
from raftnode.client.connections.membership import newest_list
from raftnode.client.dispatch.discovery import address_of_member
from raftnode.client.dispatch.fanout import Answers
from raftnode.wire import legacy
from raftnode.wire.client import NodeStatus, StatusResult, have_certificates
from raftnode.wire.hello import REJECT_DENIED, Waiting
from raftnode.wire.tolerance import MemberState
lazy from raftnode.wire.codes import dial_refusal

SAVE_FIRST: Final = "if voters are permanently lost, do not restart the others until you have saved their data"

_MAYBE_LOST: Final = (DOWN, FOREIGN, REJECTED, MemberState.LOST_LOG.value)
"""States of a voter whose data may be gone for good."""

_EXPLAINED: Final = {
    REJECTED: "the others refuse it, because it was wiped or replaced",
    ISOLATED: "it is running, but does not answer the leader",
    STARTING: "it is running, but has not answered the leader since it started",
}
"""Explains the states whose names do not explain themselves."""


_REACHES_NONE: Final = "it is running, but cannot connect to any other member; check its network and firewall"

_ALL_ANSWERED: Final = Attempts()


def build_view(
    statuses: Sequence[NodeStatus],
    attempts: Attempts = _ALL_ANSWERED,
    *,
    now: float | None = None,
    others: Sequence[NodeStatus] = (),
) -> View:
    """Return the view of the cluster from the answers. There must be at least one.

    `now` is the time of the answers; None: they are new. `others` has further answers, which may show a second cluster
    with this name.
    """
    survey = Survey(statuses, attempts)
    source, leader, members = survey.source, survey.leader, survey.members()
    voters = [m for m in members if m.kind == "voter"]
    up = sum(m.up for m in voters)
    quorum = len(voters) // 2 + 1
    found = _reported_problems(statuses, survey, members, attempts, now)
    if survey.lone_member:
        health, problems = "no-quorum", tuple(_cut_off_problems(survey.lone_member, members, quorum, attempts, found))
    else:
        health, problems = _judge(leader, members, up, quorum, attempts, found)
    sides = find_sides([*statuses, *others], source.cluster_name)
    if rivals := rival_leaders(sides, source.cluster_name):
        # The other problems are effects of this one, and their advice would give up one of the clusters.
        health, problems = "degraded" if health == HEALTHY else health, (split_problem(sides),)
    elif sides and health != HEALTHY:
        problems = (split_problem(sides), *problems)
    return View(
        source.cluster_id,
        source.cluster_name,
        health,
        leader,
        members,
        len(voters),
        up,
        quorum,
        source.joint,
        survey.commit_index,
        problems,
        rivals,
        _waiting_outside(members, attempts.waiting),
        sides,
    )


def _reported_problems(
    statuses: Sequence[NodeStatus],
    survey: Survey,
    members: Sequence[Member],
    attempts: Attempts,
    now: float | None,
) -> list[Problem]:
    """Return the problems that the nodes report, beyond the states of the members."""
    # Leave out wiped and removed nodes: the others refuse them, which says nothing about the network.
    welcome = {m.id for m in members if m.state != REJECTED and not m.waiting}
    listed = [m for m in survey.source.members if m.id in welcome and m.id not in attempts.stopped]
    reporting = [s for s in statuses if s.node_id in welcome]
    # A member that is cut off fails to reach each of the others, which is not their problem.
    cut_off = {m.id for m in members if _is_cut_off(m, members)}
    dialing = [replace(s, cannot_dial={}, cannot_dial_codes={}) if s.node_id in cut_off else s for s in reporting]
    connections = connection_problems(listed, dialing, _with_forwarding(members, attempts.failures), survey.leader_id)
    # Nodes with the old data refuse those of a new cluster, so this is not a network problem.
    causes = replaced_problems(statuses) or connections
    found = [*forming_problems(survey.leader), *copy_problems(statuses), *causes, *damage_problems(reporting)]
    found += [snapshot_problem(s.node_name, s.snapshot_failure) for s in reporting if s.snapshot_failure]
    return [*found, *certificate_problems(statuses, now), *reload_problems(statuses), *joining_problems(reporting)]


def _with_forwarding(members: Sequence[Member], failures: Mapping[str, str]) -> dict[str, str]:
    """Return the reason for each silent address, with the advice for a member that lacks a forwarded port."""
    reasons = dict(failures)
    for member in members:
        if member.is_unforwarded and member.address in reasons:
            reasons[member.address] += f" ({forwarding_advice(member.address)})"
    return reasons


def _waiting_outside(members: Sequence[Member], waiting: Mapping[str, Waiting]) -> dict[str, Waiting]:
    """Return the waiting nodes that are not at a member's address. One process may answer at several addresses."""
    seen = {member.waiting.run for member in members if member.waiting}
    outside = {}
    for address, node in sorted(waiting.items()):
        if node.run not in seen:
            seen.add(node.run)
            outside[address] = node
    return outside


def view_of(
    statuses: Sequence[NodeStatus],
    answers: Answers[StatusResult],
    now: float | None = None,
    stopped: Collection[int] = (),
) -> View:
    """Return the view from the answers and the failures of the silent addresses.

    `now` is that of `build_view`, and `stopped` that of `Attempts`.
    """
    answered_at = {}
    for member in newest_list(statuses).members:
        if (address := address_of_member(answers, member.id, member.address)) != member.address:
            answered_at[member.id] = address
    attempts = Attempts(
        refused=answers.not_listening,
        foreign=answers.foreign,
        failures=answers.reasons,
        unreached=answers.unreached,
        denied=answers.denied,
        displaced=answers.displaced,
        too_old=answers.too_old,
        foreign_ids=answers.foreign_ids,
        waiting=answers.waiting,
        heard=answers.heard,
        answered_at=answered_at,
        stopped=stopped,
    )
    # `statuses` has one node for each id, but two clusters may use the same ids.
    others = [*(answer.status for answer in answers.answers.values()), *answers.foreign_statuses]
    return build_view(statuses, attempts, now=now, others=others)


def _judge(
    leader: NodeStatus | None,
    members: Sequence[Member],
    up: int,
    quorum: int,
    attempts: Attempts,
    found: Sequence[Problem],
) -> tuple[str, tuple[Problem, ...]]:
    foreign = [m for m in members if m.kind == "voter" and m.state == FOREIGN]
    if up < quorum and len(foreign) > up:
        return "no-quorum", tuple(_other_cluster_problems(members, foreign, up, quorum))
    unreachable = leader is None and any(m.role == "leader" for m in members)
    odd = [m for m in members if m.state != HEALTHY and not (unreachable and m.role == "leader")]
    cut_off = [m for m in odd if _is_cut_off(m, members)]
    problems = (
        *(Problem(f"{m.kind}.{ISOLATED}", m.name, f"{m.name} is isolated: {_REACHES_NONE}") for m in cut_off),
        *found,
        *(_member_problem(m, attempts, found, has_quorum=up >= quorum) for m in odd if m not in cut_off),
    )
    if leader is None and not unreachable:
        problems += tuple(_election_problems(members, attempts.failures))
    if unreachable:
        return LEADER_UNREACHABLE, problems
    if up < quorum:
        left = sum(m.kind == "voter" and m.state not in _MAYBE_LOST for m in members)
        lost = _majority_lost(members) if left < quorum else ()
        text = f"{count_up(up)} and {quorum} are needed"
        may_run = [m for m in members if m.id not in attempts.stopped]
        if leader is None and may_work_unseen(may_run, quorum):
            text += "; the voters that cannot be reached from here may have a quorum"
        elif leader is None and sum(_may_be_behind_firewall(m) for m in may_run) >= quorum:
            text += "; if a firewall rejects the connections to the others, they may have a quorum"
        return "no-quorum", (Problem("quorum.lost", "", text), *problems, *lost)
    if leader is None:
        return "no-leader", (Problem("leader.none", "", "there is no leader"), *problems)
    return ("degraded", problems) if problems else (HEALTHY, ())


def _may_be_behind_firewall(member: Member) -> bool:
    return member.kind == "voter" and member.state == DOWN and (member.is_closed or member.is_unreached)


def _majority_lost(members: Sequence[Member]) -> tuple[Problem, ...]:
    """Return the advice to save the data. The nodes of a new cluster have none."""
    if not any(m.status is not None and has_taken_part(m.status) for m in members):
        return ()
    return (Problem("majority.lost", "", f"{SAVE_FIRST}: see THE MAJORITY IS LOST in raft-operations(7)"),)


def _is_cut_off(member: Member, members: Sequence[Member]) -> bool:
    """Return whether a member does not answer the leader, and gets no answer from any other member."""
    own = member.status
    if member.state != ISOLATED or own is None or len(members) < 3:
        return False
    return all(m.id in own.cannot_dial and not dial_refusal(own, m.id) for m in members if m is not member)


def _cut_off_problems(
    alone: str, members: Sequence[Member], quorum: int, attempts: Attempts, found: Sequence[Problem]
) -> Iterator[Problem]:
    """If only one node answers and cannot reach the others, give both causes: its own network, or lost machines."""
    yield Problem(CUT_OFF, alone, f"{alone}: this node cannot reach any other member: check its network first")
    yield Problem("quorum.lost", "", f"only {alone} answers, and {quorum} voters are needed")
    yield from found
    yield from (
        _member_problem(m, attempts, found, has_quorum=False)
        for m in members
        if m.status is not None and m.state != HEALTHY
    )
    yield from _election_problems(members, attempts.failures)
    yield from _majority_lost(members)


def _other_cluster_problems(
    members: Sequence[Member], foreign: Sequence[Member], up: int, quorum: int
) -> Iterator[Problem]:
    """Give the reason why a node that was formatted for the wrong cluster finds no leader, and the nodes to ask."""
    others = ", ".join(m.name for m in foreign)
    asked = foreign_options(foreign)
    for member in members:
        if member.status is not None:
            text = advise(f"{member.name} belongs to a different cluster than {others}; query them", "status", *asked)
            yield Problem(OTHER_CLUSTER, member.name, text)
    yield Problem("quorum.lost", "", f"{count_up(up)} and {quorum} are needed")


def foreign_options(foreign: Sequence[Member]) -> Arguments:
    """Return the options that ask the other cluster at the addresses of these members, or at most of them.

    Without --cluster-id, -e may take the id from the current context, and the other cluster would be refused.
    """
    ids = [m.foreign_id for m in foreign]
    most = max(ids, key=ids.count)
    endpoints = ",".join(m.address for m in foreign if m.foreign_id == most)
    return ("-e", endpoints, "--cluster-id", most) if most else ("-e", endpoints)


def _member_problem(member: Member, attempts: Attempts, found: Sequence[Problem], *, has_quorum: bool) -> Problem:
    """Return a member's problem, with its kind and state as the code: "voter.down".

    `found` has the problems of connections. Only a cluster that has a quorum can remove a member.
    """
    code = f"{member.kind}.{member.state}"
    if member.waiting is not None:
        return waiting_member_problem(code, member.name, member.waiting, is_removable=has_quorum and member.has_run)
    explained = _EXPLAINED.get(member.state)
    is_undialed = any((problem.code, problem.subject) == ("connection.failed", member.name) for problem in found)
    if member.state == DOWN and member.is_closed and is_undialed and member.seen_ms is not None:
        explained = f"the leader heard from it {human_duration(member.seen_ms / 1000)} ago"
    if member.state == FOREIGN:
        text = f"{member.name} is not at {member.address}: {attempts.foreign[member.address]}"
    elif member.status is None and member.address in attempts.too_old:
        text = escape_text(attempts.failures[member.address])
    elif member.status is None and member.address in attempts.denied:
        text = f"{member.name} rejects this client: {attempts.failures[member.address]}"
    elif member.reason and not explained and member.state != DOWN:
        text = member.reason
    elif not member.has_run:
        text = f"{member.name} was added, and has never answered the leader"
    else:
        text = f"{member.name} is {member.condition}" + (f": {explained}" if explained else "")
    problem = Problem(code, member.name, text)
    if member.state == ISOLATED and member.status and REJECT_DENIED in member.status.cannot_dial_codes.values():
        advice = f"if the certificate of {member.name} is revoked, find out why; if it is to stay, issue a new one"
        return problem._replace(advice=advice, command=raftctl("tls renew", member.name))
    if member.state == REJECTED and has_quorum:
        advice = "remove it with --keep-certificate, then" if have_certificates([member.status]) else "remove it, then"
        return problem._replace(advice=advice, command=Advice(ShellCommand("raftnode join --help")))
    return problem


def _election_problems(members: Sequence[Member], failures: Mapping[str, str]) -> Iterator[Problem]:
    """Give the reasons for a missing leader: silent nodes, what the others say, and the voter with the longest log."""
    for member in members:
        if member.status is None and member.waiting is None and member.address in failures:
            text = f"{member.name} at {member.address}: {failures[member.address]}"
            yield Problem("election.silent", member.name, text, cause=failures[member.address])
    names = {member.id: member.name for member in members}
    answering = [(member, member.status) for member in members if member.status is not None]
    for member, status in answering:
        if status.no_leader_reason:
            text = legacy.with_member_names(status.no_leader_reason, names)
            yield Problem("election.state", member.name, f"{member.name}: {text}")
    logs = {member.name: status.last_log_index for member, status in answering if member.kind == "voter"}
    if len(logs) > 1 and len(set(logs.values())) > 1:
        longest = max(logs, key=lambda name: logs[name])
        others = ", ".join(f"{name} {end}" for name, end in logs.items() if name != longest)
        among = "of the voters that answer, " if any(m.kind == "voter" and m.status is None for m in members) else ""
        text = f"{among}{longest} has the longest log: it ends at entry {logs[longest]} ({others})"
        yield Problem("election.longest-log", longest, text)


def count_up(voters: int) -> str:
    """Return "1 voter is up", "2 voters are up"."""
    return "1 voter is up" if voters == 1 else f"{voters} voters are up"
