"""A world in which bits flip in the files of running nodes, leaders included, and power fails while they heal.

A node that ends before it has healed must refuse to start and name the damaged file. The world then flips that bit
back, and the node must start with everything that it had: so healing has lost nothing else. At the end, every running
node must have healed all of its damage.
"""

from collections import Counter, defaultdict
from dataclasses import replace

from raftnode.storage.snapshot_file import SnapshotDamaged
from raftnode.storage.wal import WalDamaged
from tests.simulation.faults import FAULTS
from tests.simulation.files import parse_segment
from tests.simulation.trace import Trace
from tests.simulation.world import EVENTS, World
from tests.support.replicas import Node

WHOLE_LOG_BYTES = 1_000_000
"""No run writes this much, so a cache of this size keeps every unapplied entry."""


def flip(world: DamagedWorld) -> bool:
    """A bit flips in a segment or a snapshot of a running node."""
    # A node that has just started has entries that are neither applied nor in memory. It could not heal those.
    running = [node for node in world.running() if world.cluster.replica(node).node.last_applied >= world.loaded[node]]
    if not running:
        return False
    node = world.cluster.nodes[world.rng.choice(running)]
    ending = world.rng.choice([".wal", ".snap"])
    paths = [path for path in node.fs.files() if path.endswith(ending) and path not in world.bits[node.id]]
    if not paths:
        return False
    path = world.rng.choice(paths)
    # Not in the zeros after the last batch: they are overwritten, and then the bit cannot be flipped back.
    bit = world.rng.randrange(8 * len(node.fs.contents(path).rstrip(b"\0")))
    if ending == ".wal" and _may_need_from_disk(node, path, bit // 8):
        return False
    world.checks.keep_uncommitted(node)
    node.fs.flip_bit(path, bit)
    world.bits[node.id][path] = bit
    world.flipped.add(node.id)
    return True


def _may_need_from_disk(node: Node, path: str, offset: int) -> bool:
    """Return whether a byte is in a batch with unapplied entries that the cache may evict. A node cannot heal those."""
    if node.settings.log_cache_bytes >= WHOLE_LOG_BYTES:
        return False
    for placed in parse_segment(node.fs.contents(path)).batches:
        if placed.offset <= offset < placed.offset + placed.size:
            return any(entry.index > node.running.node.last_applied for entry in placed.batch.entries)
    return False


def crash_while_healing(world: DamagedWorld) -> bool:
    """A node that has found damage loses power at one of its next changes to the disk."""
    healing = [node for node in world.running() if world.cluster.replica(node).healer.damage]
    if healing:
        disk = world.cluster.nodes[world.rng.choice(healing)].fs
        disk.crash_at = disk.changes + world.rng.randint(1, 20)
    return bool(healing)


class DamagedWorld(World):
    """A `World` whose nodes scrub often, with the two faults above instead of the other kinds of bit rot."""

    OPTION = "--damage"

    def __init__(self, seed: int, events: int = EVENTS, trace: Trace | None = None) -> None:
        super().__init__(seed, events, trace)
        self.bits: defaultdict[int, dict[str, int]] = defaultdict(dict)
        """For each node, the bit that was flipped in each file. The file may have been healed since."""
        self.loaded: Counter[int] = Counter()
        """For each node, the last entry of its log at its last start."""
        others = {kind: fault for kind, fault in FAULTS.items() if not kind.endswith(" rot")}
        self._faults = others | {"flip": (90, flip), "crash while healing": (40, crash_while_healing)}
        # At this rate, a scrub takes long enough for the files to change under it.
        settings = replace(self.cluster.settings, scrub_interval=self.rng.choice([0.05, 0.3]), scrub_rate=1 << 20)
        self.cluster.settings = settings
        for node in self.cluster.nodes.values():
            node.settings = settings
            node.running.configure(settings)

    def boot(self, node: int, *, power: bool = True) -> None:
        found = self.cluster.nodes[node]
        try:
            super().boot(node, power=power)
        except (WalDamaged, SnapshotDamaged) as error:
            if error.file not in self.bits[node]:
                raise
            self.happened["refused before it healed"] += 1
            self.cluster.kill(node)
            found.fs.flip_bit(error.file, self.bits[node].pop(error.file))
            self.boot(node, power=power)
        self.loaded[node] = found.running.node.last_log_index

    def _check(self) -> None:
        cluster = self.cluster
        cluster.run_for(2 * cluster.settings.scrub_interval)
        members = sorted(cluster.nodes.keys() & cluster.replica(cluster.leader()).node.configuration.members())
        cluster.run_until(lambda: not any(cluster.replica(node).healer.damage for node in members), 60.0, "healing")
        super()._check()
        for node in members:
            for record in cluster.replica(node).events.after("", "storage.*", limit=100_000)[0]:
                self.happened[f"{record.type} {record.data.get('kind', '')}".strip()] += 1
            # Not `boot()`: every member must start with its files as they are.
            cluster.crash(node)
            cluster.restart(node)
