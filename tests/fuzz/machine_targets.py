"""The readers of an embedded machine: its calls, their results, and its snapshots."""

import contextlib

from raftctl.inspect.snapshot_contents import read_contents
from raftnode.core.errors import SerializationError
from raftnode.embedded import CommandFailed, Machine, MachineFailed, command
from raftnode.embedded.adapter import Adapter
from raftnode.machine.protocol import CommandRefused
from raftnode.machine.sessions.machine import SessionMachine
from tests.fuzz.target import Target


class Shelves(Machine):
    items: dict[str, set[int]] = {}

    @command
    def put(self, name: str, numbers: set[int]) -> float:
        if not numbers:
            raise KeyError((name, [1.5], {"a": None}))
        self.items[name] = numbers
        return len(numbers)


def machine_targets() -> list[Target]:
    """Return every target of this room."""
    adapter = Adapter(Shelves())
    calls = [adapter.encode(Shelves.put, ("a",), {"numbers": numbers}) for numbers in ({1, 2}, set())]
    calls.append(adapter.encode(Shelves.upgrade, (), {}))
    results = [adapter.apply(1, call) for call in (*calls, b"")]

    def call(data: bytes) -> None:
        assert adapter.describe(data).isprintable()
        machine = Adapter(Shelves())
        machine.apply(1, calls[0])
        with contextlib.suppress(CommandRefused):
            machine.check(data)
        try:
            machine.apply(2, data)
        except MachineFailed:
            # Only a valid upgrade to a version that this program lacks may stop it.
            if not adapter.describe(data).startswith("upgrade to"):
                raise

    def result(data: bytes) -> None:
        with contextlib.suppress(CommandRefused, CommandFailed, LookupError):
            adapter.decode(Shelves.put, data)

    def snapshot(data: bytes) -> None:
        with contextlib.suppress(SerializationError):
            SessionMachine(Adapter(Shelves())).restore([data])
        with contextlib.suppress(SerializationError):
            read_contents([data], 1, b"/")

    return [
        Target("a machine's calls", calls, call),
        Target("a machine's results", results, result),
        Target("a machine's snapshot", [b"".join(SessionMachine(adapter).snapshot())], snapshot),
    ]
