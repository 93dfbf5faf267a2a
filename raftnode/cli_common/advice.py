"""Advice in messages: a reason and the arguments of a raftctl command.

The code that gives advice does not know which options the command needs, such as -e or --credentials. So the command
stays a list of arguments until it is printed, and `completed()` adds them. It does not search the text for commands,
because a key or a path in it may look like one.

    advise("remove it first", "member remove", name) + "; then add a node"

Combine advice with + or `join()`. An f-string gives plain text, whose commands get no options and no line of their own.
Text between two commands separates them, so mark an operator of the shell as a part: `one + ShellCommand(" | ") + two`.
"""

from collections.abc import Callable, Iterable
from itertools import groupby

from raftnode.cli_common.text import quote

Arguments = tuple[str, ...]
"""The words of a command after "raftctl", not quoted."""


class ShellCommand(str):
    """A quoted command, or a piece of one, that gets no options. A terminal shows it so that it can be pasted."""


class Advice(str):
    """A message that keeps its commands as arguments. As a string, it has the commands without added options."""

    parts: tuple[str | Arguments, ...]

    def __new__(cls, *parts: str | Arguments) -> Advice:
        flat = tuple(inner for part in parts for inner in (part.parts if isinstance(part, Advice) else [part]))
        advice = super().__new__(cls, "".join(map(_text, flat)))
        advice.parts = flat
        return advice

    def __add__(self, other: str) -> Advice:
        return Advice(self, other)

    def __radd__(self, other: str) -> Advice:
        return Advice(other, self)


def raftctl(command: str, *arguments: object) -> Advice:
    """Return a command. `command` has its fixed words, such as "status -o wide". Each argument is one more word."""
    return Advice((*command.split(), *map(str, arguments)))


def advise(reason: str, command: str, *arguments: object) -> Advice:
    """Return "reason: raftctl command arguments"."""
    return reason + ": " + raftctl(command, *arguments)


def advise_shell(reason: str, command: str) -> Advice:
    """Return "reason: command" for a command that is complete: it gets no options."""
    return Advice(reason, ": ", ShellCommand(command))


def keep_option(is_needed: bool) -> Arguments:
    """Return the option with which a removal lets a node join again with its certificate. Only TLS needs it."""
    return ("--keep-certificate",) if is_needed else ()


def join(separator: str, texts: Iterable[str]) -> Advice:
    """Return the texts with a separator between them, like `str.join()`."""
    return Advice(*[part for text in texts for part in (separator, text)][1:])


def completed(text: str, complete: Callable[[Arguments], Arguments] = tuple) -> str:
    """Return a message whose commands are final. `complete` adds their options, and a later call adds no more."""
    if not isinstance(text, Advice):
        return text
    return Advice(*(part if isinstance(part, str) else ShellCommand(_text(complete(part))) for part in text.parts))


def render(text: str, complete: Callable[[Arguments], Arguments] = tuple) -> str:
    """Return `completed()` as plain text, which no longer marks its commands."""
    return str(completed(text, complete))


def split_commands(text: str) -> list[tuple[str, str]]:
    """Return a message as pairs of a reason and its command, for separate lines. Plain text has no command.

    The reasons lose the punctuation that joined them to the command before. A reason is empty between two commands in
    a row, and the last command is empty if the message ends with a sentence.
    """
    pairs = []
    reason = ""
    for is_command, parts in groupby(filter(None, text.parts if isinstance(text, Advice) else [text]), _is_command):
        words = "".join(map(_text, parts))
        if is_command:
            reason = reason.rstrip(" ")
            pairs.append((reason + ":" if reason[-1:].isalnum() else reason, words))
            reason = ""
        elif not pairs:
            reason = words
        else:
            if words.startswith(")"):
                # The command stood in parentheses, which would now span several lines.
                before, command = pairs.pop()
                pairs.append(("; ".join(before.rsplit(" (", 1)), command))
            reason = words.lstrip(");,.: ")
    return [*pairs, (reason, "")] if reason or not pairs else pairs


def command_lines(text: str) -> list[str]:
    """Return a message as lines, with each command indented below its reason. Long lines stay whole."""
    lines = []
    for reason, command in split_commands(text):
        if reason:
            lines.append(reason)
        if command:
            lines.append(f"  {command}")
    return lines


def _is_command(part: str | Arguments) -> bool:
    return isinstance(part, tuple | ShellCommand)


def _text(part: str | Arguments) -> str:
    return part if isinstance(part, str) else " ".join(["raftctl", *map(quote, part)])
