"""The readers of frames and messages, and a running replica that receives them."""

import asyncio
import contextlib
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import msgspec

from raftnode.core.membership import decode_configuration
from raftnode.core.types import LogEntry
from raftnode.daemon.http.connection import HttpConnection
from raftnode.daemon.http.probes import Probes
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.protocol import CommandRefused
from raftnode.machine.sessions.machine import SessionMachine
from raftnode.wire import client as wire
from raftnode.wire.client import StatusResult, decode_answer, decode_request
from raftnode.wire.details import Durations, NodeDetails, decode_details, encode_details
from raftnode.wire.entries import decode_entry, decode_level, extreme_times
from raftnode.wire.frame import FRAME_BYTES_MAX, HEADER_BYTES, HELLO_BYTES_MAX, FrameDecoder, FrameError
from raftnode.wire.hello import decode_hello, decode_hello_answer
from raftnode.wire.kv import decode_command, decode_query, decode_result
from raftnode.wire.peer import (
    ShareRevocations,
    ShareRevocationsResponse,
    decode_member_context,
    decode_peer_frame,
    encode_member_context,
)
from raftnode.wire.progress import Progress, decode_progress
from raftnode.wire.revocations import ConnectedGateway, ShownCertificates
from raftnode.wire.traffic import Traffic, TrafficPage, decode_page, encode_page
from tests.fuzz.corpus import corpus
from tests.fuzz.live import LiveReplica
from tests.fuzz.target import Target, decoding

_DETAILS = NodeDetails(
    1_700_000_000_000,
    "host",
    settings={"snapshot.keep": "3"},
    set_in_file=["snapshot.keep"],
    sync=Durations.none(),
    round_trip_us={2: 150},
    log_lines=["a line"],
)

_REVOKED = ["name:billing", "serial:7EAC04F1", "serial:AA0002"]
_SHARED = [
    ShareRevocations("ab", _REVOKED),
    ShareRevocations("ab", _REVOKED, is_all=True),
    ShareRevocationsResponse("ab", missing=_REVOKED),
    ShareRevocationsResponse("", wants_all=True),
]
_ASKED = [
    wire.GetRevocations(1),
    wire.FollowRevocations(2, "ab"),
    wire.AddRevocations(3, _REVOKED, dry_run=True),
    wire.AddRevocations(4, _REVOKED[:2], wait_ms=5),
]
_ANSWERED = [
    wire.NewRevocations(1, "ab", _REVOKED),
    wire.Revocations(
        2, _REVOKED, [], "", [1], [ShownCertificates(1, "n1", ("0A",))], [ConnectedGateway("g", "", True)]
    ),
]


def _page(data: bytes) -> None:
    """An invalid page is refused, and a valid one survives another encoding."""
    try:
        page = decode_page(data)
    except ValueError:
        return
    assert decode_page(encode_page(page)) == page


def wire_targets(live: LiveReplica, secured: LiveReplica) -> list[Target]:
    """Return every target of this room."""
    made = corpus()
    stream = [b"".join(len(body).to_bytes(4, "big") + body for body in made.requests[n : n + 4]) for n in range(40)]
    statuses = [body for body in made.answers if isinstance(decode_answer(body), StatusResult)]
    assert statuses
    return [
        Target("frames", stream, _frames),
        Target("peer messages", made.peers, decoding(decode_peer_frame)),
        Target("requests", made.requests, decoding(decode_request)),
        Target("progress reports", [msgspec.msgpack.encode(Progress(5, 3))], decoding(decode_progress)),
        Target("answers", made.answers, decoding(decode_answer)),
        Target("hellos", made.hellos, decoding(decode_hello, decode_hello_answer)),
        Target("entries", made.entries + made.requests, _entry),
        Target("a node's details", [encode_details(_DETAILS)], decoding(decode_details)),
        Target("a page of clients", [encode_page(TrafficPage(rows=[Traffic(1, "billing", "worker.py")]))], _page),
        Target("member contexts", [encode_member_context("n1", "10.0.0.1:7000")], decoding(decode_member_context)),
        Target("HTTP requests", [b"GET /readyz?lag=1 HTTP/1.1\r\nHost: n1\r\nAccept: */*\r\n\r\n" * 2], _http),
        Target("a replica and its peers", made.peers, live.peer_message, live.reset),
        Target("a replica and its clients", made.requests, live.client_request, live.reset),
        Target(
            "revocations between members", [*map(msgspec.msgpack.encode, _SHARED)], secured.peer_message, secured.reset
        ),
        Target(
            "requests about revocations", [*map(msgspec.msgpack.encode, _ASKED)], secured.client_request, secured.reset
        ),
        Target("answers about revocations", [*map(msgspec.msgpack.encode, _ANSWERED)], decoding(decode_answer)),
    ]


_decode_entry = decoding(
    decode_entry,
    decode_level,
    decode_command,
    decode_query,
    decode_result,
    decode_configuration,
)


def _entry(data: bytes) -> None:
    """Decode an entry or what may be in one, and apply it: that may raise nothing at all."""
    extreme_times([LogEntry(1, 1, data)])
    _decode_entry(data)
    for level in (1, 2, 4):
        machine = KvMachine()
        machine.raise_level(level)
        with contextlib.suppress(CommandRefused):
            machine.check(data)
        with contextlib.suppress(CommandRefused):
            machine.evaluate(data)
        machine.apply(1, data)
        machine.apply(2, data)
    SessionMachine(KvMachine()).apply(1, data)


def _http(data: bytes) -> None:
    """Feed a stream in pieces to a node that is 5 entries behind."""
    node = SimpleNamespace(leader_commit=7, last_applied=2, leader_id=1, role=None)
    replica: Any = SimpleNamespace(node=node, is_stopping=False, durability=Mock(cannot_store=""), address_book=Mock())
    loop = Mock(call_soon=lambda callback: callback())
    connection = HttpConnection(Probes(replica, lambda lines: NodeDetails()), set(), loop)
    connection.connection_made(Mock(asyncio.Transport, is_closing=lambda: False))
    for start in range(0, len(data), 40):
        connection.data_received(data[start : start + 40])


def _frames(data: bytes) -> None:
    """Feed a stream in pieces: the same frames as at once, and never more held than a frame."""
    whole = FrameDecoder(first_bytes_max=HELLO_BYTES_MAX)
    expected: list[bytes] | None = None
    with contextlib.suppress(FrameError):
        expected = whole.feed(data)
    pieces = FrameDecoder(first_bytes_max=HELLO_BYTES_MAX)
    found: list[bytes] = []
    try:
        for start in range(0, len(data), 7):
            found += pieces.feed(data[start : start + 7])
            assert pieces.pending_bytes < FRAME_BYTES_MAX + HEADER_BYTES
    except FrameError:
        assert expected is None
    else:
        assert found == expected
