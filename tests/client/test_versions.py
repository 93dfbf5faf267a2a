"""Clients and nodes of different versions: each request gets an answer, or a refusal that names both versions."""

import asyncio
import time
from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from raftnode import __version__
from raftnode.client import AsyncClient, Client, NoLeader, NoNodeAnswers, OutcomeUnknown, Refused, VersionMismatch
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.protocol import ClientProtocol
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import ask_all
from raftnode.client.errors import ConnectionFailed, failed_error
from raftnode.core.types import EntryKind
from raftnode.wire import client as wire
from raftnode.wire.frame import HEADER_BYTES, encode_frame
from raftnode.wire.hello import PROTOCOL_VERSION, REJECT_VERSION, Rejected, Welcome
from raftnode.wire.versions import OLDEST_VERSION
from tests.support.fake_node import FakeCluster, FakeNode
from tests.support.versions import REQUESTS, name_of

Call = Callable[[str, wire.Request[Any]], Any]


def call(address: str, request: wire.Request[Any]) -> Any:
    """Put a request to a node as a program does."""
    with Client(address, timeout=20) as client:
        return client.call(request)


def call_async(address: str, request: wire.Request[Any]) -> Any:
    """Put a request to a node as a program with an event loop does."""

    async def main() -> Any:
        async with AsyncClient(address, timeout=20) as client:
            return await client.call(request)

    return asyncio.run(main())


def ask(address: str, request: wire.Request[Any]) -> Any:
    """Put a request to a node as a command does that asks many."""
    found = ask_all([address], request, Deadline(20))
    if address in found.failed:
        raise failed_error(found.failed[address])
    return found.answers[address]


CALLS = pytest.mark.parametrize("put", [call, call_async, ask], ids=lambda put: put.__name__)


@CALLS
@pytest.mark.parametrize("request_", [r for r in REQUESTS if type(r) is not wire.GetStatus], ids=name_of)
def test_a_node_that_does_not_know_a_request_refuses_it_with_both_versions(put: Call, request_: Any) -> None:
    """Whatever it is, it is refused at once, and was not done. Only GetStatus is known to every node."""
    with FakeCluster(1) as cluster:

        def interfere(_: int, asked: Any) -> wire.Failed | None:
            return wire.unknown_request(0, "n1", "0.14.9") if type(asked) is type(request_) else None

        cluster.interfere = interfere
        with pytest.raises(VersionMismatch, match=r"^n1 .* 0\.14\.9") as raised:
            put(cluster.endpoints, request_)
        assert str(raised.value).endswith(__version__)
        assert raised.value.version == "0.14.9"
        assert cluster.count(type(request_)) == 1


@pytest.mark.parametrize("put", [call, call_async], ids=lambda put: put.__name__)
@pytest.mark.parametrize(("version", "named"), [("", "0.1.0"), ("0.9.0", "0.9.0"), ("0.13.0", "0.13.0")])
def test_a_node_that_is_too_old_gets_no_request(put: Call, version: str, named: str) -> None:
    """Time does not change its version, so the call ends long before its timeout."""
    with FakeCluster(1, version=version) as cluster:
        deadline = Deadline(10)
        with pytest.raises(NoNodeAnswers, match=f"n1 runs raftnode {named}, which is too old") as raised:
            put(cluster.endpoints, wire.Read(0, b""))
        assert not deadline.passed
        assert all(way in str(raised.value) for way in ("to 0.14.0 first", "stop all nodes"))
        assert cluster.nodes[1].requests == []


@pytest.mark.parametrize("version", [OLDEST_VERSION, "0.14.1rc1", "0.100.0", "1.0.0"])
def test_the_oldest_version_and_later_ones_are_admitted(version: str) -> None:
    with FakeCluster(1, version=version) as cluster, Client(cluster.endpoints) as client:
        assert [status.version for status in client.status()] == [version]


def test_a_leader_that_is_too_old_is_named_although_a_follower_answers() -> None:
    """A follower of the oldest version still follows it."""
    with FakeCluster(3) as cluster, Client(cluster.nodes[2].address, timeout=1) as client:
        cluster.nodes[1].run_version("0.13.0")
        with pytest.raises(NoLeader, match=r"n1 runs raftnode 0\.13\.0, which is too old"):
            client.put("k", "v")


def test_a_client_goes_on_after_a_refusal_between_versions() -> None:
    """The connection stays open, for requests that the node knows and for those that it does not."""
    unknown = wire.unknown_request(0, "n1", OLDEST_VERSION)
    with FakeCluster(1) as cluster, Client(cluster.endpoints) as client:
        cluster.interfere = lambda _, request: unknown if type(request) is wire.GetDetails else None
        for _ in range(2):
            with pytest.raises(VersionMismatch):
                client.call(wire.GetDetails(0))
            client.put("k", "v")
        assert cluster.nodes[1].connections == 1


@pytest.mark.parametrize("put", [call, call_async], ids=lambda put: put.__name__)
def test_a_node_of_another_protocol_is_not_asked_again(put: Call) -> None:
    """Time does not change its version, so the call ends at once, with both versions in its error."""
    refusal = Rejected(REJECT_VERSION, "n1 runs raftnode 9.0.0, which speaks version 2 of the protocol, not 1")
    with FakeNode(lambda _: "silence", rejects=refusal) as node:
        began = time.monotonic()
        with pytest.raises(NoNodeAnswers, match=f"n1 .* 9.0.0.* {__version__}"):
            put(node.address, wire.Read(0, b""))
        assert time.monotonic() - began < 10, "half the time that the call has"


def welcomed(version: str) -> ClientProtocol:
    """Return a connection to a node of this version."""
    protocol = ClientProtocol(ClusterGuard(), "n1:7001")
    protocol.receive_data(encode_frame(Welcome(PROTOCOL_VERSION, "c1", 1, "", "n1", version)))
    return protocol


def frame_of(*fields: object) -> bytes:
    """Return a frame with any fields, also those that no struct of this version has."""
    body = msgspec.msgpack.encode(fields)
    return len(body).to_bytes(HEADER_BYTES, "big") + body


def with_a_later_kind(number: int) -> bytes:
    """Return a LogResult whose entry is of a kind that this version does not know."""
    return frame_of(64, number, [[[1, 1, b"", max(EntryKind) + 1], "something new"]], 1, 1)


def test_an_answer_that_only_a_later_version_can_read_names_both() -> None:
    """Here the entry is of a kind that this version does not know. The connection stays usable."""
    protocol = welcomed("9.0.0")
    number = protocol.send(wire.GetLog(0, 1, 1))
    (answer,) = protocol.receive_data(with_a_later_kind(number))
    assert isinstance(answer, wire.Failed)
    error = failed_error(answer)
    assert isinstance(error, VersionMismatch)
    assert str(error).startswith("n1 runs raftnode 9.0.0, and its response cannot be read")
    assert str(error).endswith(f"this client is {__version__}")


def test_an_unreadable_answer_of_the_same_version_is_a_fault_of_the_connection() -> None:
    """No version explains it."""
    protocol = welcomed(__version__)
    number = protocol.send(wire.GetLog(0, 1, 1))
    with pytest.raises(ConnectionFailed, match="does not speak this protocol"):
        protocol.receive_data(with_a_later_kind(number))


def test_a_change_with_an_unreadable_answer_may_have_been_made() -> None:
    """The node has done what it was asked for before it answered."""
    protocol = welcomed("9.0.0")
    number = protocol.send(wire.ChangeMembers(0, []))
    (answer,) = protocol.receive_data(frame_of(66, number, "something new"))
    assert isinstance(answer, wire.Failed)
    assert isinstance(failed_error(answer), OutcomeUnknown)


@pytest.mark.parametrize(("outcome", "kind"), [(wire.NOT_DONE, Refused), (wire.UNKNOWN, OutcomeUnknown)])
def test_an_error_code_of_a_later_version_is_read_by_its_outcome(outcome: str, kind: type[Exception]) -> None:
    """The message says what it means."""
    protocol = welcomed("9.0.0")
    number = protocol.send(wire.ChangeMembers(0, []))
    (answer,) = protocol.receive_data(frame_of(79, number, "too_late_today", "come back tomorrow", outcome))
    assert isinstance(answer, wire.Failed)
    error = failed_error(answer)
    assert type(error) is kind
    assert str(error) == "come back tomorrow"


def test_a_hang_up_is_no_refusal_of_a_node_that_answers_everything() -> None:
    """It may have crashed while it made the change."""

    def answer(request: Any) -> str:
        return "hang up"

    with FakeNode(answer) as node:
        found = ask_all([node.address], wire.GetDetails(0), Deadline(20))
        assert "closed the connection" in found.failures[node.address].reason
