"""Breaks long lines for a terminal, so that the commands in them can still be pasted."""

import os
import re
from collections.abc import Iterable, Iterator
from typing import Final, TextIO

from raftctl.output.table import cell_width, terminal_columns
from raftnode.cli_common.advice import split_at_command
from raftnode.cli_common.errors import CommandError
from raftnode.cli_common.text import printable

_SHELL_WORD: Final = re.compile(r"""(?:\$'(?:[^'\\]|\\.)*'|'[^']*'|"(?:\\.|[^"\\])*"|\\.|[^\s'"\\])+|['"\\]""")
"""A word of a shell command: blanks in quotes do not end it."""

_PLAIN_COMMAND: Final = re.compile(
    r"""
    (?: \braft(?:ctl|node)[ ](?!cannot)
      | (?: ^ | (?<=[:;][ ]) )  # a clause that begins with
        (?: (?:chmod|chown|cp|export|find(?=[ ]\S*/)|jq|kill|mkdir|mv|pip|rm|ssh|sudo|unzip|\#)[ ]  # a program,
          | (?:journal|system|timedate)ctl[ ]
          | \S+[ ]-\w  # or has a short option,
          | [^:;]*[ ](?:&&[ ]|\|[ ]|>)  # or an operator of the shell
        )
    )
    (?:\w'\w|[^;'"])* (?:['"].*)?  # up to a semicolon; after a quote, to the end
    """,
    re.VERBOSE,
)
"""Text that may be a command. Plain text, such as a node's advice, does not mark its commands.

A wrong match only keeps some words on one line.
"""

_QUOTED: Final = re.compile(r"(?<!\w)'[^']*'(?!\w)")
"""A key or a path in quotes."""

_LABEL: Final = re.compile(r" +(?:\w+  +)?")
"""The indentation of a line, with the label of a line such as "  size   651 B"."""

_NO_BREAK: Final = "\N{NO-BREAK SPACE}"
"""Stands for a blank while a text is wrapped. It occurs in no text, because `printable()` escapes it."""


def terminal_width(stream: TextIO) -> int:
    """Return the width of a stream's terminal; 0: it is not a terminal, so lines stay whole."""
    if not stream.isatty():
        return 0
    try:
        # Use the terminal's own size, because COLUMNS may be that of another terminal.
        return os.get_terminal_size(stream.fileno()).columns or terminal_columns()
    except OSError:
        return terminal_columns()


def screen_lines(lines: Iterable[str], width: int) -> int:
    """Return how many lines of a terminal these lines take. The terminal breaks those that are too long."""
    return sum(1 + max(cell_width(line) - 1, 0) // width for line in lines)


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


def wrap_message(message: str, width: int) -> list[str]:
    """Return one line of a message or title as printable lines of at most `width` columns; 0: as one line.

    A command stays on one line, unless it is marked as advice and too long for any line. Fields that two blanks
    separate stay whole, if two lines are then enough.
    """
    if not width or cell_width(printable(message)) <= width:
        return [printable(message)]
    text, command = map(printable, split_at_command(message))
    first = label[0] if (label := _LABEL.match(text)) else ""
    rest = " " * len(first) if first.strip() else f"{first}  "
    text = text.removeprefix(first)
    for pattern in (_QUOTED,) if command else (_PLAIN_COMMAND, _QUOTED):
        text = pattern.sub(lambda found: _unbroken(found[0]), text)
    if not command:
        head, _, tail = text.rpartition("  ")
        if head and max(cell_width(first + head), cell_width(rest + tail)) <= width:
            return _with_blanks([first + head, rest + tail])
    elif cell_width(rest + command) <= width:
        text, command = text + _unbroken(command), ""
    return _with_blanks(wrap(first, text, width, rest, command=command))


def _unbroken(text: str) -> str:
    return text.replace(" ", _NO_BREAK)


def _with_blanks(lines: Iterable[str]) -> list[str]:
    return [line.rstrip(" ").replace(_NO_BREAK, " ") for line in lines]


def wrap_lines(text: str, width: int) -> str:
    """Return a text of several lines, each wrapped like a message."""
    return "\n".join(part for line in text.split("\n") for part in wrap_message(line, width))


def wrap_error(error: CommandError, width: int) -> Iterator[str]:
    """Give the lines of an error, with the continuation lines indented further."""
    what, gap, code = error.lines()[0].rpartition("  ")
    yield from _with_blanks(wrap("", what + gap + _unbroken(code), width, "  "))
    if error.why:
        yield from wrap_advice("  ", error.why, width, "    ")
    for line in filter(None, (*error.details, error.next_step)):
        yield from wrap_message("  " + line, width)
