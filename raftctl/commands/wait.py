"""raftctl wait: return when the cluster is as a script needs it."""

import functools
import operator
import re
from collections.abc import Callable, Sequence
from typing import Annotated, Final

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cluster.fetch import ROUND_S, fetch_view
from raftctl.cluster.health import count_up
from raftctl.cluster.problems import LEADER_UNREACHABLE
from raftctl.cluster.view import View, no_member, only_member
from raftctl.output.report import Report
from raftctl.output.text import human_duration
from raftnode.cli_common.advice import advise, join
from raftnode.cli_common.errors import CommandError, ConditionFalse, NoLeaderError, Unreachable, UsageError
from raftnode.command_line.command import SHOWN_MAX, Opt
from raftnode.config.values import parse_whole
from raftnode.wire.counted import counted

POLL_S: Final = 0.1
UNKNOWN_UP: Final = "there is no leader, so it is not known which members are up"

Condition = Callable[[View], str]
"""Returns what is missing in a view; empty if the condition holds."""

_COMPARE: Final = {
    "<": operator.lt,
    "<=": operator.le,
    "=": operator.eq,
    "==": operator.eq,
    ">": operator.gt,
    ">=": operator.ge,
}


@command("wait", connects=True, timeout=30.0)
def wait(
    ctx: CommandContext,
    *,
    leader: Annotated[bool, Opt("--leader", "Until there is a leader, with a quorum of voters up.")] = False,
    members: Annotated[int | None, Opt("--members", "Until the cluster has N members and all are up.", "N")] = None,
    voters: Annotated[int | None, Opt("--voters", "Until the cluster has N voters and all are up.", "N")] = None,
    up: Annotated[tuple[str, ...], Opt("--up", "Until this member is up; may be repeated.", "MEMBER")] = (),
    applied_to: Annotated[int | None, Opt("--applied-to", "Until every member has applied log index I.", "I")] = None,
    lag: Annotated[
        str | None, Opt("--lag", "Until every member's lag satisfies this, such as '<10'.", "COMPARISON")
    ] = None,
    health: Annotated[
        str | None,
        Opt(
            "--health",
            "Until the cluster's health is this.",
            "WORD",
            ("healthy", "degraded", LEADER_UNREACHABLE, "no-leader", "no-quorum"),
        ),
    ] = None,
) -> None:
    """Wait until all given conditions are true, and show how long it took.

    With --leader, `-o name` prints the leader's name. After the timeout, the exit code is 3, or 4 if no node answers,
    or 5 without a leader.

    Example: raftctl wait --leader --voters 3 --timeout 10s
    """
    conditions = build_conditions(
        leader=leader, members=members, voters=voters, up=up, applied_to=applied_to, lag=lag, health=health
    )
    with ctx.cluster(asks_once=True) as cluster:
        report_progress = ctx.progress()
        # If the timeout cuts a round short, the result of an earlier round still counts.
        missing: CommandError | None = None
        # The first round gets its full time, so that --timeout 0 still asks once.
        at_least = ROUND_S
        while True:
            try:
                view = fetch_view(cluster, ROUND_S, at_least=at_least)
            except Unreachable as error:
                if missing is None or not cluster.deadline.passed:
                    missing = error
            else:
                found = _missing(view, conditions, ctx.timeout, leader=leader)
                if found is None:
                    break
                if missing is None or not cluster.deadline.passed:
                    missing = found
            at_least = 0.0
            report_progress(f"still waiting: {missing.why or missing.what}")
            if not cluster.deadline.pause(POLL_S):
                raise missing
        waited = cluster.deadline.elapsed
    name = view.leader.node_name if view.leader is not None else None
    ctx.output.emit(
        Report(
            "wait",
            {"waited_ms": round(waited * 1000), "leader": name},
            f"true after {human_duration(waited)}",
            names=[name if leader and name is not None else "true"],
        )
    )


def _missing(view: View, conditions: list[Condition], timeout: float, *, leader: bool) -> CommandError | None:
    missing = [text for text in (condition(view) for condition in conditions) if text]
    if not missing:
        return None
    kind = NoLeaderError if leader and _leader_missing(view) else ConditionFalse
    return kind(f"still not true after {human_duration(timeout)}", join("; ", missing), advise("look closer", "status"))


def build_conditions(
    *,
    leader: bool,
    members: int | None,
    voters: int | None,
    up: Sequence[str],
    applied_to: int | None,
    lag: str | None,
    health: str | None,
) -> list[Condition]:
    """Return what must hold. Raises UsageError if no condition was given."""
    conditions: list[Condition] = []
    if leader:
        conditions.append(_leader_missing)
    if members is not None:
        conditions.append(lambda view: _count_up(view, "members", members))
    if voters is not None:
        conditions.append(lambda view: _count_up(view, "voters", voters))
    conditions += [functools.partial(_not_up, which=which) for which in up]
    if applied_to is not None or lag is not None:
        # Only a leader knows who "every member" is.
        conditions.append(lambda view: view.why_stale)
    if applied_to is not None:
        conditions.append(
            lambda view: "; ".join(
                f"{m.name} has applied {'an unknown part' if m.applied_index is None else m.applied_index}, "
                f"not {applied_to}"
                for m in view.members
                if (m.applied_index or 0) < applied_to
            )
        )
    if lag is not None:
        holds = parse_comparison(lag)
        conditions.append(
            lambda view: "; ".join(
                f"{m.name} has lag {'unknown' if m.lag is None else m.lag}, not {lag}"
                for m in view.members
                if m.lag is None or not holds(m.lag)
            )
        )
    if health is not None:
        conditions.append(lambda view: _health_differs(view, health))
    if not conditions:
        raise UsageError(
            "no condition to wait for", "wait needs at least one condition", advise("for example", "wait --leader")
        )
    return conditions


def _leader_missing(view: View) -> str:
    needed = f"{count_up(view.voters_up)} and {view.quorum} are needed" if view.voters_up < view.quorum else ""
    if view.leader is None:
        return f"{view.without_leader}: {needed}" if needed else view.without_leader
    if needed:
        return f"{view.leader.node_name} leads, but {needed}"
    return ""


def _health_differs(view: View, wanted: str) -> str:
    if view.health == wanted:
        return ""
    return join("; ", (f"health is {view.health}, not {wanted}", *view.reasons))


def _why_unknown(view: View) -> str:
    """Return why it is not known which members are up. The first node of a new cluster says what it waits for."""
    if any(member.role == "leader" and member.is_unforwarded for member in view.members):
        return f"{view.without_leader}, so it is not known which members are up"
    return view.reasons[0] if view.is_new else UNKNOWN_UP


def _not_up(view: View, which: str) -> str:
    if view.leader is None:
        return _why_unknown(view)
    found = only_member(view.members, which)
    if found is None:
        missing = no_member(view.members, which, "")
        return f"{missing.what} ({missing.why})"
    return "" if found.up else f"{found.name} is {found.condition}"


def _count_up(view: View, noun: str, wanted: int) -> str:
    if view.leader is None:
        return _why_unknown(view)
    found = [m for m in view.members if noun == "members" or m.kind == "voter"]
    up = sum(m.up for m in found)
    if len(found) == wanted == up:
        return ""
    return f"the cluster has {counted(len(found), noun.removesuffix('s'))}, {up} of them up, not {wanted}"


def parse_comparison(text: str) -> Callable[[int], bool]:
    """Return the test in "<10", "<= 10", ">5" or "10". Raises UsageError."""
    sign, number = re.findall(r"^\s*(<=|>=|==|=|<|>)?(.*)$", text, re.DOTALL)[0]
    try:
        compare, bound = _COMPARE[sign or "="], parse_whole(number.strip())
    except ValueError as error:
        raise UsageError(
            f"--lag cannot be {text[:SHOWN_MAX]!r}",
            f"it must be a comparison with a number of entries, which {error}",
            "write --lag '<10'",
        ) from None
    return lambda value: bool(compare(value, bound))
