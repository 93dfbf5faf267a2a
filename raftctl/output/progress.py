"""Progress of long work on standard error: in place on a terminal, otherwise a line every five seconds.

A command gets its `ProgressReporter` from `ctx.progress()`. All other output first removes the progress line.
"""

import math
import os
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from types import TracebackType
from typing import Final, Protocol, Self

lazy from rich.cells import cell_len, set_cell_size

from raftctl.output.output import draw_progress, wipe_progress
from raftctl.output.text import format_bytes, human_duration
from raftnode.cli_common.text import printable

BAR_CELLS_MAX: Final = 30
IN_PLACE_EVERY_S: Final = 0.1
LINE_EVERY_S: Final = 5.0
READING_AFTER_S: Final = 0.5

_drawn_at = -math.inf
"""When a command has last shown its own progress. This is global because the process has only one terminal."""


class ProgressReporter(Protocol):
    """Reports how far the work is: in words, and as a share from 0 to 1 if that is known. Call it often."""

    def __call__(self, text: str, share: float | None = None) -> None: ...


def progress_reporter() -> ProgressReporter:
    """Return the function with which a command reports its progress."""
    terminal = _is_terminal()
    every_s = IN_PLACE_EVERY_S if terminal else LINE_EVERY_S
    last = time.monotonic()

    def report(text: str, share: float | None = None) -> None:
        global _drawn_at
        nonlocal last
        if time.monotonic() - last < every_s:
            return
        last = time.monotonic()
        if terminal:
            _drawn_at = last
            _draw(text, share)
        else:
            sys.stderr.write(f"{printable(text)}\n")
            sys.stderr.flush()

    return report


def reading_reporter() -> ProgressReporter:
    """Return a reporter for the readers of a log, which all commands share.

    It draws on a terminal once the reading has taken READING_AFTER_S. It pauses while another reporter draws.
    """
    due = time.monotonic() + READING_AFTER_S if _is_terminal() else math.inf

    def report(text: str, share: float | None = None) -> None:
        nonlocal due
        if (now := time.monotonic()) >= max(due, _drawn_at + READING_AFTER_S):
            due = now + IN_PLACE_EVERY_S
            _draw(text, share)

    return report


def _is_terminal() -> bool:
    return sys.stderr.isatty() and os.environ.get("TERM") != "dumb"


def _draw(text: str, share: float | None) -> None:
    width = os.get_terminal_size(sys.stderr.fileno()).columns or 80
    draw_progress(_cut(progress_line(printable(text), share, width - 1), width - 1))


@contextmanager
def reported(text: str, *, terminal_only: bool = False) -> Iterator[ProgressReporter]:
    """Keep reporting how long the block has been running. Yields a reporter that replaces the text."""
    report, begun, over = progress_reporter(), time.monotonic(), threading.Event()
    latest: tuple[str, float | None] = (text, None)
    is_shown = _is_terminal() or not terminal_only

    def update(text: str, share: float | None = None) -> None:
        nonlocal latest
        latest = (text, share)

    def tick() -> None:
        while is_shown and not over.wait(IN_PLACE_EVERY_S):
            doing, share = latest
            report(f"{doing}: {human_duration(time.monotonic() - begun)}", share)

    thread = threading.Thread(target=tick, daemon=True)
    thread.start()
    try:
        yield update
    finally:
        over.set()
        thread.join()


def progress_line(text: str, share: float | None, width: int) -> str:
    """Return the text, after a bar if the share is known. The bar takes at most a quarter of `width` characters."""
    if share is None:
        return text
    cells = min(BAR_CELLS_MAX, width // 4)
    full = int(max(0.0, min(1.0, share)) * cells)
    return f"[{'#' * full}{'.' * (cells - full)}] {text}"


def _cut(text: str, width: int) -> str:
    """Return the part of the text that fits on one line, because a second line could not be removed."""
    if text.isascii():
        return text[:width]

    return set_cell_size(text, min(width, cell_len(text)))


class ProgressDisplay:
    """Progress of work over a known number of bytes, with its speed. Use it as a context manager."""

    def __init__(self, what: str, total: int, *, quiet: bool = False) -> None:
        self._what = what
        self._total = total
        self._report = None if quiet else progress_reporter()
        self._begun = time.monotonic()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, tb: TracebackType | None) -> None:
        wipe_progress()

    def at(self, done: int) -> None:
        """Show that `done` bytes are done."""
        if self._report is not None:
            text = progress_text(self._what, done, self._total, time.monotonic() - self._begun)
            self._report(text, done / self._total if self._total else 1.0)


def progress_text(what: str, done: int, total: int, seconds: float) -> str:
    """Return the progress in bytes and percent, and the speed."""
    share = done / total if total else 1.0
    speed = format_bytes(int(done / seconds)) if seconds > 0 else "0 B"
    return f"{what}: {share:.0%}, {format_bytes(done)} of {format_bytes(total)}, {speed}/s"
