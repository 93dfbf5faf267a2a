"""What the commands that run a program have in common."""

import contextlib
import errno
import os
from collections.abc import Iterator
from shutil import which
from typing import Final

from raftnode.cli_common.errors import CannotRunError, NoProgramError
from raftnode.cli_common.text import quote
from raftnode.config.system import notify

TEMPORARY_ERRNOS: Final = (errno.EAGAIN, errno.ENOMEM, errno.ENFILE, errno.ETXTBSY)
"""If a program does not start for one of these reasons, it may start a moment later."""


@contextlib.contextmanager
def explained(program: str) -> Iterator[None]:
    """Turn the system's error for a program that cannot be run into one for the user."""
    try:
        yield
    except OSError as error:
        why, name = error.strerror or str(error), quote(program)
        if error.errno in TEMPORARY_ERRNOS:
            advice = "check the limits of processes and memory, and that nothing is writing the program"
            raise CannotRunError(f"cannot run {name} now", why, advice) from error
        if not isinstance(error, FileNotFoundError):
            raise CannotRunError(f"cannot run {name}", why, "check its permissions, and its first line") from error
        # The system reports a missing interpreter with the same error as a missing program.
        if (path := which(program)) is not None:
            advice = "check its first line"
            if _first_line(path).endswith(b"\r\n"):
                why, advice = "its first line has a Windows line ending (CRLF)", "save it with Unix line endings"
            raise NoProgramError(f"there is no interpreter for {name}", why, advice) from error
        if "/" not in program:
            # cron and systemd have a short PATH.
            why = f"PATH is {os.pathsep.join(os.get_exec_path())}"
        raise NoProgramError(f"there is no program {name}", why, "check its name and its path") from error


def _first_line(path: str) -> bytes:
    """Return the first line of a program; nothing if it cannot be read."""
    try:
        with open(path, "rb") as file:
            return file.readline(4096)
    except OSError:
        return b""


def tell_systemd(*lines: str) -> None:
    """Tell systemd, if it listens."""
    with contextlib.suppress(OSError):
        notify(*lines)
