"""Without --timeout, a wait goes on while its measure advances."""

from types import SimpleNamespace

import pytest

from raftctl.cluster.patience import Patience


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now=0.0, monotonic=lambda: clock.now)
    monkeypatch.setattr("raftctl.cluster.patience.time", clock)
    monkeypatch.setattr("raftnode.client.deadline.time", clock)
    return clock


@pytest.mark.parametrize(
    ("values", "is_fixed", "ends_at"),
    [([1, 2, 3, 4], False, 100), ([1, 2, 2, 2], False, 80), ([1, 2, 1, 2], False, 80), ([1, 2, 3, 4], True, 60)],
    ids=["advances", "stalls", "starts over", "--timeout"],
)
def test_only_a_new_maximum_moves_the_deadline(clock, values, is_fixed, ends_at):
    patience = Patience(60, is_fixed=is_fixed)
    for value in values:
        clock.now += 10
        patience.observe("written", value)
    assert (patience.at, patience.elapsed) == (ends_at, 40)


def test_each_phase_has_its_own_measure_and_the_deadline_never_moves_closer(clock):
    patience = Patience(60, is_fixed=False)
    patience.observe("written", 1000)
    clock.now = 10
    patience.observe("sent", 1)
    assert patience.at == 70
    patience.allow(600)
    patience.observe("sent", 2)
    assert patience.at == 610
