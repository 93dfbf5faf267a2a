"""The work of `check_machine()`: makes sequences of calls, compares their runs, and shortens a sequence that fails.

Each sequence runs on one machine, which is watched and is compared with its snapshot after each command. It is then
replayed twice in this process, and once in each of two other processes.
"""

import contextlib
import logging
import os
import random
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial
from types import FrameType
from typing import Any, Final

from raftnode.core.errors import RaftError
from raftnode.embedded.adapter import Adapter
from raftnode.embedded.equality import difference
from raftnode.embedded.errors import CommandFailed
from raftnode.embedded.machine import Machine
from raftnode.embedded.results import is_exception
from raftnode.embedded.version import Version, version_of
from raftnode.testing.machine_calls import Calls
from raftnode.testing.machine_process import other_process
from raftnode.testing.machine_replay import (
    HOSTS,
    Sequence,
    Trace,
    new_adapter,
    observed,
    outcome_of,
    reloaded,
    replay,
    state_of,
)
from raftnode.wire.calls import describe_call

_CLOCKS: Final = (time.time, time.time_ns, time.monotonic, time.monotonic_ns, time.perf_counter, time.perf_counter_ns)
_CHANGING: Final = frozenset({*_CLOCKS, os.urandom, os.getpid, random.random, random.getrandbits})
_CHANGING_NAMES: Final = frozenset({"datetime.now", "datetime.utcnow", "datetime.today", "date.today"})


class Fault(Exception):
    """What is wrong with a machine after the command at `position`."""

    def __init__(self, position: int, reason: str) -> None:
        self.position = position
        super().__init__(reason)


def run_trials(
    cls: type[Machine], seed: int, runs: int, steps: int, examples: list[tuple[Any, ...]], *, processes: bool
) -> None:
    """See `check_machine()`."""
    version = version_of(cls)
    if runs < 1 or steps < 1:
        raise ValueError(f"runs and steps must be at least 1, not {runs} and {steps}")
    if not version.commands:
        raise TypeError(f"{cls.__name__} has no method with @command")
    rng = random.Random(seed)
    with contextlib.ExitStack() as stack:
        stack.callback(random.setstate, random.getstate())
        # A handler may read the clock, and each of the many machines would repeat its warnings.
        stack.callback(logging.disable, logging.root.manager.disable)
        logging.disable()
        try:
            adapter = new_adapter(cls)
        except ValueError:
            reason = f"two new instances of {cls.__name__} differ: give its fields constant defaults"
            raise AssertionError(reason) from None
        if version.flaw:
            raise AssertionError(f"{cls.__name__}: {version.flaw}")
        given = [(method, adapter.encode(method, args, {})) for method, *args in examples]
        is_importable = "<locals>" not in cls.__qualname__ and cls.__module__ != "__main__"
        others = [stack.enter_context(other_process(cls, host)) for host in (0, 1) if processes and is_importable]
        find = partial(_find_fault, cls, others)
        for _ in range(runs):
            sequence, first = _first_run(version, rng, steps, given)
            if fault := find(sequence, first):
                sequence, fault = _shortest(sequence, fault, find)
                lines = "".join(f"\n    {describe_call(call)}" for call in sequence)
                raise AssertionError(f"{cls.__name__}: {fault}\nafter these commands (seed={seed}):{lines}")


def _first_run(
    version: Version, rng: random.Random, steps: int, given: list[tuple[Any, bytes]]
) -> tuple[Sequence, Trace]:
    """Make and run a sequence. Only this run sees global data as it was before the commands changed it."""
    adapter, calls, sequence, trace = new_adapter(version.cls), Calls(rng), [], []
    early = rng.randrange(steps) if version.previous and version.previous.commands and rng.random() < 0.5 else 0
    for step in range(steps):
        current = version.previous if version.previous and step < early else version
        signature = rng.choice(list(current.commands.values()))
        examples = [call for method, call in given if method is signature.method and current is version]
        call = calls.make(current, signature)
        if early and step == early:
            call = adapter.encode(Machine.upgrade, (), {})
        elif examples and (call is None or rng.random() < 0.5):
            call = rng.choice(examples)
        elif call is None and current is version:
            raise TypeError(f"no arguments were found for {signature.method.__qualname__}: give some in examples=")
        if call is not None:
            sequence.append(call)
            try:
                calls.learn(outcome := outcome_of(adapter, call, adapter.apply(step, call)))
                trace.append(observed(adapter, outcome))
            except RaftError:
                break  # The trial meets this error again, and reports it.
    return sequence, trace


def _shortest(sequence: Sequence, fault: Fault, find: Callable[[Sequence], Fault | None]) -> tuple[Sequence, Fault]:
    sequence, place = sequence[: fault.position + 1], 0
    while place < len(sequence):
        shorter = sequence[:place] + sequence[place + 1 :]
        if found := find(shorter):
            sequence, fault, place = shorter[: found.position + 1], found, 0
        else:
            place += 1
    return sequence, fault


def _find_fault(
    cls: type[Machine], others: list[Callable[[Sequence], Trace]], sequence: Sequence, first: Trace | None = None
) -> Fault | None:
    try:
        watched = _watch(cls, sequence)
        _compare(first or watched, watched, "two runs differ")
        _compare(
            watched, replay(cls, sequence, HOSTS[0]), "two runs differ, the second in another time zone and locale"
        )
        restarted = replay(cls, sequence, HOSTS[1], restarts=True)
        _compare(watched, restarted, "it differs when saved and loaded, with another time zone and order of sets")
        if others:
            _compare(
                others[0](sequence),
                others[1](sequence),
                "two processes differ, each with its own hash seed, time zone and locale",
            )
    except Fault as fault:
        return fault
    return None


def _compare(one: Trace, other: Trace, title: str) -> None:
    for position, (left, right) in enumerate(zip(one, other, strict=False)):
        for what, text in left.items():
            if text != right.get(what, text):
                raise Fault(position, f"{title}: {what} is {text}, but {right[what]}")


def _watch(cls: type[Machine], sequence: Sequence) -> Trace:
    """Run the commands, and raise Fault for what can be seen in a single machine."""
    adapter, trace = new_adapter(cls), []
    for position, call in enumerate(sequence):
        try:
            before, snapshot = list(adapter.snapshot()), adapter.snapshot()
            with _changing_reads() as reads:
                result = adapter.apply(position, call)
            if reads:
                raise Fault(position, f"it {reads[0]}, which differs between nodes: pass the value as an argument")
            if list(snapshot) != before:
                raise Fault(position, "a command changed a snapshot that was open: frozen_copy() shares too much")
            outcome = outcome_of(adapter, call, result)
            if reason := _outcome_fault(cls, outcome, result) or _state_fault(adapter):
                raise Fault(position, reason)
            trace.append(observed(adapter, outcome))
        except RaftError as error:
            raise Fault(position, str(error)) from error
    return trace


@contextlib.contextmanager
def _changing_reads() -> Iterator[list[str]]:
    """Collect the uses of clocks and random numbers. A replay may miss them: two runs may read the same second."""
    reads: list[str] = []

    def note(frame: FrameType, event: str, function: Any) -> None:
        if event == "c_call" and (function in _CHANGING or function.__qualname__ in _CHANGING_NAMES):
            package = str(frame.f_globals.get("__name__")).partition(".")[0]
            if package not in sys.stdlib_module_names:
                reads.append(f"calls {function.__qualname__}()")

    profiler, state = sys.getprofile(), random.getstate()
    sys.setprofile(note)
    try:
        yield reads
    finally:
        sys.setprofile(profiler)
    if random.getstate() != state:
        reads.append("uses the state of random")


def _outcome_fault(cls: type[Machine], outcome: object, result: bytes) -> str:
    if isinstance(outcome, CommandFailed) and not is_exception(result):
        return str(outcome)
    if isinstance(outcome, AttributeError) and f"'{cls.__name__}' object has no attribute" in str(outcome):
        return f"{outcome}: declare it as a field, with an annotation and a default"
    return ""


def _state_fault(adapter: Adapter[Machine]) -> str:
    found = difference(state_of(adapter), state_of(reloaded(adapter)))
    return found and f"the state does not survive saving and loading: {adapter.cls.__name__}{found} after loading"
