"""The words that only raftctl takes: options before the command, a program to run, and values with a dash."""

import os
from collections.abc import Mapping, Sequence
lazy from shutil import which

from raftctl.cli import registry
from raftctl.cli.command import COMMON_PARAMS, Command
from raftctl.output.output import note
from raftnode.cli_common.errors import UsageError
from raftnode.cli_common.text import quote
from raftnode.command_line.command import Arg, Opt, RawValue
from raftnode.command_line.parser import parse, sort_words, split_leading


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


def leading_options(arguments: Sequence[str]) -> tuple[list[str], list[str]]:
    """Split the common options before the command from the rest."""
    return split_leading(arguments, COMMON_PARAMS, registry.GROUPS)
