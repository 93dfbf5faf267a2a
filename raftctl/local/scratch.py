"""A temporary directory for copies of data or of keys, which must not outlive their command."""

import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from raftctl.local.atomic_write import cannot_write
from raftnode.cli_common.interrupts import interruptible, uninterrupted


@contextmanager
def scratch_directory(purpose: str) -> Iterator[Path]:
    """Yield a private directory in TMPDIR, and remove it, also after Ctrl-C, SIGTERM or SIGHUP. Raises CommandError."""
    # The stack removes the directory if a signal comes just before or after the block.
    with interruptible(), ExitStack() as stack:
        with uninterrupted():
            directory = _create(purpose)
            stack.enter_context(directory)
        try:
            yield Path(directory.name)
        finally:
            with uninterrupted():
                directory.cleanup()


def _create(purpose: str) -> tempfile.TemporaryDirectory[str]:
    try:
        return tempfile.TemporaryDirectory(prefix=f"raftctl-{purpose}-")
    except OSError as error:
        failure = cannot_write(f"a temporary directory to {tempfile.tempdir or 'TMPDIR'}", error)
        failure.next_step = "set TMPDIR to a directory that you can write to, with free space"
        raise failure from error
