"""Long polls: requests for the log, events and changes of keys that wait until there is something to return.

A watch with `hold_ms` gets reports (`reports.py`), and is *held* beyond its `wait_ms`. The hold ends early if:

- This node is no longer current, so that the client looks for a better node.
- A part of the history was replaced, or a snapshot was taken, at which the history begins after a restart. The answer
  gives the client a recent revision, from which it can continue without a gap if this node crashes.
- The connection must close.
"""

import math
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Final

from msgspec.structs import replace

from raftnode.core.errors import LogCompacted
from raftnode.core.types import EntryKind
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.protocol import CommandRefused
from raftnode.machine.sessions.machine import SessionMachine
from raftnode.replica.committed_log import CommittedLog
from raftnode.replica.component import ReplicaContext
from raftnode.replica.freshness import Freshness
from raftnode.replica.requests.pending import PendingRequest, PendingRequests
from raftnode.replica.requests.replies import Replies, compacted, refusal
from raftnode.replica.requests.reports import Reports
from raftnode.wire import client as wire
from raftnode.wire.client import Answer, ErrorCode, EventRecord, Failed, LogEntryView
from raftnode.wire.describe import describe_entries
from raftnode.wire.progress import HOLD_STEP_S

WAIT_MS_MAX: Final = 60_000
LOG_BYTES_MAX: Final = 4 * 1024 * 1024
LOG_ENTRIES_MAX: Final = 10_000
"""The limits of one answer to GetLog, whatever the request asks for, because one turn reads and describes it."""
INDEXING_SECONDS: Final = 0.2
"""After this time, a client that allows it learns that the archive is still being indexed."""
TYPES_GLOB_MAX: Final = 256
POLL_SLICE_SECONDS: Final = 0.002
"""How long each turn tries polls. This is short because writes wait; a hundred thousand polls take many turns."""
TRIED_AT_ONCE: Final = 64
"""After this many polls without an answer, a turn checks the time."""
RELEASED_PER_TURN: Final = 128
"""How many holds one turn ends."""
HOLD_TURNOVER: Final = 1 / 8
"""The holds end each time that new changes have filled this part of the history."""


@dataclass(slots=True, eq=False)
class Poll(PendingRequest):
    """A request that is answered as soon as `attempt` has an answer, or with `at_deadline()` when time is up."""

    attempt: Callable[[], Answer | None]
    at_deadline: Callable[[], Answer]
    deadline: float
    end: Callable[[], None] | None = None
    """Ends the notifications that wake this poll. A poll without it is tried whenever anything has happened."""
    hold_until: float | None = None
    """The end of `hold_ms`, or None if the request has none."""
    epoch: int = 0
    """The watch may be held only while this is the epoch of `Polls`."""


class Polls(PendingRequests[Poll]):
    """The long polls of a replica that are not answered yet."""

    def __init__(
        self,
        context: ReplicaContext,
        *,
        machine: SessionMachine,
        log: CommittedLog,
        freshness: Freshness,
        replies: Replies,
        shown: Callable[[Hashable, list[EventRecord]], list[EventRecord]],
    ) -> None:
        """`shown` returns events without data that a client may not see."""
        super().__init__(context, replies)
        self._machine = machine
        self._log = log
        self._shown = shown
        self._seen = (-1, "")
        self._polled: dict[Poll, None] = {}
        """The polls without notifications, the oldest first."""
        self._untried: list[Poll] = []
        """The polls that were not tried yet since something changed, the oldest last."""
        self._woken: list[Poll] = []
        """The watches whose keys have changed, the oldest change first."""
        self._closed = False
        self._freshness = freshness
        self._reports = Reports(context, freshness=freshness)
        self._store = machine.inner if isinstance(machine.inner, KvMachine) else None
        self._held: dict[Poll, None] = {}
        """The watches whose timers are set to `hold_until`."""
        self._released: dict[Poll, None] = {}
        """The watches that were held, and whose timers must still be set back to `deadline`."""
        self._epoch = 0
        """Counts the calls of `end_holds()`."""
        self._turnover = 0.0
        """The history's turnover when it last ended the holds."""
        self._retired: set[Hashable] = set()

    @property
    def has_work(self) -> bool:
        """Whether there are polls to try, holds to end or reports to send now."""
        if self._released or self._reports.due:
            return True
        return bool(self) and (bool(self._untried) or self._seen != self._newest())

    def _newest(self) -> tuple[int, str]:
        return self._node.last_applied, self._events.last_cursor

    def watch(self, client: Hashable, request: wire.Watch) -> None:
        """Answer when a key that the query names has changed."""
        node = self._node
        self._replies.traffic_of(client).polls += 1
        try:
            found = self._machine.watch(request.query, lambda: self._woken.append(poll))
        except CommandRefused as error:
            self._replies.answer(client, refusal(request.id, error))
            return

        def attempt() -> Answer | None:
            result = found.look()
            return None if result is None else wire.ReadResult(request.id, node.last_applied, result)

        def at_deadline() -> Answer:
            return wire.ReadResult(request.id, node.last_applied, found.give_up())

        poll = Poll(client, request.id, attempt, at_deadline, self._deadline(request.wait_ms), found.end)
        if request.hold_ms and client not in self._retired:
            self._check_turnover()
            poll.hold_until, poll.epoch = self._hold_end(request.hold_ms), self._epoch
            self._reports.watch_arrived(client)
        self._try(poll)

    def serve_holds(self) -> None:
        """Send some reports, and end some of the holds that must end. Called in each turn while there are watchers."""
        self._reports.send_some()
        self._check_turnover()
        if self._held and not self._freshness.is_current:
            self._release()
        if self._released:
            for poll in list(islice(self._released, RELEASED_PER_TURN)):
                del self._released[poll]
                self.timer_of[poll].set(poll.deadline)

    def end_holds(self) -> None:
        """Let the present watches wait only for their `wait_ms`, because their clients need a newer revision."""
        self._epoch += 1
        self._release()

    def _check_turnover(self) -> None:
        if self._store is not None and self._store.history_turnover >= self._turnover + HOLD_TURNOVER:
            self._turnover = self._store.history_turnover
            self.end_holds()

    def _release(self) -> None:
        self._released.update(self._held)
        self._held.clear()

    def retire(self, client: Hashable) -> None:
        """Answer a client's watches with `hold_ms` in the next turn, so that its connection can close."""
        self._retired.add(client)
        for poll in self._of_client.get(client, ()):
            if poll.hold_until is not None:
                poll.deadline = self._clock()
                self._held.pop(poll, None)
                self._released[poll] = None

    def forget(self, client: Hashable) -> None:
        super().forget(client)
        self._reports.forget(client)
        self._retired.discard(client)

    def _due_at(self, poll: Poll) -> float:
        """Return when to answer a poll if nothing changes: at its deadline, or later if it may be held."""
        if self._closed:
            return -math.inf
        if poll.hold_until is None or poll.epoch != self._epoch or poll.client in self._retired:
            return poll.deadline
        return max(poll.deadline, poll.hold_until) if self._freshness.is_current else poll.deadline

    def log(self, client: Hashable, request: wire.GetLog) -> None:
        """Answer when an entry of the range is committed."""
        if self._log.is_archived(request.first):
            pause_at = self._clock() + INDEXING_SECONDS if request.may_pause else math.inf
            make = partial(self._archived_entries, client, request, pause_at)
            self._replies.answer_when_writable(client, request.id, make)
        else:
            self._poll(client, request, lambda: self._entries(request), lambda: self._no_entries(request))

    def _archived_entries(self, client: Hashable, request: wire.GetLog, pause_at: float) -> Answer | None:
        """Return the answer, or index a part of the archive and go on in a later turn."""
        if self._log.prepare(request.first):
            return self._entries(request)
        if self._clock() >= pause_at:
            return wire.LogResult(request.id, [], self._node.commit_index, self._log.first_index, is_indexing=True)
        self._replies.answer_next_turn(client, request.id, partial(self._archived_entries, client, request, pause_at))
        return None

    def events(self, client: Hashable, request: wire.GetEvents) -> None:
        """Answer when there is an event after the cursor."""
        if len(request.types) > TYPES_GLOB_MAX:
            length = len(request.types)
            message = f"the pattern of event types has {length} characters; the limit is {TYPES_GLOB_MAX}"
            self._replies.fail(client, request.id, ErrorCode.BAD_REQUEST, message)
            return
        self._poll(
            client, request, lambda: self._new_events(client, request), lambda: self._events_after(client, request)
        )

    def retry(self) -> None:
        """Answer the polls that have an answer now. Called at the end of each turn; cheap if nothing has changed.

        Many polls take several turns. Each poll is tried once before any is tried again.
        """
        if not self._untried:
            if self._seen == (newest := self._newest()):
                return
            self._seen = newest
            self._untried = [*reversed(self._polled), *reversed(self._woken)]
            self._woken.clear()
        self._replies.begin_slice(POLL_SLICE_SECONDS)
        while self._untried and not self._replies.slice_is_over:
            self._try_some()

    def _try_some(self) -> None:
        """Try polls until one has an answer, but at most TRIED_AT_ONCE: a poll without an answer costs little."""
        replies = self._replies
        for _ in range(min(TRIED_AT_ONCE, len(self._untried))):
            poll = self._untried.pop()
            if (
                poll not in self.timer_of
                or (answer := replies.made(poll.client, poll.request_id, poll.attempt)) is None
            ):
                continue
            if replies.is_writable(poll.client):
                self._answer(poll, answer)
            else:
                # Drop this answer. It is made again when the client has read enough.
                self._remove(poll)
                self._try(poll)
            return

    def close(self) -> None:
        """Answer every poll as if its deadline had passed, because the node is stopping."""
        self._closed = True
        for poll in self.waiting:
            self._give_up(poll)

    def _expired(self, pending: Poll) -> None:
        due_at = self._due_at(pending)
        if due_at > max(pending.deadline, self._clock()):
            self._held[pending] = None
            self.timer_of[pending].set(due_at)
        else:
            self._give_up(pending)

    def _give_up(self, pending: Poll) -> None:
        self._remove(pending)
        self._replies.answer_when_writable(pending.client, pending.request_id, pending.at_deadline)

    def _removed(self, pending: Poll) -> None:
        self._polled.pop(pending, None)
        if pending.hold_until is not None:
            self._held.pop(pending, None)
            self._released.pop(pending, None)
            self._reports.watch_ended(pending.client)
        if pending.end is not None:
            pending.end()
            self._replies.traffic_of(pending.client).watches -= 1
        if not self:
            self._untried.clear()
            self._woken.clear()

    def _poll(
        self,
        client: Hashable,
        request: wire.GetLog | wire.GetEvents,
        attempt: Callable[[], Answer | None],
        at_deadline: Callable[[], Answer],
    ) -> None:
        """Answer as soon as there is something to return, or at the end of `wait_ms`."""
        self._try(Poll(client, request.id, attempt, at_deadline, self._deadline(request.wait_ms)))

    def _deadline(self, wait_ms: int) -> float:
        return self._clock() + min(wait_ms, WAIT_MS_MAX) / 1000

    def _hold_end(self, hold_ms: int) -> float:
        """Return a time at which many holds end together. A turn for each would cost more than its answer."""
        return math.floor(self._deadline(hold_ms) / HOLD_STEP_S) * HOLD_STEP_S

    def _try(self, poll: Poll) -> None:
        """Answer a poll when its connection is writable. If there is nothing to return then, the poll waits."""

        def make() -> Answer | None:
            answer = poll.attempt()
            if answer is not None:
                return answer
            due_at = self._due_at(poll)
            if self._clock() >= due_at:
                return poll.at_deadline()
            self._wait(poll, due_at)
            if poll.end is None:
                self._polled[poll] = None
            else:
                self._replies.traffic_of(poll.client).watches += 1
            if poll.hold_until is not None:
                self._reports.watch_waits(poll.client)
            if due_at > poll.deadline:
                self._held[poll] = None
            return None

        self._replies.answer_when_writable(poll.client, poll.request_id, make)

    def _entries(self, request: wire.GetLog) -> Answer | None:
        node = self._node
        if not 1 <= request.first <= request.last:
            message = (
                f"log entries {request.first} to {request.last}: the range must be ascending and start at 1 or later"
            )
            return Failed(request.id, ErrorCode.BAD_REQUEST, message)
        if request.first > node.commit_index:
            return None
        last = min(request.last, request.first + min(request.entries_max, LOG_ENTRIES_MAX) - 1)
        try:
            entries = self._log.read(request.first, last, min(request.bytes_max, LOG_BYTES_MAX))
        except LogCompacted as error:
            return compacted(request.id, error)
        describe = self._machine.describe if request.summaries else None
        views = list(describe_entries(entries, describe, self._log.members_before))
        if request.level <= 1:
            views = [_without_level(view) if view.entry.kind is EntryKind.LEVEL else view for view in views]
        return wire.LogResult(request.id, views, node.commit_index, self._log.first_index)

    def _no_entries(self, request: wire.GetLog) -> Answer:
        spans = self._log.spans() if request.spans else []
        return wire.LogResult(request.id, [], self._node.commit_index, self._log.first_index, spans=spans)

    def _events_after(self, client: Hashable, request: wire.GetEvents) -> wire.EventsResult | Failed:
        omitted = ""
        try:
            if request.newest is None:
                found, cursor, lost = self._events.after(request.cursor, request.types, request.limit)
            else:
                found, cursor, lost, omitted = self._events.select(
                    request.cursor, request.types, request.limit, request.newest
                )
        except ValueError as error:
            return Failed(request.id, ErrorCode.BAD_REQUEST, str(error))
        complete_since = "" if request.cursor else self._events.complete_since
        return wire.EventsResult(request.id, self._shown(client, found), cursor, lost, complete_since, omitted)

    def _new_events(self, client: Hashable, request: wire.GetEvents) -> Answer | None:
        answer = self._events_after(client, request)
        if request.newest is not None:
            # A selection never waits, so that no later turn repeats its work.
            return answer
        return answer if isinstance(answer, Failed) or answer.events or answer.lost else None


def _without_level(view: LogEntryView) -> LogEntryView:
    """Return a LEVEL entry for a client that does not know this kind."""
    return replace(view, entry=replace(view.entry, kind=EntryKind.NOOP))
