"""The checks of the retained past notice a program that breaks their rules. `bugs.py` explains the form."""

import re
from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from raftnode.core import replication
from raftnode.core.log import RaftLog
from raftnode.core.messages import AppendEntriesResponse
from raftnode.core.state import RaftState
from raftnode.replica.snapshots.catch_up import CatchUp
from raftnode.replica.snapshots.retention import Retention
from raftnode.storage.archive import Archive
from raftnode.storage.snapshots import SnapshotStore
from raftnode.storage.wal_open import LogOpening
from raftnode.wire.past import PastLimit
from tests.simulation.bugs import Bug, Patch
from tests.simulation.past import PastWorld
from tests.support.scale import SECONDS_MAX

pytestmark = pytest.mark.timeout(SECONDS_MAX)

SEEDS_MAX = 60

BUGS: list[Bug] = []


def noticed_by(pattern: str, first_seed: int = 0) -> Callable[[Callable[[Patch], None]], None]:
    """Register the decorated function as a bug."""
    return lambda plant: BUGS.append(Bug(plant, pattern, first_seed))


# Disk.


@noticed_by(r"keeps \d+ bytes of the past, and its budget is", first_seed=8)
def old_snapshots_do_not_count_for_the_budget(patch: Patch) -> None:
    patch.setattr(Retention, "_snapshot_bytes", lambda self, base: 0)


@noticed_by(r"keeps \d+ bytes of the past on a low disk", first_seed=11)
def the_past_yields_only_to_a_full_disk(patch: Patch) -> None:
    patch.setattr(Retention, "_spare_bytes", lambda self: float("inf"))


# Memory.


@noticed_by(r"caches \d+ bytes of durable entries")
def the_cache_evicts_only_applied_entries(patch: Patch) -> None:
    def trim_cache(state: RaftState) -> None:
        if state.log.cached_bytes > state.config.log_cache_bytes_max:
            state.log._evict(min(state.applied_index, state.log.stable_index))

    patch.setattr(replication, "trim_cache", trim_cache)
    patch.setattr(RaftLog, "evict", lambda log: None)


# Bytes sent and read.


@noticed_by(r"feeds its archive to node \d+, whose log is empty", first_seed=14)
def a_new_member_is_fed_the_archive(patch: Patch) -> None:
    real = CatchUp.handle_answer

    def handle_answer(self: CatchUp, peer: int, response: AppendEntriesResponse) -> None:
        if not response.success:
            response = replace(response, last_log_index=response.last_log_index or 1)
        real(self, peer, response)

    patch.setattr(CatchUp, "handle_answer", handle_answer)


@noticed_by(r"feeds its archive to node \d+, which lacks \d+ bytes")
def a_member_is_fed_the_archive_however_much_it_lacks(patch: Patch) -> None:
    patch.setattr(CatchUp, "_lacks_too_much", lambda self, place: False)


@noticed_by(r"a snapshot, although it has entry \d+ and lacks only", first_seed=14)
def a_member_that_lacks_little_gets_a_snapshot(patch: Patch) -> None:
    patch.setattr(CatchUp, "_lacks_too_much", lambda self, place: True)


@noticed_by(r"reads \d+ bytes of the archived .* at its start")
def a_start_reads_the_archive(patch: Patch) -> None:
    patch.setattr(LogOpening, "_pass_archived", lambda self, live: live[0])


# Truth.


@noticed_by(r"has removed .* at a start, although its snapshot is damaged")
def a_start_drops_damaged_segments_without_verifying_the_snapshot(patch: Patch) -> None:
    patch.setattr(SnapshotStore, "verified_index", SnapshotStore.newest_index)


@noticed_by(r"has archived .*, which is not committed", first_seed=18)
def a_scan_trusts_an_entry_before_it_is_committed(patch: Patch) -> None:
    real = Archive._advance

    def advance(self: Archive, scan: Any) -> None:
        real(self, scan)
        scan.final_index = max(scan.final_index, scan.state.last_index)

    patch.setattr(Archive, "_advance", advance)


@noticed_by(r"says that its past begins at \d+, but it has no such snapshot")
def the_snapshot_of_a_base_is_not_pinned(patch: Patch) -> None:
    def pin(self: Retention, bases: Any) -> None:
        self._pinned = list(dict.fromkeys(bases))
        self._drop_removed()

    patch.setattr(Retention, "_pin", pin)


@noticed_by(r"does not report that its past was cut")
def a_cut_has_no_event(patch: Patch) -> None:
    patch.setattr(Retention, "_report", lambda self, limit, reason: None)


@noticed_by(r"blames a cut of its past on the damage")
def a_low_disk_is_reported_as_damage(patch: Patch) -> None:
    real = Retention._note_cut

    def note_cut(self: Retention, oldest: Any, cause: PastLimit) -> None:
        real(self, oldest, PastLimit.DAMAGE if cause is PastLimit.DISK else cause)

    patch.setattr(Retention, "_note_cut", note_cut)


@pytest.mark.long
@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.plant.__name__)
def test_a_planted_bug_is_noticed_by_its_check(bug: Bug, monkeypatch: Patch) -> None:
    bug.plant(monkeypatch)
    seed, said = first_noticed(bug.first_seed)
    print(f"seed {seed}: {said}"[:500])
    assert re.search(bug.noticed, said), f"seed {seed}, noticed by another check: {said}"


def first_noticed(first_seed: int) -> tuple[int, str]:
    """Return the first seed that a check ends, and what the check says."""
    for seed in range(first_seed, first_seed + SEEDS_MAX):
        try:
            PastWorld(seed).run()
        except AssertionError as error:
            return seed, str(error)
    raise LookupError(f"{SEEDS_MAX} seeds noticed nothing")
