"""Takes the commands of raftctl and raftnode out of messages, and has the real parsers read them."""

import json
import re
import shlex
from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

from raftctl.cli import registry
from raftctl.cli.words import leading_options
from raftnode.cli_common.errors import UsageError
from raftnode.cli_common.text import nearest
from raftnode.command_line.command import FILES, Arg
from raftnode.command_line.parser import fill_bare, find_command, parse
from raftnode.commands import COMMANDS

PLACEHOLDERS: Final = {"ROLE": "reader", "N": "1", "DURATION": "1s", "WHEN": "10m", "INDEX": "1"}
"""What stands for a word in capitals that must have a certain form."""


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
    """Give every command of a program in a message. It ends with the line, or before one of ; , ( ) > && and |."""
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


def wrong_commands(text: str) -> Iterator[str]:
    """Give the commands in a text that cannot be typed as they stand, each with the reason. JSON is decoded."""
    if text.startswith("{"):
        text = "\n".join(part for line in text.splitlines() for part in _texts(json.loads(line)))
    # On a terminal, a long command goes on in the next line.
    text = text.replace("\\\n", "")
    for program, problem in (("raftctl", raftctl_problem), ("raftnode", raftnode_problem)):
        for shown in commands_in(text, program):
            line = " ".join(shown.words)
            # A program's name in a sentence, such as "this is raftctl 0.2.0", begins no command.
            if shown.words and _begins_command(program, shown.words) and (reason := problem(split(line))):
                yield f"{program} {line}: {reason}"


def _texts(value: Any) -> Iterator[str]:
    """Give every text in a JSON value."""
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list):
        for part in value.values() if isinstance(value, dict) else value:
            yield from _texts(part)


def split(line: str) -> list[str]:
    """Return the words of a command line as bash reads them."""
    # shlex does not know $'...'. What it holds does not matter to a parser.
    return [PLACEHOLDERS.get(word, word) for word in shlex.split(re.sub(r"\$'(?:[^'\\]|\\.)*'", "'x y'", line))]


def raftctl_problem(words: Sequence[str]) -> str:
    """Return why raftctl refuses a command line; "" if it does not."""
    if words[-1] == "--help" and (len(words) == 1 or words[0] in registry.GROUPS):
        return ""
    leading, rest = leading_options(words)
    found = registry.find(rest)
    if found is None:
        return "there is no such command"
    if found[1] == ["--help"]:
        return ""
    command = registry.load(found[0])
    raw = parse(command, fill_bare(command, [*leading, *found[1]]))
    if raw is None:
        return "these are not its options and arguments"
    try:
        values = command.bind(raw)
    except UsageError as error:
        return f"{error.what}: {error.why}"
    files = [
        values[p.name] for p in command.params if isinstance(p.declaration, Arg) and p.declaration.metavar in FILES
    ]
    prose = [file for file in files if isinstance(file, str) and file.isalpha() and file.islower()]
    return f"{prose[0]!r} reads like a sentence that goes on" if prose else ""


def raftnode_problem(words: Sequence[str]) -> str:
    """Return why raftnode refuses a command line; "" if it does not."""
    if (found := find_command(words, COMMANDS)) is None:
        return "there is no such command"
    is_valid = found[1] == ["--help"] or parse(COMMANDS[found[0]], found[1]) is not None
    return "" if is_valid else f"raftnode {found[0]} does not take {found[1]}"


def _begins_command(program: str, words: Sequence[str]) -> bool:
    if program == "raftnode":
        return words[0] in {path.split()[0] for path in COMMANDS}
    names = {word for path in registry.COMMANDS for word in path.split()[:1]}
    return words[0].startswith("-") or nearest(words[0], names) is not None


def check_command(program: str, arguments: list[str]) -> None:
    """Fail unless the program knows the command and its options. Nothing is run."""
    if program == "raftctl":
        first, rest = leading_options(arguments)
        found = registry.find(rest)
        assert found is not None, f"raftctl has no command {rest}"
        command = registry.load(found[0])
        raw = parse(command, fill_bare(command, [*first, *found[1]]))
        assert raw is not None, f"raftctl {found[0]} does not take {found[1]}"
        if not any("$" in word for word in arguments):
            command.bind(raw)
        return
    problem = raftnode_problem(arguments)
    assert not problem, problem
