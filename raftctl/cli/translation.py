"""Translates a wrong command line into one of ours.

The words are rewritten by `OTHER_NAMES` until no entry matches. Then each unknown option is replaced. The commands'
declarations supply the option for an extra argument. A result counts only if every word has found a place and the whole
line parses.
"""

import os
import re
import time
from collections.abc import Iterator, Sequence
from typing import Any, Final

from raftctl.cli import registry
from raftctl.cli.command import COMMON_PARAMS, CONNECT_PARAMS, Command
from raftctl.cli.options import (
    FILE_ARGUMENT,
    ONLY_NODES,
    check_file_argument,
    names_cluster_file,
)
from raftctl.cli.other_names import (
    FILE_NAMES,
    HI_NAMES,
    LO_NAMES,
    MEMBER_NAMES,
    NAME_NAMES,
    NOT_TYPOS,
    OTHER_NAMES,
)
from raftctl.cli.time_range import parse_range
from raftnode.cli_common.errors import UsageError
from raftnode.cli_common.text import misspelled
from raftnode.command_line.command import Arg, Opt, Param
from raftnode.command_line.parser import fill_bare, parse, sort_words
from raftnode.wire.address import correct_address
lazy from raftctl.local.cluster_files import load_cluster_file

_NEEDS_ONE_OF: Final = {
    "kv put": {"value", "file"},
    "snapshot save": {"file", "to"},
    "snapshot inspect": {"file", "data_dir"},
}
"""The commands that parse without these parameters, but then refuse to run."""

_RANGE: Final = re.compile(r"([1-9]\d{0,19})? ?(?:\.\.\.?|[-:, ]|to) ?([1-9]\d{0,19})?", re.ASCII)
"""LO and HI with a separator, such as 1..5 or 1-5."""


def valid_arguments(path: str, given: Sequence[str], literal: Sequence[str]) -> list[str] | None:
    """Return the words as the command `path` takes them; None if it does not. `literal` followed `--`."""
    command = registry.load(path)
    arguments = _translate_options(command, given, literal)
    return arguments if arguments is not None and _is_valid(command, arguments) else None


def command_first(words: Sequence[str]) -> list[str]:
    """Return the words with the leading options after the command.

    Each of these options has a value, or stands for one like --json. They go to the end, but stay before any later
    option that chooses the cluster, because the last value counts.
    """
    start = 0
    while start < len(words) and words[start].startswith("-"):
        word = words[start]
        implies_value = any(" " in ours for ours in _named("--" + word.lstrip("-")))
        start += 1 if implies_value or "=" in word or _attached(COMMON_PARAMS, word) else 2
    if start >= len(words):
        return []
    end = start
    while end < len(words) and not _chooses_cluster(words[end]):
        end += 1
    return [*words[start:end], *words[:start], *words[end:]]


def _chooses_cluster(word: str) -> bool:
    """Return whether a word is a long option such as --context, even with one dash or a typo."""
    name = "--" + word.partition("=")[0].lstrip("-")
    return word.startswith("-") and misspelled(name, _options(CONNECT_PARAMS)) is not None


def translate_command(words: list[str]) -> list[str]:
    """Return the words with our name of their command; no words if raftctl has nothing like it."""
    while words and (better := _next_translation(words)) is not None:
        words = better
    return words


def _next_translation(words: list[str]) -> list[str] | None:
    """Return the words after one step of the translation; None if no step is left."""
    first, *rest = words
    first_words = [path for path in registry.COMMANDS if " " not in path] + list(registry.GROUPS)
    verbs = [path.split()[1] for path in registry.COMMANDS if path.startswith(f"{first} ")]
    # With a verb of ours after it, a word is a group, as in `logs tail`.
    group = misspelled(first, registry.GROUPS)
    if group is not None and group != first and rest and f"{group} {rest[0]}" in registry.COMMANDS:
        return [group, *rest]
    if matches := list(_matches(words)):
        return max(matches, key=lambda match: match[0])[1]
    verb_first = command_first(rest)
    if verb_first and verb_first != rest and verb_first[0] in verbs:
        return [first, *verb_first]
    if first in first_words:
        verb = misspelled(rest[0], verbs) if rest and rest[0] not in verbs else None
        return None if verb is None else [first, verb, *rest[1:]]
    named = [path for path in registry.COMMANDS if path.endswith(f" {first}")]
    meant = named[0] if len(named) == 1 else misspelled(first, first_words)
    return None if meant is None else [*meant.split(), *rest]


def _matches(words: Sequence[str]) -> Iterator[tuple[int, list[str]]]:
    """Give the length of each pattern that matches, and the words as it rewrites them."""
    for ours, patterns in OTHER_NAMES.items():
        if ours.startswith("-"):
            continue
        for pattern in map(str.split, patterns):
            if (found := _match(pattern, words)) is not None:
                value, rest = found
                start = [value if word == "*" else word for word in ours.split()]
                yield len(pattern), [*start, *rest] if ours else []


def _match(pattern: Sequence[str], words: Sequence[str]) -> tuple[str, list[str]] | None:
    """Return the value of a pattern's `*`, and the words that remain; None if it does not match."""
    rest, option_value, value = list(words), "", ""
    for part in pattern:
        if part.startswith("-"):
            if (taken := take_option(part.split("|"), rest)) is None:
                return None
            option_value = taken or option_value
    for part in pattern:
        has_argument = bool(rest) and not rest[0].startswith("-")
        if part == "*" and has_argument:
            value = rest.pop(0)
        elif has_argument and rest[0] in part.split("|"):
            rest.pop(0)
        elif not part.startswith("-") and (part != "$" or has_argument):
            return None
    return option_value or value, rest


def take_option(spellings: Sequence[str], words: list[str]) -> str | None:
    """Remove one of these options from `words`. Return its value, "" for a flag; None if it is not there."""
    for at, word in enumerate(words):
        name, equals, value = word.partition("=")
        if word in spellings:
            del words[at]
            return ""
        if f"{name}=*" not in spellings:
            continue
        if equals and value not in ("true", "false"):
            del words[at]
            return value
        if not equals and at + 1 < len(words) and not words[at + 1].startswith("-"):
            del words[at]
            return words.pop(at)
    return None


def _translate_options(command: Command, given: Sequence[str], literal: Sequence[str]) -> list[str] | None:
    """Return the arguments and our options; None if an option has no counterpart. `literal` followed `--`."""
    words = list(given)
    arguments: list[str] = []
    options: list[str] = []
    places = [param for param in command.own_params if isinstance(param.declaration, Arg)]
    first = places[0].declaration.metavar if places else ""
    if first == "MEMBER" and (member := take_option(MEMBER_NAMES, words)):
        arguments.append(member)
    if command.path in ("cluster add", "cluster remove") and (name := take_option(NAME_NAMES, words)):
        words.append(name)
    takes_range = first == "LO"
    lo, hi = (_take_index(LO_NAMES, words), _take_index(HI_NAMES, words)) if takes_range else ([], [])
    while words:
        word = words.pop(0)
        if word == "-" or not word.startswith("-"):
            arguments.append(word)
        elif (option := _translate_option(command, word, words)) is not None:
            options += option
        else:
            return None
    if takes_range:
        if hi and not lo and not arguments:
            lo = ["1"]
        arguments = _split_range([*lo, *arguments, *hi])
    if command.runs_program:
        # Without --, an option may belong to the program, and a second key would be run.
        return None if len(arguments) > 1 else [*arguments, *options, *(["--", *literal] if literal else [])]
    if places and places[0].declaration is FILE_ARGUMENT:
        # Only an existing file takes this place. Other words may be nodes.
        arguments.sort(key=names_cluster_file, reverse=True)
        if arguments and not any(map(names_cluster_file, arguments)):
            file = take_option(FILE_NAMES, options if len(places) > 1 else list(options))
            if len(places) > 1:
                arguments.insert(0, file or ".")
            elif file or _may_be_nodes(arguments):
                places = []
    while len(arguments) > len(places) and not any(param.many for param in places):
        if (option := _as_option(command, arguments.pop(), options)) is None:
            return None
        options = [*option, *options]
    return [*options, "--", *arguments, *literal] if literal else [*arguments, *options]


def _may_be_nodes(words: Sequence[str]) -> bool:
    """Return whether words in the place of FILE can be nodes of the cluster file in the working directory."""
    try:
        file = load_cluster_file("cluster.toml", data_dirs=False, warn=lambda *_: None)
    except UsageError:
        # A single word is a missing directory.
        return len(words) > 1
    return all(map(file.node, words))


def _as_option(command: Command, word: str, options: Sequence[str]) -> list[str] | None:
    """Return an extra argument as the value of the first unused option that it fits, or None if it fits none."""
    used = sort_words(command.params, fill_bare(command, options)).raw
    has_own_option = any(param.name in used for param in command.own_params)
    for param in command.own_params:
        option = param.declaration
        if not isinstance(option, Opt) or (param.name in used and not param.many):
            continue
        name = option.names[-1]
        if option.metavar == "HOST:PORT" and ":" in word and (address := correct_address(word)):
            return [name, address]
        # Other options that take a member, such as --remove, change what the command does.
        if name == "--node" and "--all" not in options and may_be_member(command, word):
            return [name, word]
        # Beside another condition, the member may belong to that one, as in `wait --leader n2`.
        if name == "--up" and not has_own_option and may_be_member(command, word):
            return [name, word]
    return None


def may_be_member(command: Command, word: str) -> bool:
    """Return whether a word can name a member and has no other meaning for the command, as 20 has for `log tail`."""
    for name, param in _options(command.params).items():
        if name == f"--{word}" or word in param.declaration.choices or (name == "--type" and "." in word):
            return False
        if (param.kind is int and word.isdigit()) or (name == "--since" and _is_valid(command, [name, word])):
            return False
        if name == "--cluster-file" and (names_cluster_file(word) or word.endswith(".toml")):
            return False
    return re.fullmatch(r"\w[\w.-]*", word) is not None or (":" in word and correct_address(word) == word)


def _take_index(names: Sequence[str], words: list[str]) -> list[str]:
    """Remove one of these options from `words`. Return its value as an argument, if it has one.

    An option whose value is not a number stays, because the value may be a time.
    """
    rest = list(words)
    value = take_option([f"{name}=*" for name in names], rest) or take_option(names, rest)
    if value and not value.isdigit():
        return []
    words[:] = rest
    return [value] if value else []


def _split_range(arguments: list[str]) -> list[str]:
    """Return a range such as 1..5 as LO and HI, the lower one first. Other arguments stay as they are."""
    # `log show 1..5` has put its only argument in both places.
    found = _RANGE.fullmatch(" ".join(dict.fromkeys(arguments)))
    if found is None:
        return arguments
    lo, hi = found[1] or "1", found[2]
    return [lo] if hi is None else sorted([lo, hi], key=int)


def _translate_option(command: Command, word: str, following: list[str]) -> list[str] | None:
    """Return our option with its value, which may be taken from `following`; None if there is no such option."""
    params = _options(command.params)
    name, equals, attached = word.partition("=")
    name = f"-{name}" if len(name) > 2 and name[1] != "-" else name
    for ours in _named(name + equals + attached):
        if (equals or " " in ours) and ours.split()[0] in params:
            return ours.split()
    names = [name] if name in params else _named(name)
    if not names and name not in NOT_TYPOS and (meant := misspelled(name, params)):
        names = [meant]
    for ours in filter(params.__contains__, names):
        param = params[ours]
        if param.kind is bool or (isinstance(param.declaration, Opt) and param.declaration.bare):
            return [ours + equals + attached]
        value = attached if equals else next(iter(following), None)
        if value is None or value not in (param.declaration.choices or [value]):
            continue
        if not equals:
            following.pop(0)
        return [ours, re.sub(r"\w+://", "", value) if param.declaration.metavar == "HOST:PORT" else value]
    return [word] if _attached(command.params, word) else None


def _named(option: str) -> list[str]:
    """Return our options that have this name in other tools."""
    return [ours for ours, theirs in OTHER_NAMES.items() if ours.startswith("-") and option in theirs]


def _options(params: Sequence[Param]) -> dict[str, Param]:
    """Return the options by each of their spellings."""
    options = [(param, param.declaration) for param in params if isinstance(param.declaration, Opt)]
    return {name: param for param, option in options for name in (*option.names, option.negative) if name}


def _attached(params: Sequence[Param], word: str) -> bool:
    """Return whether a word is a short option with its value, such as -ojson, and not a long one, such as -force."""
    param = _options(params).get(word[:2])
    if param is None or param.kind is bool or len(word) == 2:
        return False
    return word[2:] in param.declaration.choices or not re.fullmatch(r"[a-z-]+(=.*)?", word[2:])


def _is_valid(command: Command, arguments: Sequence[str]) -> bool:
    raw = parse(command, fill_bare(command, arguments))
    if raw is None or (command.path in _NEEDS_ONE_OF and _NEEDS_ONE_OF[command.path].isdisjoint(raw)):
        return False
    try:
        check_file_argument(command, raw)
        values = command.bind(raw)
        parse_range(values.get("since"), values.get("until"), time.time())
    except UsageError:
        return False
    return not any(_is_no_node(param, values[param.name]) for param in command.own_params)


def _is_no_node(param: Param, value: Any) -> bool:
    """Return whether a member or a node is a cluster's directory, as after `cluster remove demo`, or a number.

    A number can be a member's id, but no node of a cluster file has it as its name.
    """
    if param.declaration.metavar not in ("MEMBER", "NODE") or not value:
        return False
    words = value if param.many else [value]
    if param.declaration is ONLY_NODES and any(map(str.isdecimal, words)):
        return True
    return any(os.path.isdir(word) and names_cluster_file(word) for word in words)
