"""Replays single scrapes, each as if its state had lasted for ten minutes."""

import time
from collections import defaultdict

from prometheus_client.parser import text_string_to_metric_families

from tests.monitoring.promtool import RULES, expect, labels, replay

MINUTES = 10
IGNORED = "RaftToleratesNoFailure|RaftClockDiffers|RaftDiskNearlyFull|RaftSlowDisk|RaftMemberDown|RaftLinkDown"
"""These depend on the size of a test's cluster, on its machine, or on the moment of the scrape."""


def check_stages(folder, *stages):
    """Check pairs of a scrape and the alerts that it fires. A counter repeats its last increase in each minute."""
    values, counted, checks = defaultdict(lambda: ["stale"] * MINUTES * len(stages)), {}, []
    # The clock of promtool begins at 0.
    now = time.time()
    for number, (text, alerts) in enumerate(stages):
        for sample in (sample for family in text_string_to_metric_families(text) for sample in family.samples):
            name = sample.name + labels(job="raft", instance="a", **sample.labels)
            first, step = sample.value - now * sample.name.endswith("_time_seconds"), 0
            if sample.name.endswith("_total"):
                before, counted[name] = counted.get(name, first), first
                first, step = before * MINUTES, first - before
            for minute in range(MINUTES):
                values[name][number * MINUTES + minute] = f"{first + step * minute:f}"
        query = f'group by (alertname) (ALERTS{{alertstate="firing",alertname!~"{IGNORED}"}})'
        checks.append(expect(query, ((number + 1) * MINUTES - 1) * 60, {labels(alertname=each): 1 for each in alerts}))
    values['up{job="raft",instance="a"}'] = [f"1x{MINUTES * len(stages)}"]
    inputs = [{"series": name, "values": " ".join(each)} for name, each in values.items()]
    replay(folder, RULES, inputs, checks, scrape="1m", evaluate="1m")
