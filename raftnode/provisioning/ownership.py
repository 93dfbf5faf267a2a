"""Explains why the system denies permission, if a file's owner is the reason.

A node runs as the user who owns its data directory. Files of another user in it keep the node from starting.
"""

import errno
import grp
import os
import pwd
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from raftnode.cli_common.errors import CommandError
from raftnode.cli_common.text import quote
from raftnode.config import data_files

_DENIED: Final = (errno.EACCES, errno.EPERM)
_READ_WRITE: Final = os.R_OK | os.W_OK
_NEEDED: Final = {
    **dict.fromkeys(
        (
            data_files.IDENTITY,
            data_files.INSTANCES,
            data_files.BOOTS,
            data_files.WATERMARK_BOOT,
            data_files.LOCK,
            data_files.WAL,
            data_files.SNAPSHOTS,
            data_files.EVENTS,
            data_files.NEVER_TLS,
        ),
        _READ_WRITE,
    ),
    data_files.ADDRESSES: os.R_OK,
    data_files.REVOKED: os.R_OK,
    data_files.SETTINGS: os.R_OK,
    data_files.TLS: os.R_OK,
}
"""The permissions that a node needs for its files. Other files in a data directory do not matter to it."""


def foreign_file(data_dir: str) -> str:
    """Return a file that the directory's owner cannot use, because it belongs to somebody else; "" if there is none.

    Raises OSError if this process may not look.
    """
    owner, present = os.stat(data_dir), set(os.listdir(data_dir))
    needed = ((os.path.join(data_dir, name), rights) for name, rights in _NEEDED.items() if name in present)
    return next((found for path, rights in needed for found in _foreign_files(path, owner, rights)), "")


def _foreign_files(path: str, owner: os.stat_result, needed: int) -> Iterator[str]:
    try:
        found = os.stat(path)
    except FileNotFoundError:
        # A running node removes files.
        return
    if not _may_use(found, owner, needed):
        yield path
    elif stat.S_ISDIR(found.st_mode):
        for name in sorted(os.listdir(path)):
            # A mounted disk has this directory, and root owns it.
            if name != "lost+found":
                yield from _foreign_files(os.path.join(path, name), owner, needed)


def _may_use(file: os.stat_result, user: os.stat_result, needed: int) -> bool:
    """Return whether the owner `user` of a directory has the rights `needed` to a file, as its mode says."""
    if user.st_uid in (0, file.st_uid):
        return True
    return (file.st_mode >> (3 if file.st_gid == user.st_gid else 0)) & needed == needed


def chown_command(data_dir: str) -> str:
    """Return the command that gives all of a data directory to its owner."""
    found = os.stat(data_dir)
    return f"sudo chown -R {user_name(found.st_uid)}:{_group_name(found.st_gid)} {quote(data_dir)}"


@contextmanager
def denials_explained(data_dir: str = "") -> Iterator[None]:
    """If a CommandError comes from a denied permission, add who owns the file and what to do.

    `data_dir` is the data directory of the node that is being started; other commands leave it out.
    """
    try:
        yield
    except CommandError as error:
        found = _explain(error, data_dir)
        # An inner block may have explained it.
        if found is not None and found[0] not in error.details:
            error.details, error.next_step = (*error.details, found[0]), found[1]
        raise


def _explain(error: BaseException, data_dir: str) -> tuple[str, str] | None:
    """Return why permission was denied and how to fix it; None if the owner is not the reason."""
    cause: BaseException | None = error
    while cause is not None and not isinstance(cause, OSError):
        cause = cause.__cause__ or cause.__context__
    if cause is None or cause.errno not in _DENIED or not isinstance(cause.filename, str):
        return None
    try:
        return _explain_mixed(data_dir or _data_dir_of(cause.filename)) or _explain_other(cause.filename, data_dir)
    except OSError:
        # The owner may not be looked up either: leave the error as it is.
        return None


def _explain_mixed(data_dir: str) -> tuple[str, str] | None:
    """Explain a data directory that has files of another user."""
    if not data_dir or not os.access(data_dir, os.R_OK | os.X_OK) or not (foreign := foreign_file(data_dir)):
        return None
    return describe_foreign(data_dir, foreign), f"give the whole directory one owner: {chown_command(data_dir)}"


def describe_foreign(data_dir: str, foreign: str) -> str:
    """Return who owns a `foreign_file()`, and who owns the directory."""
    owners = [user_name(os.stat(path).st_uid) for path in (foreign, data_dir)]
    return f"{foreign} belongs to {owners[0]}, and {data_dir} to {owners[1]}"


def _explain_other(path: str, data_dir: str) -> tuple[str, str] | None:
    """Explain a file, or a directory above it, that belongs to another user."""
    path = _barrier(path)
    owner, user = os.stat(path).st_uid, os.geteuid()
    if user in (0, owner):
        return None
    name, own = user_name(owner), user_name(user)
    reason = f"{path} belongs to {name}, and this command runs as {own}"
    if data_dir and not os.path.exists(data_dir):
        return reason, f"move the data directory to a place that {own} can access"
    if data_dir and owner == 0:
        group = _group_name(os.getegid())
        command = f"sudo chown -R {own}:{group} {quote(data_dir)}"
        return reason, f"if the node runs as {own}, give it the directory: {command}"
    return reason, "run this command with sudo" if owner == 0 else f"run this command as {name}, with sudo -u {name}"


def _barrier(path: str) -> str:
    """Return `path` if this user can see it; else the last directory above it that this user can see."""
    path = os.path.abspath(path)
    parents = [path]
    while parents[-1] != os.path.dirname(parents[-1]):
        parents.append(os.path.dirname(parents[-1]))
    found = parents[-1]
    for place in reversed(parents):
        if not os.path.exists(place):
            break
        found = place
    return found


def _data_dir_of(path: str) -> str:
    """Return the data directory that contains `path`; "" if none is found."""
    path = os.path.abspath(path)
    for _ in range(3):
        if os.path.exists(os.path.join(path, data_files.IDENTITY)):
            return path
        path = os.path.dirname(path)
    return ""


def user_name(number: int) -> str:
    """Return a user's name; the number if the system knows no name, as in many containers."""
    try:
        return pwd.getpwuid(number).pw_name
    except KeyError:
        return str(number)


def _group_name(number: int) -> str:
    try:
        return grp.getgrgid(number).gr_name
    except KeyError:
        return str(number)
