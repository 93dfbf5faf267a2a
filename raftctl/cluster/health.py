"""Judges the health of a cluster and the state of each member from the nodes' answers, without I/O."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from raftctl.cluster.certificates import certificate_problems, reload_problems
from raftctl.cluster.problems import (
    LEADER_UNREACHABLE,
    Problem,
    connection_problems,
    copy_problems,
    damage_problems,
    followed_leader,
    replaced_data,
    replaced_problems,
    snapshot_problem,
)
from raftctl.cluster.split import find_sides, rival_leaders, split_problem
from raftctl.cluster.view import (
    CUT_OFF,
    DOWN,
    FOREIGN,
    FULL,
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
from raftctl.output.text import human_duration
from raftnode.cli_common.advice import Advice, Arguments, ShellCommand, advise
from raftnode.client.connections.member_address import forwarding_advice
from raftnode.client.connections.membership import find_leader
from raftnode.client.dispatch.discovery import address_of_member
from raftnode.client.dispatch.fanout import Answers
from raftnode.wire import legacy
from raftnode.wire.client import MemberStatus, NodeStatus, StatusResult
from raftnode.wire.hello import Waiting
from raftnode.wire.tolerance import LAGGING_ENTRIES, MemberState

FRESH_MS: Final = 3000
"""For a leader of 0.1.0, which does not prove who is up, a member counts as up if heard from within this time."""

SAVE_FIRST: Final = "if voters are permanently lost, do not restart the others until you have saved their data"

_MAYBE_LOST: Final = (DOWN, FOREIGN, REJECTED, MemberState.LOST_LOG.value)
"""States of a voter whose data may be gone for good."""

_EXPLAINED: Final = {
    REJECTED: "the others refuse it, because it was wiped or replaced",
    ISOLATED: "it is running, but does not answer the leader",
    STARTING: "it is running, but has not answered the leader since it started",
}
"""Explains the states whose names do not explain themselves."""


class FailedProbes(NamedTuple):
    """The addresses that gave no status for a known reason: no program listens, or another cluster answers."""

    refused: Collection[str] = ()
    foreign: Mapping[str, str] = {}
    failures: Mapping[str, str] = {}
    """Why an address gave no status."""
    unreached: Collection[str] = ()
    """The addresses whose machine does not answer."""
    denied: Collection[str] = ()
    """The addresses whose node runs, but does not admit this client."""
    foreign_ids: Mapping[str, str] = {}
    """The id of the other cluster at an address of `foreign`, if it is known."""
    waiting: Mapping[str, Waiting] = {}
    """The answers of the nodes without data."""


def build_view(
    statuses: Sequence[NodeStatus],
    refused: Collection[str] = (),
    foreign: Mapping[str, str] | None = None,
    failures: Mapping[str, str] | None = None,
    now: float | None = None,
    unreached: Collection[str] = (),
    denied: Collection[str] = (),
    heard: Collection[int] = (),
    foreign_ids: Mapping[str, str] | None = None,
    waiting: Mapping[str, Waiting] | None = None,
    others: Sequence[NodeStatus] = (),
    answered_at: Mapping[int, str] | None = None,
) -> View:
    """Return the view of the cluster from the answers. There must be at least one.

    `refused` has the addresses where no program listens: a member there is down, unless it is in `heard`.
    At `foreign`, another cluster answers; at `denied`, a node that refuses this client; at `unreached`, not even a
    machine. `failures` has the reason for each address without a status. The nodes in `heard` run, although they did
    not answer. `now` is the time of the answers; None: they are new. `foreign_ids` has the other clusters' ids.
    `waiting` has the nodes without data. `others` has further answers, which may show a second cluster with this name.
    `answered_at` has the members that have answered only at another address than their own, by id.
    """
    source = _source(statuses)
    closed_here = {m.address for m in source.members if m.id in heard and m.address in refused}
    refused = set(refused) - closed_here
    silent = FailedProbes(refused, foreign or {}, failures or {}, unreached, denied, foreign_ids or {}, waiting or {})
    leader = find_leader(statuses)
    own = {s.node_id: s for s in statuses}
    commit = max(s.commit_index for s in statuses)
    replaced = replaced_problems(statuses)
    # If a quorum has the old data, nodes with new data do not count.
    useless = () if replaced else replaced_data(statuses)[1]
    met = {m.id for status in statuses for m in status.members if m.instance_id}
    members = tuple(_member(m, own.get(m.id), leader, commit, silent, useless, met) for m in source.members)
    leads = followed_leader(statuses) if leader is None else leader.node_id
    without_data = {m.id for m in members if m.waiting}
    if leads in without_data:
        leads = None
    if leader is None and leads is not None:
        # If a follower cannot connect to the leader but still follows it, the leader runs. Otherwise, it may have
        # just died.
        runs = leads in heard or any(leads in s.cannot_dial for s in statuses)
        members = tuple(
            m._replace(role="leader", state="unreachable", up=runs) if m.id == leads else m for m in members
        )
    if leads is None:
        members = tuple(m._replace(is_leaderless=True) for m in members)
    if answered_at:
        members = tuple(m._replace(answered_at=answered_at.get(m.id, "")) for m in members)
    is_outside = bool(closed_here) or _are_forwarded(members)
    if leader is None and (is_outside or leads in heard):
        members = tuple(_as_followers_see(m, statuses) for m in members)
    if is_outside:
        members = tuple(_seen_from_outside(m, silent) for m in members)
    # From outside, the members' own addresses fail in any case.
    alone = "" if is_outside else _lone_node(members, leads, unreached)
    if alone:
        # All members may be healthy.
        members = tuple(m if m.status else m._replace(state="unreachable", up=False, reason="") for m in members)
    rejected = {m.id for m in members if m.state == REJECTED}
    welcome = [m for m in source.members if m.id not in rejected | without_data]
    # Leave out wiped and removed nodes: the others refuse them, which says nothing about the network.
    reporting = [s for s in statuses if s.node_id in {m.id for m in welcome}]
    connections = list(connection_problems(welcome, reporting, _with_forwarding(members, silent.failures), leads))
    voters = [m for m in members if m.kind == "voter"]
    up = sum(m.up for m in voters)
    quorum = len(voters) // 2 + 1
    # Nodes with the old data refuse those of a new cluster, so this is not a network problem.
    causes = replaced or connections
    found = [*forming_problems(leader), *copy_problems(statuses), *causes, *damage_problems(reporting)]
    found += [snapshot_problem(s.node_name, s.snapshot_failure) for s in reporting if s.snapshot_failure]
    found += [*certificate_problems(statuses, now), *reload_problems(statuses), *joining_problems(reporting)]
    if alone:
        health, problems = "no-quorum", tuple(_cut_off_problems(alone, members, quorum, silent, found))
    else:
        health, problems = _judge(leader, members, up, quorum, silent, found)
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
        commit,
        problems,
        rivals,
        _waiting_outside(members, silent.waiting),
        sides,
    )


def _source(statuses: Sequence[NodeStatus]) -> NodeStatus:
    """Return the status whose list of members counts."""
    return find_leader(statuses) or max(statuses, key=lambda s: (s.configuration_index, s.term))


def _are_forwarded(members: Sequence[Member]) -> bool:
    """Return whether members have answered, but none at its own address."""
    answering = [m for m in members if m.status is not None]
    return bool(answering) and all(m.answered_at for m in answering)


def _as_followers_see(member: Member, statuses: Sequence[NodeStatus]) -> Member:
    """Return a member if this machine does not reach the leader. Only its peers can call it down then."""
    if member.state == DOWN and member.waiting is None and not any(member.id in s.cannot_dial for s in statuses):
        return member._replace(state="unreachable")
    return member


def _seen_from_outside(member: Member, silent: FailedProbes) -> Member:
    """Return a member as seen from behind NAT or a tunnel, where a closed address proves nothing."""
    if member.status is not None or member.waiting is not None or member.address in silent.denied:
        return member
    return member._replace(is_closed=False, is_unforwarded=member.state == "unreachable")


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


def view_of(statuses: Sequence[NodeStatus], answers: Answers[StatusResult], now: float | None = None) -> View:
    """Return the view from the answers and the failures of the silent addresses; `now` is that of `build_view`."""
    answered_at = {}
    for member in _source(statuses).members:
        if (address := address_of_member(answers, member.id, member.address)) != member.address:
            answered_at[member.id] = address
    return build_view(
        statuses,
        answers.not_listening,
        answers.foreign,
        answers.reasons,
        now,
        unreached=answers.unreached,
        denied=answers.denied,
        heard=answers.heard,
        foreign_ids=answers.foreign_ids,
        waiting=answers.waiting,
        # `statuses` has one node for each id, but two clusters may use the same ids.
        others=[*(answer.status for answer in answers.answers.values()), *answers.foreign_statuses],
        answered_at=answered_at,
    )


def _member(
    listed: MemberStatus,
    own: NodeStatus | None,
    leader: NodeStatus | None,
    commit: int,
    silent: FailedProbes,
    useless: Collection[str],
    met: Collection[int],
) -> Member:
    if listed.state is not None:
        heard = listed.state == MemberState.UP
    else:
        heard = listed.last_contact_ms is not None and 0 <= listed.last_contact_ms <= FRESH_MS
    is_leader = leader is not None and leader.node_id == listed.id
    # Without a leader, it is not known how much is committed.
    lag = max(0, commit - own.applied_index) if own is not None and leader is not None else None
    if own is not None:
        cut_off = "" if is_leader else _cut_off(listed, own, leader, commit, heard=heard)
        if own.node_name in useless:
            cut_off = REJECTED
        state = cut_off or _state(own, lag or 0, is_leader=is_leader)
        up = not cut_off and state != FULL
    else:
        foreign = listed.address in silent.foreign
        heard = heard and listed.address not in silent.refused and listed.address not in silent.waiting
        state = FOREIGN if foreign else "unreachable" if heard else _fault(listed) or DOWN
        if state == DOWN and listed.address in silent.denied:
            state = "unreachable"
        up = heard and not foreign
    return Member(
        id=listed.id,
        name=listed.name or str(listed.id),
        address=listed.address,
        kind=listed.kind,
        role="leader" if is_leader else listed.kind,
        state=state,
        up=up,
        term=own.term if own else None,
        commit_index=own.commit_index if own else None,
        applied_index=own.applied_index if own else None,
        # A leader reports 0 for a log that it has not compared with its own yet.
        match_index=leader.last_log_index if is_leader and leader else listed.match_index or None,
        lag=lag,
        seen_ms=None if is_leader else listed.last_contact_ms,
        promotable=listed.promotable,
        status=own,
        # If the node itself reports a full disk, the leader's reason is about something else.
        reason="" if up or (state == FULL and listed.state != FULL) else listed.reason,
        drained=listed.drained,
        snapshot_sent=listed.snapshot_sent,
        snapshot_bytes=listed.snapshot_bytes,
        has_run=own is not None or not _is_awaited(listed, leader, met),
        foreign_id=silent.foreign_ids.get(listed.address, ""),
        is_unreached=listed.address in silent.unreached,
        is_closed=listed.address in silent.refused,
        waiting=silent.waiting.get(listed.address) if own is None else None,
    )


def _is_awaited(listed: MemberStatus, leader: NodeStatus | None, met: Collection[int]) -> bool:
    """Return whether a member was added, and no node that answers has met it. Voters have run before they could vote.

    The leader may be newer than a member that is down. `met` has the ids of the members that any node has met.
    """
    # A node of 0.1.0 does not say which members it has met.
    if leader is None or leader.is_first_release or listed.kind not in ("learner", "observer"):
        return False
    return listed.id not in met and not listed.match_index


def _fault(listed: MemberStatus) -> str:
    """Return why a member that answers the leader is not up; "" if it is up, or silent."""
    return "" if listed.state in (None, MemberState.UP, MemberState.DOWN) else listed.state


def _cut_off(listed: MemberStatus, own: NodeStatus, leader: NodeStatus | None, commit: int, *, heard: bool) -> str:
    """Return the state of a node that answers us but cannot acknowledge the leader's entries; "" if it can.

    If a node's data directory was wiped, the others refuse it. It counts as down, as it can neither vote nor store.
    """
    dials_rejected = own.counters.get("dials_rejected", 0) > 0
    if leader is None:
        # Nodes that met the wiped one count rejections too, but only the wiped node has an empty log.
        return REJECTED if dials_rejected and commit > 0 and own.last_log_index == 0 else ""
    if fault := _fault(listed):
        return fault
    contact = listed.last_contact_ms
    if own.uptime_ms <= FRESH_MS and (contact is None or not 0 <= contact <= own.uptime_ms):
        # The leader last heard from the previous process of this node.
        return STARTING
    if heard or own.storage_state != "ok":
        # Without disk space to store a new term, a node cannot answer the leader of that term. It is full,
        # not isolated.
        return ""
    if listed.state is not None:
        return ISOLATED
    if leader.uptime_ms <= FRESH_MS or own.leader_id == leader.node_id:
        return ""
    return REJECTED if dials_rejected else ISOLATED


def _state(own: NodeStatus, lag: int, *, is_leader: bool) -> str:
    if own.storage_state != "ok":
        return own.storage_state
    if is_leader:
        return HEALTHY
    if own.role in ("candidate", "pre_candidate"):
        return "electing"
    return "lagging" if lag > LAGGING_ENTRIES else HEALTHY


def _judge(
    leader: NodeStatus | None,
    members: Sequence[Member],
    up: int,
    quorum: int,
    silent: FailedProbes,
    found: Sequence[Problem],
) -> tuple[str, tuple[Problem, ...]]:
    foreign = [m for m in members if m.kind == "voter" and m.state == FOREIGN]
    if up < quorum and len(foreign) > up:
        return "no-quorum", tuple(_other_cluster_problems(members, foreign, up, quorum))
    unreachable = leader is None and any(m.role == "leader" for m in members)
    odd = [m for m in members if m.state != HEALTHY and not (unreachable and m.role == "leader")]
    problems = (*found, *(_member_problem(m, silent, found, has_quorum=up >= quorum) for m in odd))
    if leader is None and not unreachable:
        problems += tuple(_election_problems(members, silent.failures))
    if unreachable:
        return LEADER_UNREACHABLE, problems
    if up < quorum:
        left = sum(m.kind == "voter" and m.state not in _MAYBE_LOST for m in members)
        # The nodes of a new cluster have no data to save.
        has_data = any(m.status is not None and has_taken_part(m.status) for m in members)
        save = f"{SAVE_FIRST}: see THE MAJORITY IS LOST in raft-operations(7)"
        lost = (Problem("majority.lost", "", save),) if left < quorum and has_data else ()
        text = f"{count_up(up)} and {quorum} are needed"
        if leader is None and may_work_unseen(members, quorum):
            text += "; the voters that cannot be reached from here may have a quorum"
        return "no-quorum", (Problem("quorum.lost", "", text), *problems, *lost)
    if leader is None:
        return "no-leader", (Problem("leader.none", "", "there is no leader"), *problems)
    return ("degraded", problems) if problems else (HEALTHY, ())


def _lone_node(members: Sequence[Member], leader: int | None, unreached: Collection[str]) -> str:
    """Return the name of the only member that answers, if neither it nor we reach a machine of the others; else "".

    `leader` is the node that it follows, or itself. With two members, it is not known which one is cut off.
    """
    answering, silent = [m for m in members if m.status], [m for m in members if not m.status]
    if len(answering) != 1 or len(silent) < 2 or leader not in (None, answering[0].id):
        return ""
    return "" if any(m.up or m.address not in unreached for m in silent) else answering[0].name


def _cut_off_problems(
    alone: str, members: Sequence[Member], quorum: int, silent: FailedProbes, found: Sequence[Problem]
) -> Iterator[Problem]:
    """If only one node answers and cannot reach the others, give the reason: its own network, not the other members."""
    yield Problem(CUT_OFF, alone, f"{alone}: this node cannot reach any other member: check its network first")
    yield Problem("quorum.lost", "", f"only {alone} answers, and {quorum} voters are needed")
    yield from found
    yield from (
        _member_problem(m, silent, found, has_quorum=False)
        for m in members
        if m.status is not None and m.state != HEALTHY
    )
    yield from _election_problems(members, silent.failures)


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


def _member_problem(member: Member, silent: FailedProbes, found: Sequence[Problem], *, has_quorum: bool) -> Problem:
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
        text = f"{member.name} is not at {member.address}: {silent.foreign[member.address]}"
    elif member.status is None and member.address in silent.denied:
        text = f"{member.name} rejects this client: {silent.failures[member.address]}"
    elif member.reason and not explained and member.state != DOWN:
        text = member.reason
    elif not member.has_run:
        text = f"{member.name} was added, and has never answered the leader"
    else:
        text = f"{member.name} is {member.condition}" + (f": {explained}" if explained else "")
    problem = Problem(code, member.name, text)
    if member.state == REJECTED and has_quorum:
        return problem._replace(advice="remove it, then", command=Advice(ShellCommand("raftnode join --help")))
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
