"""Checks the recorded events: crashes, elections, refused nodes and snapshots."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import pairwise
from typing import Final

from raftctl.cluster.problems import SNAPSHOT_FAILED, snapshot_problem
from raftctl.diagnosis.findings import Facts, Finding, Severity
from raftctl.diagnosis.remedies import MANUAL_PAGE
from raftctl.events.grouping import find_incidents
from raftctl.events.incident import Incident
from raftnode.cli_common.advice import raftctl
from raftnode.cli_common.text import name_list
from raftnode.config.values import rfc3339
from raftnode.wire import legacy
from raftnode.wire.client import EventRecord
from raftnode.wire.counted import counted
from raftnode.wire.details import CRASHES
from raftnode.wire.hello import REJECT_NODE, REJECT_REMOVED

INTENDED: Final = ("cluster.started", "leader.elected", "leader.transferred", "node.restarted", "node.stopped")
"""Incidents that are normal, although they caused an election."""

FLAPPING_S: Final = 3600.0
FLAPPING: Final = 3
"""This many elections within FLAPPING_S are too many."""

QUIET_S: Final = 15.0
"""After this time without an election, a series of elections may have ended."""

CRASH_LOOP: Final = 4
"""This many crashes within FLAPPING_S are a loop. The alert RaftMemberFlaps has the same figures."""

STABLE_S: Final = 900.0
"""After this time without a crash, a loop has ended."""

REFUSED_S: Final = 75.0
"""A node that was refused within this time is still trying, because a repeated refusal is recorded once a minute."""

UNREAD: Final = "events.unread"


def find_unread_events(facts: Facts) -> Iterator[Finding]:
    """Members whose newest events were not read. `find_undescribed()` reports a missing right."""
    if facts.unread and facts.denial is None:
        names = sorted(facts.unread)
        text = f"the newest events of {name_list(names)} were not read, so findings may be missing"
        evidence = tuple(f"{name}: {facts.unread[name]}" for name in names)
        yield Finding(Severity.NOTE, UNREAD, "", text, raftctl("doctor --timeout 1m"), evidence=evidence)


def find_crash_loops(facts: Facts) -> Iterator[Finding]:
    """Members that keep crashing. They look healthy between the crashes."""
    begin = rfc3339(facts.now - FLAPPING_S)
    starts = [e for e in facts.events if e.type == "node.started" and e.data.get("after") in CRASHES and e.ts >= begin]
    for name in (member.name for member in facts.view.members):
        times = [event.ts for event in starts if event.node == name]
        if len(times) < CRASH_LOOP:
            continue
        evidence = [
            f"its last start after a crash was at {max(times)}",
            f"to find what ends its process, see A NODE KEEPS CRASHING in {MANUAL_PAGE}",
        ]
        severity = Severity.NOTE
        if max(times) >= rfc3339(facts.now - STABLE_S):
            severity = Severity.WARNING
            evidence.append(f"this warning becomes a note after {STABLE_S / 60:g} minutes without a crash")
        count, look = f"{len(times)} times in the last hour", raftctl("events explain --since 1h")
        finding = Finding(
            severity, "node.crashing", name, f"{name} has crashed {count}", look, evidence=tuple(evidence)
        )
        yield finding.shared("{} have crashed repeatedly", count)


def find_flapping(facts: Facts) -> Iterator[Finding]:
    """Leaders that are lost repeatedly, as `events explain` reports it."""
    begin = facts.now - FLAPPING_S
    # Use all events, because earlier ones may show the cause.
    incidents = find_incidents(facts.events)
    recent = [replace(i, unplanned_at=tuple(at for at in i.unplanned_at if at >= begin)) for i in incidents]
    lost = [incident for incident in recent if _unplanned(incident)]
    count = sum(map(_unplanned, lost))
    if count >= FLAPPING:
        evidence = tuple(map(_cause, lost[-FLAPPING:]))
        if earlier := sum(map(_unplanned, lost[:-FLAPPING])):
            evidence = (f"not listed: {counted(earlier, 'earlier election')}", *evidence)
        if missing := _without_events(facts, rfc3339(begin)):
            evidence += (f"the events of {name_list(missing)} are missing, and may show more",)
        text = f"{'at least ' * bool(missing)}{count} unplanned elections in the last hour"
        look = raftctl("events explain --since 1h")
        severity = Severity.NOTE
        if facts.unread or not _has_ended(facts, lost):
            severity = Severity.WARNING
            evidence += ("this warning becomes a note when the elections have stopped for a while",)
        yield Finding(severity, "leader.flapping", "", text, look, evidence=evidence)


def _without_events(facts: Facts, begin: str) -> list[str]:
    """Return the members that gave no events or only some, and those that were removed since `begin`."""
    removed = {str(e.data.get("member")) for e in facts.events if e.type == "member.removed" and e.ts >= begin}
    return sorted(
        removed | set(facts.unread) | ({member.name for member in facts.view.members} - {e.node for e in facts.events})
    )


def _unplanned(incident: Incident) -> int:
    """Return how many elections of an incident the events show to be unplanned."""
    return 0 if incident.code in INTENDED else len(incident.unplanned_at)


def _cause(incident: Incident) -> str:
    """Return only the cause of an incident, because the other findings say what still lasts."""
    several = f" ({count} elections)" if (count := _unplanned(incident)) > 1 else ""
    return f"{incident.start}: {incident.summary}{several}"


def _has_ended(facts: Facts, lost: Sequence[Incident]) -> bool:
    """Return whether there has been no election for longer than between any two of these.

    The end of an incident does not count, because it moves when the lost node comes back.
    """
    times = sorted(at for incident in lost for at in incident.unplanned_at)
    longest = max((later - at for at, later in pairwise(times)), default=0.0)
    return facts.now - times[-1] > max(longest, QUIET_S)


def find_refused_nodes(facts: Facts) -> Iterator[Finding]:
    """Nodes that try to connect and are refused, except members with a known problem."""
    begin = rfc3339(facts.now - REFUSED_S)
    known = {problem.subject for problem in facts.view.problems}
    for status, _ in facts.removed.values():
        # The other nodes may use its id, or the name that it had as a member.
        known |= {str(status.node_id), status.node_name}
    known |= set(facts.gone)
    replaced = dict(_removed_nodes(facts))
    refusals = (e for e in facts.events if e.type == "node.refused" and e.ts >= begin)
    latest = {e.data.get("peer"): e for e in refusals if not _is_settled(facts, e)}
    for peer, event in latest.items():
        if peer not in known and event.ts > replaced.get(str(peer), ""):
            place = f" at {address}" if (address := event.data.get("address")) else ""
            text = f"{event.node} refused {peer}{place}: {event.data.get('reason', '')}"
            look = raftctl("events list --since 10m --type node.refused")
            yield Finding(Severity.WARNING, "node.refused", str(peer or ""), text, look, evidence=(event.ts,))


def _is_settled(facts: Facts, event: EventRecord) -> bool:
    """Return whether a refusal came from an old list of members, or was that of a process that was replaced since.

    While a node joins again, nodes still expect its earlier id at its address. A refusal because of other data is
    settled only by a later start of the member, because a copy of a healthy member may have been refused.
    """
    members = facts.view.members
    wanted = event.data.get("wanted_id") or legacy.wanted_id(str(event.data.get("reason", "")))
    if wanted and wanted not in {member.id for member in members}:
        return True
    called = event.data.get("peer")
    peer = next((m for m in members if called in (m.name, str(m.id))), None)
    by = facts.member(event.node)
    if peer is None or peer.status is None or by is None or peer is by:
        return False
    # An event has the id instead of the name only if the member was not known yet.
    was_old = called != peer.name or event.data.get("code") in (REJECT_NODE, REJECT_REMOVED)
    was_started = any(e.type == "node.started" and e.node == peer.name and e.ts > event.ts for e in facts.events)
    may_have_started = was_started or peer.name in facts.unread
    return (was_old or (may_have_started and peer.up)) and by.id not in peer.status.cannot_dial


def _removed_nodes(facts: Facts) -> Iterator[tuple[str, str]]:
    """Give each removed node's name or id in the events, and the time up to which its refusals can be ignored.

    For the name, this is the removal: later events have the id. If a member now runs at its address, it is gone.
    """
    there = {member.address for member in facts.view.members if member.up}
    for event in facts.events:
        if event.type == "member.removed":
            yield str(event.data.get("member")), event.ts
            if event.data.get("address") in there:
                yield str(event.data.get("id")), rfc3339(facts.now)


def find_failed_snapshots(facts: Facts) -> Iterator[Finding]:
    """Nodes whose latest attempt to save a snapshot failed. Nodes before 0.4.0 say so only in their events."""
    types = ("snapshot.failed", "snapshot.taken", "snapshot.installed")
    latest = {event.node: event for event in facts.events if event.type in types and event.node not in facts.unread}
    failed = {name: e for name, e in latest.items() if e.type == "snapshot.failed" and facts.member(name) is not None}
    problems = {name: snapshot_problem(name, str(event.data.get("reason"))) for name, event in failed.items()}
    problems |= {problem.subject: problem for problem in facts.view.problems if problem.code == SNAPSHOT_FAILED}
    for name, problem in problems.items():
        when = (failed[name].ts,) if name in failed else ()
        finding = Finding(Severity.WARNING, "snapshot.failed", name, problem.fact, problem.command, evidence=when)
        yield finding.shared("{} could not save their latest snapshots, so they cannot compact logs", problem.cause)
