"""Checks what a caller may do, before the node acts on its request.

A client without TLS has no name, and may do everything if the node admits it. Every other client has only the rights
and the key prefixes of its certificate or token. A request type that declares no right is refused.
No other code checks rights, except that `requests/revocations.py` decides who may revoke what.
"""

from collections.abc import Hashable, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftnode.core.types import EntryKind, NodeRole
from raftnode.machine.kv.scope import ALL_KEYS
from raftnode.machine.protocol import CommandRefused, KeyedMachine
from raftnode.machine.sessions.machine import NO_SESSION, SessionMachine
from raftnode.quoting import quote
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.reporting.audit import ADMIN_REQUESTS, Audit
from raftnode.replica.requests.queued import QueuedRequests
from raftnode.replica.requests.replies import Replies, refusal
from raftnode.replica.revocations.spreading import Spreading
from raftnode.wire import client as wire
from raftnode.wire.client import AnyRequest, ErrorCode, EventRecord, Failed
from raftnode.wire.entries import stamp_of
from raftnode.wire.identity import NODE, PREFIX_BYTES_MAX, ROLES, Caller, Identity, Right
from raftnode.wire.kv import printable
from raftnode.wire.slots import slot_keys, slots_over_limit

SHOWN_MAX: Final = 3
"""How many of a caller's prefixes a message names."""

_ACTIONS: Final = {
    Right.CONNECT: "connect",
    Right.STATUS: "see events, snapshots and clients",
    Right.READ: "read keys",
    Right.WRITE: "write keys",
    Right.OPERATE: "operate the cluster",
    Right.DUMP: "copy the log and the snapshots",
}

_OVER_CLUSTER: Final = Right.OPERATE | Right.DUMP

_OF_MONITORS: Final = ROLES["monitor"]
_OF_OUTSIDERS: Final = ROLES["operator"]
"""The rights of a node that is not a member. It needs them to join."""

_MEANINGS: Final = {
    "monitor": "see the status and the events",
    "reader": "read all keys",
    "writer": "read and change all keys",
    "operator": "add and remove members",
    "backup": "copy all data, and change nothing",
    "admin": "do everything",
}
"""What the recommended roles allow."""


class Denial(NamedTuple):
    """Why a request is denied, and the arguments of a raftctl command that helps, if there is one."""

    reason: str
    command: tuple[str, ...] = ()

    def answer(self, request_id: int) -> Failed:
        """Return the answer. Its message ends with the command, and its `advice` has both as data."""
        if not self.command:
            return Failed(request_id, ErrorCode.DENIED, self.reason)
        message = f"{self.reason}: raftctl {' '.join(map(quote, self.command))}"
        # A prefix that is not UTF-8 cannot be sent as a string. The message has it escaped.
        advice = (self.reason, *self.command) if all(map(str.isprintable, self.command)) else ()
        return Failed(request_id, ErrorCode.DENIED, message, advice=advice)


class Access(Component):
    """Checks the requests of callers that have a name. A refused request is answered and has no effect."""

    def __init__(
        self,
        context: ReplicaContext,
        *,
        machine: SessionMachine,
        replies: Replies,
        audit: Audit,
        spreading: Spreading,
        postponed: QueuedRequests,
    ) -> None:
        """`postponed` gets the requests that arrive before this node knows whether their callers were revoked."""
        super().__init__(context)
        self._spreading, self._postponed = spreading, postponed
        self._machine = machine
        self._keyed = machine.inner if isinstance(machine.inner, KeyedMachine) else None
        self._caller = context.transport.caller
        self._replies = replies
        self._audit = audit

    def name_of(self, client: Hashable) -> str:
        """Return a client's name for the log; empty: a client without TLS."""
        caller = self._caller(client)
        return "" if caller is None else str(caller.identity)

    def allows(self, client: Hashable, request: AnyRequest, caller: Caller | None) -> bool:
        """Return whether the client may make this request. If not, answer or postpone it."""
        if caller is None:
            return True
        identity = caller.identity
        if caller.refusal:
            self._deny(client, request, Denial(caller.refusal))
            return False
        if not has_right(identity, type(request)):
            self._deny(client, request, _missing_right(caller, request))
            return False
        is_unusual = self._spreading.waits_until or self._address_book.shut_out or identity.kind == NODE
        if is_unusual and not self._allows_now(client, request, identity):
            return False
        if not identity.prefixes:
            return True
        try:
            keys = self._keys_of(request, identity)
        except CommandRefused as error:
            self._replies.answer(client, refusal(request.id, error))
            return False
        for key in keys:
            if not key.startswith(identity.prefixes):
                self._deny(client, request, self._outside_prefixes(caller, request, key), key=printable(key))
                return False
        return True

    def _allows_now(self, client: Hashable, request: AnyRequest, identity: Identity) -> bool:
        """Apply the rules that depend on the members, and on whether this node knows all revocations."""
        if type(request) is wire.GetCaller and self._address_book.shut_out:
            # It would vouch for a caller that the members have revoked.
            self._replies.fail(client, request.id, ErrorCode.NO_LEADER, self._address_book.shut_out)
            return False
        if request.right & _OF_MONITORS or type(request) is wire.FollowRevocations or self._is_for_leader(request):
            return True
        needs_data = not request.right & _OF_OUTSIDERS
        if needs_data and self._is_outsider(identity):
            self._deny(client, request, Denial(f"{identity} is not a member, so it may not use the data"))
        elif needs_data and self._address_book.shut_out:
            # It learns of no more revocations. With this code, the client tries another node.
            self._replies.fail(client, request.id, ErrorCode.NO_LEADER, self._address_book.shut_out)
        elif self._spreading.is_waiting():
            self._postponed.enqueue(client, request, "the members' revocations")
        else:
            return True
        return False

    def _is_for_leader(self, request: AnyRequest) -> bool:
        """Return whether this node only redirects the request. The leader decides, because it knows all members."""
        is_linearizable = type(request) is wire.Read and request.consistency is not wire.Consistency.LOCAL
        return (request.leader_only or is_linearizable) and self._node.role is not NodeRole.LEADER

    def _is_outsider(self, identity: Identity) -> bool:
        book = self._address_book
        return identity.kind == NODE and identity.name not in book.members and identity.name != book.own_name

    def shown(self, client: Hashable, events: list[EventRecord]) -> list[EventRecord]:
        """Return the events without the keys that the client may not read.

        Events contain keys that were denied to other clients.
        """
        caller = self._caller(client)
        if caller is None:
            return events
        is_outsider = self._is_outsider(caller.identity)
        if Right.DUMP in caller.identity.rights and not is_outsider:
            return events
        return [
            replace(event, data={name: value for name, value in event.data.items() if name != "key"})
            if "key" in event.data and (is_outsider or not _may_read(caller.identity, str(event.data["key"])))
            else event
            for event in events
        ]

    def _keys_of(self, request: AnyRequest, identity: Identity) -> Sequence[bytes]:
        """Return prefixes of all keys that a request may change or show. Raises CommandRefused."""
        # Compare types, because `match` would take longer than everything else here, for each request of such a caller.
        if type(request) is wire.Write or type(request) is wire.EvaluateWrite:
            return ALL_KEYS if self._keyed is None else self._keyed.command_keys(request.command, str(identity))
        if type(request) is wire.Read or type(request) is wire.Watch:
            return ALL_KEYS if self._keyed is None else self._keyed.query_keys(request.query)
        if type(request) is wire.KeepAlive:
            owns_all = all(owner == str(identity) for _, owner in request.leases)
            return tuple(key for key, _ in request.keys) if owns_all else ALL_KEYS
        if type(request) is wire.AwaitLock:
            if reason := slots_over_limit(request.key, request.slots):
                raise CommandRefused(reason, too_large=True)
            return slot_keys(request.key, request.slots)
        if type(request) is wire.GetTtl:
            return (request.key,)
        return ALL_KEYS if request.shows_all_keys else ()

    def allows_session(self, client: Hashable, request: wire.Write | wire.Acknowledge, by: str) -> bool:
        """Return whether `by` may write in the session of this request. If not, answer the client.

        Only a leader can decide this. Session ids can be guessed, even before the session is open.
        """
        session, node = request.session, self._node
        # An applied session is committed, which is enough for most writes.
        if session == NO_SESSION or self._machine.owner_of(session) == by:
            return True
        if session > node.commit_index:
            # A new leader does not know yet what the old leader committed, nor the old leader what the new one does.
            reason = f"entry {session}, which may have opened the session, is not known to be committed here yet"
            self._replies.fail(client, request.id, ErrorCode.BUSY, reason)
            return False
        if self._owner_of(session) in ("", by):
            return True
        message = f"session {session} was not opened by {by}: open a new session for the write"
        self._deny(client, request, Denial(message), session=session)
        return False

    def _owner_of(self, session: int) -> str:
        if session <= self._node.last_applied:
            return self._machine.owner_of(session)
        (entry,) = self._node.log_entries_range(session, session)
        return stamp_of(entry.data).by if entry.kind is EntryKind.COMMAND else ""

    def _deny(self, client: Hashable, request: AnyRequest, denial: Denial, **data: str | int) -> None:
        right = _right_words(request.right)
        by, answer = self.name_of(client), denial.answer(request.id)
        self._audit.denied(client, by, request, right, **data)
        if type(request) in ADMIN_REQUESTS:
            self._audit.asked(client, by, request)(answer)
        self._replies.answer(client, answer)

    def _outside_prefixes(self, caller: Caller, request: AnyRequest, key: bytes) -> Denial:
        prefixes = caller.identity.prefixes
        allowed = ", ".join(map(printable, prefixes[:SHOWN_MAX])) + (", ..." if len(prefixes) > SHOWN_MAX else "")
        if self._keyed is None:
            asked = "the state machine cannot tell which keys this request uses"
        else:
            asked = f"this request uses {printable(key) if key else 'all keys'}"
        reason = f"{caller.identity} may use only keys that begin with {allowed}, and {asked}"
        if not key:
            return _use_other_client(reason, caller, request)
        return Denial(f"{reason}; to allow more", _wider_command(caller, key[:PREFIX_BYTES_MAX]))


@lru_cache(maxsize=1000)
def has_right(identity: Identity, request: type[AnyRequest]) -> bool:
    """Return whether a caller has any of the rights that allow a type of request."""
    return bool(identity.rights & request.right)


def _may_read(identity: Identity, shown: str) -> bool:
    """Return whether a caller may read a key, of which only the `printable()` text is known."""
    if Right.READ not in identity.rights:
        return False
    return not identity.prefixes or any(shown.startswith(printable(prefix)[:-1]) for prefix in identity.prefixes)


def _right_words(right: Right) -> str:
    return " or ".join(str(one.name).lower() for one in right)


def _missing_right(caller: Caller, request: AnyRequest) -> Denial:
    identity, needed = caller.identity, request.right
    roles = [role for role, rights in ROLES.items() if rights & needed]
    if not roles:
        return Denial(f"{identity} may not do this: no role allows a {type(request).__name__}")
    reason = (
        f"{identity} may not {_ACTIONS[next(iter(needed))]}: that needs the right {_right_words(needed)}, which the "
        f"roles {' and '.join(roles)} have, and {identity} has {' and '.join(identity.roles) or 'no role'}"
    )
    role = _role_for(request)
    if (ROLES[role] | identity.rights) & _OVER_CLUSTER:
        return _use_other_client(reason, caller, request)
    return Denial(f"{reason}; to grant it", _wider_command(caller, role=role))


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


def _use_other_client(reason: str, caller: Caller, request: AnyRequest) -> Denial:
    """Return a denial that recommends another client, because this client should not get the missing rights.

    A client for some keys should not get rights over the cluster or over all keys, and the reverse.
    """
    kind, role = "token" if caller.by == "token" else "client", _role_for(request)
    command = ("tls", kind, f"{caller.identity.name}-{role}", "--role", role)
    return Denial(f"{reason}; use another client for that, with the role {role}, which may {_MEANINGS[role]}", command)


def _wider_command(caller: Caller, prefix: bytes = b"", *, role: str = "") -> tuple[str, ...]:
    """Return the command that gives a caller its present roles and prefixes, and one more."""
    identity = caller.identity
    roles = [*identity.roles, *([role] if role else [])]
    prefixes = [*identity.prefixes, *([prefix] if prefix else [])]
    options = [word for role in roles for word in ("--role", role)]
    options += [word for each in prefixes for word in ("--prefix", str(each, "utf-8", "surrogateescape"))]
    # A new certificate replaces the present one, but a new token does not replace a token.
    if caller.by == "token":
        return ("tls", "token", f"{identity.name}-{role or 'more'}", *options)
    return ("tls", "client", identity.name, "--replace", *options)
