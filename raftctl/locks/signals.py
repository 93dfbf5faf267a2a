"""Lets a signal end the wait for a lock, but never a step that would leave the lock taken."""

import signal
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Self

from raftctl.local.process_tree import PASSED_ON
from raftnode.cli_common.errors import ExitWith


class Stopped(BaseException):
    """A signal ends the command, after the cleanup."""

    def __init__(self, number: int) -> None:
        self.number = number
        super().__init__(number)


class Signals:
    """Catches the signals in PASSED_ON during its `with` block. Ignored signals stay ignored.

    A signal is only recorded, except in `interruptible()`. If Stopped leaves the block, its signal ends the process.
    """

    def __init__(self) -> None:
        self.pending: list[int] = []
        """The signals that have arrived, and were not passed on to a program."""
        self._is_interruptible = False
        self._handlers = {number: signal.getsignal(number) for number in PASSED_ON}

    def __enter__(self) -> Self:
        for number, handler in self._handlers.items():
            if handler != signal.SIG_IGN:
                signal.signal(number, self._on_signal)
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        for number, handler in self._handlers.items():
            signal.signal(number, handler)
        if isinstance(error, Stopped):
            signal.raise_signal(error.number)
            # The first process of a container gets here.
            raise ExitWith(128 + error.number)

    def check(self) -> None:
        """Raise Stopped if a signal is pending."""
        if self.pending:
            # Another signal must not interrupt the cleanup.
            self._is_interruptible = False
            raise Stopped(self.pending[0])

    @contextmanager
    def interruptible(self) -> Iterator[None]:
        """Raise Stopped in this block as soon as a signal is pending."""
        self._is_interruptible = True
        try:
            self.check()
            yield
        finally:
            self._is_interruptible = False

    def _on_signal(self, number: int, _frame: object) -> None:
        self.pending.append(number)
        if self._is_interruptible:
            self.check()
