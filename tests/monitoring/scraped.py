"""A simulated cluster whose /metrics are recorded over time, as Prometheus would store them."""

import re
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from raftctl.cluster.health import build_view
from raftctl.cluster.member_state import Attempts
from raftctl.cluster.view import View
from raftnode.daemon.http.probes import Probes
from raftnode.testing import Clock
from raftnode.wire import client as wire
from raftnode.wire.details import NodeDetails
from tests.monitoring.promtool import PANEL_QUERIES, RULES, Check, Series, expect, labels, replay
from tests.support.replicas import SETTINGS, Cluster, address_of, put

SCRAPE_S = 15
"""Longer than the shipped interval, because scrapes take much of the tests' time."""

QUERIED = {"up", *re.findall(r"raftnode_\w+", " ".join(PANEL_QUERIES + [rule["expr"] for rule in RULES]))}


class ScrapedCluster(Cluster):
    """Begins with a healthy half minute. n1 leads, and n2 succeeds it. If it is busy, a put precedes each scrape."""

    def __init__(self, voters: int, *, is_busy: bool = False) -> None:
        settings = replace(SETTINGS, heartbeat_interval=1.0, election_timeout_min=2.0, election_timeout_max=4.0)
        super().__init__(voters, campaign_order=tuple(range(1, voters + 1)), settings=settings, clock=Clock(0.0))
        self.redial_seconds = 2.0
        self.voters = voters
        self.operator = self.client()
        self._is_busy = is_busy
        self._scrapes = 0
        self._samples: dict[tuple[int, str], dict[int, str]] = defaultdict(dict)
        """The values of each node's series, by the number of the scrape."""
        self.write()
        self.record(30)

    @property
    def second(self) -> int:
        """The time of the last scrape."""
        return self._scrapes * SCRAPE_S

    def write(self) -> None:
        answer = self.operator.ask(self.leader(), put(self.operator, b"key"))
        assert isinstance(answer, wire.Written), answer

    def record(self, seconds: int) -> None:
        """Run and scrape for this long."""
        for _ in range(seconds // SCRAPE_S):
            self.run_to_scrape(before=0.001)
            if self._is_busy and (leader := self.leading()):
                self.operator.send(leader, put(self.operator, b"key"))
            self.run_to_scrape()
            self._scrapes += 1
            for node in self.nodes:
                self._scrape(node)

    def run_to_scrape(self, before: float = 0.0) -> None:
        """Run until `before` seconds before the next scrape."""
        seconds = self.second + SCRAPE_S - before - self.clock.now
        assert seconds >= 0, "a scrape was missed"
        self.run_for(seconds)

    def _scrape(self, node: int) -> None:
        replica = self.nodes[node].replica
        self._samples[node, "up{}"][self._scrapes] = "0" if replica is None else "1"
        if replica is None:
            return
        details = NodeDetails(
            clock_ms=round(self.nodes[node].wall_clock() * 1000), previous_end=replica.events.previous_end
        )
        for line in b"".join(Probes(replica, lambda _: details)("/metrics", "").body).decode().splitlines():
            if line.partition("{")[0] in QUERIED:
                name, value = line.rsplit(" ", 1)
                self._samples[node, name][self._scrapes] = value

    def series(self) -> list[Series]:
        """Return the recording."""
        found = []
        for (node, name), samples in self._samples.items():
            values = [samples.get(n, "stale" if n - 1 in samples else "_") for n in range(self._scrapes + 1)]
            target = f'{{job="raft",instance="{address_of(node)}",'
            found.append({"series": name.replace("{", target), "values": " ".join(values)})
        return found

    def view(self) -> View:
        """Return what `raftctl status` shows."""
        statuses, refused = [], []
        for node in self.nodes.values():
            if node.replica is None:
                refused.append(address_of(node.id))
            else:
                statuses.append(self.operator.ask(node.id, wire.GetStatus(self.operator.next_id(), probe=True)).status)
        return build_view(statuses, Attempts(refused=refused))


def fired(
    cluster: ScrapedCluster, alerts: Iterable[str], namespace: str = "", ended: Iterable[str] = ()
) -> list[Check]:
    """Expect that exactly `alerts` fire now, and that no others have fired except `ended`.

    An alert is written as its name, followed by its label `member` if it has one.
    """
    now = f'ALERTS{{alertstate="firing",namespace="{namespace}"}}'
    checks = []
    for query, expected in (now, alerts), (f"last_over_time({now}[1h])", [*alerts, *ended]):
        samples = {}
        for alert in expected:
            name, _, member = alert.partition(" ")
            samples[labels(alertname=name, member=member)] = 1
        checks.append(expect(f"group by (alertname, member) ({query})", cluster.second, samples))
    return checks


def check(folder: Path, inputs: list[Series], checks: list[Check]) -> None:
    replay(folder, RULES, inputs, checks, scrape=f"{SCRAPE_S}s", evaluate=f"{SCRAPE_S}s")
