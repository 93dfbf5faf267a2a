"""Decides for --dead-after whether a member is known to have been down for long enough; no I/O."""

from collections.abc import Iterable
from typing import Final

from raftctl.cluster.member_state import UNREACHABLE
from raftctl.cluster.view import DOWN, REJECTED, Member, View, find_one_member
from raftctl.members.plan import Action, Step
from raftctl.output.text import human_duration
from raftnode.cli_common.errors import RefusedError
from raftnode.wire.client import NodeStatus

_FOR_THE_DEAD: Final = (Action.REMOVE, Action.DEMOTE, Action.UPDATE)


def check_dead(view: View, steps: Iterable[Step], dead_after: float | None) -> None:
    """Raise RefusedError if a step removes, demotes or moves a member that may be alive. None: check nothing."""
    if dead_after is None:
        return
    for step in steps:
        if step.action not in _FOR_THE_DEAD:
            continue
        if refusal := refusal_unless_dead(view, find_one_member(view, step.member), step, dead_after):
            raise refusal


def refusal_unless_dead(view: View, member: Member, step: Step, dead_after: float) -> RefusedError | None:
    """Return the error for a step, unless its member has been down for `dead_after` seconds. `view` has a leader."""
    leader = view.leader
    assert leader is not None, "the view is the leader's"
    silent_s = _silent_seconds(leader, member)
    by_hand = f"if you are sure about {member.name}, leave out --dead-after"
    # With TLS, raftctl refuses the successor at a member's address, which leaves that member unreachable.
    state = DOWN if member.state == UNREACHABLE and member.is_displaced and not member.up else member.state
    if state not in (DOWN, REJECTED):
        why = f"{member.name} is {state}"
        next_step = f"correct the cluster file if it is out of date; {by_hand}"
    elif silent_s < dead_after:
        why = (
            f"{member.name} is {state}, but the leader {leader.node_name} has missed it for only "
            f"{human_duration(silent_s)} of its term"
        )
        next_step = f"if it does not return, repeat the command in {human_duration(dead_after - silent_s + 1)}"
    else:
        return None
    what = f"refusing to {step}: it is not known to have been down for {human_duration(dead_after)}"
    return RefusedError(what, why, next_step, code="E_NOT_DEAD")


def _silent_seconds(leader: NodeStatus, member: Member) -> float:
    """Return how long the leader has run and led without hearing from a member.

    `seen_ms` is wrong for that, because followers do not talk to each other: for a new leader, it may be hours.
    """
    listed = next(each for each in leader.members if each.id == member.id)
    return (listed.silent_ms or 0) / 1000
