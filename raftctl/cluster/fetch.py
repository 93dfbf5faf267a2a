"""Asks all nodes of a cluster, and reads the answers: the operator's view, clocks, data directories, former members."""

import time
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from raftctl.cluster.connection import Cluster, command_error
from raftctl.cluster.health import build_view, view_of
from raftctl.cluster.view import Member, View
from raftnode.cli_common.advice import advise, join
from raftnode.cli_common.errors import NoLeaderError, Unreachable
from raftnode.client.connections.member_address import forwarding_advice
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.discovery import PROBED_SURVEY_S, unforwarded_leader_fact
from raftnode.client.dispatch.dispatcher import EXPLAIN_S
from raftnode.client.dispatch.fanout import Answers
from raftnode.client.errors import failed_error
from raftnode.wire.address import same_address
from raftnode.wire.client import DetailsResult, Failed, GetDetails, StatusResult
from raftnode.wire.frame import FrameError
lazy from raftnode.wire.details import NodeDetails, decode_details


class NodeReport(NamedTuple):
    """A node's details, and its clock compared with ours."""

    details: "NodeDetails"  # noqa: UP037
    ahead_s: float = 0.0
    """How far its clock is ahead of ours, if it answered halfway between the request and the answer's arrival.

    For a recorded answer, this is not known, and 0.
    """
    doubt_s: float = 0.0
    """The greatest possible error of `ahead_s`."""


CLOCK_PROBE_S: Final = 1.0

HERE: Final = 0
"""No node has this id."""


def clocks_ahead(cluster: Cluster, addresses: Mapping[int, str]) -> dict[int, float]:
    """Return how many seconds each node's clock is ahead, like `ahead_by_id()`. `addresses` are by node id.

    Nodes that do not answer within CLOCK_PROBE_S are left out. The error is at most half of it. For a recording, this
    is not known.
    """
    if cluster.is_recorded:
        return {}
    found, *_ = ask_details(cluster, addresses.values(), cluster.deadline.capped(CLOCK_PROBE_S))
    return ahead_by_id({node: found[address] for node, address in addresses.items() if address in found})


def ahead_by_id(nodes: Mapping[int, NodeReport]) -> dict[int, float]:
    """Return how many seconds each node's clock is ahead of this machine's, by node id.

    Two nodes have no majority, so this machine's clock is then the third, with the id HERE.
    """
    ahead = {node: found.ahead_s for node, found in nodes.items() if found.details.clock_ms}
    return ahead | {HERE: 0.0} if len(ahead) == 2 else ahead


AHEAD_S_MAX: Final = 1e9
"""The greatest plausible error of a clock: 31 years."""


def ask_details(
    cluster: Cluster, addresses: Iterable[str], deadline: Deadline, *, any_cluster: bool = False
) -> tuple[dict[str, NodeReport], dict[str, str], Failed | None]:
    """Return the nodes' details by address, the reasons for missing ones, and a denial if there was one."""
    sent: dict[str, float] = {}
    arrived: dict[str, float] = {}

    def request(address: str) -> GetDetails:
        sent[address] = time.time()
        return GetDetails(0)

    def note_arrivals(answers: Answers[DetailsResult]) -> bool:
        for address in answers.answers:
            arrived.setdefault(address, time.time())
        return False

    wanted = list(addresses)
    asked = cluster.ask(wanted, request, deadline, enough=note_arrivals, any_cluster=any_cluster)
    note_arrivals(asked)
    failures = dict.fromkeys(wanted, "no answer in time")
    failures |= {address: failure.message for address, failure in asked.failed.items()}
    failures |= asked.reasons
    found: dict[str, NodeReport] = {}
    for address, answer in asked.answers.items():
        try:
            details = decode_details(answer.details)
        except FrameError as error:
            failures[address] = str(error)
            continue
        if cluster.is_recorded:
            found[address] = NodeReport(details)
            del failures[address]
            continue
        begun, ended = sent.get(address, arrived[address]), arrived[address]
        ahead = details.clock_ms / 1000 - (begun + ended) / 2 if details.clock_ms else 0.0
        found[address] = NodeReport(details, max(-AHEAD_S_MAX, min(ahead, AHEAD_S_MAX)), (ended - begun) / 2)
        del failures[address]
    return found, failures, asked.not_allowed


def take_details(cluster: Cluster, members: Sequence[Member]) -> dict[int, NodeDetails]:
    """Ask the members that have given their status for their details, and return them by id.

    Raises Unreachable if none does, or NotAllowedError if the caller may not ask them.
    """
    found, failures, denial = ask_details(cluster, [m.route for m in members if m.status], cluster.deadline)
    if not found and denial is not None:
        raise command_error(failed_error(denial))
    if len(members) == 1 and members[0].is_unforwarded:
        raise members[0].unreachable("its settings are read from the node itself")
    if not found:
        raise Unreachable(
            f"{members[0].name} did not report its settings" if len(members) == 1 else "no node reported its settings",
            "; ".join(f"{address}: {reason}" for address, reason in failures.items()) or "it returns no status either",
            advise("check which nodes are up, and their versions", "status -o wide"),
        )
    return {m.id: found[m.route].details for m in members if m.status and m.route in found}


POLL_S: Final = 0.1
ROUND_S: Final = PROBED_SURVEY_S
"""How long one round may take. It ends earlier once the leader and a majority have answered."""
LEADER_S: Final = 5.0
"""How long to wait for a cluster to elect a leader, as in other commands."""


def fetch_view(cluster: Cluster, within_s: float | None = None, *, at_least: float = 0.0) -> View:
    """Ask every node and return the cluster's view. Raises Unreachable if none answers in `within_s` seconds."""
    return view_of(*cluster.statuses(within_s, at_least=at_least), cluster.now)


def view_when_led(cluster: Cluster) -> View:
    """Return the cluster's view as soon as there is a leader, or after LEADER_S, or at the deadline.

    Raises Unreachable if no node answers at the start, or in the end.
    """
    wait_limit = cluster.deadline.capped(LEADER_S)
    view = fetch_view(cluster, ROUND_S, at_least=EXPLAIN_S)
    silence: Unreachable | None = None
    while view.leader is None and wait_limit.pause(POLL_S):
        try:
            # The last round gets some time too. Otherwise the nodes would seem silent.
            view, silence = fetch_view(cluster, ROUND_S, at_least=EXPLAIN_S), None
        except Unreachable as error:
            silence = error
    if silence is not None:
        raise silence
    return view


def view_with_leader(cluster: Cluster) -> View:
    """Return the whole cluster, with its leader. Raises NoLeaderError if none leads within LEADER_S or the deadline."""
    waited = f"within {min(LEADER_S, cluster.deadline.remaining()):.3g} s"
    view = view_when_led(cluster)
    for member in view.members:
        if member.role == "leader" and member.is_unforwarded and member.up:
            fact = unforwarded_leader_fact(member.name)
            raise NoLeaderError(fact, "the other members hear from it", forwarding_advice(member.address))
    if view.leader is None:
        raise NoLeaderError(
            f"{view.without_leader} {waited}" if view.unreachable_leader else f"no leader {waited}",
            join("; ", view.reasons),
            advise("check which nodes are up", "status") + advise("; wait for a leader", "wait --leader"),
        )
    return view


def as_leader_sees(cluster: Cluster, within_s: float | None = LEADER_S) -> View:
    """Return the view from the leader alone. This usually takes only one request, so it can be called often.

    Raises NoLeaderError if none leads within `within_s` seconds or the deadline, Unreachable.
    """
    return build_view([cluster.leader_status(within_s)])


UNKNOWN_DIR: Final = "DATA_DIR"
"""Stands in a command for a data directory that is not known. Say so beside the command."""

UNKNOWN_TLS_DIR: Final = "TLS_DIR"
"""The same for the directory of an embedded node's TLS files."""


def known_directories(described: Mapping[int, NodeDetails]) -> dict[int, str]:
    """Return each member's data directory by its id: from the member itself, else as most other nodes remember it.

    `described` has the details of the nodes that answer, by their ids.
    """
    last = _most_common(details.peer_data_dirs for details in described.values())
    return last | {member: details.data_dir for member, details in described.items() if details.data_dir}


def known_tls_directories(described: Mapping[int, NodeDetails]) -> dict[int, str]:
    """Return the same for the directories of the members' TLS files."""
    found = _most_common(details.peer_tls_dirs for details in described.values())
    found |= {member: details.tls_dir for member, details in described.items()}
    return {member: path for member, path in found.items() if path}


def _most_common(reports: Iterable[Mapping[int, str]]) -> dict[int, str]:
    heard: dict[int, Counter[str]] = {}
    for report in reports:
        for member, path in report.items():
            heard.setdefault(member, Counter())[path] += 1
    return {member: paths.most_common(1)[0][0] for member, paths in heard.items()}


def former_members(endpoints: Sequence[str], asked: Answers[StatusResult]) -> tuple[list[str], list[str]]:
    """Return the endpoints that no member has, and the addresses of all members. Both are empty if this is not known.

    A context may use other addresses than the members, such as names or forwarded ports. Only an answer shows which
    node an address belongs to, so silent endpoints are not returned.
    """
    statuses = {address: answer.status for address, answer in asked.answers.items()}
    inside = [s for s in statuses.values() if s.node_id in {member.id for member in s.members}]
    if not inside:
        return [], []
    newest = max(inside, key=lambda status: (status.configuration_index, status.commit_index))
    members = {member.id: member.address for member in newest.members}
    former, known = [], 0
    for endpoint in endpoints:
        if any(same_address(endpoint, address) for address in members.values()):
            known += 1
        elif endpoint in statuses and statuses[endpoint].node_id in members:
            return [], []
        elif endpoint in statuses:
            known += 1
            former.append(endpoint)
        else:
            former.append(endpoint)
    return (former, list(members.values())) if former and known else ([], [])
