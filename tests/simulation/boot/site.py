"""Machines with disks and cluster files, the network between them, and the clusters that they have formed.

Each cluster id has a `Cluster` of its own, because node ids, terms and indexes mean nothing outside it. All share one
clock, and a node reaches whatever listens at the address that it dials.
"""

import itertools
import math
import random
from collections import Counter
from collections.abc import Callable, Mapping
from pathlib import Path

from msgspec.structs import replace

from raftnode import __version__
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.config.settings import NodeSettings
from raftnode.core.messages import InstallSnapshotRequest
from raftnode.daemon.network.links import RECONNECT_FIRST, RECONNECT_MAX, REMOVED_PAUSE
from raftnode.replica.replica import Replica
from raftnode.storage.data_dir import NodeIdentity
from raftnode.testing import Clock
from raftnode.wire.client import UNKNOWN, Answer, AnyRequest, ErrorCode, Failed
from raftnode.wire.hello import PROTOCOL_VERSION, REJECT_REMOVED, Hello, Waiting
from tests.simulation.boot.story import Listing
from tests.simulation.boot.tasks import Future, Tasks
from tests.support.filesystem import SimulatedFilesystem
from tests.support.replicas import CLUSTER_NAME, Cluster, Frame, Node, address_of

SETTINGS = NodeSettings(
    heartbeat_interval=0.15,
    election_timeout_min=0.5,
    election_timeout_max=1.0,
    snapshot_entries=6,
    snapshot_trailing=1,
    snapshot_retain=0,
)
"""Snapshots are frequent, so that a member that was away misses changes of the members."""

STALL_SECONDS = 5.0
"""The longest time that a packet or a step takes."""

OUTSIDE = ""
"""The machine of the operator and the client, which reaches all others."""

REFUSED = "connection refused"
"""The result of a call that no node has received."""
LOST = "no answer"
"""The result of a call that a node may have received."""


class Machine:
    """A machine, and what runs on it: a node with data, a waiting node, or nothing."""

    def __init__(self, name: str, fs: SimulatedFilesystem, file: ClusterFile) -> None:
        self.name, self.fs, self.file = name, fs, file
        self.address = address_of(int(name[1:]))
        self.identity: NodeIdentity | None = None
        """That of its data directory; None: it has no data."""
        self.formatted_at = self.dialed_at = -math.inf
        self.settings = SETTINGS
        self.no_snapshot_before = -math.inf
        """Until then, the snapshots that are sent to it do not arrive."""
        self.has_seen_data = False
        """Whether a node with data has answered or dialed its last process while that waited."""
        self.tasks: Tasks | None = None
        """Those of its process; None: none runs."""
        self.node: Node | None = None
        self.reject: Callable[[Hello], Waiting] | None = None
        """Answers at the port of a waiting node."""


class Site:
    def __init__(self, seed: int, kinds: Mapping[str, str], first: Listing) -> None:
        self.rng = random.Random(seed)
        self.clock = Clock(1000.0)
        self.kinds = kinds
        self.machines: dict[str, Machine] = {}
        self.clusters: dict[str, FormedCluster] = {}
        self.blocked: set[tuple[str, str]] = set()
        """(source, target) pairs between which packets vanish."""
        self.undialable: set[tuple[str, str]] = set()
        """(source, target) pairs between which only new connections fail."""
        self.is_calm = False
        """Whether the faults have stopped. Until then, some packets and steps take long."""
        self.happened: Counter[str] = Counter()
        self.trace: list[str] = []
        for name in kinds:
            self.machines[name] = Machine(name, self.new_disk(), self.file_of(first))
        self.at_address = {machine.address: machine for machine in self.machines.values()}

    def note(self, what: str, detail: object = "") -> None:
        """Count something that has happened, and add it to the trace."""
        self.happened[what] += 1
        self.trace.append(f"{self.clock.now - 1000:8.3f} {what} {detail}")

    def new_disk(self) -> SimulatedFilesystem:
        return SimulatedFilesystem(self.rng.getrandbits(32))

    def file_of(self, listing: Listing) -> ClusterFile:
        nodes = [
            ClusterNode(number, name, address_of(int(name[1:])), None, self.kinds[name])
            for number, name in enumerate(listing, 1)
        ]
        return ClusterFile(Path("cluster.toml"), CLUSTER_NAME, "derived", "", tuple(nodes))

    def delay(self) -> float:
        """Return how long a packet or a step takes."""
        if not self.is_calm and self.rng.random() < 0.06:
            return self.rng.uniform(0.0, self.rng.choice((1.0, 1.0, 1.0, STALL_SECONDS)))
        return self.rng.uniform(0.001, 0.02)

    def connects(self, source: str, target: str) -> bool:
        way = (source, target)
        return not (way in self.undialable or way in self.blocked or way[::-1] in self.blocked)

    def holders(self, cluster_id: str) -> dict[int, Machine]:
        """Return the machines that have data of a cluster, by their node ids."""
        machines = self.machines.values()
        return {m.identity.node_id: m for m in machines if m.identity and m.identity.cluster_id == cluster_id}

    # Calls.

    def call(self, source: str, address: str, request: AnyRequest, timeout: float, cluster_id: str = "") -> Future:
        """Send a request on a new connection. The result is an answer, a `Waiting`, REFUSED or LOST.

        A request that is on its way arrives even if its sender has been killed or has given up.
        """
        result, target = Future(), self.at_address[address]
        process = target.tasks

        def reply(answer: object) -> None:
            if (target.name, source) not in self.blocked:
                self.clock.after(self.delay(), result.set, answer)

        def arrive() -> None:
            if target.tasks is not process:
                reply(LOST)
            elif target.reject is not None:
                reply(target.reject(Hello(PROTOCOL_VERSION)))
            elif target.node is None or cluster_id not in ("", target.identity.cluster_id):
                reply(REFUSED)
            else:
                target.node.cluster.serve(target.node, request, reply)

        if self.connects(source, target.name):
            self.clock.after(self.delay(), arrive)
        self.clock.after(timeout, result.set, LOST)
        return result

    async def call_leader(
        self, source: str, address: str, request: AnyRequest, timeout: float, cluster_id: str
    ) -> Answer | str:
        """Follow redirections, and repeat a request that had no effect, as `Dispatcher.call_leader()` does."""
        deadline, answer = self.clock.now + timeout, REFUSED
        while self.clock.now < deadline:
            answer = await self.call(source, address, request, deadline - self.clock.now, cluster_id)
            if isinstance(answer, Waiting):
                return REFUSED
            if not isinstance(answer, Failed) or answer.outcome == UNKNOWN:
                break
            if answer.code is ErrorCode.NOT_LEADER:
                address = answer.leader_address or address
            elif not answer.code.is_temporary:
                break
            await Tasks(self.clock).sleep(0.1)
        return answer


class FormedCluster(Cluster):
    """The nodes with one cluster id. They dial addresses, with the pauses of `PeerLink`."""

    def __init__(self, site: Site) -> None:
        super().__init__(0, seed=site.rng.getrandbits(32), settings=SETTINGS, clock=site.clock)
        self._site = site
        self.names: dict[int, str] = {}
        """The machine of each node."""
        self._pauses: dict[tuple[int, int], float] = {}
        self._calls = itertools.count(1)
        self.network.drop = self._is_blocked

    def serve(self, node: Node, request: AnyRequest, reply: Callable[[object], None]) -> None:
        """Give a request to a node, on a connection of its own."""
        client = self.client(f"call {next(self._calls)}")

        def end(result: object) -> None:
            self.clients = [other for other in self.clients if other is not client]
            reply(result)

        client.on_answer, client.on_lost = end, lambda request_id: end(LOST)
        client.send(node.id, replace(request, id=client.next_id()))

    def dial(self, node: Node, peer: int, boot: int) -> None:
        if node._boot != boot or node.replica is None or node.links.get(peer, True):
            return
        node.rejections.clear()
        if self._reaches(node, node.replica, peer) and self._shake_hands(node, node.replica, peer):
            self._pauses.pop((node.id, peer), None)
            return
        code = node.rejections[-1].code if node.rejections else ""
        node.guard(lambda replica: replica.peer_unreachable(peer, code or REFUSED, code))
        node.schedule_turn(0.0)
        pause = REMOVED_PAUSE if code == REJECT_REMOVED else self._pauses.get((node.id, peer), RECONNECT_FIRST)
        self._pauses[node.id, peer] = min(2 * pause, RECONNECT_MAX)
        self.clock.after(pause * self.rng.uniform(0.5, 1.0), self.dial, node, peer, boot)

    def _reaches(self, node: Node, replica: Replica, peer: int) -> bool:
        """Return whether `peer` listens at its address. A node that waits there gets the Hello."""
        target = self._site.at_address.get(replica.address_book.address_of(peer))
        if target is None or not self._site.connects(self.names[node.id], target.name):
            return False
        target.dialed_at = self.clock.now
        if target.reject is not None:
            me = replica.address_book.identity
            hello = Hello(
                PROTOCOL_VERSION,
                me.cluster_id,
                me.node_id,
                me.instance_id,
                peer,
                cluster_name=CLUSTER_NAME,
                version=__version__,
            )
            target.has_seen_data = True
            target.reject(hello)
        return target.node is not None and target.node is self.nodes.get(peer)

    def _is_blocked(self, frame: Frame) -> bool:
        way = (self.names[frame.source], self.names[frame.target])
        is_slow = self.clock.now < self._site.machines[way[1]].no_snapshot_before
        if is_slow and isinstance(frame.message, InstallSnapshotRequest):
            self._site.happened["snapshot held up"] += 1
            return True
        if way not in self._site.blocked:
            return False
        self._site.happened["frame blocked" if way[::-1] in self._site.blocked else "frame blocked one way"] += 1
        return True
