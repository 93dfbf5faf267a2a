"""Scripted nodes of other versions, and every request of the protocol."""

from typing import Any, Final, get_args

import msgspec

from raftnode.wire import client as wire
from raftnode.wire.client import MemberAction, MemberOperation
from tests.support.fake_node import HANG_UP, FakeCluster, Reply

MADE: Final = {
    wire.Write: wire.Write(0, 0, 1, 0, b"x"),
    wire.Read: wire.Read(0, b"x"),
    wire.Watch: wire.Watch(0, b"x", 0),
    wire.EvaluateWrite: wire.EvaluateWrite(0, b"x"),
    wire.KeepAlive: wire.KeepAlive(0, [(b"x", 1)]),
    wire.AwaitLock: wire.AwaitLock(0, b"x", 1, 6000),
    wire.GetTtl: wire.GetTtl(0, b"x"),
    wire.GetLog: wire.GetLog(0, 1, 1),
    wire.GetLogDigest: wire.GetLogDigest(0, 1, 1),
    wire.GetKeysDigest: wire.GetKeysDigest(0, 1),
}
ACTIONS: Final = [wire.ChangeMembers(0, [MemberOperation(action, 1)]) for action in MemberAction]
REQUESTS: Final[list[wire.Request[Any]]] = [
    *(MADE.get(kind) or kind(0) for kind in get_args(wire.AnyRequest) if kind is not wire.ChangeMembers),
    *ACTIONS,
]
"""Each request, and each change of a member."""

TAGS_OF_0_1_0: Final = (20, 21, 22, 23, 30, 31, 32, 40, 41, 42, 43, 44)
ACTIONS_OF_0_1_0: Final = ("add_voter", "add_learner", "add_observer", "promote", "demote", "remove")


def is_known_to_0_1_0(request: wire.Request[Any]) -> bool:
    """Return whether a node of 0.1.0 answers this request; it hangs up on every other."""
    if isinstance(request, wire.ChangeMembers):
        return all(operation.action.value in ACTIONS_OF_0_1_0 for operation in request.operations)
    return request.__struct_config__.tag in TAGS_OF_0_1_0


def name_of(request: wire.Request[Any]) -> str:
    """Return the request's name for a test."""
    actions = [o.action.name for o in request.operations] if isinstance(request, wire.ChangeMembers) else []
    return " ".join([type(request).__name__, *actions])


def cluster_of_0_1_0(count: int = 1) -> FakeCluster:
    """Return nodes that hang up on what 0.1.0 does not know."""
    cluster = FakeCluster(count, version="")

    def interfere(_node: int, request: Any) -> Reply | None:
        return None if is_known_to_0_1_0(request) else HANG_UP

    cluster.interfere = interfere
    return cluster


def cluster_before_0_2_0() -> FakeCluster:
    """Return a node that knows all requests, but does not name its version in the Welcome."""
    cluster = FakeCluster(1, version="")

    def interfere(node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.GetStatus):
            return wire.StatusResult(0, msgspec.structs.replace(cluster.status(node), tls=wire.TlsStatus("off")))
        return None

    cluster.interfere = interfere
    return cluster
