"""Which backups `snapshot save --keep` removes if the clock jumps and returns."""

import random
from collections.abc import Sequence
from pathlib import Path

import pytest

from raftctl.snapshots.rotation import Backups
from tests.raftctl.data_dirs import log_entries, make_snapshot
from tests.support.fake_node import CLUSTER_ID
from tests.support.scale import BACKUP_CLOCK_SEEDS

HOUR, YEAR = 3600.0, 365 * 86400.0


def kept_after_each(folder: Path, keep: int, errors: Sequence[float]) -> list[set[int]]:
    """Save a backup every ten minutes, with these errors of the clock. Backup N has N entries."""
    (folder / "backups").mkdir()
    backups = Backups(str(folder / "backups"), "demo", CLUSTER_ID, keep)
    files: dict[int, str] = {}
    kept = []
    for number, error in enumerate(errors, 1):
        files[number] = backups.new_file(1.8e9 + number * 601 + error)
        Path(make_snapshot(folder / str(number), log_entries(number), CLUSTER_ID).path).rename(files[number])
        assert backups.remove_old(files[number], number)[1] is None
        kept.append({each for each, file in files.items() if Path(file).exists()})
    return kept


def test_backups_from_the_future_are_removed_first(tmp_path: Path) -> None:
    assert kept_after_each(tmp_path, 3, [YEAR, YEAR, 0, 0, 0])[-1] == {3, 4, 5}


def test_of_the_backups_with_later_names_the_one_with_the_fewest_entries_is_removed_first(tmp_path: Path) -> None:
    assert kept_after_each(tmp_path, 2, [YEAR, 0, -YEAR])[-1] == {2, 3}


@pytest.mark.parametrize("seed", range(BACKUP_CLOCK_SEEDS))
def test_the_last_backups_stay_when_the_clock_is_right_again(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    keep, errors = rng.randint(1, 4), []
    for _ in range(rng.randint(1, 3)):
        errors += [0.0] * rng.randint(0, 3) + [rng.choice([YEAR, HOUR, -HOUR, -YEAR])] * rng.randint(1, 4)
    kept = kept_after_each(tmp_path, keep, [*errors, *[0.0] * keep])
    for number, found in enumerate(kept, 1):
        assert (max(found), len(found)) == (number, min(number, keep))
    assert kept[-1] == set(range(len(errors) + 1, len(kept) + 1))


def test_backups_with_later_names_and_more_entries_keep_their_place(tmp_path: Path) -> None:
    """The new one comes from a member that lags, on a machine whose clock is behind."""
    kept_after_each(tmp_path, 4, [-YEAR, 0, 0, 0])
    backups = Backups(str(tmp_path / "backups"), "demo", CLUSTER_ID, 4)
    oldest = min((tmp_path / "backups").iterdir())
    assert backups.rotation(backups.new_file(1.8e9), 1).old == [str(oldest)]
