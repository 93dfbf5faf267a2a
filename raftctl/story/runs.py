"""Finds the times in which a node's process did not run, and what this means for the node's other states.

If a process ends during a state that it recorded, such as a full disk, no event ends that state. The next process
records the state again if it still lasts:

    storage.full ----- node.stopped   node.started, storage.full ----- storage.recovered   one state
    storage.full ----- node.stopped   node.started                                         it ended with the process
"""

import re
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from typing import Final, NamedTuple

from raftctl.story.outages import INF, time_of
from raftctl.story.timeline import CLOCKS_BEAR_S, RECONNECTS_S, number_of
from raftnode.wire.client import EventRecord

SILENT_S: Final = 0.3
"""A leader that was silent for this long was lost. A leader that handed over was heard more recently."""

_CONFIRMED_S: Final = 2.0
"""How long a new leader may need to report the members that do not answer."""

_ENDS: Final = ("node.stopped", "node.failed")

_HEARD: Final = re.compile(r"last heard from ([0-9.]+) s ago")


class Downtime(NamedTuple):
    """A time without a process.

    Attributes:
        ended: When the last process ended, or `started` if no event shows that.
        started: When the next one was started.
        is_least: Whether the last process may have ended earlier, because the others could not notice it at once.
        mute_since: Since when the last process could not save its events; infinity: no event shows that.
    """

    ended: float
    started: float
    is_least: bool = False
    mute_since: float = INF


class Runs:
    """Takes all events in one order, with the time of each by a right clock."""

    def __init__(self) -> None:
        self._gaps: dict[str, list[Downtime]] = {}
        self._before: dict[str, float] = {}
        """When a node recorded the last event of the process before its latest one."""
        self._own: dict[str, tuple[float, str]] = {}
        """When a node recorded its last event, and the event's type."""
        self._silences: dict[str, tuple[float, float]] = {}
        """The last time in which others heard nothing from a node, from when until when."""
        self._unheard: dict[str, float] = {}
        """When a leader was elected that has never heard from a node."""
        self._elected = INF
        """When the latest leader was elected."""
        self._paused: dict[str, float] = {}
        """Until when a node's process last did not run. What it missed until then says nothing about others."""
        self._leaders: dict[str, str] = {}
        """The leader of each node that knows one."""
        self._apart: set[str] = set()
        """The nodes that have no contact with a majority."""
        self._unfinished: set[str] = set()
        """The nodes that would have recorded something else soon after their last event."""
        self._broken: dict[tuple[str, str], tuple[float, float]] = {}
        """When another node's connection to a node broke, and until when it was broken."""
        self._full: dict[str, list[tuple[float, float]]] = {}
        """When each node's disk was full, according to its own events."""
        self._unsaved: dict[str, float] = {}
        """Since when the others' events show that a node has not saved its own."""
        self._transfers: set[tuple[str, int]] = set()
        """The leaders that have recorded a handover, each with its term."""
        self._missed: dict[str, set[str]] = {}
        """The members that each leader has reported, or has lost its connection to."""

    def take(self, event: EventRecord, at: float) -> None:
        """Take an event."""
        node, data = event.node, event.data
        if event.type == "node.started":
            self._before[node] = self._own.get(node, (-INF, ""))[0]
            self._gaps.setdefault(node, []).append(self._gap(event, at))
            self._apart.discard(node)
            self._silences.pop(node, None)
            self._unheard.pop(node, None)
        self._own[node] = at, event.type
        self._note_members(event)
        self._note_disk(event, at)
        self._note_unsaved(event, at)
        if event.type == "leader.changed":
            self._leaders[node] = str(data.get("to") or "")
        if event.type != "peer.disconnected":
            self._unfinished.discard(node)
        elif (leader := self.leader_of(node)) == data.get("peer") or (
            leader == node and at - self._elected >= _CONFIRMED_S - SILENT_S
        ):
            # A follower soon misses its leader, and a leader its follower, unless it was only just elected.
            self._unfinished.add(node)
        match event.type:
            case "quorum.lost":
                self._apart.add(node)
            case "quorum.recovered":
                self._apart.discard(node)
            case "peer.disconnected":
                self._broken[node, str(data.get("peer"))] = at, INF
            case "peer.connected":
                self._hear(str(data.get("peer")), at)
                if (known := self._broken.get((node, str(data.get("peer"))))) is not None:
                    self._broken[node, str(data.get("peer"))] = known[0], min(known[1], at)
            case "node.removed":
                # The members closed their connections to it, and went on running.
                self._broken = {pair: times for pair, times in self._broken.items() if pair[0] != node}
            case "node.paused":
                self._paused[node] = at
            case "member.impaired" | "leader.changed" if at - self._paused.get(node, -INF) < CLOCKS_BEAR_S:
                pass
            case "member.impaired" if data.get("state") == "down":
                member, ago = str(data.get("member")), heard_ago(event)
                if ago is not None:
                    self._miss(member, at - ago)
                elif member in self._silences and self._silences[member][1] >= at - 2 * _CONFIRMED_S:
                    # The next leader has not heard from the member, either.
                    self._silences[member] = self._silences[member][0], INF
                else:
                    self._unheard.setdefault(member, self._elected)
            case "member.impaired" | "member.recovered":
                self._hear(str(data.get("member")), at)
            case "leader.changed":
                silent = number_of(event, "silent_seconds") or 0.0
                if data.get("from") not in (None, node) and silent >= SILENT_S:
                    self._miss(str(data["from"]), at - silent)
                if data.get("to") == node:
                    self._elected = at
                    for member in self._silences:
                        # The new leader will report again which members do not answer.
                        self._hear(member, at)
                elif data.get("to") is not None:
                    self._hear(str(data["to"]), at)

    def _note_members(self, event: EventRecord) -> None:
        missed = self._missed.setdefault(event.node, set())
        member = str(event.data.get("member", event.data.get("peer")))
        if event.type in ("member.impaired", "peer.disconnected") and self.leader_of(event.node) == event.node:
            missed.add(member)
        elif event.type in ("member.recovered", "member.removed", "peer.connected"):
            missed.discard(member)
        elif event.type in ("leader.changed", "node.started"):
            missed.clear()

    def _note_disk(self, event: EventRecord, at: float) -> None:
        full = self._full.setdefault(event.node, [])
        is_full = bool(full) and full[-1][1] == INF
        if event.type == "storage.full" and not is_full:
            full.append((at, INF))
        elif event.type in ("storage.recovered", "node.started") and is_full:
            full[-1] = full[-1][0], at

    def _note_unsaved(self, event: EventRecord, at: float) -> None:
        data = event.data
        self._unsaved.pop(event.node, None)
        match event.type:
            case "transfer.begun":
                self._transfers.add((event.node, event.term))
            case "transfer.requested" if (str(data.get("leader")), event.term) not in self._transfers:
                self._unsaved.setdefault(str(data.get("leader")), at)
            case "member.impaired" if data.get("state") == "full":
                self._unsaved.setdefault(str(data.get("member")), at)
            case "member.recovered" if self._own.get(str(data.get("member")), (at, ""))[1] not in _ENDS:
                self._unsaved.pop(str(data.get("member")), None)
            case "peer.disconnected":
                peer = str(data.get("peer"))
                own_at, own_type = self._own.get(peer, (INF, ""))
                connected = self._broken.get((event.node, peer), (INF, INF))[1]
                if own_type in _ENDS and own_at < connected < INF:
                    # A whole run of the peer has left no events.
                    self._unsaved[peer] = min(connected, self._unsaved.get(peer, INF))

    def is_full(self, node: str, at: float) -> bool:
        """Return whether a node's disk was full at this time, according to its events so far."""
        full = self._full.get(node, [])
        index = bisect_right(full, at, key=lambda times: times[0])
        return index > 0 and at <= full[index - 1][1]

    def leader_of(self, node: str) -> str:
        """Return the leader that a node followed last; empty: it had lost it."""
        return self._leaders.get(node, "")

    def noticed(self, node: str, leader: str, since: float, until: float) -> float:
        """Return when a node that followed `leader` must have noticed that another one was down; infinity: never.

        A follower misses its leader, and a leader its followers.
        """
        others = self._gaps.keys() - {node} if leader == node else self._gaps.keys() & {leader}
        gaps = (gap for other in others for gap in self._gaps[other] if gap.ended < gap.started)
        return min((gap.ended for gap in gaps if since <= gap.ended < until), default=INF)

    def ran_until(self, node: str) -> float:
        """Return until when events show that a node ran before its latest start; -infinity: none does."""
        ended, started, *_ = self._gaps[node][-1]
        return ended if ended < started else self._before.get(node, -INF)

    def gaps(self, node: str) -> list[Downtime]:
        """Return the times in which a node's process did not run, oldest first. The list grows with the events."""
        return self._gaps.setdefault(node, [])

    def _miss(self, node: str, since: float) -> None:
        if self._silences.get(node, (0.0, 0.0))[1] < since:
            self._silences[node] = since, INF

    def _hear(self, node: str, at: float) -> None:
        self._unheard.pop(node, None)
        if node in self._silences:
            since, until = self._silences[node]
            self._silences[node] = since, min(until, at)

    def _gap(self, start: EventRecord, at: float) -> Downtime:
        """Return the time without a process before this start."""
        node = start.node
        own_at, own_type = self._own.get(node, (-INF, ""))
        has_run_since = own_type in _ENDS and own_at + RECONNECTS_S < self._unsaved.get(node, -INF)
        if own_type in _ENDS and not has_run_since:
            return Downtime(own_at, at)
        found, late = list[float](), list[float]()
        for (other, about), times in self._broken.items():
            # A cut breaks the connections of both.
            is_mutual = abs(self._broken.get((node, other), (-INF, 0.0))[0] - times[0]) <= CLOCKS_BEAR_S
            # By the other's clock, it may have been in contact with the node a moment before.
            if about == node and not is_mutual and times[1] >= at - CLOCKS_BEAR_S:
                has_paused = 0.0 <= times[0] - self._paused.get(other, -INF) < CLOCKS_BEAR_S
                (late if has_paused else found).append(times[0])
        alive_until, now = time_of(start.data.get("alive_until")), time_of(start.ts)
        missed = self._missed.get(node, set())
        if self.leader_of(node) == node:
            # A new leader has not yet reported the members that were gone before its election.
            missed = missed | {peer for (own, peer), times in self._broken.items() if own == node and times[1] == INF}
        # A leader saves when it could last commit. Without a majority, it may have run for longer.
        is_alone = bool(missed) and 2 * len(missed) >= len(missed | self._own.keys())
        alive = [] if alive_until is None or now is None or is_alone else [at - max(0.0, now - alive_until)]
        since, until = self._silences.get(node, (at, -INF))
        mute_since = own_at if self.is_full(node, at) and not has_run_since else self._unsaved.get(node, INF)
        if mute_since < INF and node in self._own:
            # With a full disk, a running node may record nothing and answer no leader. Only its connections tell.
            ended = [time for time in found + late if max(own_at, mute_since) - SILENT_S <= time < at]
            end = max(min(ended, default=at), own_at, *alive)
            silent = min(self._unheard.get(node, INF), since if until >= end - _CONFIRMED_S else INF)
            is_least = bool(ended) and (min(ended) in late or node in self._apart or silent < end - SILENT_S)
            return Downtime(end, at, is_least or has_run_since, mute_since)
        if found and until >= min(found) - _CONFIRMED_S:
            # The process may have been paused before it was killed.
            found.append(since)
        elif found:
            # The connections to a machine without power break only after a timeout. Followers miss a leader sooner.
            gone = [self._unheard.get(node, INF), *([] if self._leaders.get(node) == node else alive)]
            if earlier := [time for time in gone if own_at - SILENT_S <= time < min(found) - CLOCKS_BEAR_S]:
                found, late = [], earlier
        for known in (found, alive, late):
            # Its later events show that it was running, and only cut off.
            if ended := [time for time in known if own_at - SILENT_S <= time < at]:
                # The connections of a node that was cut off break when the network works again.
                is_least = known is late or (known is found and node in self._apart)
                return Downtime(max(min(ended), own_at, *alive), at, is_least)
        return Downtime(own_at if node in self._unfinished and start.data.get("after") == "crash" else at, at)


def heard_ago(event: EventRecord) -> float | None:
    """Return how many seconds before an event the leader last heard from the missing member."""
    heard = _HEARD.search(str(event.data.get("reason"))) if event.type == "member.impaired" else None
    return float(heard[1]) if heard else None


def lasted_until(gaps: Sequence[Downtime], begun: float, ended: float) -> float:
    """Return when a node's state really ended, if events show its end at `ended`.

    If the node's process had just started then, the state ended with the previous process.
    """
    index = bisect_right(gaps, ended, key=lambda gap: gap.started)
    if index and begun < gaps[index - 1].ended and ended <= gaps[index - 1].started + CLOCKS_BEAR_S:
        return gaps[index - 1].ended
    return ended


def ends_run(gaps: Sequence[Downtime], at: float) -> bool:
    """Return whether a node's process ended at this time."""
    index = bisect_left(gaps, at, key=lambda gap: gap.ended)
    return index < len(gaps) and gaps[index].ended == at
