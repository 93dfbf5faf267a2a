"""The states of nodes of two versions never differ, and an older one never leads where later commands were used."""

from collections import Counter

import pytest

from tests.simulation.mixed import MixedVersions
from tests.support.scale import MIXED_SEEDS

pytestmark = pytest.mark.usefixtures("future_levels")


@pytest.mark.long
def test_nodes_of_two_versions_restarted_at_any_moment_stay_equal() -> None:
    """Each run checks every machine's answers, and that no older version gets what it cannot read."""
    happened: Counter[str] = Counter()
    for seed in range(MIXED_SEEDS):
        try:
            happened += MixedVersions(seed, voters=3 + 2 * (seed % 2)).run()
        except Exception as error:
            error.add_note(f"MixedVersions(seed={seed}, voters={3 + 2 * (seed % 2)})")
            raise
    assert min(happened[kind] for kind in ("raised", "race", "old-member", "start refused", "rejected: version"))
    assert happened["applied by an older version"]
