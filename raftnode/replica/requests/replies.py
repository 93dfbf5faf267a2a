"""Sends the answers to requests. Defers large answers while a client reads slowly or the turn is long."""

from collections import deque
from collections.abc import Callable, Hashable
from typing import Final

from raftnode.core.errors import LogCompacted, StorageError
from raftnode.core.types import NodeId
from raftnode.machine.protocol import CommandRefused
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.timers import NEVER
from raftnode.storage.segment import damage_summary
from raftnode.wire.client import NOT_DONE, Answer, ErrorCode, Failed
from raftnode.wire.codes import Refusal
from raftnode.wire.limits import Limit
from raftnode.wire.traffic import REQUEST_S, Traffic

SLICE_SECONDS: Final = 0.01
"""How long each part of a turn may make answers. The rest waits for the next turn, so that heartbeats are sent."""

Make = Callable[[], Answer | None]
"""Makes an answer, or returns None if the request goes on waiting and is answered later."""

OnAnswer = Callable[[Answer | None], None]
"""Called with the answer to a request, or with None if the client disconnected first."""


class Replies(Component):
    """Answers clients. Every request gets exactly one answer.

    Requests that read the state are answered with `answer_when_writable()`. However many requests a client sends, only
    one large answer can wait until the client reads it, and the node works on answers only for a slice of time.
    """

    def __init__(
        self,
        context: ReplicaContext,
        on_unreadable: Callable[[StorageError], None] = lambda error: None,
        traffic_of: Callable[[Hashable], Traffic] = lambda client: Traffic(),
    ) -> None:
        """`on_unreadable(error)` is called if an answer needs data that the disk no longer has as it was written."""
        super().__init__(context)
        self._deferred: dict[Hashable, deque[tuple[int, Make]]] = {}
        """The answers to make later, for each client in the order of its requests."""
        self._followed: dict[tuple[Hashable, int], OnAnswer] = {}
        self._on_unreadable = on_unreadable
        self.traffic_of = traffic_of
        """Returns a client's row in `raftctl clients`."""
        self._slice_end = NEVER
        self.slice_count = 0
        """How many slices have begun. No request arrives during a slice, because each turn begins a new one."""
        self.has_work = False
        """Whether some answers wait only for the next slice of time."""

    def who_is(self, client: Hashable) -> dict[str, str]:
        """Return how events describe a client: its address, and its name if it proved one."""
        caller = self._transport.caller(client)
        return {"client": str(client)} | ({"caller": str(caller.identity)} if caller is not None else {})

    def __len__(self) -> int:
        return sum(map(len, self._deferred.values()))

    def begin_slice(self, seconds: float = SLICE_SECONDS) -> float:
        """Begin a slice of time, in which answers may be made. Return the present time."""
        now = self._clock()
        self._slice_end = now + seconds
        self.slice_count += 1
        return now

    @property
    def slice_is_over(self) -> bool:
        """Whether no more answers may be made before the next slice."""
        return self._clock() > self._slice_end

    def answer_when_writable(self, client: Hashable, request_id: int, make: Make) -> None:
        """Answer with what `make` returns, once the client has read enough of its earlier answers."""
        if not self.may_make(client, self._clock()):
            self.defer(client, request_id, make)
        elif (answer := self.made(client, request_id, make)) is not None:
            self.answer(client, answer)

    def answer_next_turn(self, client: Hashable, request_id: int, make: Make) -> None:
        """Answer with what `make` returns in the next turn, or later if the turn is long or the client is slow."""
        self.defer(client, request_id, make)
        self.has_work = True

    def may_make(self, client: Hashable, now: float) -> bool:
        """Return whether another answer to `client` may be made `now`. If not, call `defer()`."""
        if client in self._deferred:
            return False
        if now > self._slice_end:
            self.has_work = True
            return False
        return self._transport.is_writable(client)

    def defer(self, client: Hashable, request_id: int, make: Make) -> None:
        """Make an answer after the client's earlier ones, once its connection is writable and a turn has time."""
        self._deferred.setdefault(client, deque()).append((request_id, make))

    def is_writable(self, client: Hashable) -> bool:
        """Return whether a client has read enough for another answer. If not, a turn follows as soon as it has."""
        return client not in self._deferred and self._transport.is_writable(client)

    def resume(self) -> None:
        """Begin a turn's first slice, and make the deferred answers to writable connections, round-robin."""
        self.begin_slice()
        self.has_work = False
        if not self._deferred:
            return
        clients = deque(self._deferred)
        while clients:
            if self.slice_is_over:
                self.has_work = True
                return
            client = clients.popleft()
            if self._transport.is_writable(client):
                requests = self._deferred.pop(client)
                request_id, make = requests.popleft()
                if requests:
                    # Put this client last, also for the next slice.
                    self._deferred[client] = requests
                    clients.append(client)
                if (answer := self.made(client, request_id, make)) is not None:
                    self.answer(client, answer)

    def made(self, client: Hashable, request_id: int, make: Make) -> Answer | None:
        """Return what `make` returns, or a failure if memory is short or the data is damaged.

        Both errors end only the request, not the node, because the node itself may never need this data again.
        """
        began = self._clock()
        try:
            return make()
        except MemoryError:
            return memory_short(request_id)
        except StorageError as error:
            self._on_unreadable(error)
            return unreadable(request_id, error)
        finally:
            self.count_work(client, self._clock() - began)

    def count_work(self, client: Hashable, seconds: float) -> None:
        """Count a step of a client's request, if it took longer than a small request does."""
        if seconds > REQUEST_S:
            self.traffic_of(client).work_s += seconds

    def forget(self, client: Hashable) -> None:
        """Drop the deferred answers of a disconnected client."""
        self._deferred.pop(client, None)
        for key in [key for key in self._followed if key[0] == client]:
            self._followed.pop(key)(None)

    def fail_deferred(self) -> None:
        """Answer all deferred requests, because this node is stopping."""
        deferred, self._deferred = self._deferred, {}
        for client, requests in deferred.items():
            for request_id, _ in requests:
                self.fail_stopping(client, request_id)

    def follow(self, client: Hashable, request_id: int, on_answer: OnAnswer) -> None:
        """Call `on_answer` once, with the answer to a request that is not answered yet."""
        self._followed[client, request_id] = on_answer

    def answer(self, client: Hashable, answer: Answer) -> None:
        """Give a client its answer."""
        if self._followed and (on_answer := self._followed.pop((client, answer.id), None)) is not None:
            on_answer(answer)
        self._transport.answer(client, answer)

    def fail(self, client: Hashable, request_id: int, code: ErrorCode, message: str, outcome: str = NOT_DONE) -> None:
        """Answer that a request failed; `outcome` says whether it may still have taken effect."""
        self.answer(client, Failed(request_id, code, message, outcome))

    def refuse(self, client: Hashable, request_id: int, refusal: Refusal, message: str) -> None:
        """Answer that a check forbids the request, and that nothing was changed."""
        self.answer(client, refused(request_id, refusal, message))

    def fail_at_limit(self, client: Hashable, request_id: int, limit: Limit, message: str) -> None:
        """Answer BUSY at a limit that other clients can keep full, and count that for the operator.

        Backpressure that ends with the next commit or election is not counted: to its caller, that request only waits.
        """
        self.fail(client, request_id, ErrorCode.BUSY, message)
        self._transport.count_refusal(limit)

    def fail_stopping(self, client: Hashable, request_id: int, outcome: str = NOT_DONE) -> None:
        """Answer that this node is shutting down."""
        self.fail(client, request_id, ErrorCode.SHUTTING_DOWN, "this node is shutting down", outcome)

    def fail_no_space(self, client: Hashable, request_id: int) -> None:
        """Answer that this leader's disk is too full for an entry."""
        message = f"the disk of the leader, {self._address_book.own_name}, is full: free some space"
        self.fail(client, request_id, ErrorCode.NO_SPACE, message)

    @property
    def no_leader_reason(self) -> str:
        """Why no leader is known."""
        return self._address_book.no_leader_reason or "no leader answered in time"

    def redirect(self, client: Hashable, request_id: int, leader: NodeId) -> None:
        """Redirect a client to the leader."""
        address_book = self._address_book
        message = f"{address_book.own_name} is not the leader; {address_book.name_of(leader)} is"
        address = address_book.address_of(leader)
        self.answer(client, Failed(request_id, ErrorCode.NOT_LEADER, message, NOT_DONE, leader, address))


def refused(request_id: int, refusal: Refusal, message: str) -> Failed:
    """Return the answer to a request that a check forbids."""
    return Failed(request_id, ErrorCode.REFUSED, message, reason_code=refusal.value)


def refusal(request_id: int, error: CommandRefused) -> Failed:
    """Return the answer for a command or a query that the state machine does not accept."""
    code = ErrorCode.TOO_LARGE if error.too_large else ErrorCode.BAD_REQUEST
    return Failed(request_id, code, str(error), detail=error.least_ttl_ms)


def unreadable(request_id: int, error: StorageError) -> Failed:
    """Return the answer if the data for a request cannot be read from disk."""
    return refused(request_id, Refusal.DAMAGED, f"this node cannot read its stored data: {damage_summary(error)}")


def memory_short(request_id: int) -> Failed:
    """Return the answer if there is no memory for the requested one."""
    return Failed(request_id, ErrorCode.BUSY, "this node has no memory left for the response")


def compacted(request_id: int, error: LogCompacted) -> Failed:
    """Return the answer for an entry that was discarded."""
    first = error.first_available
    message = f"entry {error.requested} was compacted; the log begins at entry {first}"
    return Failed(request_id, ErrorCode.COMPACTED, message, detail=first)
