"""Answers requests from a bundle instead of nodes, so that commands work unchanged."""

from bisect import bisect_left, bisect_right
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from functools import cached_property
from typing import Any, cast

import msgspec

from raftctl.bundle.archive import BundleReader
from raftctl.bundle.format import (
    DAEMON_LOG,
    DETAILS,
    EVENTS,
    EVERYTHING,
    LOG,
    MANIFEST,
    SNAPSHOTS,
    STATUS,
    BundledNode,
    EventLine,
    GapLine,
    LogLine,
    MalformedJson,
    SnapshotList,
    from_json,
    log_entry,
    node_file,
)
from raftctl.cluster.connection import RecordedNetwork
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import NotFound
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.long_poll import LongPoll
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import Answers, Round
from raftnode.client.errors import ConnectionFailed, NoNodeAnswers
from raftnode.storage.event_index import EventIndex
from raftnode.wire import client as wire
from raftnode.wire.client import ErrorCode, EventRecord, Failed, LogEntryView, Request
from raftnode.wire.details import NodeDetails, encode_details


@dataclass(frozen=True)
class _Events:
    """A node's events, each with its sequence number and the number of events missing before it (-1: unknown)."""

    records: list[EventRecord] = field(default_factory=list)
    sequences: list[int] = field(default_factory=list)
    lost: list[int] = field(default_factory=list)
    index: EventIndex = field(default_factory=EventIndex)
    complete_since: str = ""


class RecordedNode:
    """Answers as a node did when the bundle was made. Each file is read when it is first needed."""

    def __init__(self, bundle: BundleReader, node: BundledNode) -> None:
        self._bundle = bundle
        self._node = node

    def answer[T](self, request: Request[T]) -> T | Failed:
        """Return the answer. Raises NotFound if the bundle does not have it, ConditionFalse if it is damaged."""
        return cast("T | Failed", self._answer(request))

    def _answer(self, request: Request[Any]) -> wire.Answer:
        match request:
            case wire.GetStatus():
                return wire.StatusResult(0, self._status)
            case wire.ListSnapshots():
                return wire.SnapshotsResult(0, self._message(SNAPSHOTS, "snapshots", SnapshotList).snapshots)
            case wire.GetDetails():
                details = self._message(DETAILS, "details", NodeDetails)
                lines = self._bundle.text_lines(self._file(DAEMON_LOG, "details"))
                newest = lines[max(0, len(lines) - request.log_lines) :]
                return wire.DetailsResult(0, encode_details(msgspec.structs.replace(details, log_lines=newest)))
            case wire.GetEvents():
                return self._events_after(request)
            case wire.GetLog():
                return self._entries_in(request)
            case _:
                raise self._missing(f"answer to {type(request).__name__}", "a bundle supports only commands that read")

    @cached_property
    def _status(self) -> wire.NodeStatus:
        return self._message(STATUS, "status", wire.NodeStatus)

    def _message[MessageT: msgspec.Struct](self, name: str, what: str, kind: type[MessageT]) -> MessageT:
        path = self._file(name, what)
        try:
            return from_json(self._bundle.read(path), kind)
        except MalformedJson as error:
            raise self._bundle.damaged(path, str(error)) from error

    def _file(self, name: str, what: str) -> str:
        """Return the path of a file of this node. Raises NotFound."""
        path = node_file(self._node.id, name)
        if not self._bundle.has(path):
            missing = self._bundle.manifest.missing
            reasons = [m.reason for m in missing if (m.address, m.what) == (self._node.address, what)]
            raise self._missing(what, "; ".join(reasons) or f"it contains no {path}")
        return path

    def _missing(self, what: str, reason: str) -> NotFound:
        return NotFound(
            f"the bundle has no {what} of {self._node.name}",
            reason,
            advise("choose another member with --node, or make a new bundle", "bundle create FILE"),
        )

    # Events.

    @cached_property
    def _events(self) -> _Events:
        path = self._file(EVENTS, "events")
        found, lost, since = _Events(), 0, ""
        for line in self._bundle.lines(path, EventLine | GapLine):  # type: ignore[arg-type]  # a union is a type, too
            if isinstance(line, GapLine):
                lost, since = line.lost, since or line.before
                continue
            node, _, digits = line.cursor.partition(":")
            sequence = int(digits) if digits.isdecimal() else -1
            if node != str(self._node.id) or sequence <= (found.sequences or [0])[-1]:
                raise self._bundle.damaged(path, f"the event {line.cursor[:40]!r} is out of order")
            found.records.append(msgspec.convert(line, EventRecord, from_attributes=True))
            found.sequences.append(sequence)
            found.lost.append(lost)
            found.index.add(sequence, line.type, follows_gap=bool(lost))
            lost = 0
        return replace(found, complete_since=since)

    def _events_after(self, request: wire.GetEvents) -> wire.EventsResult:
        """Answer like EventLog.after(): up to the next gap, which the next answer reports."""
        events = self._events
        asked = int(request.cursor.partition(":")[2] or 0)
        start = bisect_right(events.sequences, asked)
        omitted = ""
        if request.newest is None:
            records, position = self._page(request, asked)
        else:
            sequences, position, omitted_until = events.index.select(request.newest, asked, request.limit)
            selected = (events.records[bisect_left(events.sequences, sequence)] for sequence in sequences)
            records = [record for record in selected if fnmatchcase(record.type, request.types or "*")]
            omitted = f"{self._node.id}:{omitted_until}" if omitted_until else ""
        follows = start < len(events.records) and events.sequences[start] == asked + 1
        lost = events.lost[start] if request.cursor and start < len(events.records) and not follows else 0
        since = "" if request.cursor else events.complete_since
        return wire.EventsResult(0, records, f"{self._node.id}:{position}", lost, since, omitted)

    def _page(self, request: wire.GetEvents, position: int) -> tuple[list[EventRecord], int]:
        """Return the matching events after a sequence, and the sequence after which the next page continues."""
        events = self._events
        start = bisect_right(events.sequences, position)
        records: list[EventRecord] = []
        for at in range(start, len(events.records)):
            if len(records) >= request.limit or (at > start and events.lost[at]):
                break
            position, record = events.sequences[at], events.records[at]
            if not request.types or fnmatchcase(record.type, request.types):
                records.append(record)
        return records, position

    # The log.

    @cached_property
    def _entries(self) -> list[LogEntryView]:
        path = self._file(LOG, "log")
        entries = [log_entry(line, self._bundle.manifest.created_at) for line in self._bundle.lines(path, LogLine)]
        first = entries[0].entry.index if entries else 1
        if first < 1 or any(view.entry.index != index for index, view in enumerate(entries, first)):
            raise self._bundle.damaged(path, "its entries are not consecutive")
        return entries

    def _entries_in(self, request: wire.GetLog) -> wire.LogResult | Failed:
        entries = self._entries
        last = entries[-1].entry.index if entries else self._status.commit_index
        first = entries[0].entry.index if entries else last + 1
        if request.first < first:
            message = f"entry {request.first} of {self._node.name} is not in the bundle, which has {first} to {last}"
            return Failed(0, ErrorCode.COMPACTED, message, detail=first)
        found = entries[request.first - first : request.last - first + 1][: request.entries_max]
        return wire.LogResult(0, found, last, first)


class Recording(RecordedNetwork):
    """The nodes of a bundle. The constructor and every request raise ConditionFalse if the file is damaged."""

    def __init__(self, path: str) -> None:
        self._bundle = BundleReader(path)
        manifest = self._bundle.manifest
        super().__init__(ClusterGuard(manifest.cluster_id))
        self.created_at = manifest.created_at
        self.as_of = self._bundle.created
        self._nodes = {node.address: RecordedNode(self._bundle, node) for node in manifest.nodes}
        if not self._nodes:
            raise self._bundle.damaged(MANIFEST, "it names no node")
        self._silent = {m.address: m for m in manifest.missing if m.what == EVERYTHING}

    @property
    def endpoints(self) -> list[str]:
        """The addresses of the nodes that answered, then of those that did not."""
        return [*self._nodes, *(a for a, m in self._silent.items() if not m.foreign and a not in self._nodes)]

    async def call[T](
        self, address: str, request: Request[T], deadline: Deadline, dial_s: float, poll: LongPoll | None = None
    ) -> T | Failed:
        """Return what the node answered. Raises NotFound if the bundle does not have it."""
        return self._node(address).answer(request)

    async def ask_all[T](
        self, round_: Round[T], request: Request[T] | Callable[[str], Request[T]], *, any_cluster: bool = False
    ) -> Answers[T]:
        """Return what the nodes answered."""
        while addresses := round_.due():
            for address in addresses:
                try:
                    node = self._node(address)
                    round_.on_answer(address, node.answer(request(address) if callable(request) else request))
                except ConnectionFailed as error:
                    round_.on_failure(error)
                except NotFound as error:
                    round_.on_failure(ConnectionFailed(address, f"{error.what}: {error.why}"))
        return round_.end()

    async def sleep(self, seconds: float) -> None:
        """Raise NoNodeAnswers, because waiting does not change a recording."""
        raise NoNodeAnswers({a: ConnectionFailed(a, m.reason) for a, m in self._silent.items()})

    def _node(self, address: str) -> RecordedNode:
        if address in self._nodes:
            return self._nodes[address]
        if (silent := self._silent.get(address)) is not None:
            raise ConnectionFailed(address, silent.reason, refused=silent.refused, foreign=silent.foreign)
        raise ConnectionFailed(address, "it is not in the bundle")
