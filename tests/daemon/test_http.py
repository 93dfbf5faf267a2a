"""The HTTP endpoint, with callers of every kind."""

import asyncio
import gc
import io
import socket
from collections.abc import Iterator

import pytest

from raftnode.cli_common.errors import CommandError
from raftnode.daemon.http.connection import CONNECTIONS_MAX, HttpConnection
from raftnode.daemon.http.probes import Answer, Response
from raftnode.daemon.http.server import HttpServer
from raftnode.daemon.log import LogWriter
from tests.support.processes import free_ports

GET = b"GET /%s HTTP/1.1\r\nHost: n1\r\n\r\n"


async def serving(answer: Answer) -> tuple[HttpServer, int]:
    """Return a running server and its port."""
    server = HttpServer(answer, LogWriter("n1", wall_clock=lambda: 0.0, stream=io.StringIO()))
    (port,) = free_ports(1)
    await server.open(f"127.0.0.1:{port}")
    return server, port


def exchange(*sent: bytes, end: bool = True) -> bytes:
    """Send these pieces to a server that answers with what it was asked; return all that comes back."""

    async def main() -> bytes:
        server, port = await serving(lambda target, accept: Response(200, f"{target} {accept}".encode()))
        try:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            for piece in sent:
                writer.write(piece)
                await writer.drain()
            if end:
                writer.write_eof()
            found = await reader.read()
            writer.close()
            return found
        finally:
            server.close()

    return asyncio.run(main())


def bodies(answer: bytes) -> list[bytes]:
    return [part.split(b"\r\n\r\n")[1] for part in answer.split(b"HTTP/1.1 ")[1:]]


def test_a_connection_serves_many_requests_also_in_pieces_and_at_once() -> None:
    pieces = [GET % b"a", (GET % b"b")[:9], (GET % b"b")[9:] + GET % b"c"]
    assert bodies(exchange(*pieces)) == [b"/a ", b"/b ", b"/c "]


def test_head_has_no_body_and_the_length_of_one() -> None:
    answer = exchange(b"HEAD /abc HTTP/1.1\r\nHost: n1\r\nAccept: x/y\r\n\r\n")
    assert b"content-length: 8\r\n" in answer
    assert bodies(answer) == [b""]


@pytest.mark.parametrize(
    ("sent", "status"),
    [
        (b"POST /a HTTP/1.1\r\nHost: n1\r\nContent-Length: 5\r\n\r\nhello" + GET % b"b", b"405 "),
        (b"GET /a HTTP/1.1\r\n\r\n", b"400 "),
        (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\r\n\r\n", b"400 "),
        (b"SSH-2.0-OpenSSH_9.2\r\n\r\n", b"400 "),
        (b"GET /" + b"a" * 100_000, b"431 "),
    ],
)
def test_what_is_no_get_is_answered_once_and_hung_up_on(sent: bytes, status: bytes) -> None:
    answer = exchange(sent, end=False)
    assert answer.startswith(b"HTTP/1.1 " + status)
    assert answer.count(b"HTTP/1.1 ") == 1


def test_a_closed_connection_takes_no_memory() -> None:
    """As in test_loop.py."""
    gc.collect()
    gc.disable()
    try:
        for sent in (b"", GET % b"a", b"SSH-2.0-OpenSSH_9.2\r\n\r\n"):
            exchange(sent)
        assert not [found for found in gc.get_objects() if isinstance(found, HttpConnection)]
    finally:
        gc.enable()


def test_who_sends_many_requests_at_once_gets_an_answer_at_a_time() -> None:
    """The node does other work between them, and makes no more answers than are read."""

    async def main() -> None:
        turns: list[int] = []
        turn = 0

        def answer(target: str, accept: str) -> Response:
            turns.append(turn)
            return Response(200, bytes(1 << 20))

        server, port = await serving(answer)
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(GET % b"" * 40)
        for turn in range(1000):  # noqa: B007
            await asyncio.sleep(0)
        assert 0 < len(turns) < 30
        assert len(set(turns)) == len(turns)
        for _ in range(40):
            await reader.readuntil(b"\r\n\r\n")
            await reader.readexactly(1 << 20)
        writer.close()
        server.close()

    asyncio.run(main())


def test_the_last_of_two_changes_counts() -> None:
    """The second one takes the first one back before that is done."""

    async def main() -> None:
        server, port = await serving(lambda target, accept: Response(200, b"yes"))
        (other,) = free_ports(1)
        server.configure(f"127.0.0.1:{other}")
        await asyncio.sleep(0)
        server.configure(f"127.0.0.1:{port}")
        await asyncio.gather(*(asyncio.all_tasks() - {asyncio.current_task()}))
        _, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.close()
        server.close()

    asyncio.run(main())


def test_the_same_port_can_move_to_another_address() -> None:
    """Such as from 0.0.0.0 to 127.0.0.1. If that is impossible, everything stays as it is."""

    async def main() -> None:
        server, port = await serving(lambda target, accept: Response(200, b"yes"))
        await server.open(f"0.0.0.0:{port}")
        await server.open(f"127.0.0.1:{port}")
        with socket.create_server(("127.0.0.2", port)), pytest.raises(CommandError):
            await server.open(f"0.0.0.0:{port}")
        _, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.close()
        server.close()

    asyncio.run(main())


@pytest.mark.parametrize(("version", "body"), [(b"1.0", b"aaa"), (b"1.1", b"1\r\na\r\n" * 3 + b"0\r\n\r\n")])
def test_others_have_their_turn_between_the_parts_of_an_answer(version: bytes, body: bytes) -> None:
    async def main() -> None:
        turns = 0

        def count() -> None:
            nonlocal turns
            turns += 1
            asyncio.get_running_loop().call_soon(count)

        def parts() -> Iterator[bytes]:
            for _ in range(3):
                begun.append(turns)
                yield b"a"

        begun: list[int] = []
        server, port = await serving(lambda target, accept: Response(200, parts()))
        count()
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"GET / HTTP/%s\r\nHost: n1\r\n\r\n" % version)
        writer.write_eof()
        assert (await reader.read()).partition(b"\r\n\r\n")[2] == body
        assert len(set(begun)) == 3
        writer.close()
        server.close()

    asyncio.run(main())


def test_silent_callers_leave_no_room_for_more_and_are_hung_up_on(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftnode.daemon.http.connection.FIRST_REQUEST_TIMEOUT", 0.2)

    async def main() -> None:
        server, port = await serving(lambda target, accept: Response(200, b"yes"))
        silent = [await asyncio.open_connection("127.0.0.1", port) for _ in range(CONNECTIONS_MAX + 1)]
        # The last one is over the limit, the others time out; only then another is served.
        assert [await reader.read() for reader, _ in silent] == [b""] * len(silent)
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(GET % b"")
        assert await reader.readline() == b"HTTP/1.1 200 \r\n"
        for _, each in [*silent, (reader, writer)]:
            each.close()
        server.close()

    asyncio.run(main())
