"""Ends keys whose time to live (TTL) is over, renews them, and reports their remaining time.

A lease counts as a key here, under the name that `lease_key()` gives it.

Only the leader knows how long a key still has. The log only has that a key has ended. So a renewal needs no write:

    KeepAlive arrives -> the TTL begins again -> a quorum confirms this leader -> is an Expire for the key under way?
                                                      no: answer from the state  |  yes: first wait until it is applied

A new leader does not know the renewals of the former one. So each TTL begins again when the first entry of the new term
is applied. A renewal is confirmed only after that.

The time of this module passes by half a second between two turns at most. After a pause, the waiting renewals are
therefore read before keys end.

A TTL above SHORT_TTL_MS_MAX ends by the cluster clock (see `raftnode.machine.kv.ttl_table`), which the leader advances
in the log (see `cluster_clock`). Its renewal is an entry, too.

Keys that are due together are proposed as one batch of Expire entries. Each entry is a revision, and deletes at most
REVISION_KEYS_MAX keys, or the keys of one lease. Only the leader follows this rule: an entry means the same to every
release. So the leader must also count the keys that earlier entries, which it has not applied yet, attach to a lease.
"""

from collections import deque
from collections.abc import Iterable, Iterator
from heapq import heapify, heappop, heappush
from itertools import islice
from typing import Final, NamedTuple

from raftnode.core.errors import NotLeader, ProposalRejected
from raftnode.core.types import NodeRole
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.kv.pages import PagesLeft
from raftnode.machine.kv.record import key_of
from raftnode.machine.kv.usage import describe_leases
from raftnode.machine.sessions.machine import NO_SESSION, SessionMachine, encode_write
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.durability import Durability
from raftnode.replica.requests.cluster_clock import ClusterClock
from raftnode.replica.requests.inflight import Inflight
from raftnode.replica.requests.unapplied import UnappliedWrites
from raftnode.replica.requests.writes import ENTRY_OVERHEAD_BYTES
from raftnode.storage.wal import LogFullError
from raftnode.wire.client import ErrorCode, Failed, GetLeases, GetTtl, KeepAlive, KeptAlive, KeyTtl, LeasesResult
from raftnode.wire.kv import (
    CHANGED_KEY_BYTES_MAX,
    CHANGED_KEYS_MAX,
    KEY_BYTES_MAX,
    SHORT_TTL_MS_MAX,
    Clock,
    Expire,
    Level2Command,
    Renew,
    encode,
)
from raftnode.wire.leases import NEEDS_LOG, lease_key, lease_named

STEP_MAX: Final = 0.5
"""The most seconds that pass for keys between two turns."""

IDLE_TICK_SECONDS: Final = 0.25
"""How often an idle leader has a turn while there are keys with a TTL, so that no time is lost."""

LEAST_TIMEOUTS: Final = 3
"""The shortest TTL, in longest election timeouts: so a lock outlives an election, after which it can be renewed."""

EXPIRY_BATCH_INTERVAL_SECONDS: Final = 0.01
"""How long after a batch that ends as many keys as possible the next one may follow."""

PROPOSED_MAX: Final = 4
"""How many batches of Expire entries may wait for a quorum."""

REVISION_KEYS_MAX: Final = 128
"""The most keys that expire in one revision, unless one lease has more.

`etcdctl make-mirror` copies a revision as one transaction, and by default etcd refuses a larger one.
"""

ALONE: Final = REVISION_KEYS_MAX + 1
"""A number of keys that shares its revision with nothing else."""

DECODED_BYTES_PER_LEASE: Final = 512
"""How many bytes of unapplied writes a batch decodes for each of its leases. Beyond that, an entry each is cheaper."""

RENEWING_BYTES_MAX: Final = 16 * 1024 * 1024
"""How many bytes of Renew entries may wait for a quorum. Further renewals of long TTLs are answered BUSY."""

STALE_MIN: Final = 64
"""A heap is built anew if it has this many more outdated times than keys."""

PAGES_AT_ONCE: Final = 10
"""How many pages of TTLs a new leader reads in one turn. A key that was not read yet does not end."""


class Ending(NamedTuple):
    """A batch of Expire entries up to `log_index`, which ends a key if it still has this `mod_revision`."""

    log_index: int = 0
    mod_revision: int = 0


NO_ENDING: Final = Ending()


class ExpiryHeap:
    """When each key ends. The time may be changed as often as a key is renewed, so the heap follows later."""

    def __init__(self) -> None:
        self._ends: dict[bytes, tuple[float, float]] = {}
        """The end of each key, and the time in the heap where it is looked for: at the end or before."""
        self._heap: list[tuple[float, bytes]] = []

    def __len__(self) -> int:
        return len(self._ends)

    def get(self, key: bytes) -> float | None:
        """Return the end of a key; None if it has none."""
        return self._ends[key][0] if key in self._ends else None

    def set(self, key: bytes, end: float) -> None:
        """Let a key end at this time."""
        looked_at = self._ends.get(key, (0.0, float("inf")))[1]
        if end < looked_at:
            looked_at = end
            heappush(self._heap, (end, key))
        self._ends[key] = end, looked_at
        self._tidy()

    def discard(self, key: bytes) -> None:
        """Forget the end of a key, if it has one."""
        if self._ends.pop(key, None) is not None:
            self._tidy()

    def _tidy(self) -> None:
        if len(self._heap) > 2 * len(self._ends) + STALE_MIN:
            self._heap = [(looked_at, key) for key, (_, looked_at) in self._ends.items()]
            heapify(self._heap)

    def pop(self, now: float) -> bytes | None:
        """Remove and return a key whose time is over; None: there is none."""
        while self._heap and self._heap[0][0] <= now:
            at, key = heappop(self._heap)
            end, looked_at = self._ends.get(key, (0.0, 0.0))
            if at != looked_at:
                continue
            del self._ends[key]
            if end <= now:
                return key
            self.set(key, end)
        return None


class Expiry(Component):
    """The TTLs of a key-value machine, while this node leads. Other machines have none."""

    def __init__(
        self, context: ReplicaContext, *, machine: SessionMachine, durability: Durability, unapplied: UnappliedWrites
    ) -> None:
        super().__init__(context)
        self._machine = machine.inner if isinstance(machine.inner, KvMachine) else KvMachine()
        self._machine.ttl_ms_min = round(LEAST_TIMEOUTS * context.settings.election_timeout_max * 1000)
        self._durability = durability
        self._unapplied = unapplied
        self._timer = context.timers.timer(lambda now: None)
        self._seen_at = context.clock()
        self._now = 0.0
        """The time of this module, in seconds."""
        self._cluster_clock = ClusterClock()
        self._looked_at = 0.0
        """When this node last looked for keys whose time is over."""
        self._term = 0
        """The term whose state the following fields are; 0: this node does not lead, or has not begun to."""
        self._short, self._long = ExpiryHeap(), ExpiryHeap()
        """The ends of keys by this module's time, and by the cluster clock."""
        self._long_begun: dict[bytes, int] = {}
        """When this leader started each long TTL, on the cluster clock. Its deadline has up to a minute more."""
        self._unread: PagesLeft | None = None
        """The TTLs that this leader has not read yet."""
        self._under_way: dict[bytes, Ending] = {}
        """The batch that is to end a key, if it is not fully applied yet."""
        self._proposed: deque[tuple[int, list[bytes]]] = deque()
        """The last index of each such batch, and its keys."""
        self._renewing_bytes = Inflight()

    @property
    def has_work(self) -> bool:
        """Whether there are TTLs to read now."""
        return bool(self._unread)

    def advance(self) -> None:
        """Let the time pass. Called at the beginning of each turn, before its requests."""
        seen = self._clock()
        self._now += min(seen - self._seen_at, STEP_MAX)
        self._seen_at = seen
        self._cluster_clock.notice(self._machine.times.clock_ms, self._node.current_term, self._now)

    def _leads(self) -> bool:
        """Return whether this node leads and has applied an entry of its term. If so, follow the machine's state."""
        node, times = self._node, self._machine.times
        if node.role is not NodeRole.LEADER or node.last_applied < node.term_start_index:
            if self._term:
                self._forget()
            return False
        if self._term != node.current_term:
            self._forget()
            self._term = node.current_term
            self._cluster_clock.lead(self._now)
            self._unread = times.pages.read_all()
            times.started = []
        while self._proposed and self._proposed[0][0] <= node.last_applied:
            index, keys = self._proposed.popleft()
            for key in keys:
                if self._under_way.get(key, NO_ENDING).log_index == index:
                    del self._under_way[key]
                    # If the entry has not ended the key, somebody has written it again.
                    self._start(key)
        if times.started:
            started, times.started = times.started, []
            for key in started:
                self._start(key)
        return True

    def _forget(self) -> None:
        self._term = 0
        self._short, self._long = ExpiryHeap(), ExpiryHeap()
        if self._unread is not None:
            self._unread.clear()
        self._long_begun.clear()
        self._under_way.clear()
        self._proposed.clear()
        self._renewing_bytes.clear()
        self._machine.times.started = None

    def _start(self, key: bytes) -> None:
        """Let the TTL of a key begin now. Forget the key if it has none any more."""
        ttl_ms, deadline = self._machine.times.find(key)
        if deadline:
            self._long.set(key, deadline)
            self._long_begun[key] = self._cluster_clock.now_ms(self._now)
        else:
            self._long.discard(key)
            self._long_begun.pop(key, None)
        if ttl_ms and not deadline and key not in self._under_way:
            self._short.set(key, self._now + ttl_ms / 1000)
        else:
            self._short.discard(key)

    # Renewals.

    def renew(self, request: KeepAlive) -> None:
        """Let the TTLs of these keys begin again, because their renewal has arrived."""
        if not self._leads():
            # All TTLs will begin again when this node has applied an entry of its term. No renewal is answered before.
            return
        for key, created in request.keys:
            if self._machine.revisions(key)[0] == created:
                self._start(key)
        for lease, owner in request.leases:
            if not self._machine.leases.obstacle(lease, owner):
                self._start(lease_key(lease))

    def settle(self, request: KeepAlive) -> int:
        """Return the last entry that must be applied before `answer()`, now that a quorum has confirmed this leader.

        0: there is none. Raises NotLeader if that has changed since, because the end of a key may be under way that is
        forgotten here. Raises ProposalRejected or LogFullError if a long TTL cannot be renewed now.
        """
        if not self._leads():
            raise NotLeader(self._node.leader_id)
        if request.without_log:
            return 0
        machine = self._machine
        long = {
            key: created
            for key, created in request.keys
            if machine.times.find(key)[1] and machine.revisions(key)[0] == created
        }
        names = [key for key, _ in request.keys]
        for lease, owner in request.leases:
            names.append(name := lease_key(lease))
            if machine.times.find(name)[1] and not machine.leases.obstacle(lease, owner):
                long[name] = machine.revisions(name)[0]
        if long:
            return self._renew_in_log(long)
        return max((self._under_way.get(name, NO_ENDING).log_index for name in names), default=0)

    def _renew_in_log(self, keys: dict[bytes, int]) -> int:
        """Propose the renewal of keys with a long TTL, and return the index of its last entry."""
        if self._durability.full:
            raise LogFullError("the renewal of a long TTL needs a log entry")
        self._renewing_bytes.release(self._node.commit_index)
        if (waiting := self._renewing_bytes.total) >= RENEWING_BYTES_MAX:
            raise ProposalRejected(f"{waiting} bytes of renewals are already waiting for a quorum", temporary=True)
        index = max(self._propose(Renew(part)) for part in _in_entries(keys))
        self._renewing_bytes.add(index, sum(map(len, keys)) + ENTRY_OVERHEAD_BYTES * len(keys))
        return index

    def answer(self, request: KeepAlive) -> KeptAlive:
        """Answer a renewal after `settle()`: a key that is there now was renewed when the request arrived."""
        machine = self._machine
        kept = [
            machine.times.find(key)[0] if created and machine.revisions(key)[0] == created else 0
            for key, created in request.keys
        ]
        kept += [machine.leases.ttl_for(*each) for each in request.leases]
        if request.without_log:
            names = [key for key, _ in request.keys] + [lease_key(lease) for lease, _ in request.leases]
            for at, name in enumerate(names):
                if kept[at] > SHORT_TTL_MS_MAX or (kept[at] > 0 and name in self._under_way):
                    kept[at] = NEEDS_LOG
        return KeptAlive(request.id, kept, machine.revision)

    # The remaining time.

    def read_ttl(self, request: GetTtl | GetLeases) -> KeyTtl | LeasesResult | Failed:
        """Answer with the remaining times, now that a quorum has confirmed this leader. Raises CommandRefused."""
        if not self._leads():
            return Failed(request.id, ErrorCode.NOT_LEADER, f"{self._address_book.own_name} is no longer the leader")
        if isinstance(request, GetLeases):
            return describe_leases(request, self._machine.leases, self._remaining_ms)
        machine, key = self._machine, self._machine.ttl_name(request.key)
        item = machine.lookup(request.key, with_value=request.with_value)
        lease = 0 if key == request.key else lease_named(key)
        return KeyTtl(request.id, item, machine.revision, machine.times.find(key)[0], self._remaining_ms(key), lease)

    def _remaining_ms(self, key: bytes) -> int:
        machine = self._machine
        ttl_ms, deadline = machine.times.find(key)
        if deadline:
            now_ms = self._cluster_clock.now_ms(self._now)
            left = min(self._long_begun.get(key, now_ms) + ttl_ms, deadline) - now_ms
        elif (short_end := self._short.get(key)) is not None:
            left = round((short_end - self._now) * 1000)
        elif self._under_way.get(key, NO_ENDING).mod_revision == machine.revisions(key)[1]:
            left = 0
        else:
            # The TTL has yet to begin: this leader has not read it, or a write has overtaken the key's Expire.
            left = ttl_ms
        return max(left, 0)

    # Ends.

    def end_keys(self, *, requests_wait: bool = False) -> None:
        """Propose the end of keys whose time is over. Called in each turn, after its writes are proposed.

        If further `requests_wait`, a renewal may be among them. Then keys end a little later, but they do end.
        """
        if (not self._machine.times.count and not self._term) or not self._leads():
            return
        if self._unread:
            for _ in range(min(PAGES_AT_ONCE, len(self._unread))):
                # These are the pages of the beginning, so only their keys are of use.
                for packed in self._unread.pop():
                    self._start(key_of(packed))
        if self._machine.times.count:
            self._timer.set(self._seen_at + IDLE_TICK_SECONDS)
        if self._durability.full or (requests_wait and self._now - self._looked_at <= STEP_MAX):
            return
        if self._now - self._looked_at >= EXPIRY_BATCH_INTERVAL_SECONDS / 2 and len(self._proposed) < PROPOSED_MAX:
            self._expire(*self._pop_over())
        if self._long:
            if self._cluster_clock.due <= self._now:
                self._step_clock()
            # A step must not be late, because it covers a minute at most.
            if (left := self._cluster_clock.due - self._now) > 0:
                self._timer.set(self._seen_at + max(left, EXPIRY_BATCH_INTERVAL_SECONDS / 10))

    def _expire(self, over: list[bytes], is_full: bool) -> None:
        """Propose the end of these keys."""
        if is_full:
            self._timer.set(self._seen_at + EXPIRY_BATCH_INTERVAL_SECONDS)
        else:
            self._looked_at = self._now
        if not over:
            return
        named = [(key, self._machine.revisions(key)[1]) for key in over]
        try:
            index = self._propose(*map(Expire, _in_revisions(named, self._count_keys(over))))
        except ProposalRejected:
            # A transfer is under way. If it fails, these keys are still due.
            for key in over:
                deadline = self._machine.times.find(key)[1]
                (self._long if deadline else self._short).set(key, deadline or self._now)
            return
        self._under_way.update((key, Ending(index, revision)) for key, revision in named)
        self._proposed.append((index, over))

    def _count_keys(self, names: list[bytes]) -> list[int]:
        """Return the most keys that an entry proposed now deletes for each name, or ALONE if that is unknown."""
        table = self._machine.leases
        leases = list(map(lease_named, names))
        lease_count = len(leases) - leases.count(0)
        attaching = self._unapplied.count_attachments(lease_count * DECODED_BYTES_PER_LEASE)
        counts = []
        for name, lease in zip(names, leases, strict=True):
            if not lease:
                counts.append(1)
            elif attaching is None or table.pages.get(name) is None:
                # A key with a lease's name may yet become a lease: see `raftnode.machine.kv.upgrade`.
                counts.append(ALONE)
            else:
                counts.append(table.count_keys(lease, ALONE) + attaching[lease])
        return counts

    def flush_clock(self) -> None:
        """Propose the time that the cluster clock lacks, because this node is about to stop or to hand over."""
        self.advance()
        if self._leads() and self._long and not self._durability.cannot_store:
            self._step_clock()

    def _step_clock(self) -> None:
        """Propose the time since the last step of the cluster clock, unless that is next to nothing."""
        if (step_ms := self._cluster_clock.step_ms(self._now)) < EXPIRY_BATCH_INTERVAL_SECONDS * 1000:
            return
        try:
            self._propose(Clock(step_ms))
        except ProposalRejected:
            return  # a transfer is under way: this leader or the next one does it afterwards
        self._cluster_clock.proposed(self._term, self._now)

    def _pop_over(self) -> tuple[list[bytes], bool]:
        """Return keys whose time is over, as many as one batch may end, and whether they fill it."""
        over: list[bytes] = []
        count = size = 0
        for ends, now in ((self._short, self._now), (self._long, float(self._machine.times.clock_ms))):
            while (key := ends.pop(now)) is not None:
                over.append(key)
                attached = self._machine.leases.keys_of(lease) if (lease := lease_named(key)) else ()
                for each in (key, *islice(attached, CHANGED_KEYS_MAX)):
                    count, size = count + 1, size + len(each)
                if count >= CHANGED_KEYS_MAX or size > CHANGED_KEY_BYTES_MAX - KEY_BYTES_MAX:
                    return over, True
        return over, False

    def _propose(self, *commands: Level2Command) -> int:
        """Propose all commands or none, and return the index of the last. Raises ProposalRejected."""
        time_ms = self._time_ms()
        entries = [encode_write(NO_SESSION, 0, 0, encode(command), time_ms=time_ms) for command in commands]
        return self._node.propose_batch(entries) + len(entries) - 1


def _in_revisions(named: list[tuple[bytes, int]], key_counts: Iterable[int]) -> Iterator[list[tuple[bytes, int]]]:
    """Split expiries in their order, so that each part has at most REVISION_KEYS_MAX keys, or only one lease."""
    part: list[tuple[bytes, int]] = []
    total = 0
    for expiry, count in zip(named, key_counts, strict=True):
        if part and total + count > REVISION_KEYS_MAX:
            yield part
            part, total = [], 0
        part.append(expiry)
        total += count
    yield part


def _in_entries(keys: dict[bytes, int]) -> Iterator[list[tuple[bytes, int]]]:
    """Give keys with their revisions, as many at a time as one entry may have."""
    part: list[tuple[bytes, int]] = []
    size = 0
    for key, revision in keys.items():
        if len(part) == CHANGED_KEYS_MAX or size + len(key) > CHANGED_KEY_BYTES_MAX:
            yield part
            part, size = [], 0
        part.append((key, revision))
        size += len(key)
    yield part
