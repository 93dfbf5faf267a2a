"""The output for an event and for a gap, and the options that the events commands share."""

from collections.abc import Iterable
from fnmatch import fnmatchcase
from typing import Any, Final

from raftctl.events.stream import LostEvents, StreamedEvent
from raftctl.output.report import Column
from raftctl.output.text import escape_text
from raftnode.cli_common.errors import UsageError
from raftnode.cli_common.text import did_you_mean, nearest
from raftnode.command_line.command import Opt
from raftnode.config.event_types import EVENT_LEVELS, EVENT_PATTERNS
lazy from raftctl.events.sentences import fields_text
lazy from raftctl.events.table import level_of

TYPE: Final = Opt("--type", "Show only types that match, such as 'member.*'.", "GLOB")


NODE: Final = Opt("--node", "Show only this member's events.", "MEMBER", default_text="every member")


HIDDEN_LEVELS: Final = {"info": (), "warn": ("info",), "warning": ("info",), "error": ("info", "warn")}
"""The levels that each value of --level leaves out. `warning` is the spelling of journalctl."""

LEVEL: Final = Opt("--level", "Show only this level and above.", "LEVEL", tuple(HIDDEN_LEVELS))


def at_level[Item: LostEvents | StreamedEvent](found: Iterable[Item], level: str) -> list[Item]:
    """Return the events of this level and above. Gaps and events of unknown types stay, because they may be errors."""
    hidden = HIDDEN_LEVELS[level]
    return [item for item in found if not (isinstance(item, StreamedEvent) and level_of(item.event) in hidden)]


def check_type(types: str) -> None:
    """Raise UsageError if no known type matches. Call it only if no event matched: newer nodes have more types."""
    if types and not any(fnmatchcase(known, types) for known in EVENT_LEVELS):
        subjects = dict.fromkeys(known.partition(".")[0] for known in EVENT_LEVELS)
        raise UsageError(
            f"no event type matches {types!r}",
            f"event types begin with: {', '.join(subjects)}",
            f"{did_you_mean(nearest(types, EVENT_PATTERNS))}see all types: EVENTS in raftnode(8)",
        )


COLUMNS: Final = (
    Column("TIME", is_time=True),
    Column("NODE"),
    Column("TERM"),
    Column("TYPE"),
    Column("DATA"),
    Column("CURSOR", True),
)


def event_record(shown: StreamedEvent) -> dict[str, Any]:
    """Return an event as JSON."""
    event = shown.event
    return {
        "cursor": shown.cursor,
        "ts": event.ts,
        "node": event.node,
        "type": event.type,
        "term": event.term,
        "data": event.data,
    }


def event_row(shown: StreamedEvent) -> list[str]:
    """Return an event's cells in `COLUMNS`."""
    event = shown.event
    return [
        escape_text(event.ts),
        escape_text(event.node),
        str(event.term),
        escape_text(event.type),
        fields_text(event),
        shown.cursor,
    ]


def gap_record(gap: LostEvents) -> dict[str, Any]:
    """Return a gap as JSON."""
    return {"node": gap.node, "lost": gap.lost} | ({"before": gap.before} if gap.before else {})
