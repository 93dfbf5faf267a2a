"""Finds settings that differ between nodes or from a node's own file, and members that differ from cluster.toml."""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Final

from raftctl.cluster.access import FILE_DIFFERS, UNSHARED, access_problems
from raftctl.cluster.certificates import client_problems, inherited_problem
from raftctl.diagnosis.findings import Facts, Finding, Severity
from raftctl.diagnosis.nodes import find_slow_links
from raftctl.diagnosis.remedies import Step
from raftctl.output.text import escape_text
from raftnode.cli_common.advice import advise, raftctl
from raftnode.cli_common.errors import ConflictError
from raftnode.cli_common.text import quote
from raftnode.config.cluster_file import ClusterFile
from raftnode.config.settings import SETTINGS, TIMES_MAX
from raftnode.findings import long_settings, setting_seconds
from raftnode.wire.address import is_loopback, parse_address
from raftnode.wire.details import NodeDetails
lazy from raftctl.launcher.file_advice import FileAdvice
lazy from raftctl.launcher.roster import leaders_roster, nodes_beside
lazy from raftctl.members.plan import by_member_name, plan_steps

OWN: Final = frozenset({"node.listen", "raft.priority", "tls.mode"})
"""The settings that are not compared. `find_plain_connections()` checks the TLS mode that is in effect."""

TUNING: Final = (
    "http.",
    "limits.history_bytes",
    "limits.quota_bytes",
    "log.",
    "snapshot.send_rate",
    "storage.log_cache_bytes",
    "storage.scrub_rate",
)
"""The settings that often differ on purpose. A difference is only a note."""

LIVE: Final = frozenset(setting.key for setting in SETTINGS if setting.live)

ELECTION_TIMES: Final = ("raft.election_timeout_min", "raft.election_timeout_max")
"""The settings that `find_slow_links()` tells the operator to raise on all nodes."""


def find_different_settings(facts: Facts) -> Iterator[Finding]:
    """Nodes whose settings differ from most others, now or after their next start."""
    usual = _usual_settings(facts)
    for name, node in facts.nodes.items():
        will_have = _settings_to_come(node.details)
        # `find_unused_files()` advises to apply these.
        waiting = {key for key in node.details.waiting_settings if not key.startswith("raft.")}
        if odd := [key for key in _odd_settings(will_have, usual) if key not in waiting]:
            restart = any(node.details.settings.get(key) != usual[key] for key in odd if key not in LIVE)
            severity = Severity.NOTE if all(key.startswith(TUNING) for key in odd) else Severity.WARNING
            listed = ", ".join(f"{key} = {will_have[key]} instead of {usual[key]}" for key in odd)
            text = f"{name} has settings that differ from the other nodes: {listed}"
            step = facts.change_settings(name, needs_restart=restart)
            finding = Finding(severity, "settings.differ", name, text).with_step(step)
            yield finding.shared("{} have settings that differ from the other nodes", listed)


def _settings_to_come(details: NodeDetails) -> dict[str, str]:
    """Return a node's settings after its next start, because a change may have reached only some of the files."""
    settings = {**details.settings, **details.waiting_settings}
    if "http.listen" in settings:
        # Each node has its own address, so compare only whether it serves metrics.
        settings["http.listen"] = "an address" if ":" in settings["http.listen"] else "none"
    return settings


def _usual_settings(facts: Facts) -> dict[str, str]:
    """Return the settings that all nodes should have: those of most nodes, or the leader's if it is a draw.

    If another finding asks for a change on all nodes, the nodes that already have the change are right.
    """
    each = {name: _settings_to_come(node.details) for name, node in facts.nodes.items()}
    keys = sorted({key for settings in each.values() for key in settings} - OWN)
    leader = facts.view.leader
    is_slow = any(find_slow_links(facts))
    usual: dict[str, str] = {}
    for key in keys:
        values = [settings[key] for settings in each.values() if key in settings]
        if key in TIMES_MAX:
            values = [value for value in values if setting_seconds(value) <= TIMES_MAX[key]] or values
        if is_slow and key in ELECTION_TIMES:
            values = [max(values, key=setting_seconds)]
        counts = Counter(values)
        most = max(counts.values())
        candidates = [value for value in counts if counts[value] == most]
        led = each.get(leader.node_name, {}).get(key) if leader else None
        usual[key] = led if led in candidates else candidates[0]
    return usual


def _odd_settings(settings: Mapping[str, str], usual: Mapping[str, str]) -> list[str]:
    """Return the keys of unusual settings. Times that are too long are a separate finding."""
    too_long = long_settings(settings)
    return [key for key, value in usual.items() if settings.get(key, value) != value and key not in too_long]


def find_long_times(facts: Facts) -> Iterator[Finding]:
    """Nodes with times that were probably meant as milliseconds."""
    for name, node in facts.nodes.items():
        settings = _settings_to_come(node.details)
        if found := long_settings(settings):
            listed = ", ".join(f"{key} = {settings[key]}" for key in found)
            text = f"{name} has unusually long time settings: {listed}"
            reasons = tuple(dict.fromkeys(found.values()))
            finding = Finding(Severity.WARNING, "settings.long-time", name, text, evidence=reasons)
            yield finding.with_step(facts.change_settings(name)).shared("{} have unusually long time settings", listed)


def find_unused_files(facts: Facts) -> Iterator[Finding]:
    """Nodes whose settings differ from their files, or whose files are invalid."""
    usual = _usual_settings(facts)
    told = {problem.subject for problem in facts.view.problems if problem.code == "reload.failed"}
    for name, node in facts.nodes.items():
        details, on = node.details, facts.machine_of(name)
        if details.cluster_file_problem:
            text = f"{name} would not start again: {details.cluster_file_problem}"
            advice = "correct that file before the node stops, then check again"
            again = raftctl("doctor --data-dir", facts.data_dir(name))
            step = facts.remedies.check_files(name, Step(again, on, (advice,)))
            finding = Finding(Severity.WARNING, "settings.refused", name, text).with_step(step)
            yield finding.shared("{} would not start again", details.cluster_file_problem)
        if name in told:
            continue
        if details.settings_problem:
            text = f"{name} would not start again: {details.settings_problem}"
            check = f"raftnode config check --config {quote(details.settings_file)}"
            step = facts.remedies.check_files(name, Step(check, on))
            finding = Finding(Severity.WARNING, "settings.refused", name, text).with_step(step)
            yield finding.shared("{} would not start again", details.settings_problem)
            continue
        # A [raft] value that no other node has should be removed from the file, not applied.
        odd = [key for key in _odd_settings(details.waiting_settings, usual) if key.startswith("raft.")]
        if waiting := {key: value for key, value in details.waiting_settings.items() if key not in odd}:
            changed = ", ".join(
                f"{key} = {details.settings.get(key, '?')} instead of {value}" for key, value in sorted(waiting.items())
            )
            text = f"{name} is running with settings that differ from its file: {changed}"
            step = Step(f"kill -HUP {details.process}", on) if waiting.keys() <= LIVE else _restart(facts, name)
            files = (details.settings_file,)
            finding = Finding(Severity.WARNING, "settings.waiting", name, text, evidence=files).with_step(step)
            yield finding.shared("{} are running with settings that differ from their files", changed)


def _restart(facts: Facts, name: str) -> Step:
    """Return the step that restarts a node: with its systemd unit, or by hand if several nodes share a machine."""
    is_shared = len(facts.nodes) > 1 and facts.is_on_one_machine
    return facts.remedies.restart(facts.target(name), facts.nodes[name].details.process if is_shared else 0)


def find_plain_connections(facts: Facts) -> Iterator[Finding]:
    """Nodes that talk to other machines without TLS."""
    statuses = [m.status for m in facts.view.members if m.status is not None]
    if text := inherited_problem(statuses):
        yield Finding(Severity.WARNING, "tls.inherited", "", text, "man raft-operations")
    plain = [
        s.node_name
        for s in statuses
        if not _is_loopback(s.address) and (s.tls is None or not (s.tls.mode == "required" or s.tls.inherited))
    ]
    if plain:
        verb = "admits" if len(plain) == 1 else "admit"
        text = f"{', '.join(plain)} {verb} clients without TLS: anyone who can reach the port has full access"
        yield Finding(Severity.NOTE, "tls.plain", "", text, raftctl("tls status"))


def find_differing_access(facts: Facts) -> Iterator[Finding]:
    """Nodes that lack a revocation or have other tokens, and revocations that are only in files."""
    for problem in access_problems(facts.view, (), facts.access):
        if problem.code == FILE_DIFFERS:
            finding = Finding(Severity.WARNING, "tls.access-differs", "", problem.fact)
            yield finding.with_step(facts.remedies.send_files(problem.members, Step(problem.command)))
        elif problem.code == UNSHARED and not problem.members:
            yield Finding(Severity.NOTE, "tls.revocations-unshared", "", problem.fact, problem.command)
        else:
            yield Finding(Severity.WARNING, "tls.access-differs", problem.subject, problem.fact, problem.command)


def find_ending_clients(facts: Facts) -> Iterator[Finding]:
    """Clients whose access ends soon, such as the nightly backup."""
    statuses = (m.status for m in facts.view.members if m.status is not None)
    for problem in client_problems(statuses, facts.now, (end for each in facts.gateways for end in each.ending)):
        reason = f"if {escape_text(problem.subject)} is gone for good, revoke it instead, which ends the alert"
        revoke = advise(reason, "tls revoke", problem.subject)
        yield Finding(
            Severity.WARNING, problem.code, problem.subject, problem.fact, problem.command, evidence=(revoke,)
        )


def _is_loopback(address: str) -> bool:
    try:
        return is_loopback(parse_address(address)[0])
    except ValueError:
        return False


def find_wrong_cluster_file(facts: Facts) -> Iterator[Finding]:
    """A cluster.toml with other members than the cluster has."""
    file = facts.cluster_file
    if file is None:
        return
    path = str(file.path)
    if not file.describes(facts.view.name, facts.view.cluster_id):
        described, found = file.given_id, facts.view.cluster_id
        if described in ("", found):
            described, found = file.name, facts.view.name
        text = f"{path} describes cluster {described}, but this cluster is {found}"
        yield Finding(Severity.WARNING, "cluster-file.foreign", "", text, raftctl("config explain"))
        return
    try:
        steps = [f"{step.action.value} {step.member}" for step in plan_steps(file.nodes, facts.view)]
    except ConflictError as error:
        steps = [error.what]
    if steps:
        text = f"{path} does not match the cluster's members; the steps to match the file: {', '.join(steps)}"
        look = facts.remedies.compare_members(path).command
        right = _corrections(facts, file) or ["if the current members are correct, update the file instead"]
        yield Finding(Severity.WARNING, "cluster-file.differs", "", text, look, evidence=tuple(right))


def _corrections(facts: Facts, file: ClusterFile) -> list[str]:
    """Return the commands that make a local file match the members."""
    advice, leader = FileAdvice(file), facts.view.leader
    # `facts.machine` is empty for a bundle.
    if leader is None or not facts.machine or not advice.is_local:
        return []
    roster, members = leaders_roster(leader), by_member_name(file.nodes, facts.view)
    return [
        *(advice.for_non_member(node) for name, node in members.items() if roster.named(name) is None),
        *advice.for_unlisted(nodes_beside(file), roster),
        *advice.for_promoted(roster.members),
    ]
