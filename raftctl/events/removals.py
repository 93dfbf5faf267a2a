"""Finds the removed and promoted nodes in the members' events, and whether the events would show a removal."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import ROUND_S, fetch_view
from raftctl.cluster.view import REJECTED, Member, View
from raftctl.events.fields import text_of
from raftctl.events.stream import GRACE_S, PAGE
from raftctl.members.replacement import Removals, RemovedNode
from raftnode.wire.client import EventRecord, GetEvents

_LOSSES: Final = (("member.removed", "voter"), ("member.changed", "outgoing"), ("member.changed", "learner"))
"""The type and the kind of each event with which a node loses its vote."""


@dataclass
class _History:
    """The events of one member so far. None stands for lost events."""

    member: Member
    events: list[EventRecord | None] = field(default_factory=list)
    cursor: str = ""
    failure: str = ""


def read_removals(cluster: Cluster, view: View, successor: Member) -> Removals:
    """Ask the members for their events. `view` is that of a leader which has applied its last change of the members."""
    assert view.leader is not None, "the view is the leader's"
    histories = _read_histories(cluster)
    found = removals_in([event for history in histories for event in history.events if event is not None])
    found.replaced = {member.id: member.replaces for member in view.leader.members if member.replaces}
    found.untraced = {node.id for node in found.nodes}
    for history in histories:
        member = history.member
        if history.failure:
            found.unread.append(f"cannot read the events of {member.name}: {history.failure}")
        elif member.status is not None and member.status.applied_index >= view.leader.configuration_index:
            found.is_complete |= _is_unbroken_since_vote(history, successor)
            found.untraced -= _removed_since_last_gap(history)
    return found


def removed_nodes(cluster: Cluster) -> list[RemovedNode]:
    """Return the removed nodes that the members' events still show, with the highest id first."""
    return removals_in([event for history in _read_histories(cluster) for event in history.events if event]).nodes


def removals_in(events: Sequence[EventRecord]) -> Removals:
    """Return the removals and promotions in the events of any members, in any order.

    A swap of two voters takes two entries. The first promotes one, and changes the other to `outgoing`. The second only
    removes that one. A learner is removed by the entry that promotes its successor.
    """
    found = Removals()
    removed: dict[int, RemovedNode] = {}
    outgoing_at: dict[int, int] = {}
    for event in events:
        node, index = event.data.get("id"), event.data.get("index", 0)
        if not isinstance(node, int) or not isinstance(index, int):
            continue
        name, kind = text_of(event, "member"), text_of(event, "kind")
        if index and (event.type, kind) in _LOSSES:
            found.unseated.setdefault(index, set()).add(node)
        if event.type == "member.removed":
            removed[node] = RemovedNode(node, name, text_of(event, "address"), kind, index)
        elif event.type == "member.changed" and kind == "outgoing":
            outgoing_at[node] = max(index, outgoing_at.get(node, 0))
        elif event.type in ("member.added", "member.promoted") and kind == "voter" and index:
            found.promoted.setdefault(index, {})[node] = name
    for each in sorted(removed.values(), reverse=True):
        found.nodes.append(each._replace(left_at=outgoing_at.get(each.id, 0)) if each.kind == "outgoing" else each)
    return found


def _read_histories(cluster: Cluster) -> list[_History]:
    """Read all events of each member. Unlike `EventStream`, keep the places of gaps, and go on after a refusal."""
    histories = [_History(member) for member in fetch_view(cluster, ROUND_S).members]
    reading: dict[str, _History] = {}
    for history in histories:
        if history.member.status is None or history.member.state == REJECTED:
            history.failure = f"it is {history.member.condition}"
        else:
            reading[history.member.route] = history

    def next_page(route: str) -> GetEvents:
        return GetEvents(0, reading[route].cursor, limit=PAGE)

    while reading:
        asked = cluster.ask(list(reading), next_page, cluster.deadline.for_one_try(GRACE_S))
        for route, history in list(reading.items()):
            page = asked.answers.get(route)
            if page is None:
                refusal = asked.failed.get(route)
                history.failure = refusal.message if refusal else asked.reasons.get(route, "no answer in time")
                del reading[route]
                continue
            if page.lost:
                history.events.append(None)
            history.events += page.events
            history.cursor = page.cursor
            if not page.events:
                del reading[route]
    return histories


def _removed_since_last_gap(history: _History) -> set[int]:
    """Return the ids of the nodes since whose removal a member has recorded each change of the members."""
    events: list[EventRecord] = []
    for event in history.events:
        if event is None or event.type == "snapshot.installed":
            events.clear()
        else:
            events.append(event)
    return {node.id for node in removals_in(events).nodes}


def _is_unbroken_since_vote(history: _History, voter: Member) -> bool:
    """Return whether a member has recorded each change of the members since `voter` got its vote."""
    is_unbroken = False
    for event in history.events:
        if event is None or event.type == "snapshot.installed":
            # The changes in a snapshot leave no events.
            is_unbroken = False
        elif event.type == "node.started" and event.data.get("after") == "first":
            # The first voters have no promotion. In a restored cluster, they may have had one before the backup.
            is_unbroken = event.data.get("snapshot_index") == 0
        elif event.type in ("member.added", "member.promoted"):
            if event.data.get("id") == voter.id and event.data.get("kind") == "voter":
                is_unbroken = True
            elif event.type == "member.added" and event.data.get("id") == history.member.id:
                # A node records no changes from before its own addition.
                is_unbroken = False
    return is_unbroken
