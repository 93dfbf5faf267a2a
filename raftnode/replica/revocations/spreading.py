"""Gives this node's revocations to the other members, and takes theirs.

    a new connection      all revocations, if the digest in the Welcome differs
    an addition           only the new ones
    every second          only the digest, until the member has stored the same list
    the digests differ    the receiver asks for all, and answers that with those that the sender lacks

The frames travel on the connections of the log. So a member that has an entry also has every revocation that the leader
knew when it sent that entry. Only connections with TLS carry them, and a version that gives no digest gets none.
"""

from collections.abc import Iterable
from typing import Final

from raftnode.core.quorum import VoteResult, joint_vote_result
from raftnode.core.types import NodeId
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.revocations.shared_list import SharedList
from raftnode.wire.peer import ShareRevocations, ShareRevocationsResponse

REPEAT_SECONDS: Final = 1.0

START_SECONDS: Final = 2.0
"""How long a node that has started waits for the lists of a majority, before it serves with its own."""


class Spreading(Component):
    """Knows which list each member has stored."""

    def __init__(self, context: ReplicaContext, shared: SharedList) -> None:
        super().__init__(context)
        self._shared = shared
        shared.on_added = self._pass_on
        self.waits_until = 0.0
        """Until when callers wait, because this node may have missed revocations while it was down; 0: they do not."""
        self._compared = {context.node.node_id}
        """The members whose revocations this node has taken since its start."""
        self._stored: dict[NodeId, str] = {}
        """The members that share revocations, each with the digest of the list on its disk; empty: unknown."""
        self._from_stranger: tuple[NodeId, ShareRevocations] | None = None
        self._start_timer = context.timers.timer(self._end_waiting)
        self._repeat_timer = context.timers.timer(self._repeat)

    def start(self) -> None:
        """Begin to wait for the lists of a majority."""
        self.waits_until = self._clock() + START_SECONDS
        self._note_compared(self._node.node_id)

    def is_waiting(self) -> bool:
        """Return whether callers must still wait. If so, a turn follows when the time is over."""
        if self._clock() >= self.waits_until:
            self.waits_until = 0.0
        else:
            self._start_timer.set(self.waits_until)
        return bool(self.waits_until)

    def stored_by(self) -> list[NodeId]:
        """Return the members that are known to have this node's whole list on their disks."""
        own = [] if self._shared.unsaved else [self._node.node_id]
        return sorted([*own, *(peer for peer, digest in self._stored.items() if digest == self._shared.digest)])

    def connected(self, peer: NodeId, digest: str) -> None:
        """Compare the lists on a new connection. `digest` is that of the Welcome; empty: the peer shares none."""
        if digest in ("", self._shared.digest):
            self._note_compared(peer)
        if not digest:
            self._stored.pop(peer, None)
            return
        self._stored[peer] = ""
        if digest == self._shared.digest:
            self._send(peer, ())
        else:
            self._send_all(peer)

    def members_changed(self) -> None:
        """Forget the removed members."""
        self._stored = {peer: digest for peer, digest in self._stored.items() if self._node.configuration.holds(peer)}

    def leader_changed(self) -> None:
        """Take the list of a leader that this node does not know as a member yet, because it has missed that entry."""
        if self._from_stranger is not None and self._from_stranger[0] == self._node.leader_id:
            found, self._from_stranger = self._from_stranger, None
            self.handle_request(*found)

    def handle_request(self, peer: NodeId, request: ShareRevocations) -> None:
        """Take a member's revocations, and tell it what this node has now."""
        if not self._node.configuration.holds(peer) and peer != self._node.leader_id:
            if request.is_all:
                self._from_stranger = peer, request
            return
        shared = self._shared
        shared.add(request.revocations, str(self._address_book.name_of(peer)))
        response = ShareRevocationsResponse(
            stored="" if shared.unsaved else shared.digest,
            wants_all=not request.is_all and request.digest != shared.digest,
            missing=sorted(shared.revocations.difference(request.revocations)) if request.is_all else [],
        )
        self._transport.send_response(peer, response)

    def handle_response(self, peer: NodeId, response: ShareRevocationsResponse) -> None:
        """Note what a member has, and take what this node lacks."""
        if peer not in self._stored:
            return
        self._stored[peer] = response.stored
        self._shared.add(response.missing, str(self._address_book.name_of(peer)))
        if response.wants_all:
            self._send_all(peer)
        else:
            self._note_compared(peer)
        self._repeat_timer.set(self._clock() + REPEAT_SECONDS)

    def _note_compared(self, peer: NodeId) -> None:
        if self.waits_until:
            self._compared.add(peer)
            if joint_vote_result(dict.fromkeys(self._compared, True), self._node.configuration) is VoteResult.WON:
                self.waits_until = 0.0

    def _end_waiting(self, now: float) -> None:
        self.waits_until = 0.0

    def _pass_on(self, added: list[str]) -> None:
        for peer in self._behind():
            self._send(peer, added)

    def _repeat(self, now: float) -> None:
        for peer in self._behind():
            self._send(peer, ())

    def _behind(self) -> list[NodeId]:
        return [peer for peer, digest in self._stored.items() if digest != self._shared.digest]

    def _send_all(self, peer: NodeId) -> None:
        self._send(peer, self._shared.revocations, is_all=True)

    def _send(self, peer: NodeId, revocations: Iterable[str], *, is_all: bool = False) -> None:
        self._transport.send_request(peer, ShareRevocations(self._shared.digest, sorted(revocations), is_all))
        self._repeat_timer.set(self._clock() + REPEAT_SECONDS)
