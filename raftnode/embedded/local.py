"""The program's requests to its own node. They need no socket, and pass between the threads in batches."""

import asyncio
import time
from collections.abc import Callable, Sequence
from typing import Any, ClassVar, Final, Protocol

import msgspec

from raftnode.client.connections.timeouts import Timeouts
from raftnode.client.deadline import Deadline
from raftnode.client.errors import ConnectionFailed
from raftnode.core.messages import AppendEntriesResponse
from raftnode.daemon.loop import Runtime
from raftnode.wire.client import Answer, AnyRequest
from raftnode.wire.peer import SentResponse

ABANDONED_MAX: Final = 10_000
"""How many requests may wait for a stuck node after their deadlines. Further ones are not sent."""

WOKEN_AT_ONCE: Final = 100
"""How many callers go on in one turn of the program's loop. Its sockets and timers wait until all of them have run."""


class LocalCall(msgspec.Struct, eq=False, gc=False):
    """A request of the program to its own node. For the replica, it is a client that makes one request."""

    caller: ClassVar[None] = None

    request: AnyRequest
    future: asyncio.Future[Any]
    answer: Answer | None = None

    def __str__(self) -> str:
        return "local"


class LocalNode(Protocol):
    """The program's own node, as the program's loop uses it."""

    @property
    def address(self) -> str:
        """The node's address, for error messages."""

    def submit(self, calls: list[LocalCall]) -> None:
        """Give a batch of calls to the node's thread."""


class LocalCalls:
    """The side of the program's loop."""

    def __init__(self, node: LocalNode) -> None:
        self._loop = asyncio.get_running_loop()
        self._node = node
        self._timeouts = Timeouts(self._loop, self._silence)
        self._unsent: list[LocalCall] = []
        self._answered: list[LocalCall] = []
        """The calls whose callers are not woken yet."""
        self._unanswered = 0
        """How many calls the node has not answered, including those whose callers gave up."""

    def send(self, request: AnyRequest, deadline: Deadline) -> asyncio.Future[Any]:
        """Send a request, together with all others of this turn of the loop. Return the future of its answer.

        Both this method and the future raise ConnectionFailed.
        """
        if self._unanswered >= ABANDONED_MAX and self._unanswered - len(self._timeouts) >= ABANDONED_MAX:
            reason = f"this node has not answered {self._unanswered} requests: its disk may hang"
            raise ConnectionFailed(self._node.address, reason)
        future = self._loop.create_future()
        if not self._unsent:
            self._loop.call_soon(self._send_all)
        self._unsent.append(LocalCall(request, future))
        self._unanswered += 1
        self._timeouts.add(future, deadline)
        return future

    def _send_all(self) -> None:
        calls, self._unsent = self._unsent, []
        self._node.submit(calls)

    def deliver(self, calls: Sequence[LocalCall]) -> None:
        """Wake the callers of answered calls, in order."""
        self._unanswered -= len(calls)
        for call in calls:
            self._timeouts.discard(call.future)
        is_waking = bool(self._answered)
        self._answered += calls
        if not is_waking:
            self._wake()

    def _wake(self) -> None:
        for call in self._answered[:WOKEN_AT_ONCE]:
            if not call.future.done():
                call.future.set_result(call.answer)
        del self._answered[:WOKEN_AT_ONCE]
        if self._answered:
            self._loop.call_soon(self._wake)

    def fail_all(self) -> None:
        """End every wait for an answer."""
        self._timeouts.expire_all()

    def _silence(self, deadline: Deadline) -> ConnectionFailed:
        return ConnectionFailed(self._node.address, f"{deadline.silence()} from this program's node", sent=True)


class LocalRuntime(Runtime):
    """The side of the node's thread: a runtime that also takes the program's calls."""

    after_turn: Callable[[list[LocalCall]], None]

    def __init__(self, **arguments: Any) -> None:
        super().__init__(**arguments)
        self._answered: list[LocalCall] = []
        self._last_response: tuple[int, AppendEntriesResponse] | None = None
        self._repeat_at = 0.0
        self.answer, self.is_writable = self._answer, self._is_writable

    @property
    def is_running(self) -> bool:
        """Whether the replica may still be used."""
        return not self._stopped

    async def drain(self) -> None:
        """Accept no more connections, before `stop()`."""
        for listener in (self._listener, *self._further):
            await listener.drain()

    def close_port(self) -> None:
        """Close the port, also if the node could not start."""
        self._stop_listening()

    def send_response(self, peer: int, message: SentResponse) -> None:
        if type(message) is AppendEntriesResponse:
            self._last_response = (peer, message) if message.success else None
        super().send_response(peer, message)

    def keep_alive(self) -> None:
        """Prevent an election during long work in a turn. Call it often.

        A leader repeats its heartbeats, and a follower its last acknowledgement, or else check-quorum would depose
        its leader. A network may also deliver a message twice, so this confirms no further entry, read or lease.
        """
        self._replica.send_due_heartbeats()
        if self._last_response is not None and (now := time.monotonic()) >= self._repeat_at:
            self._repeat_at = now + self.heartbeat_interval
            self.send_response(*self._last_response)

    def local_requests(self, calls: list[LocalCall]) -> None:
        """Queue the program's requests for the next turn."""
        for call in calls:
            self._replica.receive_client(call, call.request)
        self._schedule_turn()

    def _answer(self, client: Any, answer: Answer) -> None:
        if type(client) is LocalCall:
            client.answer = answer
            self._answered.append(client)
        else:
            client.answer(answer)

    def _is_writable(self, client: Any) -> bool:
        return type(client) is LocalCall or bool(client.is_writable())

    def _end_turn(self) -> None:
        super()._end_turn()
        answered, self._answered = self._answered, []
        self._call(lambda: self.after_turn(answered))
