"""A command inherits nothing from the program, and machines share nothing."""

import contextvars
import dataclasses
import decimal
import threading
from collections.abc import Iterator
from decimal import Decimal

import msgspec
import pytest

from raftnode.embedded import Machine, command
from raftnode.embedded.adapter import Adapter
from tests.embedded.adapters import call, exact, loaded
from tests.embedded.nodes import Counters

USER = contextvars.ContextVar("user", default="")


def surroundings() -> str:
    """Describe the context, and spoil it for whatever runs in it next."""
    found = f"{USER.get()}{Decimal('0.125').quantize(Decimal('0.01'))}"
    USER.set("earlier")
    decimal.getcontext().rounding = decimal.ROUND_UP
    return found


class Probe(Machine):
    seen: list[str] = []

    @command
    def look(self) -> str:
        return surroundings()


class SavingProbe(Probe):
    machine_previous = Probe

    def migrate(self, previous: Probe) -> None:
        self.seen = [surroundings()]

    def dump(self) -> Iterator[bytes]:
        if self.seen:
            yield surroundings().encode()

    def load(self, piece: bytes) -> None:
        self.seen = [piece.decode(), surroundings()]


@pytest.mark.parametrize("level", [1, 3])
def test_no_context_variable_reaches_the_code_of_a_machine(level: int) -> None:
    def run() -> list[str]:
        surroundings()
        adapter = Adapter(SavingProbe())
        adapter.raise_level(level)
        adapter.apply(1, Adapter(Probe()).encode(Probe.look, (), {}))
        found = [call(adapter, Probe.look), call(adapter, Probe.look), *adapter.machine.seen]
        call(adapter, Probe.upgrade)
        return [*found, *adapter.machine.seen, *loaded(adapter.snapshot(), SavingProbe).machine.seen]

    assert contextvars.copy_context().run(run) == ["0.12"] * 6


def test_the_default_decimal_context_counts_only_below_the_feature_level(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Version 0.2.0 replays its log in that context."""
    monkeypatch.setattr(decimal.DefaultContext, "rounding", decimal.ROUND_HALF_UP)
    assert [call(adapter, Probe.look) for adapter in (Adapter(Probe()), exact(Probe))] == ["0.13", "0.12"]
    assert "commands do not use this program's decimal.DefaultContext" in caplog.text


@dataclasses.dataclass
class Stats:
    total: int = 0


SHARED = Stats()


class Bank(Machine):
    plain: Stats = Stats()
    nested: tuple[Stats, ...] = (Stats(),)
    by_default: Stats = dataclasses.field(default=Stats())
    by_factory: list[Stats] = dataclasses.field(default_factory=lambda: [Stats()])
    by_msgspec: Stats = msgspec.field(default=Stats())

    def __post_init__(self) -> None:
        for stats in (self.plain, *self.nested, self.by_default, *self.by_factory, self.by_msgspec):
            stats.total += 1


def test_each_machine_has_its_own_copy_of_a_default() -> None:
    assert repr(Bank()) == repr(Bank()) == repr(exact(Bank).machine)
    assert repr(Bank()).count("Stats(total=1)") == 5


def test_two_fields_with_one_default_share_its_copy_and_a_lock_is_not_copied() -> None:
    """Programs of version 0.2.0 could rely on both."""

    class Twins(Machine):
        one: Stats = SHARED
        other: Stats = SHARED
        lock: object = threading.Lock()

    twins = Twins()
    assert twins.one is twins.other is not SHARED
    assert twins.lock is Twins().lock


def test_a_node_copies_the_shared_object_of_a_default_factory() -> None:
    class Leaky(Machine):
        stats: Stats = msgspec.field(default_factory=lambda: SHARED)

        @command
        def add(self) -> None:
            self.stats.total += 1

    call(exact(Leaky), Leaky.add)
    assert SHARED.total == 0


def test_a_field_of_dataclasses_needs_a_default_too() -> None:
    class Empty(Machine):
        count: int = dataclasses.field()

    with pytest.raises(TypeError, match=r"Empty\.count has no default"):
        Empty()


def test_a_mutable_default_in_a_nested_class_gives_a_warning(caplog: pytest.LogCaptureFixture) -> None:
    class Account(msgspec.Struct):
        stats: Stats = Stats()

    class Accounts(Machine):
        accounts: list[Account] = []

    Adapter(Accounts())
    assert "all instances share the mutable default of Account.stats" in caplog.text


class Twice(Counters):
    @command
    def twice(self, name: str) -> int:
        self.add(name)
        return super().add(name)


def test_only_a_node_can_call_a_command_of_its_machine() -> None:
    adapter = exact(Twice)
    with pytest.raises(TypeError, match=r"await node\.apply\(Twice\.add, 'a', by=2\)"):
        adapter.machine.add("a", by=2)
    with pytest.raises(TypeError, match="direct call"):
        Twice.twice(adapter.machine, "a")
    assert call(adapter, Twice.twice, "a") == Twice().twice("a") == 2


class Ledger(Machine):
    stats: dict[str, Stats] = {}

    @command
    def total(self, name: str) -> int:
        return self.stats.setdefault(name, Stats(7)).total

    @command
    def reset(self, stats: Stats) -> None:
        stats.total = 0


def test_a_direct_call_may_read_but_never_changes_the_state(caplog: pytest.LogCaptureFixture) -> None:
    adapter = exact(Ledger)
    call(adapter, Ledger.total, "a")
    assert adapter.machine.total("a") == adapter.machine.total(name="a") == 7
    assert len(caplog.records) == 1
    with pytest.raises(TypeError):
        adapter.machine.total("b")
    with pytest.raises(TypeError):
        adapter.machine.reset(adapter.machine.stats["a"])
    assert adapter.machine.stats == {"a": Stats(7)}
