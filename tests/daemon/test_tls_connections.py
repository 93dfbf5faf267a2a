"""TLS inside the daemon's connections: one port for both kinds of callers, and links between nodes."""

import asyncio
import socket
import time
from collections.abc import Callable
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.protocol import ClientProtocol
from raftnode.client.connections.tls import TlsConfig
from raftnode.core.errors import StorageError
from raftnode.core.messages import AppendEntriesRequest, AppendEntriesResponse
from raftnode.daemon.network import inbound, links
from raftnode.daemon.network.outbound import OutboundConnection
from raftnode.daemon.tls.handshakes import STEPS_PER_ITERATION, PendingHandshake
from raftnode.daemon.tls.security import OFF, OPTIONAL, REQUIRED
from raftnode.wire import hello
from raftnode.wire.client import GetStatus, Read, ReadResult, decode_answer
from raftnode.wire.frame import FRAME_BYTES_MAX, FrameDecoder, encode_frame
from raftnode.wire.hello import Hello, Rejected, Welcome, decode_hello_answer
from raftnode.wire.peer import ShareRevocations, ShareRevocationsResponse
from raftnode.wire.tls import Credentials, TlsError, TlsStream
from tests.daemon.loop_helpers import Run, client, echo
from tests.daemon.tls_helpers import Files, TlsWire
from tests.replica.fakes import CLIENT_HELLO, Node, Wire, running, until
from tests.support.certificates import NO_TEXT, Authority, authority

SILENCE = 0.3
"""Seconds after which a test's node gives up a connection that has said no Hello."""


async def is_unhurt(node: Node, good: Wire) -> bool:
    """Whether a connection that was there before still gets answers."""
    echo(node)
    good.writer.write(encode_frame(GetStatus(7)))
    return decode_answer(await good.body() or b"").id == 7


def lines(node: Node) -> list[str]:
    """Return what the log says about connections."""
    return [line for line in node.log_text.getvalue().splitlines() if "event=connection." in line]


def test_a_client_is_served_through_tls_and_known_by_its_certificate(run: Run, files: Files) -> None:
    """Large frames too, in both directions."""

    async def main() -> None:
        async with running(security=files.security(1)) as node:
            wire = await TlsWire.dial(node, files.of("raft://demo/client/alice?role=reader"))
            assert isinstance(await wire.answer(), Welcome)
            wire.send(encode_frame(GetStatus(1)) + encode_frame(GetStatus(2)))
            await until(lambda: len(node.replica.requests) == 2)
            handle = node.replica.requests[0][0]
            caller = node.runtime.caller(handle)
            assert caller is not None
            assert caller.identity.name == "alice"
            value = bytes(FRAME_BYTES_MAX - 100)
            node.runtime.answer(handle, ReadResult(1, 0, value))
            node.runtime.answer(handle, ReadResult(2, 0, b"small"))
            node.runtime._schedule_turn()
            answers = [decode_answer(await wire.body() or b"") for _ in range(2)]
            assert answers == [ReadResult(1, 0, value), ReadResult(2, 0, b"small")]
            await wire.close()

    run(main())


@pytest.mark.parametrize(
    ("mode", "is_tls", "code"),
    [
        (OFF, True, hello.REJECT_TLS_PLAIN),
        (OFF, False, ""),
        (OPTIONAL, True, ""),
        (OPTIONAL, False, ""),
        (REQUIRED, True, ""),
        (REQUIRED, False, hello.REJECT_TLS_REQUIRED),
    ],
)
def test_the_first_byte_decides_and_a_wrong_kind_of_caller_is_told_in_words(
    run: Run, files: Files, mode: str, is_tls: bool, code: str
) -> None:
    """A plain refusal can be read by a plain client, and a TLS client knows by its first byte what it means."""

    async def main() -> None:
        async with running(security=files.security(1, mode)) as node:
            raw = await Wire.open(node.address)
            greeting = encode_frame(CLIENT_HELLO)
            if is_tls:
                tls = TlsStream(files.node(2).dialing)
                greeting = tls.protect(greeting)
            raw.writer.write(greeting)
            if is_tls and not code:
                tls.receive(await raw.reader.read(65536))
                assert tls.is_open
                await raw.close()
                return
            answer = decode_hello_answer(await raw.body() or b"")
            assert (answer.code if isinstance(answer, Rejected) else "") == code
            assert node.replica.counters["hellos_rejected"] == bool(code)
            assert [line for line in lines(node) if f"code={code}" in line] == lines(node)
            assert len(lines(node)) == bool(code)
            await raw.close()

    run(main())


def test_a_refusal_inside_tls_says_why(run: Run, files: Files) -> None:
    """Another cluster, an ended certificate, neither certificate nor token: a code, and a reason for a person."""

    async def main() -> None:
        anonymous = files.of("raft://demo/client/x")
        for file in Path(anonymous.directory).glob("client.*"):
            file.unlink()
        cases = [
            (files.of("raft://other/client/alice"), hello.REJECT_TLS_NAME, "cluster other"),
            (files.of("raft://demo/client/alice", ends_s=-1.0), hello.REJECT_TLS_EXPIRED, "was valid until"),
            (files.of("raft://demo/client/alice", begins_s=360.0), hello.REJECT_TLS_NOT_YET, "is valid from"),
            (Credentials(anonymous.directory), hello.REJECT_TLS_REQUIRED, "a certificate or a token"),
        ]
        async with running(security=files.security(1)) as node:
            for credentials, code, reason in cases:
                wire = await TlsWire.dial(node, credentials)
                answer = await wire.answer()
                assert isinstance(answer, Rejected)
                assert answer.code == code
                assert reason in answer.reason
                assert f"code={code}" in lines(node)[-1]
                await wire.close()
            assert len(lines(node)) == node.replica.counters["hellos_rejected"] == len(cases)

    run(main())


def test_a_certificate_that_the_library_cannot_put_into_words_is_refused(run: Run, files: Files) -> None:
    """It stopped the node: any program with a certificate of the authority, whatever that is for, could do it."""

    async def main() -> None:
        async with running(security=files.security(1)) as node:
            wire = await TlsWire.dial(node, files.of("raft://demo/client/alice", extensions=[NO_TEXT]))
            answer = await wire.answer()
            assert isinstance(answer, Rejected)
            assert answer.code == hello.REJECT_TLS_NAME
            await wire.close()

    run(main())


def test_a_certificate_of_another_authority_gets_an_alert(run: Run, files: Files) -> None:
    """No frame can be said before the handshake is over; the log has the reason."""

    async def main() -> None:
        async with running(security=files.security(1)) as node:
            stranger = Authority.create()
            directory = files.of("raft://demo/client/alice", ca=stranger, trusted=[authority()]).directory
            wire = await TlsWire.dial(node, Credentials(directory))
            with pytest.raises(TlsError) as caught:
                await wire.body()
            assert caught.value.code == "tls_ca"
            (line,) = lines(node)
            assert "remote=127.0.0.1:" in line
            assert "code=tls_ca" in line
            assert "not trusted here" in line
            await wire.close()

    run(main())


@pytest.mark.long
@pytest.mark.parametrize(
    "noise",
    [
        b"GET / HTTP/1.1\r\n\r\n",
        b"SSH-2.0-OpenSSH_9.6\r\n",
        b"\x16" + bytes(range(200)),
        b"\x16\x03\x01" + b"\xff" * 20_000,
        b"\x16",
    ],
    ids=["http", "ssh", "noise", "too long", "silence"],
)
def test_what_is_neither_tls_nor_the_protocol_ends_with_one_line(
    run: Run, files: Files, noise: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also a caller that begins and says no more. All others are served as before."""
    monkeypatch.setattr(inbound, "HELLO_TIMEOUT", SILENCE)

    async def main() -> None:
        async with running(security=files.security(1, OPTIONAL)) as node:
            good = await client(node)
            bad = await Wire.open(node.address)
            bad.writer.write(noise)
            async with asyncio.timeout(10):
                try:
                    while await bad.reader.read(65536):
                        pass
                except ConnectionError:
                    pass
            assert len(lines(node)) == 1
            assert sum(node.replica.counters[name] for name in ("frames_bad", "hellos_missing", "hellos_rejected")) == 1
            assert await is_unhurt(node, good)
            await bad.close()
            await good.close()

    run(main())


def test_a_client_hello_may_be_cut_anywhere(run: Run, files: Files, monkeypatch: pytest.MonkeyPatch) -> None:
    """In pieces it is a handshake; where the rest does not come, the deadline of the Hello ends it."""
    monkeypatch.setattr(inbound, "HELLO_TIMEOUT", SILENCE)
    credentials = files.node(2)

    async def main() -> None:
        async with running(security=files.security(1)) as node:
            whole = TlsStream(credentials.dialing).data_to_send()
            cut = [await Wire.open(node.address) for _ in range(0, len(whole), 40)]
            for number, wire in enumerate(cut):
                wire.writer.write(whole[: 1 + number * 40])
            await until(lambda: sum(c.tls is not None for c in node.runtime._inbound) == len(cut))
            assert not any(c.tls.has_begun for c in node.runtime._inbound if c.tls), "that costs memory, and a turn"
            assert {await wire.body() for wire in cut} == {None}
            assert node.replica.counters == {"hellos_missing": len(cut)}
            assert len(lines(node)) == 1
            wire = await TlsWire.dial(node, credentials, Hello(99))
            await wire.close()
            slow = TlsWire(*await asyncio.open_connection("127.0.0.1", node.runtime.port))
            slow.tls = TlsStream(credentials.dialing)
            greeting = slow.tls.protect(encode_frame(CLIENT_HELLO))
            for start in range(0, len(greeting), 50):
                slow.writer.write(greeting[start : start + 50])
                await slow.writer.drain()
                await asyncio.sleep(0)
            assert isinstance(await slow.answer(), Welcome)
            await slow.close()
            for wire in cut:
                await wire.close()

    run(main())


@pytest.mark.parametrize("is_cut", [False, True])
def test_the_end_of_tls_ends_the_connection(run: Run, files: Files, is_cut: bool) -> None:
    """After whole frames it is an ordinary end; inside one it is counted and logged."""

    async def main() -> None:
        async with running(security=files.security(1)) as node:
            wire = await TlsWire.dial(node, files.node(2))
            assert isinstance(await wire.answer(), Welcome)
            frame = encode_frame(GetStatus(1))
            wire.send(frame[:-1] if is_cut else b"")
            wire.writer.write(wire.tls.end())
            assert await wire.body() is None
            await until(lambda: node.replica.gone)
            assert len(lines(node)) == node.replica.counters["frames_bad"] == is_cut
            await wire.close()

    run(main())


async def linked(one: Node, two: Node) -> None:
    """Let each of two nodes dial the other."""
    one.runtime.set_members({2: two.address})
    two.runtime.set_members({1: one.address})
    await until(lambda: one.replica.connected and two.replica.connected)


def links_with_tls(node: Node) -> list[bool]:
    """Return of each link that this node dialed whether it has TLS."""
    found = [link.connection for link in node.runtime._links.values()]
    return [connection.tls is not None for connection in found if connection is not None and connection.ready]


@pytest.mark.parametrize(
    ("modes", "is_tls"),
    [((REQUIRED, REQUIRED), True), ((OPTIONAL, REQUIRED), True), ((OPTIONAL, OFF), False), ((OFF, OPTIONAL), False)],
)
def test_nodes_talk_in_every_mix_of_modes_on_the_way_to_tls(
    run: Run, files: Files, modes: tuple[str, str], is_tls: bool
) -> None:
    """With TLS where both can, and without a word in the log where one cannot yet."""

    async def main() -> None:
        first, second = (files.security(number, mode) for number, mode in enumerate(modes, 1))
        async with running(1, security=first) as one, running(2, security=second) as two:
            await linked(one, two)
            assert links_with_tls(one) == links_with_tls(two) == [is_tls]
            request, response = AppendEntriesRequest(1, 1, 0, 0, [], 0), AppendEntriesResponse(1, True, 0)
            assert one.runtime.send_request(2, request)
            await until(lambda: (1, request) in two.replica.messages)
            two.replica.on_turn = lambda: two.runtime.send_response(1, response)
            two.runtime._schedule_turn()
            await until(lambda: (2, response) in one.replica.messages)
            assert one.replica.unreachable == two.replica.unreachable == []

    run(main())


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (b"", "the connection was closed before the node answered"),
        (b"\x15\x03\x03\x00\x02\x02\x28", "tls: TLS failed: sslv3 alert handshake failure"),
        (b"HTTP/1.1 400 Bad Request\r\n\r\n", "tls: its response is not TLS: is it a node, and does it use TLS?"),
    ],
    ids=["nothing", "an alert", "HTTP"],
)
def test_a_handshake_that_fails_is_no_reason_to_do_without_tls(
    run: Run, files: Files, answer: bytes, reason: str
) -> None:
    """In the mode "optional", too: whoever can cut a connection, or answer in a node's place, could turn TLS off."""

    async def main() -> None:
        first_bytes: list[int] = []

        async def refuse(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            first_bytes.append((await reader.read(65536))[0])
            writer.write(answer)
            writer.close()

        server = await asyncio.start_server(refuse, "127.0.0.1", 0)
        async with running(security=files.security(1, OPTIONAL)) as node:
            node.runtime.set_members({2: f"127.0.0.1:{server.sockets[0].getsockname()[1]}"})
            await until(lambda: len(node.replica.unreachable) > 1)
            assert node.replica.unreachable[0] == (2, reason)
            assert set(first_bytes) == {0x16}
        server.close()

    run(main())


@pytest.mark.parametrize("mode", [OFF, REQUIRED])
def test_a_member_that_is_silent_is_not_asked_about_tls(
    run: Run, files: Files, monkeypatch: pytest.MonkeyPatch, mode: str
) -> None:
    """The system accepts connections for a process that is stopped with SIGSTOP."""
    monkeypatch.setattr("raftnode.daemon.network.outbound.HELLO_TIMEOUT", 0.05)

    async def main() -> None:
        with socket.create_server(("127.0.0.1", 0)) as stopped:
            async with running(security=files.security(1, mode)) as node:
                node.runtime.set_members({2: f"127.0.0.1:{stopped.getsockname()[1]}"})
                await until(lambda: node.replica.unreachable)
                reason = "it accepts connections but does not answer; it may hang or be stopped"
                assert node.replica.unreachable[0] == (2, reason)

    run(main())


def test_a_member_of_another_authority_is_not_dialed_without_tls(run: Run, files: Files) -> None:
    """Both would let each other in without."""

    async def main() -> None:
        stranger = files.security(2, OPTIONAL)
        stranger.credentials = files.of("raft://demo/node/n2", ca=Authority.create("other CA"))
        async with running(1, security=files.security(1, OPTIONAL)) as one, running(2, security=stranger) as two:
            one.runtime.set_members({2: two.address})
            await until(lambda: len(one.replica.unreachable) > 1)
            assert one.replica.unreachable[0][1].startswith("tls_ca: ")
            assert two.runtime._inbound.peers == {}

    run(main())


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        (lambda files: files.node(3), "tls_name: the certificate there is for node n3, not for node n2"),
        (lambda files: files.of("raft://demo/client/n2"), "tls_name: the certificate there is for n2, not for node n2"),
        (lambda files: None, "tls_plain: the node there does not use TLS"),
    ],
    ids=["another node", "a client", "no TLS"],
)
def test_a_node_that_must_have_tls_says_why_it_cannot_reach_a_member(
    run: Run, files: Files, changes: Callable[[Files], Credentials | None], reason: str
) -> None:
    """Whoever answers must be the member that was dialed; it does not even get this node's Hello."""

    async def main() -> None:
        wrong = files.security(2)
        wrong.credentials = changes(files)
        async with running(1, security=files.security(1)) as one, running(2, security=wrong) as two:
            one.runtime.set_members({2: two.address})
            await until(lambda: one.replica.unreachable)
            assert one.replica.unreachable[0] == (2, reason)
            assert "event=peer.unreachable" in one.log_text.getvalue()
            assert two.runtime._inbound.peers == {}

    run(main())


def test_a_member_with_a_certificate_that_has_ended_is_logged_once(run: Run, files: Files) -> None:
    """Each refusal says the time, and so differs from the one before."""

    async def main() -> None:
        late = files.security(2)
        late.credentials = files.of("raft://demo/node/n2", ends_s=-1.0)
        async with running(1, security=files.security(1)) as one, running(2, security=late) as two:
            one.runtime.set_members({2: two.address})
            await until(lambda: len({reason for _, reason in one.replica.unreachable}) > 1)
            assert "; the clock of n1 says 20" in one.replica.unreachable[0][1]
            assert one.log_text.getvalue().count("event=peer.unreachable") == 1

    run(main())


def test_plain_connections_get_tls_when_both_sides_can_speak_it(run: Run, files: Files) -> None:
    """Reload after reload: off, optional at one, optional at both, required. No request is lost on the way."""

    async def main() -> None:
        one_is, two_is = files.security(1, OFF), files.security(2, OFF)
        async with running(1, security=one_is) as one, running(2, security=two_is) as two:
            await linked(one, two)
            one_is.mode, one_is.credentials = OPTIONAL, files.node(1)
            one.runtime.security_changed()
            await until(lambda: len(one.replica.connected) == 2)
            assert links_with_tls(one) == [False]
            two_is.mode, two_is.credentials = OPTIONAL, files.node(2)
            two.runtime.security_changed()
            await until(lambda: links_with_tls(one) == links_with_tls(two) == [True])
            waiting, idle = await client(one), await client(one)
            waiting.writer.write(encode_frame(GetStatus(5)))
            await until(lambda: one.replica.requests)
            one_is.mode = REQUIRED
            one.runtime.security_changed()
            assert len(one.replica.retired) == 2
            assert await idle.body() is None
            echo(one)
            one.runtime._schedule_turn()
            assert decode_answer(await waiting.body() or b"").id == 5
            assert await waiting.body() is None
            assert links_with_tls(one) == links_with_tls(two) == [True]
            assert one.replica.unreachable == two.replica.unreachable == []
            await waiting.close()
            await idle.close()

    run(main())


def test_a_link_that_was_begun_under_other_rules_does_not_stay(
    run: Run, files: Files, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The mode becomes required while the node dials without TLS."""

    async def main() -> None:
        first = files.security(1, OPTIONAL)
        async with running(1, security=first) as one, running(2, security=files.security(2, OFF)) as two:
            attempts = count(1)

            def dialed(*arguments: Any) -> OutboundConnection:
                if next(attempts) == 2:
                    first.mode = REQUIRED
                    one.runtime.security_changed()
                return OutboundConnection(*arguments)

            monkeypatch.setattr(links, "OutboundConnection", dialed)
            one.runtime.set_members({2: two.address})
            await until(lambda: one.replica.unreachable)
            assert links_with_tls(one) == []

    run(main())


def test_a_member_that_ends_tls_in_order_is_redialed_at_once(
    run: Run, files: Files, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It is alive, and may be the leader: after a pause its followers would elect another."""
    monkeypatch.setattr(links, "RECONNECT_FIRST", 60.0)

    async def main() -> None:
        first, second = files.security(1), files.security(2, OPTIONAL)
        async with running(1, security=first) as one, running(2, security=second) as two:
            two.runtime.set_members({1: one.address})
            await until(lambda: two.replica.connected == [1])
            first.turn_off()
            one.runtime.security_changed()
            await until(lambda: two.replica.connected == [1, 1])
            assert (two.replica.disconnected, two.replica.maybe_dead) == ([1], [])

    run(main())


def test_a_member_whose_connection_this_node_renews_is_not_taken_for_dead(run: Run, files: Files) -> None:
    """If it leads, its follower would elect another for nothing; if it is gone, the follower must."""

    async def main() -> None:
        second = files.security(2)
        async with running(2, security=second) as two, running(1, security=files.security(1)) as one:
            two.runtime.set_members({1: one.address})
            await until(lambda: two.replica.connected == [1])
            second.credentials = files.of("raft://demo/node/n2")
            two.runtime.security_changed()
            await until(lambda: two.replica.connected == [1, 1])
            assert two.replica.maybe_dead == []
            one.runtime.on_fatal(StorageError("the disk is gone"))
            await until(lambda: two.replica.maybe_dead == [1])

    run(main())


def test_tls_can_be_taken_back(run: Run, files: Files) -> None:
    """By way of optional: links go on without it, and a client that still uses it has to stop."""

    async def main() -> None:
        one_is, two_is = files.security(1), files.security(2)
        async with running(1, security=one_is) as one, running(2, security=two_is) as two:
            await linked(one, two)
            wire = await TlsWire.dial(one, files.of("raft://demo/client/alice"))
            assert isinstance(await wire.answer(), Welcome)
            one_is.mode = two_is.mode = OPTIONAL
            for node in (one, two):
                node.runtime.security_changed()
            assert links_with_tls(one) == links_with_tls(two) == [True]
            one_is.turn_off()
            one.runtime.security_changed()
            assert await wire.body() is None
            await until(lambda: links_with_tls(one) == links_with_tls(two) == [False])
            assert "this node does not use TLS" in lines(one)[0]
            await wire.close()

    run(main())


def test_a_client_that_becomes_due_while_connected_is_reported_unless_it_is_a_gateway(run: Run, files: Files) -> None:
    async def main() -> None:
        security = files.security(1)
        async with running(security=security) as node:
            names = "api-gateway", "n1-gateway"
            wires = [await TlsWire.dial(node, files.of(f"raft://demo/client/{name}")) for name in names]
            assert [type(await wire.answer()) for wire in wires] == [Welcome, Welcome]
            for days, expected in (70, []), (80, ["api-gateway"]), (89, ["api-gateway"]):
                security._clock = lambda days=days: time.time() + days * 86400
                node.runtime.security_changed()
                assert [*node.runtime.tls_status().ending_certificates] == expected
            for wire in wires:
                await wire.close()

    run(main())


def test_a_revoked_caller_loses_its_open_connections(run: Run, files: Files) -> None:
    """The others keep theirs."""

    async def main() -> None:
        async with running(security=files.security(1)) as node:
            wires = [await TlsWire.dial(node, files.of(f"raft://demo/client/{name}")) for name in ("alice", "bob")]
            assert [type(await wire.answer()) for wire in wires] == [Welcome, Welcome]
            wires[0].send(encode_frame(GetStatus(1)))
            await until(lambda: node.replica.requests)
            asking = node.replica.requests[0][0]
            access = node.runtime.security.access
            node.runtime.security.access = type(access)(revoked_names=frozenset({"alice"}))
            node.runtime.security_changed()
            caller = node.runtime.caller(asking)
            assert caller is not None
            assert caller.refusal == "the certificate of alice was revoked"
            echo(node)
            node.runtime._schedule_turn()
            assert decode_answer(await wires[0].body() or b"").id == 1
            assert await wires[0].body() is None
            wires[1].send(encode_frame(GetStatus(3)))
            assert decode_answer(await wires[1].body() or b"").id == 3
            (line,) = lines(node)
            assert "code=denied" in line
            assert "alice was revoked" in line
            for wire in wires:
                await wire.close()

    run(main())


@pytest.mark.parametrize("mode", [REQUIRED, OFF])
def test_only_links_with_tls_carry_revocations(run: Run, files: Files, mode: str) -> None:
    request, response = ShareRevocations("ab", ["name:alice"]), ShareRevocationsResponse("ab", missing=["name:bob"])

    async def main() -> None:
        first, second = files.security(1, OPTIONAL), files.security(2, mode)
        async with running(1, security=first) as one, running(2, security=second) as two:
            await linked(one, two)
            two.runtime.send_request(1, request)
            await until(lambda: one.replica.messages or one.replica.counters["frames_bad"] == 1)
            two.runtime.send_response(1, response)
            await until(lambda: len(one.replica.messages) == 2 or one.replica.counters["frames_bad"] == 2)
            assert one.replica.messages == ([] if mode == OFF else [(2, request), (2, response)])

    run(main())


def test_a_link_is_dialed_again_when_the_peer_has_a_new_certificate(run: Run, files: Files) -> None:
    """Otherwise the old one would count as the present one, and could not be revoked."""

    async def main() -> None:
        second = files.security(2)
        async with running(1, security=files.security(1)) as one, running(2, security=second) as two:
            await linked(one, two)
            second.credentials = files.of("raft://demo/node/n2")
            two.runtime.security_changed()
            await until(lambda: one.replica.serials[-1] == second.credentials.certificate.serial)
            assert (one.replica.connected, one.replica.maybe_dead) == ([2, 2], [])

    run(main())


def test_an_authority_that_is_dropped_before_the_hello_vouches_for_nobody(run: Run, files: Files) -> None:
    """Its certificate was proved by authorities of which one is not trusted any more."""

    async def main() -> None:
        async with running(security=files.security(1)) as node:
            wire = await TlsWire.dial(node, files.of("raft://demo/client/alice"), greeting=None)
            while not wire.tls.is_open:
                wire.tls.receive(await wire.reader.read(65536))
            wire.writer.write(wire.tls.data_to_send())
            await until(lambda: any(c.tls and c.tls.is_open for c in node.runtime._inbound))
            node.runtime.security.trust += 1
            node.runtime.security_changed()
            wire.send(encode_frame(CLIENT_HELLO))
            answer = await wire.answer()
            assert isinstance(answer, Rejected)
            assert (answer.code, "connect again" in answer.reason) == (hello.REJECT_BUSY, True)
            await wire.close()

    run(main())


def test_heartbeats_go_on_while_many_shake_hands(files: Files) -> None:
    """Clients that come back all at once get a few steps of a handshake in each turn; none is sent away meanwhile."""

    async def main() -> None:
        async with running(security=files.security(1)) as node:
            credentials = files.of("raft://demo/client/alice")
            node.runtime._inbound.limiter.reserved_max = 10
            wires = [await TlsWire.dial(node, credentials) for _ in range(40)]
            node.replica.delay = 0.0
            node.runtime._schedule_turn()
            before = node.replica.turns
            answers = await asyncio.gather(*[wire.answer() for wire in wires])
            assert {type(answer) for answer in answers} == {Welcome}
            assert node.replica.turns - before >= 40 // STEPS_PER_ITERATION
            for wire in wires:
                await wire.close()

    asyncio.run(main())


def test_a_long_handshake_waits_for_its_turn_like_any_other(
    run: Run, files: Files, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One with many first requests went before all others, and a thousand of them before the heartbeats.

    Where many wait already, it is refused: it could hold too much memory.
    """

    async def main() -> None:
        async with running(security=files.security(1)) as node:
            steps: list[bool] = []
            add = node.runtime.handshakes.add

            def noted(waiting: PendingHandshake, *, is_member: bool, has_begun: bool) -> None:
                steps.append(has_begun)
                add(waiting, is_member=is_member, has_begun=has_begun)

            monkeypatch.setattr(node.runtime.handshakes, "add", noted)
            long = CLIENT_HELLO, *[GetStatus(number) for number in range(1000)]
            for others_max, is_served in ((inbound.LONG_HANDSHAKES_MAX, True), (0, False)):
                monkeypatch.setattr(inbound, "LONG_HANDSHAKES_MAX", others_max)
                steps.clear()
                wire = await TlsWire.dial(node, files.of("raft://demo/client/alice"), greeting=None)
                wire.send(b"".join(map(encode_frame, long)))
                assert (await wire.body() is not None) == is_served
                assert steps == [False, True][: 1 + is_served]
                await wire.close()
            assert node.replica.counters["connections_refused"] == 1

    run(main())


def test_the_library_resumes_its_sessions_at_a_node(run: Run, files: Files) -> None:
    """Blocking and asynchronous clients share this protocol. tests/daemon/test_tls_tickets.py has the rules."""

    async def main() -> None:
        async with running(security=files.security(1)) as node:
            echo(node)
            guard = ClusterGuard(trust=TlsConfig(files.of("raft://demo/client/alice").directory))
            for is_resumed in (False, False, True, True):
                protocol, wire = ClientProtocol(guard, node.address), await Wire.open(node.address)
                protocol.send(Read(0, b""))
                wire.writer.write(protocol.data_to_send())
                while not protocol.receive_data(await wire.reader.read(65536)):
                    wire.writer.write(protocol.data_to_send())
                (connection,) = node.runtime._inbound
                assert connection.tls is not None
                assert connection.caller is not None
                assert (connection.tls.is_resumed, connection.caller.identity.name) == (is_resumed, "alice")
                await wire.close()
                await until(lambda: not node.runtime._inbound)

    run(main())


def test_the_answers_of_one_turn_share_a_record(run: Run, files: Files) -> None:
    async def main() -> None:
        async with running(security=files.security(1)) as node:
            wire = await TlsWire.dial(node, files.of("raft://demo/client/alice"))
            assert isinstance(await wire.answer(), Welcome)
            echo(node)
            wire.send(b"".join(encode_frame(GetStatus(number)) for number in range(10)))
            header = await wire.reader.readexactly(5)
            record = header + await wire.reader.readexactly(int.from_bytes(header[3:]))
            assert len(FrameDecoder().feed(wire.tls.receive(record))) == 10
            await wire.close()

    run(main())
