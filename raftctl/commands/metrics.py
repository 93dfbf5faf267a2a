"""raftctl metrics: the nodes' figures, as Prometheus reads them."""

from typing import Annotated

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cluster.fetch import ROUND_S, fetch_view, take_details
from raftctl.cluster.view import find_one_member
from raftctl.output.report import Report
from raftnode.command_line.command import Arg
from raftnode.metrics import NodeFigures, NodeMetrics, metrics_text


@command("metrics", connects=True, from_bundle=True)
def metrics(ctx: CommandContext, node: Annotated[str | None, Arg("MEMBER", "Show only this member.")] = None) -> None:
    """Print the metrics of all nodes, in the Prometheus text format.

    See METRICS in raftnode(8).

    Example: raftctl metrics n1
    """
    with ctx.cluster() as cluster:
        view = fetch_view(cluster, ROUND_S)
        members = view.members if node is None else (find_one_member(view, node),)
        details = take_details(cluster, members)
    view.warn_if_stale(ctx.output.warn)
    for member in members:
        if member.is_unforwarded:
            ctx.output.warn(f"{member.absence}: its metrics are missing")
    found = [NodeFigures(m.status, details[m.id]) for m in members if m.status is not None and m.id in details]
    if ctx.output.format in ("table", "wide"):
        ctx.output.emit_text(b"".join(metrics_text(found)[0]).decode().rstrip("\n"))
        return
    samples = [
        {"name": sample.name, "labels": sample.labels, "value": sample.value}
        for family in NodeMetrics(found).collect()
        for sample in family.samples
    ]
    names = [str(sample["name"]) for sample in samples]
    ctx.output.emit(Report("metrics", {"samples": samples}, items="samples", item_schema="metrics.sample", names=names))
