"""Answers the requests about the shared revocations, and decides who may add which.

A revocation cannot be undone. So a node refuses one that would lock out its caller or a member.
"""

from collections.abc import Hashable, Set
from dataclasses import dataclass
from typing import Final

from raftnode.replica.component import ReplicaContext
from raftnode.replica.process import Process
from raftnode.replica.requests.pending import PendingRequest, PendingRequests
from raftnode.replica.requests.replies import Replies, refused
from raftnode.replica.revocations.shared_list import SharedList
from raftnode.replica.revocations.spreading import Spreading
from raftnode.wire import client as wire
from raftnode.wire.client import ErrorCode, Failed
from raftnode.wire.codes import Refusal
from raftnode.wire.gateway import node_of_gateway
from raftnode.wire.identity import NODE, Caller, revocations_of
from raftnode.wire.revocations import REVOCATIONS_MAX, ConnectedGateway, by_serial, summary_of

WAIT_SECONDS_MAX: Final = 4.0
"""Less than the time for which the connection of a revoked caller stays open for its answers."""


@dataclass(slots=True, eq=False)
class _Addition(PendingRequest):
    """A request whose revocations are in force here, and which waits until the other members have stored them."""

    changed: bool


class RevocationRequests(PendingRequests[_Addition]):
    """The additions that are not answered yet, and what the gateways have confirmed."""

    def __init__(
        self, context: ReplicaContext, *, shared: SharedList, spreading: Spreading, process: Process, replies: Replies
    ) -> None:
        super().__init__(context, replies)
        self._shared, self._spreading, self._process = shared, spreading, process
        self._confirmed: dict[str, str] = {}
        """The digest of the list that each gateway enforces, by the gateway's name."""

    def get(self, client: Hashable, request: wire.GetRevocations) -> None:
        """Answer with everything that this node knows."""
        self._replies.answer_when_writable(client, request.id, lambda: self._known(request.id))

    def follow(self, client: Hashable, request: wire.FollowRevocations) -> None:
        """Note what a gateway enforces, and give it the list if that has changed."""
        caller, shared = self._transport.caller(client), self._shared
        if caller is None or not (node := node_of_gateway(caller.identity)):
            self._replies.fail(client, request.id, ErrorCode.BAD_REQUEST, "only a gateway with TLS follows revocations")
            return
        self._confirmed[caller.identity.name] = request.digest
        if member := self._address_book.members.get(node):
            shared.note_gateway(member, caller.serial)

        def make() -> wire.NewRevocations:
            is_current = request.digest == shared.digest
            return wire.NewRevocations(request.id, shared.digest, [] if is_current else sorted(shared.revocations))

        self._replies.answer_when_writable(client, request.id, make)

    def add(self, client: Hashable, request: wire.AddRevocations) -> None:
        """Add to the list, and answer when all members have stored it."""
        caller, new = self._transport.caller(client), set(request.revocations) - self._shared.revocations
        if caller is None:
            self._replies.refuse(client, request.id, Refusal.NO_TLS, "only a caller with TLS can revoke")
        elif new and (failure := self._denial(request.id, caller, new) or self._refusal(request.id, caller, new)):
            self._replies.answer(client, failure)
        elif request.dry_run:
            self._replies.answer(client, self._known(request.id, changed=bool(new)))
        else:
            self._shared.add(new, str(caller.identity))
            self._wait(
                _Addition(client, request.id, bool(new)), self._clock() + min(request.wait_s(), WAIT_SECONDS_MAX)
            )

    def retry(self) -> None:
        """Answer the additions if all members have stored the list."""
        if set(self._spreading.stored_by()).issuperset(self._node.configuration.members()):
            self.close()

    def close(self) -> None:
        """Answer the additions with what is known now."""
        for addition in self.waiting:
            self._expired(addition)

    def _expired(self, pending: _Addition) -> None:
        self._answer(pending, self._known(pending.request_id, changed=pending.changed))

    def _known(self, request_id: int, *, changed: bool = False) -> wire.Revocations:
        shared = self._shared
        gateways = [
            ConnectedGateway(name, version, self._confirmed.get(name) == shared.digest)
            for name, version in sorted(self._process.gateways().items())
        ]
        return wire.Revocations(
            request_id,
            shared=sorted(shared.revocations),
            unshared=sorted(self._process.revocations_in_file() - shared.revocations),
            unsaved=shared.unsaved,
            stored_by=self._spreading.stored_by(),
            certificates=shared.certificates,
            gateways=gateways,
            changed=changed,
        )

    def _denial(self, request_id: int, caller: Caller, new: Set[str]) -> Failed | None:
        """Only an admin or a member may revoke anybody. Others may only finish a removal."""
        who = caller.identity
        if "admin" in who.roles or (who.kind == NODE and who.name in self._address_book.members):
            return None
        if not (others := new - self._of_former_members(who.name if who.kind == NODE else "")):
            return None
        needs = "the certificate of a member, or the role admin" if who.kind == NODE else "the role admin"
        reason = f"{who} may not revoke {summary_of(others)}: that needs {needs}"
        return Failed(request_id, ErrorCode.DENIED, reason)

    def _refusal(self, request_id: int, caller: Caller, new: Set[str]) -> Failed | None:
        for shown in self._shared.certificates:
            if self._address_book.is_member(shown.id) and shown.node and by_serial(shown.node[-1]) in new:
                reason = f"{shown.node[-1]} is the present certificate of the member {shown.name}"
                if not self._node.configuration.holds(shown.id):
                    reason += ", whose removal is not committed"
                return refused(request_id, Refusal.MEMBER_CERTIFICATE, reason)
        if not (new - self._of_former_members()).isdisjoint(revocations_of(caller)):
            reason = f"{caller.identity} would revoke itself"
            return refused(request_id, Refusal.OWN_CREDENTIALS, reason)
        if len(self._shared.revocations) + len(new) > REVOCATIONS_MAX:
            reason = (
                f"the list has {len(self._shared.revocations)} of at most {REVOCATIONS_MAX} revocations, and no room "
                f"for {len(new)} more; replace the CA, and then empty the list: see A FULL LIST OR A WRONG REVOCATION "
                "in raft-operations(7)"
            )
            return refused(request_id, Refusal.LIST_FULL, reason)
        return None

    def _of_former_members(self, name: str = "") -> set[str]:
        """Return the revocations of what former members and their gateways have shown; with `name`, only of those."""
        of_former: set[str] = set()
        in_use: set[str] = set()
        for shown in self._shared.certificates:
            if self._address_book.is_member(shown.id):
                in_use.update(shown.node[-1:], shown.gateway[-1:])
            elif name in ("", shown.name):
                of_former.update(shown.node, shown.gateway)
        return set(map(by_serial, of_former - in_use))
