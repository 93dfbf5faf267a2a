"""The screen of `raftctl status MEMBER`: the member's figures, the doctor's findings about it, and its last events."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Final

from raftctl.cluster.status_report import headline, verdict
from raftctl.cluster.view import Member, View
from raftctl.diagnosis.event_checks import UNREAD
from raftctl.diagnosis.findings import Facts, Finding, Severity, by_urgency, count_findings
from raftctl.diagnosis.member_figures import events_of, figure_rows, figures_record
from raftctl.diagnosis.nodes import UNCHECKED
from raftctl.events.sentences import sentence
from raftctl.events.table import level_of, short_time
from raftctl.output.report import Highlight, Report
from raftctl.output.shell_commands import screen_lines, wrap, wrap_advice, wrap_message
from raftctl.output.table import column_widths
from raftctl.output.terminal import padded
from raftctl.output.text import escape_text
from raftnode.cli_common.text import name_list
from raftnode.wire.client import EventRecord

EVENTS_MAX: Final = 10

EVENT_LINES_MIN: Final = 3
"""How many lines the findings leave for the events, with their heading."""

LABEL_WIDTH: Final = len("certificate  ")


def member_report(
    facts: Facts, member: Member, findings: Sequence[Finding], *, width: int = 0, height: int = 0, wide: bool = False
) -> Report:
    """Return the report about a member. `findings` are all of the doctor's.

    The text is laid out for `width` columns and `height` lines; 0: there is no limit. `wide`: with routine events.
    """
    view = facts.view
    own, others = _divided(facts, member, findings)
    events = [] if member.name in facts.unread else events_of(facts, member, routine=wide)[-EVENTS_MAX:]
    name, state = f"member {escape_text(member.name)}  ", member.state_text.upper().replace("-", " ")
    lines = wrap_message(headline(view), width)
    highlights = [verdict(view), Highlight("\n".join([*lines, name]), state)]
    lines += wrap_message(f"{name}{state}  {_role(view, member)}", width)
    rows = [_row_lines(label, text, width) for label, text in figure_rows(facts, member)]
    heading = "doctor" if own else "doctor: no finding about this member"

    def fits(more: Iterable[str], spare: int = 0) -> bool:
        return not height or screen_lines([*lines, *more], width) + spare <= height

    for shown_rows, shown in _ever_shorter(rows, own):
        rest = _not_shown(others, width, is_shortened=(shown_rows, shown) != (rows, own))
        body = chain(*shown_rows, [heading], *(finding.lines(width) for finding in shown), rest)
        if fits(body, EVENT_LINES_MIN if events else 0):
            break
    lines += [*chain(*shown_rows), heading]
    for finding in shown:
        highlights.append(Highlight("\n".join([*lines, "  "]), finding.severity.value))
        lines += finding.lines(width)
    lines += rest
    logs = (["last events", *_event_lines(events[first:], facts.now, width)] for first in range(len(events)))
    lines += next(filter(fits, logs), [])
    data = {
        "cluster": {"id": view.cluster_id, "name": view.name},
        "health": view.health,
        "member": figures_record(facts, member),
        "findings": [finding.record() for finding in own],
        "events": [{"ts": e.ts, "node": e.node, "type": e.type, "term": e.term, "data": e.data} for e in events],
    }
    return Report("status.member", data, "\n".join(lines), names=[member.name], highlights=highlights, is_wrapped=True)


def _divided(facts: Facts, member: Member, findings: Sequence[Finding]) -> tuple[list[Finding], list[Finding]]:
    """Return the findings about a member or the whole cluster, and those about others. Only its own include notes."""
    # Several members share the note that they were not checked. Without it, this one would seem to be fine.
    unchecked = member.name in facts.undescribed
    own = [f for f in findings if f.subject == member.name or (unchecked and (f.code, f.subject) == (UNCHECKED, ""))]
    own += [finding for finding in findings if finding.code == UNREAD]
    problems = [finding for finding in findings if finding not in own and finding.severity is not Severity.NOTE]
    return by_urgency([*own, *(f for f in problems if not f.subject)]), [f for f in problems if f.subject]


def _not_shown(others: Sequence[Finding], width: int, *, is_shortened: bool) -> list[str]:
    """Return the lines below the findings. They name the other members, where the cause of a problem may lie."""
    parts = ["shortened: -o wide shows all"] if is_shortened else []
    if others:
        names = name_list(dict.fromkeys(escape_text(finding.subject) for finding in others))
        parts.append(f"not shown: {count_findings(others)} about {names}")
    return list(wrap("  ", "; ".join(parts), width, "    ")) if parts else []


def _role(view: View, member: Member) -> str:
    role, status = f"{member.role}, id {member.id}", member.status
    if status is None:
        return f"{role}, as the other members know it"
    if member.role == "leader":
        return f"{role}, term {status.term}"
    leader = next((escape_text(m.name) for m in view.members if m.id == status.leader_id), "")
    return f"{role}, term {status.term}, {f'follows {leader}' if leader else 'knows no leader'}"


def _row_lines(label: str, text: str, width: int) -> list[str]:
    return list(wrap_advice(f"  {label:<{LABEL_WIDTH}}", text, width, " " * (2 + LABEL_WIDTH)))


def _ever_shorter(rows: list[list[str]], findings: list[Finding]) -> Iterator[tuple[list[list[str]], list[Finding]]]:
    """Give all, and then less: without the evidence of later findings or of all, without later findings, or rows."""
    short = [finding._replace(evidence=(), table=()) for finding in findings]
    yield rows, findings
    yield rows, [*findings[:1], *short[1:]]
    for count in range(len(findings), 0, -1):
        yield rows, short[:count]
    for count in range(len(rows) - 1, 0, -1):
        yield rows[:count], short[:1]


def _event_lines(events: Sequence[EventRecord], now: float, width: int) -> Iterator[str]:
    rows = [[short_time(event.ts, now), escape_text(event.node), level_of(event)] for event in events]
    widths = column_widths(["", "", ""], rows)
    for row, event in zip(rows, events, strict=True):
        yield from wrap("  " + padded(row, widths), sentence(event), width, "    ")
