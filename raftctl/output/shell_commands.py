"""Breaks long lines for a terminal, so that the commands in them can still be pasted."""

import os
import re
from collections.abc import Iterator
from typing import Final, TextIO

from raftctl.output.table import cell_width, terminal_columns
from raftnode.cli_common.advice import Advice, split_at_command
from raftnode.cli_common.errors import CommandError
from raftnode.cli_common.text import printable

_SHELL_WORD: Final = re.compile(r"""(?:\$'(?:[^'\\]|\\.)*'|'[^']*'|"(?:\\.|[^"\\])*"|\\.|[^\s'"\\])+|['"\\]""")
"""A word of a shell command: blanks in quotes do not end it."""


def terminal_width(stream: TextIO) -> int:
    """Return the width of a stream's terminal; 0: it is not a terminal, so lines stay whole."""
    if not stream.isatty():
        return 0
    try:
        # Use the terminal's own size, because COLUMNS may be that of another terminal.
        return os.get_terminal_size(stream.fileno()).columns or terminal_columns()
    except OSError:
        return terminal_columns()


def wrap(first: str, text: str, width: int, rest: str = "", *, command: str = "") -> Iterator[str]:
    """Give `text`, followed by `command`, as lines of at most `width` columns; 0: as one line.

    The first line begins with `first`, the others with `rest`. Each line of a command but the last ends with a
    backslash. A word that is longer than a line stays whole, and the terminal breaks it.
    """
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


def wrap_advice(first: str, advice: str, width: int, rest: str = "") -> Iterator[str]:
    """Give the lines of a message, with unprintable characters escaped, so that its command can be pasted."""
    text, command = map(printable, split_at_command(advice))
    return wrap(first, text, width, rest, command=command)


def wrap_error(error: CommandError, width: int) -> Iterator[str]:
    """Give the lines of an error, with the continuation lines indented further."""
    yield from wrap("", error.lines()[0], width, "  ")
    for line in filter(None, (error.why, *error.details, error.next_step)):
        # Plain advice may come from a node and contain a command. Leave it to the terminal, so that it can be pasted.
        is_wrapped = line is error.why or isinstance(line, Advice)
        yield from wrap_advice("  ", line, width if is_wrapped else 0, "    ")
