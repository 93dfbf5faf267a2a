"""The work of `check_machine()`. Run as a program, it is one of the processes that are compared.

Each sequence runs on one machine, which is watched and is compared with its snapshot after each command. It then runs
on a machine that is loaded before each command and whose sets have another order, and in two other processes.
"""

import contextlib
import copy
import importlib
import inspect
import json
import operator
import os
import random
import subprocess
import sys
import sysconfig
import time
from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from types import FrameType
from typing import Any, Final

import msgspec

from raftnode.core.errors import RaftError
from raftnode.embedded.adapter import Adapter
from raftnode.embedded.errors import CommandFailed
from raftnode.embedded.machine import Machine
from raftnode.embedded.values import attributes, difference
from raftnode.embedded.version import Version, version_of
from raftnode.machine.protocol import load_all
from raftnode.testing.machine_calls import Calls
from raftnode.wire.calls import describe_call, read_call

Sequence = list[bytes]
Trace = list[str]
"""The result and the digest of the state after each command."""

_LIBRARY: Final = sysconfig.get_path("stdlib")
_OWN: Final = os.path.dirname(os.path.dirname(__file__)) + os.sep
_CLOCKS: Final = (time.time, time.time_ns, time.monotonic, time.monotonic_ns, time.perf_counter, time.perf_counter_ns)
_FORBIDDEN: Final = frozenset({*_CLOCKS, os.urandom, os.getpid, random.random, random.getrandbits})
_FORBIDDEN_NAMES: Final = frozenset({"datetime.now", "datetime.utcnow", "datetime.today", "date.today"})
_CONTAINERS: Final = (list, dict, set, deque, bytearray)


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
    try:
        adapter = Adapter(cls())
    except ValueError:
        raise AssertionError(f"two new instances of {cls.__name__} differ: give its fields constant defaults") from None
    given = [(method, adapter.encode(method, args, {})) for method, *args in examples]
    rng, outside = random.Random(seed), _Outside(version)
    with contextlib.ExitStack() as stack:
        is_importable = "<locals>" not in cls.__qualname__ and cls.__module__ != "__main__"
        others = [stack.enter_context(_process(cls, each)) for each in (1, 2) if processes and is_importable]
        find = partial(_find_fault, cls, outside, others)
        for _ in range(runs):
            with outside.restored():
                sequence = _sequence(version, rng, steps, given)
            if fault := find(sequence):
                sequence, fault = _shortest(sequence, fault, find)
                lines = "".join(f"\n    {describe_call(call)}" for call in sequence)
                raise AssertionError(f"{cls.__name__}: {fault}\nafter these commands (seed={seed}):{lines}")


def _sequence(version: Version, rng: random.Random, steps: int, given: list[tuple[Any, bytes]]) -> Sequence:
    adapter, calls, sequence = Adapter(version.cls()), Calls(rng), []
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
    cls: type[Machine], outside: "_Outside", others: list[Callable[[Sequence], Trace]], sequence: Sequence
) -> Fault | None:
    try:
        with outside.restored():
            first = _watched(cls, outside, sequence)
            _compare(first, _trace(cls, sequence), "two runs differ: is a clock, a random number or id() used?")
            loaded = _trace(cls, sequence, _loaded)
            _compare(first, loaded, "a machine that was saved and loaded behaves differently")
            _compare(
                first, _trace(cls, sequence, _with_reversed_sets), "it depends on the order of a set: use sorted()"
            )
        if others:
            reason = "two processes differ: is the order of a set, hash() or a value of the process used?"
            _compare(others[0](sequence), others[1](sequence), reason)
    except Fault as fault:
        return fault
    return None


def _compare(one: Trace, other: Trace, reason: str) -> None:
    for position, (left, right) in enumerate(zip(one, other, strict=False)):
        if left != right:
            raise Fault(position, reason)


def _step(adapter: Adapter[Machine], result: bytes) -> str:
    return (result + adapter.digest()).hex()


def _trace(
    cls: type[Machine], sequence: Sequence, before: Callable[[Adapter[Machine]], Adapter[Machine]] = lambda same: same
) -> Trace:
    adapter, trace = Adapter(cls()), []
    for position, call in enumerate(sequence):
        try:
            adapter = before(adapter)
            trace.append(_step(adapter, adapter.apply(position, call)))
        except RaftError as error:
            return [*trace, str(error)]
    return trace


def _watched(cls: type[Machine], outside: "_Outside", sequence: Sequence) -> Trace:
    """Run the commands, and raise Fault for what can be seen in a single machine."""
    adapter, trace = Adapter(cls()), []
    for position, call in enumerate(sequence):
        try:
            before, snapshot = list(adapter.snapshot()), adapter.snapshot()
            with _forbidden_calls() as used:
                result = adapter.apply(position, call)
            if used:
                raise Fault(
                    position, f"it calls {used[0]}(), which differs between nodes: pass the value as an argument"
                )
            if list(snapshot) != before:
                raise Fault(position, "a command changed a snapshot that was open: frozen_copy() shares too much")
            if reason := _outcome_fault(adapter, call, result) or outside.change() or _state_fault(adapter):
                raise Fault(position, reason)
            trace.append(_step(adapter, result))
        except RaftError as error:
            raise Fault(position, str(error)) from error
    return trace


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
    if isinstance(outcome, CommandFailed) and "was applied, but" in str(outcome):
        return str(outcome)
    if isinstance(outcome, AttributeError) and f"'{adapter.cls.__name__}' object has no attribute" in str(outcome):
        return f"{outcome}: declare it as a field, with an annotation and a default"
    return ""


def _state_fault(adapter: Adapter[Machine]) -> str:
    try:
        machine, loaded = adapter.machine, _loaded(adapter).machine
    except RaftError:
        raise
    except Exception as error:
        return f"migrate() raises {error!r}"
    title = type(machine).__name__
    if found := difference(machine, loaded, exact=True):
        return f"the state does not survive saving and loading: {title}{found} after loading"
    if (shared := _shared(machine, title, {})) and not _shared(loaded, title, {}):
        return f"the state does not survive saving and loading: {shared} are one object, and two after loading"
    return ""


def _loaded(adapter: Adapter[Machine]) -> Adapter[Machine]:
    loaded = Adapter(adapter.cls())
    load_all(loaded.loader(), adapter.snapshot())
    return loaded


def _children(value: Any) -> list[tuple[str, Any]]:
    if isinstance(value, dict):
        return [(f"[{key!r}]", item) for key, item in value.items()]
    if isinstance(value, list | tuple):
        return [(f"[{place}]", item) for place, item in enumerate(value)]
    return [(f".{name}", getattr(value, name)) for name in attributes(value)]


def _is_changeable_record(value: Any) -> bool:
    if isinstance(value, msgspec.Struct):
        return not value.__struct_config__.frozen
    return bool(attributes(value)) and not value.__dataclass_params__.frozen


def _shared(value: Any, path: str, seen: dict[int, str]) -> str:
    """Return two paths that lead to one changeable object; empty: there are none."""
    if isinstance(value, _CONTAINERS) or _is_changeable_record(value):
        if id(value) in seen:
            return f"{seen[id(value)]} and {path}"
        seen[id(value)] = path
    return next(filter(None, (_shared(item, path + step, seen) for step, item in _children(value))), "")


class _Reversed(set[Any]):
    """A set in the opposite order."""

    def __iter__(self) -> Iterator[Any]:
        return iter(list(super().__iter__())[::-1])

    def pop(self) -> Any:
        if not self:
            return super().pop()
        self.remove(item := next(iter(self)))
        return item


def _with_reversed_sets(adapter: Adapter[Machine]) -> Adapter[Machine]:
    def reverse(value: Any) -> Any:
        if type(value) is set:
            return _Reversed(value)
        if isinstance(value, dict | list):
            for key in list(value) if isinstance(value, dict) else range(len(value)):
                value[key] = reverse(value[key])
        elif _is_changeable_record(value):
            for name in attributes(value):
                setattr(value, name, reverse(getattr(value, name)))
        return value

    if not version_of(adapter.cls).has_own_dump:
        reverse(adapter.machine)
    return adapter


@contextlib.contextmanager
def _forbidden_calls() -> Iterator[list[str]]:
    """Give the clocks and generators that the machine's own code calls. Two runs may read the same second."""
    used: list[str] = []

    def note(frame: FrameType, event: str, function: Any) -> None:
        # The library reads the clock too, for example to log.
        if event == "c_call" and (function in _FORBIDDEN or function.__qualname__ in _FORBIDDEN_NAMES):
            file = frame.f_code.co_filename
            if not file.startswith((_OWN, _LIBRARY)):
                used.append(function.__qualname__)

    before = sys.getprofile()
    sys.setprofile(note)
    try:
        yield used
    finally:
        sys.setprofile(before)


class _Outside:
    """The plain data that commands can reach outside the fields: in their classes, modules and closures."""

    def __init__(self, version: Version) -> None:
        places: dict[str, tuple[Any, str]] = {}
        for cls in {base for each in version.history() for base in each.cls.__mro__ if issubclass(base, Machine)}:
            for name, value in vars(cls).items():
                if not name.startswith("__"):
                    places[f"{cls.__name__}.{name}"] = (cls, name)
                if inspect.isfunction(value) and cls is not Machine:
                    module = sys.modules.get(value.__module__)
                    places |= {each: (module, each) for each in value.__code__.co_names}
                    cells = zip(value.__code__.co_freevars, value.__closure__ or (), strict=True)
                    places |= {each: (cell, "cell_contents") for each, cell in cells}
        self._kept: list[tuple[str, Any, str, Any, Any]] = []
        for title, (owner, name) in sorted(places.items()):
            value = getattr(owner, name, None)
            if isinstance(value, (*_CONTAINERS, int, str)):
                self._kept.append((title, owner, name, value, copy.copy(value)))

    def change(self) -> str:
        """Return which of them has changed; empty: none."""
        for title, owner, name, _, was in self._kept:
            if getattr(owner, name) != was:
                return f"it changes {title}, which is not a field, so snapshots lack it"
        return ""

    @contextlib.contextmanager
    def restored(self) -> Iterator[None]:
        """Undo the changes at the end, so that a fault shows again in a shorter sequence."""
        try:
            yield
        finally:
            for _, owner, name, value, was in self._kept:
                if getattr(owner, name) is not value:
                    setattr(owner, name, value)
                if value != was:
                    value.clear()
                    (value.update if isinstance(value, dict | set) else value.extend)(was)


@contextlib.contextmanager
def _process(cls: type[Machine], hash_seed: int) -> Iterator[Callable[[Sequence], Trace]]:
    """Give a function that runs a sequence in another process."""
    environment = {**os.environ, "PYTHONHASHSEED": str(hash_seed), "PYTHONPATH": os.pathsep.join(sys.path)}
    program = [sys.executable, "-m", __name__, cls.__module__, cls.__qualname__]
    process: Any = subprocess.Popen(program, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment)
    with process:

        def run(sequence: Sequence) -> Trace:
            with contextlib.suppress(BrokenPipeError):
                process.stdin.write(json.dumps([call.hex() for call in sequence]).encode() + b"\n")
                process.stdin.flush()
            if not (line := process.stdout.readline()):
                raise RuntimeError(
                    f"a new process could not run {cls.__module__}.{cls.__qualname__}; its error is on standard error: "
                    "move the class into a module that can be imported, or pass processes=False"
                )
            trace: Trace = json.loads(line)
            return trace

        try:
            yield run
        finally:
            process.kill()
            # The pipe is broken if the process has ended early.
            with contextlib.suppress(BrokenPipeError):
                process.stdin.close()


def _serve(module: str, name: str) -> None:
    # The machine may print.
    with open(os.dup(1), "w") as answers:
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
        cls = operator.attrgetter(name)(importlib.import_module(module))
        for line in sys.stdin:
            print(json.dumps(_trace(cls, [bytes.fromhex(call) for call in json.loads(line)])), file=answers, flush=True)


if __name__ == "__main__":
    _serve(*sys.argv[1:])
