"""Fixtures for the tests of the alerts."""

import pytest

from raftnode.replica.reporting import outages


@pytest.fixture(autouse=True)
def rare_checks_for_gaps(monkeypatch: pytest.MonkeyPatch) -> None:
    """These timers only serve the events, and would cause most turns of the simulation."""
    monkeypatch.setattr(outages, "COMMIT_CHECK_SECONDS", 2.0)
    monkeypatch.setattr(outages, "MARK_SECONDS", 10.0)
