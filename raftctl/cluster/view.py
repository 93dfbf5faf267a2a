"""The operator's view of a cluster and its members at one moment. health.py builds it.

`find_member()` decides for all commands which member an argument names.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple, Protocol

from raftctl.cluster.certificates import tls_record
from raftctl.cluster.problems import (
    Problem,
)
from raftctl.cluster.split import SPLIT
from raftctl.cluster.waiting import waiting_record
from raftnode.cli_common.advice import advise, completed
from raftnode.cli_common.errors import NotFound, Unreachable, UsageError
from raftnode.cli_common.text import did_you_mean, name_list, nearest
from raftnode.client.connections.member_address import MemberAddress, forwarding_advice
from raftnode.wire.address import normal_address, same_address
from raftnode.wire.client import Joining, NodeStatus, QuotaStatus, have_certificates
from raftnode.wire.hello import Waiting
from raftnode.wire.tolerance import MemberState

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
    waiting: Waiting | None = None
    """The answer of the node without data that waits at its address. The member is then not up."""
    answered_at: str = ""
    """Where it has answered, if that is not its `address`: for example, at a forwarded port."""
    is_unforwarded: bool = False
    """Whether it may be up, but neither its own address nor an endpoint leads to it from here."""
    is_displaced: bool = False
    """Whether its address has the certificate of another node, such as its successor."""

    @property
    def route(self) -> MemberAddress:
        """The address for requests to this member. No other node can answer them."""
        name = self.name if self.status is None else self.status.node_name
        return MemberAddress(self.answered_at or self.address, self.id, name, self.address)

    def unreachable(self, why: str) -> Unreachable:
        """Return the error for a command that needs this member, and has no answer from it."""
        if self.is_unforwarded:
            return Unreachable(f"cannot reach {self.name} from here", why, forwarding_advice(self.address))
        return Unreachable(f"{self.name} does not answer", why, advise("check which nodes are up", "status"))

    @property
    def condition(self) -> str:
        """Its state for a sentence. A node may still run if its address is closed or its machine does not answer."""
        if self.waiting is not None:
            return "waiting without data"
        if self.is_unforwarded:
            return f"unreachable from here ({forwarding_advice(self.address)})"
        if self.state == DOWN and self.is_closed:
            return "down or listening on another address"
        if self.state == DOWN and self.is_unreached:
            return "down or partitioned"
        return "out of disk space" if self.state == FULL else self.state

    @property
    def has_lost_data(self) -> bool:
        """Whether it answers, but can get no entries, because its directory was formatted again or rolled back."""
        return self.state in (REJECTED, MemberState.LOST_LOG)

    @property
    def is_temporary(self) -> bool:
        """Whether it has answered that it runs with `raftnode run --dev`."""
        return self.status is not None and self.status.is_temporary

    @property
    def is_damaged(self) -> bool:
        """Whether it reports damaged files, with which it could not start again."""
        return self.status is not None and bool(self.status.damaged_files)

    @property
    def joining(self) -> Joining | None:
        """Why it has not finished its join, or None if it has, or does not say."""
        return None if self.status is None else self.status.joining

    @property
    def awaits_vote(self) -> bool:
        """Whether it is a learner that the boot line is to make a voter."""
        return self.kind == "learner" and self.joining is not None

    @property
    def state_text(self) -> str:
        """Its state for people, which says more about a healthy member: that it is damaged or drained, for example."""
        if self.waiting is not None:
            return "waiting"
        if self.state != HEALTHY:
            return self.state
        if self.is_damaged:
            return "damaged"
        if self.status is not None and self.status.snapshot_failure:
            return "snapshot-failed"
        if self.is_leaderless:
            return "no-leader"
        if self.joining is not None:
            return "joining"
        return "drained" if self.drained else HEALTHY

    @property
    def absence(self) -> str:
        """Why it has no `status`, in a few words."""
        if self.state == FOREIGN:
            return f"another cluster answers at the address of {self.name}"
        if self.waiting is not None or self.is_unforwarded:
            return f"{self.name} is {self.condition}"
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
            "waiting": waiting_record(self.waiting) if self.waiting else None,
            "joining": {"state": self.joining.state, "reason": self.joining.reason} if self.joining else None,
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
    rivals: tuple[NodeStatus, ...] = ()
    """The leaders of the clusters that have this name, if there are several. That is then the only problem."""
    waiting: Mapping[str, Waiting] = {}
    """The nodes without data that wait at other addresses than the members', by address."""
    sides: tuple[NodeStatus, ...] = ()
    """One node of each cluster that has this name, if there are several. Without `rivals`, this one may be healthy."""

    @property
    def can_commit(self) -> bool:
        """Whether there is a leader, and a quorum of the voters is up."""
        return self.leader is not None and self.voters_up >= self.quorum

    @property
    def is_embedded(self) -> bool:
        """Whether the nodes run inside a program, and not as the daemon."""
        return any(m.status is not None and m.status.machine is not None for m in self.members)

    @property
    def has_certificates(self) -> bool:
        """Whether a member that answers has a certificate."""
        return have_certificates(m.status for m in self.members)

    @property
    def gateway_urls(self) -> Mapping[int, str]:
        """The URL of each etcd gateway by the id of its node, from the member with the newest state."""
        statuses = [m.status for m in self.members if m.status is not None]
        # Nodes before 0.8.0 also list those from before a restore, and nodes before 0.4.0 list none.
        statuses = [status for status in statuses if status.restored_index] or statuses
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
            return tuple(each_once(self.problems))
        voters = [m for m in self.members if m.kind == "voter"]
        # Leave out nodes of another cluster, because starting them would not help.
        missing = " or ".join(m.name for m in voters if not m.up and m.state != FOREIGN)
        silent = [problem.text for problem in self.problems if problem.code == "election.silent"]
        begins = f"a new cluster elects its first leader when {self.quorum} of its {self.voters} voters are running"
        split = [problem.text for problem in self.problems if problem.code == SPLIT]
        return (f"{begins}{': start ' * bool(missing)}{missing}", *(["; ".join(silent)] if silent else []), *split)

    @property
    def is_new(self) -> bool:
        """Whether the cluster waits for its first leader: too few voters are up, and none has ever had a leader."""
        answering = [m.status for m in self.members if m.status is not None and m.state != REJECTED]
        if any(problem.code == OTHER_CLUSTER for problem in self.problems):
            return False
        if self.rivals or any(m.waiting for m in self.members):
            return False
        is_empty = bool(answering) and not any(map(has_taken_part, answering))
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
        for member in self.members if self.leader is None else ():
            if member.role == "leader":
                return f"{member.name} is the leader, but is {member.condition}"
        return "no reachable node is the leader" if may_work_unseen(self.members, self.quorum) else "there is no leader"

    @property
    def why_stale(self) -> str:
        """Why `members` may be out of date, like the list of a removed node; empty if a leader confirms them."""
        if self.can_commit:
            return ""
        cause = self.without_leader if self.leader is None else f"{self.leader.node_name} has lost its quorum"
        return f"{cause}, so the members may have changed"

    def warn_if_stale(self, warn: Callable[[str], object]) -> None:
        """Call this in a command whose result rests on `members`, unless it reports the cluster's health."""
        if self.why_stale:
            warn(f"warning: {self.why_stale}")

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


def each_once(problems: Sequence[Problem]) -> Iterator[str]:
    """Give the texts of the problems. If a second problem explains that a member is down or electing, join the two."""
    silent = {p.subject: p.cause for p in problems if p.code == "election.silent"}
    down = {p.subject for p in problems if p.code.endswith(f".{DOWN}")}
    explained = {p.subject for p in problems if p.code == "election.state"}
    for problem in problems:
        code, subject, text = problem.code, problem.subject, completed(problem.text)
        if code.endswith(f".{DOWN}") and subject in silent:
            yield text + f": {silent[subject]}"
        elif not (
            (code == "election.silent" and subject in down) or (code.endswith(".electing") and subject in explained)
        ):
            yield text


def may_work_unseen(members: Sequence[Member], quorum: int) -> bool:
    """Return whether enough voters for a quorum may run on the other side of a partition."""
    return sum(m.kind == "voter" and m.status is None and m.is_unreached for m in members) >= quorum


def has_taken_part(status: NodeStatus) -> bool:
    """Return whether a node has taken part in its cluster. With pre-votes, the first term begins with a quorum."""
    return status.last_log_index > 0 or status.term > 0


class Named(Protocol):
    """A member, also of a data directory or an event."""

    @property
    def id(self) -> int: ...
    @property
    def name(self) -> str: ...
    @property
    def address(self) -> str: ...


def find_member[N: Named](members: Sequence[N], which: str) -> list[N]:
    """Return the members that `which` names: by id, else by name, else by address or by a literal IP address.

    A host name is not enough. It often is a removed member's name too, so a repeated script would remove a successor
    on that host.
    """
    if not which:
        return []
    found = [m for m in members if str(m.id) == which] or [m for m in members if m.name == which]
    if found:
        return found
    if is_ip_address(which):
        return _on_host(members, which)
    return [m for m in members if same_address(m.address, which)]


def is_ip_address(text: str) -> bool:
    """Return whether this has the form of an IP address. Short forms such as 10.1 are more likely typos."""
    if ":" in text:
        return bool(_normal_host(text))
    return re.fullmatch(r"((0|[1-9][0-9]{0,2})\.){3}(0|[1-9][0-9]{0,2})", text) is not None


def _normal_host(host: str) -> str:
    """Return the form that all spellings of a host share; empty if this is not a host, such as HOST:PORT."""
    if host.count(":") > 1 and not host.startswith("["):
        host = f"[{host}]"
    return _host_of(f"{host}:1")


def _host_of(address: str) -> str:
    try:
        return normal_address(address)[0]
    except ValueError:
        return ""


def _on_host[N: Named](members: Sequence[N], host: str) -> list[N]:
    wanted = _normal_host(host)
    return [m for m in members if wanted and _host_of(m.address) == wanted]


def host_hint(members: Sequence[Named], which: str) -> str:
    """Return a sentence if `which` is the host name of members; else empty."""
    hosted = [] if is_ip_address(which) else _on_host(members, which)
    if not hosted:
        return ""
    return f"{which} is the host of {name_list(m.name for m in hosted)}, but a host name does not identify a member"


def with_addresses(members: Sequence[Named]) -> str:
    """Return "n1 at 10.0.0.1:7001, n2 at 10.0.0.2:7001"."""
    return ", ".join(f"{m.name} at {m.address}" for m in members)


def only_member[N: Named](members: Sequence[N], which: str) -> N | None:
    """Return the member that `which` names, or None. Raises UsageError if it names several."""
    found = find_member(members, which)
    if len(found) > 1:
        matches = ", ".join(f"{with_addresses([m])} (id {m.id})" for m in found)
        raise UsageError(f"{which!r} matches {len(found)} members", matches, "use the id")
    return found[0] if found else None


def no_member(members: Sequence[Named], which: str, next_step: str, remark: str = "") -> NotFound:
    """Return the error for a member that was not found. A `remark` follows the list of the members."""
    reasons = (host_hint(members, which), f"the cluster has: {with_addresses(members)}", remark)
    return NotFound(f"there is no member {which!r}", "; ".join(filter(None, reasons)), next_step)


def find_one_member(view: View, which: str, *, suggest: bool = True) -> Member:
    """Return the one member that `which` names. Raises NotFound, or UsageError if it names several.

    A command that can take a member out of service must not `suggest` a similar name: if node4 is already gone, the
    nearest name is that of a working member.
    """
    found = only_member(view.members, which)
    if found is None:
        similar = nearest(which, [m.name for m in view.members]) if suggest else None
        # A view from the leader alone does not show whether it has a quorum.
        doubt = view.why_stale if view.leader is None else ""
        raise no_member(view.members, which, did_you_mean(similar) + advise("see", "member list"), doubt)
    return found
