"""Random requests and messages that a decoder accepts."""

import random
from collections.abc import Callable

from raftnode.core.messages import (
    AppendEntriesRequest,
    AppendEntriesResponse,
    InstallSnapshotRequest,
    InstallSnapshotResponse,
    PreVoteRequest,
    PreVoteResponse,
    RequestVoteRequest,
    RequestVoteResponse,
    TimeoutNowRequest,
)
from raftnode.core.types import EntryKind, LogEntry
from raftnode.wire import client as wire
from raftnode.wire.kv import Changes as ChangesQuery
from raftnode.wire.kv import CompareAndSet, Delete, Get, Increment, List, Put, encode
from raftnode.wire.peer import PeerMessage
from tests.support.replicas import first_configuration

BIG = 2**63 - 1


def number(rng: random.Random) -> int:
    return rng.choice([0, 0, 1, 2, 3, 5, 10, 11, 12, 100, 2**31, BIG, BIG - 1])


def some_bytes(rng: random.Random) -> bytes:
    return rng.choice(
        [
            b"",
            b"k",
            rng.randbytes(20),
            encode(Put(b"k", b"v")),
            encode(Get(b"k")),
            encode(Increment(b"k", BIG)),
            encode(List(b"", b"", -5)),
            encode(List(b"", b"\xff", BIG)),
            encode(ChangesQuery(b"", -1, -1)),
            encode(ChangesQuery(b"", BIG, BIG)),
            encode(Delete(b"", -7)),
            encode(CompareAndSet(b"k", None, b"")),
        ]
    )


def operation(rng: random.Random) -> wire.MemberOperation:
    name = rng.choice(["", "n1", "n9", "\ufffd\x00\n", "x" * 5000, "9"])
    address = rng.choice(["", "10.0.0.1:7000", "10.0.0.9:7000", "[::1]:1", "a:b:c", "h" * 5000 + ":1"])
    return wire.MemberOperation(rng.choice(list(wire.MemberAction)), number(rng), name, address)


def any_request(rng: random.Random, request_id: int) -> wire.AnyRequest:
    """Return any request that a decoder lets pass."""
    n: Callable[[], int] = lambda: number(rng)  # noqa: E731
    glob = rng.choice(["", "*", "[", "[!", "[z-a]*", "?" * 300, "(((("])
    requests: list[wire.AnyRequest] = [
        wire.OpenSession(request_id),
        wire.Write(request_id, n(), n(), n(), some_bytes(rng)),
        wire.Read(request_id, some_bytes(rng), rng.choice(list(wire.Consistency))),
        wire.Watch(request_id, some_bytes(rng), n()),
        wire.GetLeases(request_id, rng.randrange(100)),
        wire.GetTtl(request_id, some_bytes(rng), rng.random() < 0.5),
        wire.KeepAlive(request_id, [(some_bytes(rng), n()) for _ in range(rng.randrange(3))]),
        wire.AwaitLock(request_id, some_bytes(rng), rng.choice([1, 2, 1000]), n(), (n(), n()), n(), rng.random() < 0.5),
        wire.GetStatus(request_id),
        wire.GetLog(request_id, n(), n(), n(), max(1, n()), max(1, n())),
        wire.GetLogDigest(request_id, n(), n()),
        wire.GetKeysDigest(request_id, n()),
        wire.GetEvents(request_id, rng.choice(["", "1:1", "1:x", "::", "1:" + "9" * 30]), glob, max(1, n()), n()),
        wire.ChangeMembers(request_id, [operation(rng) for _ in range(rng.randrange(4))], rng.random() < 0.7, True),
        wire.TransferLeadership(request_id, n(), rng.random() < 0.5),
        wire.TriggerSnapshot(request_id),
        wire.ListSnapshots(request_id),
    ]
    return rng.choice(requests)


def any_message(rng: random.Random) -> PeerMessage:
    """Return any message, most of which no correct node would send."""
    n: Callable[[], int] = lambda: number(rng)  # noqa: E731
    sender, term = rng.choice([1, 2, 3, 7]), rng.choice([0, 1, 1, 2, 3, 50])
    first = rng.choice([0, 1, 4, 9, 10, 11, 12, 50])
    kinds = [EntryKind.COMMAND, EntryKind.NOOP, EntryKind.CONFIGURATION, EntryKind.LEVEL]
    entries = []
    for index in range(first + 1, first + 1 + rng.randrange(4)):
        kind = rng.choice(kinds)
        data = first_configuration([1, 2, 3]).encode() if kind is EntryKind.CONFIGURATION else some_bytes(rng)
        entries.append(LogEntry(max(term, 0), index, data, kind))
    messages: list[PeerMessage] = [
        AppendEntriesRequest(term, sender, first, min(term, 1), entries, n(), rng.choice([0, 0, 9]), n()),
        AppendEntriesResponse(term, rng.random() < 0.5, n(), n(), n(), n(), n(), rng.choice([0, 9])),
        RequestVoteRequest(term, sender, n(), n(), 0, rng.random() < 0.5),
        RequestVoteResponse(term, rng.random() < 0.5),
        PreVoteRequest(term, sender, n(), n()),
        PreVoteResponse(term, rng.random() < 0.5, 0, n()),
        InstallSnapshotRequest(term, sender, n(), n(), n(), some_bytes(rng), rng.random() < 0.3, 0, None, n(), n()),
        InstallSnapshotResponse(term, n(), n(), rng.random() < 0.5, 0, n()),
        TimeoutNowRequest(term, sender),
    ]
    return rng.choice(messages)
