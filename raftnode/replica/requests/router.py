"""Passes each client request to the component that answers it, or lets it wait for a leader.

Every request is answered exactly once, unless its client disconnects.
"""

import random
from collections.abc import Callable, Hashable, Mapping, Sized
from typing import Any, Final

from raftnode.config.values import rfc3339
from raftnode.core.types import NodeId, NodeRole
from raftnode.machine.sessions.machine import SessionMachine
from raftnode.replica.access import Access
from raftnode.replica.committed_log import CommittedLog
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.durability import Durability
from raftnode.replica.freshness import Freshness
from raftnode.replica.leadership.failure_detector import FailureDetector
from raftnode.replica.leadership.leadership_transfer import TransfereePicker, Transfers
from raftnode.replica.levels import Levels
from raftnode.replica.membership.founders import Founders
from raftnode.replica.membership.write_gate import WriteGate
from raftnode.replica.process import Process
from raftnode.replica.reporting.audit import ADMIN_REQUESTS, Audit
from raftnode.replica.reporting.status import StatusReport
from raftnode.replica.requests.digests import Digests
from raftnode.replica.requests.expiry import Expiry
from raftnode.replica.requests.leadership import LeadershipRequests
from raftnode.replica.requests.link_probes import LinkProbes
from raftnode.replica.requests.lock_queues import LockQueues
from raftnode.replica.requests.members import MemberRequests
from raftnode.replica.requests.polls import Polls
from raftnode.replica.requests.queued import PendingAdminRequests, QueuedRequest, QueuedRequests
from raftnode.replica.requests.quota import Quota
from raftnode.replica.requests.reads import Reads
from raftnode.replica.requests.replies import Replies
from raftnode.replica.requests.revocations import RevocationRequests
from raftnode.replica.requests.searches import Searches
from raftnode.replica.requests.snapshots import SnapshotFiles, SnapshotRequests
from raftnode.replica.requests.statuses import Statuses
from raftnode.replica.requests.writes import Writes
from raftnode.replica.revocations.shared_list import SharedList
from raftnode.replica.revocations.spreading import Spreading
from raftnode.replica.snapshots.healing import Healer
from raftnode.replica.snapshots.scheduler import Snapshots
from raftnode.storage.snapshots import SnapshotStore
from raftnode.wire import client as wire
from raftnode.wire.client import AnyRequest, CallerResult, Consistency
from raftnode.wire.details import encode_details
from raftnode.wire.identity import Caller
from raftnode.wire.traffic import encode_page

_LINEARIZABLE: Final = Consistency.LINEARIZABLE
_LOCAL: Final = Consistency.LOCAL

REQUESTS_AT_ONCE: Final = 1000
"""After this many requests, a turn checks the time and may leave the others to the next turn."""


class Router(Component):
    """The requests that a replica has not answered yet."""

    def __init__(
        self,
        context: ReplicaContext,
        *,
        machine: SessionMachine,
        process: Process,
        durability: Durability,
        log: CommittedLog,
        levels: Levels,
        quota: Quota,
        write_gate: WriteGate,
        founders: Founders,
        status: StatusReport,
        snapshots: Snapshots,
        snapshot_store: SnapshotStore,
        healer: Healer,
        failure_detector: FailureDetector,
        transferees: TransfereePicker,
        transfers: Transfers,
        freshness: Freshness,
        revocations: SharedList,
        spreading: Spreading,
        heard: Mapping[NodeId, float],
        rng: random.Random,
    ) -> None:
        super().__init__(context)
        self.replies = replies = Replies(context, healer.read_failed, process.traffic_of)
        self._caller = context.transport.caller
        self._freshness = freshness
        self._process = process
        self._audit = audit = Audit(context)
        self._spreading = spreading
        self._postponed = QueuedRequests(context, replies, quota.budget.request_bytes)
        """Requests that arrived before this node had compared its revocations with those of the others."""
        self._access = Access(
            context, machine=machine, replies=replies, audit=audit, spreading=spreading, postponed=self._postponed
        )
        self._revocations = RevocationRequests(
            context, shared=revocations, spreading=spreading, process=process, replies=replies
        )
        self.statuses = Statuses(context, failure_detector=failure_detector, status=status, replies=replies)
        self.searches = Searches(context, statuses=self.statuses, heard=heard, replies=replies)
        self.link_probes = LinkProbes(context, rng=rng, replies=replies)
        self.writes = Writes(
            context,
            machine=machine,
            durability=durability,
            levels=levels,
            quota=quota,
            gate=write_gate,
            replies=replies,
        )
        self.expiry = Expiry(context, machine=machine, durability=durability, unapplied=self.writes.unapplied)
        self.reads = Reads(context, machine=machine, expiry=self.expiry, gate=write_gate, replies=replies)
        self.polls = Polls(
            context, machine=machine, log=log, freshness=freshness, replies=replies, shown=self._access.shown
        )
        self.locks = LockQueues(context, machine=machine, replies=replies)
        self._admin_requests = admin_requests = PendingAdminRequests(
            context, failure_detector=failure_detector, replies=replies
        )
        self.members = MemberRequests(
            context,
            admin_requests=admin_requests,
            durability=durability,
            quota=quota,
            replies=replies,
            transferees=transferees,
            is_temporary=process.is_temporary(),
            check_members=founders.check_members,
        )
        self._leadership = LeadershipRequests(
            context, admin_requests=admin_requests, replies=replies, transferees=transferees, transfers=transfers
        )
        self.digests = Digests(context, machine=machine.inner, log=log, replies=replies)
        status.digest_tasks = self.digests.tasks
        self.snapshots = SnapshotRequests(
            context,
            snapshots=snapshots,
            files=SnapshotFiles(snapshot_store, context.clock, context.timers),
            store=snapshot_store,
            replies=replies,
            on_saved=lambda client, snapshot: audit.saved(client, self._access.name_of(client), snapshot),
        )
        self._handlers = self._handler_table()
        self._awaiting_leader = QueuedRequests(context, replies, quota.budget.request_bytes)
        self._early = QueuedRequests(context, replies, quota.budget.request_bytes)
        """Requests about this node's own state that arrived before it was complete."""
        self._complete = True
        """Whether all entries are applied that were known to be committed when this node started."""
        self._complete_at = 0
        self._closed = False
        self._dropped = (
            self.polls,
            self.locks,
            self.statuses,
            self.searches,
            self.link_probes,
            self.snapshots,
            self._admin_requests,
            self.digests,
            self._revocations,
            self._postponed,
        )
        """Requests that are dropped when their client disconnects. Writes and proposed changes go on."""
        self._unanswered: tuple[Sized, ...] = (
            self.writes,
            self.reads,
            *self._dropped,
            self.members,
            self.replies,
            self._awaiting_leader,
            self._early,
        )
        self._pending = [
            component.timer_of for component in (*self._dropped, self.members, self._awaiting_leader, self._early)
        ]
        """The pending requests of each component. Most turns have none, and one `any()` finds that out."""

    def _handler_table(self) -> dict[type[AnyRequest], Callable[[Hashable, Any], None]]:
        """Return the function that answers each type of request, except the frequent types: see `_dispatch()`."""
        return {
            wire.OpenSession: self._open_session,
            wire.Acknowledge: self._acknowledge,
            wire.Watch: self.polls.watch,
            wire.AwaitLock: self.locks.wait,
            wire.GetStatus: self.searches.get,
            wire.ProbeLinks: self.link_probes.probe,
            wire.GetLog: self.polls.log,
            wire.GetEvents: self.polls.events,
            wire.GetCaller: self._get_caller,
            wire.GetDetails: self._get_details,
            wire.GetClients: self._get_clients,
            wire.GetLogDigest: self.digests.of_log,
            wire.GetKeysDigest: self.digests.of_keys,
            wire.ChangeMembers: self.members.change,
            wire.TransferLeadership: self._leadership.transfer,
            wire.TriggerSnapshot: self.snapshots.trigger,
            wire.ListSnapshots: self.snapshots.list_snapshots,
            wire.ReadSnapshot: self.snapshots.read,
            wire.GetRevocations: self._revocations.get,
            wire.FollowRevocations: self._revocations.follow,
            wire.AddRevocations: self._revocations.add,
        }

    def __len__(self) -> int:
        return sum(map(len, self._unanswered))

    @property
    def waiting(self) -> dict[str, int]:
        """How many requests wait, by the reason."""
        return {
            "commit": len(self.writes),
            "read_barrier": len(self.reads),
            "change": len(self.polls) + len(self.locks) + len(self.digests),
            "members": len(self._admin_requests) + len(self.members) + len(self._revocations) + len(self.link_probes),
            "leader": len(self._awaiting_leader) + len(self.searches),
            "restart": len(self._early) + len(self._postponed),
            "client": len(self.replies),
        }

    @property
    def awaiting_leader(self) -> list[QueuedRequest]:
        """The requests that wait for a leader, oldest first."""
        return self._awaiting_leader.waiting

    @property
    def has_work(self) -> bool:
        """Whether some requests can go on in the next turn."""
        if self.expiry.has_work or self.replies.has_work:
            return True
        wait_for_leader = self.reads.wait_for_leader
        if any(self._pending):
            if self.polls.has_work or self.digests.has_work or self.searches.has_work:
                return True
            if self._early and self._node.last_applied >= self._complete_at:
                return True
            if self._postponed and not self._spreading.waits_until:
                return True
            wait_for_leader |= bool(self._awaiting_leader)
        return wait_for_leader and (self._closed or self._node.leader_id is not None)

    def restored(self, commit_index: int) -> None:
        """Note the commit index at the start. Local reads and snapshots wait until it is applied."""
        self._complete_at = commit_index
        self._complete = self._node.last_applied >= commit_index

    def handle(self, inbox: list[tuple[Hashable, AnyRequest]]) -> list[tuple[Hashable, AnyRequest]]:
        """Handle new requests. Return those for which there was no time: they come first in the next turn.

        Writes become one batch of proposals, and reads share one barrier.
        """
        self.expiry.advance()
        self.replies.resume()
        if any(self._pending) or not self._complete:
            self._go_on()
        if inbox:
            self._dispatch_in_time(inbox)
        if any(self._pending):
            # Here, not at the end of the turn, so that their proposals are saved and sent in this turn.
            self._retry()
        # This also discards old results, which is necessary even if no client writes any more.
        self.writes.propose()
        self.expiry.end_keys(requests_wait=bool(inbox))
        self.reads.open_barrier()
        return inbox

    def _go_on(self) -> None:
        """Go on with the requests that came before those of this turn."""
        self.digests.go_on()
        if self._postponed and not self._spreading.is_waiting():
            self._go_on_with(self._postponed.take_all())
        if not self._complete and self._node.last_applied >= self._complete_at:
            self._complete = True
            self._go_on_with(self._early.take_all())
        if self._awaiting_leader and (self._node.leader_id is not None or self._closed):
            self._go_on_with(self._awaiting_leader.take_all())

    def _retry(self) -> None:
        if self._admin_requests and self._node.role is NodeRole.LEADER:
            self._admin_requests.retry()
        if self.statuses:
            self.statuses.retry()
        if self._revocations:
            self._revocations.retry()

    def _go_on_with(self, waited: list[QueuedRequest]) -> None:
        """Handle requests that had to wait. Check their clients again, because they may have been revoked."""
        for queued in waited:
            if self._access.allows(queued.client, queued.request, self._caller(queued.client)):
                self._dispatch(queued.client, queued.request, queued.since)

    def _dispatch_in_time(self, inbox: list[tuple[Hashable, AnyRequest]]) -> None:
        """Handle requests and remove them from `inbox`, until the time budget of this turn is used up."""
        now, caller_of, allows = self._clock(), self._caller, self._access.allows
        write, read = self.writes.write, self.reads.add
        leads = self._node.role is NodeRole.LEADER and not self._closed
        for first in range(0, len(inbox), REQUESTS_AT_ONCE):
            for client, request in inbox[first : first + REQUESTS_AT_ONCE]:
                caller = caller_of(client)
                if caller is not None and not allows(client, request, caller):
                    continue
                # The most frequent requests take fewer steps here than in _dispatch().
                if leads and type(request) is wire.Write:
                    if caller is None:
                        write(client, request)
                    else:
                        self._write(client, request, str(caller.identity))
                elif leads and type(request) is wire.Read and request.consistency is _LINEARIZABLE:
                    read(client, request, now)
                else:
                    self._dispatch(client, request, now)
            if self.replies.slice_is_over:
                del inbox[: first + REQUESTS_AT_ONCE]
                return
        inbox.clear()

    def _dispatch(self, client: Hashable, request: AnyRequest, since: float) -> None:
        """Handle a request that arrived at `since`. The client's rights were already checked."""
        if self._closed:
            self.replies.fail_stopping(client, request.id)
            return
        if type(request) in ADMIN_REQUESTS:
            # An event records the client, and how the request ended.
            self.replies.follow(client, request.id, self._audit.asked(client, self._access.name_of(client), request))
        if request.leader_only and not self._require_leader(client, request):
            return
        if request.needs_state and not self._require_state(client, request):
            return
        if type(request) is wire.Write:
            self._write(client, request, self._access.name_of(client))
        elif isinstance(request, wire.Read):
            self._read(client, request, since)
        elif isinstance(request, wire.EvaluateWrite):
            if self.writes.may_evaluate(client, request):
                self.reads.add(client, request, since)
        elif isinstance(request, wire.KeepAlive):
            self.expiry.renew(request)
            self.reads.add(client, request, since)
        elif isinstance(request, wire.GetTtl | wire.GetLeases):
            self.reads.add(client, request, since)
        else:
            self._handlers[type(request)](client, request)

    def _open_session(self, client: Hashable, request: wire.OpenSession) -> None:
        self.writes.open_session(client, request, self._access.name_of(client))

    def _acknowledge(self, client: Hashable, request: wire.Acknowledge) -> None:
        if not (by := self._access.name_of(client)) or self._access.allows_session(client, request, by):
            self.writes.acknowledge(client, request)

    def _get_caller(self, client: Hashable, request: wire.GetCaller) -> None:
        self.replies.answer(client, caller_result(request.id, self._caller(client)))

    def _get_details(self, client: Hashable, request: wire.GetDetails) -> None:
        def make() -> wire.DetailsResult:
            return wire.DetailsResult(request.id, encode_details(self._process.details(request.log_lines)))

        self.replies.answer_when_writable(client, request.id, make)

    def _get_clients(self, client: Hashable, request: wire.GetClients) -> None:
        def make() -> wire.ClientsResult:
            return wire.ClientsResult(request.id, encode_page(self._process.clients(request.after, client)))

        self.replies.answer_when_writable(client, request.id, make)

    def _write(self, client: Hashable, request: wire.Write, by: str) -> None:
        if not by or self._access.allows_session(client, request, by):
            self.writes.write(client, request, by)

    def _read(self, client: Hashable, request: wire.Read, since: float) -> None:
        if request.consistency is _LOCAL:
            # The first condition saves each local get a call.
            if self._complete or self._require_state(client, request):
                self.reads.serve_local(client, request)
        elif self._require_leader(client, request):
            self.reads.add(client, request, since)

    def _require_leader(self, client: Hashable, request: AnyRequest) -> bool:
        """Return whether this node leads. If not, redirect the client, or let it wait until a leader is known."""
        node = self._node
        if node.role is NodeRole.LEADER:
            return True
        if node.leader_id is not None:
            self.replies.redirect(client, request.id, node.leader_id)
        else:
            self._awaiting_leader.enqueue(client, request, "a leader", self._clock() + self._settings.no_leader_timeout)
        return False

    def _require_state(self, client: Hashable, request: AnyRequest) -> bool:
        """Return whether this node has applied the entries that `restored()` noted. If not, let the request wait."""
        if not self._complete:
            self._early.enqueue(client, request, "this node's state")
        return self._complete

    def snapshot_installed(self, index: int) -> None:
        """Answer the requests with entries up to `index`, which arrived inside a snapshot."""
        self.writes.snapshot_installed(index)
        self.members.snapshot_installed(index)
        self.snapshots.installed()

    def leadership_lost(self) -> None:
        """Shorten the deadlines of requests whose entries the next leader may overwrite."""
        deadline = self._clock() + self._settings.election_timeout_max
        self.statuses.close()
        self.writes.leadership_lost(deadline)
        self._admin_requests.leadership_lost()
        self.members.cap_deadlines(deadline)
        self.reads.leadership_lost()
        self.locks.leadership_lost()

    def end_turn(self) -> None:
        """Answer the polls that this turn made possible."""
        if self.polls.timer_of:
            self.polls.retry()
        if self._freshness.is_active:
            self._freshness.update()
            self.polls.serve_holds()
        if self.searches.timer_of:
            self.searches.answer_some()
        if self.locks.changed:
            self.locks.serve_changed()

    def forget(self, client: Hashable) -> None:
        """Drop the requests of a disconnected client, except those that change something."""
        self.replies.forget(client)
        for component in self._dropped:
            component.forget(client)

    def close(self) -> None:
        """Take no more requests. Answer those now that may have to wait too long."""
        self._closed = True
        self.reads.close()
        for component in (*self._dropped, self._awaiting_leader, self._early):
            component.close()

    def fail_all(self) -> None:
        """Answer everything that still waits, because this node is stopping."""
        self.writes.fail_all()
        self.members.close()
        self.reads.fail_all()
        self.replies.fail_deferred()


def caller_result(request_id: int, caller: Caller | None) -> CallerResult:
    """Return the answer that says who a caller is."""
    if caller is None:
        return CallerResult(request_id)
    until = "" if caller.until is None else rfc3339(caller.until)
    return CallerResult(request_id, caller.identity.uri, caller.by, until, caller.serial, caller.identity.read_uri)
