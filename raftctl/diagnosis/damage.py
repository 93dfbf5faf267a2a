"""Checks for damaged log segments and snapshots, present and past."""

from collections.abc import Iterator, Sequence
from typing import Final

from raftctl.cluster.problems import DAMAGED, describe_damage
from raftctl.diagnosis.findings import Facts, Finding, Severity
from raftctl.diagnosis.remedies import Step
from raftctl.events.damage import Damage, find_damage
from raftctl.events.fields import seconds_of
from raftctl.output.text import human_duration
from raftnode.cli_common.advice import raftctl
from raftnode.wire.counted import counted

WARNING_S: Final = 86400.0
"""For this time healed damage is a warning. Healing takes seconds, so a monitor would otherwise miss it."""

NOTE_S: Final = 30 * 86400.0
"""For this time healed damage is a note."""

LISTED_MAX: Final = 3
"""The most files that a finding lists."""


def find_damaged_files(facts: Facts) -> Iterator[Finding]:
    """Members whose status has damaged files."""
    for member in facts.view.members:
        if member.status is not None and (files := member.status.damaged_files):
            yield _healing(facts, member.name, [describe_damage(file, reason) for file, reason in files.items()])


def find_recorded_damage(facts: Facts) -> Iterator[Finding]:
    """Damage that only the events show: it is healed, or the node is too old to have it in its status."""
    recorded = find_damage(facts.events)
    for member in facts.view.members:
        if member.status is not None and member.status.damaged_files:
            continue
        name = member.name
        own = [damage for damage in recorded if damage.found.node == name]
        if name in facts.unread:
            own = [damage for damage in own if damage.end is not None]
        logs = [damage for damage in own if damage.end is None and damage.kind == "log"]
        snapshots = [damage for damage in own if damage.end is None and damage.kind != "log"]
        if logs and logs[-1].is_self_healing:
            # The node found the damage after it had given its status.
            yield _healing(facts, name, [damage.reason for damage in logs])
        elif logs:
            yield _not_healing(facts, name, logs)
        elif snapshots:
            text = f"{name} has a damaged snapshot, and has not replaced it yet: {snapshots[-1].reason}"
            again = raftctl("snapshot trigger --node", name)
            evidence = (f"if it is the newest snapshot, {name} cannot start again until it takes a new one",)
            yield Finding(Severity.WARNING, DAMAGED, name, text, again, evidence=evidence)
        else:
            yield from _healed(facts, name, own)


def _healing(facts: Facts, name: str, reasons: Sequence[str]) -> Finding:
    """Return the finding for a node that has not healed its files yet."""
    text = f"{name} has {counted(len(reasons), 'damaged file')}: do not restart it, because it would not start again"
    evidence = (
        *_listed(reasons),
        f"{name} heals itself with a new snapshot; it first needs free disk space, and a leader to commit its entries",
        f"if the damage remains although {name} has both, {facts.remedies.replace_damaged(name)}",
    )
    wait = raftctl("wait --health healthy --timeout 5m")
    return Finding(Severity.CRITICAL, DAMAGED, name, text, wait, evidence=evidence).shared("{} have damaged files")


def _not_healing(facts: Facts, name: str, logs: Sequence[Damage]) -> Finding:
    """Return the finding for a node up to version 0.2.0. It records nothing if it compacts the damaged segment away."""
    text = f"the log of {name} is damaged: do not restart or upgrade it, because it would not start again"
    evidence = (
        *_listed([f"{damage.found.ts}: {damage.reason}" for damage in logs]),
        "its version does not heal a log; if the next command still finds damage, "
        f"{facts.remedies.replace_damaged(name)}",
        f"if it finds none, {name} has compacted its log since; a restart is then safe, and clears this finding",
    )
    verify = raftctl("log verify --data-dir", facts.data_dir(name))
    return Finding(Severity.CRITICAL, DAMAGED, name, text, verify, facts.machine_of(name), evidence)


def _healed(facts: Facts, name: str, own: Sequence[Damage]) -> Iterator[Finding]:
    """Give the finding for a node that recently had damaged files, because its disk may be failing."""
    ages = [(facts.now - seconds_of(damage.end), damage) for damage in own if damage.end is not None]
    recent = [damage for age, damage in ages if age < NOTE_S]
    if not recent:
        return
    age = max(0.0, min(age for age, _ in ages))
    files = counted(len(recent), "damaged file")
    text = f"{name} had {files}, healed {human_duration(age)} ago; check its disk"
    evidence = (
        *_listed([f"{damage.found.ts}: {damage.reason}" for damage in recent]),
        f"if the disk reports errors or files are damaged again, {facts.remedies.replace_damaged(name)}",
    )
    severity = Severity.NOTE
    if age < WARNING_S:
        severity = Severity.WARNING
        evidence += ("this warning becomes a note one day after the repair",)
    step = facts.remedies.on_host(name, Step(facts.remedies.kernel_warnings, facts.machine_of(name)))
    finding = Finding(severity, "storage.healed", name, text, evidence=evidence).with_step(step)
    yield finding.shared("{} had damaged files")


def _listed(lines: Sequence[str]) -> list[str]:
    """Return the last lines about files, and the number of the others."""
    others = len(lines) - LISTED_MAX
    return [*lines[-LISTED_MAX:], *([f"not listed: {counted(others, 'other file')}"] if others > 0 else [])]
