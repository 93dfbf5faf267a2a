"""What a part of the replica is built from, without a replica: a core, a clock, a desk, and the answers on it."""

import random
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from typing import Any, cast

from raftnode import MemStorage, RaftConfig, RaftNode
from raftnode.config.memory_budget import memory_budget
from raftnode.config.settings import NodeSettings
from raftnode.core.membership import make_configuration
from raftnode.core.types import EntryKind, NodeId
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.sessions.machine import Applied, SessionMachine
from raftnode.replica.committed_log import CommittedLog
from raftnode.replica.component import ReplicaContext
from raftnode.replica.durability import Durability
from raftnode.replica.freshness import Freshness
from raftnode.replica.leadership.connectivity import Connectivity
from raftnode.replica.leadership.failure_detector import FailureDetector
from raftnode.replica.leadership.leadership_transfer import TransfereePicker, Transfers
from raftnode.replica.levels import Levels
from raftnode.replica.membership.address_book import AddressBook
from raftnode.replica.membership.admission import Admission
from raftnode.replica.membership.member_quotas import MemberQuotas
from raftnode.replica.membership.write_gate import WriteGate
from raftnode.replica.process import Process
from raftnode.replica.reporting.events import EventLog
from raftnode.replica.requests.expiry import Expiry
from raftnode.replica.requests.queued import PendingAdminRequests
from raftnode.replica.requests.quota import Quota
from raftnode.replica.requests.replies import Replies
from raftnode.replica.requests.unapplied import UnappliedWrites
from raftnode.replica.timers import Timers
from raftnode.storage.data_dir import NodeIdentity
from raftnode.storage.wal import Wal
from raftnode.wire.client import Answer, MemberAction, MemberOperation
from raftnode.wire.details import COUNTERS
from raftnode.wire.peer import PeerRequest, PeerResponse, encode_member_context
from tests.support.filesystem import SimulatedFilesystem

SETTINGS = NodeSettings(request_timeout=10.0, no_leader_timeout=3.0, election_timeout_max=2.0)


@dataclass
class Desk:
    """A transport that keeps what clients are told."""

    answers: list[tuple[Hashable, Answer]] = field(default_factory=list)
    slow: set[Hashable] = field(default_factory=set)
    """The clients that read nothing."""
    refusals: list[str] = field(default_factory=list)

    def count_refusal(self, limit):
        self.refusals.append(limit)

    def answer(self, client: Hashable, answer: Answer) -> None:
        self.answers.append((client, answer))

    def flush(self) -> None:
        """Answers are not buffered here."""

    def is_writable(self, client: Hashable) -> bool:
        return client not in self.slow

    def caller(self, client: Hashable) -> None:
        return None

    def send_request(self, peer: NodeId, message: PeerRequest) -> bool:
        return True

    def send_response(self, peer: NodeId, message: PeerResponse) -> None:
        raise AssertionError("no peer has asked")

    def set_members(self, addresses: dict[NodeId, str]) -> None:
        raise AssertionError("a part does not set members")

    def take(self) -> list[tuple[Hashable, Answer]]:
        """Return the answers since the last call."""
        taken, self.answers = self.answers, []
        return taken


@dataclass
class Disk:
    """Stands for the durability of a log: all that the parts ask is whether there is room."""

    full: bool = False
    cannot_store: str = ""
    level: int = 1

    def promise_level(self, level: int) -> None:
        self.level = max(self.level, level)


def home_of(
    node: RaftNode, clock: Callable[[], float] = lambda: 0.0, transport: Any = None, cluster_name: str = "demo"
) -> ReplicaContext:
    """Return the surroundings of a core, of which the others are n2 at h2:1 and so on."""
    voters = node.configuration.voters or (1,)
    contexts = {voter: encode_member_context(f"n{voter}", f"h{voter}:1") for voter in voters}
    configuration = make_configuration(list(voters), contexts=contexts)
    own = node.node_id
    identity = NodeIdentity(
        1, "cluster", cluster_name, own, f"n{own}", "instance", f"h{own}:1", "voter", configuration, ""
    )
    events = EventLog("n1", 1, 1, lambda: 0.0)
    address_book = AddressBook(identity, node)
    return ReplicaContext(
        node,
        SETTINGS,
        clock,
        address_book,
        events,
        Timers(),
        transport or Desk(),
        dict.fromkeys(COUNTERS, 0),
        lambda: 0.0,
    )


class Parts:
    """A core of `voters` (this is node 1), and what the parts get handed in."""

    def __init__(self, voters: int = 1, node: RaftNode | None = None, cluster_name: str = "demo") -> None:
        """`node`: use this core, which runs already."""
        self.now = 100.0
        if node is None:
            peers = tuple(range(2, voters + 1))
            node = RaftNode(RaftConfig(node_id=1, peers=peers), MemStorage(), clock=self.clock)
            node.restore()
        self.node = node
        self.machine = SessionMachine(KvMachine())
        self.log = CommittedLog(node, Wal.open("/wal", SimulatedFilesystem()))
        """Its archive is empty."""
        self.desk = Desk()
        self.disk = Disk()
        self.context = home_of(self.node, self.clock, self.desk, cluster_name)
        self.address_book, self.events, self.timers = (
            self.context.address_book,
            self.context.events,
            self.context.timers,
        )
        self.replies = Replies(self.context)
        admission = Admission(self.address_book.identity, {}, lambda node, instance: None)
        self.expiry = Expiry(unapplied=UnappliedWrites(), **self.handed_in("machine", "durability"))
        self.levels = Levels(admission=admission, has_snapshot=lambda: False, **self.handed_in("machine", "durability"))
        self.freshness = Freshness(rng=random.Random(0), **self.handed_in("durability"))
        self.gate = WriteGate(self.context, process=Process())
        quotas = MemberQuotas(self.context, process=Process(), own_bytes=0)
        self.quota = Quota(self.context, machine=self.machine, members=quotas, budget=memory_budget(SETTINGS, 0))
        self.connectivity = Connectivity(self.context)
        for peer in self.node.configuration.members():
            if peer != self.node.node_id:
                self.connectivity.opened(peer)
        self.failure_detector = FailureDetector(
            sent_to=lambda peer: (0, 0), connected=self.connectivity.connected, **self.handed_in("durability")
        )
        self.transferees = TransfereePicker(
            self.context, failure_detector=self.failure_detector, connectivity=self.connectivity
        )
        self.transfers = Transfers(self.context)
        self.admin_requests = PendingAdminRequests(**self.handed_in("failure_detector", "replies"))

    def clock(self) -> float:
        """Return the time, which only `wait` moves."""
        return self.now

    def handed_in(self, *names: str) -> dict[str, Any]:
        """Return the home and these other arguments for a part."""
        own = (
            "machine",
            "log",
            "levels",
            "quota",
            "gate",
            "freshness",
            "expiry",
            "replies",
            "failure_detector",
            "transferees",
            "transfers",
            "admin_requests",
        )
        every = {name: getattr(self, name, None) for name in own}
        every |= {
            "shown": lambda _, events: events,
            "durability": cast(Durability, self.disk),
        }
        return {"context": self.context, **{name: every[name] for name in names}}

    def lead(self) -> None:
        """Let the only voter elect itself and apply what opens its term."""
        self.wait(5.0)
        self.node.tick()
        self.commit()

    def commit(self) -> list[tuple[Any, Applied | None]]:
        """Apply what is committed; return each entry with what it came to."""
        applied: list[tuple[Any, Applied | None]] = []
        while not (ready := self.node.take_ready()).is_empty():
            for entry in ready.committed_entries:
                command = entry.kind is EntryKind.COMMAND
                applied.append((entry, self.machine.apply(entry.index, entry.data) if command else None))
                self.node.advance_applied(entry.index)
        return applied

    def wait(self, seconds: float) -> None:
        """Let time pass, and ring what is due."""
        self.now += seconds
        self.timers.expire(self.now)


HANDED_IN = ("admin_requests", "durability", "quota", "replies", "transferees")


ADD = [MemberOperation(MemberAction.ADD_LEARNER, 0, "n2", "h2:1")]
