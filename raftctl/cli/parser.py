"""Reads a command line without typer or another parser library, which would be slow to load.

If `parse()` does not understand something, it returns None. Unless that is --help (help_screen.py), typer then explains
the mistake (typer_app.py).
"""

import os
from collections.abc import Mapping, Sequence
from typing import NamedTuple
lazy from shutil import which

from raftctl.cli import registry
from raftctl.cli.command import COMMON_PARAMS, Arg, Command, Opt, Param, RawValue
from raftctl.output.output import note
from raftnode.cli_common.errors import UsageError
from raftnode.cli_common.text import quote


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
    replaced: Sequence[str] = ()
    """Options that take one value and were given several, each with a value that is ignored."""


def parse(command: Command, arguments: Sequence[str]) -> dict[str, RawValue] | None:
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
    replaced: list[str] = []

    def store(param: Param, value: str | bool) -> None:
        if param.many:
            found = raw.setdefault(param.name, [])
            assert isinstance(found, list), "a repeated option's value is a list"
            found.append(str(value))
            return
        if param not in COMMON_PARAMS and raw.get(param.name, value) != value:
            replaced.append(_spelling(param.declaration, name, raw[param.name]))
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


def check_replaced(command: Command, dropped: str) -> None:
    """Raise UsageError if an option may not replace the value that it was given before."""
    name = dropped.partition(" ")[0]
    declared = (param.declaration for param in command.own_params)
    if any(isinstance(option, Opt) and option.once and name in option.names for option in declared):
        raise UsageError(
            f"{name} is given twice, with different values",
            "it takes one value",
            f"use only one of them; see: raftctl {command.path} --help",
        )


def names_program(command: Command, arguments: Sequence[str]) -> bool:
    """Return whether a command line has a program to run, even if the rest of it is wrong."""
    if not command.runs_program:
        return False
    words = sort_words(command.params, arguments)
    return len(words.positional) > 1 and (words.options_end or command.own_params[0].required)


def check_program_words(command: Command, words: list[str]) -> None:
    """Raise UsageError if -- is not between a command's first argument and its program.

    With an unset variable in `lock $KEY -- $JOB`, the program's name would be the lock, or exit code 0 would say that
    the job has run. If the first argument is optional, -- is required, or a second prefix would be run. A first
    argument that begins with a dash has its own -- before it.
    """
    first = command.own_params[0]
    name = first.declaration.metavar
    given = sort_words(command.params, words).positional
    before = sort_words(command.params, words[: words.index("--")]).positional if "--" in words else given
    why, form = "a shell variable may be unset", f"write: raftctl {command.path} {name} -- COMMAND"
    if first.required:
        if not before and not given[0].startswith("-"):
            raise UsageError(f"{command.path} needs {name} before --", why, form)
        if "--" in words and (given[1:] == ["--"] or (len(given) == 1 and before)):
            raise UsageError(f"{command.path} needs COMMAND after --", why, form)
    elif len(given) > 1 and len(before) != 1 and (before or given[1] != "--"):
        what = f"{command.path} takes one {name}" if before else f"{command.path} needs {name} before --"
        raise UsageError(what, f"a program to run follows {name} and --", f"{form}; for all keys, {name} is ''")
    elif len(given) == 1 and not before and (which(given[0]) or ("/" in given[0] and os.path.isfile(given[0]))):
        note(f"watching the prefix {quote(given[0])}; to run that program, put {name} before --")


def explain_program_words(command: Command, words: list[str], error: UsageError) -> None:
    """If a wrong option may be that of the program, say in the error where to put --."""
    positional = sort_words(command.params, words).positional
    if "--" not in words and len(positional) > 1:
        first = words.index(positional[1])
        line = [*words[:first], "--", *words[first:]]
        if parse(command, line) is not None:
            shown = " ".join(["raftctl", command.path, *map(quote, line)])
            error.next_step = f"put -- before the program: {shown}"


def _spelling(declaration: Arg | Opt, name: str, value: RawValue) -> str:
    """Return an option with its value as it may have been typed."""
    assert isinstance(declaration, Opt), "only options are given again"
    if isinstance(value, bool):
        return declaration.names[-1] if value else declaration.negative
    return f"{name} {value}"


def with_values_last(command: Command, arguments: Sequence[str]) -> list[str] | None:
    """Return the command line with `--` before its values, if its only mistake is a value like -5; else None."""
    takes_value = {
        name: param.kind is not bool
        for param in command.params
        if isinstance(param.declaration, Opt)
        for name in (*param.declaration.names, param.declaration.negative)
    }
    options: list[str] = []
    values: list[str] = []
    words = list(arguments)
    while words:
        word = words.pop(0)
        if word == "--":
            values += words
            break
        name = word.partition("=")[0] if word.startswith("--") else word[:2]
        if name not in takes_value:
            values.append(word)
            continue
        options.append(word)
        if takes_value[name] and word == name:
            if not words:
                return None
            options.append(words.pop(0))
    line = [*options, "--", *values]
    return None if parse(command, line) is None else line


def may_be_mistyped(command: Command, raw: Mapping[str, RawValue]) -> bool:
    """Return whether an argument looks like an option, such as --from-file."""
    given = [raw.get(param.name, []) for param in command.params if isinstance(param.declaration, Arg)]
    words = [word for value in given for word in (value if isinstance(value, list) else [str(value)])]
    names = [word.partition("=")[0] for word in words if word.startswith("-")]
    return any(name.lstrip("-")[:1].isalpha() and name.replace("-", "").isalnum() for name in names)


def _place(command: Command, positional: list[str], raw: dict[str, RawValue]) -> bool:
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


def fill_bare(command: Command, arguments: Sequence[str]) -> list[str]:
    """Return `arguments` with a value for options that may be given without one: --watch becomes --watch=2s."""
    bare = {
        n: p.declaration.bare
        for p in command.params
        if isinstance(p.declaration, Opt) and p.declaration.bare
        for n in p.declaration.names
    }
    cut = arguments.index("--") if "--" in arguments else len(arguments)
    return [f"{w}={bare[w]}" if w in bare and i < cut else w for i, w in enumerate(arguments)]


def leading_options(arguments: Sequence[str]) -> tuple[list[str], list[str]]:
    """Split the common options before the command from the rest.

    A `--` before the command or its verb has no meaning, and is left out. Wrappers write it, as in
    `raftctl --context staging -- "$@"`. Only a `--` after the command's name ends the options.
    """
    flags = {n for p in COMMON_PARAMS if isinstance(p.declaration, Opt) for n in p.declaration.names}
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
    while rest[1:2] == ["--"] and rest[0] in registry.GROUPS:
        del rest[1]
    return leading, rest
