"""Shared by the member commands: evaluate a change, confirm it, make it, and wait until every member has it."""

import math
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple, NoReturn

from msgspec.structs import replace

from raftctl.cli.context import CommandContext
from raftctl.cli.options import confirm
from raftctl.cluster.access import access_problems, read_access
from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import LEADER_S, POLL_S, ROUND_S, as_leader_sees
from raftctl.cluster.health import build_view, view_of
from raftctl.cluster.quota import falling_quota
from raftctl.cluster.view import View
from raftctl.output.report import Report
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import (
    CommandError,
    NoLeaderError,
    NotAllowedError,
    RefusedError,
    UnknownOutcomeError,
    Unreachable,
    UsageError,
)
from raftnode.cli_common.interrupts import tell_if_interrupted
from raftnode.cli_common.text import printable
from raftnode.client.deadline import Deadline
from raftnode.command_line.command import Opt
from raftnode.wire.client import ChangeMembers, MemberOperation, MembersChanged, NodeStatus
lazy from raftctl.members.revocation import Revocation

DRY_RUN: Final = Opt("--dry-run", "Let the leader evaluate the change, but do not make it.")
WAIT: Final = Opt("--wait", "Wait until every member that is up has the change (the default).", negative="--no-wait")
FORCE: Final = Opt("--force", "Do not check whether the members have caught up, and have room for the data.")
ACCEPT: Final = Opt(
    "--accept-quorum-loss",
    "Give the cluster's name to make the change even if the quorum is lost and all writes stop. This needs "
    "confirmation on a terminal, or --yes.",
    "CLUSTER",
)
CHECK_MEMBERS: Final = advise("list the members", "member list") + "; repeating the command is safe"
FOLLOW: Final = advise("follow it", "status --watch")


class Checks(NamedTuple):
    """Turns safety checks off: `force` those of lag and quota, and the cluster's name the quorum check."""

    force: bool = False
    accept_quorum_loss: str = ""


ALL_CHECKS: Final = Checks()


class MemberChange(NamedTuple):
    """A change of the members that a command makes. `what` names it in messages: "the removal of n3".

    `holds` returns whether a view shows the change. Repeating its operations is safe: if nothing is left to do, the
    leader answers with `changed` False, once the earlier change is committed.
    """

    ctx: CommandContext
    cluster: Cluster
    schema: str
    member: str
    what: str
    operations: Sequence[MemberOperation]
    holds: Callable[[View], bool]
    checks: Checks = ALL_CHECKS
    waits: bool = False
    """Whether the command waits for a learner to catch up. The evaluation then assumes that it has."""
    objection: Callable[[], RefusedError | None] = lambda: None
    """Returns why the change must no longer be made. `make()` asks before each proposal."""

    def is_wanted(
        self,
        question: str,
        *,
        yes: bool,
        dry_run: bool,
        besides: str = "",
        revocation: Revocation | None = None,
        **more: Any,
    ) -> bool:
        """Return whether to make the change. A dry run only prints the leader's evaluation, and `more` in JSON.

        Without `yes`, this asks at the terminal and shows the effect. Afterwards --timeout starts again.
        Both say what the `revocation` of a removal does.
        """
        if yes and not dry_run:
            return True
        effect = self.evaluate()
        if dry_run:
            emit_evaluation(self.ctx, self.schema, self.member, effect, revocation, **more)
            return False
        if revocation is not None:
            question = revocation.added_to(question)
        confirm(f"{question}: {effect_text(effect)}{besides}?")
        self.cluster.deadline = Deadline(self.ctx.timeout)
        return True

    def evaluate(self) -> MembersChanged:
        """Let the leader check the change and the caller's rights, and return its effect. Raises CommandError."""
        # In a dry run, `force` and `wait_ms` have the leader assume that the learner has caught up.
        force = self.checks.force or self.waits
        return self.cluster.call_leader(self._request(dry_run=True, force=force, wait_ms=int(self.waits)))

    def _request(self, *, dry_run: bool = False, force: bool = False, wait_ms: int = 0) -> ChangeMembers:
        return ChangeMembers(0, list(self.operations), dry_run, force, wait_ms, self.checks.accept_quorum_loss)

    def propose(self, wait_s: float = 0.0) -> MembersChanged:
        """Propose the change once. The leader may wait up to `wait_s` seconds until a learner has caught up.

        Raises CommandError, or UnknownOutcomeError if the answer was lost or too late.
        """
        done = self.cluster.call_leader(
            self._request(force=self.checks.force, wait_ms=math.ceil(wait_s * 1000)), wait_s + LEADER_S
        )
        if falls := falling_quota(done.quota_before, done.quota_after):
            self.ctx.output.warn(f"warning: {self.what} lowers the cluster's quota: {falls}")
        return done

    def was_made(self, view: View) -> bool:
        """Return whether the change is committed, according to a leader's view."""
        leader = view.leader
        return leader is not None and leader.configuration_index <= leader.commit_index and self.holds(view)

    def make(self, view: View, on_answer: Callable[[MembersChanged], None] = lambda done: None) -> tuple[View, bool]:
        """Make the change. Return the leader's view after it, and whether this changed anything.

        `view` is the leader's latest view. If an answer is lost, the members' status shows whether the change was made.
        If it was not, it is proposed again, until the deadline. `on_answer` gets the leader's answer, if one arrives.
        """
        lost: UnknownOutcomeError | None = None

        def left() -> tuple[str, str, str]:
            return (
                f"interrupted: {self.what} may have been applied, or may be applied later",
                "the request was sent to the leader",
                CHECK_MEMBERS,
            )

        with tell_if_interrupted(left):
            while True:
                try:
                    if lost is not None and self.was_made(view := as_leader_sees(self.cluster)):
                        return view, True
                    if refusal := self.objection():
                        break
                    done = self.propose()
                    on_answer(done)
                    return _view_after(view, done), done.changed or lost is not None
                except UnknownOutcomeError as error:
                    lost = error
                except (NoLeaderError, Unreachable, UsageError, NotAllowedError) as error:
                    # After a proposal was sent, an error must not say that nothing was done.
                    if lost is None:
                        raise
                    if isinstance(error, UsageError | NotAllowedError):
                        self.fail_unknown(lost)
                if not self.cluster.deadline.pause(POLL_S):
                    self.fail_unknown(lost)
        if lost is None:
            raise refusal
        raise UnknownOutcomeError(
            f"{self.what} may have been applied, or may be applied later",
            f"its answer was lost, and it is not repeated, because {refusal.why}",
            CHECK_MEMBERS,
        ) from lost

    def fail_unknown(self, lost: UnknownOutcomeError) -> NoReturn:
        """Raise UnknownOutcomeError: time ran out after an answer was `lost`."""
        raise UnknownOutcomeError(
            f"{self.what} may have been applied, or may be applied later", f"last known: {lost.why}", CHECK_MEMBERS
        ) from lost

    def emit(self, changed: bool, text: str, **more: Any) -> None:
        """Print the result of the change, with `more` fields in JSON."""
        emit_change(self.ctx, self.schema, self.member, changed=changed, text=text, **more)

    def wait_everywhere(self) -> View:
        """Wait until every member that answers has the change; see the function `wait_everywhere`."""
        return wait_everywhere(self.ctx, self.cluster, lambda status: self.holds(build_view([status])), self.what)


def _view_after(view: View, done: MembersChanged) -> View:
    """Return the leader's view after a change, from its answer."""
    assert view.leader is not None, "the view is the leader's"
    commit_index = max(view.commit_index, done.index)
    return build_view([replace(view.leader, members=done.members, commit_index=commit_index)])


def wait_everywhere(
    ctx: CommandContext,
    cluster: Cluster,
    holds: Callable[[NodeStatus], bool],
    what: str,
    missing: Callable[[View], str] = lambda view: "",
) -> View:
    """Wait until there is a leader and `holds` is true for every member that answers. Return the view.

    `what` names the change, which was already made. `missing` gets a view with a leader, and returns what else to wait
    for, or "". Raises UnknownOutcomeError at the deadline.
    """
    report = ctx.progress()
    waiting = "no member has answered since"
    last: CommandError | None = None

    def left() -> tuple[str, str, str]:
        return (
            f"interrupted: {what} was applied, but not confirmed on every member yet",
            f"last known: {waiting}",
            FOLLOW,
        )

    with tell_if_interrupted(left):
        while True:
            try:
                statuses, asked = cluster.statuses(ROUND_S)
            except Unreachable as error:
                # If the timeout cuts a round short, the result of an earlier round still counts.
                last = error
                if not cluster.deadline.passed:
                    waiting = error.what
            except (UsageError, NotAllowedError) as error:
                # The exit codes of these errors would mean that nothing was done.
                raise UnknownOutcomeError(
                    f"{what} was applied, but not confirmed on every member",
                    f"{error.what}: {error.why}",
                    error.next_step,
                ) from error
            else:
                view = view_of(statuses, asked)
                members = {m.id: m.name for m in view.members if not m.has_lost_data}
                behind = [members[s.node_id] for s in statuses if s.node_id in members and not holds(s)]
                if behind:
                    waiting = f"not yet on {', '.join(behind)}"
                elif view.leader is None:
                    waiting = "there is no leader"
                elif not (waiting := missing(view)):
                    return view
            report(f"still waiting: {what}: {waiting}")
            if not cluster.deadline.pause(POLL_S):
                raise UnknownOutcomeError(
                    f"{what} was applied, but not confirmed on every member within {ctx.timeout:g} s",
                    f"last known: {waiting}",
                    FOLLOW,
                    code="E_TIMEOUT",
                ) from last


def emit_change(ctx: CommandContext, schema: str, member: str, *, changed: bool, text: str, **more: Any) -> None:
    """Print the result of a change or of its dry run. `text` is the line for people."""
    record, line = ctx.changed(changed, printable(text), printable(text))
    ctx.output.emit(Report(schema, {"member": member, **record, **more}, line, names=[member]))


def emit_evaluation(
    ctx: CommandContext, schema: str, member: str, result: MembersChanged, revocation: Revocation | None, **more: Any
) -> None:
    """Print what a change would do, as the leader evaluated it."""
    record, line = ctx.changed(result.changed)
    text = (
        f"{line}\n"
        f"  voters     {result.voters_before} -> {result.voters_after}\n"
        f"  quorum     {result.quorum_before} -> {result.quorum_after}\n"
        f"  tolerates  {tolerance_text(result)}"
    )
    if falls := falling_quota(result.quota_before, result.quota_after):
        text += f"\n  quota      {falls}"
    if revocation is not None:
        revocation.warn()
        if revocation.action:
            text += "\n  " + printable(f"it would {revocation.action}")
        more |= revocation.record()
    data = {"member": member, **record, **effect_record(result), **more}
    ctx.output.emit(Report(schema, data, text, names=[member]))
    if result.tolerates_after < 0:
        ctx.note("the cluster would have no quorum: nothing could be written, and no member could be changed")


def effect_record(effect: MembersChanged) -> dict[str, Any]:
    """Return a change's effect on the voters as JSON."""
    before, after = effect.tolerates_before, effect.tolerates_after
    record: dict[str, Any] = {
        "voters": {"before": effect.voters_before, "after": effect.voters_after},
        "quorum": {"before": effect.quorum_before, "after": effect.quorum_after},
        "tolerates": {"before": max(0, before), "after": max(0, after)},
    }
    if before < 0 or after < 0:
        record["quorum_lost"] = {"before": before < 0, "after": after < 0}
    if falling_quota(effect.quota_before, effect.quota_after):
        record["quota_bytes"] = {"before": effect.quota_before or None, "after": effect.quota_after}
    return record


def effect_text(effect: MembersChanged) -> str:
    """Return a change's effect on the voters, from the leader's answer."""
    falls = falling_quota(effect.quota_before, effect.quota_after)
    return (
        f"voters {effect.voters_before} -> {effect.voters_after}, quorum {effect.quorum_before} -> "
        f"{effect.quorum_after}, tolerates {tolerance_text(effect)}{falls and f', quota {falls}'}"
    )


def tolerance_text(effect: MembersChanged) -> str:
    """Return how many voters may fail before and after a change, or that the quorum is lost."""
    before, after = (
        str(number) if number >= 0 else f"NO QUORUM ({-number} too few)"
        for number in (effect.tolerates_before, effect.tolerates_after)
    )
    return f"{before} -> {after}" + (" more failures" if effect.tolerates_after >= 0 else "")


def say_if_access_differs(ctx: CommandContext, view: View) -> None:
    """Warn if nodes have different tokens and revocations: the new member may lack some."""
    for problem in access_problems(view, (), read_access(ctx.authority)):
        ctx.note("warning: " + problem.text)
