"""Turns each state that a node recorded into an incident, from its opening event to its closing event."""

from collections.abc import Sequence
from typing import Final, Literal

from raftctl.events.activity import Crash, find_crashes
from raftctl.events.fields import INF, backdated, caller_of, duration_of, is_leaderless, seconds_of, text_of
from raftctl.events.incident import NEAR_S, Incident, lasting
from raftctl.output.text import with_article
from raftnode.config.event_types import MEMBER_CHANGES
from raftnode.wire.client import EventRecord

_State = Literal["stopped", "full", "leaderless", "impaired", "reported"]
"""A node records its own states, except "reported": its leader recorded that it is down, full or stuck."""

_FAILURES: Final = {
    "data-lost": "its data was gone",
    "storage": "its disk failed",
    "machine": "its program could not apply an entry",
    "invariant": "a safety property was violated",
    "open-files": "it could not open more files",
    "listen": "it could not listen at its address",
    "bug": "it hit a bug",
}

_REPORT_CODES: Final = {"down": "node.unreachable", "full": "storage.full"}

_CHANGES: Final = {
    "member.added": "was added as {kind}",
    "member.promoted": "became {kind}",
    "member.changed": "became {kind}",
    "member.removed": "was removed",
    "member.updated": "moved to {address}",
    "member.drained": "was drained",
    "member.undrained": "was undrained",
}


def find_states(events: Sequence[EventRecord], *, with_recoveries: bool, for_terminal: bool) -> list[Incident]:
    """Return an incident for each recorded state. `with_recoveries` adds one for each recovery that a leader saw.

    `for_terminal`: see `find_incidents()`.
    """
    states, crashes = _States(for_terminal=for_terminal), find_crashes(events)
    for event in events:
        if event.type == "node.started":
            states.start(event, crashes[event.cursor])
        else:
            states.take_own(event)
            states.take_report(event)
        if with_recoveries and event.type == "member.recovered":
            member = text_of(event, "member")
            states.found.append(_moment("node.recovered", member, f"{event.node} reported that {member} was up", event))
    return states.found + _member_changes(events)


class _States:
    """Takes the events in order, and keeps the states that have not ended."""

    def __init__(self, *, for_terminal: bool) -> None:
        self._for_terminal = for_terminal
        self.found: list[Incident] = []
        self._open: dict[tuple[str, _State], Incident] = {}
        self._leaders: dict[str, str] = {}
        self._removed: set[str] = set()

    def _begin(self, state: _State, incident: Incident) -> None:
        """Open a state. If it is open already, add the event to it. A removed node needs no leader."""
        if known := self._open.get((incident.node, state)):
            known.events += incident.events
        elif state != "leaderless" or incident.node not in self._removed:
            incident.ended, incident.is_symptom = INF, state not in ("stopped", "full")
            self._open[incident.node, state] = incident
            self.found.append(incident)

    def _end(self, node: str, state: _State, event: EventRecord) -> Incident | None:
        """Close a state with the event that shows its end. Return it, if it was open."""
        if incident := self._open.pop((node, state), None):
            incident.events.append(event)
            incident.ended = max(incident.begun, seconds_of(event))
            if state == "stopped" or incident.code == "node.unreachable":
                incident.away_seconds = incident.ended - incident.begun
            else:
                incident.summary += f"; this lasted {lasting(incident.ended - incident.begun)}"
        return incident

    def _end_process(self, node: str, at: float) -> None:
        """Close the states that end with a node's process."""
        self._leaders.pop(node, None)
        self._end_reports(at, by=node)
        for state in ("full", "leaderless", "impaired"):
            if incident := self._open.pop((node, state), None):
                incident.ended = max(incident.begun, at)

    def _end_reports(self, at: float, *, by: str = "", before_term: int = 0) -> None:
        """Close the reports of a former leader. The next leader repeats those that still hold."""
        for (node, state), incident in list(self._open.items()):
            report = incident.events[-1]
            if state == "reported" and (report.node == by or report.term < before_term):
                self._open.pop((node, state)).ended = max(incident.begun, at)

    def start(self, event: EventRecord, crash: Crash) -> None:
        """Take a node.started event."""
        node, at = event.node, seconds_of(event)
        self._end_process(node, crash.at)
        if stop := self._end(node, "stopped", event):
            if stop.code == "node.stopped":
                stop.code = "node.restarted"
                stop.summary = stop.cause = f"{node} was restarted"
            return
        incident = _start(event)
        if crash.is_dated and event.data.get("after") != "first":
            incident.begun, incident.away_seconds = crash.at, at - crash.at
        self.found.append(incident)

    def take_own(self, event: EventRecord) -> None:
        """Take an event about the node that recorded it."""
        node, reason = event.node, text_of(event, "reason")
        match event.type:
            case "node.stopped" | "node.failed":
                self._end_process(node, seconds_of(event))
                self._begin("stopped", _stop(event))
            case "node.paused" | "storage.slow":
                self.found.append(_stall(event))
            case "storage.full":
                cause = f"the disk of {node} was full"
                self._begin("full", _moment(event.type, node, f"{cause}: {reason}", event, cause))
            case "storage.recovered":
                self._end(node, "full", event)
            case "node.impaired":
                self._begin("impaired", _moment(event.type, node, f"{node} was impaired: {reason}", event))
            case "node.recovered":
                self._end(node, "impaired", event)
            case "leader.changed":
                self._change_leader(event)
            case "quorum.lost":
                code = "quorum.lost" if self._leaders.get(node) == node else "node.unreachable"
                lack = "knew no leader" if self._for_terminal and is_leaderless(event) else "had no majority"
                self._begin("leaderless", _moment(code, node, f"{node} {lack}: {reason}", event))
            case "quorum.recovered":
                self._end(node, "leaderless", event)
            case "transfer.ended" if event.data.get("outcome") == "failed":
                summary = f"{node} could not hand over to {text_of(event, 'to')}: {reason}"
                self.found.append(_moment("transfer.failed", node, summary, event))

    def _change_leader(self, event: EventRecord) -> None:
        node, old, new = event.node, text_of(event, "from"), text_of(event, "to")
        self._leaders[node] = new
        self._end_reports(seconds_of(event), by=node, before_term=event.term)
        if new:
            self._end(node, "leaderless", event)
            return
        summary = f"{node} had no leader" if old in ("", node) else f"{node} lost contact with the leader, {old}"
        incident = _moment("node.unreachable", node, summary, event, f"{node} had no leader")
        incident.begun = backdated(event, "silent_seconds")
        self._begin("leaderless", incident)

    def take_report(self, event: EventRecord) -> None:
        """Take an event about another member."""
        member = text_of(event, "member")
        if event.type == "member.impaired":
            code = _REPORT_CODES.get(text_of(event, "state"), "node.impaired")
            summary = f"the leader, {event.node}, reported: {text_of(event, 'reason')}"
            self._begin("reported", _moment(code, member, summary, event))
        elif event.type == "member.recovered":
            self._end(member, "reported", event)
        elif event.type == "member.added":
            self._removed.discard(member)
        elif event.type == "member.removed":
            self._removed.add(member)
            self._end(member, "reported", event)
            self._end(member, "leaderless", event)


def _moment(code: str, node: str, summary: str, event: EventRecord, cause: str = "") -> Incident:
    """Return an incident that begins and ends with one event."""
    return Incident(code, node, summary, seconds_of(event), seconds_of(event), [event], cause)


def _stop(event: EventRecord) -> Incident:
    node = event.node
    if event.type == "node.stopped":
        return _moment(event.type, node, f"{node} was stopped", event, f"{node} was stopped")
    cause = _FAILURES.get(text_of(event, "cause"), "it failed")
    return _moment(event.type, node, f"{node} stopped itself because {cause}: {text_of(event, 'error')}", event, cause)


def _start(event: EventRecord) -> Incident:
    """Return the incident of a start that follows no recorded stop."""
    node, index = event.node, event.data.get("snapshot_index")
    match event.data.get("after"):
        case "first" if index:
            return _moment("node.restored", node, f"{node} was started from a snapshot of entry {index}", event)
        case "first":
            return _moment("node.started", node, f"{node} was started with a new data directory", event)
        case "failure":
            return _moment("node.failed", node, f"{node} was started again after a failure", event)
        case "crash":
            cause = f"{node} was killed, its machine went down, or its data directory was gone"
            return _moment("node.crashed", node, f"{node} crashed or was killed, and was started again", event, cause)
    return _moment("node.restarted", node, f"{node} was started again", event)


def _stall(event: EventRecord) -> Incident:
    """Return the incident of a pause or a slow fsync. A node records these when they are over."""
    node, at = event.node, seconds_of(event)
    if event.type == "node.paused":
        seconds, cause = duration_of(event, "seconds") or 0.0, f"the process of {node} was paused"
        summary = f"{cause} (a signal, or a suspended or busy machine)"
        return Incident(event.type, node, summary, at - seconds, at, [event], cause, away_seconds=seconds)
    seconds, cause = duration_of(event, "fsync_seconds") or 0.0, f"the disk of {node} was slow"
    return Incident(event.type, node, f"an fsync on {node} took {lasting(seconds)}", at - seconds, at, [event], cause)


def _member_changes(events: Sequence[EventRecord]) -> list[Incident]:
    """Return the changes of the members. Quick steps of one member, such as joining and promotion, are one incident."""
    steps: dict[tuple[str, ...], list[EventRecord]] = {}
    for event in events:
        if event.type in MEMBER_CHANGES:
            steps.setdefault((text_of(event, "member"), event.type, text_of(event, "index")), []).append(event)
    found: list[Incident] = []
    latest: dict[str, Incident] = {}
    for (member, *_), copies in steps.items():
        step, at = _describe_change(copies[0]), seconds_of(copies[0])
        change = Incident("members.changed", member, f"{member} {step}", at, at, copies)
        if member in latest and latest[member].overlaps(at, at, NEAR_S):
            latest[member].absorb(change)
            latest[member].summary += f", then {step}"
        else:
            latest[member] = change
            found.append(change)
    for change in found:
        if callers := dict.fromkeys(filter(None, map(caller_of, change.events))):
            change.summary += f" (requested by {', '.join(callers)})"
    return found


def _describe_change(event: EventRecord) -> str:
    kind = text_of(event, "kind") or "member"
    if event.type == "member.changed" and kind == "outgoing":
        return "began to leave"
    return _CHANGES[event.type].format(kind=with_article(kind), address=text_of(event, "address"))
