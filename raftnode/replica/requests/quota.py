"""Refuses writes that grow the data, once the data has reached the quota.

    0 ------------------------------ quota --------- + 1/3 --------- + 2/3 --------- + the reserve
      all writes                           | leased keys   | leases        | locks         |

The leader decides before it proposes, so nodes with different quotas still apply the same entries. The write that
crosses the quota is admitted. Therefore the size alone shows, on every node, whether writes are refused.

Writes in flight count with the most that they can add. If only they are in the way, the answer is BUSY.
"""

from typing import Final

from raftnode.config.memory_budget import MemoryBudget
from raftnode.config.values import WHOLE_MAX
from raftnode.core.membership import Configuration
from raftnode.machine.kv.growth import GROWTH_PER_BYTE_MAX, Priority
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.sessions.machine import COMMAND_BYTES_MAX, SessionMachine
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.membership.conf_change import ChangeRefused
from raftnode.replica.membership.member_quotas import MemberQuotas
from raftnode.replica.requests.inflight import Inflight
from raftnode.wire.client import ErrorCode, EvaluateWrite, Failed, QuotaStatus, Write
from raftnode.wire.codes import Refusal
from raftnode.wire.counted import format_bytes

RESERVE_SHARE: Final = 1 / 8
"""How far above the quota the reserve ends."""

RESERVE_BYTES_MIN: Final = 512 * 1024
"""The reserve of a leader that finds the data beyond that end, for example because the quota was lowered."""

EVENT_SECONDS: Final = 600.0
"""The least time between two events about refused writes."""


class Quota(Component):
    """The quota of the key-value store. Other machines have none."""

    def __init__(
        self,
        context: ReplicaContext,
        *,
        machine: SessionMachine,
        members: MemberQuotas,
        budget: MemoryBudget,
        is_temporary: bool = False,
    ) -> None:
        super().__init__(context)
        self.budget = budget
        self._is_temporary = is_temporary
        self._sessions = machine
        self._store = machine.inner if isinstance(machine.inner, KvMachine) else None
        self._members = members
        self._recent_bytes = 0
        """The most that the writes since the last `_measure()` can add."""
        self._unapplied = Inflight()
        """The same for earlier writes that are not applied."""
        self._rough_bytes_max = 0
        """Up to this `_recent_bytes`, a write is estimated by its length."""
        self._limit = 0
        """The cluster's quota at the last `_measure()`."""
        self._is_batch_open = False
        self._reserve_start = 0
        """The size at which this leader found the quota reached; 0: it is not reached."""
        self._next_event_at = float("-inf")

    def status(self) -> QuotaStatus | None:
        """Return the size of the data and its limits; None: there is no quota."""
        limit, voter = self._members.smallest()
        if self._store is None or not limit:
            return None
        name = self._address_book.name_of(voter) or str(voter)
        store, own = self._store, self.budget
        counts = len(store), len(store.leases.pages)
        return QuotaStatus(store.size_bytes, limit, name, own.quota_bytes, own.memory_bytes, *counts)

    def check_voters(self, target: Configuration, *, force: bool) -> tuple[int, int]:
        """Return the quota before and after a membership change. Raises ChangeRefused if it falls below the data.

        A change that does not lower the quota is allowed, so that a full cluster can replace a voter.
        """
        if self._store is None:
            return 0, 0
        before, used = self._members.smallest()[0], self._store.size_bytes
        after, voter = self._members.smallest_of(target.voters)
        if 0 < after < (before or WHOLE_MAX) and after <= used and not force:
            raise ChangeRefused(
                Refusal.SMALL_QUOTA,
                f"with {self._address_book.name_of(voter)} as a voter, the cluster would refuse new data: "
                f"its quota is {format_bytes(after)}, and the data takes {format_bytes(used)}",
            )
        return before, after

    def admit(self, write: Write) -> Failed | None:
        """Count a valid write for this turn's batch, or return why it cannot be proposed."""
        if not self._is_batch_open:
            if 2 * self._recent_bytes >= self._rough_bytes_max or self._members.smallest()[0] != self._limit:
                self._measure()
            self._is_batch_open = True
        # Far below the quota, a rough estimate saves decoding the command again.
        rough = self._recent_bytes + len(write.command) * GROWTH_PER_BYTE_MAX
        if rough <= self._rough_bytes_max:
            self._recent_bytes = rough
            return None
        if write.session <= self._node.last_applied and self._sessions.is_settled(write.session, write.sequence):
            # This retry adds nothing, and must not be answered "not done". A later session may yet be opened.
            return None
        outcome = self._decide(write)
        if not isinstance(outcome, Failed):
            self._recent_bytes += outcome
            return None
        if outcome.code is ErrorCode.NO_SPACE:
            self._record_refusal()
        return outcome

    def evaluate(self, request: EvaluateWrite) -> Failed | None:
        """Return the refusal that a write of this valid command would get now, if any."""
        if (status := self.status()) is None or not status.is_exceeded:
            return None
        if not self._is_batch_open:
            self._measure()
        outcome = self._decide(request)
        return outcome if isinstance(outcome, Failed) else None

    def end_batch(self) -> None:
        """Note that the writes of this turn are being proposed."""
        self._is_batch_open = False

    def leadership_lost(self) -> None:
        """Forget the writes in flight and the reserve."""
        self._unapplied.clear()
        self._recent_bytes = self._rough_bytes_max = self._reserve_start = 0

    def _measure(self) -> None:
        """Give the rough estimates half of the room, so that they keep no other write out. Call it between batches."""
        if self._recent_bytes:
            self._unapplied.add(self._node.last_log_index, self._recent_bytes)
        self._unapplied.release(self._node.last_applied)
        self._recent_bytes, self._limit = 0, self._members.smallest()[0]
        room = self._limit - self._store.size_bytes if self._store is not None and self._limit else WHOLE_MAX
        if room > 0:
            self._reserve_start = 0
        self._rough_bytes_max = room // 2 - self._unapplied.total - self._inherited_entries() * COMMAND_BYTES_MAX

    def _inherited_entries(self) -> int:
        """Return how many entries of earlier terms this leader has yet to apply."""
        return max(self._node.term_start_index - 1 - self._node.last_applied, 0)

    def _decide(self, request: Write | EvaluateWrite) -> int | Failed:
        """Return the most that a command adds, or why it does not fit."""
        assert self._store is not None
        if self._inherited_entries():
            return Failed(request.id, ErrorCode.BUSY, "this new leader has not applied its log yet")
        growth, used = self._store.growth(request.command), self._store.size_bytes
        expected = used + self._unapplied.total + self._recent_bytes
        limit = self._members.smallest()[0]
        if not growth or expected < limit:
            return growth
        ceiling = self._ceiling(self._store.priority(request.command), used, limit)
        if expected < ceiling:
            return growth
        if used < ceiling:
            return Failed(request.id, ErrorCode.BUSY, "the writes in progress may use up the quota")
        message = f"the data takes {format_bytes(used)}, and the quota is {format_bytes(limit)}: {self._remedy(used)}"
        return Failed(request.id, ErrorCode.NO_SPACE, message, reason_code=Refusal.QUOTA.value)

    def _remedy(self, used: int) -> str:
        """Return how to get below the quota. Raising it on only some of the small members would not be enough."""
        assert self._store is not None
        leases = len(self._store.leases.pages)
        free = f"delete keys, revoke leases (the store has {leases})" if leases else "delete keys"
        if self._is_temporary:
            return f"{free}; do not restart this node, because it runs with --dev and would delete its data"
        small = sorted(member for member, quota in self._members.of_members().items() if quota <= used)
        names = ", ".join(self._address_book.name_of(member) or str(member) for member in small)
        return f"{free}, or restart {names} with more memory or a higher limits.quota_bytes"

    def _ceiling(self, priority: Priority, used: int, limit: int) -> int:
        """Return the size up to which writes of this priority may fill the reserve."""
        if used >= limit > self._reserve_start:
            self._reserve_start = used
        if priority is Priority.DATA:
            return limit
        start = max(self._reserve_start, limit)
        reserve = max(limit + int(limit * RESERVE_SHARE) - start, RESERVE_BYTES_MIN)
        return start + reserve * priority // Priority.LOCK

    def _record_refusal(self) -> None:
        self._counters["quota_refusals"] += 1
        if self._clock() >= self._next_event_at and (status := self.status()) is not None:
            self._next_event_at = self._clock() + EVENT_SECONDS
            self._events.emit(
                "quota.exceeded",
                self._node.current_term,
                data_bytes=status.data_bytes,
                quota_bytes=status.quota_bytes,
                member=status.member,
            )
