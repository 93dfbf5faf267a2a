"""Commands in printed text: gives them the options that they need here, and breaks lines so that they can be pasted.

A command begins with the word raftctl. It ends with the line, or before one of ; , ( ) > && and |. A word in the quotes
of `quote()` comes from the user, so it is never taken as a command or an option.
"""

import os
import re
from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple, TextIO

from raftctl.output.table import cell_width, terminal_columns
from raftnode.config.text import quote

_WORD: Final = re.compile(r"""(?<!\S)(?:\$'(?:[^'\\]|\\.)*'|'[^']*'(?:"'"'[^']*')*|[^\s;]+)|[;\n]""")
_ENDS: Final = (";", "\n", "&&", "|", "||")


class Shown(NamedTuple):
    """A command in a message."""

    start: int
    """The position of the first word after the program."""
    end: int
    words: tuple[str, ...]
    """The words after the program, as written in the text."""


def commands_in(text: str, program: str = "raftctl") -> Iterator[Shown]:
    """Give every command of a program in a message."""
    start = end = -1
    words: list[str] = []
    for found in _WORD.finditer(text):
        word = found[0]
        if word.lstrip("(`") == program:
            if start >= 0:
                yield Shown(start, end, tuple(words))
            start = end = found.end()
            words = []
        elif start >= 0:
            is_last = word in _ENDS or word[0] in "(>"
            bare = "" if is_last else word.rstrip(",)`") if word[-1] in ",)`" else word
            if bare:
                words.append(bare)
                end = found.start() + len(bare)
            if is_last or bare != word:
                yield Shown(start, end, tuple(words))
                start = -1
    if start >= 0:
        yield Shown(start, end, tuple(words))


def with_options(text: str, choose: Callable[[Sequence[str]], Sequence[str]], *, at_end: bool = False) -> str:
    """Return the message with more words in its commands, right after "raftctl" or at the end.

    `choose` gets a command's words, and returns those to add, which are quoted here.
    """
    parts: list[str] = []
    position = 0
    for shown in commands_in(text):
        place = shown.end if at_end else shown.start
        parts += [text[position:place], *(f" {quote(word)}" for word in choose(shown.words))]
        position = place
    return "".join([*parts, text[position:]])


def has_option(words: Sequence[str], *names: str) -> bool:
    """Return whether a command in a message has one of these options."""
    options = words[: words.index("--")] if "--" in words else words
    return any(word.partition("=")[0] in names for word in options)


_COMMAND: Final = re.compile(r"(?:^|: )(?=(?:raftctl|raftnode) )")
"""Where a command begins in a text."""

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
    if not command and (found := _COMMAND.search(text)) is not None:
        text, command = text[: found.end()], text[found.end() :]
    line, gap = first, ""
    for word in text.split():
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


def wrap_indented(line: str, width: int) -> Iterator[str]:
    """Wrap a line as `wrap()` does, with the continuation lines indented further."""
    text = line.lstrip(" ")
    indent = line[: len(line) - len(text)]
    return wrap(indent, text, width, f"{indent}  ")
