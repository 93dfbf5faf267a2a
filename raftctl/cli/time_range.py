"""The time range of --since and --until."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Final

from raftctl.cli.command import Opt
from raftctl.cli.context import CommandContext
from raftctl.output.output import note
from raftnode.cli_common.errors import UsageError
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

_DATE: Final = re.compile(r"\d{4}-\d\d-\d\d.*|(?:19|20)\d{6}(?:[Tt].*)?")
_TIME_OF_DAY: Final = re.compile(r"(\d?\d):(\d\d)(?::(\d\d))?")
"""A cursor cannot look like this, because each run of a node numbers its events from a billion on."""
_DAY: Final = re.compile(rf"(today|yesterday)(?:[ T]{_TIME_OF_DAY.pattern})?", re.IGNORECASE)
"""Without a time of day, it is where the day begins."""
_CURSOR: Final = re.compile(r"\d{1,19}:\d{1,19}(,\d{1,19}:\d{1,19})*", re.ASCII)


@dataclass(frozen=True)
class Range:
    """The events to show: after `cursor`, which has a sequence number for each node id, and between two moments.

    The moments are in seconds since the epoch; None: no bound.
    """

    cursor: dict[int, int] = field(default_factory=dict)
    since: float | None = None
    until: float | None = None


def chosen_range(ctx: CommandContext, since: str | None, until: str | None, *, cursors: bool = True) -> Range:
    """Return the range of the two options, and say in which zone a time without one is. Raises UsageError."""
    range = parse_range(since, until, ctx.now, cursors=cursors)
    for option, text, moment in (("--since", since, range.since), ("--until", until, range.until)):
        if text is not None and moment is not None:
            _note_zone(option, text, moment)
    return range


def chosen_moment(ctx: CommandContext, text: str) -> float:
    """Return the time of --at, in seconds since the epoch. Raises UsageError."""
    if text.isdigit() and not _DATE.fullmatch(text):
        why = "it may be a revision or a number of seconds"
        raise UsageError(f"--at cannot be {text}", why, f"write --revision {text}, or --at {text}s")
    moment = _moment("--at", text, ctx.now)
    if moment > ctx.now:
        raise UsageError(f"--at {text} is in the future", f"the local time is {_local(ctx.now)}", f"write {WHEN}")
    _note_zone("--at", text, moment)
    return moment


def _note_zone(option: str, text: str, moment: float) -> None:
    if not _lacks_zone(text):
        return
    local = datetime.fromtimestamp(moment)
    offset = local.astimezone().isoformat().removeprefix(local.isoformat())
    if offset != "+00:00":
        # Programs get this note too, because 0.1.0 took such a time as UTC.
        note(f"{option} {text} is local time (UTC{offset}); for UTC, write {local.isoformat()}Z")


def parse_range(since: str | None, until: str | None, now: float, *, cursors: bool = True) -> Range:
    """Return the range of the two options at the time `now`. `cursors`: --since may be one. Raises UsageError."""
    if cursors and since is not None and _CURSOR.fullmatch(since) and not _TIME_OF_DAY.fullmatch(since):
        return Range(parse_cursor(since), None, None if until is None else _moment("--until", until, now))
    begin = None if since is None else _moment("--since", since, now, cursors=cursors)
    end = None if until is None else _moment("--until", until, now, begin)
    if begin is not None and end is not None and begin > end:
        raise UsageError(
            "--since is after --until",
            f"from {_local(begin)} to {_local(end)}, in local time",
            "pass the earlier time to --since; a time without a date means its most recent occurrence",
        )
    return Range({}, begin, end)


def parse_cursor(text: str) -> dict[int, int]:
    """Return the sequence number for each node id in "1:4411,2:17"."""
    return {int(node): int(sequence) for node, sequence in (part.split(":") for part in text.split(","))}


def format_cursor(positions: dict[int, int]) -> str:
    """Return a text that `parse_cursor()` reads back."""
    return ",".join(f"{node}:{positions[node]}" for node in sorted(positions))


def _moment(option: str, text: str, now: float, begin: float | None = None, *, cursors: bool = False) -> float:
    """Return the seconds since the epoch. A time without a zone is local. `begin`: what --since means, for --until."""
    if re.fullmatch("0[0-9]{3}", text):
        raise UsageError(
            f"{option} {text} may be a time or a number of seconds",
            "a time of day has a colon, and no number begins with 0",
            f"write {option} {text[:2]}:{text[2:]}, or {option} {int(text)}s",
        )
    try:
        if _DATE.fullmatch(text):
            return datetime.fromisoformat(text.upper()).timestamp()
        today = datetime.fromtimestamp(now)
        if found := _DAY.fullmatch(text):
            day, *time = found.groups()
            return (_at(today, time) - timedelta(days=day.lower() == "yesterday")).timestamp()
        if found := _TIME_OF_DAY.fullmatch(text):
            moment = _at(today, found.groups())
            before = moment - timedelta(days=1)
            is_near = option == "--until" and moment - today <= AHEAD
            is_today = moment <= today or is_near or (begin is not None and before.timestamp() < begin)
            return (moment if is_today else before).timestamp()
        return now - parse_duration(text)
    except (ValueError, OverflowError):
        cursor = ", or the cursor of an event" if cursors else ""
        raise UsageError(
            f"{option} cannot be {text!r}", f"it must be a duration or a time{cursor}", f"write {WHEN}{cursor}"
        ) from None


def _at(day: datetime, time: Sequence[str | None]) -> datetime:
    """Return this hour, minute and second of a day."""
    hour, minute, second = (int(part or 0) for part in time)
    return day.replace(hour=hour, minute=minute, second=second, microsecond=0)


def _lacks_zone(text: str) -> bool:
    """Return whether this is a time, and has no zone."""
    if _DATE.fullmatch(text):
        return datetime.fromisoformat(text.upper()).tzinfo is None
    return (_TIME_OF_DAY.fullmatch(text) or _DAY.fullmatch(text)) is not None


def _local(moment: float) -> str:
    return datetime.fromtimestamp(moment).isoformat(" ", "seconds")
