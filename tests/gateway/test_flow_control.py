"""Large messages wait for memory, small ones pass them, and only a client without progress is cut off."""

import asyncio
import gc
import tracemalloc
import weakref

import pytest
from grpclib.client import Channel
from h2.events import ResponseReceived, StreamEnded, WindowUpdated
from h2.settings import SettingCodes

from raftnode.gateway import connection, limits, multiplexer, pacer
from raftnode.gateway import messages as m
from raftnode.gateway.memory import Budget, Memory, Reservation
from tests.gateway.frames import prefixed
from tests.gateway.processes import Codec, unary
from tests.gateway.servers import GrpcClient, Rig, play
from tests.support.waiting import until

LARGE = 5 << 20
"""More than the buffers of a socket hold. The server has room for one such response."""
RENEWAL = "Lease/LeaseKeepAlive", m.LeaseKeepAliveRequest(1)
LARGE_RANGE = "KV/Range", m.RangeRequest(limit=LARGE)


@pytest.fixture(autouse=True)
def _little_room(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "UNSENT_LARGE_BYTES_MAX", LARGE)
    monkeypatch.setattr(connection, "UNREAD_S", 0.5)


def _post(path: bytes, body: bytes) -> bytes:
    return b"POST %s HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s" % (path, len(body), body)


def _range(size: int = LARGE) -> bytes:
    return _post(b"/v3/kv/range", b'{"limit":%d}' % size)


async def _client(rig: Rig, *, stream_window: int = 65_535, window: int = 1) -> GrpcClient:
    client = GrpcClient(*await rig.connect())
    client.frames.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: stream_window})
    client.frames.increment_flow_control_window(window)
    return client


def test_prompt_readers_of_both_protocols_wait_for_room() -> None:
    async def story(rig: Rig) -> None:
        readers, client = [await rig.send(_range()) for _ in range(3)], await _client(rig)
        streams = [client.call(*LARGE_RANGE) for _ in range(3)]
        await until(lambda: rig.memory.waiting == 5)
        assert LARGE < rig.memory.responses < 2 * LARGE
        *bodies, _ = await asyncio.gather(*(each.read() for each in readers), client.finish(*streams))
        assert min(*map(len, bodies), *client.received.values()) > LARGE
        await until(lambda: rig.memory.responses == 0)

    assert "cause=slow" not in play(story)


@pytest.mark.long
def test_a_slow_reader_keeps_its_connection_while_others_wait() -> None:
    async def story(rig: Rig) -> None:
        slow = await rig.send(_range())
        await slow.readline()
        await rig.send(_range())
        for _ in range(20):
            await asyncio.sleep(connection.UNREAD_S / 8)
            await slow.readexactly(LARGE // 20)
        assert (await slow.read()).endswith(b"}\r\n0\r\n\r\n")

    assert "cause=slow" not in play(story)


def test_smaller_responses_pass_those_that_wait_and_a_waiting_write_is_not_repeated() -> None:
    async def story(rig: Rig) -> None:
        rig.may_answer.set()
        first = await rig.send(_range())
        await first.readline()
        put = await rig.send(_post(b"/v3/kv/put", b'{"lease":%d}' % LARGE))
        await until(lambda: rig.memory.waiting)
        for size in (64, 1 << 20):
            assert len(await (await rig.send(_range(size))).read()) > size
        assert rig.memory.waiting == 1
        assert min(len(await first.read()), len(await put.read())) > LARGE
        assert rig.puts == 1

    play(story)


@pytest.mark.long
def test_a_stalled_json_client_is_closed_only_when_others_wait() -> None:
    async def story(rig: Rig) -> None:
        stalled = await rig.send(_range())
        await stalled.readline()
        await asyncio.sleep(2 * connection.UNREAD_S)
        assert rig.memory.responses
        assert len(await (await rig.send(_range())).read()) > LARGE
        assert len(await stalled.read()) < LARGE

    assert play(story).count("cause=slow") == 1


@pytest.mark.long
@pytest.mark.parametrize(
    ("stream_window", "window"), [(0, 1), (1 << 30, 1), (1 << 30, 1 << 30)], ids=["stream", "connection", "socket"]
)
def test_a_stalled_grpc_client_is_closed(stream_window: int, window: int) -> None:
    async def story(rig: Rig) -> None:
        (await _client(rig, stream_window=stream_window, window=window)).call(*LARGE_RANGE)
        await until(lambda: rig.memory.responses)
        assert len(await (await rig.send(_range())).read()) > LARGE

    assert play(story).count("cause=slow") == 1


def test_a_stalled_stream_does_not_end_a_connection_that_makes_progress() -> None:
    async def story(rig: Rig) -> None:
        client = await _client(rig, window=1 << 30)
        stalled, waiting = client.call(*LARGE_RANGE), client.call(*LARGE_RANGE)
        await until(lambda: rig.memory.waiting)
        while client.received[stalled] < 65_535:
            await client.finish(client.call(*RENEWAL))
        await client.finish(client.call(*RENEWAL), waiting)
        assert client.received[stalled] < LARGE < client.received[waiting]

    assert "cause=slow" not in play(story)


@pytest.mark.long
@pytest.mark.parametrize("window", [1, 1 << 30])
def test_a_renewal_passes_a_large_response_on_its_connection(window: int) -> None:
    async def story(rig: Rig) -> None:
        client = await _client(rig, stream_window=1 << 30, window=window)
        large = client.call(*LARGE_RANGE)
        await until(lambda: rig.memory.responses)
        await client.finish(client.call(*RENEWAL))
        assert client.received[large] < LARGE // 2

    play(story)


def test_large_grpc_requests_wait_in_their_client_and_a_renewal_passes_them(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(rig: Rig) -> None:
        async with Channel("127.0.0.1", rig.listener.port, codec=Codec()) as channel:
            put, renew = unary(channel, "KV/Put", m.PutResponse), unary(channel, RENEWAL[0], m.LeaseKeepAliveResponse)
            await renew(RENEWAL[1])
            puts = asyncio.gather(*(put(m.PutRequest(b"a", bytes(100_000))) for _ in range(20)))
            await until(lambda: rig.puts == 2)
            assert (await renew(RENEWAL[1])).TTL
            assert rig.puts == 2
            rig.may_answer.set()
            await puts
        await until(lambda: rig.memory.requests == 0)

    monkeypatch.setattr(multiplexer, "ARRIVING_BYTES_MAX", 250_000)
    monkeypatch.setattr(connection, "HELD_BYTES_MAX", 250_000)
    play(story)


def test_a_burst_of_calls_reaches_the_store_in_parts_and_a_renewal_passes_it() -> None:
    async def story(rig: Rig) -> None:
        client = await _client(rig)
        puts = [client.call("KV/Put", m.PutRequest()) for _ in range(limits.HANDLED_AT_ONCE + 10)]
        await client.finish(client.call(*RENEWAL))
        assert rig.puts == limits.HANDLED_AT_ONCE
        rig.may_answer.set()
        await client.finish(*puts)

    play(story)


def test_a_client_cannot_queue_all_its_renewals_several_times() -> None:
    async def story(rig: Rig) -> None:
        client = await _client(rig)
        client.frames.call(RENEWAL[0], b"", end=False)
        client.flush()
        while not any(isinstance(event, WindowUpdated) and event.stream_id for event in await client.events()):
            client.flush()
        assert (
            4000 < client.frames.local_flow_control_window(1) / len(prefixed(m.LeaseKeepAliveRequest(2**62))) < 10_000
        )

    play(story)


@pytest.mark.parametrize("is_canceled", [True, False], ids=["canceled", "evicted"])
def test_an_abandoned_response_is_freed_without_the_garbage_collector(is_canceled: bool) -> None:
    async def story(rig: Rig) -> None:
        client = await _client(rig)
        stream = client.call(*LARGE_RANGE)
        await until(lambda: tracemalloc.get_traced_memory()[0] > LARGE)
        if is_canceled:
            client.frames.reset_stream(stream)
        else:
            client.call(*LARGE_RANGE)
        client.flush()
        await until(lambda: not rig.memory.responses)
        assert tracemalloc.get_traced_memory()[0] < LARGE // 2

    gc.disable()
    tracemalloc.start()
    try:
        play(story)
    finally:
        tracemalloc.stop()
        gc.enable()


def test_a_client_may_cancel_thousands_of_calls() -> None:
    async def story(rig: Rig) -> None:
        client = await _client(rig)
        for _ in range(2000):
            client.frames.reset_stream(client.call("KV/Put", m.PutRequest()))
        await client.finish(client.call(*RENEWAL))

    play(story)


@pytest.mark.parametrize("content_type", ["application/json", "application/grpc-web", ""])
def test_http2_that_is_not_grpc_gets_415(content_type: str) -> None:
    async def story(rig: Rig) -> None:
        client, events = await _client(rig), {}
        client.frames.call("KV/Put", bytes(5), content_type=content_type)
        client.flush()
        while StreamEnded not in events:
            events |= {type(event): event for event in await client.events()}
        assert dict(events[ResponseReceived].headers)[b":status"] == b"415"
        await client.finish(client.call(*RENEWAL))
        assert not rig.puts

    play(story)


def test_a_waiting_read_keeps_no_response() -> None:
    class Page(m.RangeResponse, gc=True, weakref=True):
        pass

    async def read() -> m.Message:
        pages.append(weakref.ref(page := Page(kvs=[m.KeyValue(value=bytes(LARGE))])))
        return m.TxnResponse(responses=[m.ResponseOp(page)])

    async def run() -> None:
        memory = Memory()
        await memory.large.acquire(LARGE)
        reading = asyncio.create_task(Reservation(memory, None).answer(read))
        await until(lambda: memory.waiting)
        assert pages[0]() is None
        memory.large.release(LARGE)
        assert (await reading).responses[0].response_range is pages[1]()

    pages: list[weakref.ref[Page]] = []
    asyncio.run(run())


def test_the_owners_that_wait_for_a_budget_take_turns_and_may_leave() -> None:
    async def use(owner: str) -> None:
        await budget.acquire(1, owner)
        order.append(owner)
        budget.release(1)

    async def run() -> None:
        await budget.acquire(1)
        tasks = [asyncio.create_task(use(owner)) for owner in "xaaab"]
        await until(lambda: budget.waiting == 5)
        budget.release(1)
        tasks[0].cancel()
        await asyncio.wait(tasks)

    budget, order = Budget(1), []
    asyncio.run(run())
    assert ("".join(order), budget.used, budget.waiting) == ("abaa", 0, 0)


def test_paced_work_leaves_the_loop_to_others_after_each_slice(monkeypatch: pytest.MonkeyPatch) -> None:
    async def work(name: str) -> None:
        for _ in range(3):
            await paced.wait()
            steps.append(name)

    async def run() -> None:
        working = asyncio.gather(*map(work, "abc"))
        while not working.done():
            steps.append(" ")
            await asyncio.sleep(0)

    monkeypatch.setattr(pacer, "SLICE_SECONDS", 0.0)
    paced, steps = pacer.Pacer(), []
    asyncio.run(run())
    assert "".join(steps).split() == list("aabcabcbc")


def test_a_message_of_a_stream_gives_back_all_its_room() -> None:
    reservation = Reservation(memory := Memory(), "stream")
    asyncio.run(
        reservation.cover(m.WatchResponse(events=[m.Event(kv=m.KeyValue(value=bytes(limits.SMALL_MESSAGE_BYTES)))]))
    )
    assert memory.responses == reservation.size > 0
    reservation.release()
    assert memory.responses == 0
