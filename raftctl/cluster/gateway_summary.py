"""The gateways in the reports of `status`, `tls status` and `top`."""

from collections.abc import Sequence
from typing import Final

from raftctl.cluster.connection import Cluster
from raftctl.cluster.view import HEALTHY, View
from raftctl.output.report import Report
from raftnode.wire.counted import counted
lazy from raftctl.cluster.gateway_health import Gateway
lazy from raftctl.cluster.gateway_probe import ask_gateways

GATEWAYS_S: Final = 1.0
"""How long to wait for the gateways."""


def gateways_of(cluster: Cluster, view: View, within_s: float = GATEWAYS_S) -> list[Gateway]:
    """Ask the cluster's gateways, if it has any."""
    if not view.gateway_urls or cluster.is_recorded:
        return []

    return ask_gateways(view, cluster.authorities, within_s)


def with_gateways(report: Report, gateways: Sequence[Gateway]) -> Report:
    """Return a report with the gateways in its title and its JSON."""
    if states := [each.state for each in gateways if each.member and each.state != "unknown"]:
        report = report._replace(title=f"{report.title}, {states.count(HEALTHY)}/{counted(len(states), 'gateway')} up")
    if unknown := sum(each.state == "unknown" for each in gateways):
        report = report._replace(title=f"{report.title}, {counted(unknown, 'gateway')} unknown")
    return report._replace(data={**report.data, "gateways": [each.record() for each in gateways]})
