"""Processes that make many calls at once through one shared client, and measure when each call ends.

The calls run in a process of their own, because a test's other threads (proxies, pytest) would delay them. How late
such a call ends depends on the machine, too: `ClockWatcher` measures that beside it, and the operation "sleep" shows
what the same number of plain sleeps does.
"""

import asyncio
import contextlib
import threading
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from multiprocessing import get_context
from multiprocessing.connection import Connection
from typing import Any, Literal

from raftnode.client import AsyncClient, Client, ClientError, NotDone, OutcomeUnknown

ClientKind = Literal["AsyncClient", "Client"]
OperationKind = Literal["put", "get", "sleep"]

OVERTIME_S = 30.0
"""How long after its timeout a call may go on before it counts as one that never ends, on a busy machine."""

HEALED_S = 30.0
"""How long a healed cluster may take to accept writes there."""

STEP_S = 0.002

ENDLESS = "no end"

FAMILIES = (NotDone, OutcomeUnknown, ClientError)


@dataclass(frozen=True)
class Burst:
    """Calls made at the same time through one client. They take their operations in turn.

    `is_new`: the client has made no call before.
    """

    client: ClientKind
    operations: tuple[OperationKind, ...]
    calls: int
    timeout: float
    is_new: bool = False


@dataclass
class Ended:
    """How the calls of a burst ended.

    `late_s`: how long after its timeout the slowest call ended, from where it was made; negative if all were early.
    """

    late_s: float
    outcomes: Counter[str] = field(default_factory=Counter)
    """How many calls succeeded ("ok"), raised an error of each kind, or did not end."""
    example: str = ""
    """One of the errors that are neither NotDone nor OutcomeUnknown."""


@dataclass
class Again:
    """How the client worked after the fault: the failures before its first success, and how long that took."""

    works: bool
    failures: int
    took_s: float
    error: str = ""
    """The last of the failures."""


class Callers:
    """A process that makes the calls: `prepare`, `call`, `ended`, and `again` after the fault is healed."""

    def __init__(self) -> None:
        self._start()

    def _start(self) -> None:
        context = get_context("spawn")
        self._pipe, end = context.Pipe()
        self._process = context.Process(target=_serve, args=(end,), daemon=True)
        self._process.start()
        end.close()

    def prepare(self, endpoints: Sequence[str], burst: Burst) -> None:
        """Make the client and its threads."""
        self._pipe.send((list(endpoints), burst))
        assert self._pipe.poll(HEALED_S), f"the callers are not ready: {burst}"
        self._pipe.recv()
        self._burst = burst

    def call(self) -> None:
        """Make all calls now."""
        self._pipe.send("call")

    def ended(self) -> Ended:
        """Wait for the end of the calls."""
        # A process that is blocked altogether does not answer.
        if not self._pipe.poll(self._burst.timeout + 3 * OVERTIME_S):
            return Ended(3 * OVERTIME_S, Counter({ENDLESS: self._burst.calls}), "the whole process hangs")
        found = self._pipe.recv()
        assert isinstance(found, Ended)
        return found

    def again(self) -> Again:
        """Use the same client again, in a cluster that has a leader."""
        self._pipe.send("again")
        if self._pipe.poll(HEALED_S + OVERTIME_S):
            found = self._pipe.recv()
            assert isinstance(found, Again)
            if found.works:
                return found
        else:
            found = Again(False, 1, OVERTIME_S, ENDLESS)
        # Its threads or tasks may still wait: the next burst gets a new process.
        self.close()
        self._start()
        return found

    def close(self) -> None:
        """End the process."""
        self._process.kill()
        self._process.join()
        self._pipe.close()


class ClockWatcher:
    """An idle process that only looks at the clock: it shows how late this machine lets a process run."""

    def __init__(self) -> None:
        context = get_context("spawn")
        self._pipe, end = context.Pipe()
        self._process = context.Process(target=_watch_clock, args=(end,), daemon=True)
        self._process.start()
        end.close()
        self.worst_s()

    def worst_s(self) -> float:
        """Return the longest delay since the last call."""
        self._pipe.send("worst")
        return float(self._pipe.recv())

    def close(self) -> None:
        """End the process."""
        self._process.kill()
        self._process.join()
        self._pipe.close()


@contextlib.contextmanager
def callers(count: int) -> Iterator[tuple[list[Callers], ClockWatcher]]:
    """Give so many processes for calls, and one that watches the clock."""
    with contextlib.ExitStack() as stack:
        clock = stack.enter_context(contextlib.closing(ClockWatcher()))
        yield [stack.enter_context(contextlib.closing(Callers())) for _ in range(count)], clock


def _watch_clock(pipe: Connection) -> None:
    worst = 0.0
    while True:
        began = time.monotonic()
        if pipe.poll(STEP_S):
            pipe.recv()
            pipe.send(worst)
            worst = 0.0
        else:
            worst = max(worst, time.monotonic() - began - STEP_S)


# What happens in the process of the callers.


def _serve(pipe: Connection) -> None:
    with contextlib.suppress(EOFError):
        while True:
            endpoints, burst = pipe.recv()
            if burst.client == "Client":
                _serve_threads(pipe, endpoints, burst)
            else:
                asyncio.run(_serve_tasks(pipe, endpoints, burst))


class _Times:
    """When each call was made and ended, and with which outcome."""

    def __init__(self, burst: Burst) -> None:
        self._burst = burst
        self._made: dict[int, float] = {}
        self._late = [float("-inf")]
        self._outcomes: list[str] = []
        self._example = ""

    def make(self, number: int) -> None:
        self._made[number] = time.monotonic()

    def end(self, number: int, error: BaseException | None = None) -> None:
        self._late.append(time.monotonic() - self._made.pop(number) - self._burst.timeout)
        if error is None:
            self._outcomes.append("ok")
            return
        family = next((kind for kind in FAMILIES if isinstance(error, kind)), type(error))
        self._outcomes.append(family.__name__)
        if family not in FAMILIES[:2]:
            self._example = f"{type(error).__name__}: {error}"

    def result(self) -> Ended:
        now = time.monotonic()
        open_ = list(self._made.values())
        outcomes = Counter(self._outcomes)
        if endless := self._burst.calls - outcomes.total():
            outcomes[ENDLESS] = endless
        return Ended(max([*self._late, *(now - made - self._burst.timeout for made in open_)]), outcomes, self._example)


class _Again:
    """Tries until one succeeds, or for OVERTIME_S. Each is made `with` this."""

    def __init__(self) -> None:
        self._began = time.monotonic()
        self.result = Again(False, 0, 0.0)

    @property
    def is_over(self) -> bool:
        return self.result.works or self.result.took_s > OVERTIME_S

    def __enter__(self) -> None:
        pass

    def __exit__(self, _: object, error: BaseException | None, __: object) -> bool:
        self.result.took_s = time.monotonic() - self._began
        if error is None:
            self.result.works = True
        else:
            self.result.failures += 1
            self.result.error = f"{type(error).__name__}: {error}"
        return isinstance(error, Exception)


def _check(operation: OperationKind, result: Any) -> None:
    if operation == "get" and (result is None or (result.key, result.value) != (b"there", b"yes")):
        raise AssertionError(f"get('there') returned {result}")


def _serve_threads(pipe: Connection, endpoints: list[str], burst: Burst) -> None:
    client = Client(endpoints, timeout=burst.timeout)
    if not burst.is_new:
        _until_success(lambda: client.put("there", "yes"))
        _until_success(lambda: client.get("there"))
    else:
        with Client(endpoints, timeout=HEALED_S) as other:
            other.put("there", "yes")
    times, go, left = _Times(burst), threading.Event(), threading.Semaphore(0)

    def work(number: int) -> None:
        operation = burst.operations[number % len(burst.operations)]
        go.wait()
        times.make(number)
        try:
            match operation:
                case "put":
                    client.put(f"k{number}", "x")
                case "get":
                    _check(operation, client.get("there"))
                case _:
                    time.sleep(burst.timeout)
        except BaseException as error:
            times.end(number, error)
        else:
            times.end(number)
        left.release()

    for number in range(burst.calls):
        threading.Thread(target=work, args=(number,), daemon=True).start()
    pipe.send("ready")
    pipe.recv()
    go.set()
    give_up = time.monotonic() + burst.timeout + OVERTIME_S
    for _ in range(burst.calls):
        if not left.acquire(timeout=max(0.0, give_up - time.monotonic())):
            break
    pipe.send(times.result())
    pipe.recv()
    # The comparison is fair: at this moment the cluster takes the writes of a new client.
    with Client(endpoints, timeout=HEALED_S) as other:
        other.put("healed", "yes")
    again = _Again()
    while not again.is_over:
        with again:
            client.put("again", "yes")
            _check("get", client.get("there"))
    pipe.send(again.result)
    client.close()


def _until_success(call: Callable[[], object]) -> None:
    """Make a call until it succeeds: a short timeout may be over before the client has found the leader."""
    give_up = time.monotonic() + HEALED_S
    while True:
        try:
            call()
            return
        except ClientError:
            if time.monotonic() > give_up:
                raise


async def _serve_tasks(pipe: Connection, endpoints: list[str], burst: Burst) -> None:
    client = AsyncClient(endpoints, timeout=burst.timeout)
    async with AsyncClient(endpoints, timeout=HEALED_S) as other:
        await other.put("there", "yes")
    if not burst.is_new:
        await _until_done(lambda: client.put("there", "yes"))
        await _until_done(lambda: client.get("there"))
    pipe.send("ready")
    await asyncio.to_thread(pipe.recv)
    times = _Times(burst)
    tasks = []
    for number in range(burst.calls):
        operation = burst.operations[number % len(burst.operations)]
        times.make(number)
        call: Awaitable[object]
        match operation:
            case "put":
                call = client.put(f"k{number}", "x")
            case "get":
                call = client.get("there")
            case _:
                call = asyncio.sleep(burst.timeout)
        tasks.append(asyncio.create_task(_finish(call, times, operation, number)))
    _, pending = await asyncio.wait(tasks, timeout=burst.timeout + OVERTIME_S)
    pipe.send(times.result())
    for task in pending:
        task.cancel()
    await asyncio.gather(*pending, return_exceptions=True)
    await asyncio.to_thread(pipe.recv)
    async with AsyncClient(endpoints, timeout=HEALED_S) as other:
        await other.put("healed", "yes")
    again = _Again()
    while not again.is_over:
        with again:
            await client.put("again", "yes")
            _check("get", await client.get("there"))
    pipe.send(again.result)
    await client.close()


async def _finish(call: Awaitable[object], times: _Times, operation: OperationKind, number: int) -> None:
    try:
        _check(operation, await call)
    except asyncio.CancelledError:
        raise
    except BaseException as error:
        times.end(number, error)
    else:
        times.end(number)


async def _until_done(call: Callable[[], Awaitable[object]]) -> None:
    give_up = time.monotonic() + HEALED_S
    while True:
        try:
            await call()
            return
        except ClientError:
            if time.monotonic() > give_up:
                raise
