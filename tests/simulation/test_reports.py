"""Under random faults, a node that reports has applied every entry that was committed anywhere when it asked."""

import pytest
from msgspec.structs import replace

from raftnode.replica.freshness import Freshness
from raftnode.wire.progress import CURRENT_S
from tests.simulation.checks import Checks
from tests.simulation.watchers import Watcher
from tests.simulation.world import EVENTS, World
from tests.support.scale import scaled


@pytest.mark.long
def test_no_report_hides_a_committed_entry(monkeypatch):
    committed_at, reports = {}, []
    ask, watch = Freshness._ask, Watcher.ask

    def note_and_ask(freshness, now):
        committed_at.setdefault((freshness, now), max(world.checks.committed, default=0))
        ask(freshness, now)

    def check(checks, node, report):
        freshness = node.running._freshness
        assert node.running.node.last_applied >= committed_at[freshness, freshness.current_as_of]
        assert report.age_ms == round((node.clock() - freshness.current_as_of) * 1000) <= CURRENT_S * 1000
        reports.append(report)

    monkeypatch.setattr(Freshness, "_ask", note_and_ask)
    monkeypatch.setattr(Watcher, "ask", lambda watcher: replace(watch(watcher), hold_ms=3000))
    monkeypatch.setattr(Checks, "reports", check)
    for seed in range(scaled(3, 100)):
        print(f"seed {seed}")
        committed_at.clear()
        world = World(seed, EVENTS)
        world.run()
    assert reports
