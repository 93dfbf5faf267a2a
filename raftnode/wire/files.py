"""Reads files that people name and edit: their paths, their permissions, and their text."""

import errno
import os
import re
import stat
from codecs import BOM_UTF16_BE, BOM_UTF16_LE
from functools import cache
from shlex import quote
from typing import Any, BinaryIO, Final
lazy import logging
lazy import tomllib


def expand_home(path: str, base: str = "") -> str:
    """Return a path with a leading ~ replaced by the home directory.

    If a file or a non-empty directory really has the name with the ~, it stays in use, with a warning: earlier releases
    made such directories. A relative path starts at `base`.
    """
    if not path.startswith("~"):
        return path
    literal, expanded = os.path.join(base, path), os.path.expanduser(path)
    if expanded == path or not _holds_data(literal):
        return expanded
    _warn(os.path.abspath(literal), expanded)
    return path


def _holds_data(path: str) -> bool:
    try:
        return bool(os.listdir(path))
    except NotADirectoryError:
        return True
    except OSError:
        return False


@cache
def _warn(literal: str, expanded: str) -> None:
    """Log the warning once per process. Without a logging handler it goes to standard error."""
    logging.getLogger("raftnode.paths").warning(
        "warning: %s is used, because it exists; to use %s instead, move it there", literal, expanded
    )


def open_regular(path: str, flags: int) -> int:
    """Open a regular file, or a link to one, and return its descriptor: an `opener` for `open()`. Raises OSError."""
    # Check first, because opening a device may have side effects.
    if not stat.S_ISREG(os.stat(path).st_mode):
        raise OSError(errno.EINVAL, "it is not a regular file", path)
    # If a pipe takes its place now, it reads as an empty file.
    return os.open(path, flags | os.O_NONBLOCK)


def exposure(path: str, found: os.stat_result) -> str:
    """Return why the file `path` is not private enough, and what to do; "" if it is. Raises OSError.

    Only the owner may have access. If root owns the file, its group may also read it, as in libpq: root chose the
    group, and Kubernetes gives pods their secrets in this way.
    """
    mode = stat.S_IMODE(found.st_mode)
    is_roots = found.st_uid == 0
    if not mode & (0o037 if is_roots else 0o077):
        return ""
    is_root = os.geteuid() == 0
    if os.statvfs(path).f_flag & os.ST_RDONLY:
        group = "" if is_root else " and fsGroup"
        advice = f"its disk is read-only; for a Kubernetes secret, set defaultMode: 0400{group}"
    elif is_roots and not is_root:
        advice = f"as root, chmod 640 {quote(path)}"
    else:
        advice = f"chmod 600 {quote(path)}"
    return f"{path} can be read by others (mode {mode:04o}): {advice}"


TEXT_BYTES_MAX: Final = 16 << 20
"""The largest text file that is read. Files of a few kilobytes are normal: a larger one is something else."""

_FANCY: Final = "\u201c\u201d\u201e\u201f\u2018\u2019\u201a\u201b\u00ab\u00bb\u00b4`\u00a0"
"""Quotation marks, and a space, that word processors and web pages put in place of plain ones."""

QUOTATION_MARKS: Final = f"\"'{_FANCY[:-1]}"


def read_limited(file: BinaryIO) -> bytes:
    """Return what an open file holds. Raises ValueError, which says how large it may be, before it fills the memory."""
    data = file.read(TEXT_BYTES_MAX + 1)
    if len(data) > TEXT_BYTES_MAX:
        raise ValueError(f"is too large: at most {TEXT_BYTES_MAX >> 20} MiB are read")
    return data


def load_toml(data: bytes) -> dict[str, Any]:
    """Return the TOML document in a file's bytes. Raises ValueError, which says what is wrong with the file."""
    text = decode_text(data)
    try:
        return tomllib.loads(text)
    except RecursionError as error:
        raise ValueError(f"is not TOML: {error}") from None
    except ValueError as error:
        reason = str(error).replace("at end of document", f"at the end, line {text.count(chr(10)) + 1}")
        raise ValueError(f"is not TOML: {_fancy_character(text, reason) or reason}") from None


def _fancy_character(text: str, reason: str) -> str:
    """Return a reason that names the character that caused the mistake in `reason`; "" for another cause."""
    found = re.search(r"line (\d+)", reason)
    line = text.split("\n")[int(found[1]) - 1].partition("#")[0] if found else ""
    fancy = next((character for character in line if character in _FANCY), "")
    plain = "a plain space" if fancy == "\u00a0" else 'a plain quotation mark, "'
    return fancy and f"line {found[1] if found else ''} has the character {fancy!r} in place of {plain}"


def decode_text(data: bytes) -> str:
    """Return the text of a UTF-8 file, without the byte order mark that editors on Windows add.

    Raises ValueError, which says what is wrong with the file.
    """
    if is_utf16(data):
        raise ValueError("is UTF-16 text: save it as UTF-8")
    try:
        return data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        # The codec counts from after the mark.
        offset = len(data) - len(error.object) + error.start
        raise ValueError(f"is not UTF-8 text at byte {offset}") from None


def is_utf16(begin: bytes) -> bool:
    """Return whether a file that begins with these bytes is in UTF-16, as PowerShell and some editors write it."""
    return begin.startswith((BOM_UTF16_LE, BOM_UTF16_BE))


SHARED_MEMORY: Final = "/dev/shm"


def memory_file(name: str) -> int:
    """Return the descriptor of a new file in memory, which has no path. Raises OSError.

    Some builds of Python lack memfd_create(), and some containers also lack /dev/shm.
    """
    if create := getattr(os, "memfd_create", None):
        return int(create(name))
    path = os.path.join(SHARED_MEMORY, f"{name}.{os.urandom(8).hex()}")
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
    os.unlink(path)
    return descriptor
