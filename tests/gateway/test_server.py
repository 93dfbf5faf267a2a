"""The limits on connections, made small, with a service that plays the cluster."""

import asyncio

import pytest
from h2.events import ResponseReceived

from raftnode.gateway import calls, connection
from raftnode.gateway.limits import HEADER_BYTES_MAX, SMALL_BYTES
from tests.gateway.frames import Frames
from tests.gateway.servers import Rig, play

VERSION = b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n"
PUT = b"POST /v3/kv/put HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n"


def test_a_silent_connection_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(rig: Rig) -> None:
        assert await (await rig.send(b"")).read() == b""

    monkeypatch.setattr(connection, "UNIDENTIFIED_S", 0.0)
    assert "did not identify itself" in play(story)


def test_a_stalled_request_gives_up_memory_that_is_short(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(rig: Rig) -> None:
        assert await (await rig.send(PUT % (3 * SMALL_BYTES) + bytes(2 * SMALL_BYTES))).read() == b""

    monkeypatch.setattr(connection, "STALLED_S", 0.0)
    monkeypatch.setattr(connection, "HELD_BYTES_MAX", 3 * SMALL_BYTES)
    assert "has not advanced" in play(story)


@pytest.mark.long
def test_a_grpc_call_counts_while_its_request_is_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(rig: Rig) -> None:
        frames = Frames().call("KV/Put", b"", end=False).call("KV/Put", b"", end=False)
        reader, events = await rig.send(frames.data_to_send()), []
        while not (responses := [each for each in events if isinstance(each, ResponseReceived)]):
            events = frames.receive_data(await reader.read(1000))
        assert (responses[0].stream_id, dict(responses[0].headers)[b"grpc-status"]) == (3, b"8")

    monkeypatch.setattr(calls, "CALLS_MAX", 1)
    play(story)


def test_a_gateway_that_the_nodes_refuse_disconnects_its_grpc_clients_and_answers_probes() -> None:
    async def story(rig: Rig) -> None:
        earlier = await rig.send(Frames().data_to_send())
        assert await earlier.read(1)
        rig.is_refused = True
        await earlier.read()
        assert await (await rig.send(Frames().data_to_send())).read() == b""
        assert b"200" in await (await rig.send(VERSION)).readline()

    play(story)


def test_large_headers_are_refused_also_if_they_arrive_at_once() -> None:
    async def story(rig: Rig) -> None:
        reader = await rig.send(b"GET /version HTTP/1.1\r\nHost: %s\r\n\r\n" % (b"a" * HEADER_BYTES_MAX))
        assert b"400" in await reader.readline()

    play(story)


def test_a_stop_answers_the_calls_in_progress() -> None:
    async def story(rig: Rig) -> None:
        waiting = await rig.send(PUT % 0)
        await rig.is_asked.wait()
        rig.task.cancel()
        assert not (await asyncio.wait([rig.task], timeout=0.05))[0]
        rig.may_answer.set()
        assert (await waiting.read()).startswith(b"HTTP/1.1 200")

    play(story)


def test_only_the_first_login_without_tls_causes_a_warning() -> None:
    body = b'{"name":"root","password":"secret"}'
    login = PUT.replace(b"kv/put", b"auth/authenticate") % len(body) + body

    async def story(rig: Rig) -> None:
        for _ in range(2):
            await (await rig.send(login)).readuntil(b"authentication is not enabled")

    log = play(story)
    assert log.count("gateway.login_ignored") == 1
    assert "secret" not in log


@pytest.mark.parametrize(("authority", "lines"), [("#initially=[127.0.0.1:2379]", 1), ("127.0.0.1:2379", 0)])
def test_invalid_headers_are_logged_once(authority: str, lines: int) -> None:
    """etcd's Go client 3.5.0 sends the first authority. Later calls on the connection are answered."""

    async def story(rig: Rig) -> None:
        for _ in range(2):
            frames = (
                Frames().call("KV/Range", b"", authority=authority).call("KV/Range", b"", content_type="text/plain")
            )
            await (await rig.send(frames.data_to_send())).readuntil(b"serves only gRPC")

    assert play(story).count("gateway.invalid_headers") == lines
