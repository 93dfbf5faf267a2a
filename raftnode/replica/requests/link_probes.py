"""Tests this node's connections to other members, when a client asks for that.

Followers send each other nothing, so TCP needs about 15 seconds to notice a link that drops all packets. But one of
them must lead when the leader stops. A ping takes the way of its requests, and the pong that of their responses:

    client  --- ProbeLinks --->  node
                                 node  --- Ping --->  member     on the connection that the node dialed
                                 node  <-- Pong ----  member     on the same connection
    client  <-- LinksProbed ---  node

Only the pong to that very ping counts: any other message may have left before the link broke.
"""

import random
from collections.abc import Hashable
from dataclasses import dataclass, field
from typing import Final

from raftnode.core.types import NodeId
from raftnode.replica.component import ReplicaContext
from raftnode.replica.requests.pending import PendingRequest, PendingRequests
from raftnode.replica.requests.replies import Replies
from raftnode.wire.client import ErrorCode, Failed, LinksProbed, ProbeLinks
from raftnode.wire.peer import Ping, Pong

PROBES_MAX: Final = 256
"""How many requests may wait at a time. Further ones are refused as busy."""


@dataclass(slots=True, eq=False)
class _LinkProbe(PendingRequest):
    nonce: int
    awaited: set[NodeId] = field(default_factory=set)
    reached: list[NodeId] = field(default_factory=list)


class LinkProbes(PendingRequests[_LinkProbe]):
    """The requests that wait for pongs."""

    def __init__(self, context: ReplicaContext, *, rng: random.Random, replies: Replies) -> None:
        super().__init__(context, replies)
        self._rng = rng
        self._by_nonce: dict[int, _LinkProbe] = {}

    def probe(self, client: Hashable, request: ProbeLinks) -> None:
        """Ping the members that the request names. It does not wait for a member without a connection."""
        if len(self) >= PROBES_MAX:
            self._replies.answer(client, Failed(request.id, ErrorCode.BUSY, f"{PROBES_MAX} probes are in progress"))
            return
        # With a counter, the pong for an earlier process could fit a ping of this one.
        probe = _LinkProbe(client, request.id, self._rng.getrandbits(62))
        for peer in sorted(set(request.peers)):
            if self._transport.send_request(peer, Ping(probe.nonce)):
                probe.awaited.add(peer)
        self._by_nonce[probe.nonce] = probe
        # A slower link could not keep a leader in office.
        self._wait(probe, self._clock() + min(request.wait_s(), self._settings.election_timeout_max))
        if not probe.awaited:
            self._expired(probe)

    def handle_pong(self, peer: NodeId, pong: Pong) -> None:
        """Note that the link to `peer` works. Answer the request if this was its last pong."""
        probe = self._by_nonce.get(pong.nonce)
        if probe is None or peer not in probe.awaited:
            return
        probe.awaited.remove(peer)
        probe.reached.append(peer)
        if not probe.awaited:
            self._expired(probe)

    def _expired(self, pending: _LinkProbe) -> None:
        self._answer(pending, LinksProbed(pending.request_id, sorted(pending.reached), untested=[]))

    def _removed(self, pending: _LinkProbe) -> None:
        del self._by_nonce[pending.nonce]
