"""Decides what a node without data does next. It concludes nothing from silence: in any doubt, the node waits.

a leader answers, and has no member of this name              Add
it has one that no member has ever met                        Resume: `member add`, or an interrupted join
the same, but a member is silent                              Add, in place of that member, which has no vote
it has one that has lost its data, and --rejoin is given      Add, in place of that member
this is the first voter, and all other nodes have no data     Form
only the leader of another cluster answers                    Refuse
anything else                                                 Wait
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from raftnode.cli_common.advice import keep_option, raftctl
from raftnode.cli_common.text import name_list, quote
from raftnode.client.dispatch.leader_search import settled_leader
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.core.membership import Configuration, make_configuration
from raftnode.daemon.boot.witness import JUST_STARTED, SAW_DATA
from raftnode.provisioning.join import has_had_data
from raftnode.wire.address import same_address
from raftnode.wire.client import ChangeMembers, MemberAction, MemberOperation, NodeStatus, have_certificates
from raftnode.wire.hello import Waiting
from raftnode.wire.peer import MemberContext
from raftnode.wire.tolerance import MemberState

FOUNDER_ID: Final = 1

BAD_FILES: Final = "cannot use its files"
"""The objection of a node whose settings, cluster file, TLS files or address are unusable."""

_ABSENT: Final = (MemberState.DOWN, MemberState.REJECTED)
_IF_LOST: Final = "if the data of a majority is lost, see THE MAJORITY IS LOST in raft-operations(7)"
_FORMAT_ONCE: Final = "only if the cluster has never run, run 'raftnode format' once on the machine of each voter"


@dataclass(frozen=True)
class Survey:
    """The answers of the file's nodes, and of the members that these name. Each address is in one of the mappings."""

    statuses: Mapping[str, NodeStatus] = field(default_factory=dict)
    """The nodes with data. A leader has probed its members."""
    waiting: Mapping[str, Waiting] = field(default_factory=dict)
    """The nodes without data. They include this node, if it can reach its own address."""
    failures: Mapping[str, str] = field(default_factory=dict)
    """Why the other nodes gave no answer."""
    is_revoked: bool = False
    """Whether a node has said that this node's certificate is revoked."""


@dataclass(frozen=True)
class Form:
    """Create the data directory of the only voter of a cluster with a new id."""

    configuration: Configuration


@dataclass(frozen=True)
class Add:
    """Send `request` to the leader. If that changes the members, create the data directory of the new one."""

    leader: NodeStatus
    request: ChangeMembers


@dataclass(frozen=True)
class Resume:
    """Create the data directory of the member that the leader already has."""

    leader: NodeStatus


@dataclass(frozen=True)
class Wait:
    """Do nothing, and ask again. The texts are for an operator, and stay the same while the situation does."""

    reason: str
    advice: str
    is_cause_known: bool = False
    """Whether the reason names a fault to correct first, so that a missing volume is not the suspect."""


@dataclass(frozen=True)
class Refuse:
    """Exit, because the file leads to a cluster that this node must not join."""

    reason: str


Step = Form | Add | Resume | Wait | Refuse


def decide(file: ClusterFile, me: Waiting, survey: Survey, *, rejoin: bool) -> Step:
    """Return the next step of the node that gives the answer `me` to the others."""
    node = file.node(me.node_name)
    if node is None:
        known = ", ".join(other.name for other in file.nodes)
        return Wait(
            f"{file.path} has no node {me.node_name}, only {known}",
            "add it to the file, or correct --name",
            is_cause_known=True,
        )
    if survey.is_revoked:
        return Wait(
            f"the cluster has revoked the certificate of {node.name}",
            f"find out why; if {node.name} is to join, run on the machine that has the CA: raftctl tls renew "
            f"{quote(node.name)}; then give this node the new files, which it loads without a restart",
            is_cause_known=True,
        )
    statuses = list(survey.statuses.values())
    if own := [status for status in statuses if file.describes(status.cluster_name, status.cluster_id)]:
        return _join(node, me, own, survey, rejoin=rejoin)
    if other := next((status for status in statuses if status.role == "leader"), None):
        return Refuse(
            f"{other.node_name} at {other.address} leads the cluster {other.cluster_name} with the id "
            f"{other.cluster_id}, and {file.path} describes {file.title}"
        )
    return _form(file, node, me, survey)


# Forming.


def _form(file: ClusterFile, node: ClusterNode, me: Waiting, survey: Survey) -> Step:
    """Decide if no node of the file's cluster has answered with data."""
    others = [other for other in file.nodes if other is not node]
    if file.given_id or len(file.voters) == 1:
        rule = "a file with an id" if file.given_id else "a file with one voter"
        silent = [_silence(other, survey) for other in others if other.address not in survey.waiting]
        reason = "; ".join([f"no node with data answers, and {rule} forms no cluster", *silent])
        return Wait(reason, f"start the nodes that have data, or mount this node's volume; {_FORMAT_ONCE}; {_IF_LOST}")
    answers = {other.name: survey.waiting.get(other.address) for other in others} | {node.name: me}
    doubts = [_doubt(each, answers[each.name], me, survey) for each in file.nodes]
    if any(doubts):
        reason = "no leader answers, and a new cluster needs the consent of every node: "
        reason += "; ".join(filter(None, doubts))
        faulty = [name for name, answer in answers.items() if answer and answer.objection == BAD_FILES]
        if len(faulty) == sum(map(bool, doubts)):
            return Wait(reason, f"correct the error in the log of {name_list(faulty)}", is_cause_known=True)
        return Wait(reason, _advice_on_doubts(file, answers.values()))
    if any(answer is None or answer.objection for answer in answers.values()):
        return Wait("no node has data; they listen for a running cluster before they form one", "wait a few seconds")
    founder, *later = file.voters
    if node is not founder:
        return Wait(
            f"no node has data, so {founder.name}, the file's first voter, may form the cluster",
            f"if it does not, see the log of {founder.name}",
        )
    context = MemberContext(node.name, node.address, awaited_voters=tuple(voter.name for voter in later))
    return Form(make_configuration([FOUNDER_ID], contexts={FOUNDER_ID: context.encode()}))


def _doubt(other: ClusterNode, answer: Waiting | None, me: Waiting, survey: Survey) -> str:
    """Return why a node does not agree to a new cluster; empty: it does, or will once it has listened long enough."""
    if answer is None:
        return _silence(other, survey)
    if answer.node_name != other.name:
        return f"{answer.node_name} answers at {other.address}, the address of {other.name}"
    if answer.cluster_name != me.cluster_name:
        return f"{other.name} has a file for the cluster {answer.cluster_name}"
    if answer.nodes_sha256 != me.nodes_sha256:
        return f"{other.name} has a file with other nodes, or with another order"
    return "" if answer.objection in ("", JUST_STARTED) else f"{other.name} {answer.objection}"


def _advice_on_doubts(file: ClusterFile, answers: Iterable[Waiting | None]) -> str:
    if file.node_with_text_id:
        return (
            f"if the id of {file.node_with_text_id} in {file.path} is the cluster's id, move it under [cluster], and "
            "start the nodes that have data; otherwise delete it"
        )
    witnesses = {answer.node_name for answer in answers if answer and answer.objection.startswith(SAW_DATA)}
    if not witnesses:
        return "start all nodes of the file with the same, current file; if a node had data, mount its volume"
    return (
        f"start the nodes that have data, or mount their volumes; {_IF_LOST}; a restart of "
        f"{name_list(sorted(witnesses))} ends the objection, and gives up that data: nodes without their volumes then "
        "form an empty cluster"
    )


def _silence(other: ClusterNode, survey: Survey) -> str:
    """Return what happened at the address of a node that is not known to be waiting."""
    if status := survey.statuses.get(other.address):
        return f"{other.address} has data of the cluster {status.cluster_name} with the id {status.cluster_id}"
    return f"{other.name} at {other.address} may have data ({survey.failures.get(other.address, 'no answer')})"


# Joining.


def _join(node: ClusterNode, me: Waiting, statuses: Sequence[NodeStatus], survey: Survey, *, rejoin: bool) -> Step:
    """Decide if the nodes with `statuses` have data of the file's cluster."""
    leader = _find_leader(statuses)
    if isinstance(leader, Wait):
        return leader
    if leader.machine is not None:
        return Refuse(
            f"the nodes of {leader.cluster_name} are embedded in a program with the machine {leader.machine[0]}"
        )
    for member in leader.members:
        if member.name != node.name and same_address(member.address, node.address):
            return Wait(
                f"the member {member.name} has the address {node.address}",
                f"correct the file, or remove that member: raftctl member remove {quote(member.name)}",
            )
    former = next((member for member in leader.members if member.name == node.name), None)
    if former is None:
        return Add(leader, ChangeMembers(0, [_addition(node)]))

    remove = str(raftctl("member remove", node.name, *keep_option(have_certificates(statuses))))
    is_new = (
        former.kind in ("learner", "observer")
        and same_address(former.address, node.address)
        and not has_had_data(former, statuses)
    )
    is_unused = is_new and (former.kind == "observer") == (node.kind == "observer")
    if is_new and not is_unused and not rejoin:
        return Wait(
            f"{node.name} was added with the kind {former.kind} (id {former.id}), but its file says {node.kind}",
            f"correct the file, or let it join as the file says: {remove}",
        )
    if not is_unused and not rejoin:
        return Wait(
            f"{node.name} is already a member (id {former.id}), but its data directory is empty",
            f"mount its volume; if its data is lost, it joins as a new member after: {remove}",
        )
    if not _reaches(former.address, me, survey):
        return Wait(
            f"{node.name} is already a member (id {former.id}), and its address {former.address} does not reach this "
            "process",
            f"check that no other machine has this name; if that member is gone: {remove}",
        )
    if former.state not in _ABSENT:
        return Wait(
            f"{node.name} is already a member (id {former.id}), and the leader does not report it as down",
            "if another process runs under this name, stop one of the two",
        )
    # A silent member may know an earlier directory of this id, and would then refuse the node for good.
    if is_unused and not _has_silent_member(leader, statuses, survey):
        return Resume(leader)
    # One entry makes both changes, so a crash cannot leave the member only removed.
    return Add(leader, ChangeMembers(0, [MemberOperation(MemberAction.REMOVE, former.id), _addition(node)]))


def _find_leader(statuses: Sequence[NodeStatus]) -> NodeStatus | Wait:
    """Return the only leader, if its members are committed."""
    cluster_ids = sorted({status.cluster_id for status in statuses})
    if len(cluster_ids) > 1:
        return Wait(
            f"two clusters of this name answer, with the ids {name_list(cluster_ids)}",
            "compare them with raftctl doctor; stop the wrong one, or write the id of the right one into the file",
        )
    leaders = sorted({status.node_name for status in statuses if status.role == "leader"})
    if len(leaders) > 1:
        return Wait(f"{name_list(leaders)} each claim to lead", "if this lasts, run raftctl doctor")
    if (leader := settled_leader(statuses, cluster_ids[0])) is not None:
        return leader
    if leaders:
        return Wait(f"{leaders[0]} has not confirmed the members yet", "if this lasts, run raftctl doctor")
    holders = name_list(sorted({status.node_name for status in statuses}))
    advice = "start its other voters, or mount their volumes, after stopping all waiting nodes that have --rejoin"
    last_resort = _IF_LOST if any(status.last_log_index for status in statuses) else _FORMAT_ONCE
    return Wait(f"the cluster exists, with data at {holders}, but no leader answers", f"{advice}; {last_resort}")


def _addition(node: ClusterNode) -> MemberOperation:
    action = MemberAction.ADD_OBSERVER if node.kind == "observer" else MemberAction.ADD_LEARNER
    return MemberOperation(action, name=node.name, address=node.address)


def _reaches(address: str, me: Waiting, survey: Survey) -> bool:
    answer = survey.waiting.get(address)
    return answer is not None and answer.run == me.run


def _has_silent_member(leader: NodeStatus, statuses: Sequence[NodeStatus], survey: Survey) -> bool:
    answered = {status.node_id for status in statuses}
    return any(member.id not in answered and member.address not in survey.waiting for member in leader.members)
