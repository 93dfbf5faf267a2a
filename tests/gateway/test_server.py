"""The limits on connections, made small, with a service that plays the cluster."""

import asyncio
import io
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractContextManager, AsyncExitStack, asynccontextmanager, closing, nullcontext

import pytest
from h2.events import ResponseReceived
from h2.settings import SettingCodes

from raftnode.daemon.log import LogWriter
from raftnode.daemon.network.listener import Listener
from raftnode.gateway import calls, connection, http1, http2, server
from raftnode.gateway import messages as m
from raftnode.gateway.caller import Caller
from raftnode.gateway.limits import HEADER_BYTES_MAX, SMALL_BYTES
from tests.gateway.frames import Frames
from tests.gateway.services import until

VERSION = b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n"
PUT = b"POST /v3/kv/put HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n"
RANGE = b"POST /v3/kv/range HTTP/1.1\r\nHost: x\r\n\r\n"
VALUE_BYTES = 24 << 20
"""More than the buffers of a socket hold."""


class Rig:
    """A server whose puts wait for `may_answer`. It is also the service and its store."""

    def __init__(self, stack: AsyncExitStack) -> None:
        self.log, self.store = io.StringIO(), self
        self.is_asked, self.may_answer = asyncio.Event(), asyncio.Event()
        self.listener = stack.enter_context(closing(Listener("127.0.0.1:0")))
        self.task: asyncio.Task[None]
        self._stack = stack

    def problem(self) -> str:
        return ""

    def serving(self, needs_leader: bool) -> AbstractContextManager["Rig"]:
        return nullcontext(self)

    async def put(self, caller: Caller, request: m.PutRequest) -> m.PutResponse:
        self.is_asked.set()
        await self.may_answer.wait()
        return m.PutResponse()

    async def range(self, caller: Caller, request: m.RangeRequest) -> m.RangeResponse:
        return m.RangeResponse(kvs=[m.KeyValue(value=bytes(VALUE_BYTES))])

    async def send(self, data: bytes) -> asyncio.StreamReader:
        reader, writer = await asyncio.open_connection("127.0.0.1", self.listener.port)
        # The callback keeps the writer alive, because a collected writer closes its socket.
        self._stack.callback(lambda: writer.transport.abort())
        writer.write(data)
        return reader


@asynccontextmanager
async def _serving() -> AsyncIterator[Rig]:
    async with AsyncExitStack() as stack, asyncio.timeout(30):
        rig = Rig(stack)
        tested = server.Server(rig, None, LogWriter("gateway", wall_clock=time.time, stream=rig.log))
        await rig.listener.bind(tested.protocol)
        await rig.listener.serve()
        rig.task = asyncio.create_task(tested.serve(rig.listener))
        try:
            yield rig
        finally:
            rig.may_answer.set()
            rig.task.cancel()
            await asyncio.wait([rig.task])


def _run(story: Callable[[Rig], Awaitable[None]]) -> str:
    """Play a story, and return the server's log."""

    async def run() -> str:
        async with _serving() as rig:
            await story(rig)
        return rig.log.getvalue()

    return asyncio.run(run())


@pytest.fixture(autouse=True)
def _quick_checks_and_played_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "CHECK_S", 0.01)
    handlers = {m.PutRequest: Rig.put, m.RangeRequest: Rig.range}
    for protocol in (http1, http2):
        played = {path: call._replace(handler=handlers.get(call.request)) for path, call in protocol._CALLS.items()}
        monkeypatch.setattr(protocol, "_CALLS", played)


def test_a_connection_beyond_the_limit_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(rig: Rig) -> None:
        assert b"200" in await (await rig.send(VERSION)).readline()
        assert await (await rig.send(b"")).read() == b""

    monkeypatch.setattr(server, "CONNECTIONS_MAX", 1)
    assert "cause=limit" in _run(story)


def test_a_silent_connection_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(rig: Rig) -> None:
        assert await (await rig.send(b"")).read() == b""

    monkeypatch.setattr(connection, "UNIDENTIFIED_S", 0.0)
    assert "did not identify itself" in _run(story)


def test_a_stalled_request_gives_up_memory_that_is_short(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(rig: Rig) -> None:
        assert await (await rig.send(PUT % (3 * SMALL_BYTES) + bytes(2 * SMALL_BYTES))).read() == b""

    monkeypatch.setattr(connection, "STALLED_S", 0.0)
    monkeypatch.setattr(connection, "HELD_BYTES_MAX", 3 * SMALL_BYTES)
    assert "has not advanced" in _run(story)


def test_a_call_beyond_the_limit_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(rig: Rig) -> None:
        await rig.send(PUT % 0)
        await rig.is_asked.wait()
        assert b"429" in await (await rig.send(PUT % 0)).readline()

    monkeypatch.setattr(calls, "CALLS_MAX", 1)
    _run(story)


def test_a_grpc_call_counts_while_its_request_is_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(rig: Rig) -> None:
        frames = Frames().call("KV/Put", b"", end=False).call("KV/Put", b"", end=False)
        reader, events = await rig.send(frames.data_to_send()), []
        while not (responses := [each for each in events if isinstance(each, ResponseReceived)]):
            events = frames.receive_data(await reader.read(1000))
        assert (responses[0].stream_id, dict(responses[0].headers)[b"grpc-status"]) == (3, b"8")

    monkeypatch.setattr(calls, "CALLS_MAX", 1)
    _run(story)


def test_large_headers_are_refused_also_if_they_arrive_at_once() -> None:
    async def story(rig: Rig) -> None:
        reader = await rig.send(b"GET /version HTTP/1.1\r\nHost: %s\r\n\r\n" % (b"a" * HEADER_BYTES_MAX))
        assert b"400" in await reader.readline()

    _run(story)


def test_a_grpc_client_with_a_large_window_is_a_slow_reader_too(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(rig: Rig) -> None:
        frames = Frames()
        frames.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 1 << 30})
        frames.increment_flow_control_window(1 << 30)
        await rig.send(frames.call("KV/Range", bytes(5)).call("KV/Range", bytes(5)).data_to_send())
        await until(lambda: "cause=slow" in rig.log.getvalue())

    monkeypatch.setattr(connection, "UNSENT_BYTES_MAX", 2 * VALUE_BYTES)
    _run(story)


def test_the_slowest_reader_makes_room_for_other_responses(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(rig: Rig) -> None:
        slow = await rig.send(RANGE)
        assert b"200" in await slow.readline()
        await (await rig.send(RANGE)).readexactly(VALUE_BYTES)
        assert len(await slow.read()) < VALUE_BYTES

    monkeypatch.setattr(connection, "UNSENT_BYTES_MAX", 2 * VALUE_BYTES)
    assert "cause=slow" in _run(story)


def test_a_stop_answers_the_calls_in_progress() -> None:
    async def story(rig: Rig) -> None:
        waiting = await rig.send(PUT % 0)
        await rig.is_asked.wait()
        rig.task.cancel()
        assert not (await asyncio.wait([rig.task], timeout=0.05))[0]
        rig.may_answer.set()
        assert (await waiting.read()).startswith(b"HTTP/1.1 200")

    _run(story)
