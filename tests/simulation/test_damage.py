"""Whole clusters under faults whose running nodes find and heal damaged files."""

from collections import Counter

import pytest

from tests.simulation.damage import DamagedWorld
from tests.support.scale import DAMAGE_SEEDS, SECONDS_MAX

pytestmark = pytest.mark.timeout(SECONDS_MAX)

KINDS = ("storage.healed log", "storage.healed snapshot", "crash while healing", "refused before it healed")
EXTRA_SEEDS_MAX = 40
"""Few runs heal a snapshot, and even a new version number changes which ones do."""


@pytest.mark.long
def test_no_promise_is_broken_while_nodes_heal() -> None:
    """See damage.py and world.py for what is checked.

    A failure names its seed: python -m tests.simulation --damage --seed SEED
    """
    happened = sum((DamagedWorld(seed).run() for seed in range(DAMAGE_SEEDS)), Counter())
    for seed in range(DAMAGE_SEEDS, DAMAGE_SEEDS + EXTRA_SEEDS_MAX):
        if all(happened[kind] for kind in KINDS):
            break
        happened += DamagedWorld(seed).run()
    for kind in KINDS:
        assert happened[kind] > 0, kind
