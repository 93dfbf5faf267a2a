"""A recurring event is recorded at its beginning, now and then while it lasts, and at its end."""

import pytest

from raftnode.config.event_types import EVENT_LEVELS
from raftnode.config.values import rfc3339
from raftnode.replica.reporting.events import EventLog
from raftnode.replica.reporting.repeats import ALLOWANCE, NEVER_HELD, QUIET_SECONDS
from raftnode.testing import Clock
from raftnode.wire.client import EventRecord


def recorded(log: EventLog) -> list[EventRecord]:
    return log.after("", limit=100_000)[0]


def wait(log: EventLog, clock: Clock, seconds: float) -> None:
    clock.now += seconds
    log.record_due()


def flapping(rounds: int) -> tuple[EventLog, Clock]:
    clock = Clock(1000.0)
    log = EventLog("n1", 1, 1, clock, clock=clock)
    for _ in range(rounds):
        log.emit("peer.disconnected", 1, peer="n2")
        wait(log, clock, 1.0)
        log.emit("peer.connected", 1, peer="n2")
        wait(log, clock, 1.0)
    return log, clock


@pytest.mark.long
def test_a_night_of_every_problem_at_once_keeps_its_beginning() -> None:
    clock, types = Clock(1000.0), sorted(EVENT_LEVELS.keys() - NEVER_HELD)
    log, rounds = EventLog("n1", 1, 1, clock, clock=clock), 12 * 3600 // 20
    for number in range(rounds):
        for type in types:
            log.emit(type, number, reason=f"try {number}")
        wait(log, clock, 20.0)
    wait(log, clock, QUIET_SECONDS)
    events = recorded(log)
    assert not log.complete_since
    assert len(events) <= len(types) * (ALLOWANCE + 12 * 6)
    assert sum(1 + event.data.get("repeated", 0) for event in events) == len(types) * rounds


def test_the_last_repeats_are_recorded_soon_in_their_order_and_with_their_times() -> None:
    log, clock = flapping(ALLOWANCE + 10)
    ended = clock.now
    assert len(recorded(log)) == 2 * ALLOWANCE
    wait(log, clock, 4.0)
    assert [(event.type, event.ts, event.data) for event in recorded(log)[2 * ALLOWANCE :]] == [
        ("peer.disconnected", rfc3339(ended - 2), {"peer": "n2", "repeated": 9}),
        ("peer.connected", rfc3339(ended - 1), {"peer": "n2", "repeated": 9}),
    ]


def test_another_problem_is_recorded_at_once_and_after_the_held_events() -> None:
    log, _ = flapping(ALLOWANCE + 10)
    log.emit("peer.disconnected", 1, peer="n3")
    assert [event.data["peer"] for event in recorded(log)[2 * ALLOWANCE :]] == ["n2", "n2", "n3"]


def test_a_failing_node_keeps_the_held_events() -> None:
    log, _ = flapping(ALLOWANCE + 10)
    log.keep("node.failed", 1)
    assert [event.type for event in recorded(log)[-2:]] == ["peer.connected", "node.failed"]


def test_a_problem_that_returns_after_a_quiet_time_is_new() -> None:
    log, clock = flapping(ALLOWANCE + 10)
    wait(log, clock, QUIET_SECONDS)
    log.emit("peer.disconnected", 1, peer="n2")
    assert recorded(log)[-1].ts == rfc3339(clock.now)


def test_every_change_of_the_members_is_recorded() -> None:
    log = EventLog("n1", 1, 1, lambda: 0.0)
    for index in range(2 * ALLOWANCE):
        log.emit("member.drained", 1, member="n2", index=index)
    assert len(recorded(log)) == 2 * ALLOWANCE


def test_a_rare_symptom_of_a_lasting_fault_gets_no_new_allowance() -> None:
    """A lossy network has many rare symptoms, and each recorded event releases all held ones."""
    log, clock = flapping(ALLOWANCE)
    for _ in range(5 * ALLOWANCE):
        for _ in range(4):
            log.emit("peer.connected", 1, peer="n2")
            wait(log, clock, QUIET_SECONDS / 3)
        log.emit("node.impaired", 1)
    assert any("repeated" in event.data for event in recorded(log) if event.type == "node.impaired")


@pytest.mark.parametrize("jump", [3600.0, -3600.0])
def test_a_jump_of_the_time_of_day_does_not_end_a_series(jump: float) -> None:
    clock, wall_clock = Clock(1000.0), Clock(1e9)
    log = EventLog("n1", 1, 1, wall_clock, clock=clock)
    for _ in range(ALLOWANCE + 10):
        log.emit("peer.disconnected", 1, peer="n2")
        wall_clock.now += jump
        wait(log, clock, 1.0)
    assert len(recorded(log)) == ALLOWANCE
