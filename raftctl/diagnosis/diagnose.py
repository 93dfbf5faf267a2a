"""Runs the checks of `doctor` and `cluster health`, and prints the line for Nagios and Icinga (--check).

Each kind of finding is one function in `CHECKS`, which derives it from the facts without I/O.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import chain
from typing import Final, NoReturn

from raftctl.cli.context import CommandContext
from raftctl.cluster.connection import Cluster
from raftctl.cluster.errors import rivals_among_endpoints, sides_among_endpoints
from raftctl.cluster.fetch import ROUND_S, UNKNOWN_DIR, UNKNOWN_TLS_DIR
from raftctl.cluster.health import build_view, view_of
from raftctl.cluster.split import find_sides
from raftctl.cluster.view import HEALTHY, View
from raftctl.diagnosis import backups, damage, event_checks, gateways, limits, members, nodes, settings, votes
from raftctl.diagnosis.findings import Facts, Finding, Severity, by_urgency, count_findings, worst
from raftnode.cli_common.errors import (
    PLUGIN_CRITICAL,
    PLUGIN_OK,
    PLUGIN_UNKNOWN,
    PLUGIN_WARNING,
    CommandError,
    PluginVerdict,
    Unreachable,
    UsageError,
)
from raftnode.cli_common.text import printable
from raftnode.client.errors import ConnectionDenied, NotAllowed, WrongCluster
from raftnode.config.cluster_file import ClusterFile
from raftnode.wire.client import NodeStatus
from raftnode.wire.counted import counted
lazy from raftctl.cli.named_file import check_answering_cluster

Check = Callable[[Facts], Iterator[Finding]]

HEALTH: Final[tuple[Check, ...]] = (
    votes.find_two_clusters,
    members.member_findings,
    members.cluster_findings,
    members.find_awaited_voters,
    damage.find_damaged_files,
    event_checks.find_failed_snapshots,
    nodes.find_machine_warnings,
    nodes.find_large_data,
)
"""The checks of `cluster health`."""

CHECKS: Final[tuple[Check, ...]] = (
    votes.find_replaced_cluster,
    votes.find_twins,
    members.find_moved_members,
    nodes.find_slow_disks,
    nodes.find_slow_writes,
    nodes.find_wrong_clocks,
    *HEALTH,
    damage.find_recorded_damage,
    nodes.find_small_disks,
    nodes.find_short_pasts,
    nodes.find_large_quotas,
    nodes.find_slow_links,
    settings.find_different_settings,
    settings.find_long_times,
    settings.find_unused_files,
    settings.find_wrong_cluster_file,
    nodes.find_versions,
    settings.find_plain_connections,
    settings.find_differing_access,
    gateways.find_missed_revocations,
    settings.find_ending_clients,
    votes.find_unchecked_replaced,
    votes.find_removed_nodes,
    members.find_waiting_nodes,
    event_checks.find_refused_nodes,
    event_checks.find_crash_loops,
    event_checks.find_flapping,
    gateways.find_stopped_gateways,
    limits.find_full_nodes,
    limits.find_full_gateways,
    votes.find_missing_votes,
    votes.find_shared_machines,
    votes.find_forgotten_learners,
    votes.find_drained_members,
    backups.find_failed_backups,
    backups.find_unchecked_backups,
    backups.find_old_backups,
    nodes.find_undescribed,
    gateways.find_unchecked_gateways,
    limits.find_unchecked_limits,
    event_checks.find_unread_events,
)
"""All checks. Equally urgent findings are shown in this order, so that causes come before their effects."""

SPLIT_CHECKS: Final[tuple[Check, ...]] = (votes.find_replaced_cluster, votes.find_two_clusters)
"""The only checks if two clusters with one name have leaders. The other findings are only effects of that."""


def diagnose(facts: Facts, checks: Sequence[Check] = CHECKS) -> list[Finding]:
    """Return what is wrong, the most urgent first."""
    if facts.view.rivals:
        checks = SPLIT_CHECKS
    found = chain.from_iterable(check(facts) for check in checks)
    return by_urgency(_explain_unknown(finding.placed(facts.remedies)) for finding in found)


def _explain_unknown(finding: Finding) -> Finding:
    """If the finding's command lacks a directory, say so."""
    unknown = {
        UNKNOWN_DIR: "the data directory",
        UNKNOWN_TLS_DIR: "the program's credentials= (by default, tls in the data directory)",
    }
    notes = [
        f"{meaning} is not known: replace {word} with it"
        for word, meaning in unknown.items()
        if any(word in text for text in (finding.next, *finding.evidence))
    ]
    return finding._replace(evidence=(*finding.evidence, *notes))


WORDS: Final = {
    PLUGIN_OK: "OK",
    PLUGIN_WARNING: "WARNING",
    PLUGIN_CRITICAL: "CRITICAL",
    PLUGIN_UNKNOWN: "UNKNOWN",
}


def plugin_code(findings: Sequence[Finding]) -> int:
    """Return the exit code for findings. Notes do not count."""
    codes = {Severity.CRITICAL: PLUGIN_CRITICAL, Severity.WARNING: PLUGIN_WARNING}
    severity = worst(findings)
    return codes.get(severity, PLUGIN_OK) if severity else PLUGIN_OK


def plugin_line(code: int, text: str, view: View | None = None) -> str:
    """Return the line: the verdict, a text, a bar, and the performance data."""
    # A bar would end the text.
    line = f"RAFT {WORDS[code]} - {printable(text).replace('|', '/')}"
    return line if view is None else f"{line} | {' '.join(_figures(view))}"


def unknown_line(error: CommandError) -> str:
    """Return the line for a command that could not examine the cluster, for example because of a wrong option."""
    return plugin_line(PLUGIN_UNKNOWN, f"{error.what}: {error.next_step}")


def plugin_text(view: View, findings: Sequence[Finding]) -> str:
    """Return the first finding, and how many there are; without findings, the cluster's health."""
    if plugin_code(findings) == PLUGIN_OK:
        verb = "is" if view.voters == 1 else "are"
        return f"cluster {view.name}: {view.voters_up} of {counted(view.voters, 'voter')} {verb} up"
    health = "" if view.health == HEALTHY else f"{view.health}: "
    return f"{health}{findings[0].text} ({count_findings(findings)})"


def _figures(view: View) -> list[str]:
    """Return the performance data: name=value;warning;critical;minimum;maximum."""
    lags = [member.lag for member in view.members if member.lag is not None]
    return [
        f"voters_up={view.voters_up};;;0;{view.voters}",
        f"tolerates={view.tolerates};;;0;{(view.voters - 1) // 2}",
        *([f"lag={max(lags)};;;0"] if lags else []),
    ]


def ask_cluster(ctx: CommandContext, examine: Callable[[Cluster], Facts]) -> Facts:
    """Return the facts of `examine`, even if an endpoint now belongs to another cluster. Raises CommandError.

    Other commands refuse such endpoints, because they could ask the wrong cluster. Here, that is a finding.
    """
    endpoints: Sequence[str] = ()
    sides: tuple[NodeStatus, ...] = ()
    while True:
        try:
            with ctx.cluster(endpoints) as cluster:
                facts = examine(cluster)
            # The endpoints that were left out may be the only ones of the other side.
            sides = find_sides([*facts.view.sides, *sides], facts.view.name)
            return replace(facts, view=facts.view._replace(sides=sides))
        except CommandError as error:
            sides = sides_among_endpoints(error.__cause__) or sides
            if rivals := rivals_among_endpoints(error.__cause__):
                return Facts(time.time(), build_view(rivals[:1], others=sides))
            asked = endpoints or ctx.target.endpoints
            own = _own_endpoints(asked, error.__cause__)
            if not own or len(own) == len(asked):
                raise
            endpoints = own


def _own_endpoints(endpoints: Sequence[str], cause: BaseException | None) -> tuple[str, ...]:
    """Return the endpoints without those of another cluster; none if the error has another cause.

    The right cluster is the one that the user named, else the one with more than half of the endpoints.
    """
    match cause:
        case NotAllowed(denial=ConnectionDenied(foreign=True, address=foreign)):
            return tuple(endpoint for endpoint in endpoints if endpoint != foreign)
        case WrongCluster(found=found) if cause.is_mixed:
            count = sum(map(len, found.values()))
            return next((tuple(theirs) for theirs in found.values() if 2 * len(theirs) > count), ())
    return ()


def look(cluster: Cluster) -> Facts:
    """Return the facts for the checks of HEALTH: only the status of every node. Raises Unreachable if none answers."""
    statuses, asked = cluster.statuses(ROUND_S)
    view = view_of(statuses, asked, cluster.now)
    return Facts(
        cluster.now,
        view,
        failures=asked.reasons,
        not_listening=asked.not_listening,
        unreached=asked.unreached,
    )


def run_check(
    ctx: CommandContext,
    examine: Callable[[Cluster], Facts],
    checks: Sequence[Check] = CHECKS,
    file: ClusterFile | None = None,
) -> NoReturn:
    """Print the line for what `checks` find in the facts, and end with its exit code. Raises PluginVerdict.

    With a `file`, the verdict is unknown if another cluster answers.
    """
    try:
        if ctx.output.format != "table":
            raise UsageError(
                "--check prints one line of text", f"it does not support -o {ctx.output.format}", "omit -o"
            )
        facts = ask_cluster(ctx, examine)
        if file is not None:
            check_answering_cluster(ctx, file, facts.view)
    except CommandError as error:
        code = PLUGIN_CRITICAL if isinstance(error, Unreachable) else PLUGIN_UNKNOWN
        line = plugin_line(code, f"{error.what}: {error.why}")
    else:
        findings = diagnose(facts, checks)
        code = plugin_code(findings)
        line = plugin_line(code, plugin_text(facts.view, findings), facts.view)
    ctx.output.emit_text(line)
    raise PluginVerdict(code)
