"""A server on a real socket, with a service that plays the cluster."""

import asyncio
import io
import socket
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractContextManager, AsyncExitStack, asynccontextmanager, closing, nullcontext

import pytest
from h2.events import DataReceived, Event, TrailersReceived

from raftnode.config.gateway_options import DEFAULTS
from raftnode.daemon.log import LogWriter
from raftnode.daemon.network.listener import Listener
from raftnode.gateway import http1, http2, server
from raftnode.gateway import messages as m
from raftnode.gateway.caller import Caller
from raftnode.gateway.memory import Memory
from raftnode.gateway.mirror import Mirror
from raftnode.gateway.watches import Watches
from tests.gateway.frames import Frames, prefixed
from tests.support.fake_node import make_status


class Rig:
    """A server whose puts wait for `may_answer`. It is also the service and its store.

    The `limit` of a range and the `lease` of a put give the size of the response.
    """

    def __init__(self, stack: AsyncExitStack) -> None:
        self.log, self.store = io.StringIO(), self
        self.is_asked, self.may_answer = asyncio.Event(), asyncio.Event()
        self.listener = stack.enter_context(closing(Listener("127.0.0.1:0")))
        self.task: asyncio.Task[None]
        self.memory: Memory
        self.server: server.Server
        self.options = DEFAULTS
        self.puts = self.lease_count = 0
        self.mirror = Mirror([], 0)
        self.watches = Watches(self.mirror, self.header)
        self.member, self.status = 1, make_status(1, [])
        self.is_refused = self.is_removed = False
        self._stack = stack

    def problem(self) -> str:
        return ""

    def header(self, revision=0):
        return m.ResponseHeader(revision=revision)

    async def grant(self, caller, request):
        return m.LeaseGrantResponse(TTL=request.TTL)

    async def try_sync(self):
        """The mirror never changes."""

    def serving(self, needs_leader: bool, needs_copy: bool) -> AbstractContextManager[Rig]:
        return nullcontext(self)

    async def put(self, caller: Caller, request: m.PutRequest) -> m.PutResponse:
        self.puts += 1
        self.is_asked.set()
        await self.may_answer.wait()
        return m.PutResponse(prev_kv=m.KeyValue(value=bytes(request.lease)))

    async def range(self, caller: Caller, request: m.RangeRequest) -> m.RangeResponse:
        return m.RangeResponse(kvs=[m.KeyValue(value=bytes(request.limit // 64))] * 64)

    async def keep_alive(self, caller: Caller, requests: AsyncIterator[m.Message]) -> AsyncIterator[m.Message]:
        async for _ in requests:
            yield m.LeaseKeepAliveResponse(TTL=10)

    async def connect(self, **options) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        reader, writer = await asyncio.open_connection("127.0.0.1", self.listener.port, **options)
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 128 << 10)
        # The callback keeps the writer alive, because a collected writer closes its socket.
        self._stack.callback(lambda: writer.transport.abort())
        return reader, writer

    async def send(self, data: bytes, **options) -> asyncio.StreamReader:
        reader, writer = await self.connect(**options)
        writer.write(data)
        return reader


@asynccontextmanager
async def _serving(tls) -> AsyncIterator[Rig]:
    async with AsyncExitStack() as stack, asyncio.timeout(30):
        rig = Rig(stack)
        tested = server.Server(rig, tls, LogWriter("gateway", wall_clock=time.time, stream=rig.log))
        rig.server, rig.memory = tested, tested._memory
        await rig.listener.bind(tested.protocol)
        await rig.listener.serve()
        rig.task = asyncio.create_task(tested.serve(rig.listener))
        try:
            yield rig
        finally:
            rig.may_answer.set()
            rig.task.cancel()
            await asyncio.wait([rig.task])


def play(story: Callable[[Rig], Awaitable[None]], tls=None, new_loop=None) -> str:
    """Play a story, and return the server's log."""

    async def run() -> str:
        async with _serving(tls) as rig:
            await story(rig)
        return rig.log.getvalue()

    handlers = {
        m.PutRequest: Rig.put,
        m.RangeRequest: Rig.range,
        m.LeaseKeepAliveRequest: Rig.keep_alive,
        m.LeaseGrantRequest: Rig.grant,
    }
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(server, "CHECK_S", 0.01)
        for protocol in (http1, http2):
            played = {
                path: call._replace(handler=handlers.get(call.request, call.handler))
                for path, call in protocol._CALLS.items()
            }
            patch.setattr(protocol, "_CALLS", played)
        with asyncio.Runner(loop_factory=new_loop) as runner:
            log = runner.run(run())
    assert "gateway.failed" not in log
    return log


class GrpcClient:
    """A client that returns received bytes to the server's windows only for the streams that it waits for."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.frames, self._reader, self._writer = Frames(), reader, writer
        self.received: Counter[int] = Counter()
        """The bytes of each stream."""

    def call(self, name: str, request: m.Message, *headers: tuple[str, str]) -> int:
        self.frames.call(name, prefixed(request), *headers)
        self.flush()
        return self.frames.highest_outbound_stream_id

    def flush(self) -> None:
        self._writer.write(self.frames.data_to_send())

    async def events(self) -> list[Event]:
        data = await self._reader.read(1 << 16)
        assert data, "the server has closed the connection"
        return self.frames.receive_data(data)

    async def finish(self, *streams: int) -> None:
        """Read until these calls have succeeded."""
        left = set(streams)
        while left:
            for event in await self.events():
                if isinstance(event, DataReceived) and event.data:
                    self.received[event.stream_id] += len(event.data)
                    self.frames.increment_flow_control_window(len(event.data))
                    if event.stream_id in left and self.frames.streams[event.stream_id].open:
                        self.frames.increment_flow_control_window(len(event.data), event.stream_id)
                elif isinstance(event, TrailersReceived):
                    assert dict(event.headers)[b"grpc-status"] == b"0"
                    left.discard(event.stream_id)
            self.flush()
