"""A service as the client's guide shows it, and a count of the requests and dials of this process."""

import asyncio
import time
from collections import Counter
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from unittest import mock

from raftnode.client import AsyncClient, Client
from raftnode.client.connections.dialer import Dialer
from raftnode.client.connections.protocol import ClientProtocol

KINDS = ("blocking", "asyncio")


@contextmanager
def service(kind, endpoints, **options):
    """Keep a key and mirror flags/ with one client. Gives the mirror and the kept key."""
    if kind == "blocking":
        with Client(endpoints, **options) as client, client.mirror("flags/") as flags, client.keep("s/1", "up") as kept:
            yield flags, kept
        return
    parts, end = Future(), Future()

    async def serve():
        client = AsyncClient(endpoints, **options)
        async with client, client.mirror("flags/") as flags, client.keep("s/1", "up") as kept:
            parts.set_result((flags, kept))
            await asyncio.wrap_future(end)

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(asyncio.run, serve())
        running.add_done_callback(lambda _: parts.cancel())
        try:
            yield parts.result()
        finally:
            end.set_result(None)
            running.result()


def traffic(seconds):
    """Return the requests by their type, and the number of dials, that this process makes in the next seconds."""
    with (
        mock.patch.object(ClientProtocol, "send", autospec=True, side_effect=ClientProtocol.send) as sends,
        mock.patch.object(Dialer, "__init__", autospec=True, side_effect=Dialer.__init__) as dials,
    ):
        time.sleep(seconds)
    return Counter(type(call.args[1]).__name__ for call in sends.call_args_list), dials.call_count
