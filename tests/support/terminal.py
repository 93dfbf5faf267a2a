"""raftctl in a pseudo-terminal, as a person has it: its screen, its keys, its size, and how it leaves the terminal.

Not with pexpect: it forks the tests' process, whose threads play nodes, and it cannot tell what a screen shows.
"""

import fcntl
import os
import pty
import select
import struct
import subprocess
import sys
import termios
import time
from collections.abc import Callable, Mapping, Sequence
from types import TracebackType
from typing import Final, Self

import pyte

from tests.support.processes import READY_SECONDS, python_module

WITH_TERMINAL: Final = (
    "import fcntl, os, sys, termios; fcntl.ioctl(0, termios.TIOCSCTTY, 0); os.execvp(sys.argv[1], sys.argv[1:])"
)
"""Makes standard input the controlling terminal, so that Ctrl-C works, and becomes the program."""

LAST: Final = b"\0"
"""What no program writes and no terminal shows."""

FULL_SCREEN: Final = 1049 << 5
"""The mode in which a program has a screen of its own, as pyte has it."""


class Terminal:
    """Runs `raftctl` with these words, or another `program`. Use it as a context manager."""

    def __init__(
        self,
        *words: str,
        program: Sequence[str] = python_module("raftctl"),
        columns: int = 80,
        lines: int = 24,
        environment: Mapping[str, str] | None = None,
    ) -> None:
        self._master, self._slave = pty.openpty()
        self._screen = pyte.Screen(columns, lines)
        self._stream = pyte.ByteStream(self._screen)
        self.resize(columns, lines)
        self.settings = termios.tcgetattr(self._slave)
        self.output = b""
        """Everything that was written, with its control sequences."""
        # A worker of xdist has these variables, and they would override the terminal's size.
        inherited = {name: value for name, value in os.environ.items() if name not in ("COLUMNS", "LINES")}
        self.process = subprocess.Popen(
            [sys.executable, "-c", WITH_TERMINAL, *program, *words],
            stdin=self._slave,
            stdout=self._slave,
            stderr=self._slave,
            start_new_session=True,
            env={**inherited, "TERM": "xterm-256color", **(environment or {})},
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, tb: TracebackType | None) -> None:
        self.process.kill()
        self.process.wait()
        os.close(self._master)
        os.close(self._slave)

    def resize(self, columns: int, lines: int) -> None:
        """Give the terminal another size."""
        self._screen.resize(lines, columns)
        fcntl.ioctl(self._slave, termios.TIOCSWINSZ, struct.pack("HHHH", lines, columns, 0, 0))

    def type(self, keys: str) -> None:
        """Press keys; "\\x03" is Ctrl-C."""
        os.write(self._master, keys.encode())

    @property
    def text(self) -> str:
        """What a person sees now, a line each."""
        return "\n".join(line.rstrip() for line in self._screen.display).rstrip()

    @property
    def is_full_screen(self) -> bool:
        """Whether a program has taken the whole terminal."""
        return FULL_SCREEN in self._screen.mode

    def wait_for(self, condition: str | Callable[[str], object]) -> str:
        """Return what the terminal shows as soon as it has this text, or as soon as this is true of it."""
        until = time.monotonic() + READY_SECONDS
        while not (condition in self.text if isinstance(condition, str) else condition(self.text)):
            assert time.monotonic() < until, self.text
            self._read(0.1)
        return self.text

    def end(self) -> int:
        """Return the exit code, once the program has ended. The terminal must be as it was before."""
        until = time.monotonic() + READY_SECONDS
        while self.process.poll() is None:
            assert time.monotonic() < until, self.text
            self._read(0.05)
        while self._read(0):
            pass
        # The system passes on a little later what was written, in order: when this comes, all has come.
        os.write(self._slave, LAST)
        while not self.output.endswith(LAST):
            assert self._read(READY_SECONDS), self.text
        self.output = self.output.removesuffix(LAST)
        assert termios.tcgetattr(self._slave) == self.settings
        assert not self.is_full_screen
        assert not self._screen.cursor.hidden
        return self.process.returncode

    def _read(self, seconds: float) -> bool:
        """Take what was written, for which this waits so long. Return whether there was anything."""
        ready, _, _ = select.select([self._master], [], [], seconds)
        if ready:
            written = os.read(self._master, 1 << 16)
            self.output += written
            self._stream.feed(written)
        return bool(ready)
