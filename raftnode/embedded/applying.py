"""Lets a replica in the node's thread change its machine in the program's loop.

`in_program` runs a function in that loop, and waits for its result.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any

from raftnode.core.types import EntryKind, LogEntry, NodeId
from raftnode.machine.protocol import Loader, StateMachine
from raftnode.machine.sessions.machine import Applied, SessionMachine
from raftnode.replica.replica import Replica
from raftnode.wire.calls import MachineId


class ProgramMachine(SessionMachine):
    """Sessions around a program's machine, which changes only in the program's loop."""

    def __init__(self, inner: StateMachine, in_program: Callable[[Callable[[], Any]], Any]) -> None:
        super().__init__(inner)
        self._in_program = in_program
        self._outcomes: deque[Applied] = deque()

    def apply_ahead(self, entries: list[LogEntry]) -> None:
        """Apply the commands among these entries at once. `apply()` then returns their outcomes, in order."""
        if commands := [entry for entry in entries if entry.kind is EntryKind.COMMAND]:
            apply = super().apply
            self._outcomes += self._in_program(lambda: [apply(entry.index, entry.data) for entry in commands])

    def apply(self, index: int, data: bytes) -> Applied:
        return self._outcomes.popleft()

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

    def _apply_part(self, entries: list[LogEntry]) -> None:
        self.machine.apply_ahead(entries)
        super()._apply_part(entries)
