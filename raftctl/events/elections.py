"""Describes each change of the leader as an incident, as far as the events of the election show its cause."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from raftctl.events.fields import INF, caller_of, duration_of, seconds_of, text_of
from raftctl.events.incident import Incident, lasting
from raftctl.events.leaderships import Leadership
from raftctl.events.outages import Outage
from raftnode.wire.client import EventRecord
from raftnode.wire.codes import RoleCause, role_cause
lazy from raftctl.events.sentences import why_role_changed

MARGIN_S: Final = 0.5
"""The events of an election include those this long before and after it."""

SILENT_S: Final = 0.5
"""A leader that hands over is not silent for this long."""

_DEMOTIONS: Final = {"member.changed": "demoted", "member.removed": "removed"}
"""The changes of a member that end its leadership."""

_TRANSFERS: Final = {
    "operator": ("{caller} asked it to", "an operator asked for it"),
    "shutdown": ("it was stopping", "{leader} was stopped"),
    "drain": ("it was drained", "{leader} was drained"),
    "disk": ("its disk was full", "the disk of {leader} was full"),
    "connections": ("it was unreachable: {reason}", "no node could connect to {leader}"),
}
"""Why a leader began a transfer, by the field `by`: as a clause, and as the cause of the incident."""

_STEPS: Final = ("role.changed", "leader.changed", "leader.ready", "transfer.begun", "transfer.requested")


class Election(NamedTuple):
    """A change of the leader. `old` is None for the first leader, and `new` is None while there is no successor."""

    old: Leadership | None
    new: Leadership | None
    incident: Incident


_Reason = tuple[str, str, str]
"""The code, the summary and the cause of an incident."""


def find_elections(
    events: Sequence[EventRecord], leaderships: Sequence[Leadership], outages: Sequence[Outage]
) -> Iterator[Election]:
    """Yield the changes of the leader, oldest first. Each has the outage that began with the old leader's loss."""
    steps = sorted((e for e in events if e.type in (*_STEPS, *_DEMOTIONS, "peer.disconnected")), key=seconds_of)
    times = [seconds_of(event) for event in steps]
    outage_after = {outage.term: outage for outage in outages if not outage.is_stall}
    for old, new in zip([None, *leaderships], [*leaderships, None], strict=True):
        outage = outage_after.get(old.term) if old else None
        if new is None and outage is None:
            continue
        ended = new.elected_at if new else INF
        lost_at = INF if old is None else old.periods[-1].ended if old.periods else old.elected_at
        begun = min(lost_at, ended)
        near = steps[bisect_left(times, begun - MARGIN_S) : bisect_right(times, ended + MARGIN_S)]
        code, summary, cause = _reason(old, new, near)
        own = [event for event in near if event.type in _STEPS]
        incident = Incident(code, old.leader if old else "", summary, begun, ended, own, cause)
        if outage:
            incident.outages.append(outage)
            incident.ended = max(ended, outage.ended)
        elif old:
            incident.summary += f"; no working leader was known for {lasting(ended - begun)}"
        if new:
            incident.winners.append(new.leader)
            if code in ("leader.lost", "quorum.lost") or (old and old.transfer_by == "disk"):
                incident.unplanned_at = (ended,)
        yield Election(old, new, incident)


def _reason(old: Leadership | None, new: Leadership | None, near: Sequence[EventRecord]) -> _Reason:
    """Return why the leader changed. `near` has the events from the time of the change."""
    if old is None:
        return "leader.elected", "no event shows an earlier leader", ""
    leader = old.leader
    if new and (handover := _handover(old, new, near)):
        return handover
    if old.quorum_lost or (old.end and role_cause(old.end) == RoleCause.CHECK_QUORUM):
        cause = f"{leader} had no answer from a majority of the voters"
        why = f": {text_of(old.quorum_lost, 'reason')}" if old.quorum_lost else ""
        return "quorum.lost", f"{cause} while it was the leader{why}", cause
    if new is None:
        return "quorum.lost", f"the leader, {leader}, was lost, and no successor has been elected", ""
    if old.end and old.end.type == "role.changed":
        return "leader.lost", f"{leader} stopped leading {why_role_changed(old.end)}".rstrip(), ""
    signs = [sign for event in near if (sign := _sign_of_loss(event, leader))]
    if not (signs or old.has_events or new.has_events):
        return "leader.elected", f"{leader} may have handed over", ""
    return "leader.lost", f"the leader, {leader}, was lost: {signs[0] if signs else 'no event shows why'}", ""


def _handover(old: Leadership, new: Leadership, near: Sequence[EventRecord]) -> _Reason | None:
    """Return why a leader handed over, or None if no event shows that it did."""
    leader, code = old.leader, "leader.transferred"
    for event in near:
        if event.type in _DEMOTIONS and event.data.get("member") == leader and event.term == old.term:
            what = _DEMOTIONS[event.type]
            return code, f"{leader} handed over because it was {what}", f"{leader} was {what}"
    # A leader that was cut off may begin a transfer after it has been replaced.
    if old.transfer and seconds_of(old.transfer) <= new.elected_at + MARGIN_S:
        why, cause = _TRANSFERS.get(old.transfer_by, _TRANSFERS["operator"])
        why = why.format(caller=caller_of(old.transfer) or "an operator", reason=text_of(old.transfer, "reason"))
        return code, f"{leader} handed over because {why}", cause.format(leader=leader)
    if any(event.type == "transfer.requested" and event.data.get("leader") == leader for event in near):
        return code, f"{leader} handed over", f"{leader} handed over"
    return None


def _sign_of_loss(event: EventRecord, leader: str) -> str:
    """Return how a follower's event shows that its leader was lost; empty if it does not."""
    if event.type == "peer.disconnected" and event.data.get("peer") == leader:
        return "its connections broke"
    is_silent = event.data.get("from") == leader and (duration_of(event, "silent_seconds") or 0.0) >= SILENT_S
    return "it stopped responding" if is_silent else ""
