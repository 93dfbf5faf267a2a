"""Reads a command line without typer or another parser library, which would be slow to load.

If `parse()` does not understand something, it returns None. Unless that is --help (help_screen.py), typer then explains
the mistake (typer_app.py).
"""

from collections.abc import Container, Iterator, Mapping, Sequence
from typing import NamedTuple

from raftnode.cli_common.errors import UsageError
from raftnode.cli_common.text import quote
from raftnode.command_line.command import Arg, BaseCommand, Opt, Param, RawValue


class Words(NamedTuple):
    """The words of a command line, sorted."""

    raw: dict[str, RawValue]
    """The options' values, by parameter name."""
    positional: list[str]
    unfinished: Param | None = None
    """The option at the end whose value is missing."""
    options_end: bool = False
    """Whether there is a `--`."""
    is_clear: bool = True
    """Whether all options are known, and have valid values."""
    replaced: Sequence[tuple[Param, str]] = ()
    """Options that take one value and were given several, each with a value that is ignored."""


def split_leading(
    arguments: Sequence[str], common: Sequence[Param], groups: Container[str]
) -> tuple[list[str], list[str]]:
    """Split the `common` options before the command from the rest.

    A `--` before the command or its verb has no meaning, and is left out. Wrappers write it, as in
    `raftctl --context staging -- "$@"`. Only a `--` after the command's name ends the options.
    """
    flags = {n for p in common if isinstance(p.declaration, Opt) for n in p.declaration.names}
    leading: list[str] = []
    rest = list(arguments)
    while rest:
        word = rest[0]
        if word == "--":
            del rest[0]
        elif word.partition("=")[0] in flags or word[:2] in flags:
            length = 2 if word in flags else 1
            leading += rest[:length]
            del rest[:length]
        else:
            break
    while rest[1:2] == ["--"] and rest[0] in groups:
        del rest[1]
    return leading, rest


def find_command(words: Sequence[str], paths: Container[str]) -> tuple[str, list[str]] | None:
    """Return the command at the start of `words` and the words that follow it."""
    for length in (2, 1):
        path = " ".join(words[:length])
        if len(words) >= length and path in paths:
            return path, list(words[length:])
    return None


def parse(command: BaseCommand, arguments: Sequence[str]) -> dict[str, RawValue] | None:
    """Return the values in `arguments` by parameter name, or None if the command does not take them."""
    words = sort_words(command.params, arguments)
    if not words.is_clear or words.unfinished is not None:
        return None
    return words.raw if _place(command, words.positional, words.raw) else None


def sort_words(params: Sequence[Param], arguments: Sequence[str]) -> Words:
    """Separate options from other words. Unknown options are left out."""
    options = {n: p for p in params if isinstance(p.declaration, Opt) for n in p.declaration.names}
    negatives = {
        p.declaration.negative: p for p in options.values() if isinstance(p.declaration, Opt) and p.declaration.negative
    }
    positional: list[str] = []
    raw: dict[str, RawValue] = {}
    is_clear = True
    replaced: list[tuple[Param, str]] = []

    def store(param: Param, value: str | bool) -> None:
        if param.many:
            found = raw.setdefault(param.name, [])
            assert isinstance(found, list), "a repeated option's value is a list"
            found.append(str(value))
            return
        if raw.get(param.name, value) != value:
            replaced.append((param, _spelling(param.declaration, name, raw[param.name])))
        raw[param.name] = value

    words = list(arguments)
    while words:
        word = words.pop(0)
        if word == "--":
            return Words(raw, [*positional, *words], options_end=True, is_clear=is_clear, replaced=replaced)
        if not word.startswith("-") or word == "-":
            positional.append(word)
            continue
        if separate := _split_joined(word, options):
            words[:0] = separate
            continue
        name, equals, value = word.partition("=") if word.startswith("--") else (word[:2], word[2:], word[2:])
        param = options.get(name)
        if param is None or param.kind is bool:
            chosen = param or negatives.get(name)
            if chosen is None or equals:
                is_clear = False
            else:
                store(chosen, param is not None)
            continue
        if not equals:
            if not words:
                return Words(raw, positional, param, is_clear=is_clear, replaced=replaced)
            value = words.pop(0)
        store(param, value)
    return Words(raw, positional, is_clear=is_clear, replaced=replaced)


def _split_joined(word: str, options: Mapping[str, Param]) -> list[str]:
    """Return the short options that a word joins, such as -f and -n3 for -fn3. Return [] for any other word."""
    separate = []
    for at in range(1, len(word)):
        name = f"-{word[at]}"
        # -h joins nothing, so that a mistake such as -health does not succeed by printing the help.
        if name not in options or name == "-h":
            return []
        if options[name].kind is not bool:
            separate.append(f"-{word[at:]}")
            break
        separate.append(name)
    return separate if len(separate) > 1 else []


def ignored_values(command: BaseCommand, arguments: Sequence[str]) -> Iterator[str]:
    """Give a note for each value that a repeated option replaces. Raises UsageError if it may not replace it.

    Common options and --timeout get no note, because a wrapper may set them in advance.
    """
    for param, dropped in sort_words(command.params, arguments).replaced:
        if isinstance(param.declaration, Opt) and param.declaration.once:
            raise UsageError(
                f"{dropped.partition(' ')[0]} is given twice, with different values",
                "it takes one value",
                f"use only one of them; see: {command.program} {command.path} --help",
            )
        if param in command.own_params and param.name != "timeout":
            yield f"{quote(dropped)} is ignored: the same option is given again"


def _spelling(declaration: Arg | Opt, name: str, value: RawValue) -> str:
    """Return an option with its value as it may have been typed."""
    assert isinstance(declaration, Opt), "only options are given again"
    if isinstance(value, bool):
        return declaration.names[-1] if value else declaration.negative
    return f"{name} {value}"


def _place(command: BaseCommand, positional: list[str], raw: dict[str, RawValue]) -> bool:
    for param in command.params:
        if not isinstance(param.declaration, Arg):
            if param.required and param.name not in raw:
                return False
            continue
        if param.many:
            if positional:
                raw[param.name] = positional
            positional = []
        elif positional:
            raw[param.name] = positional.pop(0)
        if param.required and param.name not in raw:
            return False
    return not positional


def fill_bare(command: BaseCommand, arguments: Sequence[str]) -> list[str]:
    """Return `arguments` with a value for options that may be given without one: --watch becomes --watch=2s."""
    bare = {
        n: p.declaration.bare
        for p in command.params
        if isinstance(p.declaration, Opt) and p.declaration.bare
        for n in p.declaration.names
    }
    cut = arguments.index("--") if "--" in arguments else len(arguments)
    return [f"{w}={bare[w]}" if w in bare and i < cut else w for i, w in enumerate(arguments)]
