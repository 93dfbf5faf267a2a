"""Gets fresh evidence of the links between voters, and counts the voters that can work together over them.

A status is no such evidence, because it shows a link that drops all packets only much later.
"""

from collections.abc import Mapping, Sequence, Set
from typing import Final, NamedTuple

from raftctl.cluster.connection import Cluster, command_error
from raftctl.cluster.view import Member, View
from raftnode.cli_common.text import printable
from raftnode.client.connections.member_address import forwarding_advice
from raftnode.client.dispatch.fanout import Answers
from raftnode.client.errors import failed_error
from raftnode.wire.client import LinksProbed, MemberState, ProbeLinks

PROBE_S: Final = 60.0
"""The limit for one probe. A node ends it earlier, after its longest election timeout."""

NODE_SHARE: Final = 0.75
"""The part of a probe's time for which the node may wait. The rest is for the way to the node and back."""


class Links(NamedTuple):
    """The links from one voter to the others."""

    reached: frozenset[int] = frozenset()
    """The ids of the voters that have answered it since the probe began."""
    failure: str = ""
    """Why the voter could not be asked; empty if it could."""


def probe_links(cluster: Cluster, view: View, voters: Sequence[Member]) -> dict[int, Links]:
    """Return the links among `voters` by each voter's id.

    `view` must be fresh. Its leader has just probed its own links, so no request is sent if these are enough.
    Raises NotAllowedError if the nodes deny the request.
    """
    ids = frozenset(voter.id for voter in voters)
    leader = view.leader
    if leader is not None and leader.node_id in ids:
        up = frozenset(member.id for member in leader.members if member.state == MemberState.UP)
        if ids <= up:
            return {leader.node_id: Links(reached=ids - {leader.node_id})}
    deadline = cluster.deadline.for_one_try(PROBE_S)
    request = ProbeLinks(0, sorted(ids), wait_ms=int(deadline.remaining() * NODE_SHARE * 1000))
    routes = [voter.route for voter in voters if voter.status is not None]
    asked = cluster.ask(routes, request, deadline)
    if not asked.answers and asked.not_allowed is not None:
        raise command_error(failed_error(asked.not_allowed))
    too_old = set() if cluster.asked is None else cluster.asked.too_old
    return {voter.id: _links_of(voter, asked, too_old) for voter in voters}


def linked_voters(reach: Mapping[int, Set[int]], quorum: int, leader: int | None) -> int:
    """Return how many voters can work together. `reach` has the others that each can send its requests to.

    A `leader` among them needs only its own links. Otherwise there is an election, and one well-connected voter is not
    enough: the others refuse it their votes if their logs are longer (§5.4.1). So only a group counts in which each
    voter reaches a quorum. Its voter with the longest log can win.
    """
    group = set(reach)
    while weak := {voter for voter in group if 1 + len(reach[voter] & group) < quorum}:
        group -= weak
    with_leader = 1 + len(reach[leader]) if leader is not None and leader in reach else 0
    best = max((1 + len(others) for others in reach.values()), default=0)
    return max(len(group), with_leader, min(best, quorum - 1))


def _links_of(voter: Member, asked: Answers[LinksProbed], too_old: Set[str]) -> Links:
    if voter.route in too_old:
        return Links(failure="its version is too old")
    if voter.status is None:
        advice = f" ({forwarding_advice(voter.address)})" if voter.is_unforwarded else ""
        return Links(failure=f"it does not answer from here{advice}")
    if (answer := asked.answers.get(voter.route)) is not None:
        return Links(frozenset(answer.reached))
    refusal = asked.failed.get(voter.route)
    if refusal is None:
        return Links(failure=printable(asked.reasons.get(voter.route, "no answer in time")))
    return Links(failure=printable(refusal.message))
