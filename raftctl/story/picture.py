"""Draws a timeline in plain text: what the nodes did, and when writes were impossible.

    2026-11-23T03:10:00.000Z to 2026-11-23T03:11:04.000Z, a column is 1.0s
               |03:10:00       |03:10:16       |03:10:32       |03:10:48
    n1         LLLLLLLLLLL...............------------------------------
    n2         -----------?LLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLL
    no writes             XX
    L leads, - follows, . absent, ? without a leader, X no writes

A column shows the shortest of the things that happened in it, so that short events stay visible on a long timeline.
An absence of less than half a column has a sign of its own.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Sequence
from itertools import pairwise
from math import ceil
from textwrap import wrap
from typing import Final

from raftctl.output.table import cell_width
from raftctl.output.text import escape_text
from raftctl.story.activity import MOMENT_S, Doing, NodeSpans
from raftctl.story.incident_texts import lasting
from raftctl.story.outages import INF, Outage, joined
from raftnode.config.text import name_list
from raftnode.config.values import rfc3339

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
    Doing.LEADS: "leads",
    Doing.FOLLOWS: "follows",
    Doing.ABSENT: "absent",
    _BRIEFLY: "absent for part of a column",
    Doing.SEEKS: "without a leader",
}
_NOTABLE: Final[Sequence[Doing]] = (Doing.ABSENT, Doing.LEADS)
"""What a column shows even if it was short, in this order."""


def draw(
    activities: Sequence[NodeSpans],
    outages: Sequence[Outage],
    begin: float,
    end: float,
    *,
    columns: int,
    clock: Callable[[str], str],
    blind: Sequence[tuple[float, float]] = (),
) -> str:
    """Return the timeline from `begin` to `end`, for a terminal with this many `columns`.

    `clock` formats a time from `rfc3339()` for people. `blind`: when no event shows whether anybody could write.
    """
    outages = [outage for outage in joined(outages) if outage.begun <= end and outage.ended >= begin]
    names = [escape_text(activity.node) for activity in activities]
    margin = max(map(cell_width, [*names, NO_WRITES])) + 2
    is_beside = columns - margin >= WIDTH_MIN
    if not is_beside:
        margin = 2
    width = min(max(columns - margin, WIDTH_MIN), WIDTH_MAX)
    end = max(end, begin + MOMENT_S * width)
    step = (end - begin) / width
    times = [begin + step * column for column in range(width + 1)]
    if any(end - step < span.begun <= end for activity in activities for span in activity.spans):
        # What a node began to do at the end would be hidden, so the last column is that moment.
        step = (end - begin) / (width - 1)
        times = [*(begin + step * column for column in range(width - 1)), end, end + MOMENT_S]
    rows = [_row(activity, times) for activity in activities]
    cut = [(outage.begun, max(outage.ended, outage.begun + MOMENT_S)) for outage in outages]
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
    used = [f"{sign} {meaning}" for sign, meaning in _MEANING.items() if any(sign in row for row in rows[:-1])]
    notes = [", ".join([*used, f"{_SIGN} {NO_WRITES}"] if outages else used)]
    if _BLIND in rows[-1]:
        notes.append(f"{_BLIND} these events do not show whether anybody could write")
    elif not outages:
        notes.append("no event shows a time without writes")
    if any(" " in row.lstrip() for row in rows[:-1]):
        notes.append("a blank in a node's row: no event shows what it did")
    if untold := [
        name
        for name, a in zip(names, activities, strict=True)
        if _overlaps([time[:2] for time in a.untold], begin, end)
    ]:
        notes.append(f"no event says when {name_list(untold)} went down: blank until the next start")
    notes += _listed(outages, clock)
    missing: dict[float, list[str]] = {}
    for name, activity in zip(names, activities, strict=True):
        if activity.missing_until > begin:
            missing.setdefault(activity.missing_until, []).append(name)
    for until, absent in sorted(missing.items(), reverse=True):
        when = "" if until == INF else f" until {clock(rfc3339(until))}"
        notes.append(f"the events of {name_list(absent)} are missing{when}: what is known of them is what others saw")
    width = max(columns, NOTES_WIDTH_MIN)
    return "\n".join([*lines, *(line for note in notes for line in wrap(note, width, break_on_hyphens=False))])


def _row(activity: NodeSpans, times: Sequence[float]) -> str:
    """Return a node's signs, one for each column."""
    spans = [*activity.spans, (INF, Doing.UNKNOWN)]
    row, at = "", -1
    for begin, end in pairwise(times):
        while spans[at + 1][0] <= begin:
            at += 1
        lasted: dict[Doing, float] = {}
        current, longest_absence = at, 0.0
        while current < len(spans) - 1 and (current < 0 or spans[current][0] < end):
            since = begin if current < 0 else max(begin, spans[current][0])
            doing = Doing.UNKNOWN if current < 0 else spans[current][1]
            # This way, a node that has just started or ended is shown as well.
            weight = 1e-9 if doing is Doing.UNKNOWN else 1.0
            lasted[doing] = lasted.get(doing, 0.0) + weight * (min(end, spans[current + 1][0]) - since)
            if doing is Doing.ABSENT:
                longest_absence = max(longest_absence, lasted[doing], spans[current + 1][0] - spans[current][0])
            current += 1
        sign = next((doing for doing in _NOTABLE if doing in lasted), max(lasted, key=lasted.__getitem__))
        row += _BRIEFLY if sign is Doing.ABSENT and longest_absence < (end - begin) / 2 else sign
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
        since = clock(rfc3339(outage.begun))
        if outage.ended == INF:
            lines.append(f"{NO_WRITES} since {since}")
        elif outage.since_unknown:
            lines.append(f"{NO_WRITES} until {clock(rfc3339(outage.ended))}; no event says since when")
        else:
            lines.append(
                f"{NO_WRITES} from {since} for {'at least ' if outage.at_least else ''}{lasting(outage.seconds)}"
            )
    if len(outages) > len(lines):
        lines.append(f"and {len(outages) - len(lines)} shorter times; -o json lists them all")
    return lines
