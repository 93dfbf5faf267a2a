"""What the commands that run a program have in common."""

import contextlib
import os
from collections.abc import Iterator

from raftnode.config.errors import CannotRunError, NoProgramError
from raftnode.config.systemd import notify
from raftnode.config.text import quote


@contextlib.contextmanager
def explained(program: str, *, exists: bool = False) -> Iterator[None]:
    """Turn the system's error for a program that cannot be run into one for the user."""
    try:
        yield
    except OSError as error:
        why, name = error.strerror or str(error), quote(program)
        if not isinstance(error, FileNotFoundError):
            raise CannotRunError(f"cannot run {name}", why, "check its permissions, and its first line") from error
        if exists:
            raise NoProgramError(f"there is no interpreter for {name}", why, "check its first line") from error
        if "/" not in program:
            # cron and systemd have a short PATH.
            why = f"PATH is {os.pathsep.join(os.get_exec_path())}"
        raise NoProgramError(f"there is no program {name}", why, "check its name and its path") from error


def tell_systemd(*lines: str) -> None:
    """Tell systemd, if it listens."""
    with contextlib.suppress(OSError):
        notify(*lines)
