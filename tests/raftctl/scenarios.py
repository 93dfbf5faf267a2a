"""Events for the tests of `events explain` and `doctor`: from simulated nodes, or from a script."""

import json

from raftctl.events.grouping import find_incidents
from raftctl.events.ordering import in_order
from raftctl.events.outages import Outage
from raftnode.config.values import rfc3339
from raftnode.wire.client import EventRecord
from tests.support.replicas import Cluster

QUIET_S = 7.0
"""Until then, what happens belongs to the start of the cluster."""


def timeline(cluster: Cluster) -> list[EventRecord]:
    """Return the events of all nodes that run, as `events list` has them."""
    replicas = [node.replica for node in cluster.nodes.values() if node.replica]
    return list(in_order([replica.events.after("", limit=100_000)[0] for replica in replicas], {}))


def outages_in(events: list[EventRecord]) -> list[Outage]:
    """Return the outages of all incidents, oldest first."""
    return sorted((o for incident in find_incidents(events) for o in incident.outages), key=lambda o: o.begun)


def quiet_cluster(campaign_order: tuple[int, ...] = (2, 1, 3)) -> tuple[Cluster, int]:
    """Return a cluster that has had a leader for a while, and that leader. By default n2 leads, and n1 succeeds it."""
    cluster = Cluster(campaign_order=campaign_order)
    leader = cluster.leader()
    cluster.settle()
    cluster.run_for(QUIET_S)
    return cluster, leader


def killed(cluster: Cluster, leader: int) -> None:
    cluster.kill(leader)
    cluster.run_for(8.0)
    cluster.restart(leader)


def killed_for_good(cluster: Cluster, leader: int) -> None:
    cluster.kill(leader)
    cluster.run_for(8.0)


def stopped_by_a_signal(cluster: Cluster, leader: int) -> None:
    cluster.nodes[leader].paused = True
    cluster.run_for(5.0)
    cluster.nodes[leader].paused = False
    cluster.nodes[leader].turn()


def took_turns(cluster: Cluster, leader: int) -> None:
    for _ in range(4):
        stopped_by_a_signal(cluster, cluster.leader())
        cluster.run_for(10.0)


def stop_in_order(cluster: Cluster, node: int) -> None:
    replica = cluster.replica(node)
    replica.begin_shutdown()
    cluster.nodes[node].schedule_turn(0.0)
    cluster.run_until(lambda: replica.shutdown_ready)
    # The daemon records this when its connections are closed.
    replica.events.emit("node.stopped", replica.node.current_term)
    cluster.kill(node)


def restarted(cluster: Cluster, node: int) -> None:
    """Stop a node in order, and start it again."""
    stop_in_order(cluster, node)
    cluster.run_for(0.5)
    cluster.restart(node)
    cluster.settle()
    cluster.run_for(3.0)


def all_killed(cluster: Cluster, leader: int) -> None:
    for node in cluster.nodes:
        cluster.kill(node)
    cluster.run_for(30.0)
    for node in cluster.nodes:
        cluster.restart(node)


def scripted_events(text: str, *nodes: str) -> list[EventRecord]:
    """Return the events of these nodes, or of all. Each line has seconds, node, term, type and fields."""
    events = []
    for number, line in enumerate(text.strip().splitlines(), 1):
        at, node, term, type, *fields = line.split()
        data = {name: value(name, text) for name, text in (field.split("=") for field in fields)}
        if not nodes or node in nodes:
            events.append(EventRecord(f"{node[1:]}:{number}", rfc3339(float(at)), node, type, int(term), data))
    return events


def value(name: str, text: str) -> object:
    """Return a field: a number, a list, null, a text, or the time that stands for so many seconds."""
    if name == "alive_until":
        return rfc3339(float(text))
    is_json = text == "null" or (name != "peer" and text[0] in "0123456789[")
    return json.loads(text) if is_json else text
