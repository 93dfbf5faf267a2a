"""Advice in messages: a reason and the arguments of a raftctl command.

The code that gives advice does not know which options the command needs, such as -e or --credentials. So the command
stays a list of arguments until it is printed, and `render()` adds them. It does not search the text for commands,
because a key or a path in it may look like one.

    advise("remove it first", "member remove", name) + "; then add a node"

Combine advice with + or `join()`. An f-string gives plain text, whose commands get no options.
"""

from collections.abc import Callable, Iterable

from raftnode.cli_common.text import quote

Arguments = tuple[str, ...]
"""The words of a command after "raftctl", not quoted."""


class ShellCommand(str):
    """A quoted command of another program. It gets no options, but a terminal wraps it so that it can be pasted."""


class Advice(str):
    """A message that keeps its commands as arguments. As a string, it has the commands without added options."""

    parts: tuple[str | Arguments, ...]

    def __new__(cls, *parts: str | Arguments) -> "Advice":
        flat = tuple(inner for part in parts for inner in (part.parts if isinstance(part, Advice) else [part]))
        advice = super().__new__(cls, "".join(map(_text, flat)))
        advice.parts = flat
        return advice

    def __add__(self, other: str) -> "Advice":
        return Advice(self, other)

    def __radd__(self, other: str) -> "Advice":
        return Advice(other, self)


def raftctl(command: str, *arguments: object) -> Advice:
    """Return a command. `command` has its fixed words, such as "status -o wide". Each argument is one more word."""
    return Advice((*command.split(), *map(str, arguments)))


def advise(reason: str, command: str, *arguments: object) -> Advice:
    """Return "reason: raftctl command arguments"."""
    return reason + ": " + raftctl(command, *arguments)


def advise_shell(reason: str, command: str) -> Advice:
    """Return "reason: command" for a program other than raftctl."""
    return Advice(reason, ": ", ShellCommand(command))


def join(separator: str, texts: Iterable[str]) -> Advice:
    """Return the texts with a separator between them, like `str.join()`."""
    return Advice(*[part for text in texts for part in (separator, text)][1:])


def completed(text: str, complete: Callable[[Arguments], Arguments]) -> str:
    """Return a message whose commands have their options. `complete` adds them to the arguments of a command."""
    if not isinstance(text, Advice):
        return text
    return Advice(*(part if isinstance(part, str) else complete(part) for part in text.parts))


def render(text: str, complete: Callable[[Arguments], Arguments] = tuple) -> str:
    """Return `completed()` as plain text, whose commands get no further options."""
    return str(completed(text, complete))


def split_at_command(text: str) -> tuple[str, str]:
    """Return a message before its first command, and from there on. Plain text has no command."""
    parts = text.parts if isinstance(text, Advice) else ()
    first = next((at for at, part in enumerate(parts) if isinstance(part, tuple | ShellCommand)), None)
    return (text, "") if first is None else (Advice(*parts[:first]), Advice(*parts[first:]))


def _text(part: str | Arguments) -> str:
    return part if isinstance(part, str) else " ".join(["raftctl", *map(quote, part)])
