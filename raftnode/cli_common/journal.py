"""Gives lines their priority if standard error is the journal of systemd. See sd-daemon(3)."""

import io
import os
from threading import RLock
from typing import Final, TextIO

PRIORITIES: Final = {"debug": "<7>", "info": "<6>", "warn": "<4>", "error": "<3>"}
"""The prefix for each log level. The journal removes it from the line."""


def is_journal() -> bool:
    """Return whether standard error is the journal. A process with another standard error may inherit the variable."""
    try:
        found = os.fstat(2)
    except OSError:
        return False
    return os.environ.get("JOURNAL_STREAM") == f"{found.st_dev}:{found.st_ino}"


def at_level(level: str, stream: TextIO) -> TextIO:
    """Return a stream that writes to `stream`, which is standard error, with the priority of a log level."""
    return _Prefixed(stream, PRIORITIES[level]) if is_journal() else stream


class _Prefixed(io.StringIO):
    """Writes whole lines, each with a prefix, because the journal makes an entry of every line."""

    def __init__(self, stream: TextIO, prefix: str) -> None:
        super().__init__()
        self._stream, self._prefix = stream, prefix
        self._unfinished = ""
        self._lock = RLock()

    def write(self, text: str) -> int:
        with self._lock:
            *lines, self._unfinished = (self._unfinished + text).split("\n")
        if lines:
            self._stream.write("".join(f"{self._prefix}{line}\n" for line in lines))
            self._stream.flush()
        return len(text)
