"""The requests of the client protocol: their bytes, what answers each, and which failures pass."""

from typing import Any, get_args

import pytest

from raftnode.wire.client import (
    ANSWERED_BY,
    Acknowledge,
    AddRevocations,
    AnyRequest,
    AwaitLock,
    ChangeMembers,
    Consistency,
    ErrorCode,
    EvaluateWrite,
    FollowRevocations,
    GetCaller,
    GetClients,
    GetDetails,
    GetEvents,
    GetKeysDigest,
    GetLeases,
    GetLog,
    GetLogDigest,
    GetRevocations,
    GetStatus,
    GetTtl,
    KeepAlive,
    ListSnapshots,
    MemberAction,
    MemberOperation,
    OpenSession,
    ProbeLinks,
    Read,
    ReadSnapshot,
    Request,
    TransferLeadership,
    TriggerSnapshot,
    Watch,
    Write,
    decode_request,
)
from raftnode.wire.frame import encode_frame

FIXED: list[tuple[Request[Any], str]] = [
    (OpenSession(7), "921407"),
    (Write(7, 1, 2, 1, b"command"), "971507010201c407636f6d6d616e64a0"),
    (Acknowledge(7, 1, 2), "941d070102"),
    (Read(7, b"query"), "941607c4057175657279ac6c696e656172697a61626c65"),
    (Read(7, b"query", Consistency.LOCAL), "941607c4057175657279a56c6f63616c"),
    (Watch(7, b"query", 10_000), "951707c4057175657279cd271000"),
    (EvaluateWrite(7, b"command"), "931807c407636f6d6d616e64"),
    (AwaitLock(7, b"k", 2, 9, (3, 4), 5, True, 6), "991a07c4016b020992030405c306"),
    (KeepAlive(7, [(b"k", 9)]), "9519079192c4016b0990c2"),
    (GetLeases(7), "941c0700cd01f4"),
    (GetTtl(7, b"k"), "941b07c4016bc2"),
    (GetStatus(7), "951e07c2c200"),
    (GetStatus(7, probe=True), "951e07c3c200"),
    (GetStatus(7, with_declarations=True), "951e07c2c300"),
    (GetLog(7, 1, 9), "9b1f07010900cd03e8ce0010000001c3c2c2"),
    (GetLog(7, 1, 9, 5, 10, 100), "9b1f070109050a6401c3c2c2"),
    (GetEvents(7), "972007a0a0cd03e800c0"),
    (GetEvents(7, "1:4411", "member.*", 5, 1000), "972007a6313a34343131a86d656d6265722e2a05cd03e8c0"),
    (
        ChangeMembers(7, [MemberOperation(MemberAction.ADD_LEARNER, 0, "n4", "h:1")], True, True),
        "9728079196ab6164645f6c6561726e657200a26e34a3683a31c200c3c300a0",
    ),
    (ChangeMembers(7, [MemberOperation(MemberAction.REMOVE, 3)]), "9728079196a672656d6f766503a0a0c200c2c200a0"),
    (
        ChangeMembers(7, [MemberOperation(MemberAction.PROMOTE, 4)], wait_ms=1000),
        "9728079196a770726f6d6f746504a0a0c200c2c2cd03e8a0",
    ),
    (TransferLeadership(7), "94290700c2"),
    (TransferLeadership(7, 2, True), "94290702c3"),
    (TriggerSnapshot(7), "922a07"),
    (ListSnapshots(7), "922b07"),
    (ReadSnapshot(7), "962c07000000ce00040000"),
    (ReadSnapshot(7, 1, 2, 3, 4), "962c0701020304"),
    (GetCaller(7), "922107"),
    (GetDetails(7), "93220700"),
    (GetDetails(7, 200), "932207ccc8"),
    (GetClients(7, 9), "93250709"),
    (ProbeLinks(7, [2, 3], 9), "942e0792020309"),
    (GetLogDigest(7, 1, 9), "952307010900"),
    (GetKeysDigest(7, 9), "93240709"),
    (GetRevocations(7), "922607"),
    (FollowRevocations(7, "ab"), "932707a26162"),
    (AddRevocations(7, ["name:a"], True, 9), "952d0791a66e616d653a61c309"),
]


@pytest.mark.parametrize(("request_", "body"), FIXED)
def test_a_request_has_the_bytes_that_it_always_had(request_: Request[Any], body: str) -> None:
    """The wire format is fixed: an old node reads what a new client writes, and the other way round."""
    assert encode_frame(request_)[4:].hex() == body
    assert decode_request(bytes.fromhex(body)) == request_


def test_a_renewal_of_an_earlier_client_has_no_leases() -> None:
    """Earlier nodes skip the field, as they do with every field that they do not know."""
    assert decode_request(bytes.fromhex("9319079192c4016b09")) == KeepAlive(7, [(b"k", 9)])


def test_an_earlier_client_asks_for_all_events() -> None:
    assert decode_request(bytes.fromhex("962007a0a0cd03e800")) == GetEvents(7)


def test_a_promotion_of_an_earlier_client_has_no_condition() -> None:
    earlier = decode_request(bytes.fromhex("9728079194a770726f6d6f746504a0a0c2c2cd03e8a0"))
    assert earlier == ChangeMembers(7, [MemberOperation(MemberAction.PROMOTE, 4)], wait_ms=1000)


def test_every_request_is_in_the_table_of_fixed_bytes_and_has_an_answer() -> None:
    """A new request cannot be forgotten in either place."""
    every = set(get_args(AnyRequest))
    assert {type(request) for request, _ in FIXED} == every == set(ANSWERED_BY)


def test_what_answers_a_request_is_what_its_type_says() -> None:
    """Both come from the one place where the request is declared."""
    assert ANSWERED_BY[Write].__name__ == "Written"
    assert ANSWERED_BY[Watch] is ANSWERED_BY[Read]
    assert ANSWERED_BY[GetStatus].__name__ == "StatusResult"


@pytest.mark.parametrize(
    ("request_", "is_repeatable", "wait_s"),
    [
        (Read(0, b""), True, 0),
        (Write(0, 7, 1, 0, b""), True, 0),
        (Write(0, 0, 1, 0, b""), False, 0),
        (Watch(0, b"", 1500), True, 1.5),
        (GetLog(0, 1, 1, 1500), True, 1.5),
        (GetEvents(0, wait_ms=1500), True, 1.5),
        (ChangeMembers(0, [], wait_ms=1500), False, 1.5),
        (ChangeMembers(0, [], dry_run=True), True, 0),
        (TransferLeadership(0), False, 0),
        (TransferLeadership(0, dry_run=True), True, 0),
        (TriggerSnapshot(0), True, None),
    ],
)
def test_a_request_says_how_a_client_sends_it(
    request_: Request[Any], is_repeatable: bool, wait_s: float | None
) -> None:
    """A change without a session must not be sent twice, and a node that waits on purpose is not silent."""
    assert (request_.is_repeatable(), request_.wait_s()) == (is_repeatable, wait_s)


def test_a_failure_is_temporary_where_the_same_request_may_succeed_later() -> None:
    """The others are refusals: the same request would be refused again."""
    lasting = {code for code in ErrorCode if not code.is_temporary}
    assert lasting == {
        ErrorCode.BAD_REQUEST,
        ErrorCode.TOO_LARGE,
        ErrorCode.SESSION_EXPIRED,
        ErrorCode.REFUSED,
        ErrorCode.DENIED,
        ErrorCode.NOT_FOUND,
        ErrorCode.COMPACTED,
        ErrorCode.NO_SPACE,
        ErrorCode.INTERNAL,
    }
