"""Looks up paths, and does not take a denied permission for a missing file.

`os.path.exists()` and `Path.exists()` return False if a directory above the path may not be entered.
"""

import os


def exists(path: str | os.PathLike[str]) -> bool:
    """Return whether a file or a directory has this name. Raises PermissionError if that cannot be known."""
    try:
        os.stat(path)
    except PermissionError:
        raise
    except OSError, ValueError:
        return False
    return True


def is_directory(path: str | os.PathLike[str]) -> bool:
    """Return whether this is a directory. Raises PermissionError if that cannot be known."""
    return exists(path) and os.path.isdir(path)


def is_hidden(name: str) -> bool:
    """Return whether a file's name begins with a dot, as .DS_Store and ._NAME do, which macOS leaves in folders."""
    return name.startswith(".")
