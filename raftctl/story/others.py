"""Finds why other voters could not help while writes were impossible.

One missing node of three stops nothing. So if writes were impossible for long, other voters did not run either, had no
room on their disks, or had no contact with each other.
"""

import re
from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterable, Sequence
from math import comb
from typing import Final, NamedTuple

from raftctl.story.outages import LOOK_S, Outage
from raftctl.story.runs import Runs
from raftctl.story.timeline import node_id_of, number_of, seconds_of
from raftnode.config.text import name_list
from raftnode.wire.client import EventRecord

NOTICED_S: Final = 10.0
"""How long after the end of an outage a node may record that it had lost its leader."""

NO_VOTE: Final = re.compile(r"no (?:vote|answer) from node ([0-9]+(?:, [0-9]+)*)")


class Others(NamedTuple):
    """The other voters that could not help, each list in the order of the names.

    Attributes:
        down: Their processes did not run.
        full: Their disks had no room.
        silent: They did not answer, and their own events are missing.
        apart: The pairs of running nodes that had no contact.
    """

    down: Sequence[str] = ()
    full: Sequence[str] = ()
    silent: Sequence[str] = ()
    apart: Sequence[tuple[str, str]] = ()

    def without(self, node: str) -> "Others":
        """Return the others without what concerns one node, because the text says that already."""
        return self._replace(apart=[pair for pair in self.apart if node not in pair])

    def texts(self, *, either: str = "") -> list[str]:
        """Return a statement for each reason. `either`: what follows if the incident's node did not run, too."""
        found = [f"{name_list(self.down)} did not run{either}"] if self.down else []
        if self.full:
            # A node finds out that it has room only when it has something to write.
            found.append(f"{name_list(self.full)} had reported a full disk")
        if self.silent:
            found.append(f"{name_list(self.silent)} did not answer")
        if self.apart:
            found.append(_no_contact(self.apart))
        return found


def _no_contact(pairs: Collection[tuple[str, str]]) -> str:
    """Return which nodes had no contact with which."""
    nodes = sorted({node for pair in pairs for node in pair})
    if len(nodes) > 2 and len(pairs) == comb(len(nodes), 2):
        return f"{name_list(nodes)} had no contact with each other"
    lone = max(nodes, key=lambda node: sum(node in pair for pair in pairs))
    others = [node for node in nodes if {lone, node} in map(set, pairs)]
    rest = [pair for pair in pairs if lone not in pair]
    return f"{lone} had no contact with {name_list(others)}" + (f"; {_no_contact(rest)}" if rest else "")


class Contacts:
    """The events that show which running nodes had no contact. `missing`: the nodes without events."""

    def __init__(self, events: Iterable[EventRecord], missing: Sequence[str], runs: Runs) -> None:
        """`runs` has taken the same events."""
        self.missing = missing
        self._runs = runs
        self._lost: list[tuple[float, EventRecord]] = []
        self._names: dict[str, str] = {}
        for event in events:
            self._names.setdefault(str(node_id_of(event)), event.node)
            if event.type in ("leader.changed", "quorum.lost"):
                self._lost.append((seconds_of(event), event))
        self._lost.sort(key=lambda lost: lost[0])

    def lost(self, outage: Outage, known: Collection[str]) -> list[tuple[str, str]]:
        """Return the pairs of nodes that had no contact during an outage. `known`: nodes that had another reason."""
        first = bisect_left(self._lost, outage.begun, key=lambda lost: lost[0])
        last = bisect_right(self._lost, outage.ended + NOTICED_S, key=lambda lost: lost[0])
        found = set[tuple[str, str]]()
        for at, event in self._lost[first:last]:
            for other in self._unheard(event, at, outage):
                if event.node != other and not {event.node, other} & set(known):
                    found.add((min(event.node, other), max(event.node, other)))
        return sorted(found)

    def _unheard(self, event: EventRecord, at: float, outage: Outage) -> list[str]:
        """Return the nodes from which another one had heard nothing during an outage, according to its event."""
        if event.type == "quorum.lost":
            silent = NO_VOTE.search(str(event.data.get("reason"))) if at <= outage.ended else None
            names = [name for node in silent[1].split(", ") if (name := self._name(node))] if silent else []
            # A node that cannot store a term neither asks for votes nor gives one, although it is in contact.
            return [name for name in names if not any(self._runs.is_full(node, at) for node in (name, event.node))]
        seconds, before = number_of(event, "silent_seconds"), event.data.get("from")
        is_since = seconds is not None and seconds >= LOOK_S and at - seconds <= outage.begun + LOOK_S
        return [str(before)] if is_since and before is not None else []

    def _name(self, node_id: str) -> str:
        """Return the name for an id; empty: not known, because the events of several nodes are missing."""
        return self._names.get(node_id, self.missing[0] if len(self.missing) == 1 else "")

    def missed(self, known: Collection[str]) -> set[str]:
        """Return the nodes without events that a leader without a majority must have missed, besides those `known`."""
        nodes = {*self._names.values(), *self.missing}
        needed = len(nodes) - len(nodes) // 2
        unknown = set(self.missing) - set(known)
        return unknown if len(known) + len(unknown) <= needed else set()
