"""Lets a replica in the node's thread change its machine in the program's loop.

`in_program` runs a function in that loop, and waits for its result.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from itertools import groupby
from operator import attrgetter
from typing import Any

from raftnode.core.types import EntryKind, LogEntry, NodeId
from raftnode.embedded.adapter import Adapter
from raftnode.machine.protocol import Loader
from raftnode.machine.sessions.machine import Applied, SessionMachine
from raftnode.replica.replica import Replica
from raftnode.wire.calls import MachineId
from raftnode.wire.entries import LevelEntry, decode_level


class ProgramMachine(SessionMachine):
    """Sessions around a program's machine, which changes only in the program's loop."""

    def __init__(self, adapter: Adapter[Any], in_program: Callable[[Callable[[], Any]], Any]) -> None:
        super().__init__(adapter)
        self._adapter = adapter
        self._in_program = in_program
        self._outcomes: deque[Applied] = deque()

    def apply_ahead(self, entries: list[LogEntry]) -> None:
        """Apply these commands at once. `apply()` then returns their outcomes, in order."""
        apply = super().apply
        self._outcomes += self._in_program(lambda: [apply(entry.index, entry.data) for entry in entries])

    def apply(self, index: int, data: bytes) -> Applied:
        return self._outcomes.popleft()

    def apply_level(self, index: int, data: bytes) -> LevelEntry:
        entry = decode_level(data)
        if entry.reload and self.level < entry.level:
            self._in_program(self._adapter.reload)
        return super().apply_level(index, data)

    def loader(self) -> Any:
        return _ProgramLoader(super().loader(), self._in_program)


class _ProgramLoader:
    """Reads a snapshot in the node's thread, and replaces the state in the program's loop."""

    def __init__(self, loader: Loader, in_program: Callable[[Callable[[], None]], None]) -> None:
        self.feed = loader.feed
        self.finish = partial(in_program, loader.finish)


class ProgramReplica(Replica):
    """A replica that changes threads once for many entries, not for each one."""

    machine: ProgramMachine

    def machine_of(self, member: NodeId) -> MachineId | None:
        """Return the machine that a member had when this node last connected to it; None: it never has."""
        return self._admission.machines.get(member)

    @property
    def has_older_member(self) -> bool:
        """Whether a member keeps the cluster from the newest feature level. Any thread may ask."""
        return self._levels.has_older_member

    def _apply_part(self, entries: list[LogEntry]) -> None:
        # The commands before a LEVEL entry run at the old level, and those after it at the new one.
        for kind, same in groupby(entries, attrgetter("kind")):
            part = list(same)
            if kind is EntryKind.COMMAND:
                self.machine.apply_ahead(part)
            super()._apply_part(part)
            if kind is EntryKind.LEVEL and self.snapshots.has_any:
                # A restart must not begin with a snapshot of the old level, which may lack what this node has.
                self.snapshots.stop_taking()
                self.snapshots.take_at(part[-1].index)
