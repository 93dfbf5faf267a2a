"""raftctl bundle create: save the state of all nodes in one file."""

from collections.abc import Callable, Sequence
from typing import Annotated, Any, Final

from raftctl.bundle.archive import BundleWriter
from raftctl.bundle.format import CONTENTS, EVERYTHING, README, SCHEMA, VERSION, BundledNode, Manifest, Missing
from raftctl.bundle.gather import ANSWER_S, Gatherer
from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import REPLACE_FILE
from raftctl.cluster.connection import Cluster
from raftctl.cluster.health import view_of
from raftctl.cluster.status_report import status_report
from raftctl.cluster.view import View
from raftctl.local.atomic_write import check_target, destination, is_standard_output, refuse_terminal
from raftctl.output.report import Report
from raftctl.output.table import plain_lines
from raftctl.output.text import escape_text, format_bytes
from raftnode import __version__
from raftnode.cli_common.text import printable
from raftnode.client.connections.member_address import MemberAddress
from raftnode.client.dispatch.discovery import address_of_member
from raftnode.client.dispatch.fanout import Answers
from raftnode.command_line.command import Arg, Opt
from raftnode.config.values import rfc3339
from raftnode.wire.client import GetStatus, StatusResult

LINES_MAX: Final = 100_000


@command("bundle create", connects=True, timeout=60.0)
def create(
    ctx: CommandContext,
    file: Annotated[str, Arg("FILE", "The zip file to write; - is standard output.")],
    *,
    lines: Annotated[
        int,
        Opt("-n/--lines", "Save the last N log entries and log lines of each node.", "N", bounds=(0, LINES_MAX)),
    ] = 1000,
    values: Annotated[bool, Opt("--values", "Include keys and values.")] = False,
    force: Annotated[bool, REPLACE_FILE] = False,
    dry_run: Annotated[bool, Opt("--dry-run", "Show which nodes answer, and save nothing.")] = False,
) -> None:
    """Save diagnostics of all nodes in one file, for a bug report or for later analysis.

    FILE is a zip file of text and JSON. It has each node's status, counters, settings, version, events, list of
    snapshots, and the newest entries and lines of its logs. These commands read it with --bundle FILE, and show the
    cluster as it was: `status`, `doctor`, `cluster health`, `cluster plan`, `member list`, `events`, `log` (except `log
    verify`), `snapshot list`, `tls status`, `metrics` and `config effective`.

    Without --values, a log entry has only its operation, client, length and checksum. Snapshots are never included.
    Before you send the file, read REPORT A BUG in raft-operations(7).

    The exit code is 0 if any node answers. Only its owner can read FILE. With TLS, only the roles backup and admin get
    log entries. A modified bundle is refused.

    Example: raftctl bundle create fault.zip
    """
    check_target(file, replace=force)
    if not dry_run:
        refuse_terminal(file, "a bundle")
    with ctx.cluster() as cluster:
        asked = _survey(cluster)
        created = cluster.now
        found = {answer.status.node_id: answer.status for answer in asked.answers.values()}
        statuses = [found[node_id] for node_id in sorted(found)]
        view = view_of(statuses, asked, created)
        for member in view.members:
            if member.is_unforwarded:
                ctx.note(member.absence)
        if dry_run:
            names = [status.node_name for status in statuses]
            _emit(ctx, file, {}, names, _silent(view, asked, []))
            return
        with destination(ctx.output, file, replace=force) as write, BundleWriter(write, created) as writer:
            gatherer = Gatherer(cluster, writer, lines=lines, values=values)
            nodes = _gather(gatherer, view, asked, ctx.progress())
            manifest = Manifest(
                schema=f"{SCHEMA}{VERSION}",
                created_at=rfc3339(created),
                raftctl=__version__,
                cluster_id=view.cluster_id,
                cluster_name=view.name,
                values=values,
                nodes=nodes,
                missing=[*_silent(view, asked, nodes), *sorted(gatherer.missing, key=lambda missing: missing.node)],
                files=[],
            )
            writer.add(README, _readme(view, asked, manifest).encode())
            size = writer.finish(manifest)
    facts = {"created_at": manifest.created_at, "values": values, "size_bytes": size, "sha256": write.sha256}
    _emit(ctx, file, facts, [node.name for node in nodes], manifest.missing)


def _emit(
    ctx: CommandContext, file: str, facts: dict[str, Any], nodes: Sequence[str], missing: Sequence[Missing]
) -> None:
    """Say what was saved, or would be. `facts` describe the written file."""
    what = f"{escape_text(file)}, from {', '.join(map(escape_text, nodes))}"
    saved = f"saved {what}, {format_bytes(facts['size_bytes'])}\nsha256 {facts['sha256']}" if facts else ""
    record, title = ctx.changed(True, saved, f"would save {what}")
    absent = [{"node": m.node, "what": m.what, "reason": m.reason} for m in missing]
    record |= {**facts, "file": file, "nodes": nodes, "missing": absent}
    emit = ctx.output.emit_beside if is_standard_output(file) else ctx.output.emit
    emit(Report("bundle.create", record, title, names=[file]))
    for line in _missing_lines(missing):
        ctx.note(line)


def _survey(cluster: Cluster) -> Answers[StatusResult]:
    """Return the status of every node that answers, asked again after waiting for silent nodes.

    During that wait, the others may have elected another leader.
    """
    _, asked = cluster.statuses(ANSWER_S)
    asked.answers |= cluster.ask(asked.answers, GetStatus(0, True), cluster.deadline.capped(ANSWER_S)).answers
    return asked


def _gather(
    gatherer: Gatherer, view: View, asked: Answers[StatusResult], report: Callable[[str], None]
) -> list[BundledNode]:
    """Save the data of each node that answered, and return these nodes.

    Nodes are read in the order in which they answered, so that a slow node gets the time that the others leave.
    """
    listed = {member.id: member.address for member in view.members}
    answered: dict[int, str] = {}
    for address, answer in asked.answers.items():
        answered.setdefault(answer.status.node_id, address)
    nodes: list[BundledNode] = []
    for node_id, first in answered.items():
        own = listed.get(node_id) or first
        where = address_of_member(asked, node_id, own)
        status = asked.answers[where].status
        report(f"reading from {status.node_name}")
        node = BundledNode(node_id, status.node_name, own)
        gatherer.add(node, MemberAddress(where, node_id, node.name, own), status, len(answered) - len(nodes))
        nodes.append(node)
    return sorted(nodes, key=lambda node: node.id)


def _silent(view: View, asked: Answers[StatusResult], nodes: Sequence[BundledNode]) -> list[Missing]:
    """Return the members and other addresses that gave no status."""
    names = {member.address: member.name for member in view.members}
    found = {node.address for node in nodes}
    return [
        Missing(names.get(address, address), address, EVERYTHING, failure.reason, failure.refused, failure.foreign)
        for address, failure in sorted(asked.failures.items())
        if address not in found
    ]


def _missing_lines(missing: Sequence[Missing]) -> list[str]:
    """Return what is missing and why. Nodes with the same reason share a line."""
    nodes: dict[tuple[str, str], list[str]] = {}
    for each in missing:
        nodes.setdefault((each.what, each.reason), []).append(each.node)
    return [
        f"missing: {'' if what == EVERYTHING else f'{what} of '}{', '.join(names)}: {reason}"
        for (what, reason), names in nodes.items()
    ]


def _readme(view: View, asked: Answers[StatusResult], manifest: Manifest) -> str:
    report = status_report(view, asked.reasons)
    values = "with" if manifest.values else "without"
    parts = [
        [
            f"The state of the nodes at {manifest.created_at}, {values} keys and values. "
            "Made by: raftctl bundle create FILE"
        ],
        plain_lines(report, wide=True),
        [f"reason: {reason}" for reason in view.reasons],
        _missing_lines(manifest.missing),
        CONTENTS.splitlines(),
        ["Commands that only read take this file in place of the cluster, as in: raftctl status --bundle FILE"],
    ]
    return "\n\n".join("\n".join(map(printable, part)) for part in parts if part) + "\n"
