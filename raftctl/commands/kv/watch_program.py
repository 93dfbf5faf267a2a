"""Runs the COMMAND of `raftctl kv watch` for a change."""

import math
import os
import signal
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from tempfile import TemporaryFile
from typing import BinaryIO, Final

from raftctl.cli.context import CommandContext
from raftctl.local.process_tree import CLOCK_POLL_S, ProcessTree, check_program
from raftctl.local.programs import explained
from raftctl.locks.environment import KEY, TOKEN, environment_for, member_variables
from raftctl.output.output import note
from raftctl.output.text import escape_key
from raftnode.cli_common.errors import EXIT_CANNOT_RUN, ExitWith
from raftnode.cli_common.streams import write_all
from raftnode.client.locks.lease import GRACE_S, now
from raftnode.wire.files import memory_file

VARIABLE_BYTES_MAX: Final = 128 * 1024 - len("RAFT_KEY=\0")
"""The longest text that Linux passes in RAFT_KEY."""


class Program:
    """A command line. Raises CommandError if its program cannot be run."""

    def __init__(self, ctx: CommandContext, words: Sequence[str], *, keep_going: bool, hex_: bool) -> None:
        self._ctx = ctx
        self._words = words
        self._keep_going = keep_going
        self._hex = hex_
        # It is that of a program under a lock, but the watch has no lock, and systemd listens only to the watch.
        given = environment_for(ctx, b"", 0)
        self._environment = {name: text for name, text in given.items() if name not in (KEY, TOKEN, "NOTIFY_SOCKET")}
        self._environment |= {name: os.environ[name] for name in (KEY, TOKEN) if name in os.environ}
        with explained(words[0]):
            check_program(words[0])

    def run(self, op: str, key: bytes, revision: int, value: bytes) -> None:
        """Run it until its end. This returns only if the watch may go on after the change.

        Raises ExitWith, CommandError. A signal that arrives in the meantime ends this process after the program.
        """
        text = key.hex() if self._hex else escape_key(key) if b"\0" in key else os.fsdecode(key)
        if len(os.fsencode(text)) > VARIABLE_BYTES_MAX:
            code, what = EXIT_CANNOT_RUN, "cannot be run: the key is too long for RAFT_KEY"
        else:
            code = self._run({"RAFT_KEY": text, "RAFT_OP": op, "RAFT_REVISION": str(revision)}, value)
            what = f"exited with code {code}"
        if code:
            change = f"{op} '{escape_key(key)[:200]}' at revision {revision}"
            note(f"{self._words[0]} {what} ({change}); the watch {'continues' if self._keep_going else 'stops'}")
            if not self._keep_going:
                raise ExitWith(code)

    def _run(self, variables: dict[str, str], value: bytes) -> int:
        environment = self._environment | member_variables(self._ctx) | variables
        with explained(self._words[0]), _as_standard_input(value):
            tree = ProcessTree(self._words, environment, kill_at=math.inf)
        with tree:
            while (code := tree.wait(CLOCK_POLL_S)) is None:
                pass
            tree.end(now() + GRACE_S)
        for number in sorted(tree.passed_on):
            if signal.getsignal(number) != signal.SIG_IGN:
                # Even after exit code 0, the program may not have finished its work. And for systemd, a service that
                # SIGTERM ends has not failed.
                signal.raise_signal(number)
                # The first process of a container gets here.
                raise ExitWith(128 + number)
        return code


def _unnamed_file() -> BinaryIO:
    """Return a new file without a path: in memory if possible, because a value may be secret. Raises OSError."""
    try:
        return open(memory_file("value"), "rb")
    except OSError:
        return TemporaryFile()


@contextmanager
def _as_standard_input(data: bytes) -> Iterator[None]:
    """Make this the standard input of programs that start in the block. Unlike a pipe, it need not be read."""
    with _unnamed_file() as file, open(os.dup(0), "rb") as own:
        write_all(file.fileno(), data)
        file.seek(0)
        os.dup2(file.fileno(), 0)
        try:
            yield
        finally:
            os.dup2(own.fileno(), 0)
