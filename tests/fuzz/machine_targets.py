"""The readers of an embedded machine: its calls, their results, and its snapshots."""

import contextlib
from datetime import datetime
from zoneinfo import ZoneInfo

from raftctl.offline.snapshot_contents import read_contents
from raftnode.core.errors import SerializationError
from raftnode.embedded import CommandFailed, Machine, MachineFailed, command
from raftnode.embedded.adapter import Adapter
from raftnode.embedded.errors import ZoneMissing
from raftnode.machine.protocol import CommandRefused
from raftnode.machine.sessions.machine import SessionMachine
from tests.embedded.adapters import exact
from tests.fuzz.target import Target


class Shelves(Machine):
    items: dict[str, set[int]] = {}
    times: list[datetime] = []
    same_times: list[datetime] = []
    weight: float = 0

    @command
    def put(self, name: str, numbers: set[int]) -> float:
        if not numbers:
            raise KeyError((name, [1.5], {"a": None}))
        self.items[name] = numbers
        return len(numbers)

    @command
    def stamp(self, times: list[datetime]) -> list[datetime]:
        self.times = self.same_times = times
        return times


def machine_targets() -> list[Target]:
    """Return every target of this room."""
    adapter, earlier = exact(Shelves), Adapter(Shelves())
    calls = [adapter.encode(Shelves.put, ("a",), {"numbers": numbers}) for numbers in ({1, 2}, set())]
    calls.append(adapter.encode(Shelves.upgrade, (), {}))
    calls.append(adapter.encode(Shelves.stamp, ([datetime(2030, 1, 1, tzinfo=ZoneInfo("Asia/Tokyo"))],), {}))
    results = [adapter.apply(1, call) for call in (*calls, b"")]
    earlier.apply(1, calls[0])

    def call(data: bytes) -> None:
        assert adapter.describe(data).isprintable()
        machine = exact(Shelves)
        machine.apply(1, calls[0])
        with contextlib.suppress(CommandRefused):
            machine.check(data)
        try:
            machine.apply(2, data)
        except MachineFailed as error:
            # Only a valid upgrade to a version that this program lacks may stop it, or a zone that this host lacks.
            if not adapter.describe(data).startswith("upgrade to") and not isinstance(error.__cause__, ZoneMissing):
                raise

    def result(data: bytes) -> None:
        for method in (Shelves.put, Shelves.stamp):
            with contextlib.suppress(CommandRefused, CommandFailed, LookupError):
                adapter.decode(method, data)

    def snapshot(data: bytes) -> None:
        try:
            with contextlib.suppress(SerializationError):
                SessionMachine(Adapter(Shelves())).restore([data])
        except MachineFailed as error:
            if not isinstance(error.__cause__, ZoneMissing):
                raise
        with contextlib.suppress(SerializationError):
            read_contents([data], 1, b"/")

    return [
        Target("a machine's calls", calls, call),
        Target("a machine's results", results, result),
        Target(
            "a machine's snapshot", [b"".join(SessionMachine(each).snapshot()) for each in (adapter, earlier)], snapshot
        ),
    ]
