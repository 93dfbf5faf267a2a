"""Flow control of an accepted connection: no client can make the node hold more and more data.

The node stops reading from the socket. The kernel's buffers then fill, and TCP stops the sender. Reading resumes when
every reason has ended:

    reason                begins                                           ends
    UNANSWERED_REQUESTS   too many requests are in flight (`inflight.py`)  some are answered
    UNREAD_ANSWERS        the write buffer exceeds PAUSE_BYTES             the client has read most of it
    SHARED_BUDGET         clients use too much (`buffer_budget.py`)        others have finished their frames
    HANDSHAKE             a TLS handshake is queued (`tls/handshakes.py`)  its step is done
    DRAINING              the connection must close                        never

Requests that were already read could still produce many large answers. So the replica asks `is_writable()` before it
makes the answer to a read, and defers the answer while the client is behind (`replica/requests/replies.py`).
If a client reads nothing for WRITE_TIMEOUT, its connection is closed.

The first three reasons do not apply to members, because a paused member would delay heartbeats. The leader limits what
it sends to them (`core/progress.py`). Writes of all clients together are limited in `replica/requests/writes.py`.
"""

import asyncio
import enum


class Pause(enum.Enum):
    """A reason not to read from a connection."""

    UNANSWERED_REQUESTS = enum.auto()
    UNREAD_ANSWERS = enum.auto()
    SHARED_BUDGET = enum.auto()
    HANDSHAKE = enum.auto()
    DRAINING = enum.auto()


class FlowControl:
    """Whether one connection may read, and whether it may write more."""

    __slots__ = ("_transport", "has_deferred_answers", "is_write_buffer_full", "pauses")

    def __init__(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        self.pauses: set[Pause] = set()
        """Why the connection is not read; empty: it is read."""
        self.is_write_buffer_full = False
        self.has_deferred_answers = False
        """Whether the replica has deferred answers until the connection is writable."""

    def set_paused(self, reason: Pause, applies: bool) -> None:
        """Add or remove a reason. The first reason pauses reading, and removing the last one resumes it."""
        was_paused = bool(self.pauses)
        if applies:
            self.pauses.add(reason)
        else:
            self.pauses.discard(reason)
        if was_paused == bool(self.pauses) or self._transport.is_closing():
            return
        if applies:
            self._transport.pause_reading()
        else:
            self._transport.resume_reading()
