"""Whole clusters under faults whose nodes have priorities, and whose operator drains voters."""

import pytest

from tests.simulation.world import World
from tests.support.scale import MAINTENANCE_SEEDS, SECONDS_MAX

pytestmark = pytest.mark.timeout(SECONDS_MAX)


@pytest.mark.long
def test_no_promise_is_broken_while_voters_are_drained() -> None:
    """See world.py for what is checked.

    A failure names its seed: python -m tests.simulation --maintenance --seed SEED
    """
    happened = World(0, with_maintenance=True).run()
    for seed in range(1, MAINTENANCE_SEEDS):
        happened += World(seed, with_maintenance=True).run()
    assert happened["drain made"] > 0
    assert happened["undrain made"] > 0
