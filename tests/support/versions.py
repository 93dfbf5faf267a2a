"""Every request of the protocol."""

from typing import Any, Final, get_args

from raftnode.wire import client as wire
from raftnode.wire.client import MemberAction, MemberOperation

MADE: Final = {
    wire.Write: wire.Write(0, 0, 1, 0, b"x"),
    wire.Read: wire.Read(0, b"x"),
    wire.Watch: wire.Watch(0, b"x", 0),
    wire.Acknowledge: wire.Acknowledge(0, 1, 1),
    wire.EvaluateWrite: wire.EvaluateWrite(0, b"x"),
    wire.KeepAlive: wire.KeepAlive(0, [(b"x", 1)]),
    wire.AwaitLock: wire.AwaitLock(0, b"x", 1, 6000),
    wire.GetTtl: wire.GetTtl(0, b"x"),
    wire.GetLog: wire.GetLog(0, 1, 1),
    wire.GetLogDigest: wire.GetLogDigest(0, 1, 1),
    wire.GetKeysDigest: wire.GetKeysDigest(0, 1),
    wire.ProbeLinks: wire.ProbeLinks(0, [2], 0),
    wire.AddRevocations: wire.AddRevocations(0, []),
}
ACTIONS: Final = [wire.ChangeMembers(0, [MemberOperation(action, 1)]) for action in MemberAction]
REQUESTS: Final[list[wire.Request[Any]]] = [
    *(MADE.get(kind) or kind(0) for kind in get_args(wire.AnyRequest) if kind is not wire.ChangeMembers),
    *ACTIONS,
]
"""Each request, and each change of a member."""


def name_of(request: wire.Request[Any]) -> str:
    """Return the request's name for a test."""
    actions = [o.action.name for o in request.operations] if isinstance(request, wire.ChangeMembers) else []
    return " ".join([type(request).__name__, *actions])
