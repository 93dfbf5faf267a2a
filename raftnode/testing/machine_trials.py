"""The work of `check_machine()`: makes sequences of calls, compares their runs, and shortens a sequence that fails.

Each sequence runs on one machine, which is watched and is compared with its snapshot after each command. It then runs
in other surroundings, on a machine that is loaded before each command, with sets in another order, and in two other
processes. Every run begins with the same data outside the fields.
"""

import contextlib
import inspect
import linecache
import random
import warnings
from collections.abc import Callable, Iterator
from functools import partial, reduce
from typing import Any, Final

from raftnode.core.errors import RaftError
from raftnode.embedded.adapter import Adapter
from raftnode.embedded.errors import CommandFailed
from raftnode.embedded.machine import Machine
from raftnode.embedded.results import is_exception
from raftnode.embedded.version import Version, version_of
from raftnode.testing.machine_calls import Calls
from raftnode.testing.machine_constants import Constants
from raftnode.testing.machine_outside import Outside
from raftnode.testing.machine_process import other_process
from raftnode.testing.machine_reads import forbidden_reads
from raftnode.testing.machine_states import (
    Sequence,
    Trace,
    new_adapter,
    reloaded,
    run_calls,
    state_fault,
    with_reversed_sets,
)
from raftnode.testing.machine_surroundings import EAST, NO_ASSERT, SET_ORDER, WEST, Variation, variations
from raftnode.wire.calls import describe_call, read_call

REPEATS: Final = 10
"""How many plain runs must agree before a difference is put down to a variation and not to chance."""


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
    rng, outside = random.Random(seed), Outside(version)
    constants = Constants(outside)
    if reason := constants.default_fault(version):
        raise AssertionError(f"{cls.__name__}: {reason}")
    with contextlib.ExitStack() as stack:
        stack.callback(random.setstate, random.getstate())
        # One variation turns warnings into errors, so the other runs must not.
        stack.enter_context(warnings.catch_warnings(action="ignore"))
        try:
            with outside.restored():
                adapter = new_adapter(cls)
        except ValueError:
            reason = f"two new instances of {cls.__name__} differ: give its fields constant defaults"
            raise AssertionError(reason) from None
        given = [(method, adapter.encode(method, args, {})) for method, *args in examples]
        is_importable = "<locals>" not in cls.__qualname__ and cls.__module__ != "__main__"
        hosts = [(1, EAST), (2, WEST)] if processes and is_importable else []
        others = [stack.enter_context(other_process(cls, hash_seed, zone)) for hash_seed, zone in hosts]
        find = partial(_find_fault, cls, outside, variations(outside, constants), others)
        for _ in range(runs):
            with outside.restored():
                sequence = _sequence(version, rng, steps, given)
            if fault := find(sequence):
                sequence, fault = _shortest(sequence, fault, find)
                lines = "".join(f"\n    {describe_call(call)}" for call in sequence)
                raise AssertionError(f"{cls.__name__}: {fault}\nafter these commands (seed={seed}):{lines}")


def _sequence(version: Version, rng: random.Random, steps: int, given: list[tuple[Any, bytes]]) -> Sequence:
    adapter, calls, sequence = new_adapter(version.cls), Calls(rng), []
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
                calls.learn(_outcome(adapter, call, adapter.apply(step, call)))
            except RaftError:
                break  # The trial meets this error again, and reports it.
    return sequence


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
    cls: type[Machine],
    outside: Outside,
    groups: list[list[Variation]],
    others: list[Callable[[Sequence], Trace]],
    sequence: Sequence,
) -> Fault | None:
    try:
        with outside.restored():
            _watch(cls, outside, sequence)
            changed = outside.changed()
        with outside.restored():
            _compare_runs(partial(run_calls, cls, sequence), outside, changed, groups)
        if others:
            suspects = "the order of a set, or a constant that depends on the process or its time zone"
            _compare(others[0](sequence), others[1](sequence), f"two processes differ: is {suspects} used?")
    except Fault as fault:
        return fault
    return None


def _compare_runs(
    run: Callable[..., Iterator[str]], outside: Outside, changed: list[str], groups: list[list[Variation]]
) -> None:
    """Raise Fault if a run differs from a plain run. `changed` names the data outside that the commands change."""

    def trace(steps: Iterator[str]) -> Trace:
        if changed:
            outside.restore()
        return list(steps)

    def restarted(adapter: Adapter[Machine]) -> Adapter[Machine]:
        outside.restore()
        return adapter

    first = trace(run())
    try:
        for group in groups:
            # A correct machine needs only one run for the whole group. Single runs then find the cause.
            together = trace(reduce(lambda steps, each: each.vary(steps), group, run()))
            if together != first:
                for each in group:
                    _compare(first, trace(each.vary(run())), f"it depends on {each.cause}")
                _compare(first, together, "it depends on several settings of the process, or on chance")
        if changed:
            _compare(first, trace(run(restarted)), f"it depends on data that a restart loses: {', '.join(changed)}")
        _compare(first, trace(run(reloaded)), "a machine that was saved and loaded behaves differently")
        _compare(first, trace(run(with_reversed_sets)), f"it depends on {SET_ORDER}")
    except Fault:
        for _ in range(REPEATS):
            _compare(first, trace(run()), "two runs differ: is a clock, a random number or id() used?")
        raise


def _compare(one: Trace, other: Trace, reason: str) -> None:
    for position, (left, right) in enumerate(zip(one, other, strict=False)):
        if left != right:
            raise Fault(position, reason)


def _watch(cls: type[Machine], outside: Outside, sequence: Sequence) -> None:
    """Run the commands, and raise Fault for what can be seen in a single machine."""
    adapter = new_adapter(cls)
    for position, call in enumerate(sequence):
        try:
            before, snapshot = list(adapter.snapshot()), adapter.snapshot()
            with forbidden_reads(outside.is_own) as reads:
                result = adapter.apply(position, call)
            if reads:
                raise Fault(position, f"it {reads[0]}, which differs between nodes: pass the value as an argument")
            if list(snapshot) != before:
                raise Fault(position, "a command changed a snapshot that was open: frozen_copy() shares too much")
            if reason := _outcome_fault(adapter, call, result) or outside.fault() or state_fault(adapter):
                raise Fault(position, reason)
        except RaftError as error:
            raise Fault(position, str(error)) from error


def _outcome(adapter: Adapter[Machine], call: bytes, result: bytes) -> object:
    """Return the result or the exception that the caller gets; None for a call of an earlier version."""
    read = read_call(call)
    if read is None or read.version != adapter.id.version:
        return None
    try:
        return adapter.decode(getattr(adapter.cls, read.command), result)
    except Exception as error:
        return error


def _outcome_fault(adapter: Adapter[Machine], call: bytes, result: bytes) -> str:
    outcome = _outcome(adapter, call, result)
    if isinstance(outcome, CommandFailed) and not is_exception(result):
        return str(outcome)
    if isinstance(outcome, AttributeError) and f"'{adapter.cls.__name__}' object has no attribute" in str(outcome):
        return f"{outcome}: declare it as a field, with an annotation and a default"
    if isinstance(outcome, AssertionError) and (read := read_call(call)):
        # Code without a source, as from standard input, cannot be compiled again without its assertions.
        code = inspect.unwrap(getattr(adapter.cls, read.command)).__code__
        if not linecache.getlines(code.co_filename) and "AssertionError" not in code.co_names:
            return f"it depends on {NO_ASSERT}"
    return ""
