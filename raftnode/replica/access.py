"""Checks what a caller may do, before the node acts on its request.

A client without TLS has no name, and may do everything if the node admits it. Every other client has only the rights
and the key prefixes of its certificate or token. A request type that declares no right is refused.
No other code checks rights, except that `requests/revocations.py` decides who may revoke what.
"""

from collections.abc import Hashable
from functools import lru_cache
from typing import Final

from msgspec.structs import replace

from raftnode.core.types import EntryKind, NodeRole
from raftnode.machine.protocol import CommandRefused, KeyedMachine, Scope
from raftnode.machine.sessions.machine import NO_SESSION, SessionMachine
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.denials import Denial, missing_right, outside_prefixes, right_words
from raftnode.replica.reporting.audit import ADMIN_REQUESTS, Audit
from raftnode.replica.requests.queued import QueuedRequests
from raftnode.replica.requests.replies import Replies, refusal
from raftnode.replica.revocations.spreading import Spreading
from raftnode.wire import client as wire
from raftnode.wire.client import AnyRequest, ErrorCode, EventRecord
from raftnode.wire.entries import stamp_of
from raftnode.wire.identity import ALL_KEYS, NODE, ROLES, Caller, Identity, Right
from raftnode.wire.kv import printable
from raftnode.wire.slots import slot_keys, slots_over_limit

_OF_MONITORS: Final = ROLES["monitor"]
_OF_OUTSIDERS: Final = ROLES["operator"]
"""The rights of a node that is not a member. It needs them to join."""

_WRITES_ALL: Final = Scope(writes=ALL_KEYS)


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
            self._deny_right(client, request, caller)
            return False
        is_unusual = self._spreading.waits_until or self._address_book.shut_out or identity.kind == NODE
        if is_unusual and not self._allows_now(client, request, identity):
            return False
        # A reader may evaluate a command only if it changes no key.
        if not identity.prefixes and (type(request) is not wire.EvaluateWrite or identity.writable):
            return True
        return self._allows_keys(client, request, caller)

    def _allows_keys(self, client: Hashable, request: AnyRequest, caller: Caller) -> bool:
        identity = caller.identity
        try:
            used = self._keys_of(request, identity)
        except CommandRefused as error:
            self._replies.answer(client, refusal(request.id, error))
            return False
        if used.writes and not identity.writable:
            self._deny(client, request, missing_right(caller, request, used))
            return False
        for keys, writes in ((used.writes, True), (used.reads, False)):
            for key in keys:
                if not identity.may_use(key, writes=writes):
                    named = None if self._keyed is None else key
                    denial = outside_prefixes(caller, request, used, named, writes=writes)
                    self._deny(client, request, denial, key=printable(key))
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

    def _keys_of(self, request: AnyRequest, identity: Identity) -> Scope:
        """Return all keys that a request may show or change. Raises CommandRefused."""
        # Compare types, because `match` would take longer than everything else here, for each request of such a caller.
        if type(request) is wire.Write or type(request) is wire.EvaluateWrite:
            return _WRITES_ALL if self._keyed is None else self._keyed.command_keys(request.command, str(identity))
        if type(request) is wire.Read or type(request) is wire.Watch:
            return Scope(ALL_KEYS if self._keyed is None else self._keyed.query_keys(request.query))
        if type(request) is wire.KeepAlive:
            owns_all = all(owner == str(identity) for _, owner in request.leases)
            return Scope(writes=tuple(key for key, _ in request.keys)) if owns_all else _WRITES_ALL
        if type(request) is wire.AwaitLock:
            if reason := slots_over_limit(request.key, request.slots):
                raise CommandRefused(reason, too_large=True)
            return Scope(writes=tuple(slot_keys(request.key, request.slots)))
        if type(request) is wire.GetTtl:
            return Scope((request.key,))
        return Scope(ALL_KEYS if request.shows_all_keys else ())

    def _deny_right(self, client: Hashable, request: AnyRequest, caller: Caller) -> None:
        try:
            used = self._keys_of(request, caller.identity)
        except CommandRefused:
            # The missing right is the reason, whatever else is wrong with the request.
            used = Scope()
        self._deny(client, request, missing_right(caller, request, used))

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
        right = right_words(denial.right or request.right)
        by, answer = self.name_of(client), denial.answer(request.id)
        self._audit.denied(client, by, request, right, **data)
        if type(request) in ADMIN_REQUESTS:
            self._audit.asked(client, by, request)(answer)
        self._replies.answer(client, answer)


@lru_cache(maxsize=1000)
def has_right(identity: Identity, request: type[AnyRequest]) -> bool:
    """Return whether a caller has any of the rights that allow a type of request."""
    return bool(identity.rights & request.right)


def _may_read(identity: Identity, shown: str) -> bool:
    """Return whether a caller may read a key, of which only the `printable()` text is known."""
    return any(shown.startswith(printable(prefix)[:-1]) for prefix in identity.readable)
