"""Keys and values between the command line and bytes: shared by the kv commands."""

import os
import stat
import sys
from typing import IO, Any, Final

from raftctl.cli.context import CommandContext
from raftctl.output.text import bytes_field, escape_bytes, escape_key
from raftnode.cli_common.advice import advise, raftctl
from raftnode.cli_common.errors import ConflictError, InternalError, UsageError
from raftnode.cli_common.text import path_word
from raftnode.command_line.command import Opt
from raftnode.wire import kv, legacy
from raftnode.wire.files import expand_home

HEX = Opt("--hex", "Read and print keys and values in hexadecimal.")
CELL_BYTES: Final = 256
"""The most bytes of a value that a table shows: 8 MiB would fill ten thousand lines."""


def decode_text(text: str, *, hex_: bool, what: str) -> bytes:
    """Return the bytes of a command-line word. Raises UsageError."""
    if not hex_:
        return text.encode("utf-8", "surrogateescape")
    try:
        return bytes.fromhex(text)
    except ValueError:
        raise UsageError(
            f"the {what} is not hexadecimal" + ("" if what.endswith("value") else f": {text[:80]!r}"),
            "--hex requires hexadecimal input",
            "write two digits for each byte",
        ) from None


def decode_key(text: str, *, hex_: bool) -> bytes:
    """Return the key's bytes. Raises UsageError if it is empty or too long."""
    key = decode_text(text, hex_=hex_, what="key")
    if not key:
        raise UsageError("the key is empty", "a key has at least one byte", "give a KEY")
    if len(key) > kv.KEY_BYTES_MAX:
        raise UsageError(
            f"the key has {len(key)} bytes",
            f"the limit is {kv.KEY_BYTES_MAX} bytes",
            "use a shorter key, and put the rest into the value",
            code="E_TOO_LARGE",
        )
    return key


def take_value(text: str | None, file: str | None, *, hex_: bool) -> bytes:
    """Return the value given as a word or in a file. Raises UsageError."""
    if (text is None) == (file is None):
        raise UsageError(
            "pass the value as an argument or with --file",
            "neither was given" if text is None else "both were given",
            advise("write", "kv put KEY VALUE") + advise(", or", "kv put KEY --file -"),
        )
    value = decode_text(text, hex_=hex_, what="value") if text is not None else read_file(file or "")
    if len(value) > kv.VALUE_BYTES_MAX:
        # The file is read only up to the limit.
        raise UsageError(
            f"the value has {f'{len(value)} bytes' if file is None else f'more than {kv.VALUE_BYTES_MAX} bytes'}",
            f"the limit is {kv.VALUE_BYTES_MAX} bytes",
            "split it over several keys",
            code="E_TOO_LARGE",
        )
    return value


def file_meant(text: str | None) -> str | None:
    """Return the file that consul would read for this value, as --file takes it; None if there is none.

    That is an existing FILE for @FILE, and - if standard input is a pipe or a file. Nothing is opened or read.
    """
    if text == "-":
        return text if _has_input() else None
    if text is None or not text.startswith("@"):
        return None
    path = expand_home(text[1:])
    return path_word(path) if os.path.exists(path) and not os.path.isdir(path) else None


def _has_input() -> bool:
    """Return whether standard input is open, and neither a terminal nor /dev/null."""
    try:
        return sys.stdin is not None and not stat.S_ISCHR(os.fstat(sys.stdin.fileno()).st_mode)
    except OSError:
        return False


def standard_input() -> IO[bytes]:
    """Return standard input. Raises UsageError if it is closed."""
    if sys.stdin is None:
        raise UsageError("cannot read standard input", "it is closed", "redirect it: raftctl ... - <FILE")
    return sys.stdin.buffer


def read_file(path: str, limit: int = kv.VALUE_BYTES_MAX + 1) -> bytes:
    """Return the first `limit` bytes of a file; - is standard input. Raises UsageError."""
    try:
        if path == "-":
            return standard_input().read(limit)
        with open(path, "rb") as file:
            return file.read(limit)
    except OSError as error:
        raise UsageError(
            f"cannot read {path}",
            error.strerror or str(error),
            "check the path and its permissions; - is standard input",
        ) from error


def key_record(key: bytes) -> dict[str, Any]:
    """Return a key as JSON."""
    return bytes_field("key", key)


def pair_record(item: kv.KeyValue) -> dict[str, Any]:
    """Return a key and its state as JSON. A number that is 0 is not known."""
    return {
        **bytes_field("key", item.key),
        **bytes_field("value", item.value),
        "revision": item.mod_revision,
        "create_revision": item.create_revision or None,
        "version": item.version or None,
    }


def change_record(change: kv.Change) -> dict[str, Any]:
    """Return a change as JSON."""
    value = {} if change.value is None else bytes_field("value", change.value)
    op = "delete" if change.value is None else "put"
    return {"revision": change.revision, "op": op, **key_record(change.key), **value}


def kv_result[R](data: bytes, expected: type[R], key: bytes = b"") -> R:
    """Return the store's result. Raises ConflictError or UsageError if the store refused.

    `key` is the one that was written, which the error's next step names.
    """
    result = kv.decode_result(data)
    if isinstance(result, expected):
        return result
    if isinstance(result, kv.ConflictResult):
        raise ConflictError(result.reason, current_text(result.current), "read it again: " + get_command(key))
    if isinstance(result, kv.BadCommand):
        raise UsageError(
            legacy.with_singular(result.reason),
            "the store refused the command, and nothing changed",
            "check the current value: " + get_command(key) if key else advise("list the keys", "kv list"),
        )
    raise InternalError(
        f"the store answers with a {type(result).__name__} instead of a {expected.__name__}",
        "the node does not speak this protocol",
        advise("check that all nodes have the same version as this program", "status -o wide"),
    )


def get_command(key: bytes) -> str:
    """Return the shell command that shows a key, in hexadecimal if the key cannot be typed."""
    text = escape_key(key)
    if text.encode() != key:
        return raftctl("kv get", key.hex(), "--hex", "-o", "json")
    return raftctl("kv get -o json --", text) if text[0] == "-" else raftctl("kv get", text, "-o", "json")


def show_value(value: bytes, *, hex_: bool) -> str:
    """Return a value for a table's cell, escaped or in hexadecimal, and shortened if it is long."""
    show = bytes.hex if hex_ else escape_bytes
    if len(value) <= CELL_BYTES:
        return show(value)
    return f"{show(value[:CELL_BYTES])}... ({len(value)} bytes)"


class ValueCells:
    """Shows values in a table, and notes once if a file or a program gets escapes instead of a value's bytes."""

    def __init__(self, ctx: CommandContext, *, hex_: bool) -> None:
        self._ctx = ctx
        self._hex = hex_
        self._escaped = self._noted = False

    def show(self, value: bytes) -> str:
        """Return a value for a cell."""
        shown = show_value(value, hex_=self._hex)
        # Every escape has a backslash, and a backslash in the value is itself escaped.
        self._escaped = self._escaped or "\\" in shown
        return shown

    def note(self) -> None:
        """Say that values were shown with escapes, unless this was said before or the output is a terminal."""
        if self._escaped and not self._noted and not sys.stdout.isatty():
            self._noted = True
            self._ctx.note("some values are printed with escapes; -o jsonl and kv get --raw print them unchanged")


def current_text(current: kv.KeyValue | None) -> str:
    """Return the state of a key for an error's second part. Errors go into logs, so it leaves out the value."""
    return "the key does not exist" if current is None else f"the key is at revision {current.mod_revision}"
