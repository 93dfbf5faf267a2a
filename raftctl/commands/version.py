"""raftctl version."""

import sys
from typing import Any

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cluster.health import view_of
from raftctl.output.report import Column, Report
from raftctl.output.text import escape_text
from raftnode import __version__
from raftnode.cli_common.errors import CommandError
from raftnode.wire.hello import PROTOCOL_VERSION


@command("version", connects=True, timeout=1.0)
def version(ctx: CommandContext) -> None:
    """Show the versions of this program, its protocol, and the nodes.

    The nodes are asked only if an option, a variable or the current context names them. It is not an error if none
    answers.

    Example: raftctl version -o json
    """
    python = ".".join(str(part) for part in sys.version_info[:3])
    nodes = _nodes(ctx)
    ctx.output.emit(
        Report(
            "version",
            {"version": __version__, "protocol": PROTOCOL_VERSION, "python": python, "nodes": nodes},
            f"raftctl {__version__} (protocol {PROTOCOL_VERSION}, Python {python})",
            [Column("NAME"), Column("ID"), Column("VERSION")] if nodes else (),
            [(escape_text(node["name"]), str(node["id"]), escape_text(node["version"])) for node in nodes],
            names=[__version__],
        )
    )


def _nodes(ctx: CommandContext) -> list[dict[str, Any]]:
    """Return the members that answer, each with its version, and name the others."""
    if not ctx.names_endpoints:
        return []
    try:
        with ctx.cluster() as cluster:
            statuses, asked = cluster.statuses(probe=False)
    except CommandError as error:
        ctx.note(f"the nodes' versions are not known: {error.what}: {error.why}")
        if advice := ctx.context_advice(error):
            ctx.note(advice)
        return []
    view = view_of(statuses, asked)
    # Without a probe, the leader's status does not show whether it has a quorum.
    if view.leader is None:
        view.warn_if_stale(ctx.output.warn)
    unforwarded = {member.id: member.absence for member in view.members if member.is_unforwarded}
    members = max(statuses, key=lambda status: (status.configuration_index, status.term)).members
    # A removed node may still run. A node that has just joined has no list of members yet.
    statuses = [s for s in statuses if not members or s.node_id in {member.id for member in members}]
    answered = {status.node_id for status in statuses}
    for member in members:
        if member.id not in answered:
            absence = unforwarded.get(member.id, f"{member.name or member.id} does not answer")
            ctx.note(f"{escape_text(absence)}: its version is not known")
    return [{"name": status.node_name, "id": status.node_id, "version": status.version} for status in statuses]
