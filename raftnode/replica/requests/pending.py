"""Keeps pending requests, and answers each exactly once.

For speed or simplicity, three kinds wait elsewhere: writes in `writes.py`, linearizable reads in `reads.py`, and
answers to clients that read slowly in `replies.py`.
"""

from collections.abc import Hashable
from dataclasses import dataclass

from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.requests.replies import Replies
from raftnode.replica.timers import NEVER, Timer
from raftnode.wire.client import NOT_DONE, Answer, ErrorCode, Failed


@dataclass(slots=True, eq=False)
class PendingRequest:
    """A request that waits. Subclasses add the data for the answer."""

    client: Hashable
    request_id: int


class PendingRequests[PendingT: PendingRequest](Component):
    """A component whose requests wait.

    It answers a request with `_answer()`, and defines in `_expired()` how a request ends at its deadline.
    """

    unanswered = NOT_DONE
    """The outcome of a request that still waits when the node stops."""

    def __init__(self, context: ReplicaContext, replies: Replies) -> None:
        super().__init__(context)
        self._replies = replies
        self._timers = context.timers
        self.timer_of: dict[PendingT, Timer] = {}
        """The requests that wait, each with the timer for its deadline."""
        self._of_client: dict[Hashable, dict[PendingT, None]] = {}

    def __len__(self) -> int:
        return len(self.timer_of)

    @property
    def waiting(self) -> list[PendingT]:
        """The requests that wait, the oldest first."""
        return list(self.timer_of)

    def take_all(self) -> list[PendingT]:
        """Remove and return every request, the oldest first. The caller answers them."""
        requests = self.waiting
        for pending in requests:
            self._remove(pending)
        return requests

    def forget(self, client: Hashable) -> None:
        """Drop the requests of a client that is gone."""
        for pending in list(self._of_client.get(client, ())):
            self._remove(pending)

    def cap_deadlines(self, deadline: float) -> None:
        """Let no request wait longer than until `deadline`."""
        for timer in self.timer_of.values():
            timer.set(deadline)

    def close(self) -> None:
        """Answer every request: this node is stopping."""
        for pending in self.take_all():
            self._replies.fail_stopping(pending.client, pending.request_id, self.unanswered)

    def _wait(self, pending: PendingT, deadline: float = NEVER) -> None:
        """Let a request wait until it is answered or removed; at the deadline, call `_expired()`."""
        self.timer_of[pending] = timer = self._timers.timer(lambda now: self._expired(pending))
        timer.set(deadline)
        self._of_client.setdefault(pending.client, {})[pending] = None

    def _answer(self, pending: PendingT, answer: Answer) -> None:
        """Answer a request that waits."""
        self._remove(pending)
        self._replies.answer(pending.client, answer)

    def _fail(self, pending: PendingT, code: ErrorCode, message: str, outcome: str = NOT_DONE) -> None:
        self._answer(pending, Failed(pending.request_id, code, message, outcome))

    def _remove(self, pending: PendingT) -> None:
        """Remove a waiting request. Raises KeyError if it does not wait, because it was already answered."""
        self.timer_of.pop(pending).cancel()
        others = self._of_client[pending.client]
        del others[pending]
        if not others:
            del self._of_client[pending.client]
        self._removed(pending)

    def _expired(self, pending: PendingT) -> None:
        """Called when a request has waited until its deadline. It goes on waiting unless this removes it."""

    def _removed(self, pending: PendingT) -> None:
        """Called when a request no longer waits, for any reason."""
