"""Time in which the process could have run, but got no processor."""

from pathlib import Path

import pytest

from raftnode.daemon import pause_monitor
from raftnode.daemon.pause_monitor import PauseMonitor


@pytest.mark.parametrize(("waited", "expected"), [(0.0, 0.0), (0.2, 1.4)])
def test_short_waits_for_a_processor_add_up(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, waited: float, expected: float
) -> None:
    """No beat is late, so no single wait is noticed. A slow disk causes no such waits. Earlier waits do not count."""
    now, counters = 0.0, tmp_path / "schedstat"
    counters.write_text("0 0 0\n")
    monkeypatch.setattr(pause_monitor, "BOOT_CLOCK", lambda: now)
    monkeypatch.setattr(pause_monitor, "SCHEDULER_COUNTERS", str(counters))
    watch = PauseMonitor()
    for beat in range(1, 12):
        now = beat * pause_monitor.WAKE_INTERVAL_SECONDS
        counters.write_text(f"0 {round(beat * waited * 1e9)} 0\n")
        watch.beat()
    assert watch.seconds_since(1.0) == pytest.approx(expected)


def test_a_system_without_the_counter_reports_no_wait(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Only Linux has it."""
    monkeypatch.setattr(pause_monitor, "BOOT_CLOCK", lambda: 0.0)
    monkeypatch.setattr(pause_monitor, "SCHEDULER_COUNTERS", str(tmp_path / "missing"))
    watch = PauseMonitor()
    watch.beat()
    assert watch.seconds_since(0.0) == 0.0
