"""Lets callers share one client: `Turns` limits how many calls run, and `Joint` lets one caller do work for all.

Both serve threads and asyncio, which differ only in how a caller waits: see `Signal`.

A signal handler can interrupt a thread at any point, including here. The handler can make a call itself, so the locks
are reentrant, and a call never waits for the call that it interrupted. It can also raise an exception, for example at a
time limit. So a call takes a `CallPermit`, which is replaced if the call never returns it.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Awaitable, Callable
from threading import TIMEOUT_MAX, Lock, RLock
from typing import Generic, Protocol, TypeVar
from weakref import ref

from raftnode.client.errors import ClientError
from raftnode.client.fanout import Answers
from raftnode.client.session import WriteSession
from raftnode.client.transport import Deadline, forks
from raftnode.wire.client import StatusResult

T = TypeVar("T")


class Signal(Protocol):
    """Wakes one caller that waits."""

    async def wait(self, deadline: Deadline) -> None:
        """Return when the signal was released, or at the deadline."""
        ...

    def release(self) -> None:
        """Wake the caller. Called once."""
        ...

    @staticmethod
    def caller() -> object:
        """Return an identity that two calls under way share only if one of them interrupted the other."""
        ...


class CallPermit:
    """The permission to run one call. A lost token is replaced."""

    __slots__ = ("__weakref__", "_turns")

    def __init__(self, turns: Turns) -> None:
        # A strong reference would keep the tokens and their turns alive together.
        self._turns = ref(turns)

    def __del__(self) -> None:
        if (turns := self._turns()) is not None:
            # Do not use the name `CallPermit`: when Python exits, the module may already be gone.
            turns.give_back(type(self)(turns))


class Turns:
    """Limits how many calls run at a time.

    Without a limit, a burst that does not fit into its timeout would fail as a whole, because each call would get a
    share of the time and none would finish.
    """

    def __init__(self, count: int, signal: Callable[[], Signal]) -> None:
        self._free = [CallPermit(self) for _ in range(count)]
        self._signal = signal
        self._waiting: OrderedDict[Signal | Lock, Deadline] = OrderedDict()
        self._given: dict[Signal | Lock, CallPermit] = {}
        """The tokens for callers that were woken."""
        self._lock = RLock()

    def take_free(self) -> CallPermit | None:
        """Return a token if one is free."""
        # A counter would need a lock, because another thread could run between reading and writing it.
        try:
            return self._free.pop() if self._free else None
        except IndexError:
            # Another thread took the last one.
            return None

    async def take(self, deadline: Deadline) -> CallPermit | None:
        """Wait for a token; None: none was free by the deadline. The caller gives it back."""
        if (token := self.take_free()) is not None:
            return token
        signal = self._signal()
        try:
            self._join(signal, deadline)
            await signal.wait(deadline)
            return self._claim(signal, deadline)
        finally:
            self._leave(signal)

    def take_blocking(self, deadline: Deadline) -> CallPermit | None:
        """Wait for a token as `take()` does, in a thread. It needs no coroutine, and no object but a lock."""
        lock = Lock()
        lock.acquire()
        try:
            self._join(lock, deadline)
            lock.acquire(True, min(deadline.remaining(), TIMEOUT_MAX))
            return self._claim(lock, deadline)
        finally:
            self._leave(lock)

    def _join(self, waiter: Signal | Lock, deadline: Deadline) -> None:
        with self._lock:
            self._waiting[waiter] = deadline
            # A token may have become free since the caller looked.
            if self._free:
                self._hand_out()

    def _claim(self, waiter: Signal | Lock, deadline: Deadline) -> CallPermit | None:
        # A call without time would send its request, close the connection, and have an unknown outcome.
        if waiter not in self._given or deadline.passed:
            return None
        return self._given.pop(waiter)

    def _leave(self, waiter: Signal | Lock) -> None:
        # The token may have arrived just after the deadline.
        with self._lock:
            self._waiting.pop(waiter, None)
            late = self._given.pop(waiter, None)
        if late is not None:
            self.give_back(late)

    def give_back(self, token: CallPermit) -> None:
        """End a turn."""
        self._free.append(token)
        if self._waiting:
            with self._lock:
                self._hand_out()

    def _hand_out(self) -> None:
        """Give free tokens to waiting callers: the oldest first, or the newest if the oldest has little time left.

        Under overload, the oldest would get their turns just before their deadlines, and every call would fail.
        """
        while self._waiting and (token := self.take_free()) is not None:
            oldest = next(iter(self._waiting.values()))
            waiter, deadline = self._waiting.popitem(last=oldest.remaining() < oldest.seconds / 2)
            if deadline.passed:
                # Among thousands of threads, this caller may not run for seconds.
                self._free.append(token)
            else:
                self._given[waiter] = token
            waiter.release()


class _Outcome(Generic[T]):
    """How work ended."""

    def __init__(self) -> None:
        self.result: T | None = None
        self.error: ClientError | None = None


class Joint(Generic[T]):
    """Work that one caller does for all callers that need the result at the same time.

    The worker stops at its own deadline. If there is no result by then, another caller does the work again.
    """

    def __init__(self, signal: type[Signal]) -> None:
        self._caller = signal.caller
        self._turns = Turns(1, signal)
        self._inside: set[object] = set()
        """The callers that work or wait."""
        self._last: _Outcome[T] = _Outcome()

    async def do(self, work: Callable[[], Awaitable[T | None]], deadline: Deadline) -> T | None:
        """Return the result of `work`, done by this or another caller; None: there was none by the deadline.

        Raises the ClientError that the work ended with.
        """
        caller = self._caller()
        if caller in self._inside:
            # This call interrupted a call that is already here, and must not wait for it.
            return await work()
        try:
            self._inside.add(caller)
            return await self._do(work, deadline, caller)
        finally:
            self._inside.discard(caller)

    async def _do(self, work: Callable[[], Awaitable[T | None]], deadline: Deadline, caller: object) -> T | None:
        before = self._last
        token = self._turns.take_free()
        if token is None and self._inside == {caller}:
            # No other call is here, so the token is lost: a signal handler's exception still refers to it.
            token = CallPermit(self._turns)
        if token is None:
            token = await self._turns.take(deadline)
            if token is None:
                return None
            last = self._last
            if last is not before and (last.error is not None or last.result is not None):
                self._turns.give_back(token)
                if last.error is not None:
                    raise last.error.copy()
                return last.result
        outcome: _Outcome[T] = _Outcome()
        try:
            outcome.result = await work()
            return outcome.result
        except ClientError as error:
            if not deadline.passed:
                outcome.error = error
            raise
        finally:
            self._last = outcome
            self._turns.give_back(token)


class Scope:
    """State that the calls of a client share within one process and, with asyncio, within one event loop."""

    def __init__(self, calls_max: int, signal: type[Signal]) -> None:
        self.forks = forks()
        self.signal = signal
        self.keeper: object = None
        """The `SharedKeeper` that renews the locks; None: there was none yet."""
        self.turns = Turns(calls_max, signal)
        self.searches: Joint[Answers[StatusResult]] = Joint(signal)
        """Searches for the leader."""
        self.poll_searches: Joint[Answers[StatusResult]] = Joint(signal)
        """Searches for a node for long polls. Thousands of watches lose their node at the same moment."""
        self.openings: Joint[WriteSession] = Joint(signal)
        self.session: WriteSession | None = None
        """The session of the writes; None: there was no write yet, or the cluster forgot it."""
