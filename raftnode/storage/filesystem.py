"""The disk, as the log, the snapshots and the other files of a node see it.

Their code uses only what `Filesystem` and `File` offer, so that tests can use a simulated disk. Every OSError
becomes a StorageError that names the action, the file and the system's reason.
"""

import errno
import fcntl
import os
import posixpath
import stat
from collections.abc import Callable
from contextlib import suppress
from typing import Final, Protocol
lazy from pathlib import Path

from raftnode.core.errors import StorageError
from raftnode.storage.directory import pass_to_owner, sync_names
from raftnode.storage.forks import forget, keep_from_children
from raftnode.storage.page_cache import drop_cached, uncache
from raftnode.storage.sync import sync_data

PART_SUFFIX: Final = ".part"
"""The suffix of an unfinished file, which is ignored and removed at the next start."""

WHOLE_BYTES_MAX: Final = 64 << 20
"""The largest file that `read_whole()` reads. The files of events are the largest, with up to 16 MiB."""


StrPath = str | os.PathLike[str]


class NoSpaceError(StorageError):
    """The disk or the quota is full. What was being written is not on the disk."""


class OpenFilesError(StorageError):
    """The process, or the system, has no file descriptor left. Nothing is wrong with the disk."""


class MissingFileError(StorageError):
    """The file or directory does not exist."""


class LockHeldError(StorageError):
    """Another process holds the lock; `holder` is what it wrote into the lock file."""

    def __init__(self, path: str, holder: str) -> None:
        self.path = path
        self.holder = holder
        super().__init__(f"{path} is locked by {holder or 'another process'}")


class File(Protocol):
    """An open file. What was written is durable once `sync()` has returned."""

    @property
    def path(self) -> str:
        """The path that it was opened at."""

    def pread(self, size: int, offset: int) -> bytes:
        """Return `size` bytes from `offset`; fewer only at the end of the file."""

    def pwrite(self, data: bytes, offset: int) -> None:
        """Write all of `data` at `offset`."""

    def sync(self) -> None:
        """Make the contents and the length durable. A failure is final: a second call proves nothing."""

    def uncache(self, offset: int, size: int) -> None:
        """Tell the system that these synced bytes need not stay in its memory. This is only advice: it never fails.

        A `size` of 0 means up to the end. Bytes near the ends of another range may stay.
        """

    def truncate(self, size: int) -> None:
        """Cut the file to `size` bytes. Durable after `sync()`."""

    def size(self) -> int:
        """Return the length in bytes."""

    def is_in_place(self) -> bool:
        """Return whether its path still names this file. False only if it was certainly removed or replaced."""

    def close(self) -> None:
        """Close the file. It is idempotent."""


class FileLock(Protocol):
    """An exclusive lock that this process holds until `release()` or its end."""

    def release(self) -> None:
        """Release the lock. It is idempotent."""


class Filesystem(Protocol):
    """Files and directories. A new, renamed or removed name is durable after `sync_directory()` of its directory.

    Every method raises StorageError; NoSpaceError and MissingFileError where they apply.
    """

    def create(self, path: str) -> File:
        """Open a new, empty file for reading and writing; an old one of that name is emptied, a link is an error."""

    def open(self, path: str, *, writable: bool = False) -> File:
        """Open an existing file."""

    def exists(self, path: str) -> bool:
        """Return whether the name is there."""

    def is_directory(self, path: str) -> bool:
        """Return whether the name is a directory."""

    def list_directory(self, path: str) -> list[str]:
        """Return the names in a directory, sorted."""

    def make_directory(self, path: str) -> None:
        """Make a directory and its missing parents, durably. Harmless if it exists."""

    def rename(self, source: str, target: str) -> None:
        """Give a file another name in its directory, atomically; an old `target` is replaced."""

    def remove(self, path: str) -> None:
        """Remove a file."""

    def sync_directory(self, path: str) -> None:
        """Make a directory's names durable."""

    def free_bytes(self, path: str) -> int | None:
        """Return how many bytes an ordinary user may still write on the disk that has `path`; None: unknown.

        0 does not prove that the disk is full: root may write more, and some file systems always say 0.
        """

    def disk_bytes(self, path: str) -> int | None:
        """Return the size of the disk that has `path`; None: unknown."""

    def lock(self, path: str, holder: str) -> FileLock:
        """Lock a file exclusively, and write `holder` in it. The file is made if it is missing.

        Raises LockHeldError at once if another process has it.
        """

    def entropy(self, size: int) -> bytes:
        """Return `size` random bytes. A simulated disk can choose them."""


def storage_error(action: str, path: str, error: OSError) -> StorageError:
    """Return the StorageError for an OSError: `NoSpaceError` if the disk or quota is full."""
    reason = os.strerror(error.errno) if error.errno else str(error)
    text = f"cannot {action} {path}: {reason}"
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return NoSpaceError(text)
    if error.errno in (errno.EMFILE, errno.ENFILE):
        return OpenFilesError(text)
    if error.errno == errno.ENOENT:
        return MissingFileError(text)
    return StorageError(text)


class SpareDescriptors:
    """Reserves file descriptors for data files, because connections may use up all others."""

    def __init__(self) -> None:
        self._count = 0
        self._held: list[int] = []

    def keep(self, count: int) -> None:
        """Reserve `count` descriptors from now on."""
        self._count = count
        while len(self._held) < count:
            self._held.append(os.open(os.devnull, os.O_RDONLY | os.O_CLOEXEC))

    def open(self, path: str, flags: int) -> int:
        """Open a file. Raises OSError."""
        return self.lend(lambda: os.open(path, flags | os.O_CLOEXEC, 0o600))

    def lend[T](self, call: Callable[[], T]) -> T:
        """Return the result of `call`, which may open a file: with a reserved descriptor if no other is free."""
        while True:
            try:
                result = call()
            except OSError as error:
                if error.errno not in (errno.EMFILE, errno.ENFILE) or not self._held:
                    raise
                os.close(self._held.pop())
            else:
                # None may be free yet: the next file that is opened tries again.
                with suppress(OSError):
                    self.keep(self._count)
                return result


SPARE: Final = SpareDescriptors()
"""The descriptors that this process reserves: none, unless it calls `keep()`."""


def _mode(look: Callable[[str], os.stat_result], path: str) -> int | None:
    """Return a name's mode; None if it is missing. Raises StorageError if it may not be looked up."""
    try:
        return look(path).st_mode
    except FileNotFoundError, NotADirectoryError:
        return None
    except OSError as error:
        raise storage_error("look up", path, error) from error


class RealFile:
    """A File of the operating system."""

    __slots__ = ("_descriptor", "_path")

    def __init__(self, path: str, descriptor: int) -> None:
        self._path = path
        self._descriptor = descriptor
        keep_from_children(descriptor)

    @property
    def path(self) -> str:
        return self._path

    def pread(self, size: int, offset: int) -> bytes:
        try:
            data = os.pread(self._descriptor, size, offset)
            if len(data) == size or not data:
                return data
            parts = [data]
            got = len(data)
            while got < size and (data := os.pread(self._descriptor, size - got, offset + got)):
                parts.append(data)
                got += len(data)
        except OSError as error:
            raise storage_error("read", self._path, error) from error
        return b"".join(parts)

    def pwrite(self, data: bytes, offset: int) -> None:
        try:
            written = os.pwrite(self._descriptor, data, offset)
            # A short count is the system's way to say that the rest did not fit; asking again gives the
            # reason.
            while written < len(data):
                written += os.pwrite(self._descriptor, memoryview(data)[written:], offset + written)
        except OSError as error:
            raise storage_error("write to", self._path, error) from error

    def sync(self) -> None:
        try:
            sync_data(self._descriptor)
        except OSError as error:
            raise storage_error("fsync", self._path, error) from error

    def uncache(self, offset: int, size: int) -> None:
        uncache(self._descriptor, offset, size)

    def truncate(self, size: int) -> None:
        try:
            os.ftruncate(self._descriptor, size)
        except OSError as error:
            raise storage_error("truncate", self._path, error) from error

    def size(self) -> int:
        try:
            return os.fstat(self._descriptor).st_size
        except OSError as error:
            raise storage_error("read the size of", self._path, error) from error

    def is_in_place(self) -> bool:
        try:
            return os.path.samestat(os.stat(self._path), os.fstat(self._descriptor))
        except FileNotFoundError, NotADirectoryError:
            return False
        except OSError:
            # Other errors, such as a denied permission, do not prove that the file is gone.
            return True

    def close(self) -> None:
        descriptor, self._descriptor = self._descriptor, -1
        if descriptor >= 0:
            forget(descriptor)
            try:
                os.close(descriptor)
            except OSError as error:
                raise storage_error("close", self._path, error) from error


class RealLock:
    """A flock(2) on an open file. The system releases it when the process ends, however it ends."""

    __slots__ = ("_file",)

    def __init__(self, file: RealFile) -> None:
        self._file = file

    def release(self) -> None:
        self._file.close()


class RealFilesystem:
    """The operating system's files. A file that root makes gets the owner of its directory."""

    def create(self, path: str) -> RealFile:
        return self._open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW, "create")

    def open(self, path: str, *, writable: bool = False) -> RealFile:
        return self._open(path, os.O_RDWR if writable else os.O_RDONLY, "open")

    def _open(self, path: str, flags: int, action: str) -> RealFile:
        try:
            descriptor = SPARE.open(path, flags)
        except OSError as error:
            raise storage_error(action, path, error) from error
        if flags & os.O_CREAT:
            pass_to_owner(path, descriptor)
        return RealFile(path, descriptor)

    def exists(self, path: str) -> bool:
        return _mode(os.lstat, path) is not None

    def is_directory(self, path: str) -> bool:
        return stat.S_ISDIR(_mode(os.stat, path) or 0)

    def list_directory(self, path: str) -> list[str]:
        try:
            return sorted(SPARE.lend(lambda: os.listdir(path)))
        except OSError as error:
            raise storage_error("list", path, error) from error

    def make_directory(self, path: str) -> None:
        parent = posixpath.dirname(posixpath.abspath(path))
        if not os.path.isdir(parent):
            self.make_directory(parent)
        if not os.path.isdir(path):
            # Nodes that start together may make the same parent.
            self._call("make the directory", path, lambda: Path(path).mkdir(0o700, exist_ok=True))
            pass_to_owner(path)
        # Do this even if it exists: the process that made it may have died before it was durable.
        self.sync_directory(parent)

    def rename(self, source: str, target: str) -> None:
        self._call("rename", source, lambda: os.replace(source, target))

    def remove(self, path: str) -> None:
        self._call("remove", path, lambda: os.remove(path))

    def _call(self, action: str, path: str, call: Callable[[], None]) -> None:
        try:
            call()
        except OSError as error:
            raise storage_error(action, path, error) from error

    def sync_directory(self, path: str) -> None:
        try:
            descriptor = SPARE.open(path, os.O_RDONLY | os.O_DIRECTORY)
            try:
                sync_names(descriptor)
            finally:
                os.close(descriptor)
        except OSError as error:
            raise storage_error("fsync the directory", path, error) from error

    def free_bytes(self, path: str) -> int | None:
        try:
            found = os.statvfs(path)
        except OSError:
            return None
        if not found.f_blocks:
            return None
        # Not f_bfree, even for root: ext4 counts blocks there that it keeps for itself.
        return found.f_frsize * found.f_bavail

    def disk_bytes(self, path: str) -> int | None:
        try:
            found = os.statvfs(path)
        except OSError:
            return None
        return found.f_frsize * found.f_blocks or None

    def lock(self, path: str, holder: str) -> RealLock:
        try:
            descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
        except OSError as error:
            raise storage_error("open", path, error) from error
        pass_to_owner(path, descriptor)
        file = RealFile(path, descriptor)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            file.truncate(0)
            # On a full disk the file stays empty: the lock still holds.
            with suppress(NoSpaceError):
                file.pwrite(holder.encode(), 0)
        except BlockingIOError as error:
            owner = file.pread(200, 0).decode("utf-8", "replace").strip()
            file.close()
            raise LockHeldError(path, owner) from error
        except OSError as error:
            file.close()
            raise storage_error("lock", path, error) from error
        except StorageError:
            file.close()
            raise
        return RealLock(file)

    def entropy(self, size: int) -> bytes:
        return os.urandom(size)


class _CountedFile(RealFile):
    __slots__ = ("_on_read",)

    def __init__(self, file: RealFile, on_read: Callable[[int], None]) -> None:
        super().__init__(file.path, file._descriptor)
        self._on_read = on_read

    def pread(self, size: int, offset: int) -> bytes:
        data = super().pread(size, offset)
        self._on_read(len(data))
        return data


class CountingFilesystem(RealFilesystem):
    """Calls `on_read` with the size of each read, for commands that show their progress."""

    def __init__(self, on_read: Callable[[int], None] = lambda size: None) -> None:
        self._on_read = on_read

    def open(self, path: str, *, writable: bool = False) -> RealFile:
        return _CountedFile(super().open(path, writable=writable), self._on_read)


class UncachedFilesystem(CountingFilesystem):
    """Reads each file from the disk, for commands that look for damage.

    Do not use it to rescue data: the page cache may have the only good copy.
    """

    def open(self, path: str, *, writable: bool = False) -> RealFile:
        file = super().open(path, writable=writable)
        try:
            drop_cached(file._descriptor)
        except OSError as error:
            file.close()
            raise storage_error("fsync", path, error) from error
        return file


def read_whole(fs: Filesystem, path: str) -> bytes:
    """Return a small file's contents. Raises StorageError if it is too large to be one."""
    file = fs.open(path)
    try:
        if (size := file.size()) > WHOLE_BYTES_MAX:
            raise StorageError(f"{path} has {size} bytes, and at most {WHOLE_BYTES_MAX >> 20} MiB are read")
        return file.pread(size, 0)
    finally:
        file.close()


def write_atomically(fs: Filesystem, path: str, data: bytes) -> None:
    """Replace a small file durably: at every moment either the old contents or the new are there, whole."""
    part = path + PART_SUFFIX
    file = fs.create(part)
    try:
        file.pwrite(data, 0)
        file.sync()
    finally:
        file.close()
    fs.rename(part, path)
    fs.sync_directory(posixpath.dirname(path) or ".")
