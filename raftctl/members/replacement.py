"""Decides whether NEW may replace OLD, also if OLD is not a member. It does no I/O.

A replacement must be repeatable, and must work after `member remove OLD`. But if OLD is only a name from the shell's
history, NEW would get a vote, and the member that was meant would keep its own.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from raftctl.cluster.view import Member, View, find_member, host_hint, is_ip_address, no_member
from raftctl.members.vacancy import claims_on_vote
from raftctl.output.text import with_article
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import NotFound, RefusedError, UsageError
from raftnode.cli_common.text import name_list, printable


class RemovedNode(NamedTuple):
    """A node at the moment of its removal. Every release records these fields."""

    id: int
    name: str
    address: str
    kind: str
    left_at: int = 0
    """The index of the change that began its removal; 0: the events do not show it."""


@dataclass
class Removals:
    """What the members' events and the leader's list of members show."""

    nodes: list[RemovedNode] = field(default_factory=list)
    """Each removed node once, with the highest id first."""
    promoted: dict[int, dict[int, str]] = field(default_factory=dict)
    """By the index of a change: the ids and names of the nodes that it gave a vote."""
    unseated: dict[int, set[int]] = field(default_factory=dict)
    """By the index of a change: the ids of the nodes that it left without a vote."""
    replaced: dict[int, int] = field(default_factory=dict)
    """By the id of a present member: the id of the voter whose place it has taken, if that was recorded."""
    untraced: set[int] = field(default_factory=set)
    """The ids of the removed nodes since whose removal no member has recorded every change."""
    is_complete: bool = False
    """Whether `nodes` has every removal since the successor got its vote."""
    unread: list[str] = field(default_factory=list)
    """A sentence for each member whose events could not be read to their end."""


def check_swap(
    view: View,
    old: Member,
    new: Member | None,
    remove: Callable[[str], str],
    remove_to_return: Callable[[str], str],
    *,
    is_joining: bool,
) -> None:
    """Raise CommandError unless NEW may replace a member. It is None if it has not joined.

    `remove` returns the command that only removes a member, and `remove_to_return` that for a node which is to join
    again. `is_joining`: OLD is a learner that waits for its vote.
    """
    if new is not None and new.id == old.id:
        raise UsageError(
            f"{old.name} cannot replace itself",
            "OLD and NEW are the same member",
            "choose another name and address for NEW; or, if OLD is a removed member, give its id",
        )
    if old.kind not in ("voter", "outgoing") and not is_joining:
        advice = "remove it, and add the other: " + remove(old.name)
        raise RefusedError(f"{old.name} is {with_article(old.kind)}", "only a voter can be replaced", advice)
    # If an odd number is left, member add or the boot line has given the new member its vote: remove only the old one.
    left = view.voters - (old.kind == "voter")
    if new is not None and new.kind == "voter" and old.kind != "outgoing" and left % 2 == 0:
        raise RefusedError(
            f"{new.name} is already a voter, so it cannot replace {old.name}",
            f"{left} of {view.voters} voters would be left",
            "specify a new member; or, if that is what you want: " + remove(old.name),
        )
    if new is not None and new.kind == "observer":
        advice = "remove it first: " + remove_to_return(new.name)
        raise RefusedError(f"{new.name} is an observer", "an observer never has a vote", advice)


def excuse_absence(old: str, new: Member, members: Sequence[Member], removals: Removals) -> list[str]:
    """Return why the command may continue without removing a member. Raises NotFound if it may not."""
    node = removed_node(old, new, removals)
    if node is None:
        if new.kind == "voter" and not removals.is_complete:
            return [
                f"there is no member {old!r}, and it cannot check whether there was one",
                f"no readable events cover the time since {new.name} got its vote",
                *removals.unread,
                no_member(members, old, "").why,
            ]
        remarks = ["no event that could be read records its removal", *removals.unread]
        if find_member([new], old):
            remarks.insert(0, f"an IP address never names the new member, {new.name}")
        raise _refusal(old, new, members, "; ".join(remarks))

    successors = _successors(node, removals)
    who = f"{node.name} (id {node.id})"
    if successors and new.id not in successors:
        names = {member.id: member.name for member in members} | removals.promoted.get(node.left_at, {})
        others = _with_ids({number: names[number] for number in sorted(successors)})
        raise _refusal(old, new, members, f"{who} was already replaced with {others}")
    if node.kind == "observer" or (node.kind == "learner" and not _voted_at_removal(node, new, removals)):
        remark = f"{who} was removed as {with_article(node.kind)}, and only a voter can be replaced"
        raise _refusal(old, new, members, remark)
    reasons = [f"{who} was already removed"]
    if not successors and node.kind != "learner":
        reasons += _check_vacancy(old, node, new, members, removals)
    if hint := host_hint(members, old):
        reasons.append(hint)
    return reasons


def removed_node(old: str, new: Member, removals: Removals) -> RemovedNode | None:
    """Return the removed node that OLD means, or None if the events show none."""
    nodes = removals.nodes
    if is_ip_address(old):
        nodes = [node for node in nodes if not _is_earlier_join(node, new)]
    named = find_member(nodes, old)
    if not named:
        return None
    # A name or an address can return. It means the node that NEW has replaced, or else the newest one.
    return next((each for each in named if new.id in _successors(each, removals)), named[0])


def absence_warning(reasons: Sequence[str]) -> str:
    """Return the warning for the result of `excuse_absence()`."""
    return printable("warning: this command removes no member: " + "; ".join(reasons))


def _successors(node: RemovedNode, removals: Removals) -> set[int]:
    """Return the ids of the nodes that got a vote in the change that removed it, or that are recorded in its place."""
    recorded = {successor for successor, replaced in removals.replaced.items() if replaced == node.id}
    return recorded.union(removals.promoted.get(node.left_at, {}))


def _check_vacancy(
    old: str, node: RemovedNode, new: Member, members: Sequence[Member], removals: Removals
) -> list[str]:
    """Raise NotFound unless the vote of a voter without a known successor was left for NEW. Return any doubts.

    If NEW already votes, the command changes nothing. It is then judged as of NEW's promotion, and a doubt only warns.
    """
    who, votes = f"{node.name} (id {node.id})", new.kind == "voter"
    promotions = [index for index, nodes in removals.promoted.items() if new.id in nodes]
    certain, possible = claims_on_vote(
        node.id,
        node.left_at,
        promoted=removals.promoted,
        unseated=removals.unseated,
        replaced=removals.replaced,
        before=max(promotions, default=0) if votes else math.inf,
    )
    if not node.left_at or node.id in removals.untraced:
        doubts, may_continue = ["the events do not show whether another node took its place", *removals.unread], votes
    elif certain:
        raise _refusal(old, new, members, f"the vote of {who} was given again, to {_with_ids(certain)}")
    elif possible:
        # The other vacancy may be from a deliberate shrinking. Only an even number of voters shows that one is missing.
        is_short = sum(member.kind == "voter" for member in members) % 2 == 0
        doubts, may_continue = [f"{_with_ids(possible)} may have got its vote, or that of another"], votes or is_short
    else:
        return []
    if not may_continue:
        raise _refusal(old, new, members, "; ".join([f"cannot tell whether the vote of {who} is still free", *doubts]))
    return doubts


def _with_ids(names: Mapping[int, str]) -> str:
    return name_list(f"{name} (id {number})" for number, name in names.items())


def _is_earlier_join(node: RemovedNode, new: Member) -> bool:
    """Return whether this was the new member itself, before it joined again under a new id."""
    return node.name == new.name and node.kind in ("learner", "observer")


def _voted_at_removal(learner: RemovedNode, new: Member, removals: Removals) -> bool:
    """Return whether NEW votes, and no event shows that it got its vote after this learner's removal.

    A node that is still joining can be replaced, but its events are those of any learner. Repeating such a replacement
    changes nothing.
    """
    is_later = any(new.id in nodes for index, nodes in removals.promoted.items() if index > learner.left_at)
    return new.kind == "voter" and not is_later


def _refusal(old: str, new: Member, members: Sequence[Member], remark: str) -> NotFound:
    next_step = advise("correct OLD; see", "member list")
    if new.kind == "learner":
        addition = ("member add", new.name, "--address", new.address)
        next_step += advise("; only if the old member is already gone, add a voter instead", *addition)
    return no_member(members, old, next_step, remark)
