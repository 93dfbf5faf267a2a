"""Records refusals, denials and changes of the cluster, with limits so that no client or node can fill the record.

Values are never recorded, and a key only if access to it was denied.
"""

from collections.abc import Hashable
from typing import Final, get_args

from raftnode.core.types import NodeId
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.reporting.rate_limiter import RateLimiter
from raftnode.replica.requests.replies import OnAnswer
from raftnode.wire import client as wire
from raftnode.wire.client import UNKNOWN, Answer, AnyRequest, ErrorCode, Failed, MemberOperation
from raftnode.wire.hello import Rejected, Welcome
from raftnode.wire.identity import Right
from raftnode.wire.peer import PeerFrame
from raftnode.wire.revocations import summary_of

REASON_LENGTH_MAX: Final = 300
"""A reason is cut to this length, because it may contain text from an unknown node."""

STRANGERS: Final = 0
"""All nodes that are not members count as one, because they can use any id."""


class Refusals(Component):
    """Emits an event for each refusal. The same refusal of the same member is recorded only once a minute."""

    def __init__(self, context: ReplicaContext) -> None:
        super().__init__(context)
        self._repeats: RateLimiter[tuple[NodeId, str]] = RateLimiter(context.clock)

    def note_admission(self, peer: NodeId, answer: Welcome | Rejected | None, address: str) -> None:
        """Note the answer to the Hello of a node (0: a client), or why its own Welcome was refused.

        `address` is the host that it connected from, or the address that was dialed.
        """
        # A new member may have the address of a removed one. It then calls itself until it knows the present members.
        if peer not in (0, self._address_book.identity.node_id) and isinstance(answer, Rejected):
            wanted = {"wanted_id": answer.wanted_id} if answer.wanted_id else {}
            self._note("node.refused", peer, answer.code, answer.reason, code=answer.code, address=address, **wanted)

    def note_message(self, peer: NodeId, message: PeerFrame, error: Exception) -> None:
        """Note that a peer sent a message that it may not send."""
        kind = type(message).__name__
        self._note("peer.refused", peer, kind, str(error), message=kind)

    def _note(self, event: str, peer: NodeId, what: str, reason: str, **data: str | int) -> None:
        repeated = self._repeats.allow((peer if self._node.configuration.holds(peer) else STRANGERS, what))
        if repeated is None:
            return
        if repeated:
            data["repeated"] = repeated
        name = self._address_book.name_of(peer)
        self._events.emit(event, self._node.current_term, peer=name, **data, reason=reason[:REASON_LENGTH_MAX])


ADMIN_REQUESTS: Final = frozenset(request for request in get_args(AnyRequest) if request.right & Right.OPERATE)


class Audit(Component):
    """Emits an event for each requested change. A request without effect is recorded only once a minute."""

    def __init__(self, context: ReplicaContext) -> None:
        super().__init__(context)
        self._denied: RateLimiter[tuple[str, str]] = RateLimiter(context.clock)
        self._idle: RateLimiter[tuple[str, str, str]] = RateLimiter(context.clock)

    def denied(self, client: Hashable, by: str, request: AnyRequest, right: str, **data: str | int) -> None:
        """Note that a caller lacks a right for a request. The same caller and request are recorded once a minute."""
        kind = type(request).__name__
        repeated = self._denied.allow((by, kind))
        if repeated is None:
            return
        if repeated:
            data["repeated"] = repeated
        term = self._node.current_term
        self._events.emit("access.denied", term, caller=by, host=host_of(client), request=kind, right=right, **data)

    def asked(self, client: Hashable, by: str, request: AnyRequest) -> OnAnswer:
        """Note a request of ADMIN_REQUESTS. Return the function to call with its answer."""
        # Describe it now, because a removed member no longer has a name afterwards.
        words = self._describe(request)[:REASON_LENGTH_MAX]
        return lambda answer: self._answered(by or host_of(client), request, words, answer)

    def saved(self, client: Hashable, by: str, snapshot: wire.SnapshotInfo) -> None:
        """Note that a client has confirmed a complete snapshot, so there is a backup up to this entry."""
        self._events.emit(
            "snapshot.saved",
            self._node.current_term,
            caller=by or host_of(client),
            index=snapshot.index,
            size_bytes=snapshot.size_bytes,
        )

    def _answered(self, caller: str, request: AnyRequest, words: str, answer: Answer | None) -> None:
        data: dict[str, str | int] = {}
        match answer:
            case Failed(code=ErrorCode.NOT_LEADER):
                return  # the leader will be asked, and records it
            case Failed(code=code, outcome=outcome):
                done = "denied" if code is ErrorCode.DENIED else "unknown" if outcome == UNKNOWN else "failed"
                data["reason"] = answer.message[:REASON_LENGTH_MAX]
            case None:
                done = "unknown"
            case _:
                done = "done"
        if done != "done" or getattr(request, "dry_run", False) or not getattr(answer, "changed", True):
            repeated = self._idle.allow((caller, words, done))
            if repeated is None:
                return
            if repeated:
                data["repeated"] = repeated
        self._events.emit("admin.request", self._node.current_term, caller=caller, request=words, outcome=done, **data)

    def _describe(self, request: AnyRequest) -> str:
        match request:
            case wire.ChangeMembers(operations=operations):
                words = ", ".join(map(self._describe_operation, operations)) or "change no member"
                # In a dry run, `force` with `wait_ms` only assumes that new voters have caught up. No operator gave it.
                if request.force and not (request.dry_run and request.wait_ms):
                    words += " with force"
            case wire.TransferLeadership(target=target):
                words = f"transfer the leadership to {self._address_book.name_of(target) if target else 'any voter'}"
            case wire.AddRevocations(revocations=revocations):
                words = f"revoke {summary_of(revocations) or 'nothing'}"
            case wire.TriggerSnapshot():
                words = "take a snapshot"
            case _:
                words = type(request).__name__
        return f"{words} (dry run)" if getattr(request, "dry_run", False) else words

    def _describe_operation(self, operation: MemberOperation) -> str:
        who = operation.name or self._address_book.name_of(operation.node_id)
        where = f" at {operation.address}" if operation.address else ""
        return f"{operation.action.value.replace('_', ' ')} {who}{where}"


def host_of(client: Hashable) -> str:
    """Return the host that a client connects from, without its port."""
    address = str(client)
    return address.rpartition(":")[0] or address
