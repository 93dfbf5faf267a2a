"""Breaks long lines for a terminal, so that the commands in them can still be pasted."""

import os
import re
from collections.abc import Iterator
from typing import Final, TextIO

from raftctl.output.table import cell_width, terminal_columns
from raftnode.cli_common.advice import split_at_command
from raftnode.cli_common.errors import CommandError
from raftnode.cli_common.text import printable

_COMMAND: Final = re.compile(r"(?:^|: )(?=(?:raftctl|raftnode) )")
"""Where a command begins in a text."""

_SHELL_WORD: Final = re.compile(r"""(?:\$'(?:[^'\\]|\\.)*'|'[^']*'|"(?:\\.|[^"\\])*"|\\.|[^\s'"\\])+|['"\\]""")
"""A word of a shell command: blanks in quotes do not end it."""


def has_command(line: str) -> bool:
    """Return whether a line has a command, so that it must not be broken between any two words."""
    return _COMMAND.search(line) is not None


def terminal_width(stream: TextIO) -> int:
    """Return the width of a stream's terminal; 0: it is not a terminal, so lines stay whole."""
    if not stream.isatty():
        return 0
    try:
        # Use the terminal's own size, because COLUMNS may be that of another terminal.
        return os.get_terminal_size(stream.fileno()).columns or terminal_columns()
    except OSError:
        return terminal_columns()


def wrap(first: str, text: str, width: int, rest: str = "", *, command: str | None = None) -> Iterator[str]:
    """Give `text`, followed by `command`, as lines of at most `width` columns; 0: as one line.

    The first line begins with `first`, the others with `rest`. Each line of a command but the last ends with a
    backslash. A word that is longer than a line stays whole, and the terminal breaks it.

    Without `command`, the text is searched for one. Pass "" for a text that has none, because a key may look like one.
    """
    if command is None:
        begin = found.end() if (found := _COMMAND.search(text)) else len(text)
        text, command = text[:begin], text[begin:]
    if not width or cell_width(f"{first}{text}{command}") <= width:
        yield f"{first}{text}{command}"
        return
    line, gap = first, ""
    for word in text.rstrip(" ").split(" "):
        if gap and cell_width(line) + 1 + cell_width(word) > width:
            yield line
            line, gap = rest, ""
        line, gap = f"{line}{gap}{word}", " "
    words = _SHELL_WORD.findall(command)
    for number, word in enumerate(words):
        # Leave room for a backslash after each word but the last.
        room = width - 2 * (number < len(words) - 1)
        if gap and cell_width(line) + 1 + cell_width(word) > room:
            yield f"{line} \\" if number else line
            line, gap = rest, ""
        line, gap = f"{line}{gap}{word}", " "
    yield line


def wrap_error(error: CommandError, width: int) -> Iterator[str]:
    """Give the lines of an error, with the continuation lines indented further."""
    yield from wrap("", error.lines()[0], width, "  ", command="")
    for line in filter(None, (error.why, *error.details, error.next_step)):
        before, command = map(printable, split_at_command(line))
        text = before.lstrip(" ")
        indent = "  " + before.removesuffix(text)
        # Commands of raftnode are plain text. The reason has none, but it may name a key.
        is_known = command or line is error.why
        yield from wrap(indent, text, width, f"{indent}  ", command=command if is_known else None)
