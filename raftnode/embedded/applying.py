"""Lets a replica in the node's thread change its machine in the program's loop.

`in_program` runs a function in that loop, and waits for its result.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from raftnode.core.types import LogEntry
from raftnode.embedded.adapter import Adapter
from raftnode.embedded.results import Converted
from raftnode.machine.protocol import Loader
from raftnode.machine.sessions.machine import Applied, Result, SessionMachine
from raftnode.wire.entries import LevelEntry, decode_level


class ProgramMachine(SessionMachine):
    """Sessions around a program's machine, which changes only in the program's loop."""

    snapshot_depends_on_level = True
    applies_lazily = False

    def __init__(self, adapter: Adapter[Any], in_program: Callable[[Callable[[], Any]], Any]) -> None:
        super().__init__(adapter)
        self._adapter = adapter
        self._in_program = in_program

    def apply_commands(self, entries: list[LogEntry]) -> list[Applied]:
        """Apply all these commands with one switch of threads."""
        outcomes: list[Applied] = self._in_program(partial(self._apply_all, entries))
        return outcomes

    def _apply_all(self, entries: list[LogEntry]) -> list[Applied]:
        outcomes = []
        for entry in entries:
            outcome = self.apply(entry.index, entry.data)
            if type(outcome) is Result and type(outcome.result) is Converted:
                outcome = Result(outcome.result.answer)
            outcomes.append(outcome)
        return outcomes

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
