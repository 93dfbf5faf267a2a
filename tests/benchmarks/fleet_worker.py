"""One process with clients of fleet.py. Its arguments are KIND ENDPOINTS CREDENTIALS TTL FIRST COUNT.

KIND is `asyncio` or `blocking`, and the Go program omits it. When its clients have started, the process reads commands:

    expect VALUE    Each client reads a key, and is served once its mirror also has this value.
    count           Print the `Counts` since the start, as a line of JSON.
"""

import asyncio
import logging
import socket
import sys
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from functools import partial
from typing import Any, Final, NamedTuple

import msgspec

from raftnode.client import AsyncClient, Client, ClientError
from raftnode.client.connections.protocol import ClientProtocol
from raftnode.daemon.loop import new_event_loop
from raftnode.wire.tls import TlsStream

FLAG: Final = "flags/a"
HANDSHAKE_RECORD: Final = b"\x16"
"""In TLS 1.3, a client sends only its ClientHello in a record of this type."""


class Counts(msgspec.Struct):
    """The totals of some clients. `requests` counts by class, and is empty for etcd."""

    requests: dict[str, int] = msgspec.field(default_factory=Counter)
    dials: int = 0
    handshakes: int = 0
    served: int = 0


class Service(NamedTuple):
    """A client's `get()` and its mirror."""

    get: Callable[[str], Awaitable[object]]
    flags: Mapping[str, bytes]


def count_traffic(counts: Counts) -> None:
    """Count this process's requests, dials and handshakes from now on."""
    send, connect, output = ClientProtocol.send, socket.socket.connect_ex, TlsStream.data_to_send

    def counted_send(protocol: ClientProtocol, request: object, *arguments: Any, **options: Any) -> int:
        counts.requests[type(request).__name__] += 1
        return send(protocol, request, *arguments, **options)

    def counted_connect(dialed: socket.socket, address: Any) -> int:
        counts.dials += 1
        return connect(dialed, address)

    def counted_output(stream: TlsStream) -> bytes:
        data = output(stream)
        if data.startswith(HANDSHAKE_RECORD):
            counts.handshakes += 1
        return data

    ClientProtocol.send, socket.socket.connect_ex = counted_send, counted_connect
    TlsStream.data_to_send = counted_output


async def start(stack: AsyncExitStack, client: Client | AsyncClient, number: int, ttl_s: int) -> Service:
    """Mirror the flags and keep a key, until the stack is closed."""
    mirror, kept = client.mirror("flags/"), client.keep(f"services/{number}", "up", ttl=ttl_s)
    if isinstance(client, Client):
        for part in (client, mirror, kept):
            stack.enter_context(part)
        return Service(partial(asyncio.to_thread, client.get), mirror)
    for part in (client, mirror, kept):
        await stack.enter_async_context(part)
    return Service(client.get, mirror)


async def expect(service: Service, value: str, counts: Counts) -> None:
    while True:
        try:
            await service.get(FLAG)
            break
        except ClientError:
            await asyncio.sleep(1)
    while service.flags.get(FLAG) != value.encode():
        await asyncio.sleep(0.1)
    counts.served += 1


async def main(kind: str, endpoints: str, credentials: str, *numbers: str) -> None:
    ttl_s, first, count = map(int, numbers)
    client_class = {"asyncio": AsyncClient, "blocking": Client}[kind]
    counts = Counts()
    count_traffic(counts)
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(count + 1))
    async with AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
        services = []
        for number in range(first, first + count):
            services.append(await start(stack, client_class(endpoints, credentials=credentials), number, ttl_s))
            # Spread the clients' timers over a second.
            await asyncio.sleep(1 / count)
        while line := await asyncio.to_thread(sys.stdin.readline):
            match line.split():
                case ["count"]:
                    print(msgspec.json.encode(counts).decode(), flush=True)
                case ["expect", value]:
                    for service in services:
                        tasks.create_task(expect(service, value, counts))


if __name__ == "__main__":
    logging.disable()
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        runner.run(main(*sys.argv[1:]))
