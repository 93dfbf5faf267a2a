"""RaftNotScraped: targets leave the service discovery, or get other labels. Times are in minutes."""

from functools import cache, partial

import pytest

from tests.monitoring.promtool import GROUPS, expect, labels, needs_promtool, replay
from tests.monitoring.scraped import ScrapedCluster

pytestmark = needs_promtool

(RULES,) = (group["rules"] for group in GROUPS if group["name"] == "raft-targets")
END = 30
FIRING = 'ALERTS{alertstate="firing"}'


@cache
def node_series():
    """Return the name of a simulated node's series that shows its cluster, without the target's labels."""
    names = (each["series"] for each in ScrapedCluster(1).series())
    return next(name for name in names if "has_leader" in name).replace('job="raft",instance="10.0.0.1:7000",', "")


def targets(instances, *spans, cluster="demo", ending="stale", **more):
    """Return targets that are scraped in these spans. A Prometheus that restarts marks no series as stale."""
    values = ["_"] * (END * 4 + 2)
    for begin, end in spans or [(0, END)]:
        values[begin * 4 + 1 : end * 4 + 2] = ["1"] * (end - begin) * 4 + [ending]
    names = ["up{}", node_series().replace("demo", cluster)] if cluster else ["up{}"]
    return [
        {"series": name.replace("{", labels(job="raft", instance=each, **more)[:-1] + ","), "values": " ".join(values)}
        for each in instances.split()
        for name in names
    ]


HOSTS, OTHER_HOSTS, PODS = "a:1 b:1 c:1", "x:1 y:1 z:1", "db-0 db-1 db-2"
prod = partial(targets, namespace="prod", statefulset="db")
staging = partial(targets, namespace="staging", statefulset="db")
PROD = labels(namespace="prod", statefulset="db", cluster="demo")
EARLY, LATE = (0, 10), (10, END)

VANISHED = {
    "never scraped": (list, "{}"),
    "the only cluster": (lambda: targets(HOSTS, EARLY), '{cluster="demo"}'),
    "at a restart": (lambda: prod(HOSTS, (0, 9), ending="_"), PROD),
    "no namespaces": (lambda: targets(HOSTS, EARLY) + targets(OTHER_HOSTS, cluster="b"), '{cluster="demo"}'),
    "never answered": (lambda: targets(HOSTS, EARLY, cluster="", namespace="a") + staging(PODS), '{namespace="a"}'),
    "beside a namesake": (lambda: prod(HOSTS, EARLY) + staging(OTHER_HOSTS), PROD),
    "beside pods with its names": (lambda: prod(PODS, EARLY) + staging(PODS), PROD),
    "only the namesake returns": (lambda: prod(PODS, EARLY) + staging(PODS, EARLY, (11, END)), PROD),
    "a namesake comes later": (lambda: prod(PODS, EARLY) + staging(PODS, (15, END)), PROD),
    "beside a statefulset": (lambda: prod(PODS, EARLY) + prod("b-0", statefulset="b", cluster="b"), PROD),
}

HARMLESS = {
    "a new label": lambda: targets(HOSTS, EARLY) + targets(HOSTS, LATE, namespace="prod"),
    "relabeled at a restart": lambda: prod(HOSTS, EARLY, ending="_") + staging(HOSTS, (11, END)),
    "relabeled with an overlap": lambda: prod(HOSTS, (0, 11)) + staging(HOSTS, LATE),
    "relabeled and undone": lambda: prod(HOSTS, EARLY, (15, END)) + staging(HOSTS, (10, 15)),
    "relabeled beside a namesake": lambda: prod(PODS, EARLY, statefulset="") + prod(PODS, LATE) + staging(PODS),
    "scaled down": lambda: prod("db-3 db-4", EARLY) + prod(PODS) + staging(PODS),
    "rolled to new addresses": lambda: prod(HOSTS, EARLY) + prod(OTHER_HOSTS, LATE),
    "the only pod is replaced": lambda: prod("db-0", EARLY, (11, END)),
    "down, but scraped": lambda: prod(PODS, EARLY)[1::2] + prod(PODS, cluster=""),
}


@pytest.mark.parametrize(("inputs", "alert"), VANISHED.values(), ids=list(VANISHED))
def test_a_cluster_without_targets_alerts(tmp_path, inputs, alert):
    query = f"sum by (namespace, statefulset, cluster) ({FIRING})"
    checks = [expect(query, minute * 60, {alert: 1}) for minute in (13, END)]
    replay(tmp_path, RULES, inputs(), checks, scrape="15s", evaluate="1m")


@pytest.mark.parametrize("inputs", HARMLESS.values(), ids=list(HARMLESS))
def test_a_cluster_that_is_still_scraped_never_alerts(tmp_path, inputs):
    checks = [expect(f"last_over_time({FIRING}[1h])", END * 60, {})]
    replay(tmp_path, RULES, inputs(), checks, scrape="15s", evaluate="1m")


@pytest.mark.long
def test_the_alert_ends_when_the_targets_return_or_after_26_hours(tmp_path):
    values = {"retired": "1x10", "back": "1x10 _x60 1x1600", "other": "1x1700"}
    inputs = [
        {"series": "up" + labels(job="raft", namespace=n, instance="db-0"), "values": v} for n, v in values.items()
    ]
    firing = {1: ["retired", "back"], 2: ["retired"], 26: ["retired"], 27: []}
    query = f"sum by (namespace) ({FIRING})"
    checks = [expect(query, h * 3600, {labels(namespace=n): 1 for n in names}) for h, names in firing.items()]
    replay(tmp_path, RULES, inputs, checks, scrape="1m", evaluate="1m")
