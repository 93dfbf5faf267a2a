"""Writes output files: under its name, a file is either complete or missing.

The data goes into a new file in the same directory, NAME.RANDOM.part. This file gets its final name when it is on the
disk, and is removed if the command fails. Only kill -9 or a crash can leave it behind.

Before that, the file is read again and compared with the SHA-256 of the written data. This finds bytes that were
changed on their way, or by another program. It does not prove that the disk is sound, because the system may read from
its cache. So check a backup later with `raftctl snapshot verify`.

If the file is a link, the link stays and its target is replaced. A device or a FIFO is written to.
"""

import errno
import hashlib
import os
import stat
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from fnmatch import fnmatchcase
from typing import Final
lazy import shutil

from raftctl.output.output import Output
from raftctl.output.progress import reported
from raftnode.cli_common.errors import CommandError, ConditionFalse, RefusedError, UsageError
from raftnode.cli_common.interrupts import interruptible
from raftnode.cli_common.streams import write_all
from raftnode.config.paths import is_directory
from raftnode.config.system import locked_directory
from raftnode.provisioning.ownership import denials_explained
from raftnode.storage.directory import pass_to_owner, sync_names
from raftnode.storage.page_cache import drop_cached
from raftnode.storage.sync import sync_file

PRIVATE: Final = 0o600
PUBLIC: Final = 0o666
"""The mode of a public file, before the umask."""

NAME_MAX: Final = 50
"""How many characters of a file's name its temporary name keeps, so that it is never too long."""

STANDARD_OUTPUT: Final = "-"

Write = Callable[[bytes], object]


class Writer:
    """Writes bytes, and calculates their SHA-256."""

    def __init__(self, write: Write) -> None:
        self._write = write
        self._digest = hashlib.sha256()

    def __call__(self, data: bytes) -> None:
        """Write more bytes. Raises CommandError."""
        self._write(data)
        self._digest.update(data)

    @property
    def sha256(self) -> str:
        """The SHA-256 of the bytes written so far, in hexadecimal digits."""
        return self._digest.hexdigest()


def is_standard_output(path: str) -> bool:
    """Return whether the FILE of a command line means standard output. The command's report must not go there then."""
    # Only on macOS is /dev/fd/1 a real path. It has another device number than the descriptor.
    if path == STANDARD_OUTPUT or os.path.realpath(path) == "/dev/fd/1":
        return True
    try:
        found = os.stat(path)
    except OSError:
        # The file is new, or `check_target` reports the error.
        return False
    if not os.path.samestat(found, os.fstat(1)):
        return False
    if stat.S_ISREG(found.st_mode) or os.path.realpath(path) == os.devnull:
        # Under their own names, the report cannot harm these: a file is replaced by a new file, and /dev/null is empty.
        return _leads_to_descriptor_1(path)
    return True


def _leads_to_descriptor_1(path: str) -> bool:
    """Return whether an existing path is /proc/PID/fd/1, or a link to it such as /dev/stdout."""
    while os.path.islink(path):
        directory, name = os.path.split(path)
        directory = os.path.realpath(directory)
        if name == "1" and fnmatchcase(directory, "/proc/*/fd"):
            return True
        path = os.path.join(directory, os.readlink(path))
    return False


@contextmanager
def destination(
    output: Output, file: str, *, replace: bool, mode: str | None = None, shared: bool = False
) -> Iterator[Writer]:
    """Yield a function that writes to the FILE of a command line: to standard output, or as in `whole_file`.

    `mode` is the value of --mode. For `shared`, see `whole_file`.
    """
    if is_standard_output(file):
        yield Writer(output.emit_bytes)
    else:
        with whole_file(
            file, replace=replace, exact_mode=None if mode is None else int(mode, 8), shared=shared
        ) as write:
            yield write


def check_target(path: str, *, replace: bool) -> None:
    """Raise CommandError if it is already clear that `path` cannot be written."""
    if is_standard_output(path):
        return
    with errors_of(path):
        if os.path.isdir(path) or not os.path.basename(path):
            raise IsADirectoryError(errno.EISDIR, "this is a directory")
        if os.path.lexists(path) and not replace:
            raise FileExistsError
        directory = os.path.dirname(os.path.realpath(path))
        if not is_special(path) and not os.access(directory, os.W_OK | os.X_OK):
            if _is_missing(directory):
                raise OSError(errno.ENOENT, f"{directory} does not exist", directory)
            number = errno.EACCES if is_directory(directory) else errno.ENOENT
            raise OSError(number, f"{directory} is not a directory you can write to", directory)


def _is_missing(path: str) -> bool:
    """Return whether nothing has this name. A path that this user may not look at can exist."""
    try:
        os.stat(path)
    except OSError as error:
        return error.errno == errno.ENOENT
    return False


def refuse_terminal(path: str, what: str) -> None:
    """Raise UsageError if `what`, which is not text, would be written to a terminal."""
    if is_standard_output(path) and sys.stdout.isatty():
        raise UsageError(f"{what} is not text", "standard output is a terminal", "redirect it, or specify a file")


@contextmanager
def whole_file(
    path: str,
    *,
    replace: bool = False,
    mode: int = PRIVATE,
    exact_mode: int | None = None,
    keep_access: bool = False,
    shared: bool = False,
) -> Iterator[Writer]:
    """Yield a function that writes to a new file. After the block, the file is complete, on the disk and has its name.

    If the block fails or is interrupted, nothing is left. `exact_mode` ignores the umask. With `keep_access`, the new
    file gets the mode of the replaced file and, as far as this user may, its owner and group. If root writes a `shared`
    file, it belongs to the owner of its directory, so that this user's commands can change it. Raises CommandError.
    """
    check_target(path, replace=replace)
    if is_special(path):
        with _opened(path, path, os.O_NOCTTY) as write:
            yield write
        return
    target = os.path.realpath(path)
    directory, name = os.path.split(target)
    part = os.path.join(directory, f"{name[:NAME_MAX]}.{os.urandom(8).hex()}.part")
    # Only the main thread can handle signals.
    with interruptible() if threading.current_thread() is threading.main_thread() else nullcontext():
        try:
            with _opened(path, part, os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW, mode) as write:
                yield write
                if exact_mode is not None:
                    os.chmod(part, exact_mode)
            _check_written(path, part, write.sha256)
            with errors_of(path):
                if keep_access:
                    _copy_access(target, part)
                if shared:
                    pass_to_owner(part)
                _publish(part, target, replace=replace)
                _sync_directory(directory)
        except BaseException:
            with suppress(FileNotFoundError):
                os.unlink(part)
            raise


@contextmanager
def whole_directory(path: str, *, replace: bool = False) -> Iterator[str]:
    """Yield a new directory to fill, open to its owner only. After the block, it is on the disk and is called `path`.

    If the block fails or is interrupted, nothing is left. If root makes it, it and its files belong to the owner of the
    parent directory, such as a node's user. Call it under `locked()`. Raises CommandError.
    """
    parent, name = os.path.split(os.path.abspath(path))
    part = os.path.join(parent, f"{name[:NAME_MAX]}.{os.urandom(8).hex()}.part")
    old = f"{part}.old"
    with interruptible():
        try:
            with errors_of(path):
                if os.path.lexists(path) and not replace:
                    raise FileExistsError
                os.mkdir(part, 0o700)
            yield part
            with errors_of(path):
                pass_to_owner(part)
                for file in os.listdir(part):
                    pass_to_owner(os.path.join(part, file))
                _sync_directory(part)
                if os.path.lexists(path):
                    os.rename(path, old)
                os.rename(part, path)
                _sync_directory(parent)
        except BaseException:
            if os.path.lexists(old) and not os.path.lexists(path):
                os.rename(old, path)
            shutil.rmtree(part, ignore_errors=True)
            raise
        finally:
            shutil.rmtree(old, ignore_errors=True)


def rename(path: str, new: str) -> None:
    """Give a file or a directory another name in the same directory, durably. Raises CommandError."""
    with errors_of(new):
        os.rename(path, new)
        _sync_directory(os.path.dirname(new) or os.curdir)


@contextmanager
def locked(path: str, wait_s: float | None = None) -> Iterator[None]:
    """Lock the file `path` against other commands that use this block. Its directory is created if it is missing."""
    directory = os.path.dirname(os.path.realpath(path))
    with errors_of(path):
        os.makedirs(directory, exist_ok=True)
        with locked_directory(directory, wait_s):
            yield


def cannot_read(path: str, error: OSError) -> UsageError:
    """Return the error for a file or directory that cannot be read."""
    reason = error.strerror or str(error)
    return UsageError(f"cannot read {path}", reason, "check the path and its permissions", code="E_FILE")


def cannot_write(path: str, error: OSError) -> CommandError:
    """Return the error for a file that cannot be written."""
    if isinstance(error, FileExistsError):
        return RefusedError(
            f"{path} exists already",
            "an existing file is not overwritten",
            "choose another name, or --force; - is standard output",
            code="E_EXISTS",
        )
    reason = error.strerror or str(error)
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return RefusedError(
            f"cannot write {path}: not enough free space",
            reason,
            "free some space, or write to another disk",
            code="E_NO_SPACE",
        )
    if isinstance(error, TimeoutError) and error.errno is None:
        wait = "another command may be changing it, or waiting for an answer; repeat this one afterward"
        return UsageError(f"cannot write {path}", reason, wait, code="E_FILE")
    if error.errno == errno.EISDIR:
        return UsageError(f"cannot write {path}", reason, "specify a file name", code="E_FILE")
    # Do not suggest creating the directory: that could hide that a disk is not mounted.
    directory = os.path.dirname(path)
    missing = directory and not os.path.exists(directory)
    next_step = (
        f"check the path, and whether the disk of {directory} is mounted"
        if missing
        else "check the path and its permissions"
    )
    return UsageError(f"cannot write {path}", reason, next_step, code="E_FILE")


def is_special(path: str) -> bool:
    """Return whether this is a device, a FIFO or a socket, or a link to one."""
    return os.path.exists(path) and not os.path.isfile(path)


@contextmanager
def _opened(path: str, opened: str, flags: int, mode: int = 0) -> Iterator[Writer]:
    """Open the file `opened` for writing; at the end, wait until it is on the disk. Errors name `path`."""
    with errors_of(path):
        descriptor = os.open(opened, os.O_WRONLY | os.O_CLOEXEC | flags, mode)

    def write(data: bytes) -> None:
        with errors_of(path):
            write_all(descriptor, data)

    try:
        yield Writer(write)
        if stat.S_ISREG(kind := os.fstat(descriptor).st_mode) or stat.S_ISBLK(kind):
            with errors_of(path):
                sync_file(descriptor)
    finally:
        os.close(descriptor)


@contextmanager
def errors_of(path: str) -> Iterator[None]:
    """Turn an OSError of the block into the CommandError for a `path` that cannot be written."""
    try:
        yield
    except OSError as error:
        with denials_explained():
            raise cannot_write(path, error) from error


def _check_written(path: str, part: str, sha256: str) -> None:
    """Raise ConditionFalse unless the finished file `part` has this SHA-256. Errors name `path`."""
    try:
        with reported(f"reading {path} again"), open(part, "rb") as source:
            drop_cached(source.fileno())
            found = hashlib.file_digest(source, "sha256").hexdigest()
    except OSError as error:
        reason = f"reading it again failed: {error.strerror or error}"
    else:
        if found == sha256:
            return
        reason = f"its SHA-256 is {found}, and {sha256} was written"
    raise ConditionFalse(
        f"{path} was not saved: the new file was damaged while it was written",
        reason,
        "check the disk and the memory of this machine, or write to another disk",
        code="E_DAMAGED",
    )


def _copy_access(source: str, target: str) -> None:
    if os.path.exists(source):
        found = os.stat(source)
        os.chmod(target, stat.S_IMODE(found.st_mode))
        if os.geteuid() == 0:
            os.chown(target, found.st_uid, found.st_gid)
        elif found.st_gid in os.getgroups():
            os.chown(target, -1, found.st_gid)


def _publish(part: str, target: str, *, replace: bool) -> None:
    """Give a finished file its name. Raises FileExistsError if another file got the name first, or OSError."""
    if not replace:
        try:
            os.link(part, target)
        except FileExistsError:
            raise
        except OSError:
            # This disk has no hard links. Another process may still create the file between this check and the rename.
            if os.path.lexists(target):
                raise FileExistsError from None
        else:
            os.unlink(part)
            return
    os.replace(part, target)


def _sync_directory(path: str) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        sync_names(descriptor)
    finally:
        os.close(descriptor)
