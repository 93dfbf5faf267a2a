"""Passes messages from peers to the core or to the snapshots, and collects the responses, which wait for durability."""

from collections.abc import MutableMapping
from typing import Final

from msgspec.structs import replace

from raftnode.core.errors import GroupNotFound, InvalidRequest
from raftnode.core.messages import (
    AppendEntriesRequest,
    AppendEntriesResponse,
    InstallSnapshotRequest,
    InstallSnapshotResponse,
    TimeoutNowRequest,
)
from raftnode.core.types import NodeId
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.durability import Durability
from raftnode.replica.freshness import Freshness
from raftnode.replica.leadership.connectivity import Connectivity
from raftnode.replica.levels import Levels
from raftnode.replica.readiness import Readiness
from raftnode.replica.reporting.audit import Refusals
from raftnode.replica.requests.link_probes import LinkProbes
from raftnode.replica.revocations.spreading import Spreading
from raftnode.replica.snapshots.catch_up import CatchUp
from raftnode.replica.snapshots.scheduler import Snapshots
from raftnode.wire.peer import (
    PeerFrame,
    PeerResponse,
    Ping,
    Pong,
    ReadIndexRequest,
    ReadIndexResponse,
    ShareRevocations,
    ShareRevocationsResponse,
)

REFUSED: Final = "peer_messages_refused"

_OF_LEADERS: Final = frozenset({AppendEntriesRequest, InstallSnapshotRequest, TimeoutNowRequest})


class Peers(Component):
    """Handles what peers send. `heard` has the time of each peer's last message, in any term and role.

    While this node follows a peer, only that peer's messages as a leader count. If it has stepped down and asks for
    votes, this node has had no leader since the last of them.
    """

    def __init__(
        self,
        context: ReplicaContext,
        *,
        durability: Durability,
        snapshots: Snapshots,
        catch_up: CatchUp,
        connectivity: Connectivity,
        levels: Levels,
        readiness: Readiness,
        freshness: Freshness,
        link_probes: LinkProbes,
        spreading: Spreading,
        refusals: Refusals,
        heard: MutableMapping[NodeId, float],
    ) -> None:
        super().__init__(context)
        self._durability = durability
        self._snapshots = snapshots
        self._catch_up = catch_up
        self._connectivity = connectivity
        self._levels = levels
        self._readiness = readiness
        self._freshness = freshness
        self._link_probes = link_probes
        self._spreading = spreading
        self._refusals = refusals
        self._heard = heard
        self._fault = ""
        """Why the leader does not count this node as up, although it answers."""

    def handle(self, messages: list[tuple[NodeId, PeerFrame]], responses: list[tuple[NodeId, PeerResponse]]) -> None:
        """Handle messages, and add the responses. Forbidden messages are refused, counted and recorded."""
        now, heard, leader = self._clock(), self._heard, self._node.leader_id
        for peer, message in messages:
            # A node that is not a member could use any number of ids.
            if (peer != leader or type(message) in _OF_LEADERS) and (
                peer in heard or self._node.configuration.holds(peer)
            ):
                heard[peer] = now
            try:
                response = self._dispatch(peer, message)
            except (InvalidRequest, GroupNotFound) as error:
                self._counters[REFUSED] += 1
                self._refusals.note_message(peer, message, error)
            else:
                if response is not None:
                    responses.append((peer, response))

    def _dispatch(self, peer: NodeId, message: PeerFrame) -> PeerResponse | None:
        match message:
            case AppendEntriesRequest():
                return self._take_entries(message)
            case AppendEntriesResponse():
                self._connectivity.take_report(peer, message.cannot_dial)
                self._node.handle_append_entries_response(peer, message)
                self._catch_up.handle_answer(peer, message)
                return None
            case InstallSnapshotRequest():
                return None if self._durability.full else self._snapshots.handle_chunk(message)
            case InstallSnapshotResponse():
                self._snapshots.handle_answer(peer, message)
                return None
            case TimeoutNowRequest():
                self._take_over(peer, message)
                return None
            case ReadIndexRequest():
                self._freshness.handle_request(peer, message)
                return None
            case ReadIndexResponse():
                self._freshness.handle_response(message)
                return None
            case Ping():
                self._transport.send_response(peer, Pong(message.nonce))
                return None
            case Pong():
                self._link_probes.handle_pong(peer, message)
                return None
            case ShareRevocations():
                self._spreading.handle_request(peer, message)
                return None
            case ShareRevocationsResponse():
                self._spreading.handle_response(peer, message)
                return None
        return self._node.step(peer, message)

    def _take_entries(self, request: AppendEntriesRequest) -> AppendEntriesResponse:
        """Follow the leader. Raises InvalidRequest if this node can tell that the sender is not the leader."""
        node, entries = self._node, request.entries
        if entries and entries[0].index <= node.commit_index and node.would_replace_committed(request):
            raise InvalidRequest(
                f"node {request.leader_id} would replace committed entries from {entries[0].index} on by others of "
                f"term {entries[0].term}"
            )
        level = self._levels.in_entries(entries) if entries else 0
        if entries and self._durability.full:
            # The disk is full: follow the leader, but take no entries now.
            request = replace(request, entries=[])
        response = node.handle_append_entries(request)
        if level and response.success:
            self._durability.promise_level(level)
        if request.term >= node.current_term:
            if node.leader_id != request.leader_id:
                raise InvalidRequest(
                    f"node {request.leader_id} claims to lead term {request.term}; this node is in term "
                    f"{node.current_term} and follows {node.leader_id or 'no leader'}"
                )
            self._readiness.leader_heard(request)
            if request.receiver_fault != self._fault:
                self._note_fault(request)
        return (
            replace(response, cannot_dial=self._connectivity.cannot_dial)
            if self._connectivity.cannot_dial
            else response
        )

    def _take_over(self, leader: NodeId, message: TimeoutNowRequest) -> None:
        """Campaign at the leader's request. Record it here too: the old leader may be unreachable later."""
        term = self._node.current_term
        self._node.handle_timeout_now(message)
        if self._node.current_term > term:
            self._events.emit("transfer.requested", term, leader=self._address_book.name_of(leader))

    def _note_fault(self, message: AppendEntriesRequest) -> None:
        self._fault = message.receiver_fault
        leader = self._address_book.name_of(message.leader_id)
        if self._fault:
            self._events.emit("node.impaired", message.term, leader=leader, reason=self._fault)
        else:
            self._events.emit("node.recovered", message.term, leader=leader)
