"""Each repair that an error advises keeps the acknowledged commands, also those after the last snapshot."""

import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from raftnode.client import Refused
from raftnode.embedded import BlockingNode, NodeFailed
from raftnode.testing.nodes import reserved_ports

PRELUDE = """
import collections, copy, dataclasses, functools, operator, typing, msgspec
from raftnode.embedded import Machine, command

class Base(Machine):
    @command
    def wait(self) -> None: ...
"""

CALLBACK = """
@dataclasses.dataclass
class Prices:
    def __post_init__(self): self.rules = []

class Old(Base):
    prices: Prices = Prices()
    @command
    def add(self, n: int) -> int:
        self.prices.rules.append(functools.partial(operator.add, n))
        return functools.reduce(lambda price, rule: rule(price), self.prices.rules, 0)

class New(Base):
    machine_previous = Old
    fees: list[int] = []
    def migrate(self, previous): self.fees = [rule.args[0] for rule in previous.prices.rules]
    @command
    def add(self, n: int) -> int:
        self.fees.append(n)
        return sum(self.fees)
"""

FACTORY = """
class Old(Base):
    totals: dict[str, int] = {}
    @command
    def add(self, n: int) -> int:
        self.totals = collections.defaultdict(lambda: 0, self.totals)
        self.totals["a"] += n
        return self.totals["a"]

class New(Old):
    machine_previous = Old
    def migrate(self, previous): self.totals = dict(previous.totals)
    @command
    def add(self, n: int) -> int:
        self.totals["a"] = self.totals.get("a", 0) + n
        return self.totals["a"]
"""

SHARED_DEFAULT = """
@dataclasses.dataclass
class Stats:
    total: int = 0

class OldAccount(msgspec.Struct):
    stats: Stats = Stats()

class Old(Base):
    accounts: list[OldAccount] = []
    @command
    def add(self, n: int) -> int:
        self.accounts.append(OldAccount())
        self.accounts[-1].stats.total += n
        return self.accounts[0].stats.total

class Account(msgspec.Struct):
    stats: Stats = msgspec.field(default_factory=Stats)

class New(Base):
    machine_previous = Old
    accounts: list[Account] = []
    def migrate(self, previous): self.accounts = [Account(copy.copy(each.stats)) for each in previous.accounts]
    @command
    def add(self, n: int) -> int:
        self.accounts[0].stats.total += n
        return self.accounts[0].stats.total
"""

CLASS_ATTRIBUTE = """
class Old(Base):
    total: typing.ClassVar[int] = 0
    @command
    def add(self, n: int) -> int:
        Old.total += n
        return Old.total

class New(Base):
    machine_previous = Old
    total: int = 0
    def migrate(self, previous): self.total = Old.total
    @command
    def add(self, n: int) -> int:
        self.total += n
        return self.total
"""

EMPTY_GROUP = """
@dataclasses.dataclass
class Rooms:
    def __post_init__(self): self.rooms = collections.defaultdict(list)

class Old(Base):
    house: Rooms = Rooms()
    @command
    def add(self, n: int) -> int:
        self.house.rooms[n]
        return sum(self.house.rooms)

class New(Base):
    machine_previous = Old
    rooms: dict[int, list[int]] = {}
    def migrate(self, previous): self.rooms = dict(previous.house.rooms)
    @command
    def add(self, n: int) -> int:
        self.rooms[n] = []
        return sum(self.rooms)
"""

INDEX = """
@dataclasses.dataclass
class Numbers:
    numbers: list[int] = dataclasses.field(default_factory=list)
    {index}

class Old(Base):
    kept: Numbers = Numbers()
    @command
    def add(self, n: int) -> int:
        self.kept.index[n] = True
        self.kept.numbers.insert(0, n)
        {discard}
        return sum(self.kept.index)
"""

Run = Callable[..., Any]


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Run]:
    """Yield a function that starts a program, with new classes as in a new process, and returns its node and class."""
    with reserved_ports(1) as (port,):

        def start(source: str, name: str, directory: str = "a") -> tuple[BlockingNode, Any]:
            module = ModuleType("program")
            monkeypatch.setitem(sys.modules, module.__name__, module)
            exec(PRELUDE + source, vars(module))
            cls = getattr(module, name)
            return BlockingNode(tmp_path / directory, cls(), name="a", members={"a": f"127.0.0.1:{port}"}), cls

        yield start


def fail_after_a_snapshot(run: Run, source: str, monkeypatch: pytest.MonkeyPatch, advice: str) -> None:
    """Make a directory as the release before would, with a snapshot, and then commands that no snapshot can have."""
    node, cls = run(source, "Old")
    with monkeypatch.context() as patch:
        patch.setattr("raftnode.embedded.options._refuse_flaw", lambda machine: None)
        with node:
            node.apply(cls.wait)
            node.snapshot()
            assert [node.apply(cls.add, 1), node.apply(cls.add, 2)] == [1, 3]
            with pytest.raises(Refused, match=advice):
                node.snapshot()


@pytest.mark.parametrize(
    "source",
    [CALLBACK, FACTORY, SHARED_DEFAULT, CLASS_ATTRIBUTE, EMPTY_GROUP],
    ids=["callback", "factory", "shared default", "class attribute", "empty group"],
)
def test_a_new_version_repairs_the_class(source: str, run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    fail_after_a_snapshot(run, source, monkeypatch, "new version of the machine")
    node, cls = run(source, "Old")
    with node:
        assert node.apply(cls.add, 4) == 7
    node, cls = run(source, "New")
    with node:
        assert node.apply(cls.add, 8) == 15
        node.apply(cls.upgrade)
        assert node.apply(cls.add, 16) == 31
    for number in (32, 64):
        node, cls = run(source, "New")
        with node:
            node.snapshot()
            assert node.apply(cls.add, number) == 2 * number - 1
    node, cls = run(source, "New", "another cluster")
    with node:
        node.apply(cls.wait)


def test_a_cached_property_repairs_an_index_without_a_new_version(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    build = "dict.fromkeys(self.numbers, True)"
    by_hand = INDEX.format(index=f"def __post_init__(self): self.index = {build}", discard="")
    fail_after_a_snapshot(run, by_hand, monkeypatch, "another order.*cached_property")
    cached = INDEX.format(
        index=f"@functools.cached_property\n    def index(self): return {build}",
        discard="vars(self.kept).pop('index', None)",
    )
    for number in (4, 8):
        node, cls = run(cached, "Old")
        with node:
            node.snapshot()
            assert node.apply(cls.add, number) == 2 * number - 1


def test_a_new_cluster_refuses_a_class_with_a_shared_default_and_leaves_no_directory(run: Run, tmp_path: Path) -> None:
    node, _ = run(SHARED_DEFAULT, "Old")
    with pytest.raises(NodeFailed, match=r"OldAccount\.stats.*default_factory.*new version"):
        node.start()
    assert list(tmp_path.iterdir()) == []
