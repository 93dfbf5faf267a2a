"""What must hold for keys with a time to live after every event of a simulation. `test_locks.py` has the table."""

from collections import Counter, defaultdict
from itertools import compress

from raftnode.core.messages import AppendEntriesResponse
from raftnode.core.types import NodeRole
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.kv.record import key_of
from raftnode.machine.sessions.machine import Applied, Result
from raftnode.wire.client import Answer, KeepAlive, KeptAlive
from raftnode.wire.entries import WriteEntry, decode_entry
from raftnode.wire.kv import Expire, KeyValue, decode_command, written_keys
from tests.support.replicas import Cluster, Frame, Node, Observer

TTL = 6.0
"""Of every key that has one."""
RATES = (0.96, 1.0, 1.04)
"""How fast the clock of a node may run."""
EARLIEST = TTL / max(RATES)
LATEST = TTL / min(RATES) + 0.75
"""When a key may end, in true time. A leader starts and ends a TTL in its next turn, and lets requests go first."""

LOCK, REPORT = b"lock", b"report"
"""Only the holder of LOCK writes REPORT, with its token as the value."""


class LockRules(Observer):
    """Follows a cluster from its first event on."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        cluster.observer = self
        self.happened: Counter[str] = Counter()
        self.token = 0
        """The token of the lock after the last entry that any node has applied; 0: it is free."""
        self.promised: dict[tuple[bytes, int], float] = {}
        """By key and token: from when its TTL was last promised."""
        self._outcomes: dict[int, Applied] = {}
        self._results: dict[tuple[int, int], Applied] = {}
        self._ended: dict[tuple[bytes, int], float] = {}
        self._records: dict[bytes, KeyValue | None] = {}
        self._arrived: dict[int, tuple[float, KeepAlive]] = {}
        self._in_term: defaultdict[tuple[int, int], float] = defaultdict(float)
        """By node and term: when it last acted in that term."""
        self._heard: defaultdict[tuple[int, int], float] = defaultdict(float)
        """By leader and follower: when the last answer arrived."""
        self._elected: dict[int, float] = {}
        self._read_to: dict[int, int] = {}
        """By term: the last entry of its leader that was looked at."""
        self._ending: dict[tuple[int, bytes], int] = {}
        """By term and key: the last Expire that was proposed."""
        self._steady: defaultdict[int, float] = defaultdict(float)
        """By node: since when it has led with its log applied, has not stood still, and has had room on its disk."""
        self._started: defaultdict[tuple[int, bytes], float] = defaultdict(float)
        """By node and key: when the node last had a reason to let the TTL begin."""

    @property
    def _now(self) -> float:
        return self.cluster.clock.now

    # What the clients and the faults tell.

    def renewal_arrives(self, node: int, request: KeepAlive) -> None:
        self._arrived[request.id] = self._now, request
        for key, _ in request.keys:
            self._started[node, key] = self._now

    def stood_still(self, node: int) -> None:
        self._steady[node] = self._now

    def promise(self, key: bytes, token: int, since: float) -> None:
        """Note a successful request: an acquisition counts from its first sending, a renewal from its arrival."""
        self.promised[key, token] = max(since, self.promised.get((key, token), 0.0))
        self._check_whole_ttl(key, token)

    def _check_whole_ttl(self, key: bytes, token: int) -> None:
        if (key, token) in self._ended and (key, token) in self.promised:
            lived = self._ended[key, token] - self.promised[key, token]
            assert lived >= EARLIEST, f"{key!r} ended {lived:.2f} s after a successful request"

    # Machines.

    def applied(self, node: Node, index: int, data: bytes, outcome: Applied) -> None:
        is_first = index not in self._outcomes
        known = self._outcomes.setdefault(index, outcome)
        assert known == outcome, f"the states differ: node {node.id} answers {outcome} at {index}, not {known}"
        entry = decode_entry(data)
        if not isinstance(entry, WriteEntry):
            return
        command = decode_command(entry.command)
        for key in written_keys(command):
            record = _machine(node).record(key)
            # An Expire that leaves the key lets its time begin again.
            if record is not None and (record.mod_revision == index or isinstance(command, Expire)):
                self._started[node.id, key] = self._now
            if is_first:
                self._changed(key, record, by_expire=isinstance(command, Expire))
        if is_first and entry.session and isinstance(outcome, Result):
            self.happened["repeated"] += (entry.session, entry.sequence) in self._results
            first = self._results.setdefault((entry.session, entry.sequence), outcome)
            assert first == outcome, f"a repeated write has another result: {outcome}, not {first}"

    def _changed(self, key: bytes, record: KeyValue | None, *, by_expire: bool) -> None:
        before, self._records[key] = self._records.get(key), record
        if before is not None and record is None and by_expire:
            self.happened["expired"] += 1
            self._ended[key, before.create_revision] = self._now
            self._check_whole_ttl(key, before.create_revision)
        if key == LOCK:
            self.token = 0 if record is None else record.create_revision
        elif key == REPORT and record is not None and record != before:
            assert int(record.value) == self.token, f"token {int(record.value)} writes while {self.token} has the lock"

    # Renewals.

    def heard(self, node: Node, frame: Frame) -> None:
        if isinstance(frame.message, AppendEntriesResponse):
            self._heard[node.id, frame.source] = self._now

    def answers(self, node: Node, answer: Answer) -> None:
        if isinstance(answer, KeptAlive) and any(answer.ttls_ms):
            core, (arrived, request) = node.running.node, self._arrived[answer.id]
            voters = core.configuration.voters
            since = (min(self._heard[node.id, v], self._in_term[v, core.current_term]) for v in voters if v != node.id)
            confirming = 1 + sum(moment >= arrived for moment in since)
            assert 2 * confirming > len(voters), f"node {node.id} answers a renewal that no quorum has confirmed"
            for key, token in compress(request.keys, answer.ttls_ms):
                self.promise(key, token, arrived)

    # Ends.

    def acted(self, node: Node) -> None:
        core = node.running.node
        term = core.current_term
        self._in_term[node.id, term] = self._now
        if core.role is not NodeRole.LEADER or core.last_applied < core.term_start_index:
            self._steady[node.id] = self._now
            return
        if node.running.durability.full:
            self._steady[node.id] = self._now
        if term not in self._elected:
            self._elected[term] = self._steady[node.id] = self._now
        first = max(self._read_to.get(term, core.term_start_index), core.log_snapshot_index) + 1
        self._read_to[term] = core.last_log_index
        assert node.storage is not None
        for entry in node.storage.load_entries(first, core.last_log_index) if first <= core.last_log_index else ():
            write = decode_entry(entry.data) if entry.is_command else None
            if isinstance(write, WriteEntry) and isinstance(command := decode_command(write.command), Expire):
                led = self._now - self._elected[term]
                assert led >= EARLIEST, f"an Expire of term {term} was decided before it: {led:.2f} s into it"
                self._ending |= {(term, key): entry.index for key, _ in command.keys}

    def turned(self, node: Node, *, rests: bool) -> None:
        core = node.running.node
        if rests and self._now - self._steady[node.id] > LATEST:
            for key in map(key_of, _machine(node).times.pages.between(b"", b"")):
                lived = self._now - self._started[node.id, key]
                is_ending = self._ending.get((core.current_term, key), 0) > core.last_applied
                assert is_ending or lived <= LATEST, f"node {node.id} lets {key!r} live for {lived:.2f} s"


def _machine(node: Node) -> KvMachine:
    inner = node.running.machine.inner
    assert isinstance(inner, KvMachine)
    return inner
