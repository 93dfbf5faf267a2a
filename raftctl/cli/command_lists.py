"""The `--help` of raftctl and of its groups, which lists their commands."""

from collections.abc import Sequence

from raftctl.cli import registry
from raftctl.cli.command import COMMON_PARAMS, Command
from raftnode.command_line.help_screen import HELP, INDENT, asks_for_help, columns, command_help, short_help, spellings
from raftnode.command_line.parser import sort_words


def asked_help(arguments: Sequence[str]) -> str | None:
    """Return the help that a command line asks for; None if it asks for none, or for an unknown command's."""
    if (found := registry.find(arguments)) is not None:
        command = registry.load(found[0])
        return command_help(command) if asks_for_help(command.params, found[1]) else None
    words = sort_words((*COMMON_PARAMS, HELP), arguments)
    if "help" not in words.raw or not set(words.positional[:1]) <= registry.GROUPS.keys():
        return None
    return group_help(words.positional[0] if words.positional else "")


def group_help(group: str, *, brief: bool = False) -> str:
    """Return the commands of a group with their summaries; for "", all groups, and the commands without one.

    With `brief`, rare commands share a line. `--help` has one line for each, because scripts read it.
    """
    rows = [
        (path.rpartition(" ")[2], entry.summary)
        for path, entry in registry.COMMANDS.items()
        if path.rpartition(" ")[0] == group
    ]
    option = f"{INDENT}{spellings(HELP)}  {short_help(HELP)}"
    if group:
        lines = [f"Usage: raftctl {group} COMMAND", option, "", "Commands:", *columns(rows), Command.manual]
        return "\n".join(lines) + "\n"
    summaries = dict(rows) | registry.GROUPS
    names = dict.fromkeys([*registry.LISTED_FIRST, *summaries])
    rare = registry.BRIEFLY_LISTED if brief else ()
    *table, _ = columns([(name, summaries[name]) for name in names if name not in rare])
    if rare:
        table.append(INDENT + ", ".join(rare))
    first = "Usage: raftctl COMMAND, for example: raftctl cluster init demo"
    cluster = f"{INDENT}Name a cluster with -e HOST:PORT, --context CONTEXT or RAFTCTL_ENDPOINTS."
    return "\n".join([first, f"{option}. {Command.manual}", cluster, "Commands:", *table]) + "\n"
