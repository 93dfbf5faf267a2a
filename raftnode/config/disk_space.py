"""When a disk is low: the one rule for `doctor`, the scheduled backups, the retained past and held entries.

    free space   0 ......... reserve ......... + 4 snapshots ......... + margin ......... all of the disk
                      doctor warns      backups stop           the past is gone    the past shrinks

The job of the backups runs without this package. It has a copy of its part, which a test compares.
"""

from typing import Final

RESERVE_BYTES_MAX: Final = 10 << 30
BACKUP_SNAPSHOTS: Final = 4
"""A backup needs its own size, and the node three times that: for the snapshot, and for the log until the next one."""

PAST_MARGIN_BYTES: Final = 256 << 20
"""For what is written before the past has yielded, and for the rest of a segment, which is freed only as a whole."""


def reserve_bytes(disk_bytes: int) -> int:
    """Return how much of a disk should stay free. With less, the disk is low."""
    return min(disk_bytes // 10, RESERVE_BYTES_MAX)


def is_low(free_bytes: int, disk_bytes: int) -> bool:
    """Return whether a disk is nearly full."""
    return free_bytes < reserve_bytes(disk_bytes)


def spare_bytes(free_bytes: int, disk_bytes: int, snapshot_bytes: int) -> int:
    """Return how much more the past may take. If that is negative, the past must free as much."""
    return free_bytes - reserve_bytes(disk_bytes) - BACKUP_SNAPSHOTS * snapshot_bytes - PAST_MARGIN_BYTES
