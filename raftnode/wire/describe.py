"""Log entries and configurations in one line, for operators."""

from collections.abc import Callable, Iterable, Iterator
from typing import Final

from raftnode.core.errors import SerializationError
from raftnode.core.membership import Configuration, decode_configuration
from raftnode.core.types import EntryKind, LogEntry, NodeId
from raftnode.wire.client import LogEntryView
from raftnode.wire.entries import decode_level, stamp_of
from raftnode.wire.peer import decode_member_context

_COMMAND: Final = EntryKind.COMMAND

LEAVING: Final = "leaving"
"""The kind of a voter that a joint consensus removes."""


def describe_entries(
    entries: Iterable[LogEntry],
    describe_data: Callable[[bytes], str] | None,
    members_before: Callable[[int], Configuration | None],
) -> Iterator[LogEntryView]:
    """Give consecutive entries, each with one line that says what it does.

    `describe_data` is for commands. Without it, their summaries are empty.

    `members_before` returns the members in force before the entry at an index, or None if that is not known. It is
    called for the first configuration only: each later one is shown as its change from the one before.
    """
    members: Configuration | None = None
    for entry in entries:
        if entry.kind is _COMMAND:
            yield LogEntryView(entry, describe_data(entry.data) if describe_data else "")
            continue
        match entry.kind:
            case EntryKind.NOOP:
                summary = f"opens term {entry.term}"
            case EntryKind.CONFIGURATION:
                try:
                    before, members = members or members_before(entry.index), decode_configuration(entry.data)
                    summary = describe_change(before, members) if before else describe_configuration(members)
                except SerializationError as error:
                    summary = str(error)
                if author := stamp_of(entry.data, entry.kind).author:
                    summary += f" by {author}"
            case EntryKind.LEVEL:
                summary = describe_level(entry.data)
        yield LogEntryView(entry, summary)


def describe_level(data: bytes) -> str:
    """Return one line about the data of a LEVEL entry. It never raises."""
    try:
        entry = decode_level(data)
    except SerializationError as error:
        return str(error)
    return f"raises the feature level to {entry.level}" + (f" for {entry.by}" if entry.by else "")


def describe_change(before: Configuration, after: Configuration) -> str:
    """Return one line with what differs: `+n4 learner`, `n4 learner -> voter`, `n2 address h:1 -> h:2`, `-n2`.

    Joint consensus (§6) takes two entries. The first one has the change: a voter that will be removed is `leaving`. The
    second one removes it.
    """
    old, new = _kinds(before), _kinds(after)
    changes = []
    for node in sorted({*old, *new}):
        name, was, now = _name(after if node in new else before, node), old.get(node), new.get(node)
        if was is None:
            changes.append(f"+{name} {now}")
        elif now is None:
            changes.append(f"-{name}")
        elif was != now:
            changes.append(f"leaving: {name}" if now == LEAVING else f"{name} {was} -> {now}")
        if was is not None and now is not None:
            changes += _context_changes(before, after, node)
    text = ", ".join(changes)
    if after.joint:
        return f"joint consensus: {text}"
    if before.joint:
        return f"joint consensus ends: {text or describe_configuration(after)}"
    return text or f"no change: {describe_configuration(after)}"


def describe_configuration(configuration: Configuration) -> str:
    """Return one line that names the members."""
    groups = {
        "voters": configuration.voters,
        "outgoing": configuration.voters_outgoing,
        "learners": configuration.learners,
        "observers": configuration.observers,
    }
    return "; ".join(
        f"{group} {', '.join(_name(configuration, node) for node in nodes)}" for group, nodes in groups.items() if nodes
    )


def _kinds(configuration: Configuration) -> dict[NodeId, str]:
    """Return what each member is; in joint consensus, what it will be."""
    groups = {
        LEAVING: configuration.voters_outgoing,
        "voter": configuration.voters,
        "learner": (*configuration.learners, *configuration.learners_next),
        "observer": configuration.observers,
    }
    return {node: kind for kind, nodes in groups.items() for node in nodes}


def _context_changes(before: Configuration, after: Configuration, node: NodeId) -> list[str]:
    """Return the changes of a member's name and address, and whether it was drained or undrained."""
    old, new = (decode_member_context(c.contexts.get(node)) for c in (before, after))
    changes = [f"{old.name or node} name -> {new.name or node}"] if old.name != new.name else []
    if old.address != new.address:
        changes.append(f"{new.name or node} address {old.address or '?'} -> {new.address or '?'}")
    if old.drained != new.drained:
        changes.append(f"{new.name or node} {'drained' if new.drained else 'undrained'}")
    return changes


def _name(configuration: Configuration, node: NodeId) -> str:
    return decode_member_context(configuration.contexts.get(node)).name or str(node)
