"""The facts about a cluster from which the doctor derives its findings, and the findings with their output."""

import enum
import os
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import Any, Final, NamedTuple

from raftctl.cluster.access import KnownAccess
from raftctl.cluster.fetch import UNKNOWN_DIR, UNKNOWN_TLS_DIR, NodeReport, known_directories, known_tls_directories
from raftctl.cluster.status_report import headline, verdict
from raftctl.cluster.view import Member, View
from raftctl.diagnosis.remedies import LOST_DIRECTORY, Embedded, Manual, Step, Target
from raftctl.local.cluster_files import data_dir_of
from raftctl.output.report import Highlight, Report
from raftctl.output.shell_commands import screen_lines, wrap, wrap_advice, wrap_message
from raftnode.cli_common.advice import Arguments, completed, raftctl, render
from raftnode.cli_common.text import printable, quote
from raftnode.config import data_files
from raftnode.config.cluster_file import ClusterFile
from raftnode.wire.client import EventRecord, Failed, NodeStatus
from raftnode.wire.counted import counted
from raftnode.wire.details import NodeDetails
lazy from raftctl.cluster.gateway_health import Gateway
lazy from raftctl.diagnosis.node_directory import NodeProcess

UNKNOWN_TIME: Final = "1970-01-01T00:00:00.000Z"
"""The time of an event of unknown age. It counts as long ago."""

MANUAL: Final = "man raft-operations"
"""The next step for findings that one command cannot solve."""

AT_AUTHORITY: Final = "run the next command on the machine that has the CA, next to its pki directory or with --pki DIR"
"""The place where certificates are made, which is seldom a node's machine."""


def renew_before_joining(name: str) -> str:
    """Return the advice for a removed node with a certificate, which `member remove` may have revoked."""
    return (
        "if its certificate was revoked, first find out why; if its machine can be trusted, issue a new one on the "
        "machine that has the CA: " + raftctl("tls renew", name)
    )


def about_revocation(name: str) -> tuple[str, tuple[str, ...]]:
    """Return the next command and the evidence for a revoked node. A new certificate would undo the revocation."""
    return raftctl("member list"), (
        f"the certificate was revoked deliberately: find out why, and check whether {name} is still a member; run the "
        "next command on an administrator's machine",
        f"if {name} was removed, stop it, and do not start it again",
        "only if it is a member and its machine can be trusted, restore its full access, on the machine that has the "
        "CA: " + raftctl("tls renew", name),
    )


def find_large_files(directory: str) -> str:
    """Return the command that shows what fills the disk of a directory."""
    return f'du -axh "$(df --output=target {quote(directory)} | tail -n 1)" | sort -h | tail'


def usual_clock(nodes: Iterable[NodeReport]) -> float:
    """Return how far most clocks are ahead of ours. If only one or two nodes answer, our clock counts too."""
    ahead = sorted(node.ahead_s for node in nodes)
    if len(ahead) < 3:
        ahead = sorted([*ahead, 0.0, 0.0][:3])
    return ahead[(len(ahead) - 1) // 2]


@dataclass(frozen=True)
class Facts:
    """A cluster at one moment. Members are known by their names."""

    now: float
    """Seconds since the epoch by the nodes' clocks, like the times of events."""
    view: View
    nodes: Mapping[str, NodeReport] = field(default_factory=dict)
    """The nodes that gave their details."""
    failures: Mapping[str, str] = field(default_factory=dict)
    """Why there was no status from an address."""
    undescribed: Mapping[str, str] = field(default_factory=dict)
    """The members that gave their status but not their details, with the reason."""
    denial: Failed | None = None
    """The answer of an `undescribed` member, if the caller lacks a right."""
    not_listening: Collection[str] = ()
    """The addresses whose machine answers, but where no program listens."""
    unreached: Collection[str] = ()
    """The addresses whose machine does not answer either."""
    events: Sequence[EventRecord] = ()
    """The events of all nodes that `EventReader` chooses, in one order and with corrected times.

    None is in the future. Such an event has the earliest time that it can have, which may be UNKNOWN_TIME.
    """
    processes: Mapping[str, "NodeProcess"] = field(default_factory=dict)  # noqa: UP037
    """Members that do not answer, but whose data directory is on this machine."""
    elsewhere: Mapping[str, str] = field(default_factory=dict)
    """Members that answer only at another address than the others use, with that address."""
    twins: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """Members as which several processes answer, with their addresses."""
    foreign_directories: Mapping[str, str] = field(default_factory=dict)
    """The data directories of other clusters' nodes that answer at members' addresses, by address."""
    machine: str = ""
    """This program's machine, in the form of `NodeDetails.machine`."""
    apart: Collection[str] = ()
    """Members in a container on this machine, whose files, processes and network are not visible here."""
    asked_at: float | None = None
    """When the leader gave its status, by the same clocks as `now`; None: `now`."""
    refusing_clocks: Mapping[str, str] = field(default_factory=dict)
    """Members that refuse our certificate because of its dates, although others accept it, with the reason."""
    removed: Mapping[str, tuple[NodeStatus, NodeReport | None]] = field(default_factory=dict)
    """Removed nodes that still answer, by their addresses, with their details."""
    gone: Collection[str] = ()
    """The ids of removed nodes that were refused a moment ago but no longer run."""
    cluster_file: ClusterFile | None = None
    access: KnownAccess = field(default_factory=KnownAccess)
    gateways: Sequence["Gateway"] = ()  # noqa: UP037
    replaced: Mapping[str, NodeStatus] = field(default_factory=dict)
    """The running nodes of a cluster that this one has replaced, by their addresses."""
    replaced_unchecked: Sequence[str] = ()
    """The addresses at which such nodes may run unseen, because this machine reaches no member's own address either."""
    setup: Manual = field(default_factory=Manual)
    """How the daemons are operated."""
    unread: Mapping[str, str] = field(default_factory=dict)
    """The members that gave their status but not their newest events, with the reason."""
    high_load: str = ""
    """The clients' rates in words, if they are high. They are measured only if a trouble may come from them."""

    @property
    def remedies(self) -> Manual:
        """The remedies in the form for this cluster."""
        return Embedded() if self.view.is_embedded else self.setup

    def target(self, name: str) -> Target:
        """Return a member as a remedy needs it."""
        wants_vote = name in self.processes and self.processes[name].wants_vote
        member = self.member(name)
        return Target(name, self.data_dir(name), self.machine_of(name), wants_vote, member.kind if member else "")

    def change_settings(self, name: str, *, needs_restart: bool = False) -> Step:
        """Return the step that changes the settings of a node that gave its details."""
        file = self.nodes[name].details.settings_file
        return self.remedies.change_settings(self.target(name), file, needs_restart=needs_restart)

    def after_load(self, step: Step, as_advice: str) -> Step:
        """Return the step for a trouble that clients can cause. If they are busy, `step` comes second, `as_advice`."""
        if not self.high_load:
            return step
        cause = f"the cause may be the clients' load of {self.high_load}"
        return Step(raftctl("clients"), instructions=(cause, as_advice, *step.instructions))

    def member(self, name: str) -> Member | None:
        """Return the member with this name."""
        return next((m for m in self.view.members if m.name == name), None)

    def data_dir(self, name: str) -> str:
        """Return a member's data directory; UNKNOWN_DIR if neither a node nor the cluster file has it."""
        if name in self.processes:
            return self.processes[name].data_dir
        known = known_directories(self._details)
        member = self.member(name)
        if member is not None and member.id in known:
            return known[member.id]
        if self.cluster_file is None or (node := self.cluster_file.node(name)) is None:
            return UNKNOWN_DIR
        return str(data_dir_of(self.cluster_file, node) or UNKNOWN_DIR)

    def tls_dir(self, name: str) -> str:
        """Return the directory of a member's TLS files; UNKNOWN_TLS_DIR if an embedded node has not reported it."""
        known, member = known_tls_directories(self._details), self.member(name)
        if member is not None and member.id in known:
            return known[member.id]
        return UNKNOWN_TLS_DIR if self.view.is_embedded else os.path.join(self.data_dir(name), data_files.TLS)

    @property
    def _details(self) -> dict[int, NodeDetails]:
        return {m.id: self.nodes[m.name].details for m in self.view.members if m.name in self.nodes}

    def known_machine(self, name: str) -> str:
        """Return the id of the machine on which a member runs or last ran; empty: unknown."""
        if name in self.nodes:
            return self.nodes[name].details.machine
        return self.machine if name in self.processes else ""

    def machine_of(self, name: str) -> str:
        """Return `name` unless commands for that member's disk, files and processes can run here."""
        known = self.known_machine(name)
        return "" if known and known == self.machine and name not in self.apart else name

    def recovery_section(self, heading: str) -> str:
        """Return the section of the manual about lost data. Embedded nodes have one section for all cases."""
        return LOST_DIRECTORY if self.view.is_embedded else self.remedies.section(heading)

    @property
    def is_on_one_machine(self) -> bool:
        """Whether all nodes that gave their details run on one machine, as in a test cluster."""
        return len({node.details.machine for node in self.nodes.values()}) == 1


class Severity(enum.StrEnum):
    """How urgent a finding is."""

    CRITICAL = "critical"
    """Something does not work, or the next failure may stop the cluster."""
    WARNING = "warning"
    """It works, but needs attention soon."""
    NOTE = "note"
    """Worth knowing. Nothing is wrong."""


NARROW: Final = 60
"""On a terminal with fewer columns, lines are indented less."""

SEVERITIES: Final = tuple(Severity)
"""The most urgent first."""


class NextLine(NamedTuple):
    """A next step as it is shown: the words before its command, and the command."""

    label: str
    command: str = ""


class Finding(NamedTuple):
    """One thing that was found, with what to do about it."""

    severity: Severity
    code: str
    """The kind of finding, for programs: "voter.down"."""
    subject: str
    """The member that it is about; empty: the whole cluster."""
    text: str
    next: str = ""
    """The next command to run."""
    on: str = ""
    """The member on whose machine to run it; empty: here."""
    evidence: tuple[str, ...] = ()
    table: tuple[str, ...] = ()
    """The lines of an aligned table."""
    headline: str = ""
    """The text for several members, with {} for their names; empty: the finding is always shown alone."""
    detail: str | None = None
    """All that `text` says beyond the headline; None: the whole text is listed below the headline."""
    per_member: tuple[str, ...] = ()
    """Only from `merge_shared()`: the parts of the text that differ between members. They are never folded."""
    next_lines: tuple[NextLine, ...] = ()
    """Only from `merge_shared()`: the steps that take the place of `next`."""

    def shared(self, headline: str, detail: str | None = None) -> Finding:
        """Return the finding with a headline, under which a terminal shows it once for all members that have it."""
        return self._replace(headline=headline, detail=detail)

    def with_step(self, step: Step) -> Finding:
        """Return the finding with this next step."""
        return self._replace(next=step.command, on=step.on, evidence=(*self.evidence, *step.instructions))

    def placed(self, remedies: Manual) -> Finding:
        """Return the finding with a command that reaches the member's machine, if the setup has such a command."""
        return self.with_step(remedies.on_member(Step(self.next, self.on)))

    def completed(self, complete: Callable[[Arguments], Arguments]) -> Finding:
        """Return the finding with the options that its commands need. `complete` adds them to a command."""
        evidence = tuple(completed(line, complete) for line in self.evidence)
        return self._replace(next=render(self.next, complete), evidence=evidence)

    def record(self) -> dict[str, Any]:
        """Return the finding as JSON."""
        return {
            "severity": self.severity.value,
            "code": self.code,
            "subject": self.subject or None,
            "text": self.text,
            "evidence": [*map(str, self.evidence), *self.table],
            "next": self.next or None,
            "next_on": self.on or None,
        }

    def lines(self, width: int = 0) -> list[str]:
        """Return the finding as text for a terminal with `width` columns; 0: no terminal."""
        machine = f", on the machine of {self.on}" if self.on else ""
        pad = " " * (12 if not width or width >= NARROW else 4)
        details = (*self.per_member, *self.evidence)
        # Texts from nodes may contain anything, even line ends.
        lines = [
            *wrap_advice(f"  {self.severity.value:<8}  ", self.text, width, pad),
            *chain.from_iterable(wrap_advice(f"{pad}- ", line, width, f"{pad}  ") for line in details),
            *(f"{pad}  {printable(line)}" for line in self.table),
        ]
        for label, command in [NextLine(f"next{machine}: ", self.next)] if self.next else self.next_lines:
            lines += wrap(pad, printable(label), width, f"{pad}  ", command=printable(command))
        return lines


def by_urgency(findings: Iterable[Finding]) -> list[Finding]:
    """Return the findings, the most urgent first; those that are equally urgent keep their order."""
    return sorted(findings, key=lambda finding: SEVERITIES.index(finding.severity))


def worst(findings: Sequence[Finding]) -> Severity | None:
    """Return the severity of the most urgent finding; None without findings."""
    return min((f.severity for f in findings), key=SEVERITIES.index, default=None)


def count_findings(findings: Sequence[Finding]) -> str:
    """Return a text such as "1 critical finding, 2 warnings"; empty if there are neither."""
    words = {Severity.CRITICAL: "critical finding", Severity.WARNING: "warning"}
    counts = [(sum(f.severity is severity for f in findings), word) for severity, word in words.items()]
    return ", ".join(f"{count} {word}{'s' * (count > 1)}" for count, word in counts if count)


def fold_findings(findings: Sequence[Finding], width: int, height: int) -> tuple[list[Finding], list[str]]:
    """Return the findings to show in `height` lines of a terminal, and the lines that follow them.

    Notes are folded beside a critical finding. If the findings are too long, notes and the details of later warnings
    are folded. A critical finding is never shortened, so if the first finding still scrolls away, it is repeated.
    """
    if worst(findings) is not Severity.CRITICAL and _height(findings, width) <= height:
        return list(findings), []
    shown = [finding for finding in findings if finding.severity is not Severity.NOTE]
    notes = len(findings) - len(shown)
    folded = [counted(notes, "note")] if notes else []
    warnings = [f for f in shown[1:] if f.severity is Severity.WARNING]
    if warnings and _height(shown, width) + len(folded) > height:
        shown = [f._replace(next="", evidence=(), table=(), next_lines=()) if f in warnings else f for f in shown]
        folded.append(f"the details of {counted(len(warnings), 'warning')}")
    after = list(wrap("  ", f"{' and '.join(folded)} folded; -o wide shows all", width, "  ")) if folded else []
    if _height(shown, width) + len(after) > height:
        after += wrap("", "the first finding, in short:", width)
        after += shown[0]._replace(evidence=(), table=()).lines(width)
    return shown, after


def _height(findings: Sequence[Finding], width: int) -> int:
    return screen_lines(chain.from_iterable(finding.lines(width) for finding in findings), width)


def findings_report(
    view: View | None, findings: Sequence[Finding], width: int = 0, height: int | None = None
) -> Report:
    """Return the findings below the headline of `view`; without findings, no text.

    `width`: see `Finding.lines()`. `height`: see `fold_findings()`; None: nothing is folded.
    """
    severity = worst(findings)
    lines: list[str] = []
    highlights = []
    if view is not None and findings:
        lines += wrap_message(headline(view), width)
        highlights.append(verdict(view))
    shown, after = (findings, []) if height is None else fold_findings(findings, width, height)
    for finding in shown:
        highlights.append(Highlight("\n".join([*lines, "  "]), finding.severity.value))
        lines += finding.lines(width)
    return Report(
        "doctor",
        {"worst": severity.value if severity else None, "findings": [f.record() for f in findings]},
        title="\n".join([*lines, *after]),
        items="findings",
        item_schema="doctor.finding",
        names=[f"{f.code} {f.subject}".rstrip() for f in findings],
        highlights=highlights,
        is_wrapped=True,
    )
