"""The runtime's sockets, timers and signals, with a scripted replica and real loopback connections."""

import asyncio
import contextlib
import gc
import os
import random
import select
import signal
import socket
import struct
import time
from pathlib import Path

import pytest

from raftnode import __version__
from raftnode.config.settings import NodeSettings
from raftnode.core.errors import InvariantError, StorageError
from raftnode.core.messages import (
    AppendEntriesRequest,
    AppendEntriesResponse,
    RequestVoteRequest,
    TimeoutNowRequest,
)
from raftnode.daemon import loop
from raftnode.daemon.controls import Controls
from raftnode.daemon.network import connections, duplicate_nodes, inflight, links
from raftnode.daemon.network import inbound as accepted
from raftnode.daemon.network.connections import address_text
from raftnode.daemon.network.listener import Listener
from raftnode.daemon.notify import Supervisor
from raftnode.wire.client import (
    AnyRequest,
    ErrorCode,
    Failed,
    GetStatus,
    ReadResult,
    Write,
    Written,
    decode_answer,
    decode_request,
)
from raftnode.wire.frame import FRAME_BYTES_MAX, encode_frame
from raftnode.wire.hello import (
    PROTOCOL_VERSION,
    RECEIVING,
    REJECT_REMOVED,
    Hello,
    Rejected,
    Welcome,
    decode_hello,
    decode_hello_answer,
)
from raftnode.wire.limits import Limit
from raftnode.wire.peer import ReadIndexRequest, ReadIndexResponse, decode_message
from raftnode.wire.progress import Progress
from tests.daemon.loop_helpers import Run, client, echo
from tests.replica.fakes import CLIENT_HELLO, CLUSTER, Node, Wire, running, until

STRANGER = Hello(PROTOCOL_VERSION, "another cluster", 7, "i7", 1, version=__version__)


async def peer(node: Node, node_id: int, cluster: str = CLUSTER) -> tuple[Wire, Welcome | Rejected]:
    """Return a peer's connection and what it was told."""
    wire = await Wire.open(
        node.address, Hello(PROTOCOL_VERSION, cluster, node_id, f"i{node_id}", 1, version=__version__)
    )
    body = await wire.body()
    assert body is not None
    return wire, decode_hello_answer(body)


def test_pipelined_requests_are_handled_in_one_turn_and_all_answered(run: Run) -> None:
    """What arrives together is one batch: one turn, one write for the connection."""

    async def main() -> None:
        async with running() as node:
            wire = await client(node)
            echo(node)
            before = node.replica.turns
            wire.writer.write(b"".join(encode_frame(GetStatus(n)) for n in range(100)))
            got = [decode_answer(await wire.body() or b"").id for _ in range(100)]
            assert got == list(range(100))
            assert node.replica.turns - before <= 2
            await wire.close()
            await until(lambda: node.replica.gone)

    run(main())


@pytest.mark.parametrize("sent", [b"", b"GET / HTTP/1.1\r\n\r\n", encode_frame(STRANGER)], ids=["", "GET", "Hello"])
def test_a_closed_connection_takes_no_memory(run: Run, sent: bytes) -> None:
    """It is freed at once: a node looks for cycles of garbage too rarely to keep up with a port scanner."""

    async def main() -> None:
        async with running() as node:
            wire = await Wire.open(node.address)
            wire.writer.write(sent)
            remote = address_text(wire.writer.get_extra_info("sockname"))
            await wire.close()
            # When a later client has its answer, this one was accepted, and a turn has ended.
            echo(node)
            later = await client(node)
            later.writer.write(encode_frame(GetStatus(1)))
            await later.body()
            await until(
                lambda: remote not in [f.remote for f in gc.get_objects() if isinstance(f, accepted.InboundConnection)]
            )
            await later.close()

    gc.collect()
    gc.disable()
    try:
        run(main())
    finally:
        gc.enable()


@pytest.mark.parametrize(
    ("garbage", "reason"),
    [
        (b"GET / HTTP/1.1\r\n\r\n", "does not speak this protocol"),
        ((FRAME_BYTES_MAX + 1).to_bytes(4, "big"), "limit"),
        (b"\x00\x00\x00\x00", "limit"),
        (b"\x00\x00\x00\x03abc", "not a Hello"),
    ],
)
def test_what_is_not_the_protocol_closes_only_that_connection(run: Run, garbage: bytes, reason: str) -> None:
    """A malformed, oversized or foreign first frame: closed, counted, logged with address and reason."""

    async def main() -> None:
        async with running() as node:
            good = await client(node)
            bad = await Wire.open(node.address)
            bad.writer.write(garbage)
            assert await bad.body() is None
            assert node.replica.counters["frames_bad"] == 1
            assert "event=connection.closed remote=127.0.0.1:" in node.log_text.getvalue()
            assert reason in node.log_text.getvalue()
            echo(node)
            good.writer.write(encode_frame(GetStatus(7)))
            assert decode_answer(await good.body() or b"").id == 7
            await bad.close()
            await good.close()

    run(main())


def test_a_flood_of_bad_connections_is_counted_but_logged_once(run: Run) -> None:
    """One line a minute for a host and reason: a broken client cannot fill the disk with log lines."""

    async def main() -> None:
        async with running() as node:
            for _ in range(20):
                bad = await Wire.open(node.address)
                bad.writer.write(b"\x00\x00\x00\x00")
                assert await bad.body() is None
                await bad.close()
            assert node.replica.counters["frames_bad"] == 20
            assert node.log_text.getvalue().count("connection.closed") == 1

    run(main())


def test_a_frame_may_arrive_byte_by_byte(run: Run) -> None:
    """TCP has no messages: a frame in many pieces is one request."""

    async def main() -> None:
        async with running() as node:
            wire = await client(node)
            echo(node)
            for byte in encode_frame(GetStatus(3)):
                wire.writer.write(bytes([byte]))
                await wire.writer.drain()
                await asyncio.sleep(0)
            assert decode_answer(await wire.body() or b"").id == 3
            await wire.close()

    run(main())


def test_a_request_that_waits_for_the_turn_is_answered_before_its_connection_is_retired(run: Run) -> None:
    async def main() -> None:
        async with running() as node:
            wire = await client(node)
            echo(node)
            (connection,) = node.runtime._inbound
            connection.data_received(encode_frame(GetStatus(1)))
            assert connection.idle_since is None
            connection.retire(Rejected("tls_required", "this node requires TLS"))
            assert decode_answer(await wire.body()).id == 1
            assert await wire.body() is None
            await wire.close()

    run(main())


def test_answers_that_the_kernel_takes_only_in_part_arrive_whole(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """A connection that was reset does not delay the others."""
    write = os.write

    async def main() -> None:
        async with running() as node:
            wires = [await client(node) for _ in range(5)]
            for number, wire in enumerate(wires):
                wire.writer.write(encode_frame(GetStatus(number)))
            await until(lambda: len(node.replica.requests) == len(wires))
            fds = {handle.fd: request.id for handle, request in node.replica.requests}

            def write_little(fd: int, data: bytes) -> int:
                if fds.get(fd) == 0:
                    raise ConnectionResetError
                if fds.get(fd) == 1:
                    raise BlockingIOError
                return write(fd, data[:3] if fd in fds else data)

            monkeypatch.setattr(os, "write", write_little)
            for handle, request in node.replica.requests:
                node.runtime.answer(handle, ReadResult(request.id, 0, b"x"))
            node.runtime.flush()
            assert await wires[0].body() is None
            for number, wire in enumerate(wires[1:], start=1):
                assert decode_answer(await wire.body()) == ReadResult(number, 0, b"x")
            for wire in wires:
                await wire.close()

    run(main())


def test_a_connection_that_says_no_hello_is_closed(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """Whoever connects must say who it is within a deadline."""
    monkeypatch.setattr(accepted, "HELLO_TIMEOUT", 0.05)

    async def main() -> None:
        async with running() as node:
            silent = await Wire.open(node.address)
            assert await silent.body() is None
            assert node.replica.counters["hellos_missing"] == 1
            await silent.close()

    run(main())


@pytest.mark.parametrize("suspended_s", [0, 3600])
def test_a_client_over_the_limit_is_served_as_an_operator_only(run: Run, suspended_s: float) -> None:
    """The number of clients is bounded; the one too many is told so when it asks for data, and the others stay."""

    async def main() -> None:
        async with running(
            settings=NodeSettings(connections_max=1), clock=lambda: time.monotonic() + suspended_s
        ) as node:
            first = await client(node)
            second = await client(node)
            echo(node)
            second.writer.write(encode_frame(GetStatus(1)) + encode_frame(Write(2, 0, 0, 0, b"x")))
            answers = {answer.id: answer for answer in [decode_answer(await second.body() or b"") for _ in range(2)]}
            refusal = answers[2]
            assert isinstance(answers[1], ReadResult)
            assert isinstance(refusal, Failed)
            assert (refusal.code, refusal.outcome) == (ErrorCode.BUSY, "not_done")
            assert "1 clients are connected, which is the limit" in refusal.message
            counted = node.runtime.refusals.report()["connections"]
            assert (counted.total, counted.recent, counted.top.holds) == (1, 1, 2)
            await first.close()
            await until(lambda: node.replica.gone)
            second.writer.write(encode_frame(Write(3, 0, 0, 0, b"x")))
            assert isinstance(decode_answer(await second.body() or b""), ReadResult)
            await second.close()

    run(main())


def test_one_line_for_whatever_a_stranger_says_and_then_their_number(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """A refusal names the other side's cluster, and it may name another one each time."""
    monkeypatch.setattr(loop, "SLOW_CLIENT_CHECK_SECONDS", 0.01)

    async def main() -> None:
        now = time.monotonic()
        async with running(clock=lambda: now) as node:
            for number in range(5):
                stranger, answer = await peer(node, 7, f"cluster {number}")
                assert isinstance(answer, Rejected)
                await stranger.close()
            text = node.log_text.getvalue
            assert text().count("connection.rejected") == 1
            now += 61.0
            await until(lambda: "event=connection.rejected remote=127.0.0.1 code=cluster repeated=4" in text())

    run(main())


async def read_in_part(node: Node, size: int, least: int, below: int, settings: NodeSettings) -> None:
    """Send 30 writes of `size` bytes: from `least` to `below` of them are read, and all when answers begin to come.

    The settings change when the client is connected.
    """
    wire = await client(node)
    node.runtime.set_limits(settings)
    for n in range(30):
        wire.writer.write(encode_frame(Write(n, 0, 0, 0, b"x" * size)))
    await until(lambda: len(node.replica.requests) >= least)
    seen = -1
    while seen != len(node.replica.requests):
        seen = len(node.replica.requests)
        await asyncio.sleep(0.05)
    assert least <= seen < below
    echo(node)
    node.replica.delay = 0.001
    node.runtime._schedule_turn()
    got = [decode_answer(await wire.body() or b"").id for _ in range(30)]
    assert got == list(range(30))
    await wire.close()


def test_reading_pauses_while_too_many_requests_wait(run: Run) -> None:
    """Backpressure: a connection has only so many requests in flight, and goes on when they are answered."""

    async def main() -> None:
        async with running() as node:
            await read_in_part(node, 60_000, 10, 20, NodeSettings(requests_in_flight_max=10))

    run(main())


def test_reading_pauses_while_large_requests_wait(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """A few of them are as much as many small ones."""
    monkeypatch.setattr(inflight, "REQUEST_BYTES_IN_FLIGHT_MAX", 1024 * 1024)

    async def main() -> None:
        async with running() as node:
            await read_in_part(node, 512 * 1024, 2, 10, NodeSettings())

    run(main())


def test_requests_wait_while_answers_are_unread(run: Run) -> None:
    """They are executed when the client has read: what it sends cannot fill the memory of the node."""

    async def main() -> None:
        async with running() as node:
            wire = await client(node)
            wire.writer.write(encode_frame(GetStatus(0)))
            await until(lambda: node.replica.requests)
            ((handle, _),) = node.replica.requests
            assert node.runtime.is_writable(handle)
            node.runtime.answer(handle, ReadResult(0, 0, bytes(12 * 1024 * 1024)))
            assert not node.runtime.is_writable(handle)
            node.replica.requests.clear()
            node.runtime._schedule_turn()
            turns = node.replica.turns
            await until(lambda: node.replica.turns > turns)
            for n in range(1, 100):
                wire.writer.write(encode_frame(GetStatus(n)))
            await asyncio.sleep(0.05)
            assert node.replica.requests == []
            turns = node.replica.turns
            assert decode_answer(await wire.body() or b"").id == 0
            await until(lambda: len(node.replica.requests) == 99)
            assert node.runtime.is_writable(handle)
            assert node.replica.turns > turns, "what the replica held back is asked for again"
            await wire.close()

    run(main())


async def with_an_answer_of_8_mib(node: Node) -> Wire:
    """Return a client's connection on which that much is to be read."""
    wire = await client(node)
    wire.writer.write(encode_frame(GetStatus(0)))
    await until(lambda: node.replica.requests)
    node.runtime.answer(node.replica.requests[0][0], ReadResult(0, 0, bytes(8 * 1024 * 1024)))
    node.runtime._schedule_turn()
    return wire


@pytest.mark.long
def test_a_client_that_reads_nothing_for_a_time_is_closed(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """Counted and logged. Whoever goes on reading may take as long as it likes."""
    monkeypatch.setattr(accepted, "WRITE_TIMEOUT", 0.2)

    async def main() -> None:
        async with running() as node:
            slow = await with_an_answer_of_8_mib(node)
            for _ in range(32):
                await asyncio.sleep(0.01)
                await slow.reader.readexactly(256 * 1024)
            assert node.replica.counters["clients_slow"] == 0
            await slow.close()
            await until(lambda: node.replica.gone)
            node.replica.requests.clear()
            silent = await with_an_answer_of_8_mib(node)
            await until(lambda: len(node.replica.gone) == 2)
            assert node.replica.counters["clients_slow"] == 1
            assert "none was read for 0.2 s" in node.log_text.getvalue()
            await silent.close()

    run(main())


def test_a_large_result_of_a_write_is_dropped_if_too_much_is_unread(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """It is there when its entry is applied, whether the client reads or not. Small ones always get through."""
    monkeypatch.setattr(accepted, "PAUSE_BYTES", 1)
    monkeypatch.setattr(accepted, "RESULT_BYTES_UNREAD_MAX", 1_000_000)

    async def main() -> None:
        async with running() as node:
            wire = await client(node)
            wire.writer.write(b"".join(encode_frame(Write(n, 0, 0, 0, b"")) for n in range(4)))
            await until(lambda: len(node.replica.requests) == 4)
            for (handle, request), size in zip(node.replica.requests, (600_000, 600_000, 600_000, 5), strict=True):
                node.runtime.answer(handle, Written(request.id, 9, bytes(size)))
            node.runtime._schedule_turn()
            answers = [decode_answer(await wire.body() or b"") for _ in range(4)]
            assert [type(answer) for answer in answers] == [Written, Written, Failed, Written]
            assert isinstance(answers[2], Failed)
            assert (answers[2].code, answers[2].outcome) == (ErrorCode.BUSY, "unknown")
            await wire.close()

    run(main())


def test_an_answer_without_memory_for_it_becomes_an_error(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """A read changed nothing; a write may be applied. The node goes on."""
    real = encode_frame

    def encode(message: object) -> bytes:
        if isinstance(message, (ReadResult, Written)):
            raise MemoryError
        return real(message)

    monkeypatch.setattr(connections, "encode_frame", encode)

    async def main() -> None:
        async with running() as node:
            wire = await client(node)
            wire.writer.write(encode_frame(GetStatus(1)) + encode_frame(GetStatus(2)))
            await until(lambda: len(node.replica.requests) == 2)
            handle = node.replica.requests[0][0]
            node.runtime.answer(handle, ReadResult(1, 0, b""))
            node.runtime.answer(handle, Written(2, 0, b""))
            node.runtime._schedule_turn()
            answers = [decode_answer(await wire.body() or b"") for _ in range(2)]
            assert [a.outcome for a in answers if isinstance(a, Failed)] == ["not_done", "unknown"]
            await wire.close()

    run(main())


def test_an_answer_too_large_for_a_frame_becomes_an_error(run: Run) -> None:
    """The client hears TOO_LARGE and keeps its connection."""

    async def main() -> None:
        async with running() as node:
            wire = await client(node)
            wire.writer.write(encode_frame(GetStatus(5)))
            await until(lambda: node.replica.requests)
            node.runtime.answer(node.replica.requests[0][0], ReadResult(5, 0, bytes(FRAME_BYTES_MAX)))
            node.runtime._schedule_turn()
            answer = decode_answer(await wire.body() or b"")
            assert isinstance(answer, Failed)
            assert (answer.id, answer.code) == (5, ErrorCode.TOO_LARGE)
            await wire.close()

    run(main())


def test_answers_for_a_client_that_is_gone_are_dropped(run: Run) -> None:
    """The replica may answer later than the client stays."""

    async def main() -> None:
        async with running() as node:
            wire = await client(node)
            wire.writer.write(encode_frame(GetStatus(5)))
            await until(lambda: node.replica.requests)
            handle = node.replica.requests[0][0]
            await wire.close()
            await until(lambda: node.replica.gone == [handle])
            node.runtime.answer(handle, ReadResult(5, 0, b""))

    run(main())


def test_nothing_waits_for_a_client_that_left_without_reading(run: Run) -> None:
    """A read that is confirmed later would be held back for it for ever."""

    async def main() -> None:
        async with running() as node:
            wire = await with_an_answer_of_8_mib(node)
            handle = node.replica.requests[0][0]
            await until(lambda: not node.runtime.is_writable(handle))
            wire.writer.transport.abort()
            await until(lambda: node.replica.gone == [handle])
            assert node.runtime.is_writable(handle)

    run(main())


def test_no_memory_for_a_request_that_waited_closes_only_its_connection(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It is decoded when the turn writes its answers, and the turn goes on."""

    def decode_one(body: bytes) -> AnyRequest:
        request = decode_request(body)
        if request.id == 2:
            raise MemoryError
        return request

    monkeypatch.setattr(inflight, "decode_request", decode_one)

    async def main() -> None:
        async with running(settings=NodeSettings(requests_in_flight_max=1)) as node:
            good, bad = await client(node), await client(node)
            echo(node)
            bad.writer.write(encode_frame(GetStatus(1)) + encode_frame(GetStatus(2)))
            await until(lambda: node.replica.counters["memory_short"] == 1)
            good.writer.write(encode_frame(GetStatus(7)))
            assert decode_answer(await good.body() or b"").id == 7
            assert "loop.error" not in node.log_text.getvalue()
            await bad.close()
            await good.close()

    run(main())


def test_the_data_directory_of_a_member_stays_known_if_its_address_changes(run: Run) -> None:
    """The member is down after `member update`, and `doctor` prints the command that starts it."""

    async def main() -> None:
        async with running(1) as one, running(3) as old, running(4) as new:
            one.runtime.set_members({2: old.address})
            one.runtime._links[2].data_dir = "/data/n2"
            one.runtime.set_members({2: new.address})
            assert one.runtime.peer_directories() == {2: "/data/n2"}

    run(main())


def test_two_nodes_talk_both_ways(run: Run) -> None:
    """Requests leave on the dialed connection, responses on the accepted one."""

    async def main() -> None:
        async with running(1) as one, running(2) as two:
            one.runtime.set_members({2: two.address})
            await until(lambda: one.replica.connected == [2])
            request = AppendEntriesRequest(1, 1, 0, 0, [], 0)
            assert one.runtime.send_request(2, request)
            await until(lambda: two.replica.messages)
            assert two.replica.messages == [(1, request)]
            response = AppendEntriesResponse(1, True, 0)
            two.replica.on_turn = lambda: two.runtime.send_response(1, response)
            two.runtime._schedule_turn()
            await until(lambda: one.replica.messages)
            assert one.replica.messages[0] == (2, response)
            assert not two.runtime.send_request(1, TimeoutNowRequest(1, 2))

    run(main())


def test_a_request_leaves_before_the_turn_that_made_it_ends(run: Run) -> None:
    """A leader's entries travel while it writes its own disk (thesis 10.2.1), whichever event loop runs."""

    async def main() -> None:
        async with running(1) as one:
            arrived: list[bytes] = []
            listener = await asyncio.start_server(lambda r, w: held.append(Wire(r, w)), "127.0.0.1", 0)
            held: list[Wire] = []
            port = listener.sockets[0].getsockname()[1]
            one.runtime.set_members({2: f"127.0.0.1:{port}"})
            await until(lambda: held)
            listener.close()
            wire = held[0]
            assert decode_hello(await wire.body() or b"").target_id == 2
            wire.writer.write(encode_frame(Welcome(PROTOCOL_VERSION, CLUSTER, 2, "i2", version=__version__)))
            await until(lambda: one.replica.connected)
            raw = wire.writer.get_extra_info("socket")

            def send_and_look() -> None:
                one.runtime.send_request(2, RequestVoteRequest(1, 1, 0, 0))
                arrived.append(os.read(raw.fileno(), 1000))
                one.replica.on_turn = lambda: None

            one.replica.on_turn = send_and_look
            one.runtime._schedule_turn()
            await until(lambda: arrived)
            assert decode_message(arrived[0][4:]) == RequestVoteRequest(1, 1, 0, 0)
            await wire.close()

    run(main())


def test_flushed_answers_leave_before_their_turn_ends(run: Run) -> None:
    """The client goes on while the turn waits for the disk."""

    async def main() -> None:
        async with running() as node:
            wire = await client(node)
            endpoint = wire.writer.get_extra_info("socket")
            arrived = []

            def answer_and_look() -> None:
                for handle, request in node.replica.requests:
                    node.runtime.answer(handle, ReadResult(request.id, 0, b"x"))
                    node.runtime.flush()
                    arrived.append(select.select([endpoint], [], [], 5)[0] == [endpoint])
                node.replica.requests.clear()

            node.replica.on_turn = answer_and_look
            wire.writer.write(encode_frame(GetStatus(7)))
            assert decode_answer(await wire.body() or b"").id == 7
            assert arrived == [True]
            await wire.close()

    run(main())


def test_a_peer_that_was_dialed_sends_responses_only(run: Run) -> None:
    """Its requests come on the connection that it dials itself, where it says who it is."""

    async def main() -> None:
        async with running(1) as one:
            held: list[Wire] = []
            listener = await asyncio.start_server(lambda r, w: held.append(Wire(r, w)), "127.0.0.1", 0)
            one.runtime.set_members({2: f"127.0.0.1:{listener.sockets[0].getsockname()[1]}"})
            await until(lambda: held)
            listener.close()  # The node dials again at once, and nobody would close that connection.
            wire = held[0]
            assert await wire.body()
            wire.writer.write(encode_frame(Welcome(PROTOCOL_VERSION, CLUSTER, 2, "i2", version=__version__)))
            await until(lambda: one.replica.connected)
            wire.writer.write(encode_frame(AppendEntriesResponse(1, True, 0)))
            wire.writer.write(encode_frame(RequestVoteRequest(1, 2, 0, 0)))
            wire.writer.write(encode_frame(AppendEntriesResponse(2, True, 0)))
            await until(lambda: one.replica.counters["frames_bad"] or len(one.replica.messages) > 1)
            assert {type(message) for _, message in one.replica.messages} <= {AppendEntriesResponse}
            assert one.replica.counters["frames_bad"] == 1
            assert await wire.body() is None
            await wire.close()

    run(main())


def test_the_replica_learns_why_a_peer_cannot_be_dialed(run: Run) -> None:
    """Also where something accepts the connection, such as a proxy, and no node answers; then for each attempt."""

    async def main() -> None:
        async with running(1) as one:
            listener = await asyncio.start_server(lambda r, w: w.close(), "127.0.0.1", 0)
            address = f"127.0.0.1:{listener.sockets[0].getsockname()[1]}"
            one.runtime.set_members({2: address})
            await until(lambda: len(one.replica.unreachable) > 1)
            assert set(one.replica.unreachable) == {(2, "the connection was closed before the node answered")}
            listener.close()
            await until(lambda: one.replica.unreachable[-1] == (2, "connection refused"))
            assert one.log_text.getvalue().count("peer.unreachable") == 2

    run(main())


def test_a_peer_is_found_at_any_address_of_its_name(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody listens at the first, and at the second a proxy that hangs up."""
    found = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (ip, 0)) for ip in ("127.0.0.9", "127.0.0.8", "127.0.0.1")]
    monkeypatch.setattr("raftnode.client.connections.dialer.socket.getaddrinfo", lambda *_, **__: found)

    async def main() -> None:
        async with running(1) as one, running(2) as two:
            port = two.runtime.port
            async with await asyncio.start_server(lambda r, w: w.close(), "127.0.0.8", port):
                one.runtime.set_members({2: f"two.example:{port}"})
                await until(lambda: one.replica.connected == [2])
            assert one.replica.unreachable == [(2, "the connection was closed before the node answered")]

    run(main())


def test_a_lost_peer_is_dialed_again(run: Run) -> None:
    """The peer comes back: the connection too. The replica hears of both; each trouble is logged once."""

    async def main() -> None:
        async with running(1) as one:
            async with running(2) as two:
                port = two.runtime.port
                one.runtime.set_members({2: two.address})
                await until(lambda: one.replica.connected == [2])
            await until(lambda: one.replica.disconnected == [2])
            assert not one.runtime.send_request(2, TimeoutNowRequest(1, 1))
            again = Node(2, NodeSettings(listen=None))
            again.runtime._listener.address = f"127.0.0.1:{port}"
            await again.runtime.listen()
            task = asyncio.create_task(again.runtime.run(again.replica))
            await until(lambda: one.replica.connected == [2, 2])
            again.runtime.stop()
            await task
            assert one.log_text.getvalue().count("connect") < 20

    run(main())


def test_the_end_of_a_replaced_connection_is_not_the_peers(run: Run) -> None:
    """The peer has a new address; the connection to the old one, whose machine is gone, ends later."""

    async def main() -> None:
        async with running(1) as one, running(2) as two:
            one.runtime.set_members({2: two.address})
            await until(lambda: one.replica.connected == [2])
            old = one.runtime._links[2].connection
            assert old is not None
            one.runtime.set_members({2: two.address.replace("127.0.0.1", "localhost")})
            await until(lambda: one.replica.connected == [2, 2])
            before = list(one.replica.disconnected)
            one.runtime.dialed_closed(old, None)
            assert one.replica.disconnected == before

    run(main())


def test_members_that_are_dropped_are_hung_up(run: Run) -> None:
    """set_members says whom to dial: nobody else keeps a dialed connection."""

    async def main() -> None:
        async with running(1) as one, running(2) as two:
            one.runtime.set_members({2: two.address})
            await until(lambda: one.replica.connected == [2])
            for process in ("one", "copy", "one"):
                one.runtime.duplicate_nodes.note(2, process, "127.0.0.1", "/data")
            assert 2 in one.runtime.duplicate_nodes.hosts()
            one.runtime.set_members({})
            assert one.runtime.duplicate_nodes.hosts() == {}, "nothing is kept of those that have left"
            await until(lambda: one.replica.disconnected == [2])
            assert not one.runtime.send_request(2, TimeoutNowRequest(1, 1))

    run(main())


def test_a_copy_of_a_member_that_ends_is_forgotten_at_once(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its connection closes without another one in its place. One that was replaced says nothing."""
    monkeypatch.setattr(duplicate_nodes, "DUPLICATE_EXPIRY_SECONDS", 1000.0)

    async def main() -> None:
        async with running(1) as one, running(2) as two:
            one.runtime.set_members({2: two.address})
            wires = []
            for process in ("own", "copy", "own", "copy"):
                wires.append(
                    await Wire.open(
                        one.address, Hello(PROTOCOL_VERSION, CLUSTER, 2, "i2", 1, run=process, version=__version__)
                    )
                )
                assert await wires[-1].body() is not None
            *replaced, latest = wires
            for wire in replaced:
                await wire.close()
            assert 2 in one.runtime.duplicate_nodes.hosts()
            await latest.close()
            await until(lambda: one.runtime.duplicate_nodes.hosts() == {})

    run(main())


def test_a_peer_of_another_cluster_is_refused_and_logged_once(run: Run) -> None:
    """The accepting side gives the reason; a peer that keeps trying does not fill the log."""

    async def main() -> None:
        async with running() as node:
            for _ in range(5):
                wire, answer = await peer(node, 2, cluster="other")
                assert isinstance(answer, Rejected)
                assert await wire.body() is None
                await wire.close()
            assert node.replica.counters["hellos_rejected"] == 5
            assert node.log_text.getvalue().count("connection.rejected") == 1

    run(main())


def test_a_welcome_that_the_replica_refuses_ends_the_connection(run: Run) -> None:
    """The dialing side checks whom it has reached; a reason that stays the same is logged once."""

    async def main() -> None:
        async with running(1) as one, running(2) as two:
            one.replica.refuse_welcome = True
            one.runtime.set_members({2: two.address})
            await until(lambda: one.replica.counters["dials_rejected"] >= 3)
            assert one.replica.connected == []
            assert one.log_text.getvalue().count("refused by the dialing side") == 1

    run(main())


def test_a_node_that_a_member_calls_removed_is_told_and_leaves_the_member_alone(run: Run) -> None:
    """The member would refuse it each time."""

    async def main() -> None:
        async with running(1) as one, running(2) as two:
            refusal = Rejected(REJECT_REMOVED, "node 1 was removed")
            two.replica.check_hello = lambda hello, caller=None, host="": refusal
            one.runtime.set_members({2: two.address})
            await until(lambda: one.replica.refusals)
            # Another node that is refused for another reason dials many times meanwhile.
            async with running(3) as three:
                three.replica.refuse_welcome = True
                three.runtime.set_members({1: one.address})
                await until(lambda: three.replica.counters["dials_rejected"] >= 4)
            assert one.replica.refusals == [refusal]

    run(main())


def test_a_connection_of_a_removed_member_is_closed(run: Run) -> None:
    """The replica says when."""

    async def main() -> None:
        async with running() as node:
            wire, _ = await peer(node, 2)
            node.runtime.close_peer(2)
            node.runtime.close_peer(3)
            assert await wire.body() is None
            await wire.close()

    run(main())


@pytest.mark.parametrize(
    "message",
    [
        AppendEntriesResponse(1, True, 0),
        AppendEntriesRequest(1, 3, 0, 0, [], 0),
        RequestVoteRequest(1, 3, 0, 0),
        TimeoutNowRequest(1, 3),
    ],
)
def test_a_peer_speaks_only_for_itself_and_in_its_direction(run: Run, message: AppendEntriesRequest) -> None:
    """A response on a connection for requests, or another node's name in a request, is a bad frame."""

    async def main() -> None:
        async with running() as node:
            wire, answer = await peer(node, 2)
            assert isinstance(answer, Welcome)
            wire.writer.write(encode_frame(message))
            assert await wire.body() is None
            assert node.replica.counters["frames_bad"] == 1
            assert node.replica.messages == []
            await wire.close()

    run(main())


def test_a_peer_whose_machine_vanished_is_noticed_within_seconds(run: Run) -> None:
    """The kernel probes an idle peer connection and gives up on unanswered data after 10 s, on both ends."""

    async def main() -> None:
        async with running(1) as one, running(2) as two:
            one.runtime.set_members({2: two.address})
            await until(lambda: one.replica.connected == [2])
            dialed = one.runtime._links[2].connection
            accepted = two.runtime._inbound.peers[1]
            assert dialed is not None
            for connection in (dialed, accepted):
                endpoint = connection._transport.get_extra_info("socket")
                assert endpoint.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE) == 1
                assert endpoint.getsockopt(socket.IPPROTO_TCP, connections.TCP_USER_TIMEOUT) == 10_000
                idle, pause, probes = (
                    endpoint.getsockopt(socket.IPPROTO_TCP, option)
                    for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT)
                )
                assert idle + pause * probes <= 15

    run(main())


def test_connections_that_are_reset_at_once_leave_nothing_behind(run: Run) -> None:
    """A port scanner costs neither memory nor log lines of errors."""

    async def main() -> None:
        async with running() as node:
            for _ in range(100):
                raw = socket.create_connection(("127.0.0.1", node.runtime.port))
                raw.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                raw.close()
                await asyncio.sleep(0)
            good = await client(node)
            await until(lambda: len(node.runtime._inbound) == 1)
            assert "error" not in node.log_text.getvalue()
            await good.close()

    run(main())


def test_random_bytes_close_connections_and_nothing_else(run: Run) -> None:
    """Any garbage, after a good Hello too, is refused; the node goes on serving."""

    async def main() -> None:
        rng = random.Random(7)
        async with running() as node:
            for turn in range(60):
                wire = await Wire.open(node.address)
                if turn % 3 == 1:
                    wire.writer.write(encode_frame(CLIENT_HELLO))
                elif turn % 3 == 2:
                    wire.writer.write(encode_frame(Hello(PROTOCOL_VERSION, CLUSTER, 2, "i2", 1, version=__version__)))
                body = bytearray(encode_frame(GetStatus(turn)))
                body[4:] = rng.randbytes(rng.randrange(1, 200))
                body[:4] = (len(body) - 4).to_bytes(4, "big")
                wire.writer.write(bytes(body))
                while await wire.body() is not None:
                    pass
                await wire.close()
            assert node.replica.counters["frames_bad"] == 60
            assert node.replica.messages == []
            good = await client(node)
            await good.close()

    run(main())


def test_a_peers_new_connection_replaces_its_old_one(run: Run) -> None:
    """A half-open connection is no longer answered once its peer has come back."""

    async def main() -> None:
        async with running() as node:
            old, _ = await peer(node, 2)
            new, _ = await peer(node, 2)
            assert await old.body() is None
            node.replica.on_turn = lambda: node.runtime.send_response(2, AppendEntriesResponse(1, True, 0))
            node.runtime._schedule_turn()
            assert decode_message(await new.body() or b"") == AppendEntriesResponse(1, True, 0)
            await old.close()
            await new.close()

    run(main())


@pytest.mark.parametrize("error", [StorageError("EIO"), InvariantError("commit"), ValueError("bug")])
def test_a_replica_that_raises_in_a_turn_stops_the_node(run: Run, error: Exception) -> None:
    """One line says why; nothing more is sent to clients or peers; run() raises."""

    async def main() -> None:
        node = Node(1, NodeSettings())
        await node.runtime.listen()
        task = asyncio.create_task(node.runtime.run(node.replica))
        await until(lambda: node.replica.turns)
        wire = await client(node)

        def answer_then_fail() -> None:
            for handle, request in node.replica.requests:
                node.runtime.answer(handle, ReadResult(request.id, 0, b"never sent"))
            if node.replica.requests:
                raise error

        node.replica.on_turn = answer_then_fail
        wire.writer.write(encode_frame(GetStatus(1)))
        assert await wire.body() is None
        with pytest.raises(type(error)):
            await task
        lines = [line for line in node.log_text.getvalue().splitlines() if "node.failed" in line]
        assert len(lines) == 1
        assert str(error) in lines[0]
        await wire.close()

    run(main())


def test_a_replica_that_raises_while_it_starts_stops_the_node(run: Run) -> None:
    """A damaged log found by start() never serves a connection; no other start is advised, which would find it, too."""

    async def main() -> None:
        node = Node(1, NodeSettings())

        def fail() -> None:
            raise StorageError("wal/00000001.log is damaged at 17")

        node.replica.on_start = fail
        await node.runtime.listen()
        with pytest.raises(StorageError):
            await node.runtime.run(node.replica)
        assert "damaged at 17" in node.log_text.getvalue()
        assert "check its data: raftctl log verify" in node.log_text.getvalue()
        assert "start the node again" not in node.log_text.getvalue()

    run(main())


def test_sigterm_runs_turns_until_the_replica_is_ready_to_stop(run: Run, tmp_path: Path) -> None:
    """A leader hands over first: turns go on, new connections are refused, answers still leave."""

    async def main() -> None:
        node = Node(1, NodeSettings())
        await node.runtime.listen()
        node.replica.may_stop = False
        node.replica.delay = 0.001
        controls = Controls(
            node.runtime,
            tmp_path / "node.toml",
            NodeSettings(),
            node.runtime.log,
            Supervisor(node.runtime.log, {}),
            data_dir=tmp_path,
        )
        task = asyncio.create_task(node.runtime.run(node.replica, on_started=controls.take_signals))
        await until(lambda: node.replica.turns)
        wire = await client(node)
        address = node.address
        os.kill(os.getpid(), signal.SIGTERM)
        await until(lambda: node.replica.shutting_down)
        echo(node)
        wire.writer.write(encode_frame(GetStatus(9)))
        assert decode_answer(await wire.body() or b"").id == 9
        with pytest.raises(OSError):
            await Wire.open(address)
        node.replica.may_stop = True
        await task
        assert await wire.body() is None
        await wire.close()

    run(main())


def test_the_timer_gives_a_turn_when_the_replica_asked_for_it(run: Run) -> None:
    """Without any traffic turns follow the delays that the replica returned."""

    async def main() -> None:
        async with running() as node:
            node.replica.delay = 0.001
            node.runtime._schedule_turn()
            before = node.replica.turns
            await until(lambda: node.replica.turns > before + 20)

    run(main())


@pytest.mark.long
def test_no_timer_begins_a_turn_before_it_is_due(run: Run) -> None:
    """That turn would find nothing to do, and a second one would follow."""

    async def main() -> None:
        async with running() as node:
            early: list[float] = []
            due = time.monotonic()

            def on_turn() -> None:
                nonlocal due
                early.append(due - time.monotonic())
                node.replica.delay = 0.003 + 0.0001 * len(early)
                due = time.monotonic() + node.replica.delay

            node.replica.on_turn = on_turn
            node.runtime.on_writable()
            await until(lambda: len(early) > 50)
            assert max(early[1:]) <= 0

    run(main())


def test_reconnect_pauses_are_bounded() -> None:
    """A restarted peer is found again well within a few seconds."""
    assert links.RECONNECT_FIRST < links.RECONNECT_MAX <= 2.0


@pytest.mark.long
def test_a_peer_that_cannot_read_what_it_is_sent_is_redialed_less_and_less_often(run: Run) -> None:
    """An older version's node closes each connection on an entry that it does not know: ten times a second before."""

    async def main() -> None:
        accepted_at: list[float] = []

        async def welcome_and_close(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            accepted_at.append(time.monotonic())
            writer.write(encode_frame(Welcome(PROTOCOL_VERSION, CLUSTER, 2, "i2", version=__version__)))
            await writer.drain()
            writer.close()

        async with running() as node, await asyncio.start_server(welcome_and_close, "127.0.0.1", 0) as server:
            node.runtime.set_members({2: "127.0.0.1:{1}".format(*server.sockets[0].getsockname())})
            await until(lambda: len(accepted_at) == 6)
            pauses = [links.RECONNECT_FIRST * 2**attempt for attempt in range(5)]
            assert accepted_at[5] - accepted_at[0] >= sum(pauses) / 2

    run(main())


def test_an_unfinished_frame_is_given_up_and_a_member_may_take_its_time(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Clients and unknown nodes have half a minute for a frame. A member's may be long, and its line slow."""
    monkeypatch.setattr(loop, "SLOW_CLIENT_CHECK_SECONDS", 0.01)

    async def main() -> None:
        now = 0.0
        async with running(clock=lambda: now) as node:
            connections = [await client(node), *[(await peer(node, number))[0] for number in (3, 2, 4)]]
            node.runtime.set_members({2: "127.0.0.1:1"})
            for wire in connections:
                wire.writer.write(encode_frame(GetStatus(1))[:-1])
                await wire.writer.drain()
            await until(lambda: len(node.runtime.buffer_budget) == 3)
            node.runtime.set_members({2: "127.0.0.1:1", 4: "127.0.0.1:1"})
            now = 30.0
            assert [await wire.body() for wire in connections[:2]] == [None, None]
            assert node.replica.counters["clients_slow"] == 2
            assert not any(wire.reader.at_eof() for wire in connections[2:])
            for wire in connections:
                await wire.close()

    run(main())


def test_those_who_come_at_once_are_accepted_at_once(run: Run) -> None:
    """One in each turn of the loop was too slow in a flood of handshakes: nobody else got in for half a minute."""
    callers, turns = 16, 8

    class Guest(asyncio.Protocol):
        met = 0

        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            Guest.met += 1

    async def main() -> None:
        listener = Listener("127.0.0.1:0")
        await listener.bind(Guest)
        await listener.serve()
        with contextlib.ExitStack() as opened:
            opened.callback(listener.close)
            # The loop stands still meanwhile, as in a long turn.
            for _ in range(callers):
                opened.enter_context(socket.create_connection(("127.0.0.1", listener.port)))
            for _ in range(turns):
                await asyncio.sleep(0)
            assert Guest.met == callers
            port = listener.port
            listener.close()
            for _ in range(turns):
                await asyncio.sleep(0)
            with pytest.raises(ConnectionRefusedError):
                opened.enter_context(socket.create_connection(("127.0.0.1", port)))

    run(main())


@pytest.mark.parametrize("asks", [True, False])
def test_a_peer_is_told_that_its_frame_arrives_slowly_if_it_asks_for_that(run: Run, asks: bool) -> None:
    """Nodes and clients of 0.2.0 do not ask, and would close the connection."""

    async def main() -> None:
        async with running(settings=NodeSettings(heartbeat_interval=0.001)) as node:
            wire = await Wire.open(
                node.address, Hello(PROTOCOL_VERSION, CLUSTER, 2, "i2", 1, wants_receiving=asks, version=__version__)
            )
            await wire.body()
            for byte in encode_frame(AppendEntriesRequest(1, 2, 0, 0, [], 0)):
                wire.writer.write(bytes([byte]))
                await asyncio.sleep(0.003)
            await until(lambda: node.replica.messages)
            node.runtime.send_response(2, AppendEntriesResponse(1, True, 0))
            body = await wire.body()
            assert body is not None
            assert (body == RECEIVING) == asks
            await wire.close()

    run(main())


def test_large_requests_of_many_clients_do_not_pile_up_before_a_turn(run: Run) -> None:
    async def main() -> None:
        async with running() as node:
            node.runtime._request_bytes_max = 2 * inflight.LARGE_REQUEST_BYTES
            wires = [await client(node) for _ in range(8)]
            batches: list[int] = []
            node.replica.on_turn = lambda: batches.append(len(node.replica.requests) - sum(batches))
            for wire in wires:
                wire.writer.write(encode_frame(Write(1, 0, 1, 0, bytes(inflight.LARGE_REQUEST_BYTES))))
            await until(lambda: sum(batches) == len(wires))
            assert max(batches) <= 2
            for wire in wires:
                await wire.close()

    run(main())


def test_a_client_over_the_limit_does_not_wait_for_a_leader(run: Run) -> None:
    """In an outage, such clients would occupy the slots that are reserved for operators."""

    async def main() -> None:
        async with running(settings=NodeSettings(connections_max=1)) as node:
            wires = [await client(node), await client(node)]
            for number, wire in enumerate(wires):
                wire.writer.write(encode_frame(GetStatus(number, wait_ms=2000)))
            await until(lambda: len(node.replica.requests) == 2)
            assert {request.id: request.wait_ms for _, request in node.replica.requests} == {0: 2000, 1: 0}
            for wire in wires:
                await wire.close()

    run(main())


def test_the_read_index_travels_between_nodes_and_a_report_to_a_client(run: Run) -> None:
    async def main() -> None:
        async with running(1) as one, running(2) as two:
            one.runtime.set_members({2: two.address})
            await until(lambda: one.replica.connected)
            assert one.runtime.send_request(2, ReadIndexRequest(7))
            await until(lambda: two.replica.messages == [(1, ReadIndexRequest(7))])
            two.runtime.send_response(1, ReadIndexResponse(7, 42))
            await until(lambda: one.replica.messages == [(2, ReadIndexResponse(7, 42))])
            wire = await client(one)
            wire.writer.write(encode_frame(GetStatus(1)))
            await until(lambda: one.replica.requests)
            one.runtime.report(one.replica.requests[0][0], Progress(5, 3))
            one.runtime.flush()
            assert await wire.body() == bytes.fromhex("93090503")
            await wire.close()

    run(main())


def test_a_refusal_of_the_replica_names_the_client_that_holds_the_most(run):
    async def main():
        async with running() as node:
            wire = await client(node)
            for number in range(3):
                wire.writer.write(encode_frame(GetStatus(number)))
            await until(lambda: len(node.replica.requests) == 3)
            node.runtime.count_refusal(Limit.CALLS)
            assert node.runtime.refusals.report()["calls"].top.holds == 3
            await wire.close()

    run(main())


@pytest.mark.parametrize(("mode", "counted"), [("off", 1), ("required", 0)])
def test_a_connection_without_room_counts_unless_it_needed_tls(run, mode, counted):
    async def main():
        async with running() as node:
            node.runtime.set_limits(NodeSettings(), connections_possible=1)
            wire = await client(node)
            wire.writer.write(encode_frame(GetStatus(1)))
            await until(lambda: node.replica.requests)
            node.runtime.security.mode = mode
            reader, writer = await asyncio.open_connection("127.0.0.1", node.runtime.port)
            assert await reader.read() == b""
            assert node.runtime.refusals.report()["connections"].total == counted
            writer.close()
            await wire.close()

    run(main())
