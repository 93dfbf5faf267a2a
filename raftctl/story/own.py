"""Reports what each node recorded: for `--node` and `--data-dir`, and if a majority's events are missing.

A node's events do not show what happened to the others. A silent leader was stopped, cut off or slow, and the
others may have elected the next one long ago. So a sentence stands for one event, or for the two events with which a
state of this node began and ended. Nothing is joined because it is near in time, and a report about another node has
the time of the report.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Final

from raftctl.story.activity import MOMENT_S, Doing, NodeSpans, Untold, by_name
from raftctl.story.cases import CHANGE, Case, Cases
from raftctl.story.incident_texts import (
    ENDED_FULL,
    UNEXPLAINED,
    Story,
    about_failure,
    about_full_disk,
    about_members,
    about_start,
    about_stepping_down,
    lasting,
    reason_of,
    tell,
)
from raftctl.story.incidents import Incident, incident_of
from raftctl.story.outages import INF, Outage, time_of
from raftctl.story.runs import Runs
from raftctl.story.timeline import CLOCKS_BEAR_S, number_of, seconds_of, with_names
from raftnode.config.event_types import MEMBER_CHANGES
from raftnode.config.values import rfc3339
from raftnode.wire.client import EventRecord

FINDS_S: Final = 2.5
"""How long a node may need to find the leader after a start."""


@dataclass(eq=False)
class _Line:
    """An incident that may not have ended yet."""

    case: Case
    story: Story
    elections: int = 0

    def end(self, event: EventRecord, at: float, text: str) -> None:
        """Add the event that shows the end, and the rest of the sentence."""
        self.case.events.append(event)
        self.case.last = at
        self.case.open.clear()
        self.story = self.story._replace(text=self.story.text + text)


class _Record:
    """Takes the events of one node."""

    def __init__(self, events: Sequence[EventRecord]) -> None:
        self._node = events[0].node
        self._positions = {event.cursor: position for position, event in enumerate(events)}
        self.activity = NodeSpans(self._node, [])
        self._lines: list[_Line] = []
        self._open: dict[str, _Line] = {}
        """The states that have not ended: "stopped", "full" and "seeks"."""
        self._simple = Cases(Runs(), {})
        """Pauses, slow disks and refusals, whose events are complete reports."""
        self._before = ""
        """The leader that the node lost last; empty: it has had none since its start."""
        self._why: list[EventRecord] = []
        """The events that show why the leader is about to change."""
        self._last = self._resumed = -INF
        """When the node recorded its last event, and when its last pause ended."""
        self._transfer_at = INF
        """When the node last began to hand over."""
        self._is_removed = False
        for event in events:
            self._take(event, at := seconds_of(event))
            self._last = at

    def _add(self, event: EventRecord, at: float, story: Story, *, node: str = "", state: str = "") -> Case:
        line = _Line(Case(node or self._node, at, seconds_of(event), events=[event]), story)
        self._lines.append(line)
        if state:
            self._open[state] = line
            line.case.open.add(state)
        return line.case

    def _end(self, state: str, event: EventRecord, at: float, text: str) -> None:
        """End a state if it had begun. In `text`, SECONDS stands for its length."""
        if line := self._open.pop(state, None):
            line.end(event, at, text.replace("SECONDS", lasting(at - line.case.begun)))

    def _take(self, event: EventRecord, at: float) -> None:
        node, data = self._node, event.data
        match event.type:
            case "node.started":
                self._start(event, at)
            case "node.stopped" | "node.failed":
                self._end_run(event, at)
                stopped = Story("node.stopped", f"{node} was stopped", f"{node} was stopped")
                self._add(event, at, about_failure(event) if event.type == "node.failed" else stopped, state="stopped")
                self.activity.note(at, Doing.ABSENT)
            case "node.removed":
                # It cannot find a leader any more, which is normal.
                self._is_removed = True
                self._end("seeks", event, at, " until it learned that it was removed")
            case "node.paused":
                self._resumed, doing = at, self.activity.latest
                self.activity.note(at - (number_of(event, "seconds") or 0.0), Doing.ABSENT)
                self.activity.note(at, doing)
                self._simple.take(event, at)
            case "storage.full" if "full" not in self._open:
                self._add(event, at, about_full_disk(node, event), state="full")
            case "storage.recovered":
                self._end("full", event, at, f"; {node} had room again after SECONDS")
            case "leader.changed":
                self._follow(event, at)
            case "transfer.ended" if data.get("outcome") == "failed":
                self._why = []
                text = f"{node} could not hand over to {data.get('to')}: {reason_of(event)}"
                self._add(event, min(at, self._transfer_at), Story("transfer.failed", text))
            case "transfer.begun":
                self._transfer_at = at
                self._why.append(event)
            case "transfer.requested" | "role.changed":
                self._why.append(event)
            case "writes.resumed":
                since = at - (number_of(event, "after_seconds") or 0.0)
                text = f"{node} led, but nobody could write for about {lasting(at - since)}"
                outage = Outage(since, at, node=node, event=event)
                self._add(event, since, Story("writes.stopped", text)).outages.append(outage)
            case "member.impaired" | "member.recovered" | "quorum.lost":
                self._report(event, at)
            case change if change in MEMBER_CHANGES:
                member = str(data.get("member"))
                story = about_members(Case(member, at, at, events=[event], kind=CHANGE))
                if not data.get("client"):
                    # It may have been catching up.
                    text = story.text.replace(member, "it", 1) if member == node else story.text
                    story = story._replace(text=f"{node} learned that {text}")
                self._add(event, at, story, node=member)
            case other if other != "storage.full":
                self._simple.take(event, at)

    def _report(self, event: EventRecord, at: float) -> None:
        """Add what a leader found when it checked its members, which may have begun seconds before."""
        member, said = str(event.data.get("member", self._node)), f"{self._node}, which led, reported"
        is_blind = event.type != "member.recovered" and at - self._resumed < CLOCKS_BEAR_S
        if is_blind or (event.type == "quorum.lost" and self.activity.latest is not Doing.LEADS):
            return
        code = {"down": "node.unreachable", "full": "storage.full"}.get(str(event.data.get("state")), "node.impaired")
        if event.type == "member.recovered":
            story = Story("node.recovered", f"{said} that {member} was up")
        elif event.type == "quorum.lost":
            story = Story("quorum.lost", f"{said} that it had no majority: {reason_of(event)}")
        else:
            story = Story(code, f"{said}: {reason_of(event)}")
        self._add(event, at, story, node=member)

    def _start(self, event: EventRecord, at: float) -> None:
        self._end_run(event, self._last)
        if line := self._open.get("stopped"):
            line.case.away = at - line.case.begun
            if line.story.code == "node.stopped":
                line.story = line.story._replace(code="node.restarted")
            self._end("stopped", event, at, "; it was started again SECONDS later")
        else:
            story, saved, now = about_start(event), time_of(event.data.get("alive_until")), time_of(event.ts)
            # The node saves that time only while it writes.
            ran_until = self._last if saved is None or now is None else max(self._last, min(saved, at))
            if story.code == "node.crashed" and ran_until > -INF:
                story = story._replace(text=f"{story.text}; it had run at least until {rfc3339(ran_until)}")
            self._add(event, at, story)
            if ran_until > -INF:
                self.activity.note(ran_until + MOMENT_S, Doing.UNKNOWN)
                self.activity.untold.append(Untold(ran_until, at, ""))
        self._before, self._why = "", []
        self._seek(event, at, "", "leader.lost")

    def _end_run(self, event: EventRecord, at: float) -> None:
        """End the states of a process. It may have had room or a leader again too shortly before to record that."""
        self._end("full", event, at, f"; {ENDED_FULL}")
        if not self._before:
            self._drop_short_search(at)
        self._end("seeks", event, at, " until its process ended")

    def _seek(self, event: EventRecord, at: float, why: str, code: str) -> None:
        self.activity.note(at, Doing.SEEKS)
        if not self._is_removed:
            text = f"{why}; " * bool(why) + f"{self._node} had no leader"
            self._add(event, at, Story(code, text, why), state="seeks").events += self._why
        self._why = []

    def _drop_short_search(self, at: float) -> None:
        if (line := self._open.get("seeks")) and at - line.case.begun <= FINDS_S:
            self._lines.remove(self._open.pop("seeks"))

    def _follow(self, event: EventRecord, at: float) -> None:
        node, before, leader = self._node, event.data.get("from"), event.data.get("to")
        if before is not None and "seeks" not in self._open:
            self._before, (code, why) = str(before), about_stepping_down(node, self._why, self._resumed)
            # What the node did before its last pause is known.
            since = max(
                [at - (number_of(event, "silent_seconds") or 0.0), *(s.begun for s in self.activity.spans[-1:])]
            )
            self._seek(event, min(since, at), why, code)
        if leader is None:
            return
        self.activity.note(at, Doing.LEADS if leader == node else Doing.FOLLOWS)
        if not self._before:
            self._drop_short_search(at)
        if line := self._open.get("seeks"):
            line.case.events += self._why
            line.elections = int(leader != self._before)
        was, now = ("led" if name == node else f"followed {name}" for name in (self._before, leader))
        roles = f"{was} before and {'' if was == now else f'{now} '}after" if self._before else f"{now} after"
        if line and self._before and leader != self._before and at == line.case.begun:
            line.story = line.story._replace(
                text=line.story.text.removesuffix("had no leader") + "learned of a new leader"
            )
            self._end("seeks", event, at, f"; it {roles}")
        else:
            self._end("seeks", event, at, f" for SECONDS; it {roles}")
        self._why = []

    def incidents(self) -> list[Incident]:
        """Return the incidents."""
        simple = [_Line(case, story) for case in self._simple.found if (story := tell(case, [self._node]))]
        found = []
        for line in self._lines + simple:
            case, story = line.case, line.story
            text = story.text.replace(f"; {UNEXPLAINED}", "") + _STILL.get(next(iter(case.open), ""), "")
            case.events = list({event.cursor: event for event in case.events}.values())
            incident = incident_of(case, story._replace(text=text), self._positions)
            away = incident.away_seconds if story.code.startswith("node.") else 0.0
            found.append(replace(incident, is_blind=not case.outages, away_seconds=away, elections=line.elections))
        return found


_STILL: Final = {
    "stopped": "; no event says that it was started again",
    "full": "; no event says that it had room again",
    "seeks": " from then on, as far as its events show",
}


def _records(events: Iterable[EventRecord]) -> list[_Record]:
    by_node: dict[str, list[EventRecord]] = {}
    for event in with_names(events):
        by_node.setdefault(event.node, []).append(event)
    return [_Record(own) for own in by_node.values()]


def find_own_incidents(events: Iterable[EventRecord]) -> list[Incident]:
    """Return the incidents in each node's events, oldest first.

    They have the codes of `find_incidents()`, and node.recovered.
    """
    return sorted((found for record in _records(events) for found in record.incidents()), key=lambda found: found.start)


def find_own_activities(events: Iterable[EventRecord]) -> list[NodeSpans]:
    """Return what each node with events did. They show nothing certain about other nodes."""
    return by_name(record.activity for record in _records(events))
