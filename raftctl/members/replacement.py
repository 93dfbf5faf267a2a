"""Decides whether NEW may replace OLD, also if OLD is not a member. It does no I/O.

A replacement must be repeatable, and must work after `member remove OLD`. But if OLD is only a name from the shell's
history, NEW would get a vote, and the member that was meant would keep its own.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from raftctl.cluster.view import Member, View, find_member, host_hint, is_ip_address, no_member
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
    """What the members' events show."""

    nodes: list[RemovedNode] = field(default_factory=list)
    """Each removed node once, with the highest id first."""
    promoted: dict[int, dict[int, str]] = field(default_factory=dict)
    """By the index of a change: the ids and names of the nodes that it gave a vote."""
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
    nodes = removals.nodes
    if is_ip_address(old):
        nodes = [node for node in nodes if not _is_earlier_join(node, new)]
    named = find_member(nodes, old)
    if not named:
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

    # A name or an address can return. It means the node that NEW has replaced, or else the newest one.
    node = next((each for each in named if new.id in removals.promoted.get(each.left_at, {})), named[0])
    successors = removals.promoted.get(node.left_at, {})
    who = f"{node.name} (id {node.id})"
    if successors and new.id not in successors:
        others = name_list(f"{name} (id {number})" for number, name in successors.items())
        raise _refusal(old, new, members, f"{who} was already replaced with {others}")
    if node.kind == "observer" or (node.kind == "learner" and not _voted_at_removal(node, new, removals)):
        remark = f"{who} was removed as {with_article(node.kind)}, and only a voter can be replaced"
        raise _refusal(old, new, members, remark)
    reasons = [f"{who} was already removed"]
    if not node.left_at:
        reasons.append("the events do not show whether another node took its place")
    if hint := host_hint(members, old):
        reasons.append(hint)
    return reasons


def absence_warning(reasons: Sequence[str]) -> str:
    """Return the warning for the result of `excuse_absence()`."""
    return printable("warning: this command removes no member: " + "; ".join(reasons))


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
