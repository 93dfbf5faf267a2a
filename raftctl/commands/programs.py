"""What the commands that run a program have in common."""

import contextlib
from collections.abc import Iterator

from raftnode.config.errors import CannotRunError, NoProgramError
from raftnode.config.systemd import notify


@contextlib.contextmanager
def explained(program: str) -> Iterator[None]:
    """Turn the system's error for a program that cannot be run into one for the user."""
    try:
        yield
    except OSError as error:
        why = error.strerror or str(error)
        if isinstance(error, FileNotFoundError):
            raise NoProgramError(f"there is no program {program}", why, "check its name and its path") from error
        raise CannotRunError(f"cannot run {program}", why, "check its permissions, and its first line") from error


def tell_systemd(*lines: str) -> None:
    """Tell systemd, if it listens."""
    with contextlib.suppress(OSError):
        notify(*lines)
