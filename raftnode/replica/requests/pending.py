"""Keeps requests that wait. Each is a ticket until it is answered, exactly once.

For speed or simplicity, three kinds wait elsewhere: writes in `writes.py`, linearizable reads in `reads.py`, and
answers to clients that read slowly in `replies.py`.
"""

from collections.abc import Hashable
from dataclasses import dataclass
from typing import Generic, TypeVar

from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.requests.replies import Replies
from raftnode.replica.timers import NEVER, Timer
from raftnode.wire.client import NOT_DONE, Answer, ErrorCode, Failed


@dataclass(slots=True, eq=False)
class PendingRequest:
    """A request that waits. Subclasses add the data for the answer."""

    client: Hashable
    request_id: int


TicketT = TypeVar("TicketT", bound=PendingRequest)


class PendingRequests(Component, Generic[TicketT]):
    """A part of the replica whose requests wait.

    It answers a request with `_answer()`, and defines in `_expired()` how a request ends at its deadline.
    """

    unanswered = NOT_DONE
    """The outcome of a request that still waits when the node stops."""

    def __init__(self, home: ReplicaContext, replies: Replies) -> None:
        super().__init__(home)
        self._replies = replies
        self._timers = home.timers
        self.alarms: dict[TicketT, Timer] = {}
        """The requests that wait, each with the alarm for its deadline."""
        self._of_client: dict[Hashable, dict[TicketT, None]] = {}

    def __len__(self) -> int:
        return len(self.alarms)

    @property
    def waiting(self) -> list[TicketT]:
        """The requests that wait, the oldest first."""
        return list(self.alarms)

    def take_all(self) -> list[TicketT]:
        """Remove and return every request, the oldest first. The caller answers them."""
        tickets = self.waiting
        for ticket in tickets:
            self._remove(ticket)
        return tickets

    def forget(self, client: Hashable) -> None:
        """Drop the requests of a client that is gone."""
        for ticket in list(self._of_client.get(client, ())):
            self._remove(ticket)

    def cap_deadlines(self, deadline: float) -> None:
        """Let no request wait longer than until `deadline`."""
        for alarm in self.alarms.values():
            alarm.set(deadline)

    def close(self) -> None:
        """Answer every request: this node is stopping."""
        for ticket in self.take_all():
            self._replies.fail_stopping(ticket.client, ticket.request_id, self.unanswered)

    def _wait(self, ticket: TicketT, deadline: float = NEVER) -> None:
        """Let a request wait until it is answered or removed; at the deadline, call `_expired()`."""
        self.alarms[ticket] = alarm = self._timers.alarm(lambda now: self._expired(ticket))
        alarm.set(deadline)
        self._of_client.setdefault(ticket.client, {})[ticket] = None

    def _answer(self, ticket: TicketT, answer: Answer) -> None:
        """Answer a request that waits."""
        self._remove(ticket)
        self._replies.answer(ticket.client, answer)

    def _fail(self, ticket: TicketT, code: ErrorCode, message: str, outcome: str = NOT_DONE) -> None:
        self._answer(ticket, Failed(ticket.request_id, code, message, outcome))

    def _remove(self, ticket: TicketT) -> None:
        """Remove a waiting request. Raises KeyError if it does not wait, because it was already answered."""
        self.alarms.pop(ticket).cancel()
        others = self._of_client[ticket.client]
        del others[ticket]
        if not others:
            del self._of_client[ticket.client]
        self._removed(ticket)

    def _expired(self, ticket: TicketT) -> None:
        """Called when a request has waited until its deadline. It goes on waiting unless this removes it."""

    def _removed(self, ticket: TicketT) -> None:
        """Called when a request no longer waits, for any reason."""
