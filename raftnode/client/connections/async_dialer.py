"""Looks up names and connects for an event loop. The loop's own lookups can delay its end by a minute."""

import asyncio
import contextlib
import socket

from raftnode.client.connections.dialer import Dialer, Lookup
from raftnode.client.deadline import Deadline


async def look_up(host: str, timeout: float) -> list[str]:
    """Return the IP addresses of a host, the best one first. Raises OSError, also after `timeout` seconds."""
    lookup = Lookup(host)
    try:
        async with asyncio.timeout(timeout):
            while (found := lookup.result()) is None:
                await _ready(lookup.descriptor, None, writable=False)
        # If an IPv6 address is valid only on one interface, the fourth item is the number of the interface.
        return [f"{target[0]}%{target[3]}" if any(target[3:]) else str(target[0]) for _, target in found]
    except TimeoutError:
        raise OSError(f"the name {host} was not resolved within {timeout:g} s") from None
    finally:
        lookup.close()


async def dial(dialer: Dialer, timeout: float) -> socket.socket:
    """Return the next socket that a dialer connects. Raises OSError with the reason, also after `timeout` seconds."""
    deadline = Deadline(timeout)
    # The socket is checked before the time, because a busy event loop may wake long after it has connected.
    while (connected := dialer.advance()) is None:
        if deadline.passed:
            raise OSError(f"no {dialer.missing} within {timeout:.3g} s")
        wait_s = deadline.remaining() if dialer.wait_s is None else min(dialer.wait_s, deadline.remaining())
        await _ready(dialer.fileno(), wait_s, writable=dialer.wants_to_write)
    return connected


async def _ready(descriptor: int, timeout: float | None, *, writable: bool) -> None:
    """Return when a descriptor is readable or `writable`, or after `timeout` seconds."""
    loop = asyncio.get_running_loop()
    ready = asyncio.Event()
    add, remove = (loop.add_writer, loop.remove_writer) if writable else (loop.add_reader, loop.remove_reader)
    add(descriptor, ready.set)
    try:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                await ready.wait()
    finally:
        remove(descriptor)
