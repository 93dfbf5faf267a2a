"""Durations that are forgotten after a while."""

from raftnode.replica.durability import SYNC_TIMES_WINDOW_S, RecentDurations


def test_what_took_long_is_forgotten_soon() -> None:
    """A disk that was slow for a minute is not slow for ever, and one that was fast for a month can become slow."""
    now = 0.0
    recent = RecentDurations(lambda: now)
    recent.add(1.0)
    now = SYNC_TIMES_WINDOW_S
    recent.add(2.0)
    assert (recent.total().count, recent.total().sum_us, recent.total().max_us) == (2, 3_000_000, 2_000_000)
    now = 2 * SYNC_TIMES_WINDOW_S
    assert recent.total().max_us == 2_000_000
    assert recent.total().count == 1
    now = 4 * SYNC_TIMES_WINDOW_S
    assert recent.total().count == 0
