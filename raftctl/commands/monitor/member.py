"""raftctl status MEMBER: examines the cluster as the doctor does, and reports on one member."""

import shutil
import sys
from typing import NamedTuple

from raftctl.cli.context import CommandContext
from raftctl.cli.reconnect import repeat
from raftctl.cluster.connection import Cluster
from raftctl.cluster.view import Member, find_member, find_one_member, no_member
from raftctl.diagnosis.diagnose import diagnose
from raftctl.diagnosis.event_reader import EventReader
from raftctl.diagnosis.findings import Facts, Finding
from raftctl.diagnosis.gather import gather
from raftctl.diagnosis.member_report import member_report
from raftctl.output.output import note
from raftctl.output.report import Report
from raftctl.output.shell_commands import terminal_width
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import NotFound


class Examination(NamedTuple):
    """The facts about the cluster at one moment, and all of the doctor's findings."""

    facts: Facts
    findings: list[Finding]

    def member(self, which: str) -> Member:
        """Return a member by its name, id or address. Raises NotFound, UsageError."""
        view = self.facts.view
        if which and not find_member(view.members, which):
            # A node may run under this name before its join, or after its removal.
            for finding in self.findings:
                if finding.subject == which:
                    raise no_member(view.members, which, advise("see what to do", "doctor"), finding.text)
        return find_one_member(view, which)

    def report(self, which: str, width: int = 0, height: int = 0, *, wide: bool = False) -> Report:
        """Return the report about a member. -o wide ignores the height. Raises as `member()` does."""
        height = 0 if wide else height
        return member_report(self.facts, self.member(which), self.findings, width=width, height=height, wide=wide)


class Examiner:
    """Examines a cluster, also repeatedly."""

    def __init__(self, ctx: CommandContext) -> None:
        self._ctx = ctx
        self._reader = EventReader()

    def take(self, cluster: Cluster) -> Examination:
        """Raises Unreachable if no node answers."""
        ctx = self._ctx
        facts = gather(cluster, authority=ctx.authority, deployment=ctx.deployment, reader=self._reader)
        return Examination(facts, [finding.completed(ctx.complete) for finding in diagnose(facts)])


def show_member(ctx: CommandContext, which: str, every: float | None) -> None:
    """Print the report about a member once, or at intervals of `every` seconds. Raises CommandError."""
    examiner = Examiner(ctx)
    width = terminal_width(sys.stdout)
    # The shell's next prompt takes a line.
    height = width and max(shutil.get_terminal_size().lines - 1, 1)
    was_found = is_missing = False

    def fetch() -> Report:
        with ctx.cluster() as cluster:
            return examiner.take(cluster).report(which, width, height, wide=ctx.output.format == "wide")

    def show_again() -> None:
        """A member that was found before may join again under its name."""
        nonlocal was_found, is_missing
        try:
            ctx.output.emit_again(fetch())
        except NotFound as error:
            if not was_found:
                raise
            if not is_missing:
                note(f"{error.what}; still trying")
            is_missing = True
        else:
            was_found, is_missing = True, False

    if every is None:
        ctx.output.emit(fetch())
    else:
        repeat(ctx, every, show_again)
