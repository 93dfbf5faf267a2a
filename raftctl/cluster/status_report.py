"""The headline and the table of `raftctl status`, which other commands show too."""

from collections.abc import Mapping
from typing import Final

from raftctl.cluster.split import side_record
from raftctl.cluster.view import CUT_OFF, Member, View
from raftctl.cluster.waiting import waiting_record
from raftctl.output.report import Column, Highlight, Report
from raftctl.output.text import escape_text, human_duration
from raftnode.wire.counted import counted

STATUS_COLUMNS: Final = (
    Column("NAME"),
    Column("ID"),
    Column("ROLE"),
    Column("STATE"),
    Column("TERM"),
    Column("COMMIT"),
    Column("APPLIED"),
    Column("LAG"),
    Column("SEEN"),
    Column("ADDRESS", wide=True),
    Column("MATCH", wide=True),
    Column("SNAPSHOT", wide=True),
    Column("VERSION", wide=True),
    Column("UPTIME", wide=True),
    Column("PRIORITY", wide=True),
    Column("LEVEL", wide=True),
)


def verdict(view: View) -> Highlight:
    """Return the start of the headline: the cluster's name, and its health as a highlighted word."""
    return Highlight(f"cluster {escape_text(view.name)}  ", view.health.upper().replace("-", " "))


def headline(view: View) -> str:
    """Return "cluster demo  HEALTHY  3/3 voters up, quorum 2, tolerates 1 more failure"."""
    name, health = verdict(view)
    if view.rivals:
        # The numbers would be those of only one of them.
        return f"{name}{health}  two clusters answer"
    # A node that is cut off does not know the state of the others.
    state = "answer" if any(problem.code == CUT_OFF for problem in view.problems) else "up"
    counts = f"{view.voters_up}/{counted(view.voters, 'voter')} {state}, quorum {view.quorum}"
    title = f"{name}{health}  {counts}"
    if view.voters_up >= view.quorum:
        more = "failure" if view.tolerates == 1 else "failures"
        title += f", tolerates {view.tolerates} more {more}"
    if view.joint:
        title += ", membership change in progress"
    return title


def status_report(view: View, failures: Mapping[str, str]) -> Report:
    """Return the status table and its JSON. `failures`: the silent addresses, with the reason."""
    return Report(
        schema="status",
        data={
            **view.record(),
            "unanswered": [{"endpoint": a, "reason": r} for a, r in sorted(failures.items())],
            "waiting": [{"endpoint": address, **waiting_record(node)} for address, node in view.waiting.items()],
            "clusters": [side_record(side) for side in view.sides],
        },
        title=headline(view),
        columns=STATUS_COLUMNS,
        rows=[_row(m) for m in view.members],
        names=[m.name for m in view.members],
        highlights=[verdict(view)],
    )


def _row(member: Member) -> list[str | None]:
    status = member.status
    seen = member.seen_ms
    known = seen is not None and seen >= 0
    # A leader forgets its contacts when it is restarted.
    unseen = None if member.has_run else "never"
    commit = member.commit_index if status is not None else member.match_index if known else None
    return [
        escape_text(member.name),
        str(member.id),
        member.role,
        member.state_text,
        _number(member.term),
        _number(commit),
        _number(member.applied_index),
        _number(member.lag),
        None if seen is None else unseen if seen < 0 else human_duration(seen / 1000),
        escape_text(member.address),
        _number(member.match_index),
        _number(status.snapshot_index) if status else None,
        escape_text(status.version) if status else None,
        human_duration(status.uptime_ms / 1000) if status else None,
        f"{status.priority:g}" if status else None,
        str(status.level) if status else None,
    ]


def _number(value: int | None) -> str | None:
    return None if value is None else str(value)
