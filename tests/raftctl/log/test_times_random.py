"""--at, --since and --until give what a plain model gives that looks at every entry, whatever the clocks did."""

import math
from random import Random

import pytest

from tests.raftctl.conftest import Cli
from tests.raftctl.past import LoggedCluster, at, shorten_spans
from tests.support.scale import CLOCK_SEEDS

FUTURE = 100 * 365 * 86_400
Times = dict[int, float | None]
"""The time of each entry by its index; None: it has none, or one in the future."""


def write_randomly(logged: LoggedCluster, rng: Random) -> tuple[Times, set[int]]:
    """Write 120 entries, 10 seconds apart, and return their times and the indexes of the commands."""
    times: Times = {}
    commands = set()
    offset: float | None = 0
    for index in range(1, 121):
        if rng.random() < (0.25 if offset != 0 else 0.02):
            offset = rng.choice([0, 0, 0, 0, None, FUTURE, -10.5, -35, 35, -300, 300, -5000])
        logged.second = None if offset is None else 10 * index + offset
        times[index] = None if offset == FUTURE else logged.second
        if (kind := rng.random()) < 0.04:
            logged.raise_level(2)
            times[index] = None
        elif kind < 0.08:
            logged.change_members()
        else:
            logged.write_at(logged.second)
            commands.add(index)
        if offset is not None and rng.random() < 0.05:
            logged.take_snapshot()
    return times, commands


def certainly_before(times: Times, second: float) -> int:
    """Return the last entry that no earlier entry contradicts, by a time after `second` or well after its own."""
    found = 0
    for index, time in times.items():
        earlier = [other for position, other in times.items() if position <= index and other is not None]
        if time is not None and max(earlier) < second and max(earlier) < time + 1:
            found = index
    return found


def certainly_after(times: Times, second: float) -> float:
    for index, time in times.items():
        later = [other for position, other in times.items() if position >= index and other is not None]
        if time is not None and min(later) > second and min(later) > time - 1:
            return index
    return math.inf


@pytest.mark.long
@pytest.mark.parametrize("seed", range(CLOCK_SEEDS))
def test_a_time_selects_what_reading_every_entry_does(
    logged: LoggedCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    rng = Random(seed)
    shorten_spans(monkeypatch, rng.choice([1, 2, 3, 7, 20]))
    logged.remembers_times = seed % 4 > 0
    times, commands = write_randomly(logged, rng)
    for _ in range(8):
        since = rng.randrange(-100, 1400) + 0.25
        until = since + rng.choice([5, 50, 500])
        before, after = certainly_before(times, since), certainly_after(times, since)
        if any(before < index < after for index in commands):
            expected = "E_AMBIGUOUS"
        else:
            expected = str(max((index for index in commands if index <= before), default="E_NOT_FOUND"))
        got = cli(f"kv export k --at {at(since)}")
        assert (got.error or got.lines[1]["value"]) == expected, (since, times)

        low, high = rng.choice([(1, 120), sorted(rng.sample(range(1, 121), 2))])
        for options, first, end in (
            (f"--since {at(since)}", before, math.inf),
            (f"--until {at(since)}", 0, after),
            (f"--since {at(since)} --until {at(until)}", before, certainly_after(times, until)),
        ):
            shown = [line["index"] for line in cli(f"log range {low} {high} {options} -o jsonl").lines]
            assert shown == [index for index in range(low, high + 1) if first < index < end], (options, times)
