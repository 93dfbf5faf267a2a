"""Files that may not be touched, also where the tests run as root, for whom everything is readable."""

import errno
import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest

LOOK_UP = ("os.stat", "os.lstat")
OPEN = ("os.open", "os.listdir", "os.scandir", "io.open", "builtins.open")


def deny(
    monkeypatch: pytest.MonkeyPatch, place: Path, calls: Sequence[str] = (*LOOK_UP, *OPEN), *, itself: bool = True
) -> None:
    """Have the operating system deny permission for `place` and everything below it.

    With OPEN, the file can be looked up: its directory may be read. Without `itself`, only what is below is denied.
    """

    def guarded(real: Callable[..., Any]) -> Callable[..., Any]:
        def call(path: Any = ".", *arguments: Any, **options: Any) -> Any:
            name = os.fspath(path) if not isinstance(path, int) else ""
            if isinstance(name, str) and Path(name).is_relative_to(place) and (itself or Path(name) != place):
                raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), name)
            return real(path, *arguments, **options)

        return call

    for name in calls:
        module, _, function = name.partition(".")
        monkeypatch.setattr(name, guarded(getattr(__import__(module), function)))
