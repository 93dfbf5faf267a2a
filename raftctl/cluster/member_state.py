"""Decides the state of each member, once, from its own answer, its peers' reports and this machine's attempt.

The first row that applies decides. A member is up if it can acknowledge an entry.

    own answer   other evidence                                             state                      up
    yes          the others refuse its data                                 rejected                   no
    yes          the leader reports a fault, or does not hear it            that, starting, isolated   no
    yes                                                                     full                       no
    yes                                                                     electing, lagging, healthy yes
    no           one member answers; neither it nor we reach a machine      unreachable                no
    no           the others follow it                                       unreachable                if it runs
    no           another cluster answers at its address                     foreign                    no
    no           the leader hears it                                        unreachable                yes
    no           the leader reports a fault                                 that                       no
    no           it refuses this client, or is too old for it               unreachable                no
    no           our attempt proves nothing, and no peer reports a failure  unreachable                no
    no                                                                      down                       no
"""

from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple

from raftctl.cluster.problems import cannot_reach, followed_leader, is_dial_answered, replaced_data, replaced_problems
from raftctl.cluster.view import DOWN, FOREIGN, FULL, HEALTHY, ISOLATED, REJECTED, STARTING, Member
from raftnode.client.connections.membership import find_leader, newest_list
from raftnode.wire.client import MemberStatus, NodeStatus
from raftnode.wire.hello import Waiting
from raftnode.wire.tolerance import LAGGING_ENTRIES, MemberState

UNREACHABLE: Final = "unreachable"

FRESH_MS: Final = 3000
"""For a leader of 0.1.0, which does not prove who is up, a member counts as up if heard from within this time."""


class Attempts(NamedTuple):
    """What this machine has found when it asked the nodes, besides their statuses."""

    refused: Collection[str] = ()
    """The addresses that refuse connections."""
    foreign: Mapping[str, str] = {}
    """The addresses at which another cluster answers, each with its reason."""
    failures: Mapping[str, str] = {}
    """Why an address gave no status."""
    unreached: Collection[str] = ()
    """The addresses whose machine does not answer."""
    denied: Collection[str] = ()
    """The addresses whose node runs, but does not admit this client."""
    foreign_ids: Mapping[str, str] = {}
    """The id of the other cluster at an address of `foreign`, if it is known."""
    waiting: Mapping[str, Waiting] = {}
    """The answers of the nodes without data."""
    heard: Collection[int] = ()
    """The ids of the silent nodes that a peer has heard from since they were asked."""
    answered_at: Mapping[int, str] = {}
    """The members that have answered only at another address than their own, by id."""
    stopped: Collection[int] = ()
    """The ids of the silent members that were found stopped on this machine. Only `doctor` looks for them."""
    displaced: Collection[str] = ()
    """The addresses of `denied` that have the certificate of another node."""
    too_old: Collection[str] = ()
    """The addresses whose node runs, but is too old for this client."""


class Evidence(NamedTuple):
    """What is known about one member."""

    listed: MemberStatus
    """Its entry in the list of the leader, or of the node with the newest configuration."""
    own: NodeStatus | None
    failed_peers: Sequence[NodeStatus]
    """The nodes that cannot connect to it."""
    is_refused: bool
    """Whether its address refuses our connections, and no peer has heard from it since."""
    is_unreached: bool
    is_foreign: bool
    is_denied: bool
    waiting: Waiting | None

    @property
    def is_reported_up(self) -> bool:
        if self.listed.state is not None:
            return self.listed.state == MemberState.UP
        contact = self.listed.last_contact_ms
        return contact is not None and 0 <= contact <= FRESH_MS

    @property
    def runs_unseen(self) -> bool:
        """Whether it is reported as up, and nothing at its address contradicts that."""
        return self.is_reported_up and not (self.is_refused or self.is_foreign or self.waiting)

    @property
    def fault(self) -> str:
        """Why it is not up although it answers the leader; empty if it is up, or silent."""
        state = self.listed.state
        return "" if state is None or state in (MemberState.UP, MemberState.DOWN) else state


class Survey:
    """One round of answers, of which there is at least one."""

    def __init__(self, statuses: Sequence[NodeStatus], attempts: Attempts) -> None:
        self._statuses = statuses
        self._attempts = attempts
        self.source = newest_list(statuses)
        self.leader = find_leader(statuses)
        self.commit_index = max(status.commit_index for status in statuses)
        self._evidence = [self._collect(listed) for listed in self.source.members]
        # If a quorum has the old data, nodes with new data do not count.
        self._wiped = () if replaced_problems(statuses) else replaced_data(statuses)[1]
        self.leader_id = self._find_leader_id()
        """The leader, even if only its followers answer."""
        self._addresses_fail = self._own_addresses_fail()
        self.lone_member = self._find_lone_member()
        """The name of the only member that answers, if it is cut off from all others; else empty."""

    def members(self) -> tuple[Member, ...]:
        return tuple(map(self._member, self._evidence))

    def _collect(self, listed: MemberStatus) -> Evidence:
        attempts, address = self._attempts, listed.address
        own = next((status for status in reversed(self._statuses) if status.node_id == listed.id), None)
        return Evidence(
            listed,
            own,
            failed_peers=[status for status in self._statuses if listed.id in status.cannot_dial],
            is_refused=address in attempts.refused and listed.id not in attempts.heard,
            is_unreached=address in attempts.unreached,
            is_foreign=address in attempts.foreign,
            is_denied=address in attempts.denied or address in attempts.too_old,
            waiting=attempts.waiting.get(address) if own is None else None,
        )

    def _find_leader_id(self) -> int | None:
        if self.leader is not None:
            return self.leader.node_id
        followed = followed_leader(self._statuses)
        if followed in self._attempts.stopped:
            return None
        return None if any(known.listed.id == followed and known.waiting for known in self._evidence) else followed

    def _own_addresses_fail(self) -> bool:
        """Return whether the addresses of running members fail from here, so that another failure proves nothing.

        The cause may be a tunnel, NAT, a firewall, or this machine's own network.
        """
        attempts = self._attempts
        if any(m.id in attempts.heard and m.address in attempts.refused for m in self.source.members):
            return True
        answering = [known.listed.id for known in self._evidence if known.own]
        return bool(answering) and all(member in attempts.answered_at for member in answering)

    def _find_lone_member(self) -> str:
        answering = [known.listed for known in self._evidence if known.own]
        silent = [known for known in self._evidence if not known.own]
        # With two members, it is not known which one is cut off.
        if len(answering) != 1 or len(silent) < 2 or self.leader_id not in (None, answering[0].id):
            return ""
        if not all(map(self._is_machine_silent, silent)):
            return ""
        return answering[0].name or str(answering[0].id)

    def _is_machine_silent(self, known: Evidence) -> bool:
        """Return whether neither we nor a node reaches a member's machine. A refusal comes from a machine."""
        member = known.listed.id
        if not known.is_unreached or known.runs_unseen or member in self._attempts.heard:
            return False
        if any(is_dial_answered(peer, member) for peer in known.failed_peers):
            return False
        # A node notices a dead connection only after a while. Until then our attempt decides, if it proves anything.
        return not self._addresses_fail or any(cannot_reach(status, member) for status in self._statuses)

    def _decide(self, known: Evidence) -> tuple[str, bool]:
        """Return a member's state, and whether it is up, as the table above says."""
        heard = self._attempts.heard
        if known.own is not None:
            if fault := self._fault_of(known, known.own):
                return fault, False
            state = self._own_state(known.own)
            return state, state != FULL
        if self.lone_member:
            return UNREACHABLE, False
        if known.listed.id == self.leader_id:
            # If a follower cannot connect to it but still follows it, it runs. Otherwise, it may have just died.
            return UNREACHABLE, known.listed.id in heard or bool(known.failed_peers)
        if known.is_foreign:
            return FOREIGN, False
        if known.runs_unseen:
            return UNREACHABLE, True
        if known.fault:
            return known.fault, False
        proves_nothing = self.leader is None and (self._addresses_fail or self.leader_id in heard)
        if known.is_denied or (proves_nothing and not known.failed_peers and not known.waiting):
            return UNREACHABLE, False
        return DOWN, False

    def _fault_of(self, known: Evidence, own: NodeStatus) -> str:
        """Return the state of a node that answers us but cannot acknowledge the leader's entries; empty if it can."""
        leader, contact = self.leader, known.listed.last_contact_ms
        dials_rejected = own.counters.get("dials_rejected", 0) > 0
        if own.node_name in self._wiped:
            return REJECTED
        if leader is None:
            # Nodes that met a wiped one count rejections too, but only the wiped node has an empty log.
            return REJECTED if dials_rejected and self.commit_index > 0 and own.last_log_index == 0 else ""
        if own.node_id == leader.node_id:
            return ""
        if known.fault:
            return known.fault
        if own.uptime_ms <= FRESH_MS and (contact is None or not 0 <= contact <= own.uptime_ms):
            # The leader last heard from the previous process of this node.
            return STARTING
        if known.is_reported_up or own.storage_state != "ok":
            # Without disk space for a new term, a node cannot answer its leader. It is full, not isolated.
            return ""
        if known.listed.state is not None:
            return ISOLATED
        if leader.uptime_ms <= FRESH_MS or own.leader_id == leader.node_id:
            return ""
        return REJECTED if dials_rejected else ISOLATED

    def _own_state(self, own: NodeStatus) -> str:
        if own.storage_state != "ok":
            return own.storage_state
        if own.node_id == self.leader_id:
            return HEALTHY
        if own.role in ("candidate", "pre_candidate"):
            return "electing"
        return "lagging" if (self._lag(own) or 0) > LAGGING_ENTRIES else HEALTHY

    def _lag(self, own: NodeStatus | None) -> int | None:
        """Without a leader, it is not known how much is committed."""
        return None if own is None or self.leader is None else max(0, self.commit_index - own.applied_index)

    def _has_run(self, listed: MemberStatus) -> bool:
        """Return False if a member was added, and no node that answers has met it. A voter has run before its vote."""
        # A node of 0.1.0 does not say which members it has met.
        if self.leader is None or self.leader.is_first_release or listed.kind not in ("learner", "observer"):
            return True
        # The leader may be newer than a member that is down.
        was_met = any(m.id == listed.id and m.instance_id for status in self._statuses for m in status.members)
        return was_met or bool(listed.match_index)

    def _member(self, known: Evidence) -> Member:
        listed, own = known.listed, known.own
        state, up = self._decide(known)
        as_leader = self.leader if listed.id == self.leader_id else None
        is_hidden = self._addresses_fail and not (own or known.waiting or known.is_denied)
        # The leader's reason is about something else if the node itself reports a full disk, or the leader is cut off.
        has_other_cause = (state == FULL and listed.state != FULL) or (self.lone_member and own is None)
        return Member(
            id=listed.id,
            name=listed.name or str(listed.id),
            address=listed.address,
            kind=listed.kind,
            role="leader" if listed.id == self.leader_id else listed.kind,
            state=state,
            up=up,
            term=own.term if own else None,
            commit_index=own.commit_index if own else None,
            applied_index=own.applied_index if own else None,
            # A leader reports 0 for a log that it has not compared with its own yet.
            match_index=as_leader.last_log_index if as_leader else listed.match_index or None,
            lag=self._lag(own),
            seen_ms=None if as_leader else listed.last_contact_ms,
            promotable=listed.promotable,
            status=own,
            reason="" if up or has_other_cause else listed.reason,
            drained=listed.drained,
            snapshot_sent=listed.snapshot_sent,
            snapshot_bytes=listed.snapshot_bytes,
            has_run=own is not None or self._has_run(listed),
            foreign_id=self._attempts.foreign_ids.get(listed.address, ""),
            is_unreached=known.is_unreached,
            is_leaderless=self.leader_id is None,
            is_closed=known.is_refused and not is_hidden,
            waiting=known.waiting,
            answered_at=self._attempts.answered_at.get(listed.id, ""),
            is_unforwarded=is_hidden and state == UNREACHABLE and not self.lone_member,
            is_displaced=listed.address in self._attempts.displaced,
        )
