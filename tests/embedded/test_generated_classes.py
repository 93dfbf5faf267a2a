"""Generated classes and commands: a snapshot is refused, or the restarted program sees the same objects."""

import random
import sys
from collections import Counter, defaultdict, deque
from collections.abc import Iterator
from types import ModuleType
from typing import Any

import pytest

from raftnode.embedded.adapter import Adapter
from raftnode.machine.errors import StateNotSaved
from tests.embedded.adapters import exact, loaded
from tests.support.scale import CLASS_SEEDS

PRELUDE = """
import collections, dataclasses, functools, itertools, operator, typing, msgspec
from raftnode.embedded import Machine, command

def double(number): return 2 * number
class Lenient(dict):
    def __missing__(self, key): return 70
class Rows(list): pass
class Slots: __slots__ = ("slot0", "slot1")
"""

CALLBACKS = ["double", "abs", "lambda x: x + n", "functools.partial(operator.add, n)", "n.__add__", "{n: 1}.get"]
LISTS = ["X.append(n)", "X[-1:] = []", "X.reverse()", *(f"X.append({each})" for each in CALLBACKS)]
DICTS = ["X[n] = n", "X[n]", "X.pop(n, 0)", "X[n] = X.pop(n, 0)", "X[n] -= n", "X[n] = double"]
VALUES = [
    ("list[int]", ["[]", "[1]", "Rows()"], LISTS),
    ("list[int]", ["[]"], LISTS[:3]),
    ("dict[int, int]", ["{}", "{1: 1, 2: 2}", "collections.Counter()", "collections.OrderedDict()"], DICTS),
    ("dict[int, int]", ["collections.defaultdict(int)", "collections.defaultdict(lambda: 70)", "Lenient()"], DICTS),
    ("float", ["0", "0.0"], ["X += n", "X -= n", "X *= 1.0"]),
    ("bytes", ["b''", "bytearray()"], ["X += bytes([n])"]),
]
ITERATORS = ("object", ["itertools.count()", "itertools.cycle([1, 2, 3])", "(n for n in range(99))"], ["next(X)"])
PLACES = ["machine", "field", "field", "shared default", "attribute", "attribute", "class", "slot"]


def source(rng: random.Random) -> tuple[str, list[str], list[str]]:
    """Return a module with the machine M, the names of its commands, and the expressions that read its data."""
    record, post_init, machine, slots, commands, places = [], ["pass"], [], ["pass"], [], []
    for number in range(rng.randint(1, 2)):
        place = rng.choice(PLACES)
        kind, values, operations = rng.choice(VALUES + [ITERATORS] * (place in ("attribute", "class")))
        name, value, target = f"a{number}", rng.choice(values), f"self.records[i].a{number}"
        if place == "machine":
            machine.append(f"{name}: {kind} = dataclasses.field(default_factory=lambda: {value})")
            target = f"self.{name}"
        elif place == "field":
            record.append(f"{name}: {kind} = msgspec.field(default_factory=lambda: {value})")
        elif place == "shared default":
            record.append(f"{name}: tuple[{kind}] = ({value},)")
            target, operations = f"{target}[0]", [each for each in operations if "X " not in each] or ["X"]
        elif place == "attribute":
            post_init.append(f"self.{name} = {value}")
        elif place == "class":
            record.append(f"{name}: typing.ClassVar = {value}")
            target = f"Record.{name}"
        else:
            slots.append(f"self.slot{number} = {value}")
            target = f"self.slot{number}"
        places.append(target)
        chosen = rng.sample(operations, min(2, len(operations)))
        if place in ("field", "attribute"):
            chosen += rng.sample([f"X = self.records[0].{name}", f"X = {rng.choice(values)}", "pass", "pass"], 1)
        commands += [each.replace("X", target) for each in chosen]
    commands += ["self.records.append(Record())", "self.records.append(self.records[i])"]
    lines = [
        "class Record(msgspec.Struct, dict=True):",
        *(f"    {line}" for line in record),
        f"    def __post_init__(self): self.listeners = []; {'; '.join(post_init)}",
        "class M(Slots, Machine):",
        "    records: list[Record] = []",
        *(f"    {line}" for line in machine),
        f"    def __post_init__(self): {'; '.join(slots)}",
    ]
    for number, body in enumerate(commands):
        lines += [
            "    @command",
            f"    def c{number}(self, i: int, n: int) -> None:",
            "        self.records += [Record() for _ in range(2 - len(self.records))]",
            "        for listener in self.records[i].listeners: listener(n)",
            f"        {body}",
        ]
    return PRELUDE + "\n".join(lines), [f"c{number}" for number in range(len(commands))], places


def started(text: str, monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    """Import the source anew, as a restarted program does."""
    module = ModuleType("generated")
    monkeypatch.setitem(sys.modules, module.__name__, module)
    exec(text, vars(module))
    return module


def describe(value: Any, numbers: dict[int, int]) -> object:
    """Describe a value without the code under test. Mutable objects get numbers, which show what is shared."""
    if isinstance(value, Iterator):
        return next(value)
    if callable(value):
        return "callback", value(3)
    if not isinstance(value, list | dict | deque | bytearray):
        return repr(value)
    number = numbers.setdefault(id(value), len(numbers))
    missing = value.default_factory() if isinstance(value, defaultdict) else None
    items = value.items() if isinstance(value, dict) else enumerate(value)
    return type(value).__name__, number, missing, [(key, describe(item, numbers)) for key, item in items]


def observe(module: ModuleType, adapter: Adapter, places: list[str]) -> list[object]:
    """Describe each place of each record, and of a new record."""
    machine, numbers = adapter.machine, {}
    machine.records.append(module.Record())
    scopes = [{**vars(module), "self": machine, "i": index} for index in range(len(machine.records))]
    return [describe(eval(place, scope), numbers) for scope in scopes for place in places]


def trial(rng: random.Random, monkeypatch: pytest.MonkeyPatch) -> str:
    text, commands, places = source(rng)
    module = started(text, monkeypatch)
    live = exact(module.M)
    calls = [(rng.choice(commands), rng.randrange(2), rng.randrange(3)) for _ in range(rng.randint(1, 5))]
    for name, *arguments in calls:
        live.apply(1, live.encode(getattr(module.M, name), arguments, {}))
        live.machine.records[0].listeners.append(rng.choice([[].append, lambda n: None]))
    try:
        chunks = list(live.snapshot())
    except StateNotSaved as error:
        return "refused for a listener" if ".listeners" in str(error) else "refused"
    again = started(text, monkeypatch)
    assert observe(again, loaded(chunks, again.M), places) == observe(module, live, places), (text, calls)
    return "saved"


@pytest.mark.parametrize("seed", range(CLASS_SEEDS))
def test_no_object_differs_after_a_snapshot_without_a_refusal(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    rng = random.Random(seed)
    outcomes = Counter(trial(rng, monkeypatch) for _ in range(50))
    assert outcomes.keys() == {"saved", "refused"}
