"""Whole clusters under faults that keep a past, within its bounds on disk, memory and bytes sent."""

import pytest

from tests.simulation.past import PastWorld
from tests.simulation.runs import run_seeds
from tests.support.scale import PAST_SEEDS, SECONDS_MAX

pytestmark = pytest.mark.timeout(SECONDS_MAX)

AIMS = (
    *(f"cut by {cause}" for cause in ("budget", "disk", "clock", "damage")),
    *(f"snapshot sent, {reason}" for reason in ("empty log", "short archive", "lacks too much")),
    "entries sent from the archive",
    "archived entries read",
    "base loaded",
    "looked at on a low disk",
    "segment left unread by a start",
)


@pytest.mark.long
def test_the_past_is_true_and_stays_within_its_bounds() -> None:
    """See past.py and past_checks.py for what is checked. A failure names its seed and how to replay it."""
    summary = run_seeds(range(PAST_SEEDS), kind=PastWorld)
    aims = {"double damage", *(f"past: {aim}" for aim in AIMS)}
    # A few seeds may miss a rare aim, so a short run continues until it has reached them all.
    while (missed := [aim for aim in aims if not summary.happened[aim]]) and summary.seeds < 60:
        summary.add(run_seeds([summary.seeds], kind=PastWorld))
    assert not summary.failures, f"{len(summary.failures)} of {summary.seeds} seeds failed; one: {summary.failures[0]}"
    assert not missed


def test_a_start_may_crash_between_deleting_a_damaged_segment_and_recording_that() -> None:
    """A recorded story: the next start finds no damage, so it reports that the segment was removed."""
    world = PastWorld(396, events=1100)
    world.run()
    assert world.happened["past: deletion of damage unrecorded"]
    assert world.happened["past: cut by removed"]
