"""Acquires and releases the lock of a command."""

import sys
from typing import Final, NoReturn

from raftctl.cli.context import CommandContext
from raftctl.cluster.connection import Cluster, command_error
from raftctl.local.programs import tell_systemd
from raftctl.locks.advice import holder_text, outage, permanence
from raftctl.locks.environment import outer_lock
from raftctl.locks.obstacles import Obstacles, is_restore, is_temporary
from raftctl.locks.signals import Signals
from raftctl.locks.terms import Terms
from raftctl.output.text import escape_key
from raftnode.cli_common.errors import CommandError, ExitWith, LockTakenError, UsageError
from raftnode.client.deadline import Deadline
from raftnode.client.errors import Refused
from raftnode.client.locks.contender import Contender
from raftnode.client.locks.lease import ELECTION_S, now
from raftnode.client.locks.renewer import LAST_TRY_S, LOCK_RETRY_S, HeldKey, write_as_holder
from raftnode.wire import kv
from raftnode.wire.client import ErrorCode
from raftnode.wire.slots import slot_keys

NOTE_S: Final = 2.0
"""How long to wait for a lock before a terminal shows who has it."""

CHECK_S: Final = 10.0
"""How often a waiting command checks for an outage, in order to report it."""

ELECT_TIMEOUT_S_MAX: Final = 10.0
"""A candidate tries again anyway, and systemd must not wait for a long --timeout."""

TTL_S_MIN: Final = 3 * ELECTION_S
"""The shortest TTL that a cluster accepts by default."""


class CommandLock:
    """The lock under which a command runs its program."""

    def __init__(self, ctx: CommandContext, cluster: Cluster, terms: Terms, signals: Signals) -> None:
        self._ctx = ctx
        self._cluster = cluster
        self._terms = terms
        self._signals = signals
        self._key = escape_key(terms.key)
        self._obstacles = Obstacles(ctx, terms)
        cluster.slow_down_in_outages()
        self._contender = Contender(
            cluster.dispatcher(), terms.key, terms.value, ttl=terms.ttl, grace=terms.grace, slots=terms.slots
        )
        self._contender.on_taken = self._on_taken
        self._has_answered = False
        self._acquired: HeldKey | None = None
        """The result of the running `acquire()`, which a signal may still interrupt."""
        self._unreleased: HeldKey | None = None
        """A key whose release failed. A new leader restarts its TTL, so the next `acquire()` deletes it first."""

    def acquire(self) -> HeldKey:
        """Wait for the lock. Raises CommandError, ExitWith, Stopped; no key is held then."""
        self._acquired = None
        try:
            with self._signals.interruptible():
                return self._wait(Deadline(self._terms.wait))
        except BaseException:
            if self._acquired is not None:
                self.release(self._acquired)
            raise

    def _wait(self, wait_limit: Deadline) -> HeldKey:
        """Wait in steps, and report between them what this host waits for."""
        is_first = True
        while True:
            try:
                self._step(wait_limit, is_first=is_first)
            except CommandError as error:
                if self._has_answered and is_restore(error):
                    error.next_step = "the cluster was restored: start this command again"
                    raise
                if wait_limit.passed or not self._outlasts(error):
                    raise
                self._obstacles.report(error)
                self._cluster.pause(min(LOCK_RETRY_S, wait_limit.remaining()))
                if wait_limit.passed:
                    raise
            else:
                if (held := self._acquired) is not None:
                    self._has_answered = True
                    self._report(f"holds {escape_key(held.key)}, with token {held.token}")
                    return held
                if wait_limit.passed:
                    self._give_up()
                if is_first and sys.stderr.isatty():
                    self._ctx.note(f"waiting for {self._key}, held by {self._holders()}")
            is_first = False
            self._signals.check()

    def _step(self, wait_limit: Deadline, *, is_first: bool) -> None:
        """Wait for the lock for CHECK_S at most. Raises CommandError if the cluster fails or refuses."""
        left, timeout = wait_limit.remaining(), self._ctx.timeout
        if not is_first:
            timeout = min(timeout, max(left, LAST_TRY_S))
        if self._terms.is_election and left > CHECK_S:
            timeout = min(timeout, ELECT_TIMEOUT_S_MAX)
        if self._unreleased is not None:
            self._write(self._unreleased, kv.Delete(self._unreleased.key), Deadline(timeout))
            self._unreleased = None
        left, step = wait_limit.remaining(), NOTE_S if is_first else CHECK_S
        self._contender.further_wait = max(left - step, 0.0)
        try:
            self._cluster.run(self._contend(min(left, step), timeout))
        except UsageError as error:
            is_bad_request = isinstance(error.__cause__, Refused) and error.__cause__.code is ErrorCode.BAD_REQUEST
            if is_bad_request and self._terms.key and self._terms.ttl < TTL_S_MIN:
                error.next_step = "use a longer --ttl"
            raise
        if self._acquired is None and not wait_limit.passed:
            if (cause := self._failure() or self._outage()) is not None:
                self._obstacles.report(cause)
            else:
                self._report_holders()

    async def _contend(self, wait: float, timeout: float) -> None:
        # Python runs no signal handler between the end of an awaited call and the assignment of its result.
        self._acquired = await self._contender.acquire(wait, timeout)

    def _outlasts(self, error: CommandError) -> bool:
        """Return whether to keep waiting after this error.

        Once the cluster has accepted a candidate's request, its options are right. Any later error may be repaired
        while it runs, as when its certificate is renewed.
        """
        if self._terms.is_election:
            return self._has_answered or is_temporary(error)
        return self._has_answered and is_temporary(error)

    def _on_taken(self) -> None:
        taken = [(item.key, item.create_revision) for item in self._contender.taken.values()]
        if self._terms.slots == 1 and taken == [outer_lock()]:
            why = "this command already runs under that lock, so it would wait for itself"
            raise UsageError(f"cannot acquire {self._key} twice", why, "run the program directly")
        self._has_answered = True
        if self._contender.failure is None:
            self._report_holders()

    def _report_holders(self) -> None:
        self._report(f"waits for {self._key}, held by {self._holders()}")

    def _report(self, state: str) -> None:
        tell_systemd("READY=1", f"STATUS={state}")
        self._obstacles.clear(f"the cluster is available; this host {state}")

    def _holders(self) -> str:
        taken, locks = self._contender.taken, self._contender.locks
        return ", ".join(holder_text(item, is_lock=key in locks) for key, item in taken.items())

    def _failure(self) -> CommandError | None:
        failure = self._contender.failure
        return None if failure is None else command_error(failure)

    def _outage(self) -> CommandError | None:
        return outage(self._cluster, slot_keys(self._terms.key, self._terms.slots)[0])

    def _give_up(self) -> NoReturn:
        """Raise the error for a lock that was not acquired within --wait."""
        terms, holders = self._terms, self._holders()
        if (failure := self._failure()) is not None:
            raise failure
        if terms.busy_exit is not None:
            raise ExitWith(terms.busy_exit)
        if terms.wait and (cause := self._outage()):
            why = f"{cause.what}: {cause.why}; before that, it was held by {holders}"
            raise LockTakenError(f"timed out waiting for {self._key}", why, cause.next_step)
        why, next_step = f"held by {holders}", "to wait longer, pass --wait"
        if terms.slots == 1 and (lasting := permanence(self._cluster, terms.key)):
            why, next_step = f"{why}; {lasting[0]}", lasting[1]
        raise LockTakenError(f"{self._key} is taken", why, next_step)

    def release(self, held: HeldKey, hold_s: float = 0.0) -> bool:
        """Release the lock, or keep it for some more seconds without renewing it. Return False if its key was gone."""
        limit = Deadline(min(self._ctx.timeout, max(held.lease.until - now(), LAST_TRY_S)))
        try:
            return self._keep(held, hold_s, limit) if hold_s > 0 else self._write(held, kv.Delete(held.key), limit)
        except CommandError as error:
            if hold_s <= 0:
                self._unreleased = held
            if now() < held.lease.stop_at or hold_s > 0:
                step = "kept for the --hold duration" if hold_s > 0 else "released"
                self._ctx.note(f"{escape_key(held.key)} could not be {step}, and will expire: {error.what}")
            return True

    def _keep(self, held: HeldKey, hold_s: float, limit: Deadline) -> bool:
        def keep(ttl_min: float) -> bool:
            ttl_ms = kv.whole_ms(max(hold_s, ttl_min))
            return self._write(held, kv.PutExpiring(held.key, self._terms.value, ttl_ms), limit)

        try:
            return keep(min(TTL_S_MIN, self._terms.ttl))
        except UsageError:
            # This cluster has a higher minimum, but it has accepted the lock's own TTL.
            return keep(self._terms.ttl)

    def _write(self, held: HeldKey, operation: kv.Operation, limit: Deadline) -> bool:
        """Write if the key still has this holder, and return whether it has. Raises CommandError."""
        return self._cluster.run(write_as_holder(self._cluster.dispatcher(), held, [operation], limit)).held
