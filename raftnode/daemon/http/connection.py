"""One connection to the HTTP endpoint."""

import asyncio
from collections.abc import Iterator
from typing import Final, cast

import h11

from raftnode.daemon.http.probes import Answer, Response

CONNECTIONS_MAX: Final = 64
"""Further connections are closed at once, because a probe tries again and the node has other work."""

KEEP_ALIVE_TIMEOUT: Final = 90.0
"""How long a caller may wait before its next request. Prometheus keeps its connection, and asks once a minute."""

FIRST_REQUEST_TIMEOUT: Final = 5.0
"""How long the first request may take to arrive."""


class HttpConnection(asyncio.Protocol):
    """One connection to the HTTP endpoint."""

    _transport: asyncio.Transport
    _timer: asyncio.TimerHandle

    def __init__(self, answer: Answer, connections: set[HttpConnection], loop: asyncio.AbstractEventLoop) -> None:
        """`connections` are the server's open connections. This one adds and removes itself."""
        self._answer = answer
        self._connections = connections
        self._loop = loop
        self._http = h11.Connection(h11.SERVER)
        self._may_write = True
        self._parts: Iterator[bytes] = iter(())
        """The rest of the present answer."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's is of no class of asyncio
        self._connections.add(self)
        self._close_in(FIRST_REQUEST_TIMEOUT)
        if len(self._connections) > CONNECTIONS_MAX:
            self._transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._timer.cancel()
        self._connections.discard(self)

    def close(self) -> None:
        """Close when the answers are written."""
        self._transport.close()

    def _close_in(self, seconds: float) -> None:
        self._timer = self._loop.call_later(seconds, self._transport.abort)

    def data_received(self, data: bytes) -> None:
        if self._transport.is_closing():
            return
        self._http.receive_data(data)
        self._transport.pause_reading()
        self._go_on()

    def pause_writing(self) -> None:
        """Stop answering until the caller has read."""
        self._may_write = False

    def resume_writing(self) -> None:
        self._may_write = True
        self._go_on()

    def _go_on(self) -> None:
        """Answer one request that has arrived. If there is none, read on.

        A caller may send thousands of requests at once, so the node does its own work between them.
        """
        if self._transport.is_closing() or not self._may_write:
            return
        http = self._http
        if http.our_state is h11.SEND_BODY:
            part = next(self._parts, None)
            self._write(h11.EndOfMessage() if part is None else h11.Data(part))
            self._loop.call_soon(self._go_on)
            return
        try:
            while isinstance(event := http.next_event(), (h11.Request, h11.Data, h11.EndOfMessage)):
                if isinstance(event, h11.Request):
                    self._respond(event)
                    if http.our_state is h11.SEND_BODY:
                        self._loop.call_soon(self._go_on)
                        return
                elif isinstance(event, h11.EndOfMessage) and http.our_state is h11.DONE:
                    http.start_next_cycle()
                    self._timer.cancel()
                    self._close_in(KEEP_ALIVE_TIMEOUT)
                    self._loop.call_soon(self._go_on)
                    return
        except h11.RemoteProtocolError as error:
            # The traceback and its frames refer to each other, which would keep this connection in memory for a while.
            error.__traceback__ = None
            if http.our_state is h11.IDLE:
                self._send(Response(error.error_status_hint, f"{error}\n".encode()))
        if http.our_state in (h11.IDLE, h11.DONE):
            self._transport.resume_reading()
        else:
            self.close()

    def _respond(self, request: h11.Request) -> None:
        """Answer one request. Its body is ignored."""
        if request.method not in (b"GET", b"HEAD"):
            self._send(Response(405, b"only GET and HEAD\n"), ("allow", "GET, HEAD"), ("connection", "close"))
            return
        accept = b",".join(value for name, value in request.headers if name == b"accept").decode("latin-1")
        self._send(self._answer(request.target.decode("ascii"), accept), has_body=request.method == b"GET")

    def _send(self, response: Response, *headers: tuple[str, str], has_body: bool = True) -> None:
        """Send an answer. If it has parts, send only its beginning."""
        fields = [("content-type", response.content_type), ("cache-control", "no-store"), *headers]
        if isinstance(response.body, bytes):
            fields.append(("content-length", str(len(response.body))))
        head = h11.Response(status_code=response.status, headers=fields)
        if not has_body:
            self._write(head, h11.EndOfMessage())
        elif isinstance(response.body, bytes):
            self._write(head, h11.Data(response.body), h11.EndOfMessage())
        else:
            self._parts = response.body
            self._write(head)

    def _write(self, *events: h11.Event) -> None:
        self._transport.write(b"".join(self._http.send(event) or b"" for event in events))
