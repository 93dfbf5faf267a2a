"""The roles that may make each request, and clients that have a certificate."""

import shlex
from collections.abc import Callable

from raftctl.commands.tls.rights import RightOptions, client_identity
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.client import NOT_DONE, Answer, AnyRequest, ErrorCode
from raftnode.wire.identity import CLIENT, ROLES, Caller, Identity
from tests.support.replicas import Client, Cluster, failed, remove

ALL = {*ROLES}


KEYS = {"writer", "admin"}


OPERATORS = {"operator", "admin"}


ALLOWED: dict[type[AnyRequest], set[str]] = {
    wire.OpenSession: KEYS,
    wire.Write: KEYS,
    wire.Acknowledge: KEYS,
    wire.EvaluateWrite: KEYS | {"reader"},
    wire.KeepAlive: KEYS,
    wire.AwaitLock: KEYS,
    wire.Read: KEYS | {"reader"},
    wire.GetTtl: KEYS | {"reader"},
    wire.GetLeases: KEYS | {"reader"},
    wire.Watch: KEYS | {"reader"},
    wire.GetStatus: ALL,
    wire.GetCaller: ALL,
    wire.ProbeLinks: ALL,
    wire.GetDetails: OPERATORS | {"monitor", "backup"},
    wire.GetClients: OPERATORS | {"monitor", "backup"},
    wire.GetLog: {"backup", "admin"},
    wire.GetLogDigest: {"backup", "admin"},
    wire.GetKeysDigest: KEYS | {"reader", "backup"},
    wire.GetEvents: OPERATORS | {"monitor", "backup"},
    wire.ListSnapshots: OPERATORS | {"monitor", "backup"},
    wire.ChangeMembers: OPERATORS,
    wire.TransferLeadership: OPERATORS,
    wire.TriggerSnapshot: OPERATORS | {"backup"},
    wire.ReadSnapshot: {"backup", "admin"},
    wire.GetRevocations: OPERATORS | {"monitor", "backup"},
    wire.FollowRevocations: KEYS,
    wire.AddRevocations: OPERATORS,
}
"""The roles that may make each type of request. One that is missing here fails the test."""


GET, PUT = kv.encode(kv.Get(b"k")), kv.encode(kv.Put(b"k", b"v"))


SAMPLES: dict[type[AnyRequest], Callable[[int], AnyRequest]] = {
    wire.Write: lambda at: wire.Write(at, 0, 1, 0, PUT),
    wire.Acknowledge: lambda at: wire.Acknowledge(at, 0, 1),
    wire.EvaluateWrite: lambda at: wire.EvaluateWrite(at, kv.encode(kv.Transact([], [kv.GetKey(b"k")]))),
    wire.KeepAlive: lambda at: wire.KeepAlive(at, [(b"k", 1)]),
    wire.AwaitLock: lambda at: wire.AwaitLock(at, b"k", 1, 6000),
    wire.Read: lambda at: wire.Read(at, GET),
    wire.GetLeases: wire.GetLeases,
    wire.GetTtl: lambda at: wire.GetTtl(at, b"k"),
    wire.Watch: lambda at: wire.Watch(at, kv.encode(kv.Changes(b"", 0)), 1),
    wire.ProbeLinks: lambda at: wire.ProbeLinks(at, [], 0),
    wire.GetLog: lambda at: wire.GetLog(at, 1, 1),
    wire.GetLogDigest: lambda at: wire.GetLogDigest(at, 1, 1),
    wire.GetKeysDigest: lambda at: wire.GetKeysDigest(at, 1),
    wire.ChangeMembers: lambda at: wire.ChangeMembers(at, [remove(9)], dry_run=True),
    wire.AddRevocations: lambda at: wire.AddRevocations(at, []),
}


def caller(
    name: str, *roles: str, prefixes: tuple[bytes, ...] = (), kind: str = CLIENT, by: str = "certificate"
) -> Caller:
    return Caller(Identity("demo", kind, name, roles, prefixes), by, "7EAC", 1_800_000_000.0)


def join(cluster: Cluster, name: str, *roles: str, prefixes: tuple[bytes, ...] = ()) -> Client:
    """Return a client with a certificate."""
    client = cluster.client(name)
    client.caller = caller(name, *roles, prefixes=prefixes)
    return client


def advised_identity(arguments: str) -> Identity:
    """Return the client that `raftctl tls client` makes of these arguments."""
    name, *words = (word for word in shlex.split(arguments) if word not in ("--replace", "--keep-rights"))
    pairs = list(zip(words[::2], words[1::2], strict=True))
    options = (tuple(value for option, value in pairs if option == f"--{field}") for field in RightOptions._fields)
    return client_identity(None, "demo", name, RightOptions(*options))


def denied(answer: Answer | None) -> str:
    """Return the message of a refusal, which says that nothing happened."""
    answer = failed(answer)
    assert (answer.code, answer.outcome) == (ErrorCode.DENIED, NOT_DONE), answer
    return answer.message
