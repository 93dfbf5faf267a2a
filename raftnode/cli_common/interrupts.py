"""Handles Ctrl-C, SIGTERM and SIGHUP during a command: it cleans up, and says what it may leave behind.

After Ctrl-C, the process then dies by SIGINT. If it exited with the number 130 instead, a shell would assume that the
program has handled the signal, and run the next step of its script.
"""

import contextlib
import os
import signal
import sys
import time
from collections.abc import Callable, Iterator
from typing import Final, NoReturn

from raftnode.cli_common.errors import EXIT_INTERRUPTED, CommandError

DUPLICATE_SIGNAL_S: Final = 1.0
"""A second signal within this time is ignored, because timeout(1) sends each signal twice."""


class Terminated(KeyboardInterrupt):
    """SIGTERM or SIGHUP interrupted the command. It cleans up as after Ctrl-C, but does not die by SIGINT."""


class Interrupted(CommandError):
    """The command was interrupted. The text says what it may leave behind."""

    exit_code = EXIT_INTERRUPTED
    code = "E_INTERRUPTED"


def is_by_sigint(end: BaseException | None) -> bool:
    """Return whether SIGINT raised this exception, or the one that it replaced to set the exit code 130."""
    while isinstance(end, Interrupted | SystemExit):
        end = end.__context__
    return isinstance(end, KeyboardInterrupt) and not isinstance(end, Terminated)


def die_by_sigint() -> NoReturn:
    """End this process by SIGINT. Only a program's entry point calls this, after the command has cleaned up.

    Standard output is not flushed: its reader may have stopped, and an interrupted write would be repeated.
    """
    if signal.getsignal(signal.SIGINT) != signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    if sys.stderr is not None:
        sys.stderr.flush()
    signal.raise_signal(signal.SIGINT)
    # The process gets here if its parent has ignored or blocked the signal, or if it is the first one of a container.
    os._exit(EXIT_INTERRUPTED)


@contextlib.contextmanager
def interruptible() -> Iterator[None]:
    """Make SIGTERM and SIGHUP raise Terminated in the block, so that it can clean up as after Ctrl-C.

    Ignored signals stay ignored, such as SIGHUP under nohup(1).
    """
    last = float("-inf")

    def interrupt(number: int, _frame: object) -> None:
        nonlocal last
        before, last = last, time.monotonic()
        if last - before > DUPLICATE_SIGNAL_S:
            raise KeyboardInterrupt if number == signal.SIGINT else Terminated

    numbers = [signal.SIGINT, signal.SIGTERM, signal.SIGHUP]
    handlers = {number: signal.getsignal(number) for number in numbers}
    try:
        for number, handler in handlers.items():
            if handler not in (signal.SIG_IGN, None):
                signal.signal(number, interrupt)
        yield
    finally:
        for number, handler in handlers.items():
            if handler is not None:
                signal.signal(number, handler)


@contextlib.contextmanager
def uninterrupted() -> Iterator[None]:
    """Delay signals until the end of the block, which must be short."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, ())
    try:
        signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGINT, signal.SIGTERM, signal.SIGHUP))
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


@contextlib.contextmanager
def tell_if_interrupted(tell: Callable[[], tuple[str, str, str]]) -> Iterator[None]:
    """If the block is interrupted, raise Interrupted with the three parts that `tell` returns."""
    with interruptible():
        try:
            yield
        except KeyboardInterrupt:
            raise Interrupted(*tell()) from None
