"""Suggests a command line if the user has made a typo, or has typed a command of another tool.

The suggestion is never run. translation.py rewrites the words, and the commands' declarations supply a missing verb. If
the words lead to one of the `TASKS`, its function makes the suggestion, which may have several commands.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from raftctl.cli import registry
from raftctl.cli.context import CommandContext
from raftctl.cli.options import (
    FILE_ARGUMENT,
    names_cluster_file,
)
from raftctl.cli.other_names import (
    FILE_NAMES,
    MEMBER_NAMES,
    SIZE_NAMES,
)
from raftctl.cli.tasks import TASKS, delete_cluster, scale_cluster
from raftctl.cli.translation import command_first, may_be_member, take_option, translate_command, valid_arguments
from raftnode.cli_common.advice import advise
from raftnode.command_line.parser import fill_bare, find_command, parse, sort_words
lazy from raftctl.cli.named_file import asking_advice

_OVERVIEWS: Final = ("doctor", "top", "cluster health", "member list", "log info")
"""The commands that always show all members. `status MEMBER` shows one."""


class Guess(NamedTuple):
    """What a command line means."""

    path: str
    """The command or the group; "" if neither is known."""
    advice: str = ""
    """The valid command lines that may have been meant; "" if there are none."""


def guess(words: Sequence[str]) -> Guess:
    """Return what a wrong command line means."""
    cut = words.index("--") if "--" in words else len(words)
    line = translate_command(command_first(words[:cut]))
    literal = words[cut + 1 :]
    if (task := find_command(line, TASKS)) is not None:
        name, given = task
        return Guess(line[0], TASKS[name](given, literal))
    found = registry.find(line)
    if found is None:
        if line and line[0] in registry.GROUPS:
            return Guess(line[0], _add_verb(line[0], line[1:], literal))
        return Guess("")
    path, given = found
    if path in ("cluster up", "cluster add") and (take_option(SIZE_NAMES, list(given)) or "").isdecimal():
        return Guess(path, scale_cluster(given, literal))
    arguments = valid_arguments(path, given, literal)
    if arguments is not None:
        return Guess(path, advise("did you mean", path, *arguments))
    if path == "cluster remove":
        return Guess(path, delete_cluster(given, literal))
    if literal or path not in ("status", "cluster verify", *_OVERVIEWS):
        return Guess(path)
    if file := _take_cluster_file(path, given):
        return Guess(path, _show_cluster(path, file, given))
    return Guess(path, _show_member(path, given) if path in _OVERVIEWS else "")


def _add_verb(group: str, given: list[str], literal: Sequence[str]) -> str:
    """Return the advice for a group with only options: its first command that takes them and changes nothing."""
    if not given or not given[0].startswith("-"):
        return ""
    for path in registry.COMMANDS:
        if not path.startswith(f"{group} ") or (arguments := valid_arguments(path, given, literal)) is None:
            continue
        command = registry.load(path)
        declared = {param.name for param in command.own_params}
        words = sort_words(command.params, arguments)
        lacks_file = "cluster_file" in declared and "cluster_file" not in words.raw
        if "dry_run" not in declared and not words.positional and not lacks_file:
            return advise("did you mean", path, *arguments)
    return ""


def _take_cluster_file(path: str, given: list[str]) -> str:
    """Remove an existing cluster file from a command's words, with any -f before it. Return it, or "" without one."""
    command = registry.load(path)
    rest = list(given)
    if (file := take_option(FILE_NAMES, rest)) and names_cluster_file(file):
        given[:] = rest
        return file
    for at, word in enumerate(given):
        is_value = sort_words(command.params, fill_bare(command, given[:at])).unfinished is not None
        if not is_value and names_cluster_file(word):
            return given.pop(at)
    return ""


def _show_cluster(path: str, file: str, given: list[str]) -> str:
    """Return the advice for a command that only reads, and has a cluster file where it takes none."""
    command = registry.load(path)
    if any(param.name in ("path", "cluster_file") for param in command.own_params):
        arguments = valid_arguments(path, [file, *given], ()) or valid_arguments(path, ["-f", file, *given], ())
        return advise("did you mean", path, *arguments) if arguments else ""
    if (options := valid_arguments(path, given, ())) is None:
        return ""
    values = command.bind(parse(command, fill_bare(command, options)) or {})
    return "" if values.get("data_dir") else asking_advice(CommandContext(command, values), file)


def _show_member(path: str, given: list[str]) -> str:
    """Return the advice for one of the `_OVERVIEWS` with a member: `status`, if it takes the other options."""
    command = registry.load(path)
    member = take_option(MEMBER_NAMES, given)
    if member is None and (positional := sort_words(command.params, given).positional):
        member = positional[0]
        given.remove(member)
    options = valid_arguments(path, given, ())
    if member is None or options is None or not may_be_member(command, member):
        return ""
    if (arguments := valid_arguments("status", [member, *options], ())) is not None:
        return advise("did you mean", "status", *arguments)
    if any(param.declaration is FILE_ARGUMENT for param in command.own_params):
        # The word may be a misspelled directory. Without it, the command may ask another cluster.
        return ""
    return advise(f"{path} always covers all members", path, *options)
