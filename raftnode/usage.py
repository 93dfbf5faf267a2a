"""What raftnode says instead of running a command: its help, or the mistake in the command line."""

import sys
from collections.abc import Iterator, Sequence

from raftnode.cli_common.dev_advice import TRY_DEV
from raftnode.cli_common.errors import UsageError
from raftnode.cli_common.text import misspelled, quote
from raftnode.command_line.command import Opt
from raftnode.command_line.help_screen import (
    HELP,
    INDENT,
    asks_for_help,
    columns,
    command_help,
    paragraphs,
    short_help,
    spellings,
    usage,
)
from raftnode.command_line.parser import find_command, parse
from raftnode.commands import COMMANDS, GROUPS, Command
lazy from raftnode.command_line.typer_app import usage_error


def asked_help(arguments: Sequence[str]) -> str | None:
    """Return the help that a command line asks for; None if it asks for none, or for an unknown command's."""
    if found := find_command(arguments, COMMANDS):
        command = COMMANDS[found[0]]
        return command_help(command) if asks_for_help(command.params, found[1]) else None
    group = _group_of(arguments)
    return _group_help(group) if asks_for_help((), arguments[len(group) :][:1]) else None


def mistake(arguments: Sequence[str]) -> UsageError:
    """Return the error for a command line that has no known command, or that the parser has refused."""
    found = find_command(arguments, COMMANDS)
    command = COMMANDS[found[0]] if found else None
    group = _group_of(arguments)
    if list(arguments) == group:
        sys.stderr.write(_group_help(group))
        what = "a command is missing"
    else:
        what = usage_error("raftnode", GROUPS, arguments, *COMMANDS.values()).what
    path = " ".join(["raftnode", *group])
    error = with_usage(what, command) if command else UsageError(what, f"usage: {path} COMMAND", f"see: {path} --help")
    if line := next(filter(_is_valid, _corrections(arguments, command)), None):
        error.next_step = f"did you mean: raftnode {' '.join(map(quote, line))}"
    elif list(arguments[:2]) != ["run", "--dev"] and {"dev", "-dev", "--dev"} & set(arguments[:2]):
        error.next_step = TRY_DEV
    return error


def with_usage(what: str, command: Command) -> UsageError:
    """Return the error for a mistake in a command's options."""
    return UsageError(what, f"usage: {usage(command)}", f"see: raftnode {command.path} --help")


def _group_of(arguments: Sequence[str]) -> list[str]:
    """Return the first word if it names a group."""
    return [word for word in arguments[:1] if word in GROUPS]


def _summaries(group: Sequence[str]) -> dict[str, str]:
    """Return the words that may follow a group, or the program's name, each with its line in the help."""
    own = {
        path.split()[-1]: paragraphs(command)[0].rstrip(".")
        for path, command in COMMANDS.items()
        if path.split()[:-1] == group
    }
    return own if group else own | GROUPS


def _group_help(group: Sequence[str]) -> str:
    lines = [f"Usage: {' '.join(['raftnode', *group])} COMMAND", ""]
    options = [(spellings(HELP), short_help(HELP))]
    if not group:
        lines += [f"{INDENT}Run one node of a Raft cluster."]
        lines += [f"{INDENT}For a temporary node to develop against: raftnode run --dev", ""]
        options += [("--version", "Print the version")]
    lines += [*columns(options), "Commands:", *columns([*_summaries(group).items()]), Command.manual]
    return "\n".join(lines) + "\n"


def _corrections(arguments: Sequence[str], command: Command | None) -> Iterator[list[str]]:
    """Give the command line once for each word that looks like a typo, with that word corrected."""
    declared = [param.declaration for param in command.params] if command else []
    options = [name for each in declared if isinstance(each, Opt) for name in each.names]
    verbs = () if command else _summaries(_group_of(arguments))
    for at, word in enumerate(arguments):
        name, equals, value = word.partition("=")
        meant = misspelled(name, options if name.startswith("-") else verbs)
        if meant is not None and meant != name:
            yield [*arguments[:at], meant + equals + value, *arguments[at + 1 :]]


def _is_valid(arguments: Sequence[str]) -> bool:
    found = find_command(arguments, COMMANDS)
    return found is not None and parse(COMMANDS[found[0]], found[1]) is not None
