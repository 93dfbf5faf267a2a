"""Builds the operator's view of a cluster from its nodes' `NodeStatus` answers, without I/O."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from raftctl.cluster.certificates import certificate_problems, reload_problems, tls_record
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
from raftctl.output.report import Column, Highlight, Report
from raftctl.output.text import escape_text, human_duration
from raftnode.cli_common.advice import Advice, Arguments, ShellCommand, advise
from raftnode.cli_common.errors import NotFound, UsageError
from raftnode.cli_common.text import did_you_mean, nearest
from raftnode.client.dispatch.fanout import Answers
from raftnode.wire import legacy
from raftnode.wire.client import MemberStatus, NodeStatus, QuotaStatus, StatusResult
from raftnode.wire.counted import counted
from raftnode.wire.tolerance import LAGGING_ENTRIES, MemberState

FRESH_MS: Final = 3000
"""For a leader of 0.1.0, which does not prove who is up, a member counts as up if heard from within this time."""

HEALTHY: Final = "healthy"
STARTING: Final = "starting"
ISOLATED: Final = "isolated"
FOREIGN: Final = "foreign"
REJECTED: Final = MemberState.REJECTED.value
DOWN: Final = MemberState.DOWN.value
FULL: Final = MemberState.FULL.value

CUT_OFF: Final = "node.cut-off"
"""The code of the problem that only one node answers, and cannot reach the other members."""

OTHER_CLUSTER: Final = "node.other-cluster"
"""The code of the problem that more members of a node's list belong to another cluster than to its own."""

SAVE_FIRST: Final = "if voters are permanently lost, do not restart the others until you have saved their data"

_MAYBE_LOST: Final = (DOWN, FOREIGN, REJECTED, MemberState.LOST_LOG.value)
"""States of a voter whose data may be gone for good."""

_EXPLAINED: Final = {
    REJECTED: "the others refuse it, because it was wiped or replaced",
    ISOLATED: "it is running, but does not answer the leader",
    STARTING: "it is running, but has not answered the leader since it started",
}
"""Explains the states whose names do not explain themselves."""


class Member(NamedTuple):
    """One member, from its own answer if there is one, else from the leader's."""

    id: int
    name: str
    address: str
    kind: str
    role: str
    """"leader", or the kind of member: "voter", "learner", "observer", "outgoing"."""
    state: str
    up: bool
    term: int | None
    commit_index: int | None
    applied_index: int | None
    match_index: int | None
    lag: int | None
    """Committed entries that it has not applied."""
    seen_ms: int | None
    promotable: bool | None
    status: NodeStatus | None
    reason: str = ""
    """Why it is not up, according to the leader."""
    drained: bool = False
    """Whether it is prepared to be stopped: see raftctl member drain."""
    snapshot_sent: int = 0
    """How many bytes it has received of the snapshot that is being sent to it."""
    snapshot_bytes: int = 0
    """The size of that snapshot; 0: none is being sent."""
    has_run: bool = True
    """False: it was added, and no node that answers has met it. It may not have joined yet, or be cut off."""
    foreign_id: str = ""
    """The id of the other cluster that answers at its address; "": there is none, or its id is not known."""
    is_unreached: bool = False
    """Whether not even its machine answered."""
    is_leaderless: bool = False
    """Whether no leader is known, so that the member is not known to be up to date."""
    is_closed: bool = False
    """Whether no program listens at its address."""

    @property
    def condition(self) -> str:
        """Its state for a sentence. A node may still run if its address is closed or its machine does not answer."""
        if self.state == DOWN and self.is_closed:
            return "down or listening on another address"
        if self.state == DOWN and self.is_unreached:
            return "down or partitioned"
        return "out of disk space" if self.state == FULL else self.state

    @property
    def is_damaged(self) -> bool:
        """Whether it reports damaged files, with which it could not start again."""
        return self.status is not None and bool(self.status.damaged_files)

    @property
    def state_text(self) -> str:
        """Its state for people, which says if a healthy member has storage faults, has no leader or is drained."""
        if self.state != HEALTHY:
            return self.state
        if self.is_damaged:
            return "damaged"
        if self.status is not None and self.status.snapshot_failure:
            return "snapshot-failed"
        return "no-leader" if self.is_leaderless else "drained" if self.drained else HEALTHY

    @property
    def absence(self) -> str:
        """Why it has no `status`, in a few words."""
        if self.state == FOREIGN:
            return f"another cluster answers at the address of {self.name}"
        return f"{self.name} does not answer"

    def record(self) -> dict[str, Any]:
        """Return the member as JSON."""
        status = self.status
        return {
            "id": self.id,
            "name": self.name,
            "address": self.address,
            "kind": self.kind,
            "role": self.role,
            "state": self.state,
            "up": self.up,
            "reason": self.reason or None,
            "term": self.term,
            "commit_index": self.commit_index,
            "applied_index": self.applied_index,
            "match_index": self.match_index,
            "lag": self.lag,
            "seen_ms": self.seen_ms,
            "promotable": self.promotable,
            "version": status.version if status else None,
            "uptime_ms": status.uptime_ms if status else None,
            "snapshot_index": status.snapshot_index if status else None,
            "tls": tls_record(status.tls) if status else None,
            "reload_failures": status.reload_failures if status else None,
            "damaged_files": status.damaged_files if status else None,
            "snapshot_failure": (status.snapshot_failure or None) if status else None,
            "drained": self.drained,
            "priority": status.priority if status else None,
            "level": status.level if status else None,
        }


class View(NamedTuple):
    """The whole cluster at one moment."""

    cluster_id: str
    name: str
    health: str
    leader: NodeStatus | None
    members: tuple[Member, ...]
    voters: int
    voters_up: int
    quorum: int
    joint: bool
    commit_index: int
    problems: tuple[Problem, ...]

    @property
    def is_embedded(self) -> bool:
        """Whether the nodes run inside a program, and not as the daemon."""
        return any(m.status is not None and m.status.machine is not None for m in self.members)

    @property
    def gateway_urls(self) -> Mapping[int, str]:
        """The URL of each etcd gateway by the id of its node, from the member with the newest state."""
        statuses = [m.status for m in self.members if m.status is not None]
        # Nodes before 0.4.0 list none.
        newest = max(statuses, key=lambda status: (status.applied_index, len(status.gateways)), default=None)
        return {} if newest is None else newest.gateways

    @property
    def quota(self) -> QuotaStatus | None:
        """The size of the data and its quota, from the leader or else from the member with the newest state."""
        statuses = (m.status for m in self.members if m.status is not None)
        source = self.leader or max(statuses, key=lambda status: status.applied_index, default=None)
        return None if source is None else source.quota

    @property
    def reasons(self) -> tuple[str, ...]:
        """Why the cluster is not healthy, in sentences."""
        if not self.is_new:
            return tuple(_each_once(self.problems))
        voters = [m for m in self.members if m.kind == "voter"]
        # Leave out nodes of another cluster, because starting them would not help.
        missing = " or ".join(m.name for m in voters if not m.up and m.state != FOREIGN)
        silent = [problem.text for problem in self.problems if problem.code == "election.silent"]
        begins = f"a new cluster elects its first leader when {self.quorum} of its {self.voters} voters are running"
        return (f"{begins}{': start ' * bool(missing)}{missing}", *(["; ".join(silent)] if silent else []))

    @property
    def is_new(self) -> bool:
        """Whether the cluster waits for its first leader: too few voters are up, and none has ever had a leader."""
        answering = [m.status for m in self.members if m.status is not None and m.state != REJECTED]
        if any(problem.code == OTHER_CLUSTER for problem in self.problems):
            return False
        is_empty = bool(answering) and not any(map(_has_data, answering))
        return is_empty and self.voters_up < self.quorum and self.leader is None and not self.unreachable_leader

    @property
    def tolerates(self) -> int:
        """How many more voters may fail before the quorum is lost; never below 0."""
        return max(0, self.voters_up - self.quorum)

    @property
    def unreachable_leader(self) -> str:
        """The name of the node that the others follow, if it did not answer us; else empty."""
        return next((m.name for m in self.members if m.role == "leader"), "") if self.leader is None else ""

    @property
    def without_leader(self) -> str:
        """The text for a cluster whose `leader` is None."""
        if name := self.unreachable_leader:
            return f"{name} is the leader, but is unreachable"
        return (
            "no reachable node is the leader" if _may_work_unseen(self.members, self.quorum) else "there is no leader"
        )

    def record(self) -> dict[str, Any]:
        """Return the view as JSON, without its schema."""
        leader, quota = self.leader, self.quota
        return {
            "cluster": {"id": self.cluster_id, "name": self.name},
            "health": self.health,
            "leader": None
            if leader is None
            else {
                "id": leader.node_id,
                "name": leader.node_name,
                "address": leader.address,
                "term": leader.term,
            },
            "voters": self.voters,
            "voters_up": self.voters_up,
            "quorum": self.quorum,
            "tolerates": self.tolerates,
            "joint": self.joint,
            "commit_index": self.commit_index,
            "quota": None
            if quota is None
            else {
                "data_bytes": quota.data_bytes,
                "quota_bytes": quota.quota_bytes,
                "member": quota.member,
                "exceeded": quota.is_exceeded,
            },
            "reasons": list(self.reasons),
            "members": [m.record() for m in self.members],
        }


def _each_once(problems: Sequence[Problem]) -> Iterator[str]:
    """Give the texts of the problems. If a second problem explains that a member is down or electing, join the two."""
    silent = {p.subject: p.cause for p in problems if p.code == "election.silent"}
    down = {p.subject for p in problems if p.code.endswith(f".{DOWN}")}
    explained = {p.subject for p in problems if p.code == "election.state"}
    for problem in problems:
        code, subject, text = problem.code, problem.subject, problem.text
        if code.endswith(f".{DOWN}") and subject in silent:
            yield f"{text}: {silent[subject]}"
        elif not (
            (code == "election.silent" and subject in down) or (code.endswith(".electing") and subject in explained)
        ):
            yield text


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
) -> View:
    """Return the view of the cluster from the answers. There must be at least one.

    `refused` has the addresses where no program listens: a member there is down, even if the leader has just heard from
    it. At `foreign`, another cluster answers; at `denied`, a node that refuses this client; at `unreached`, not even a
    machine. `failures` has the reason for each address without a status. The nodes in `heard` run, although they did
    not answer. `now` is the time of the answers; None: they are new. `foreign_ids` has the other clusters' ids.
    """
    silent = FailedProbes(refused, foreign or {}, failures or {}, unreached, denied, foreign_ids or {})
    leader = find_leader(statuses)
    source = leader or max(statuses, key=lambda s: (s.configuration_index, s.term))
    own = {s.node_id: s for s in statuses}
    commit = max(s.commit_index for s in statuses)
    replaced = replaced_problems(statuses)
    # If a quorum has the old data, nodes with new data do not count.
    useless = () if replaced else replaced_data(statuses)[1]
    met = {m.id for status in statuses for m in status.members if m.instance_id}
    members = tuple(_member(m, own.get(m.id), leader, commit, silent, useless, met) for m in source.members)
    leads = followed_leader(statuses) if leader is None else leader.node_id
    if leader is None and leads is not None:
        # If a follower cannot connect to the leader but still follows it, the leader runs. Otherwise, it may have
        # just died.
        runs = leads in heard or any(leads in s.cannot_dial for s in statuses)
        members = tuple(
            m._replace(role="leader", state="unreachable", up=runs) if m.id == leads else m for m in members
        )
    if leads is None:
        members = tuple(m._replace(is_leaderless=True) for m in members)
    alone = _lone_node(members, leads, unreached)
    if alone:
        # All members may be healthy.
        members = tuple(m if m.status else m._replace(state="unreachable", up=False, reason="") for m in members)
    rejected = {m.id for m in members if m.state == REJECTED}
    welcome = [m for m in source.members if m.id not in rejected]
    # Leave out wiped and removed nodes: the others refuse them, which says nothing about the network.
    reporting = [s for s in statuses if s.node_id in {m.id for m in welcome}]
    connections = list(connection_problems(welcome, reporting, silent.failures, leads))
    voters = [m for m in members if m.kind == "voter"]
    up = sum(m.up for m in voters)
    quorum = len(voters) // 2 + 1
    # Nodes with the old data refuse those of a new cluster, so this is not a network problem.
    causes = replaced or connections
    found = [*copy_problems(statuses), *causes, *damage_problems(reporting)]
    found += [snapshot_problem(s.node_name, s.snapshot_failure) for s in reporting if s.snapshot_failure]
    found += [*certificate_problems(statuses, now), *reload_problems(statuses)]
    if alone:
        health, problems = "no-quorum", tuple(_cut_off_problems(alone, members, quorum, silent, found))
    else:
        health, problems = _judge(leader, members, up, quorum, silent, found)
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
    )


def view_of(statuses: Sequence[NodeStatus], answers: Answers[StatusResult], now: float | None = None) -> View:
    """Return the view from the answers and the failures of the silent addresses; `now` is that of `build_view`."""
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
    )


def find_leader(statuses: Sequence[NodeStatus]) -> NodeStatus | None:
    """Return the leader: the node that says so itself, in the highest term of all answers."""
    top = max((s.term for s in statuses), default=0)
    return next((s for s in statuses if s.role == "leader" and s.term == top), None)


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
        heard = heard and listed.address not in silent.refused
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
    )


def _is_awaited(listed: MemberStatus, leader: NodeStatus | None, met: Collection[int]) -> bool:
    """Return whether a member was added, and no node that answers has met it. Voters have run before they could vote.

    The leader may be newer than a member that is down. `met` has the ids of the members that any node has met.
    """
    # A node of 0.1.0, which reports no TLS status, does not say which members it has met.
    if leader is None or leader.tls is None or listed.kind not in ("learner", "observer"):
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
        has_data = any(m.status is not None and _has_data(m.status) for m in members)
        save = f"{SAVE_FIRST}: see THE MAJORITY IS LOST in raft-operations(7)"
        lost = (Problem("majority.lost", "", save),) if left < quorum and has_data else ()
        text = f"{count_up(up)} and {quorum} are needed"
        if leader is None and _may_work_unseen(members, quorum):
            text += "; the voters that cannot be reached from here may have a quorum"
        return "no-quorum", (Problem("quorum.lost", "", text), *problems, *lost)
    if leader is None:
        return "no-leader", (Problem("leader.none", "", "there is no leader"), *problems)
    return ("degraded", problems) if problems else (HEALTHY, ())


def _may_work_unseen(members: Sequence[Member], quorum: int) -> bool:
    """Return whether enough voters for a quorum may run on the other side of a partition."""
    return sum(m.kind == "voter" and m.status is None and m.is_unreached for m in members) >= quorum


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


def _has_data(status: NodeStatus) -> bool:
    """Return whether a node has taken part in its cluster. With pre-votes, the first term begins with a quorum."""
    return status.last_log_index > 0 or status.term > 0


def _member_problem(member: Member, silent: FailedProbes, found: Sequence[Problem], *, has_quorum: bool) -> Problem:
    """Return a member's problem, with its kind and state as the code: "voter.down".

    `found` has the problems of connections. Only a cluster that has a quorum can remove a member.
    """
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
    problem = Problem(f"{member.kind}.{member.state}", member.name, text)
    if member.state == REJECTED and has_quorum:
        return problem._replace(advice="remove it, then", command=Advice(ShellCommand("raftnode join --help")))
    return problem


def _election_problems(members: Sequence[Member], failures: Mapping[str, str]) -> Iterator[Problem]:
    """Give the reasons for a missing leader: silent nodes, what the others say, and the voter with the longest log."""
    for member in members:
        if member.status is None and member.address in failures:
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


def find_member(members: Sequence[Member], which: str) -> list[Member]:
    """Return the members that `which` names: by id, by name or by address."""
    by_id = [m for m in members if str(m.id) == which]
    return by_id or [m for m in members if which in (m.name, m.address)]


STATUS_COLUMNS: Final = (
    Column("NAME"),
    Column("ID"),
    Column("ROLE"),
    Column("STATE"),
    Column("TERM"),
    Column("COMMIT"),
    Column("APPLIED"),
    Column("LAG"),
    Column("SEEN"),
    Column("ADDRESS", wide=True),
    Column("MATCH", wide=True),
    Column("SNAPSHOT", wide=True),
    Column("VERSION", wide=True),
    Column("UPTIME", wide=True),
    Column("PRIORITY", wide=True),
    Column("LEVEL", wide=True),
)


def verdict(view: View) -> Highlight:
    """Return the start of the headline: the cluster's name, and its health as a highlighted word."""
    return Highlight(f"cluster {escape_text(view.name)}  ", view.health.upper().replace("-", " "))


def headline(view: View) -> str:
    """Return "cluster demo  HEALTHY  3/3 voters up, quorum 2, tolerates 1 more failure"."""
    name, health = verdict(view)
    # A node that is cut off does not know the state of the others.
    state = "answer" if any(problem.code == CUT_OFF for problem in view.problems) else "up"
    counts = f"{view.voters_up}/{counted(view.voters, 'voter')} {state}, quorum {view.quorum}"
    title = f"{name}{health}  {counts}"
    if view.voters_up >= view.quorum:
        more = "failure" if view.tolerates == 1 else "failures"
        title += f", tolerates {view.tolerates} more {more}"
    if view.joint:
        title += ", membership change in progress"
    return title


def status_report(view: View, failures: Mapping[str, str]) -> Report:
    """Return the status table and its JSON. `failures`: the silent addresses, with the reason."""
    return Report(
        schema="status",
        data={
            **view.record(),
            "unanswered": [{"endpoint": a, "reason": r} for a, r in sorted(failures.items())],
        },
        title=headline(view),
        columns=STATUS_COLUMNS,
        rows=[_row(m) for m in view.members],
        names=[m.name for m in view.members],
        highlights=[verdict(view)],
    )


def _row(member: Member) -> list[str | None]:
    status = member.status
    seen = member.seen_ms
    known = seen is not None and seen >= 0
    # A leader forgets its contacts when it is restarted.
    unseen = None if member.has_run else "never"
    commit = member.commit_index if status is not None else member.match_index if known else None
    return [
        escape_text(member.name),
        str(member.id),
        member.role,
        member.state_text,
        _number(member.term),
        _number(commit),
        _number(member.applied_index),
        _number(member.lag),
        None if seen is None else unseen if seen < 0 else human_duration(seen / 1000),
        escape_text(member.address),
        _number(member.match_index),
        _number(status.snapshot_index) if status else None,
        escape_text(status.version) if status else None,
        human_duration(status.uptime_ms / 1000) if status else None,
        f"{status.priority:g}" if status else None,
        str(status.level) if status else None,
    ]


def _number(value: int | None) -> str | None:
    return None if value is None else str(value)


def find_one_member(view: View, which: str) -> Member:
    """Return the one member that `which` names. Raises NotFound, or UsageError if it names several."""
    found = find_member(view.members, which)
    if not found:
        names = [m.name for m in view.members]
        raise NotFound(
            f"there is no member {which!r}",
            f"the cluster has: {', '.join(names)}",
            did_you_mean(nearest(which, names)) + advise("see", "member list"),
        )
    if len(found) > 1:
        raise UsageError(
            f"{which!r} matches {len(found)} members", ", ".join(f"id {m.id}" for m in found), "use the id"
        )
    return found[0]
