"""TCP proxies in front of nodes, which can stop carrying data without breaking a connection.

    member or client  ->  Proxy (the member's address)  ->  raftnode (node.listen)

A proxy reads the first frame of a connection, the Hello, to know who dialed. Nodes are numbers, and a client is 0.
With TLS the Hello is encrypted, so every caller counts as a client.

As a program, it runs a proxy for each argument "PORT:TARGET_PORT", for the nodes 1, 2 and so on. Its standard input is
a socket. Each line from there names the nodes to cut off from then on, and is answered with an empty line.
"""

import asyncio
import contextlib
import socket
import sys
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final

from raftnode.wire.frame import HEADER_BYTES, HELLO_BYTES_MAX, FrameError
from raftnode.wire.hello import decode_hello
from raftnode.wire.tls import HANDSHAKE_BYTE

PIECE_BYTES: Final = 64 * 1024
STALL_POLL_S: Final = 0.02
"""How often to check whether a stalled connection may go on."""

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Proxy:
    """The proxy of one node. Bytes from node `a` to node `b` wait while `stalled(a, b)`."""

    def __init__(self, node: int, target_port: int, stalled: Callable[[int, int], bool]) -> None:
        self.node = node
        self.stalled = stalled
        self._target_port = target_port
        self._server: asyncio.Server
        self._tasks: set[asyncio.Task[None]] = set()
        self.port = 0

    async def start(self, port: int = 0) -> None:
        """Listen on loopback; 0: at a port that the system chooses."""
        self._server = await asyncio.start_server(self._accept, "127.0.0.1", port)
        self.port = self._server.sockets[0].getsockname()[1]

    async def stop(self) -> None:
        """Close everything."""
        self._server.close()
        # A connection that was just accepted gets its task in the next turn, and an aborted one ends in the turn after.
        await asyncio.sleep(0)
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await asyncio.sleep(0)

    async def admit(self, dialer: int) -> None:
        """Return when the connection of `dialer` may reach the node. Raises OSError to close it."""
        await self.wait_open(dialer, self.node)

    def flows(self, dialer: int, near: Streams, far: Streams) -> list[Coroutine[Any, Any, None]]:
        """Return the coroutines of a connection, which is closed when the first of them ends.

        `near` is the side of `dialer`, `far` that of the node.
        """
        return [self.carry(near[0], far[1], dialer, self.node), self.carry(far[0], near[1], self.node, dialer)]

    async def carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, source: int, target: int) -> None:
        """Carry one direction until `source` closes it. While the direction is stalled, the close waits too."""
        while True:
            data = await reader.read(PIECE_BYTES)
            await self.wait_open(source, target)
            if not data:
                return
            writer.write(data)
            await writer.drain()

    async def wait_open(self, source: int, target: int) -> None:
        """Wait until data may go from `source` to `target`."""
        # Polled, because another thread may end the stall.
        while self.stalled(source, target):
            await asyncio.sleep(STALL_POLL_S)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # If the server made the task, some versions of Python would print a traceback when it is cancelled.
        task = asyncio.create_task(self._serve(reader, writer))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(lambda _: writer.transport.abort())

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, asyncio.IncompleteReadError, FrameError):
            await self._connect(reader, writer)

    async def _connect(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        dialer, opening = await _read_opening(reader)
        await self.admit(dialer)
        far = await asyncio.open_connection("127.0.0.1", self._target_port)
        try:
            far[1].write(opening)
            flows = [asyncio.create_task(flow) for flow in self.flows(dialer, (reader, writer), far)]
            try:
                done, _ = await asyncio.wait(flows, return_when=asyncio.FIRST_COMPLETED)
                for flow in done:
                    flow.result()
            finally:
                for flow in flows:
                    flow.cancel()
                await asyncio.gather(*flows, return_exceptions=True)
        finally:
            far[1].transport.abort()


async def _read_opening(reader: asyncio.StreamReader) -> tuple[int, bytes]:
    """Return who dialed, and the bytes that were read to find out. Raises FrameError."""
    header = await reader.readexactly(HEADER_BYTES)
    if header[0] == HANDSHAKE_BYTE:
        return 0, header
    size = int.from_bytes(header, "big")
    if size > HELLO_BYTES_MAX:
        raise FrameError("no Hello")
    body = await reader.readexactly(size)
    return decode_hello(body).node_id, header + body


async def _run(pairs: Sequence[str]) -> None:
    cut: set[int] = set()
    for node, pair in enumerate(pairs, 1):
        port, target = map(int, pair.split(":"))
        await Proxy(node, target, lambda source, target: source in cut or target in cut).start(port)
    control, answers = await asyncio.open_connection(sock=socket.socket(fileno=0))
    while line := await control.readline():
        cut.clear()
        cut.update(map(int, line.split()))
        answers.write(b"\n")


if __name__ == "__main__":
    asyncio.run(_run(sys.argv[1:]))
