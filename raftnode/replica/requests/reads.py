"""Serves linearizable reads with the read index (thesis 6.4), which needs no log entry and no fsync.

    add() -> wait for a leader -> open_barrier() -> one barrier for all -> confirmed() -> wait for its index -> served
                   ^                                      |
                   +------------- aborted() --------------+

All reads of a turn share one barrier: one call of `RaftNode.read_index()`. The core confirms the barrier with the read
index, which is its commit index at that time. What could make a read stale, and what prevents it:

- Another node has become the leader. The core confirms a barrier only when a quorum has answered a round of heartbeats
  that began after the barrier. No clock is involved, so a paused leader is safe too.
- A read joins a barrier whose round began before the read arrived. Barriers never grow: a later read gets a new one.
- A new leader does not know yet which entries are committed. The core first commits an entry of its own term.
- The machine lags behind the commit index. A confirmed read waits until its read index is applied.
- A majority of embedded nodes has lost its data. Its leader confirms no read until it has met every founder.

If leadership is lost and regained, a read gets a new barrier. Its deadline still counts from its arrival.
"""

from collections.abc import Hashable, Iterable, Iterator
from functools import partial

import msgspec

from raftnode.core.errors import NotLeader, ProposalRejected
from raftnode.core.types import NodeRole
from raftnode.machine.protocol import CommandRefused
from raftnode.machine.sessions.machine import SessionMachine
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.membership.write_gate import WriteGate
from raftnode.replica.requests.expiry import Expiry
from raftnode.replica.requests.replies import Replies, memory_short, refusal
from raftnode.storage.wal import LogFullError
from raftnode.wire.client import Answer, ErrorCode, EvaluateWrite, GetLeases, GetTtl, KeepAlive, Read, ReadResult
from raftnode.wire.traffic import REQUEST_S

LinearizableRequest = Read | EvaluateWrite | KeepAlive | GetTtl | GetLeases


class WaitingRead(msgspec.Struct, gc=False):
    """A read that is not answered yet."""

    client: Hashable
    request: LinearizableRequest
    deadline: float
    settled_in: int = 0
    """The term in which `Expiry.settle()` was called for this KeepAlive; 0: it was not."""


class Reads(Component):
    """The linearizable reads of a replica that are not answered yet.

    Each read is in one of three lists: confirmed, in a barrier, or without a barrier. In this order, the lists have the
    reads in the order of their arrival, and so of their deadlines. A `PendingRequest` would make a read take a
    microsecond longer, which is half of its time.
    """

    def __init__(
        self, context: ReplicaContext, *, machine: SessionMachine, expiry: Expiry, gate: WriteGate, replies: Replies
    ) -> None:
        super().__init__(context)
        self._machine = machine
        self._expiry = expiry
        self._gate = gate
        self._replies = replies
        self._timer = context.timers.timer(self.expire)
        self._closed = False
        self._confirmed: list[tuple[int, list[WaitingRead]]] = []
        """The confirmed reads, with the read index, which must be applied first."""
        self._barriers: dict[int, list[WaitingRead]] = {}
        self._waiting: list[WaitingRead] = []

    def __len__(self) -> int:
        return sum(map(len, self._groups()))

    @property
    def wait_for_leader(self) -> bool:
        """Whether some reads have no barrier, so that `open_barrier()` has work as soon as a leader is known."""
        return bool(self._waiting)

    @property
    def wait_for_entries(self) -> bool:
        """Whether some reads are confirmed, but wait until their entry is applied."""
        return bool(self._confirmed)

    @property
    def barriers(self) -> tuple[int, ...]:
        """The barriers under way, oldest first."""
        return tuple(self._barriers)

    def add(self, client: Hashable, request: LinearizableRequest, since: float) -> None:
        """Take a read that arrived at `since`."""
        deadline = since + self._settings.request_timeout
        if not self._waiting:
            # Later reads have later deadlines.
            self._timer.set(deadline)
        self._waiting.append(WaitingRead(client, request, deadline))

    def open_barrier(self) -> None:
        """If this node leads, put all waiting reads under one barrier. Otherwise redirect them to a known leader."""
        if not self._waiting:
            return
        node = self._node
        if node.role is NodeRole.LEADER:
            self._barriers[node.read_index()] = self._waiting
            self._waiting = []
        elif node.leader_id is not None or self._closed:
            waiting, self._waiting = self._waiting, []
            for read in waiting:
                if node.leader_id is None:
                    self._replies.fail_stopping(read.client, read.request.id)
                else:
                    self._replies.redirect(read.client, read.request.id, node.leader_id)

    def confirmed(self, confirmed: Iterable[tuple[int, int]]) -> None:
        """Serve the reads whose barrier a quorum confirmed, once their index is applied."""
        for barrier, index in confirmed:
            reads = self._barriers.pop(barrier, None)
            if reads is not None:
                self._confirmed.append((index, reads))
        if self._confirmed:
            self._serve_confirmed()

    def aborted(self, barriers: Iterable[int]) -> None:
        """If no quorum will confirm these barriers, let their reads wait for another barrier or another leader."""
        for barrier in barriers:
            self._waiting += self._barriers.pop(barrier, [])

    def serve_local(self, client: Hashable, request: Read) -> None:
        """Answer a read from this node's state. If no leader is known, say how many entries may be missing."""
        self._counters["reads"] += 1
        self.serve(client, request, self._clock(), local=True)

    def serve(self, client: Hashable, request: LinearizableRequest, now: float, local: bool = False) -> float:
        """Answer a request from this node's state, as soon as the client's connection is writable.

        More entries may be applied by then. This is correct, because the answer is never older than the request.

        Returns the time afterward. It is the next read's `now`, so that each read of a batch reads the clock only once.
        """
        replies = self._replies
        if replies.may_make(client, now):
            replies.answer(client, self._answer_to(request, local))
        else:
            replies.defer(client, request.id, partial(self._answer_to, request, local))
        # `count_work()` checks this too, but every get comes through here.
        if (ended := self._clock()) - now > REQUEST_S:
            replies.count_work(client, ended - now)
        return ended

    def _answer_to(self, request: LinearizableRequest, local: bool) -> Answer:
        try:
            if isinstance(request, Read):
                result = self._machine.query(request.query)
            elif isinstance(request, KeepAlive):
                return self._expiry.answer(request)
            elif isinstance(request, GetTtl | GetLeases):
                return self._expiry.read_ttl(request)
            else:
                result = self._machine.evaluate(request.command)
            node = self._node
            unapplied = node.last_log_index - node.last_applied if local and node.leader_id is None else 0
            return ReadResult(request.id, node.last_applied, result, unapplied)
        except CommandRefused as error:
            return refusal(request.id, error)
        except MemoryError:
            return memory_short(request.id)

    def close(self) -> None:
        """Stop waiting for another leader, because this node is stopping."""
        self._closed = True

    def leadership_lost(self) -> None:
        """Shorten the deadlines, because another leader must be found in time."""
        deadline = self._clock() + self._settings.no_leader_timeout
        for reads in self._groups():
            for read in reads:
                read.deadline = min(read.deadline, deadline)
        self._timer.set(deadline)

    def expire(self, now: float) -> None:
        """Answer the reads whose deadline has passed. A read changes nothing, so a client can send it again."""
        first = self._next_deadline()
        if first is None or first > now:
            if first is not None:
                self._timer.set(first)
            return
        for index, reads in self._confirmed:
            self._fail_overdue(
                reads, now, ErrorCode.TIMED_OUT, f"entry {index} was not applied here before the timeout"
            )
        self._confirmed = [(index, reads) for index, reads in self._confirmed if reads]
        for barrier, reads in list(self._barriers.items()):
            self._fail_overdue(
                reads, now, ErrorCode.NO_LEADER, "timed out waiting for a quorum to confirm this node's leadership"
            )
            if not reads:
                del self._barriers[barrier]
        self._fail_overdue(self._waiting, now, ErrorCode.NO_LEADER, self._replies.no_leader_reason)
        if (deadline := self._next_deadline()) is not None:
            self._timer.set(deadline)

    def _next_deadline(self) -> float | None:
        first = next((reads for reads in self._groups() if reads), None)
        return None if first is None else first[0].deadline

    def fail_all(self) -> None:
        """Answer everything that still waits, because this node is stopping."""
        waiting = [read for reads in self._groups() for read in reads]
        self._confirmed, self._barriers, self._waiting = [], {}, []
        for read in waiting:
            self._replies.fail_stopping(read.client, read.request.id)

    def _groups(self) -> Iterator[list[WaitingRead]]:
        yield from (reads for _, reads in self._confirmed)
        yield from self._barriers.values()
        yield self._waiting

    def _serve_confirmed(self) -> None:
        applied = self._node.last_applied
        now = self._replies.begin_slice()
        waiting: list[tuple[int, list[WaitingRead]]] = []
        for index, reads in self._confirmed:
            if index > applied:
                waiting.append((index, reads))
            elif self._gate.unmet_founders:
                for read in reads:
                    self._replies.fail(read.client, read.request.id, ErrorCode.BUSY, self._gate.reason)
            else:
                self._counters["reads"] += len(reads)
                for read in reads:
                    request = read.request
                    if type(request) is KeepAlive:
                        if later := self._settle(read, request):
                            waiting.append((later, [read]))
                        now = self._clock()
                    else:
                        now = self.serve(read.client, request, now)
        self._confirmed = waiting

    def _settle(self, read: WaitingRead, request: KeepAlive) -> int:
        """Answer a confirmed renewal, or return the entry that it must wait for."""
        try:
            if read.settled_in not in (0, self._node.current_term):
                # Another leader's entry may have taken the place of the one that it waited for.
                raise NotLeader(self._node.leader_id)
            later = 0 if read.settled_in else self._expiry.settle(request)
        except NotLeader:
            # Like a read without a barrier: it is redirected, or waits for another leader.
            read.settled_in = 0
            self._waiting.append(read)
            return 0
        except LogFullError:
            self._replies.fail_no_space(read.client, request.id)
            return 0
        except ProposalRejected as error:
            self._replies.fail(read.client, request.id, ErrorCode.BUSY, str(error))
            return 0
        read.settled_in = self._node.current_term
        if later > self._node.last_applied:
            return later
        # The answer is small, and must not be deferred: a deposed leader forgets which ends are under way.
        self._replies.answer(read.client, self._answer_to(request, False))
        return 0

    def _fail_overdue(self, reads: list[WaitingRead], now: float, code: ErrorCode, message: str) -> None:
        """Answer the reads whose deadline has passed. They come first in `reads`."""
        count = next((at for at, read in enumerate(reads) if read.deadline > now), len(reads))
        overdue = reads[:count]
        del reads[:count]
        for read in overdue:
            self._replies.fail(read.client, read.request.id, code, message)
