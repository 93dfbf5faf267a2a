"""Gets snapshots for the snapshot commands from the nodes.

Taking a snapshot may take long, and a member that hangs looks like one that is still working. So the member is also
asked for its status, which a node always gives at once. The status shows the progress. If the member is silent,
another member is asked.
"""

from collections.abc import Callable, Container, Sequence
from typing import Any, Final

from raftctl.cli.context import CommandContext
from raftctl.cluster.connection import Cluster, command_error
from raftctl.cluster.fetch import LEADER_S, view_when_led
from raftctl.cluster.tasks import AwaitedTask, watch
from raftctl.cluster.view import REJECTED, Member, View, find_one_member
from raftctl.output.progress import ProgressReporter
from raftctl.output.report import Column
from raftctl.output.text import format_bytes
from raftnode.cli_common.advice import advise, join, raftctl
from raftnode.cli_common.errors import CommandError, Unreachable
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.discovery import SILENT_S
from raftnode.client.dispatch.fanout import Answers
from raftnode.client.errors import ConnectionDenied, ConnectionFailed, NoNodeAnswers, denied_error, failed_error
from raftnode.wire.client import ErrorCode, Request, SnapshotInfo

COLUMNS: Final = (
    Column("NODE"),
    Column("INDEX"),
    Column("TERM"),
    Column("SIZE", of=lambda snapshot: format_bytes(snapshot["size_bytes"])),
    Column("CREATED", is_time=True, of="created_at"),
    Column("FILE"),
    Column("VOTERS", True, of=lambda snapshot: ",".join(map(str, snapshot["voters"]))),
)


def choose(view: View, node: tuple[str, ...], *, all_: bool) -> list[Member]:
    if all_:
        return [m for m in view.members if m.status is not None]
    if node:
        return [find_one_member(view, which) for which in node]
    return [first_member(view)]


def every_answer[T](chosen: list[Member], found: Answers[T]) -> dict[str, T]:
    """Return the answers of these members. Raises CommandError for one that failed or did not answer."""
    is_silent = bool(found.failures) and not found.answers and not found.failed
    if is_silent and not any(member.is_unforwarded for member in chosen):
        raise command_error(NoNodeAnswers(found.failures))
    for member in chosen:
        if (error := missing_answer(member, found)) is not None:
            raise error
    return found.answers


def missing_answer(member: Member, found: Answers[Any]) -> CommandError | None:
    """Return the error for a member that failed or did not answer; None if it did."""
    failure = found.failures.get(member.route)
    if failure is not None:
        return member.unreachable(str(failure))
    if member.route in found.failed:
        return command_error(failed_error(found.failed[member.route]))
    return None


def snapshot_record(node: str, snapshot: SnapshotInfo) -> dict[str, Any]:
    """Return a snapshot as JSON."""
    return {
        "node": node,
        "index": snapshot.index,
        "term": snapshot.term,
        "size_bytes": snapshot.size_bytes,
        "created_at": snapshot.created_at,
        "file": snapshot.file,
        "voters": snapshot.voters,
    }


class MemberLost(Unreachable):
    """The member hangs, has ended or is stopping. Another member may still answer the request."""


class SnapshotUnavailable(Exception):
    """The member answers, but cannot give a snapshot, or is too slow. Another member may do better.

    If none can, the user sees `error`.
    """

    def __init__(self, what: str, error: CommandError) -> None:
        self.what = what
        self.error = error
        super().__init__(what)


def ask_watched[T](
    cluster: Cluster, addresses: Sequence[str], request: Request[T], report: ProgressReporter | None = None
) -> tuple[Answers[T], set[str]]:
    """Send members a request that may take until the deadline, but do not wait for members that fall silent.

    Returns the answers, and the silent members.
    """
    silent_s = cluster.deadline.for_one_try(SILENT_S).seconds
    task = AwaitedTask(request, cluster.deadline, report)
    with watch(cluster, addresses, silent_s, task.on_status) as silent:
        found = cluster.ask(
            addresses,
            request,
            cluster.deadline,
            enough=lambda found: all(found.is_settled(a) or a in silent for a in addresses),
        )
        for address in silent:
            # With little time left, a member may count as silent although it has answered.
            if not found.is_settled(address):
                found.failures[address] = ConnectionFailed(address, "it does not report its status either")
        return found, set(silent)


def ask_member[T](
    cluster: Cluster,
    member: Member,
    request: Request[T],
    resume_s: float = 0.0,
    *,
    report: ProgressReporter | None = None,
) -> T:
    """Return a member's answer to a repeatable request that may take until the deadline.

    `resume_s` is how long a lost member may take to come back. Raises MemberLost, SnapshotUnavailable, CommandError.
    """
    wait_limit: Deadline | None = None
    while True:
        found, silent = ask_watched(cluster, [member.route], request, report)
        if member.route in found.answers:
            return found.answers[member.route]
        failed = found.failed.get(member.route)
        if failed is None:
            failure = found.failures[member.route]
            if isinstance(failure, ConnectionDenied):
                # The copies of access.toml may differ.
                raise SnapshotUnavailable(f"{member.name} rejects this client", command_error(denied_error(failure)))
            if cluster.deadline.passed and not silent and wait_limit is None:
                late = f"{member.name} has not finished within {cluster.deadline.seconds:.4g} s"
                advice = "set a longer timeout, such as --timeout 10m; repeating the command is safe"
                raise SnapshotUnavailable(late, Unreachable(late, "it is up, and may still be working", advice))
            why = failure.reason
        elif failed.code is ErrorCode.SHUTTING_DOWN:
            why = failed.message
        elif failed.code is not ErrorCode.NO_SPACE and failed.code.is_temporary and cluster.deadline.pause():
            continue
        else:
            # A denial ends with a command, which no word may follow.
            is_denied = failed.code is ErrorCode.DENIED
            what = f"{member.name} does not allow this" if is_denied else f"{failed.message} on {member.name}"
            raise SnapshotUnavailable(what, command_error(failed_error(failed)))
        if wait_limit is None:
            wait_limit = cluster.deadline.capped(max(resume_s - (SILENT_S if silent else 0.0), 0.0))
        if not wait_limit.pause():
            lost = member.unreachable(why)
            raise MemberLost(lost.what, why, lost.next_step + "; repeating the command is safe")


def snapshot_from_any_member[T](
    ctx: CommandContext,
    cluster: Cluster,
    first: Member,
    fetch: Callable[[Member], T],
    *,
    each_s: float = 0.0,
    existing: bool = False,
) -> tuple[Member, T]:
    """Return the result of `fetch` and the member that gave it: `first`, or another one if `first` cannot.

    The other one is chosen as `furthest_member` says. With `each_s`, it gets that many seconds, not only the time until
    the deadline. Raises CommandError if no member can give it.
    """
    member = first
    failures: dict[int, CommandError] = {}
    reasons: list[str] = []
    while True:
        try:
            result = fetch(member)
        except MemberLost as error:
            failures[member.id] = error
            reasons.append(error.what)
        except SnapshotUnavailable as cause:
            failures[member.id] = cause.error
            reasons.append(cause.what)
        else:
            for reason in reasons:
                ctx.note(f"{reason}: {member.name} provides the snapshot instead")
            return member, result
        if each_s:
            cluster.deadline = Deadline(each_s)
        other = _other_member(cluster, failures, existing=existing)
        if other is None:
            raise _nobody(failures, reasons)
        member = other


def furthest_member(view: View, failed: Container[int] = (), *, existing: bool = False) -> Member | None:
    """Return the leader, or without one the member whose snapshot would have the most entries; None: none answers.

    `existing`: return the member that keeps the newest snapshot. If several do, prefer the leader.
    """

    def rank(member: Member) -> tuple[int, ...]:
        assert member.status is not None, "only members that answer are ranked"
        leads = member.role == "leader"
        # The others refuse a node that was wiped, and its data may belong to another history.
        is_accepted = member.state != REJECTED
        if existing:
            return is_accepted, member.status.snapshot_index, leads
        return leads, is_accepted, member.status.applied_index

    return max((m for m in view.members if m.status is not None and m.id not in failed), key=rank, default=None)


def first_member(view: View, *, existing: bool = False) -> Member:
    """Return the member to ask first for a snapshot, as `furthest_member` does. Raises Unreachable if none answers."""
    member = furthest_member(view, existing=existing)
    if member is None:
        raise Unreachable("no member answers", join("; ", view.reasons), advise("check which nodes are up", "status"))
    return member


def view_with_time_left(cluster: Cluster) -> View:
    """Return the view of `view_when_led`. An election may take at most half of the remaining time."""
    deadline = cluster.deadline
    cluster.deadline = deadline.for_one_try(LEADER_S)
    try:
        return view_when_led(cluster)
    finally:
        cluster.deadline = deadline


def _other_member(cluster: Cluster, failed: Container[int], *, existing: bool) -> Member | None:
    """Return the best remaining member, if there is time to ask it."""
    try:
        view = view_with_time_left(cluster)
    except Unreachable:
        return None
    return None if cluster.deadline.passed else furthest_member(view, failed, existing=existing)


def _nobody(failures: dict[int, CommandError], reasons: Sequence[str]) -> CommandError:
    """Return the error for a snapshot that no member can give. `reasons` has a text for each of the failures."""
    for error in failures.values():
        if not isinstance(error, MemberLost):
            pairs = zip(failures.values(), reasons, strict=True)
            error.details = [reason for each, reason in pairs if each.what != error.what]
            if (same := len(failures) - len(error.details)) > 1:
                error.what += f" (on {same} members)"
            return error
    return Unreachable(
        "no member can provide a snapshot",
        "; ".join(f"{error.what}: {error.why}" for error in failures.values()),
        "bring a member back, and repeat the command, which is safe; or save from a data directory: "
        + raftctl("snapshot save FILE --data-dir DIR"),
    )
