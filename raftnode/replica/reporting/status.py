"""Builds the status of one node: one value with everything that an operator may need to know."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache

from msgspec.structs import replace

from raftnode.config.values import rfc3339
from raftnode.core.types import NodeId
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.sessions.machine import SessionMachine
from raftnode.replica.committed_log import CommittedLog
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.durability import Durability
from raftnode.replica.freshness import Freshness
from raftnode.replica.leadership.connectivity import Connectivity
from raftnode.replica.leadership.failure_detector import HealthByMember, MemberHealth
from raftnode.replica.leadership.silences import Silences
from raftnode.replica.membership.conf_change import NEVER_MS, member_statuses
from raftnode.replica.membership.write_gate import WriteGate
from raftnode.replica.process import Process
from raftnode.replica.requests.quota import Quota
from raftnode.replica.snapshots.healing import Healer
from raftnode.replica.snapshots.scheduler import Snapshots
from raftnode.storage.data_dir import public_instance, restored_index_of
from raftnode.storage.wal import Wal
from raftnode.wire.client import MemberStatus, NodeStatus, Task
from raftnode.wire.codes import TaskKind


class StatusReport(Component):
    """Builds a node's status from its parts.

    `heard` has the time of each peer's last message, in any term. `instances` has the data directory that each peer had
    at first.
    """

    def __init__(
        self,
        context: ReplicaContext,
        *,
        machine: SessionMachine,
        process: Process,
        durability: Durability,
        log: CommittedLog,
        wal: Wal,
        snapshots: Snapshots,
        healer: Healer,
        quota: Quota,
        write_gate: WriteGate,
        connectivity: Connectivity,
        freshness: Freshness,
        silences: Silences,
        heard: Mapping[NodeId, float],
        instances: Mapping[NodeId, str],
        started_wall: float,
    ) -> None:
        super().__init__(context)
        self._machine = machine
        self._process = process
        self._durability = durability
        self._log = log
        self._wal = wal
        self._snapshots = snapshots
        self._healer = healer
        self._quota = quota
        self._write_gate = write_gate
        self._connectivity = connectivity
        self._freshness = freshness
        self._silences = silences
        self._heard = heard
        self._instances = instances
        self._started = context.clock()
        self._started_at = rfc3339(started_wall)
        self._public_instance = cache(public_instance)
        self.digest_tasks: Callable[[], Iterable[Task]] = tuple
        """Returns the progress of the digests that are being calculated."""

    def __call__(self, member_health: HealthByMember | None = None) -> NodeStatus:
        """Return the status as it is now. `member_health`: the members' states, if they were asked."""
        core, identity, newest = self._node.status(), self._address_book.identity, self._snapshots.newest
        members = [
            self._with_instance(self._with_snapshot(self._with_lag(self._with_silence(self._with_contact(member)))))
            for member in member_statuses(core, core.configuration)
        ]
        if member_health is not None:
            # Only here, because without a standing, clients take a recent contact as a sign that the member is up.
            members = [_with_health(self._with_calls(member), member_health.get(member.id)) for member in members]
        oldest, limit = self._snapshots.retention.oldest, self._snapshots.retention.limit
        leader = self._address_book.leader_id
        restored_index = restored_index_of(identity, self._instances.values())
        return NodeStatus(
            cluster_id=identity.cluster_id,
            cluster_name=identity.cluster_name,
            node_id=identity.node_id,
            node_name=identity.node_name,
            address=self._address_book.address_of(identity.node_id),
            instance_id=self._public_instance(identity.instance_id),
            version=self._settings.version,
            role=core.role.value,
            term=core.current_term,
            leader_id=leader,
            leader_address=self._address_book.address_of(leader),
            commit_index=core.commit_index,
            applied_index=core.applied_index,
            first_log_index=self._log.first_index,
            last_log_index=core.last_log_index,
            snapshot_index=0 if newest is None else newest.index,
            snapshot_term=0 if newest is None else newest.term,
            configuration_index=core.configuration_index,
            joint=core.configuration.joint,
            members=members,
            started_at=self._started_at,
            uptime_ms=round((self._clock() - self._started) * 1000),
            storage_state="full" if self._durability.cannot_store else "ok",
            no_leader_reason=self._address_book.no_leader_reason,
            counters=dict(self._counters),
            cannot_dial=dict(self._connectivity.cannot_dial),
            leader_contact_ms=None if leader is None else self._heard_ms(leader),
            tls=self._process.tls_status(),
            reload_failures=self._process.reload_failures(),
            priority=self._settings.priority,
            cannot_dial_codes=dict(self._connectivity.dial_codes),
            copies=self._process.duplicate_nodes(),
            level=self._machine.level,
            machine=identity.machine,
            damaged_files=self._healer.damaged_files,
            snapshot_failure=self._snapshots.failure,
            gateways=store.gateways(restored_index) if isinstance(store := self._machine.inner, KvMachine) else {},
            quota=self._quota.status(),
            past_index=None if oldest is None else oldest.index,
            past_at="" if oldest is None else oldest.created_at,
            retains_past=self._snapshots.survives_next,
            past_limit="" if limit is None else limit.value,
            awaited_voters=self._write_gate.reported,
            joining=self._process.unfinished_join(),
            restored_index=restored_index,
            dialing=self._connectivity.dialing,
            tasks=tuple(self._tasks()),
            is_behind=self._freshness.is_behind,
            is_temporary=self._process.is_temporary(),
        )

    def _tasks(self) -> Iterator[Task]:
        index, written = self._snapshots.written
        if index:
            yield Task(TaskKind.SNAPSHOT.value, index, written)
        yield from self.digest_tasks()

    def _with_snapshot(self, member: MemberStatus) -> MemberStatus:
        sent, size = self._snapshots.progress_of(member.id)
        return replace(member, snapshot_sent=sent, snapshot_bytes=size) if size else member

    def _with_lag(self, member: MemberStatus) -> MemberStatus:
        wal, reached = self._wal, member.match_index
        if member.kind != "learner" or reached is None or reached < wal.first_index - 1:
            return member
        return replace(member, lag_bytes=wal.position_after(wal.last_index) - wal.position_after(reached))

    def _with_instance(self, member: MemberStatus) -> MemberStatus:
        instance = self._instances.get(member.id)
        return member if instance is None else replace(member, instance_id=self._public_instance(instance))

    def _with_contact(self, member: MemberStatus) -> MemberStatus:
        """Fill in a contact from an earlier term if the core has not heard from the member in this one."""
        heard_ms = self._heard_ms(member.id)
        if member.last_contact_ms != NEVER_MS or heard_ms is None:
            return member
        return replace(member, last_contact_ms=heard_ms)

    def _with_silence(self, member: MemberStatus) -> MemberStatus:
        seconds = self._silences.seconds_of(member.id)
        return member if seconds is None else replace(member, silent_ms=round(seconds * 1000))

    def _with_calls(self, member: MemberStatus) -> MemberStatus:
        """Count a vote request as a contact: a member that no other node can connect to sends nothing else."""
        contact, heard_ms = member.last_contact_ms, self._heard_ms(member.id)
        if contact is None or heard_ms is None or 0 <= contact <= heard_ms:
            return member
        return replace(member, last_contact_ms=heard_ms)

    def _heard_ms(self, peer: NodeId) -> int | None:
        """Return how long ago `peer` last sent anything; None if it never did."""
        heard = self._heard.get(peer)
        return None if heard is None else round((self._clock() - heard) * 1000)


def _with_health(member: MemberStatus, health: MemberHealth | None) -> MemberStatus:
    return member if health is None else replace(member, state=health.state.value, reason=health.reason)
