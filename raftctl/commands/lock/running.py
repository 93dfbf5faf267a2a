"""Runs a program while this host holds a lock."""

import os
import signal
import sys
from _thread import start_new_thread
from collections.abc import Sequence
from typing import Final, NamedTuple, NoReturn

from raftctl.cli.context import CommandContext
from raftctl.cluster import Cluster, command_error
from raftctl.commands.lock.advice import about_key, outage, permanence
from raftctl.commands.lock.environment import environment_for, outer_lock
from raftctl.commands.programs import explained, tell_systemd
from raftctl.local.process_tree import PASSED_ON, ProcessTree, can_see_processes, check_program
from raftctl.output.text import escape_bytes, escape_key
from raftnode.client.blocking import run
from raftnode.client.contender import Contender
from raftnode.client.errors import Refused
from raftnode.client.holding import ELECTION_S, now
from raftnode.client.locking import HeldKey, Keeper, write_as_holder
from raftnode.client.transport import Deadline
from raftnode.config.errors import (
    EXIT_INTERRUPTED,
    CommandError,
    ExitWith,
    LockLostError,
    LockTakenError,
    RefusedError,
    UsageError,
)
from raftnode.wire import kv

NOTE_S: Final = 2.0
"""How long to wait for a lock before a terminal shows who has it."""

REST_S: Final = 1.0
"""How long an election leaves the lock to the other candidates after the program has ended."""

TTL_S_MIN: Final = 3 * ELECTION_S
"""The shortest TTL that a cluster accepts by default."""

ENDING: Final = frozenset({signal.SIGTERM, signal.SIGINT, signal.SIGQUIT})
"""The signals after which this host is no longer a candidate."""


class Terms(NamedTuple):
    """How to hold a lock. Times are in seconds."""

    key: bytes
    value: bytes
    ttl: float
    grace: float
    wait: float
    hold: float
    slots: int
    busy_exit: int | None


class Runner:
    """Runs a program under a lock."""

    def __init__(self, ctx: CommandContext, cluster: Cluster, terms: Terms, words: Sequence[str]) -> None:
        self._ctx = ctx
        self._cluster = cluster
        self._terms = terms
        self._words = words
        self._signals: set[int] = set()
        """The signals that this process got while the program ran."""
        self._contender = Contender(
            cluster.dispatcher(), terms.key, terms.value, ttl=terms.ttl, grace=terms.grace, slots=terms.slots
        )
        self._keeper = Keeper(cluster.dispatcher(explains=False))
        if os.getpid() == 1:
            # The first process of a container gets only the signals that it handles.
            for number in PASSED_ON:
                if signal.getsignal(number) == signal.SIG_DFL:
                    signal.signal(number, lambda got, _: os._exit(128 + got))

    def run(self) -> NoReturn:
        """Run the program once, and end with its exit code. Raises CommandError."""
        self._end_with(self._run_once())

    def run_when_elected(self) -> NoReturn:
        """Run the program whenever this host gets the lock, until a signal ends both. Raises CommandError."""
        is_full = False
        while True:
            try:
                code = self._run_once()
                is_full = False
                if self._signals & ENDING or (signal.SIGHUP in self._signals and code == 128 + signal.SIGHUP):
                    self._end_with(code)
            except LockLostError as error:
                if self._signals & ENDING:
                    raise
                self._ctx.note(*error.lines())
            except RefusedError as error:
                if error.code != "E_NO_SPACE":
                    raise
                if not is_full:
                    self._ctx.note(*error.lines(), "this host stays a candidate")
                is_full = True
            self._cluster.pause(REST_S)

    def _end_with(self, code: int) -> NoReturn:
        """End the command with the program's exit code, or as interrupted if SIGINT has ended the program."""
        if code == EXIT_INTERRUPTED and signal.SIGINT in self._signals:
            raise KeyboardInterrupt
        raise ExitWith(code)

    def _run_once(self) -> int:
        """Return the program's exit code. Raises CommandError."""
        program = self._words[0]
        with explained(program):
            check_program(program)
        if not can_see_processes():
            why = f"without it, the processes of {program} cannot be found and stopped"
            raise UsageError("/proc is not mounted", why, "mount it: mount -t proc proc /proc")
        held = self._acquire()
        keep_until = now() + self._terms.hold
        key = escape_key(held.key)
        tell_systemd("READY=1", f"STATUS=has {key}, with token {held.token}")
        try:
            with explained(program, exists=True):
                tree = ProcessTree(self._words, environment_for(self._ctx, held.key, held.token), held.time.until)
        except CommandError:
            self._release(held, 0.0)
            raise
        self._signals = tree.passed_on
        with tree:
            code = self._watch(tree, held)
            reason = self._reason(held) if code is None else ""
            is_over = tree.end(min(now() + held.time.grace, held.time.until))
            self._keeper.remove(held)
            if not is_over:
                who = "belong to another user, and could not be stopped"
                self._ctx.note(f"processes of {program} {who}; {key} is not released, and expires")
            elif code is None:
                # A renewal may have been answered in the grace period.
                if not held.time.is_lost(now()) and now() < held.time.stop_at:
                    self._release(held, 0.0)
            elif not self._release(held, keep_until - now()):
                reason = "its key was deleted before the program had ended"
        if code is None or reason:
            what = f"{key} was lost" + (f", and {program} was stopped" if code is None and is_over else "")
            raise LockLostError(what, reason, f"see who has it: {about_key('lock', held.key)}")
        return code

    def _watch(self, tree: ProcessTree, held: HeldKey) -> int | None:
        """Renew the lock until the program ends, and return its exit code; None: the lock ends first."""
        if self._keeper.add(held):
            start_new_thread(run, (self._keeper.run(),))
        while not held.time.is_lost(moment := now()) and moment < held.time.stop_at:
            tree.extend(held.time.until)
            if tree.wait(held.time.stop_at - moment) is not None:
                break
        return None if tree.was_killed else tree.exit_code

    def _reason(self, held: HeldKey) -> str:
        """Return why the lock is lost, or about to be."""
        if now() < held.time.stop_at:
            return "its key was deleted, or another client has it"
        if self._keeper.failure is None:
            return "this process stood still for too long, or the machine did"
        return f"no node has renewed it: {self._keeper.failure}"

    def _acquire(self) -> HeldKey:
        """Wait for the lock. Raises CommandError."""
        terms, contender = self._terms, self._contender
        key = escape_key(terms.key)

        def holders() -> str:
            return ", ".join(escape_bytes(item.value) for item in contender.taken.values())

        def on_taken() -> None:
            if [(item.key, item.create_revision) for item in contender.taken.values()] == [outer_lock()]:
                why = "this command already runs under that lock, so it would wait for itself"
                raise UsageError(f"cannot take {key} twice", why, "run the program directly")
            tell_systemd("READY=1", f"STATUS=waits for {key}, held by {holders()}")

        contender.on_taken = on_taken
        first = min(terms.wait, NOTE_S)
        try:
            held = self._cluster.run(contender.acquire(first, self._ctx.timeout))
        except UsageError as error:
            if isinstance(error.__cause__, Refused) and terms.key and terms.ttl < TTL_S_MIN:
                error.next_step = "give a longer --ttl"
            raise
        if held is None and terms.wait > first:
            if sys.stderr.isatty():
                self._ctx.note(f"waiting for {key}, held by {holders()}")
            held = self._cluster.run(contender.acquire(terms.wait - first, self._ctx.timeout))
        if held is not None:
            return held
        if contender.failure is not None:
            raise command_error(contender.failure)
        if terms.busy_exit is not None:
            raise ExitWith(terms.busy_exit)
        if terms.wait and (cause := outage(self._cluster, next(iter(contender.taken)))):
            why = f"{cause.what}: {cause.why}; before that, it was held by {holders()}"
            raise LockTakenError(f"{key} was not free in time", why, cause.next_step)
        why, next_step = f"held by {holders()}", "to wait longer, give --wait"
        if terms.slots == 1 and (lasting := permanence(self._cluster, terms.key)):
            why, next_step = f"{why}; {lasting[0]}", lasting[1]
        raise LockTakenError(f"{key} is taken", why, next_step)

    def _release(self, held: HeldKey, hold_s: float) -> bool:
        """Release the lock, or keep it for some more seconds without renewing it. Return False if it was lost."""
        limit = Deadline(min(self._ctx.timeout, held.time.until - now()))

        def write(operation: kv.Operation) -> bool:
            return self._cluster.run(write_as_holder(self._cluster.dispatcher(), held, [operation], limit)).held

        def keep(ttl_min: float) -> bool:
            return write(kv.PutExpiring(held.key, self._terms.value, kv.whole_ms(max(hold_s, ttl_min))))

        try:
            if hold_s <= 0:
                return write(kv.Delete(held.key))
            try:
                return keep(min(TTL_S_MIN, self._terms.ttl))
            except UsageError:
                # This cluster has a higher minimum, but it has accepted the lock's own TTL.
                return keep(self._terms.ttl)
        except CommandError as error:
            step = "released" if hold_s <= 0 else "kept for the time of --hold"
            self._ctx.note(f"{escape_key(held.key)} could not be {step}, and expires: {error.what}")
            return True
