"""Whole clusters under faults whose clients have certificates, and one of them wants more than it may have."""

import pytest

from tests.simulation.world import World
from tests.support.scale import CALLER_SEEDS, SECONDS_MAX

pytestmark = pytest.mark.timeout(SECONDS_MAX)


@pytest.mark.long
def test_what_is_denied_is_never_in_a_log_and_everybody_else_goes_on_as_before() -> None:
    """See intruder.py for the rules; every other promise is checked as in the runs without callers.

    A failure names its seed: python -m tests.simulation --callers --seed SEED
    """
    happened = World(0, with_callers=True).run()
    for seed in range(1, CALLER_SEEDS):
        happened += World(seed, with_callers=True).run()
    for kind in (
        *("denied: other key", "denied: other read", "denied: session", "denied: right"),
        *("intruder: own key written", "put: ok", "get: ok", "pipelined: ok"),
    ):
        assert happened[kind] > 0, kind
