"""Shortens findings for a terminal: a finding that several members share is shown once, and so is each command.

    warning   the disks of n1, n2 and n3 are nearly full
              - n1: 1.2 MiB of 24.0 MiB left
              - n2 and n3: 800 KiB of 24.0 MiB left
              next, on the machines of n1, n2 and n3 in turn: du ...

Findings are shared if they have the same severity, code and headline: see `Finding.shared()`. A detail or a line of
evidence that is not true of all their members has the names in front.
"""

from collections.abc import Iterable, Mapping, Sequence
from itertools import chain
from typing import Final

from raftctl.diagnosis.findings import Finding, NextLine
from raftnode.cli_common.text import name_list

ORDINALS: Final = ("first", "second", "third", "fourth", "fifth")
"""A command of a later finding is repeated, because a reader would have to count too far."""


def merge_shared(findings: Sequence[Finding]) -> list[Finding]:
    """Merge the findings that several members share. A merged finding takes the place of its first part."""
    groups: dict[object, list[Finding]] = {}
    for position, finding in enumerate(findings):
        key = (finding.severity, finding.code, finding.headline) if finding.headline else position
        groups.setdefault(key, []).append(finding)
    merged: list[Finding] = []
    shown: dict[str, str] = {}
    for group in groups.values():
        # Several findings about one member, such as two copies of its directory, cannot be told apart by the name.
        for part in [group] if len(_names(group)) > 1 else [[finding] for finding in group]:
            lines, references = _next_lines(part, shown, len(merged))
            shown |= references
            merged.append(_merge(part)._replace(next="", next_lines=lines))
    return merged


def _names(findings: Iterable[Finding]) -> list[str]:
    return list(dict.fromkeys(finding.subject for finding in findings))


def _merge(group: Sequence[Finding]) -> Finding:
    """Return one finding with the texts and the evidence of a group."""
    first = group[0]
    if len(group) == 1:
        return first
    text = first.headline.format(name_list(_names(group)))
    per_member = tuple(finding.text for finding in group if finding.detail is None)
    if any(finding.detail != first.detail for finding in group):
        per_member += _each_once(group, [[finding.detail] if finding.detail else [] for finding in group])
    elif first.detail:
        text += f": {first.detail}"
    evidence = _each_once(group, [finding.evidence for finding in group])
    table = tuple(chain.from_iterable(finding.table for finding in group))
    return Finding(first.severity, first.code, "", text, evidence=evidence, table=table, per_member=per_member)


def _each_once(group: Sequence[Finding], lines: Sequence[Sequence[str]]) -> tuple[str, ...]:
    """Return the `lines` of each finding without repeats. Each member's lines keep their order: they may be steps."""
    owners: dict[str, list[Finding]] = {}
    order: list[str] = []
    for finding, own in zip(group, lines, strict=True):
        for at, line in enumerate(own):
            if line not in owners:
                following = (order.index(later) for later in own[at + 1 :] if later in owners)
                order.insert(min(following, default=len(order)), line)
            owners.setdefault(line, []).append(finding)
    names = {line: _names(owners[line]) for line in order}
    return tuple(line if names[line] == _names(group) else f"{name_list(names[line])}: " + line for line in order)


def _next_lines(
    group: Sequence[Finding], shown: Mapping[str, str], position: int
) -> tuple[tuple[NextLine, ...], dict[str, str]]:
    """Return the next steps of the group at `position`, and the words that refer to each of its new commands.

    `shown` has those words for the commands of earlier findings.
    """
    steps: dict[str, list[Finding]] = {}
    for finding in group:
        if finding.next:
            steps.setdefault(shown.get(finding.next, finding.next), []).append(finding)
    lines: list[NextLine] = []
    references: dict[str, str] = {}
    for step, owners in steps.items():
        names = [] if len(owners) == len(group) else _names(owners)
        label = _label(names, list(dict.fromkeys(finding.on for finding in owners)))
        if owners[0].next in shown:
            lines.append(NextLine(f"{label}: {step}"))
            continue
        lines.append(NextLine(f"{label}: ", step))
        if position < len(ORDINALS):
            whose = f" for {name_list(names)}" if names else ""
            references |= {finding.next: f"as{whose} in the {ORDINALS[position]} finding" for finding in owners}
    return tuple(lines), references


def _label(names: Sequence[str], machines: Sequence[str]) -> str:
    """Return for which members a step is (none: for all), and where to run it. An empty machine is this one."""
    label = f"next for {name_list(names)}" if names and names != machines else "next"
    others = [machine for machine in machines if machine]
    if not others:
        return label
    here = "here and " if "" in machines else ""
    # A command that restarts a node must not run on all machines at once.
    turns = " in turn" if len(machines) > 1 else ""
    return f"{label}, {here}on the {'machines' if len(others) > 1 else 'machine'} of {name_list(others)}{turns}"
