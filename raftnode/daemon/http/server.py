"""The HTTP endpoint. It only answers GET and HEAD, and changes nothing. The answers are in `probes.py`."""

import asyncio
import errno

from raftnode.cli_common.errors import CommandError, RefusedError
from raftnode.daemon.http.probes import Answer
from raftnode.daemon.log import LogWriter
from raftnode.daemon.network.listener import Listener, listen_problem
from raftnode.wire.address import parse_address
lazy from raftnode.daemon.http.connection import HttpConnection


class HttpServer:
    """Answers HTTP requests at one address, or at none."""

    def __init__(self, answer: Answer, log: LogWriter) -> None:
        self._answer = answer
        self._log = log
        self._address: str | None = None
        self._wanted: str | None = None
        self._listener: Listener | None = None
        self._connections: set[HttpConnection] = set()
        self._change: asyncio.Task[None] | None = None
        self.failures: list[str] = []
        """Why the server does not listen at the address in the settings, with advice; empty: it does."""

    async def open(self, address: str | None) -> None:
        """Listen at `address` instead of the former one. Raises CommandError, and then changes nothing."""
        listener = None
        if address is not None:
            listener = Listener(address)
            try:
                await self._bind(listener)
                await listener.serve()
            except OSError as error:
                raise listen_problem(address, error, "http") from error
        self.close()
        self._address, self._listener = address, listener
        self.failures = []
        if listener is not None:
            self._log.line("info", "http.listening", address=address, port=listener.port)

    async def _bind(self, listener: Listener) -> None:
        """Bind the port, even if this server has it at another address, such as 0.0.0.0.

        Raises OSError or CommandError.
        """
        try:
            connection = await asyncio.to_thread(_load)
        except Exception as error:
            # Besides a lack of descriptors, an upgrade may have left any files there.
            advice = "reload again; if the programs were upgraded, restart the node"
            raise RefusedError("cannot load the libraries for HTTP", repr(error), advice) from error

        def accept() -> HttpConnection:
            return connection(self._answer, self._connections, asyncio.get_running_loop())

        former = self._address
        try:
            await listener.bind(accept)
        except OSError as error:
            if error.errno != errno.EADDRINUSE or self._listener is None:
                raise
            if parse_address(listener.address)[1] != self._listener.port:
                raise
            self.close()
            # uvloop closes a port at the end of its present turn.
            await asyncio.sleep(0)
            try:
                await listener.bind(accept)
            except OSError:
                await self.open(former)
                raise

    def configure(self, address: str | None) -> None:
        """Apply a changed address soon, as `open()` does. Errors are logged."""
        self.failures = []
        self._wanted = address
        if self._change is None or self._change.done():
            self._change = asyncio.create_task(self._move())

    async def configured(self) -> None:
        """Wait until the address of the last `configure()` is in use, or `failures` says why not."""
        if self._change is not None:
            await asyncio.wait([self._change])

    async def _move(self) -> None:
        """Listen at the newest wanted address, which may change while a name is looked up."""
        while (address := self._wanted) != self._address:
            try:
                await self.open(address)
            except CommandError as error:
                if address != self._wanted:
                    continue
                self.failures = [f"{error.what}: {error.why}; {error.next_step}"]
                self._log.line("error", "http.refused", reason=f"{error.what}: {error.why}", advice=error.next_step)
                return

    def close(self) -> None:
        """Stop listening, and close all connections."""
        if self._listener is not None:
            self._listener.close()
            self._address = self._listener = None
        for connection in list(self._connections):
            connection.close()


def _load() -> type[HttpConnection]:
    """Load the libraries for HTTP only if needed, because they take a fifth of the time of a node's start."""
    import raftnode.metrics  # noqa: F401  # for the first answer

    return HttpConnection
