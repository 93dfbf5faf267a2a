"""Draws a timeline in plain text: what the nodes did, and when writes were impossible.

    2026-11-23T03:10:00.000Z to 2026-11-23T03:11:04.000Z, a column is 1.0s
               |03:10:00       |03:10:16       |03:10:32       |03:10:48
    n1         LLLLLLLLLLL...............------------------------------
    n2         -----------?LLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLL
    no writes             XX
    L leads, - follows, . absent, ? without a leader, X no writes

A column shows an absence, or else a leadership, however short it was, so that it stays visible on a long timeline.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from itertools import pairwise
from math import ceil
from textwrap import wrap
from typing import Final

from raftctl.events.activity import Activity, Span, find_activities, with_ends
from raftctl.events.fields import INF, seconds_of, text_of
from raftctl.events.incident import describe_outages, lasting
from raftctl.events.leaderships import Leadership, Period, find_leaderships
from raftctl.events.members import Members, with_names
from raftctl.events.outages import Outage, blind_times, find_outages
from raftctl.output.table import cell_width
from raftctl.output.text import escape_text
from raftnode.cli_common.text import name_list
from raftnode.config.values import rfc3339
from raftnode.wire.client import EventRecord

MOMENT_S: Final = 0.001
WIDTH_MIN: Final = 40
"""If there are fewer columns beside the names, the names are printed above their rows."""
WIDTH_MAX: Final = 160
NOTES_WIDTH_MIN: Final = 80
TICKS_APART: Final = 16
LISTED_MAX: Final = 10
"""How many of the longest outages are listed below the timeline."""

NO_WRITES: Final = "no writes"
_SIGN: Final = "X"
_BLIND: Final = "~"
_BRIEFLY: Final = ":"
_MEANING: Final = {
    Activity.LEADS: "leads",
    Activity.FOLLOWS: "follows",
    Activity.ABSENT: "absent",
    _BRIEFLY: "absent for part of a column",
    Activity.LEADERLESS: "without a leader",
}


def draw(events: Sequence[EventRecord], begin: float, end: float, *, columns: int, clock: Callable[[str], str]) -> str:
    """Return the timeline from `begin` to `end`, for a terminal with this many `columns`.

    `clock` formats a time from `rfc3339()` for people.
    """
    events = with_names(events)
    members, leaderships, activities = Members(events), find_leaderships(events), find_activities(events)
    outages = [o for o in find_outages(leaderships, members) if o.begun <= end and o.ended >= begin]
    missing = [] if members.is_minority() else members.missing()
    activities |= {node: _as_seen_by_followers(node, leaderships) for node in missing}
    nodes = sorted(activities, key=lambda node: (len(node), node))
    names = [escape_text(node) for node in nodes]
    margin = max(map(cell_width, [*names, NO_WRITES])) + 2
    is_beside = columns - margin >= WIDTH_MIN
    if not is_beside:
        margin = 2
    width = min(max(columns - margin, WIDTH_MIN), WIDTH_MAX)
    end = max(end, begin + MOMENT_S * width)
    step = (end - begin) / width
    times = [begin + step * column for column in range(width + 1)]
    if any(end - step < span.begun <= end for spans in activities.values() for span in spans):
        # What a node began to do at the end would be hidden, so the last column is that moment.
        step = (end - begin) / (width - 1)
        times = [*(begin + step * column for column in range(width - 1)), end, end + MOMENT_S]
    rows = [_row(activities[node], times) for node in nodes]
    cut = [(outage.begun, max(outage.ended, outage.begun + MOMENT_S)) for outage in outages]
    blind = blind_times(leaderships) + _minority_times(events, members, leaderships, times)
    signs = (_SIGN if _overlaps(cut, a, b) else _BLIND if _overlaps(blind, a, b) else " " for a, b in pairwise(times))
    rows.append("".join(signs))
    # Tenths of a second are too coarse for the width of a column.
    width_text = f"{step:.2f}s" if 0.1 <= step < 1.0 else lasting(step)
    lines = [
        f"{clock(rfc3339(begin))} to {clock(rfc3339(end))}, a column is {width_text}",
        (" " * margin + _ticks(times, clock)).rstrip(),
    ]
    for name, row in zip([*names, NO_WRITES], rows, strict=True):
        if is_beside:
            lines.append((name + " " * (margin - cell_width(name)) + row).rstrip())
        else:
            lines += [name, (" " * margin + row).rstrip()]
    notes = [*_legend(rows, has_outages=bool(outages)), *_listed(outages, clock)]
    if missing:
        notes.append(f"the events of {escape_text(name_list(missing))} are missing: only leadership is drawn")
    width = max(columns, NOTES_WIDTH_MIN)
    return "\n".join([*lines, *(line for note in notes for line in wrap(note, width, break_on_hyphens=False))])


def _minority_times(
    events: Sequence[EventRecord], members: Members, leaderships: Sequence[Leadership], times: Sequence[float]
) -> list[tuple[float, float]]:
    """Return the periods in which too few voters have events to show an outage. `times` are the columns' edges."""
    # The nodes of a new cluster start one by one, but no outage can precede the first election.
    first_term = (event for event in events if event.type == "role.changed" and event.term == 1)
    founded = min((seconds_of(event) for event in first_term if text_of(event, "now") == "candidate"), default=-INF)
    unseen = {at for at in times if at >= founded and members.is_minority(at)}
    found = [(begin, end) for begin, end in pairwise(times) if begin in unseen or end in unseen]
    # An outage that began unseen may have lasted until the next leader.
    periods = [period for leadership in leaderships for period in leadership.periods]
    for last, following in pairwise([*periods, Period(INF, INF)]):
        if members.is_minority(last.ended):
            found.append((last.ended, following.begun))
    return found


def _as_seen_by_followers(node: str, leaderships: Iterable[Leadership]) -> list[Span]:
    """Return the spans of a node whose events are missing."""
    spans = []
    for period in (period for leadership in leaderships if leadership.leader == node for period in leadership.periods):
        spans += [Span(period.begun, Activity.LEADS), Span(period.ended, Activity.UNKNOWN)]
    return spans


def _legend(rows: Sequence[str], *, has_outages: bool) -> list[str]:
    """Return the lines that explain the signs. The last row is that of the outages."""
    used = [f"{sign} {meaning}" for sign, meaning in _MEANING.items() if any(sign in row for row in rows[:-1])]
    notes = [", ".join([*used, f"{_SIGN} {NO_WRITES}"] if has_outages else used)]
    if _BLIND in rows[-1]:
        notes.append(f"{_BLIND} these events do not show whether writes were possible")
    elif not has_outages:
        notes.append("no event shows a write outage")
    if any(" " in row.lstrip() for row in rows[:-1]):
        notes.append("a blank in a node's row: no event shows what it did")
    return notes


def _row(spans: Sequence[Span], times: Sequence[float]) -> str:
    """Return a node's signs, one for each column."""
    row, periods = "", list(with_ends(spans))
    for begin, end in pairwise(times):
        inside = [(span, ended) for span, ended in periods if span.begun < end and ended > begin]
        lasted: dict[Activity, float] = defaultdict(float)
        for span, ended in inside:
            lasted[span.activity] += min(ended, end) - max(span.begun, begin)
        absent_s = sum(ended - span.begun for span, ended in inside if span.activity is Activity.ABSENT)
        if Activity.ABSENT in lasted:
            row += _BRIEFLY if absent_s < (end - begin) / 2 else Activity.ABSENT
        elif Activity.LEADS in lasted:
            row += Activity.LEADS
        else:
            row += max(sorted(lasted.keys() - {Activity.UNKNOWN}), key=lasted.__getitem__, default=Activity.UNKNOWN)
    return row


def _overlaps(cut: Iterable[tuple[float, float]], begin: float, end: float) -> bool:
    return any(begun < end and ended > begin for begun, ended in cut)


def _ticks(times: Sequence[float], clock: Callable[[str], str]) -> str:
    """Return a time of day every few columns, with the date if there is more than one day.

    Each mark stands in the column that contains its time.
    """
    unit, shown = (60, slice(5, 16)) if times[-1] - times[0] > 86400 else (1, slice(11, 19))
    apart = ceil((times[TICKS_APART] - times[0]) / unit) * unit
    line = ""
    for at in range(ceil(times[0] / unit) * unit, ceil(times[-1]), apart):
        longer = line.ljust(bisect_right(times, at) - 1) + "|" + clock(rfc3339(at))[shown].replace("T", " ")
        if len(longer) < len(times):
            line = longer
    return line


def _listed(outages: Sequence[Outage], clock: Callable[[str], str]) -> list[str]:
    """Return a line for each outage, because a column does not show its length."""
    longest = sorted(outages, key=lambda outage: outage.seconds, reverse=True)[:LISTED_MAX]
    lines = []
    for outage in sorted(longest, key=lambda outage: outage.begun):
        is_timed = outage.ended < INF and not outage.since_unknown
        lines.append((f"{clock(rfc3339(outage.begun))}: " if is_timed else "") + describe_outages([outage], clock))
    if len(outages) > len(lines):
        lines.append(f"and {len(outages) - len(lines)} shorter outages; -o json lists them all")
    return lines
