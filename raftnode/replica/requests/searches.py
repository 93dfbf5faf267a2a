"""Status requests that wait for a leader. A client that searches for one spends its pause here, instead of polling."""

import math
from collections.abc import Hashable, Mapping
from dataclasses import dataclass
from itertools import islice
from typing import Final

from raftnode.core.quorum import quorum_value
from raftnode.core.types import NodeId
from raftnode.replica.component import ReplicaContext
from raftnode.replica.requests.pending import PendingRequest, PendingRequests
from raftnode.replica.requests.replies import Replies
from raftnode.replica.requests.statuses import Statuses
from raftnode.wire.client import GetStatus

WAIT_MS_MAX: Final = 4000
"""Shorter than the time for which a connection that must close waits for its answers."""

SEARCHES_MAX: Final = 8192
SEARCHES_PER_CONNECTION_MAX: Final = 8
"""Further requests are answered at once."""

ANSWERS_PER_TURN: Final = 128

SILENT_S: Final = 0.5
SILENT_HEARTBEATS: Final = 2
"""A leader or its quorum is silent once both this time and this many heartbeat intervals have passed."""


@dataclass(slots=True, eq=False)
class _Search(PendingRequest):
    request: GetStatus


class Searches(PendingRequests[_Search]):
    """The status requests that wait until this node has contact with a leader or, as the leader, with a quorum."""

    def __init__(
        self, context: ReplicaContext, *, statuses: Statuses, heard: Mapping[NodeId, float], replies: Replies
    ) -> None:
        """`heard` has the time of each peer's last message."""
        super().__init__(context, replies)
        self._statuses = statuses
        self._heard = heard
        self._silent_s = max(SILENT_S, SILENT_HEARTBEATS * context.settings.heartbeat_interval)
        self._leader_lost_at = -math.inf

    @property
    def has_work(self) -> bool:
        """Whether there are requests to answer now."""
        return bool(self.timer_of) and self._hears_leader()

    def get(self, client: Hashable, request: GetStatus) -> None:
        """Let a request wait if it asks for that and no leader is heard. Otherwise pass it on to `Statuses`."""
        if request.wait_ms and not request.probe and self._has_room(client) and not self._hears_leader():
            deadline = self._clock() + min(request.wait_ms, WAIT_MS_MAX) / 1000
            self._wait(_Search(client, request.id, request), deadline)
        else:
            self._statuses.get(client, request)

    def leader_unreachable(self) -> None:
        """Treat the leader as silent until its next message, because the connection to it broke."""
        self._leader_lost_at = self._clock()

    def answer_some(self) -> None:
        """Answer this turn's share of the requests if a leader is heard."""
        if self._hears_leader():
            self._replies.begin_slice()
            for search in list(islice(self.timer_of, ANSWERS_PER_TURN)):
                self._expired(search)

    def close(self) -> None:
        """Answer every request as if its deadline had passed, because the node is stopping."""
        self._replies.begin_slice()
        for search in self.waiting:
            self._expired(search)

    def _expired(self, pending: _Search) -> None:
        self._remove(pending)
        self._statuses.get(pending.client, pending.request)

    def _has_room(self, client: Hashable) -> bool:
        return len(self) < SEARCHES_MAX and len(self._of_client.get(client, ())) < SEARCHES_PER_CONNECTION_MAX

    def _hears_leader(self) -> bool:
        leader = self._address_book.leader_id
        if leader is None:
            return False
        if leader == self._node.node_id:
            return self._hears_quorum()
        return self._heard.get(leader, -math.inf) > max(self._leader_lost_at, self._clock() - self._silent_s)

    def _hears_quorum(self) -> bool:
        status = self._node.status()
        heard = {status.node_id}
        for peer in status.peers:
            if peer.last_contact is not None and peer.last_contact < self._silent_s:
                heard.add(peer.peer)
        return bool(quorum_value(lambda voter: voter in heard, status.configuration))
