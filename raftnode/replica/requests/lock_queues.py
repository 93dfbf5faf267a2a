"""Lets the waiters for a lock take turns, in the order of their arrival.

    AwaitLock -> a place in the queue -> a slot is free: LockTurn names it -> the waiter creates the key with a Write
        ^                 |
        +-- wait_ms is over: LockTurn without a slot

The queues are only in the leader's memory, and only decide who tries next. The conditions of the Write decide who holds
the lock. So a lost queue, or a client that does not queue, costs fairness but never safety.

A waiter asks again about once a second, and names its place. If it stays away for ABSENT_SECONDS, the next waiter gets
its turn. If the absent waiter returns later, even to another leader, it gets its place back.
"""

from bisect import insort
from collections import Counter
from collections.abc import Hashable
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import count
from operator import attrgetter
from typing import Final

from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.kv.slots import FreeSlot, Slots
from raftnode.machine.kv.watch import KvWatch
from raftnode.machine.protocol import CommandRefused, LevelNeeded
from raftnode.machine.sessions.machine import SessionMachine
from raftnode.replica.component import ReplicaContext
from raftnode.replica.requests.pending import PendingRequest, PendingRequests
from raftnode.replica.requests.polls import WAIT_MS_MAX
from raftnode.replica.requests.replies import Replies, refusal
from raftnode.replica.timers import Timer
from raftnode.wire import kv
from raftnode.wire.client import AwaitLock, ErrorCode, LockTurn
from raftnode.wire.slots import HOLDERS, slot_key, slot_numbers, slots_over_limit

ABSENT_SECONDS: Final = 0.75
"""How long after an answer a waiter keeps its place, and the slot that the answer named."""


@dataclass(slots=True, eq=False)
class Waiter:
    """A place in a queue."""

    queue: LockQueue
    place: tuple[int, int]
    slots: int
    poll: LockPoll | None = None
    """Its open request. Between two requests it has an `absence` instead."""
    absence: Timer | None = None
    offered: bytes = b""
    """The slot that its last answer named."""


@dataclass(slots=True, eq=False)
class LockPoll(PendingRequest):
    """A waiter's open request."""

    request: AwaitLock
    waiter: Waiter


@dataclass(slots=True, eq=False)
class LockQueue:
    """The waiters for one lock."""

    key: bytes
    waiters: list[Waiter] = field(default_factory=list)
    """In the order of their places."""
    by_place: dict[tuple[int, int], Waiter] = field(default_factory=dict)
    by_slots: Counter[int] = field(default_factory=Counter)
    """How many waiters allow each number of slots."""
    offers: dict[bytes, Waiter] = field(default_factory=dict)
    states: dict[int, Slots] = field(default_factory=dict)
    """The lock's state for each number of slots, until `watch` reports a change."""
    watch: KvWatch | None = None


class LockQueues(PendingRequests[LockPoll]):
    """The queues of all locks that have waiters, while this node leads."""

    def __init__(self, context: ReplicaContext, *, machine: SessionMachine, replies: Replies) -> None:
        super().__init__(context, replies)
        self._machine = machine.inner if isinstance(machine.inner, KvMachine) else KvMachine()
        self._queues: dict[bytes, LockQueue] = {}
        self._numbers = count(1)
        self.changed: list[LockQueue] = []
        """The queues whose keys have changed in this turn."""

    def wait(self, client: Hashable, request: AwaitLock) -> None:
        """Answer when it is this waiter's turn, or at the end of its `wait_ms`."""
        if not self._admits(client, request):
            return
        if request.place is None:
            self._tell(client, request, (0, 0), self._slots(request).find_free(()))
            return
        waiter = self._enter(request, request.place)
        waiter.poll = LockPoll(client, request.id, request, waiter)
        self._wait(waiter.poll, self._clock() + min(request.wait_ms, WAIT_MS_MAX) / 1000)
        self._serve(waiter.queue)

    def _admits(self, client: Hashable, request: AwaitLock) -> bool:
        """Return whether this request can wait. If not, answer it, because its write would be refused."""
        if self._node.last_applied < self._node.term_start_index:
            self._replies.fail(client, request.id, ErrorCode.BUSY, "this leader has not applied the whole log yet")
            return False
        if reason := slots_over_limit(request.key, request.slots):
            self._replies.fail(client, request.id, ErrorCode.TOO_LARGE, reason)
            return False
        try:
            # The write raises the feature level.
            with suppress(LevelNeeded):
                longest = slot_key(request.key, slot_numbers(request.slots)[-1])
                self._machine.check(kv.encode(kv.PutExpiring(longest, b"", request.ttl_ms)))
        except CommandRefused as error:
            self._replies.answer(client, refusal(request.id, error))
            return False
        return True

    def _enter(self, request: AwaitLock, place: tuple[int, int]) -> Waiter:
        """Return a new waiter at this place, or at the end of the queue if it has no valid one."""
        term = self._node.current_term
        if not 0 < place[0] <= term:
            place = term, next(self._numbers)
        if (queue := self._queues.get(request.key)) is None:
            queue = self._queues[request.key] = LockQueue(request.key)
            self._watch(queue)
        former, waiter = queue.by_place.get(place), Waiter(queue, place, request.slots)
        insort(queue.waiters, waiter, key=attrgetter("place"))
        queue.by_slots[waiter.slots] += 1
        if former is not None and former.poll is not None:
            # The client has given up on that request.
            self._tell(former.poll.client, former.poll.request, place, None)
            self._remove(former.poll)
        elif former is not None:
            self._leave(former)
        queue.by_place[place] = waiter
        return waiter

    def _leave(self, waiter: Waiter) -> None:
        queue = waiter.queue
        if waiter.absence is not None:
            waiter.absence.cancel()
        queue.waiters.remove(waiter)
        del queue.by_place[waiter.place]
        queue.by_slots -= {waiter.slots: 1}
        queue.offers.pop(waiter.offered, None)
        if not queue.waiters:
            del self._queues[queue.key]
            assert queue.watch is not None, "every queue watches its keys"
            queue.watch.end()

    def _watch(self, queue: LockQueue) -> None:
        query = kv.encode(kv.Changes(queue.key, self._machine.revision))
        queue.watch = self._machine.watch(query, lambda: self.changed.append(queue))
        queue.watch.look()

    def serve_changed(self) -> None:
        """Offer the slots that have become free. Called at the end of a turn."""
        changed, self.changed = self.changed, []
        for queue in changed:
            queue.states.clear()
            # If another client was faster than such a waiter, the waiter returns to its place.
            for waiter in [waiter for key, waiter in queue.offers.items() if self._machine.revisions(key)[0]]:
                self._leave(waiter)
            if queue.waiters:
                self._watch(queue)
                self._serve(queue)

    def _serve(self, queue: LockQueue) -> None:
        """Offer each free slot to the first waiter that can use it. A waiter between two requests reserves it."""
        reserved = set(queue.offers)
        blocked: set[int] = set()
        for waiter in queue.waiters:
            if len(blocked) == len(queue.by_slots):
                break
            if waiter.offered or waiter.slots in blocked:
                continue
            if (free := self._state(queue, waiter.slots).find_free(reserved)) is None:
                blocked.add(waiter.slots)
                continue
            reserved.add(free.key)
            if waiter.poll is not None:
                waiter.offered, queue.offers[free.key] = free.key, waiter
                self._answer_poll(waiter.poll, free)

    def _state(self, queue: LockQueue, slots: int) -> Slots:
        if slots not in queue.states:
            queue.states[slots] = Slots(self._machine, queue.key, slots)
        return queue.states[slots]

    def _slots(self, request: AwaitLock) -> Slots:
        queue = self._queues.get(request.key)
        return Slots(self._machine, request.key, request.slots) if queue is None else self._state(queue, request.slots)

    def _answer_poll(self, poll: LockPoll, free: FreeSlot | None) -> None:
        """Answer an open request. Its waiter keeps its place for a moment if it is expected back."""
        waiter = poll.waiter
        self._tell(poll.client, poll.request, waiter.place, free)
        if free is not None or poll.request.stays:
            waiter.poll, waiter.absence = None, self._timers.timer(lambda now: self._give_up(waiter))
            waiter.absence.set(self._clock() + ABSENT_SECONDS)
        self._remove(poll)

    def _give_up(self, waiter: Waiter) -> None:
        self._leave(waiter)
        self._serve(waiter.queue)

    def _tell(self, client: Hashable, request: AwaitLock, place: tuple[int, int], free: FreeSlot | None) -> None:
        if free is not None:
            self._replies.answer(client, LockTurn(request.id, place, [], free.key, free.guard))
        else:
            # The holders' values may be large.
            self._replies.answer_when_writable(client, request.id, lambda: self._taken(request, place))

    def _taken(self, request: AwaitLock, place: tuple[int, int]) -> LockTurn:
        holders = self._slots(request).holders(request.seen_revision)
        locks = tuple(item.key for item in holders if self._machine.times.origin(item.key) in HOLDERS)
        return LockTurn(request.id, place, holders, locks=locks)

    def _expired(self, pending: LockPoll) -> None:
        self._answer_poll(pending, None)

    def _removed(self, pending: LockPoll) -> None:
        # No slot was free for this waiter, so its leaving frees none for the others.
        if pending.waiter.poll is pending:
            self._leave(pending.waiter)

    def leadership_lost(self) -> None:
        """Send the waiters to the next leader."""
        for poll in self.waiting:
            self._fail(poll, ErrorCode.NOT_LEADER, f"{self._address_book.own_name} is no longer the leader")
        for queue in list(self._queues.values()):
            for waiter in list(queue.waiters):
                self._leave(waiter)
