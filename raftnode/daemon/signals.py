"""Handles signals to a node, from the start of its process.

SIGTERM, SIGINT and SIGQUIT stop it, SIGHUP makes it read its settings again. Other signals that would end the process
are only logged. Signals that report a fault, such as SIGSEGV and SIGABRT, keep their effect.

Loading the program and its log may take longer than an operator waits. So until the event loop runs, a stop ends the
process at once, as a crash would. The data on disk is safe at any time.
"""

import signal
from collections.abc import Callable
from types import FrameType
from typing import Final
lazy import asyncio

STOP: Final = frozenset({signal.SIGTERM, signal.SIGINT, signal.SIGQUIT})

_FAULTS: Final = {"SIGABRT", "SIGBUS", "SIGFPE", "SIGILL", "SIGSEGV", "SIGSYS", "SIGTRAP"}
_HARMLESS: Final = {"SIGCHLD", "SIGCONT", "SIGTSTP", "SIGTTIN", "SIGTTOU", "SIGURG", "SIGWINCH"}
_IGNORED_BY_PYTHON: Final = {"SIGPIPE", "SIGXFSZ"}
"""Instead, the call that caused one of these signals fails with an OSError."""
_NOT_TO_CATCH: Final = {"SIGKILL", "SIGSTOP"}

_early: Final[list[int]] = []
"""The signals that wait for the event loop."""


def name_of(number: int) -> str:
    """Return a signal's name, such as "SIGUSR1"."""
    try:
        return signal.Signals(number).name
    except ValueError:
        return f"SIGRTMIN+{number - signal.SIGRTMIN}"


def handled() -> set[int]:
    """Return the signals that this module handles."""
    left_alone = _FAULTS | _HARMLESS | _IGNORED_BY_PYTHON | _NOT_TO_CATCH
    return {number for number in signal.valid_signals() if name_of(number) not in left_alone}


def take_signals() -> None:
    """Handle signals until `hand_over()`. The parent process may have blocked or ignored some."""
    for number in handled():
        signal.signal(number, _on_early_signal)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, handled())


def _on_early_signal(number: int, frame: FrameType | None) -> None:
    _early.append(number)
    if number in STOP:
        raise SystemExit(0)


def hand_over(loop: asyncio.AbstractEventLoop, on_signal: Callable[[int], None]) -> None:
    """From now on, let the event loop call `on_signal` for every signal. Also pass on the waiting signals."""
    for number in handled():
        loop.add_signal_handler(number, on_signal, number)
    while _early:
        loop.call_soon(on_signal, _early.pop(0))


def ignore_stops(loop: asyncio.AbstractEventLoop | None = None) -> None:
    """Keep a repeated stop from interrupting a cleanup. A `loop` would restore the default actions as it closes."""
    for number in STOP:
        if loop is not None:
            loop.remove_signal_handler(number)
        signal.signal(number, signal.SIG_IGN)
