"""Scales a node's limits in bytes down, because a simulated log has only a few kilobytes."""

import math
import random
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from unittest import mock

from raftnode.replica.snapshots import compaction, snapshot_transfer
from raftnode.replica.snapshots.compaction import Compaction

TRAILING_LIMIT = "trailing entries cut by their bytes"
HELD_LIMIT = "hold ended by its bytes"


@contextmanager
def small_limits(seed: int, happened: Counter[str]) -> Iterator[None]:
    """Send snapshots in many chunks, and draw the limits of the compaction. Count how often these are reached."""
    rng = random.Random(f"limits {seed}")
    with (
        mock.patch.object(snapshot_transfer, "CHUNK_BYTES", 400),
        mock.patch.multiple(
            compaction,
            TRAILING_BYTES=rng.choice([100, 600, compaction.TRAILING_BYTES]),
            BYTES_PER_TRAILING_ENTRY=rng.choice([0, 20]),
            HELD_BYTES=rng.choice([100, 600, compaction.HELD_BYTES]),
            HELD_SNAPSHOTS=rng.choice([0, 0, 1]),
        ),
        _counting("_trailing_start", "TRAILING_BYTES", happened, TRAILING_LIMIT),
        _counting("_can_hold", "HELD_BYTES", happened, HELD_LIMIT),
    ):
        yield


def _counting(method: str, limit: str, happened: Counter[str], kind: str):
    """Return a patch that counts the calls of a method whose result would differ without the limit."""
    real = getattr(Compaction, method)

    def counted(self: Compaction, argument: int):
        result = real(self, argument)
        with mock.patch.object(compaction, limit, math.inf):
            happened[kind] += result != real(self, argument)
        return result

    return mock.patch.object(Compaction, method, counted)
