"""Says why a request is denied, and which command grants the least right that would allow it."""

from collections.abc import Iterable
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftnode.machine.protocol import Scope
from raftnode.quoting import quote
from raftnode.wire import client as wire
from raftnode.wire.client import AnyRequest, ErrorCode, Failed
from raftnode.wire.identity import CLIENT, PREFIX_BYTES_MAX, PREFIXES_MAX, ROLES, Caller, Identity, Right
from raftnode.wire.kv import printable, range_prefix
from raftnode.wire.rights import KEY_ROLES, options_for, with_keys

SHOWN_MAX: Final = 3
"""How many of a caller's prefixes a message names."""

ASKED_MAX: Final = 20
"""How many single keys the advice asks for. For more, it asks for their common prefix."""

_ACTIONS: Final = {
    Right.CONNECT: "connect",
    Right.STATUS: "see events, snapshots and clients",
    Right.READ: "read keys",
    Right.WRITE: "write keys",
    Right.OPERATE: "operate the cluster",
    Right.DUMP: "copy the log and the snapshots",
}

_OVER_CLUSTER: Final = Right.OPERATE | Right.DUMP

_MEANINGS: Final = {
    "monitor": "see the status and the events",
    "reader": "read all keys",
    "writer": "read and change all keys",
    "operator": "add and remove members",
    "backup": "copy all data, and change nothing",
    "admin": "do everything",
}
"""What the recommended roles allow."""

_PLACEHOLDER: Final = b"PREFIX"
_ADDING: Final = ("--replace", "--keep-rights")
"""The CA may have a newer certificate than the caller's, whose rights must stay."""
_NOBODY: Final = Identity("", CLIENT, "")


class Denial(NamedTuple):
    """Why a request is denied, and the arguments of a raftctl command that helps, if there is one."""

    reason: str
    command: tuple[str, ...] = ()
    right: Right | None = None
    """The right that is missing, if it is not the request's own."""

    def answer(self, request_id: int) -> Failed:
        """Return the answer. Its message ends with the command, and its `advice` has both as data."""
        if not self.command:
            return Failed(request_id, ErrorCode.DENIED, self.reason)
        message = f"{self.reason}: raftctl {' '.join(map(quote, self.command))}"
        # A prefix that is not UTF-8 cannot be sent as a string. The message has it escaped.
        advice = (self.reason, *self.command) if all(map(str.isprintable, self.command)) else ()
        return Failed(request_id, ErrorCode.DENIED, message, advice=advice)


def right_words(right: Right) -> str:
    """Return the names of rights of which any suffices."""
    return " or ".join(str(one.name).lower() for one in right)


def missing_right(caller: Caller, request: AnyRequest, used: Scope) -> Denial:
    """Return the denial for a caller whose roles do not allow a request, which uses these keys."""
    identity, needed = caller.identity, Right.WRITE if used.writes else request.right
    roles = [role for role, rights in ROLES.items() if rights & needed]
    if not roles:
        return Denial(f"{identity} may not do this: no role allows a {type(request).__name__}")
    reason = (
        f"{identity} may not {_ACTIONS[next(iter(needed))]}: that needs the right {right_words(needed)}, which the "
        f"roles {' and '.join(roles)} have, and {identity} has {' and '.join(identity.roles) or 'no role'}"
    )
    return _with_advice(reason, caller, request, used)._replace(right=needed)


def outside_prefixes(caller: Caller, request: AnyRequest, used: Scope, key: bytes | None, *, writes: bool) -> Denial:
    """Return the denial for a caller that may not use the prefix `key`. None: the request's keys are unknown."""
    identity = caller.identity
    verb, prefixes = ("write", identity.writable) if writes else ("read", identity.readable or identity.prefixes)
    allowed = ", ".join(map(printable, prefixes[:SHOWN_MAX])) + (", ..." if len(prefixes) > SHOWN_MAX else "")
    if key is None:
        asked = "the state machine cannot tell which keys this request uses"
    else:
        asked = f"this request {verb}s {printable(key) if key else 'all keys'}"
    reason = f"{identity} may {verb} only keys that begin with {allowed}, and {asked}"
    return _with_advice(reason, caller, request, used)._replace(right=Right.WRITE if writes else None)


def _with_advice(reason: str, caller: Caller, request: AnyRequest, used: Scope) -> Denial:
    """Recommend more rights for the caller, or another client if the caller should not get them.

    A client for some keys should not get rights over the cluster or over all keys, and the reverse.
    """
    identity, role = caller.identity, _role_for(request)
    if role not in KEY_ROLES:
        if (ROLES[role] | identity.rights) & _OVER_CLUSTER:
            return _use_other_client(reason, caller, replace(_NOBODY, roles=(role,)))
        return _widen(reason, caller, replace(identity, roles=(*identity.roles, role)))
    read, write = _missing_prefixes(identity, request, used)
    is_for_cluster = Right.DUMP in identity.rights or (Right.OPERATE in identity.rights and not identity.readable)
    if is_for_cluster or (identity.prefixes and b"" in (*read, *write)):
        return _use_other_client(reason, caller, with_keys(_NOBODY, *_missing_prefixes(_NOBODY, request, used)))
    return _widen(reason, caller, with_keys(identity, read, write))


def _widen(reason: str, caller: Caller, wider: Identity) -> Denial:
    if len(wider.prefixes + wider.read_prefixes) > PREFIXES_MAX:
        return Denial(f"{reason}; a client has at most {PREFIXES_MAX} prefixes, so give it shorter ones")
    # A new token replaces no other.
    holder = ("token", f"{wider.name}-more") if caller.by == "token" else ("client", wider.name, *_ADDING)
    return Denial(f"{reason}; to allow it", ("tls", *holder, *options_for(wider)))


def _use_other_client(reason: str, caller: Caller, other: Identity) -> Denial:
    (role,) = other.roles
    command = ["tls", "token" if caller.by == "token" else "client", f"{caller.identity.name}-{role}"]
    if role in KEY_ROLES and caller.by != "token":
        # An earlier denial may have advised this client for other keys.
        command += _ADDING
    meaning = "" if other.prefixes else f", with the role {role}, which may {_MEANINGS[role]}"
    return Denial(f"{reason}; use another client for that{meaning}", (*command, *options_for(other)))


def _role_for(request: AnyRequest) -> str:
    """Return the role with the fewest rights that allows a request, and the next requests of the same command.

    A snapshot is usually taken to be copied. That needs the role backup; an operator cannot copy it.
    """
    needed = request.right
    if type(request) is wire.AddRevocations:
        return "admin"
    if Right.DUMP in needed:
        return "backup"
    return min((role for role in ROLES if ROLES[role] & needed), key=lambda role: len(ROLES[role]))


def _missing_prefixes(identity: Identity, request: AnyRequest, used: Scope) -> tuple[list[bytes], list[bytes]]:
    """Return which further prefixes a client must read and write for a request."""
    read = _prefixes_for(key for key in used.reads if not identity.may_use(key, writes=False))
    write = _prefixes_for(key for key in used.writes if not identity.may_use(key, writes=True))
    if request.right not in identity.rights:
        # A session, a lease or a malformed request has no key, but the right comes only with a prefix.
        if request.right is Right.WRITE and not write:
            write.append(_PLACEHOLDER)
        elif not (read or write):
            read.append(_PLACEHOLDER)
    return read, write


def _prefixes_for(keys: Iterable[bytes]) -> list[bytes]:
    """Return prefixes of these keys that fit on a command line."""
    # An argument ends at a zero byte.
    prefixes = list(dict.fromkeys(key[:PREFIX_BYTES_MAX].partition(b"\0")[0] for key in keys))
    return prefixes if len(prefixes) <= ASKED_MAX else [range_prefix(min(prefixes), max(prefixes) + b"\0")]
