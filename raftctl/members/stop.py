"""Decides whether a cluster still takes writes while one member is stopped."""

from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import POLL_S, ROUND_S, ask_details, fetch_view, view_with_leader
from raftctl.cluster.view import DOWN, Member, View, find_one_member
from raftctl.members.links import Links, linked_voters, probe_links
from raftctl.output.text import with_article
from raftnode.cli_common.advice import advise
from raftnode.cli_common.dev_advice import REPLACE_DEV
from raftnode.cli_common.errors import RefusedError
from raftnode.cli_common.text import name_list, printable
from raftnode.wire.client import LAGGING_ENTRIES, MemberState
from raftnode.wire.codes import dial_refusal
from raftnode.wire.counted import counted
from raftnode.wire.hello import REJECT_VERSION

REDIAL_S: Final = 5.0
"""How long to wait for a link between voters. A node's attempt to connect takes up to 3 s, and its pause 1 s."""


class Stop(NamedTuple):
    """The state of the quorum while a member is stopped."""

    member: Member
    voters: int
    quorum: int
    left: int
    """How many other voters can work without it: they are up, not drained, caught up, and connected."""
    reasons: tuple[str, ...]
    """Why the remaining voters do not count."""
    joint: bool
    refused_files: tuple[str, ...] = ()
    """Why the member refuses its settings, its TLS files or its cluster file."""
    joining: tuple[str, ...] = ()
    """The other members that wait for their votes."""
    unlinked: int = 0
    """How many more voters would count if they could connect to each other."""
    is_unasked: bool = False
    """Whether one of the other voters could not be asked to test its links."""

    @property
    def votes(self) -> bool:
        """Whether the member counts for the quorum."""
        return self.member.kind in ("voter", "outgoing")

    @property
    def allowed(self) -> bool:
        """Whether the others can work without it, and it could start again."""
        return not self.obstacles and (not self.votes or (self.left >= self.quorum and not self.joint))

    @property
    def lacks_links(self) -> bool:
        """Whether enough voters remain, but too few of them are connected."""
        return self.votes and self.left < self.quorum <= self.left + self.unlinked

    @property
    def obstacles(self) -> list[str]:
        """The reasons why it could not start again."""
        name = self.member.name
        damage = [f"{name} has damaged files, and would not start again"] if self.member.is_damaged else []
        return [
            *damage,
            *(f"{name} rejects its files, and may not start again: {reason}" for reason in self.refused_files),
        ]

    @property
    def arithmetic(self) -> str:
        """The numbers behind the verdict, in words."""
        if self.obstacles:
            return "; ".join([*self.obstacles, *self.reasons])
        if not self.votes:
            return f"it is {with_article(self.member.kind)}, which does not count toward the quorum"
        reasons = [
            f"without it, {self.left} of {counted(self.voters, 'voter')} would be available, quorum {self.quorum}",
            *self.reasons,
        ]
        if self.joint:
            reasons.append("a membership change is in progress")
        return "; ".join(reasons)

    @property
    def next_step(self) -> str:
        """The advice if the member cannot be stopped."""
        if self.refused_files:
            return advise("correct its files, reload the node, and repeat this; for details, see", "doctor")
        if self.member.is_damaged:
            return advise("repeat this when it has healed itself; if that does not happen, see", "doctor")
        if self.lacks_links and self.is_unasked:
            reach = advise("repeat this when you can reach the other voters; check them", "status")
            if self.member.role != "leader":
                return reach
            return reach + advise("; or first move the leadership, so that the new leader can tell", "member transfer")
        if self.lacks_links:
            return advise("repeat this when the other voters can connect to each other; for the cause, see", "status")
        if self.joining:
            return advise(f"repeat this after the promotion of {name_list(self.joining)}; see", "status")
        if self.member.is_temporary:
            return "it runs with --dev, and deletes its data when it stops; " + REPLACE_DEV
        if self.voters - 1 < self.quorum:
            return advise("the cluster is too small to spare a voter; add one", "member add NAME --address HOST:PORT")
        return advise("repeat this when the other voters are back; check them", "status")

    def refusal(self) -> RefusedError:
        """Return the error for a member that cannot be stopped."""
        code = "E_REFUSED" if self.obstacles else "E_QUORUM"
        return RefusedError(f"{self.member.name} cannot be stopped", self.arithmetic, self.next_step, code=code)

    def record(self) -> dict[str, Any]:
        """Return this as JSON, without its schema."""
        return {
            "kind": self.member.kind,
            "can_stop": self.allowed,
            "voters": self.voters,
            "voters_left": self.left,
            "quorum": self.quorum,
            "joint": self.joint,
            "reasons": [*self.obstacles, *self.reasons],
        }


def check_member(
    cluster: Cluster, member: str, warn: Callable[[str], object] = lambda text: None
) -> tuple[Stop, list[str]]:
    """Return the verdict of `check_stop()` with the member's refused files, and warnings of what was not checked."""
    stop = check_stop(cluster, member, warn)
    refused, unchecked = _refused_files(cluster, stop.member)
    return stop._replace(refused_files=refused), unchecked


def check_stop(cluster: Cluster, member: str, warn: Callable[[str], object] = lambda text: None) -> Stop:
    """Ask the nodes whether a member can stop. Wait for a leader, and for a link that is being dialed again.

    The remaining voters test the links between them.

    A member without a vote needs no leader. `warn` is then called, because it may have been promoted since.
    """
    # Half of the time remains for the last round. A voter that it cuts short would not count.
    wait_limit = cluster.deadline.for_one_try(REDIAL_S)
    while True:
        view = fetch_view(cluster, ROUND_S)
        stop = evaluate_stop(view, find_one_member(view, member, suggest=False))
        if stop.votes and not stop.obstacles and view.leader is None:
            view = view_with_leader(cluster)
            stop = evaluate_stop(view, find_one_member(view, member, suggest=False))
        if stop.votes and stop.left >= stop.quorum:
            stop = evaluate_stop(view, stop.member, probe_links(cluster, view, _able_voters(view, stop.member)))
        if not stop.lacks_links or not wait_limit.pause(POLL_S):
            if not stop.votes:
                view.warn_if_stale(warn)
            return stop


def _refused_files(cluster: Cluster, member: Member) -> tuple[tuple[str, ...], list[str]]:
    """Return why a member has rejected its files, or would reject them now, and a warning if it did not say."""
    if member.status is None:
        return (), []
    if member.status.reload_failures:
        return tuple(member.status.reload_failures), []
    reports, failures, denial = ask_details(cluster, [member.route], cluster.deadline.capped(ROUND_S))
    unchecked = f"warning: the settings of {member.name} were not checked: "
    if denial is not None:
        # The node's message has a command that lacks this machine's options.
        return (), [unchecked + "that needs the role monitor"]
    found = []
    for report in reports.values():
        found += [report.details.settings_problem, report.details.cluster_file_problem]
    return tuple(filter(None, found)), [unchecked + printable(reason) for reason in failures.values()]


def evaluate_stop(view: View, member: Member, probed: Mapping[int, Links] | None = None) -> Stop:
    """Return the state of the quorum while `member` is stopped. `view` must come from a leader.

    Drained voters do not count: they may be stopped at the same time. The others count only if they are connected:
    see `linked_voters()`.

    `probed` is the result of `probe_links()`. Without it, each open connection counts, even if it drops all packets.
    """
    others = [m for m in view.members if m.kind == "voter" and m.id != member.id]
    reasons = [reason for m in others if (reason := _missing(view, m))]
    able = _able_voters(view, member)
    links = {voter.id: _known_links(voter, able, probed) for voter in able}
    leader = None if view.leader is None else view.leader.node_id
    left = linked_voters({voter: each.reached for voter, each in links.items()}, view.quorum, leader)
    if left < len(able):
        reasons += [reason for voter in able if (reason := _unlinked_reason(voter, able, links[voter.id]))]
    return Stop(
        member,
        view.voters,
        view.quorum,
        left,
        tuple(reasons),
        view.joint,
        joining=tuple(m.name for m in view.members if m.awaits_vote and m.id != member.id),
        unlinked=len(able) - left,
        is_unasked=any(each.failure for each in links.values()),
    )


def _able_voters(view: View, member: Member) -> list[Member]:
    """Return the other voters that count if they are connected."""
    return [m for m in view.members if m.kind == "voter" and m.id != member.id and not _missing(view, m)]


def _known_links(voter: Member, able: list[Member], probed: Mapping[int, Links] | None) -> Links:
    """Return the result of a voter's probe, or else the connections that its status shows."""
    peers = [peer for peer in able if peer.id != voter.id]
    ids = frozenset(peer.id for peer in peers)
    if probed is None:
        return Links(ids.difference(_unreached(voter, peers)))
    links = probed.get(voter.id, Links())
    return links._replace(reached=links.reached & ids)


def _unlinked_reason(voter: Member, able: list[Member], links: Links) -> str:
    """Return which links of a voter do not count; empty if all do."""
    if links.failure:
        return f"{voter.name} cannot be asked to test its links: {links.failure}"
    counted_ids = links.reached | {voter.id}
    names = [peer.name for peer in able if peer.id not in counted_ids]
    return f"{voter.name} cannot connect to {name_list(names)}" if names else ""


def _unreached(voter: Member, peers: list[Member]) -> list[int]:
    """Return the ids of the peers to which a voter has no connection."""
    if voter.status is None:
        # A node that is too old cannot be asked, but the peers that refuse it say so.
        return [peer.id for peer in peers if peer.status and dial_refusal(peer.status, voter.id) == REJECT_VERSION]
    return [peer.id for peer in peers if peer.id in voter.status.dialing or peer.id in voter.status.cannot_dial]


def _missing(view: View, other: Member) -> str:
    """Return why a voter does not count; empty if it does."""
    if other.state == DOWN or (other.up and not _proved(view, other)):
        # The view may come from the leader alone, which does not know why.
        return f"{other.name} does not answer"
    if not other.up:
        return f"{other.name} is {other.condition}"
    if other.drained:
        return f"{other.name} is drained"
    has = other.match_index or 0
    if view.commit_index - has > LAGGING_ENTRIES:
        return f"{other.name} has {has} of {view.commit_index} entries"
    return ""


def _proved(view: View, other: Member) -> bool:
    """Whether a member answered us, or the leader on our behalf, after the command began."""
    listed = () if view.leader is None else view.leader.members
    return other.status is not None or any(m.id == other.id and m.state == MemberState.UP for m in listed)
