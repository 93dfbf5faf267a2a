"""A world whose nodes keep a past, with limits so small that a run of a few seconds meets them all.

`past_checks.py` checks the running nodes. This module checks their starts.
"""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

import pytest

from raftnode.config import disk_space
from raftnode.config.settings import NodeSettings
from raftnode.core.errors import StorageError
from raftnode.replica import durability
from raftnode.replica.snapshots import catch_up, retention
from raftnode.storage import archive
from raftnode.storage.segment import HEAD_BYTES
from raftnode.storage.watermark import read_watermark
from raftnode.wire.past import PastLimit
from tests.simulation.damage import DamagedWorld, flip
from tests.simulation.faults import clock_jump, clock_skew, full_disk
from tests.simulation.files import Files, snapshot_index
from tests.simulation.past_checks import PastChecks
from tests.simulation.trace import Trace
from tests.simulation.world import EVENTS
from tests.support.replicas import DATA, Node

MARGIN_BYTES = 6000
"""Stands for PAST_MARGIN_BYTES. Like that, it is several segments."""


def absence(world: PastWorld) -> bool:
    """A process dies and stays down for a while, so that the others compact what it lacks."""
    running = world.running()
    if world.absent or len(running) < 3:
        return False
    node = world.rng.choice(running)
    world.cluster.kill(node)
    world.absent.add(node)
    world.cluster.clock.after(world.rng.choice([0.15, 0.3, 0.6]), world.absent.discard, node)
    return True


def wrong_boot(world: PastWorld) -> bool:
    """A machine boots with its clock far ahead, which is corrected a while later."""
    if not world.dead():
        return False
    node = world.cluster.nodes[world.rng.choice(world.dead())]
    node.set_clock(wall_offset=1e6)
    world.cluster.clock.after(world.rng.choice([0.1, 0.3, 0.6]), node.set_clock)
    return True


def low_disk(world: PastWorld) -> bool:
    """A disk's free space lies near the point where backups stop, or where the past shrinks, for a while."""
    node = world.some_node()
    disk = world.cluster.nodes[node].fs
    used = sum(len(disk.contents(path)) for path in disk.files())
    snapshot = max(Files(disk).snapshots.values(), default=0)
    spare = world.rng.choice([-2000, 0, MARGIN_BYTES - 1000, MARGIN_BYTES + 2000])
    disk.capacity_bytes = max(used + 4 * snapshot + spare, used) * 10 // 9
    world.cluster.clock.after(world.rng.choice([1.0, 3.0]), world.make_room, node)
    return True


def double_damage(world: PastWorld) -> bool:
    """An old segment and the newest snapshot of a stopped node are damaged, until its start has failed.

    The old segments may then be the only way to rebuild the state, so that start must keep them.
    """
    if not world.dead():
        return False
    node = world.cluster.nodes[world.rng.choice(world.dead())]
    world.power_off(node.id)
    world.cluster.kill(node.id)
    before = Files(node.fs)
    if not before.is_intact or not before.snapshots or world.bits[node.id].keys() & before.snapshots.keys():
        return False
    snapshot = max(before.snapshots)
    needed = before.segments_before(snapshot_index(snapshot))
    needed = [path for path in needed if path not in before.segments_before(before.start + 1)]
    if not needed:
        return False
    # A start reads the head of each segment. A snapshot's head stays intact, so only a full read finds its damage.
    bits = {world.rng.choice(needed): 0, snapshot: 8 * before.snapshots[snapshot] - 1}
    for path, bit in bits.items():
        node.fs.flip_bit(path, bit)
    node.fs.faults.clear()
    with pytest.raises(StorageError):
        node.start()
    world.cluster.kill(node.id)
    lost = [path for path in needed if path not in node.fs.files()]
    assert not lost, f"node {node.id} has removed {lost} at a start, although its snapshot is damaged"
    for path, bit in bits.items():
        node.fs.flip_bit(path, bit)
    return True


class PastWorld(DamagedWorld):
    """A `DamagedWorld` with the faults above. Each seed leaves out some causes of a cut, so that a past can last."""

    OPTION = "--past"

    def __init__(self, seed: int, events: int = EVENTS, trace: Trace | None = None) -> None:
        super().__init__(seed, events, trace)
        self.checks = self.past = PastChecks(self.cluster, self.checks.configuration_at(0), self.happened)
        self.absent: set[int] = set()
        """The nodes that must not start yet."""
        self._deleted_damage: set[int] = set()
        """The nodes whose start has deleted a damaged segment, until a later start finds the loss recorded."""
        self._pause_between_faults = self.rng.choice([0.013, 0.025, 0.05])
        self._faults |= {
            "flip": (self.rng.choice([0, 0, 10, 40]), flip),
            "absence": (150, absence),
            "double damage": (20, double_damage),
        }
        # Any four consecutive seeds have each combination of wrong clocks and small disks.
        clocks, disks = seed % 2, seed // 2 % 2
        self._faults |= {
            "clock jump": (100 * clocks, clock_jump),
            "wrong boot": (100 * clocks, wrong_boot),
            "clock skew": (6 * clocks, clock_skew),
            "full disk": (25 * disks, full_disk),
            "low disk": (45 * disks, low_disk),
        }

    def _choose_settings(self) -> NodeSettings:
        return replace(
            super()._choose_settings(),
            snapshot_entries=self.rng.choice([8, 15, 40]),
            snapshot_trailing=self.rng.choice([0, 3, 3, 10]),
            snapshot_retain=self.rng.choice([0.5, 2.0, 3600.0, 3600.0]),
            snapshot_retain_bytes=self.rng.choice([1500, 6000, 20_000, 1 << 30, 1 << 30]),
            log_cache_bytes=self.rng.choice([100, 300, 1_000_000]),
        )

    def _choose_segment_bytes(self) -> int:
        return self.rng.choice([1024, 2048])

    @contextmanager
    def _small_limits(self) -> Iterator[None]:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(archive, "ROW_BYTES", self.rng.choice([100, 600]))
            patch.setattr(archive, "STEP_BYTES", self.rng.choice([60, 300, 3000]))
            patch.setattr(catch_up, "LACKING_BYTES_MAX", self.rng.choice([1000, 6000, 1 << 30, 1 << 30]))
            patch.setattr(catch_up, "ENTRIES_AT_ONCE", self.rng.choice([1, 3, 50]))
            patch.setattr(catch_up, "WINDOW_REQUESTS", self.rng.choice([2, 16]))
            patch.setattr(disk_space, "PAST_MARGIN_BYTES", MARGIN_BYTES)
            patch.setattr(retention, "CONFIRM_SECONDS", 0.05)
            patch.setattr(retention, "REVIEW_SECONDS", 0.05)
            # On a full disk, the next attempt to write removes the segments that a review has given up.
            patch.setattr(durability, "DISK_FULL_RETRY_SECONDS", retention.REVIEW_SECONDS)
            patch.setattr(retention, "INDEXING_REST_SECONDS", 0.001)
            yield

    def run(self) -> Counter[str]:
        with self._small_limits():
            return super().run()

    def dead(self) -> list[int]:
        return [node for node in super().dead() if self.draining or node not in self.absent]

    def _fault(self) -> None:
        super()._fault()
        past = self.past
        past.has_wrong_clock = any(self.happened[fault] for fault in ("clock jump", "clock skew", "wrong boot"))
        for node in self.cluster.nodes.values():
            if node.id in self.flipped:
                past.causes[node.id].add(PastLimit.DAMAGE)
            if node.fs.capacity_bytes is not None:
                past.causes[node.id] |= {PastLimit.DISK, PastLimit.REMOVED}

    def boot(self, node: int, *, power: bool = True) -> None:
        found = self.cluster.nodes[node]
        self.power_off(node)
        archived = self._archived_segments(found)
        self._allow_unrecorded_deletion(found)
        damaged = self.bits[node].keys() & Files(found.fs).segments.keys()
        found.fs.read_to.clear()
        try:
            super().boot(node, power=power)
        except BaseException:
            self.past.past_index.pop(node, None)
            raise
        finally:
            if not damaged.issubset(found.fs.files()):
                self._deleted_damage.add(node)
        for path in archived:
            self.happened["past: segment left unread by a start"] += 1
            read = found.fs.read_to[path]
            assert read <= HEAD_BYTES, f"node {node} reads {read} bytes of the archived {path} at its start"

    def _allow_unrecorded_deletion(self, node: Node) -> None:
        """Allow the cause REMOVED if the node ended between deleting a damaged segment and recording the loss.

        The log records it only with its next sync. Before that, the files look as if the segment was deleted by hand.
        """
        if node.id not in self._deleted_damage:
            return
        files = Files(node.fs)
        oldest = next(iter(files.segments.values())).head
        if oldest is None:
            return
        if files.start < oldest.last_index:
            self.past.causes[node.id].add(PastLimit.REMOVED)
            self.happened["past: deletion of damage unrecorded"] += 1
        else:
            self._deleted_damage.remove(node.id)

    @staticmethod
    def _archived_segments(node: Node) -> list[str]:
        """Return the segments that a start does not need. With damage, it has to find out what is lost."""
        files = Files(node.fs)
        if not files.is_intact or not files.snapshots:
            return []
        compacted = snapshot_index(max(files.snapshots)) - node.settings.snapshot_trailing
        return files.segments_before(min(compacted, read_watermark(f"{DATA}/wal", node.fs).commit))
