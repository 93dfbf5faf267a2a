"""Measures the clients' load, if it may explain a trouble. `Facts.after_load()` turns it into advice."""

from typing import Final

from raftctl.cluster.connection import Cluster
from raftctl.cluster.gateway_health import UNHEALTHY
from raftctl.cluster.view import View
from raftctl.diagnosis.findings import Facts
from raftctl.diagnosis.nodes import find_slow_disks, slow_writes
from raftnode.wire.counted import counted, format_bytes
lazy from raftctl.cluster.client_rates import clients_of
lazy from raftctl.cluster.traffic import OWN_PROGRAM, read_nodes

HIGH_REQUESTS: Final = 100
HIGH_BYTES: Final = 1 << 20
HIGH_WORK_MS: Final = 100
"""A load is high from any of these rates a second on."""

SAMPLE_S: Final = 1.0
ANSWER_S: Final = 2.0


def may_be_load(facts: Facts) -> bool:
    """Return whether there is a trouble that clients can cause."""
    return (
        any(member.state in ("catching-up", "lagging") for member in facts.view.members)
        or any(gateway.state == UNHEALTHY for gateway in facts.gateways)
        or any(find_slow_disks(facts))
        or slow_writes(facts) is not None
    )


def measure_load(cluster: Cluster, view: View) -> str:
    """Return the load in words; "" unless it is known to be high. The gateways count as clients of the nodes."""
    # New connections, because the nodes leave out the asker's row, and another run of raftctl may cause the load.
    with Cluster([member.route for member in view.members], cluster.deadline, view.cluster_id, cluster.trust) as own:
        own.introduce_as(OWN_PROGRAM)
        before = read_nodes(own, view.members, ANSWER_S)
        members = [listing.member for listing in before if not listing.missing]
        if not members:
            return ""
        own.pause(SAMPLE_S)
        rates = [client.rates for client in clients_of(before, read_nodes(own, members, ANSWER_S)) if client.rates]
    requests = round(sum(each.requests for each in rates))
    size = round(sum(each.bytes_in + each.bytes_out for each in rates))
    work_ms = round(1000 * sum(each.work_s for each in rates))
    if work_ms >= HIGH_WORK_MS:
        return f"{counted(requests, 'request')}, {format_bytes(size)} and {work_ms} ms of work a second"
    if requests < HIGH_REQUESTS and size < HIGH_BYTES:
        return ""
    return f"{counted(requests, 'request')} and {format_bytes(size)} a second"
