"""Adds a new member, waits until it has caught up, and shows its progress."""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final
lazy from pathlib import Path

from raftctl.cli.context import CommandContext
from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import LEADER_S, POLL_S, as_leader_sees
from raftctl.cluster.view import Member, View
from raftctl.members.advance import Advance
from raftctl.members.change import FOLLOW, MemberChange
from raftctl.members.revocation import ADDRESS_PROBE_S, check_not_revoked
from raftctl.output.text import format_bytes
from raftnode.cli_common.advice import Advice, ShellCommand, advise, advise_shell, keep_option, raftctl
from raftnode.cli_common.errors import (
    CommandError,
    ConflictError,
    NoLeaderError,
    NotAllowedError,
    NotCaughtUpError,
    NotFound,
    RefusedError,
    UnknownOutcomeError,
    Unreachable,
    UsageError,
)
from raftnode.cli_common.interrupts import tell_if_interrupted
from raftnode.cli_common.text import quote
from raftnode.client.deadline import TRY_S_MIN, Deadline
from raftnode.client.dispatch.dispatcher import EXPLAIN_S
from raftnode.client.dispatch.fanout import ask_all
from raftnode.client.errors import HttpEndpoint, NoNodeAnswers
from raftnode.config import data_files
from raftnode.wire.address import parse_node_name, same_address
from raftnode.wire.client import GetStatus, MemberAction, MemberOperation
from raftnode.wire.counted import counted
lazy from raftnode.client.connections.tls import TlsConfig
lazy from raftnode.config.cluster_file import join_command

SLICE_S: Final = 1.0
"""How long the leader waits per request, so that progress can be shown in between."""
ANSWER_MARGIN_S: Final = 0.2
"""The time reserved before the deadline for the leader's answer after such a wait."""


def wait_for_leader(ctx: CommandContext, cluster: Cluster) -> View:
    """Return the leader's view. A script may add a member while the nodes start, so this waits until the deadline.

    Raises NoLeaderError, Unreachable.
    """
    is_first = True
    while True:
        try:
            return as_leader_sees(cluster, LEADER_S if is_first else None)
        except (NoLeaderError, Unreachable) as error:
            # With less time, another try could not tell why it fails.
            if _is_permanent(error) or cluster.deadline.remaining() < TRY_S_MIN:
                raise
            if is_first:
                ctx.note(f"{error.what}: {error.why}", f"waiting up to {ctx.timeout:g} s for a leader")
        is_first = False
        cluster.deadline.pause(POLL_S)


def _is_permanent(error: CommandError) -> bool:
    """Return whether every endpoint has answered, but none is a node that this command can use."""
    cause = error.__cause__
    if not isinstance(cause, NoNodeAnswers):
        return False
    return all(failure.is_final or isinstance(failure, HttpEndpoint) for failure in cause.failures.values())


def existing(view: View, name: str, address: str) -> Member | None:
    """Return the member with this name and address. Raises ConflictError if only one of the two is in use."""
    for member in view.members:
        if member.name == name and same_address(member.address, address):
            return member
    for member in view.members:
        if member.name == name or same_address(member.address, address):
            raise ConflictError(
                f"{name} at {address} conflicts with an existing member",
                f"{member.name} (id {member.id}) is at {member.address}",
                "choose another name or address, or remove that member first",
            )
    return None


def add_newcomer(
    ctx: CommandContext, cluster: Cluster, view: View, name: str, address: str, *, observer: bool = False
) -> tuple[View, Member, bool]:
    """Add a member without a vote. Return the leader's new view, the member, and whether this changed anything."""
    action = MemberAction.ADD_OBSERVER if observer else MemberAction.ADD_LEARNER
    operation = MemberOperation(action, name=name, address=address)

    def is_there(now: View) -> bool:
        return existing(now, name, address) is not None

    change = MemberChange(ctx, cluster, "member.add", name, f"the addition of {name}", [operation], is_there)
    view, added = change.make(view)
    return view, added_member(view, name, address), added


def added_member(view: View, name: str, address: str) -> Member:
    """Return the member that was just added. Raises ConflictError if it has been removed since."""
    member = existing(view, name, address)
    if member is None:
        raise _removed(f"{name} was removed at once")
    return member


def _removed(what: str) -> ConflictError:
    return ConflictError(what, "someone else changed the membership", advise("list the members", "member list"))


def check_newcomer(view: View, name: str, address: str, trust: TlsConfig | None) -> None:
    """Raise UsageError for an invalid name, and RefusedError if another node answers at `address`."""
    check_name(name)
    check_foreign_node(view, address, trust)


def check_name(name: str) -> None:
    """Raise UsageError if no member can have this name."""
    try:
        parse_node_name(name)
    except ValueError as error:
        raise UsageError(f"{name!r} cannot be a member's name", f"it {error}", "choose another one") from error


def check_foreign_node(view: View, address: str, trust: TlsConfig | None, member: int = 0) -> None:
    """Raise RefusedError if a node answers at `address` that is not the member with the id `member`.

    It may be a node of another cluster, a removed node, or another member. `trust` is used to connect to it.
    """
    asked = ask_all([address], GetStatus(0), Deadline(ADDRESS_PROBE_S), trust=trust)
    next_step = "specify the address that the new node will listen on"
    if asked.denial is not None:
        raise RefusedError(f"another node answers at {address}", asked.denial.reason, next_step)
    answer = asked.answers.get(address)
    if answer is None:
        return
    there = answer.status
    listens = f"node {there.node_name} of cluster {there.cluster_name} ({there.cluster_id}) listens there"
    if there.cluster_id != view.cluster_id:
        why = f"{listens}; this is cluster {view.name} ({view.cluster_id})"
        raise RefusedError(f"another cluster answers at {address}", why, next_step)
    if all(m.id != there.node_id for m in view.members):
        raise RefusedError(
            f"a removed node is still running at {address}",
            f"{listens}, and its id is never used again",
            "stop it, and move its data away before the new node uses that data directory",
        )
    if there.node_id != member and any(m.id == there.node_id and m.address != address for m in view.members):
        raise RefusedError(f"a member is already running at {address}", listens, next_step)


def change_when_caught_up(
    change_for: Callable[[Member], MemberChange],
    view: View,
    member: Member,
    again: str,
    *,
    added: bool,
    data_dir: Path | None = None,
) -> tuple[Member, bool]:
    """Make the change that gives a learner a vote, once it has caught up. Return the member, and whether it changed.

    The member may have a new id by then, because the boot line can replace a learner that has never had data.

    The leader itself waits, for SLICE_S at a time. In between, this checks the member's progress, and that it is still
    a member. `added`: this command made it a member, so raftnode join has not run yet. `again` is the command to
    continue, for errors and interruptions. `data_dir` is the member's.

    Without --timeout, the wait lasts while the learner advances, and the caller's next steps get the whole limit again.
    """
    change, first_id = change_for(member), member.id
    ctx, cluster, name = change.ctx, change.cluster, member.name
    report = ctx.progress()
    lost: UnknownOutcomeError | None = None
    known = progress_text(view, member)
    patience = ctx.patience()
    advance = Advance(patience)
    # An explicit --timeout counts from the start of the command.
    if not patience.is_fixed:
        cluster.deadline = patience
    hinted = added
    if added and not member.up:
        ctx.note(*start_hint(ctx, view, name, member.address, data_dir, added=True))

    def left() -> tuple[str, str, str]:
        what = f"{name} stays a learner, unless it caught up at this moment"
        if lost is not None:
            what = f"{name} may have become a voter, or may still become one"
        return f"interrupted: {what}", f"last known: {known}", _go_on(view, name, again)

    with tell_if_interrupted(left), access_explained(view, name, again, lambda: lost, added=added):
        while True:
            known = progress_text(view, member)
            advance.observe(view, member)
            done, of = (member.match_index or 0, view.commit_index)
            if member.snapshot_bytes:
                done, of = member.snapshot_sent, member.snapshot_bytes
            report(f"catching up: {known}", done / max(1, of))
            slice_ = Deadline(max(0.0, min(SLICE_S, cluster.deadline.remaining() - ANSWER_MARGIN_S)))
            try:
                if member.promotable or slice_.seconds:
                    changed = change.propose(slice_.seconds).changed
                    patience.allow(ctx.timeout)
                    return member, changed or lost is not None or member.id != first_id
            except UnknownOutcomeError as error:
                lost = error
            except NotCaughtUpError, NotFound, NoLeaderError, Unreachable:
                # The next status shows the reason.
                pass
            except RefusedError as error:
                remedy = error.next_step + "; then " if error.code == "E_QUOTA" else ""
                raise RefusedError(
                    error.what, error.why, remedy + _go_on(view, name, again), code=error.code
                ) from error
            if not cluster.deadline.pause(min(POLL_S, slice_.remaining()) if slice_.seconds else POLL_S):
                break
            found = _look_again(cluster, member)
            if found is None:
                continue
            view, member = found
            change = change_for(member)
            if not member.up and not hinted:
                # Not before the first status: the node may have been started a moment ago.
                ctx.note(*start_hint(ctx, view, name, member.address, data_dir, added=False))
                hinted = True
            if lost is not None and change.was_made(view):
                patience.allow(ctx.timeout)
                return member, True
        if lost is not None:
            change.fail_unknown(lost)
        why = f"last known: {known}"
        if not patience.is_fixed:
            why = f"{advance.standstill}; {why}"
        first: str = FOLLOW
        if (obstacle := _find_obstacle(ctx, cluster, member)) is not None:
            why, first = f"{obstacle.what}: {obstacle.why}; {why}", obstacle.next_step
    waited_s = max(ctx.timeout, int(patience.seconds))
    raise UnknownOutcomeError(
        f"{name} is still a learner after {waited_s:g} s",
        why,
        first + "; " + _go_on(view, name, again),
        code="E_TIMEOUT",
    )


def _find_obstacle(ctx: CommandContext, cluster: Cluster, member: Member) -> CommandError | None:
    """Repeat the checks of the start after the timeout: the cluster has a leader, and no other node has the address."""
    cluster.deadline = Deadline(EXPLAIN_S)
    try:
        view = as_leader_sees(cluster)
        if not member.up:
            check_foreign_node(view, member.address, ctx.trust, member.id)
            check_not_revoked(ctx, cluster, view, member.name, member.address)
    except (NoLeaderError, Unreachable, RefusedError) as error:
        return error
    return None


@contextmanager
def access_explained(
    view: View, name: str, again: str, lost: Callable[[], UnknownOutcomeError | None] = lambda: None, *, added: bool
) -> Iterator[None]:
    """If access is refused or lost before the learner has its vote, say that it was added, and how to continue.

    `added`: this command made it a member. `lost` returns the error if the answer to a promotion was lost.
    """
    try:
        yield
    except (UsageError, NotAllowedError, NoLeaderError, Unreachable) as error:
        advice = error.next_step + "; then " + _go_on(view, name, again)
        if lost() is None and not added:
            error.why, error.next_step = f"{error.why}; {name} is still a learner", advice
            raise
        what = f"{name} was added, and is still a learner" if lost() is None else f"{name} may have become a voter"
        # The exit code of `error` would mean that nothing was done.
        raise UnknownOutcomeError(what, f"{error.what}: {error.why}", advice) from error


def _look_again(cluster: Cluster, member: Member) -> tuple[View, Member] | None:
    """Return the leader's view, and in it the member or its successor; None if no leader answers.

    Raises ConflictError if there is neither. A successor has the same name and address.
    """
    try:
        view = as_leader_sees(cluster)
    except NoLeaderError, Unreachable:
        return None
    for found in view.members:
        if found.id == member.id or (found.name == member.name and same_address(found.address, member.address)):
            return view, found
    raise _removed(f"{member.name} was removed while it was catching up")


def _go_on(view: View, name: str, again: str) -> str:
    return "repeat the command to continue: " + again + "; or remove the learner: " + removal_to_return(view, name)


def removal_to_return(view: View, name: str) -> Advice:
    """Return the command that removes a member which may join again."""
    return raftctl("member remove", name, *keep_option(view.has_certificates))


def progress_text(view: View, member: Member) -> str:
    """Return a learner's progress in words."""
    silent = "" if member.up else ", and does not answer"
    if member.snapshot_bytes:
        sent, size = format_bytes(member.snapshot_sent), format_bytes(member.snapshot_bytes)
        return f"{member.name} has {sent} of a snapshot of {size}{silent}"
    return f"{member.name} has {member.match_index or 0} of {counted(view.commit_index, 'entry')}{silent}"


def certificate_hint(ctx: CommandContext, name: str, cluster_file: Path | None = None) -> list[str]:
    """Return the lines with the command that makes the new node's certificate, if the nodes use TLS."""
    if ctx.trust is None:
        return []
    how = (
        advise("", "tls node", name, "-f", cluster_file)
        if cluster_file
        else ctx.at_authority(raftctl("tls node", name))
    )
    return ["it needs a certificate first; create one" + how]


def start_hint(
    ctx: CommandContext, view: View, name: str, address: str, data_dir: Path | None = None, *, added: bool
) -> list[str]:
    """Return the steps that start the new node on its machine, in the order in which they work."""
    there = [m.address for m in view.members if m.up and m.address != address]
    directory = data_dir or Path("DIR")
    join = Advice("  ", ShellCommand(join_command(there, name, address, data_dir)))
    start = Advice("  ", ShellCommand(f"raftnode run --data-dir {quote(directory)}"))
    lines, lead, credentials = [], f"{name} does not answer yet; ", ""
    if certificate := certificate_hint(ctx, name):
        source = quote(Path(ctx.authority or "pki", name))
        target = "CREDENTIALS" if view.is_embedded else quote(directory / data_files.TLS)
        lines = [lead + certificate[0], f"copy the directory {source} to its machine as {target}, for the node's user"]
        lead, credentials = "then ", ', credentials="CREDENTIALS"'
    if view.is_embedded:
        node = f'  Node(..., name="{name}", join="{",".join(there)}", address="{address}"{credentials})'
        return [*lines, f"{lead}on its machine, start the program with:", node]
    if added:
        lines += [f"{lead}on its machine run:", join, start]
    else:
        lines += [f"{lead}start it on its machine:", start, "or, if it has not joined yet:", join, start]
    if sys.stderr.isatty():
        boot = f"raftnode run --cluster-file FILE --name {quote(name)} --data-dir {quote(directory)}"
        lines.append(advise_shell(f"or, with {name} in the cluster file FILE, run only the boot line", boot))
    return lines
