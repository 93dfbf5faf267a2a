"""The times that an operator types: --since, --until and --at."""

import re
import time
from collections.abc import Mapping, Sequence
from datetime import MAXYEAR, MINYEAR, UTC, datetime, timedelta
from typing import Final, NamedTuple

from raftctl.cli.context import CommandContext
from raftctl.output.output import note
from raftnode.cli_common.errors import UsageError
from raftnode.cli_common.text import quote
from raftnode.command_line.command import Opt
from raftnode.config.values import parse_duration

WHEN: Final = "10m, 03:10, yesterday, 2026-11-23T03:10:00Z"
SINCE: Final = Opt(
    "--since",
    "Show events since a time, age or cursor. Examples: 10m, 03:10, today, yesterday 22:00, 2026-11-23T03:10:00Z.",
    "WHEN",
)
UNTIL: Final = Opt("--until", "Show events before a time, or an age such as 10m.", "WHEN")

AHEAD: Final = timedelta(hours=1)
"""For --until, a time of day that is at most this far ahead means today's, which is the same as now."""

# Most runs have no time to read, so `re` compiles these when they are needed.
_DATE: Final = r"\d{4}-\d\d-\d\d.*|(?:19|20)\d{6}(?:[Tt].*)?"
_TIME_OF_DAY: Final = r"(\d?\d):(\d\d)(?::(\d\d))?"
"""A cursor cannot look like this, because each run of a node numbers its events from a billion on."""
_DAY: Final = rf"(?i)(today|yesterday)(?:[ T]{_TIME_OF_DAY})?"
"""Without a time of day, it is where the day begins."""
_CURSOR: Final = r"(?a)\d{1,19}:\d{1,19}(,\d{1,19}:\d{1,19})*"
_AGO: Final = r"((?:[\d.]+ ?[a-z]+ ?)+) ago"
_UNIT_WORD: Final = r"(?:(s)ec(?:ond)?|(m)in(?:ute)?|(h)our|(d)ay)s?"
_TWO_NUMBERS: Final = r"(\d?\d)\.(\d\d)"
"""A number of seconds, but much of Europe writes a time or a date like this."""
_OTHER_SEPARATOR: Final = (
    r"(?P<start>(?P<day>[\d-]{7,9}\d\D)\d\d(?::\d\d(?=[.,]))?)(?:[.,]|-(?!\d\d:))(?P<end>\d\d?)(?P<rest>(?!\d).*)"
)
"""A date with a time such as 14.30 or 14-15, which Python reads as 14:00 with a fraction or with a zone."""
_EARLY_FRACTION: Final = r"([\d-]{7,9}\d\D\d\d)(:\d\d)?([.,].*)"
"""A date with a fraction before the seconds, which Python rejects."""
_DATE_WITH_ZONE: Final = r"\d{4}-\d\d-\d\d\+\d\d:?\d\d"
_HAS_TIME: Final = r"(?i):|\d[ T]\d"
_FIRST_BOUND: Final = datetime(1000, 1, 1, tzinfo=UTC).timestamp()
_LAST_BOUND: Final = datetime(MAXYEAR, 12, 31, 23, 59, 59, tzinfo=UTC).timestamp()


class _Reading(NamedTuple):
    """One of several meanings of a text, and a text that has only this one."""

    meaning: str
    spelling: str


class Range(NamedTuple):
    """The events to show: after `cursor`, which has a sequence number for each node id, and between two moments.

    The moments are in seconds since the epoch; None: no bound.
    """

    cursor: Mapping[int, int] = frozendict()
    since: float | None = None
    until: float | None = None


def chosen_range(ctx: CommandContext, since: str | None, until: str | None, *, cursors: bool = True) -> Range:
    """Return the range of the two options, and say in which zone a time without one is. Raises UsageError."""
    range = parse_range(since, until, ctx.now, cursors=cursors)
    for option, text, moment in (("--since", since, range.since), ("--until", until, range.until)):
        if text is None or moment is None:
            continue
        _note_zone(option, text, _parse(option, text, ctx.now, range.since if option == "--until" else None))
    return range


def chosen_moment(ctx: CommandContext, text: str) -> float:
    """Return the time of --at, in seconds since the epoch. Raises UsageError."""
    if text.isdigit() and not re.fullmatch(_DATE, text):
        why = "it may be a revision or a number of seconds"
        raise UsageError(f"--at cannot be {text}", why, f"write --revision {text}, or --at {text}s")
    moment = _moment("--at", text, ctx.now)
    if moment > ctx.now:
        raise UsageError(f"--at {text} is in the future", f"the local time is {_local(ctx.now)}", f"write {WHEN}")
    _note_zone("--at", text, _parse("--at", text, ctx.now))
    return moment


def _readings(text: str, parsed: datetime | float, now: float) -> list[_Reading]:
    """Return what a text may mean, beginning with `parsed`; nothing if it has only one meaning."""
    if not isinstance(parsed, datetime):
        if not (found := re.fullmatch(_TWO_NUMBERS, text)):
            return []
        one, other = int(found[1]), int(found[2])
        age = _Reading(f"{one + other / 100:g} seconds ago", f"{round(now - parsed, 2):g}s")
        if (one, other) <= (24, 0) and other < 60:
            return [age, _Reading("a time of day", f"{one % 24}:{found[2]}")]
        date = f"{datetime.fromtimestamp(now).year}-{other:02}-{one:02}"
        return [age, _Reading("a date", date)] if one <= 31 and 1 <= other <= 12 else []
    if found := re.fullmatch(_OTHER_SEPARATOR, text):
        meant = f"{found['start']}:{found['end']:0<2}{found['rest']}"
        return [_Reading(parsed.timetz().isoformat(), parsed.isoformat()), _Reading(meant[len(found["day"]) :], meant)]
    if re.fullmatch(_DATE_WITH_ZONE, text):
        midnight = _Reading("midnight in that zone", f"{text[:10]}T00:00{text[10:]}")
        return [_Reading(f"{parsed:%H:%M} local time", parsed.isoformat()), midnight]
    first, second = parsed.timestamp(), parsed.replace(fold=1).timestamp()
    # A day has only one beginning, and the second pass may still be ahead.
    if first == second or first <= now < second or not re.search(_HAS_TIME, text):
        return []
    sides = ("before", "after") if first < second else ("after", "before")
    local = [datetime.fromtimestamp(moment).astimezone() for moment in (first, second)]
    return [
        _Reading(f"{each:%H:%M} {side} the clocks change", each.isoformat())
        for each, side in zip(local, sides, strict=True)
    ]


def _note_zone(option: str, text: str, parsed: datetime | float) -> None:
    if not isinstance(parsed, datetime) or parsed.tzinfo is not None:
        return
    local = datetime.fromtimestamp(parsed.timestamp())
    offset = local.astimezone().isoformat().removeprefix(local.isoformat())
    if offset != "+00:00":
        note(f"{option} {text} is local time (UTC{offset}); for UTC, write {local.isoformat()}Z")


def parse_range(since: str | None, until: str | None, now: float, *, cursors: bool = True) -> Range:
    """Return the range of the two options at the time `now`. `cursors`: --since may be one. Raises UsageError."""
    if cursors and since is not None and re.fullmatch(_CURSOR, since) and not re.fullmatch(_TIME_OF_DAY, since):
        return Range(parse_cursor(since), None, None if until is None else _bound(_moment("--until", until, now)))
    begin = None if since is None else _moment("--since", since, now, cursors=cursors)
    end = None if until is None else _moment("--until", until, now, begin)
    if begin is not None and end is not None and begin > end:
        raise UsageError(
            "--since is after --until",
            f"from {_local(begin)} to {_local(end)}, in local time",
            "pass the earlier time to --since; a time without a date means its most recent occurrence",
        )
    return Range({}, _bound(begin), _bound(end))


def _bound(moment: float | None) -> float | None:
    """Return the nearest moment whose year has four digits in UTC, because the times of events are compared as text."""
    return None if moment is None else min(max(moment, _FIRST_BOUND), _LAST_BOUND)


def parse_cursor(text: str) -> dict[int, int]:
    """Return the sequence number for each node id in "1:4411,2:17"."""
    return {int(node): int(sequence) for node, sequence in (part.split(":") for part in text.split(","))}


def format_cursor(positions: dict[int, int]) -> str:
    """Return a text that `parse_cursor()` reads back."""
    return ",".join(f"{node}:{positions[node]}" for node in sorted(positions))


def _moment(option: str, text: str, now: float, begin: float | None = None, *, cursors: bool = False) -> float:
    """Return the seconds since the epoch. Raises UsageError, also if the text has several meanings.

    A time without a zone is local. `begin`: what --since means, for --until.
    """
    parsed = _parse(option, text, now, begin, cursors=cursors)
    if readings := _readings(text, parsed, now):
        raise UsageError(
            f"{option} {quote(text)} is ambiguous",
            "it may be " + ", or ".join(reading.meaning for reading in readings),
            "; ".join(f"for {meaning}, write {option} {quote(spelling)}" for meaning, spelling in readings),
            code="E_AMBIGUOUS",
        )
    return parsed.timestamp() if isinstance(parsed, datetime) else parsed


def _parse(
    option: str, text: str, now: float, begin: float | None = None, *, cursors: bool = False
) -> datetime | float:
    """Return a time as it was typed, or the moment of an age. Raises UsageError."""
    if re.fullmatch("0[0-9]{3}", text):
        raise UsageError(
            f"{option} {text} may be a time or a number of seconds",
            "a time of day has a colon, and no number begins with 0",
            f"write {option} {text[:2]}:{text[2:]}, or {option} {int(text)}s",
        )
    try:
        if re.fullmatch(_DATE, text):
            return _parse_date(text)
        today = datetime.fromtimestamp(now)
        if found := re.fullmatch(_DAY, text):
            day, *time_of_day = found.groups()
            return _at(today, time_of_day) - timedelta(days=day.lower() == "yesterday")
        if found := re.fullmatch(_TIME_OF_DAY, text):
            moment = _at(today, found.groups())
            before = moment - timedelta(days=1)
            is_near = option == "--until" and moment - today <= AHEAD
            is_today = moment.timestamp() <= now or is_near or (begin is not None and before.timestamp() < begin)
            return moment if is_today else before
        if found := re.fullmatch(_AGO, text.lower()):
            return now - parse_duration(re.sub(_UNIT_WORD, r"\1\2\3\4", found[1]).replace(" ", ""))
        return now - parse_duration(text)
    except ValueError, OverflowError:
        cursor = ", or the cursor of an event" if cursors else ""
        raise UsageError(
            f"{option} cannot be {text!r}", f"it must be a duration or a time{cursor}", f"write {WHEN}{cursor}"
        ) from None


def _parse_date(text: str) -> datetime:
    """Return a date, which may have a time and a zone. Raises ValueError."""
    if found := re.fullmatch(_EARLY_FRACTION, text):
        text = f"{found[1]}{found[2] or ':00'}:00{found[3]}"
    moment = datetime.fromisoformat(text.upper())
    if moment.tzinfo is None and moment.year in (MINYEAR, MAXYEAR):
        # Python cannot convert every local time of these years, and the zone of such a bound changes no result.
        return moment.replace(tzinfo=UTC)
    return moment


def _at(day: datetime, time_of_day: Sequence[str | None]) -> datetime:
    """Return this hour, minute and second of a day; the first one, if the clocks change."""
    hour, minute, second = (int(part or 0) for part in time_of_day)
    return day.replace(hour=hour, minute=minute, second=second, microsecond=0, fold=0)


def _local(moment: float) -> str:
    # Unlike datetime, this works beyond the year 9999, which a zone can reach.
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(moment))
