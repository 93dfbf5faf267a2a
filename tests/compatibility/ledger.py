"""A program with an embedded machine. It runs with 0.2.0 and with later versions, so it imports nothing from tests.

ledger.py trace SEED                    print what seeded calls do to a machine below feature level 3
ledger.py replay SEED                   the same, with the bytes of the calls in a trace on standard input
ledger.py serve DIRECTORY DOOR CLASS    run a node that answers as tests.embedded.program does
"""

import ast
import asyncio
import enum
import json
import logging
import random
import signal
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any
from zoneinfo import ZoneInfo

from raftnode.client import NotDone, OutcomeUnknown
from raftnode.embedded import Machine, Node, command
from raftnode.embedded.adapter import Adapter
from raftnode.machine.protocol import load_all

BERLIN = ZoneInfo("Europe/Berlin")
NEW_YEAR = datetime(2027, 1, 1, 0, 30, tzinfo=BERLIN)
TRACED_CALLS = 40
"""In each part of a trace."""


class OverdraftError(Exception):
    pass


class Kind(enum.Enum):
    SALE = enum.auto()
    REFUND = enum.auto()


@dataclass(frozen=True)
class Price:
    amount: Decimal
    rate: float


@dataclass
class Entry:
    at: datetime
    kind: Kind
    price: Price


class Ledger(Machine):
    entries: dict[int, Entry] = {}
    tags: set[str] = set()
    total: Decimal = Decimal(0)
    local_times: list[datetime] = []
    rates: list[float] = []

    @command
    def book(self, number: int, entry: Entry) -> Entry:
        self.entries[number] = entry
        self.total += entry.price.amount / 3
        return entry

    @command
    def stamp(self, at: datetime) -> datetime:
        """Store two values that a snapshot of 0.2.0 changes."""
        self.local_times.append(at.astimezone(BERLIN))
        self.rates.append(len(self.rates))
        return at

    @command
    def tag(self, tags: set[str]) -> set[str]:
        self.tags ^= tags
        return self.tags

    @command
    def withdraw(self, amount: Decimal) -> None:
        self.total -= 1
        raise OverdraftError(f"cannot withdraw {amount}", len(self.entries))


class LedgerWithCount(Ledger):
    machine_previous = Ledger

    refunds: int = 0

    def migrate(self, previous: Ledger) -> None:
        for name in previous.__struct_fields__:
            setattr(self, name, getattr(previous, name))
        self.refunds = sum(entry.kind is Kind.REFUND for entry in previous.entries.values())


def seeded_call(number: int) -> tuple[Callable[..., Any], tuple[object, ...]]:
    """Return a command and its arguments. Each even number books an entry."""
    rng = random.Random(number)
    zone = rng.choice([BERLIN, ZoneInfo("Asia/Kathmandu"), timezone(timedelta(hours=-3)), UTC])
    # 0.2.0 refuses the repeated hour in autumn, so all times are around noon.
    zoned = datetime(2026, 1, 1, 12, tzinfo=zone) + timedelta(rng.randrange(365), rng.uniform(0, 3600))
    amount = Decimal(rng.randrange(10_000)).scaleb(rng.randint(-3, 1))
    if number % 2 == 0:
        at = rng.choice([zoned, zoned, zoned.replace(tzinfo=None)])
        return Ledger.book, (number, Entry(at, rng.choice(list(Kind)), Price(amount, rng.choice([0, 19, 0.07, -0.0]))))
    tags = set(rng.sample("abcdefghijkl", 3))
    return rng.choice([(Ledger.stamp, (zoned,)), (Ledger.tag, (tags,)), (Ledger.withdraw, (amount,))])


def shown(machine: Ledger) -> dict[str, str]:
    """Return the repr of each field. A set has no order to compare."""
    fields = {name: getattr(machine, name) for name in machine.__struct_fields__}
    return {name: repr(sorted(value) if type(value) is set else value) for name, value in fields.items()}


def traced(
    adapter: Adapter, method: Callable[..., Any], arguments: tuple[object, ...], stored: Iterator[bytes] | None
) -> None:
    """Make a call, and print all that it causes. If calls are `stored`, apply the next one in its place."""
    call = adapter.encode(method, arguments, {}) if stored is None else next(stored)
    result = adapter.apply(1, call)
    print("call", call, "\nresult", result)
    try:
        value = adapter.decode(method, result)
        print("returned", repr(sorted(value) if type(value) is set else value))
    except OverdraftError as error:
        print("raised", repr(error))
    print("state", shown(adapter.machine), "\nsnapshot", list(adapter.snapshot()))


async def trace(seed: str, stored: Iterator[bytes] | None = None) -> None:
    """Run the old class, the new one before its upgrade, and the new one. Each begins with a snapshot."""
    rng = random.Random(seed)
    adapter = Adapter(Ledger())
    for cls, upgrades in ((Ledger, False), (LedgerWithCount, False), (LedgerWithCount, True)):
        chunks, adapter = adapter.snapshot(), Adapter(cls())
        load_all(adapter.loader(), chunks)
        for count in range(TRACED_CALLS):
            traced(adapter, *seeded_call(rng.getrandbits(32)), stored)
            if upgrades and count == TRACED_CALLS // 2:
                traced(adapter, Machine.upgrade, (), stored)


async def replay(seed: str) -> None:
    calls = [line.removeprefix("call ") for line in sys.stdin if line.startswith("call ")]
    await trace(seed, map(ast.literal_eval, calls))


async def answer(node: Node[Ledger], request: object) -> tuple[str, object]:
    """A request is "read", "upgrade", "stamp", or the number of a seeded call."""
    named = {"upgrade": (Machine.upgrade, ()), "stamp": (Ledger.stamp, (NEW_YEAR,))}
    try:
        if request == "read":
            await node.refresh()
            return "ok", shown(node.machine)
        method, arguments = named.get(request) or seeded_call(request)
        return "ok", repr(await node.apply(method, *arguments))
    except NotDone as error:
        return "fail", str(error)
    except OutcomeUnknown as error:
        return "unknown", str(error)
    except Exception as error:
        return "ok" if isinstance(error, OverdraftError) else "error", repr(error)


async def serve(directory: str, door: str, cls: str) -> None:
    async def on_connection(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(json.dumps(await answer(node, *json.loads(await reader.readline()))).encode())
        writer.close()

    logging.basicConfig(level=logging.INFO, format="%(message)s")
    async with (
        Node(directory, globals()[cls](), name=directory.rpartition("/")[2]) as node,
        await asyncio.start_unix_server(on_connection, f"\0{door}"),
    ):
        failed = asyncio.create_task(node.failed)
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, failed.cancel)
        await asyncio.wait([failed])
        if not failed.cancelled():
            failed.result()


if __name__ == "__main__":
    asyncio.run({"trace": trace, "replay": replay, "serve": serve}[sys.argv[1]](*sys.argv[2:]))
