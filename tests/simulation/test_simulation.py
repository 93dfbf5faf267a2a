"""Whole nodes under random faults: every history is linearizable, members end equal, no request waits forever.

A failure names its seed and how to replay it.
"""

import pytest

from tests.simulation.limits import HELD_LIMIT, TRAILING_LIMIT
from tests.simulation.runs import Summary, run_everywhere, run_seeds
from tests.simulation.world import EVENTS
from tests.support.scale import EFFECT_COUNT_MIN, FAULT_COUNT_MIN, SECONDS_MAX, SIMULATION_SEEDS

pytestmark = pytest.mark.timeout(SECONDS_MAX)


def test_one_seed_breaks_no_promise() -> None:
    """The short case, with all checks of world.py, including that of linearizability."""
    summary = run_seeds([0])
    assert not summary.failures, summary.failures[0]
    assert summary.operations > 0
    assert any(summary.faults().values())


@pytest.fixture(scope="module")
def summary() -> Summary:
    """What all seeds came to; they share the machine's cores."""
    total = Summary()
    for part in run_everywhere(range(SIMULATION_SEEDS)):
        total.add(part)
    return total


@pytest.mark.long
def test_no_faults_break_a_promise_or_stop_progress(summary: Summary) -> None:
    """See world.py for what is checked after every event and at the end."""
    assert not summary.failures, (
        f"{len(summary.failures)} of {SIMULATION_SEEDS} seeds failed; one: {summary.failures[0]}"
    )
    assert summary.events >= SIMULATION_SEEDS * EVENTS


@pytest.mark.long
def test_every_kind_of_fault_really_fired(summary: Summary) -> None:
    """A simulation that breaks nothing shows nothing. Counted are the orders and, apart, what they came to."""
    rare = {kind: count for kind, count in summary.faults().items() if count < FAULT_COUNT_MIN}
    assert not rare, f"fired less than {FAULT_COUNT_MIN} times: {rare}"


@pytest.mark.long
@pytest.mark.parametrize("kind", [
    "add_learner made", "add_observer made", "joined later", "joined in a joint phase", "promote made",
    "demote made", "remove made", "joint change made",
    "leadership transferred", "snapshot taken", "start from a snapshot", "crash in a start", "name lost",
    "out of room", "redirect", "retry", "local read", "put: ok", "get: ok", "delete: ok", "cas: ok", "incr: ok",
    "put: unknown", "incr: unknown", "pipelined: ok", "pipelined: retry", "watch: changes seen",
    "watch: lost changes reported", "log: entries read", "log: compacted", "events: read", "events: of the next run",
    "status: read", "status: member up", "status: member not up", "list: read", "snapshot read: whole",
    TRAILING_LIMIT, HELD_LIMIT,
])  # fmt: skip
def test_what_the_faults_and_clients_aim_at_came_about(summary: Summary, kind: str) -> None:
    """That something was asked for says little: it also has to succeed, or to fail as it should."""
    assert summary.happened[kind] >= EFFECT_COUNT_MIN
