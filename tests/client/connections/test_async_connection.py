"""The end of an AsyncConnection, with both event loops."""

import asyncio
import socket
from collections.abc import Callable

import pytest

from raftnode.client.connections.async_connection import AsyncConnection, connect
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.protocol import ClientProtocol
from raftnode.client.deadline import Deadline
from raftnode.daemon.loop import new_event_loop


@pytest.mark.parametrize("loop", [asyncio.new_event_loop, new_event_loop], ids=["asyncio", "uvloop"])
def test_a_dial_can_be_cancelled_just_as_it_connects(
    loop: Callable[[], asyncio.AbstractEventLoop], monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the TLS handshake ends in the same turn, the client has a goodbye for a transport that uvloop has closed."""
    made = AsyncConnection.connection_made

    async def dial(address: str) -> None:
        task = asyncio.current_task()
        monkeypatch.setattr(AsyncConnection, "connection_made", lambda *given: (made(*given), task.cancel()))
        await connect(address, ClusterGuard(), Deadline(30))

    monkeypatch.setattr(ClientProtocol, "end", lambda _: b"goodbye")
    with (
        socket.create_server(("127.0.0.1", 0)) as node,
        asyncio.Runner(loop_factory=loop) as runner,
        pytest.raises(asyncio.CancelledError),
    ):
        runner.run(dial(f"127.0.0.1:{node.getsockname()[1]}"))
