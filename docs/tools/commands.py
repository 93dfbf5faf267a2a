"""The reference of raftctl, from the command table.

A command's section has its docstring, its options with their defaults, and its last example. In a docstring, a
paragraph whose lines begin with "- term: text" is a list. Options that an earlier command of the group has described
are only named, with a link to that command. Options that many commands share are described once, at the top of the
page.
"""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import cache
from typing import Final

from docs.tools.manual import link_citations
from docs.tools.pages import DOCS, fenced, paragraph
from raftctl.cli import registry
from raftctl.cli.command import COMMON_PARAMS, Command
from raftnode.command_line.command import Opt, Param
from raftnode.command_line.help_screen import examples, paragraphs, spellings, usage
from raftnode.config.values import format_duration

PAGE: Final = DOCS / "reference" / "raftctl.md"

INTRODUCTION: Final = """\
# raftctl

`raftctl` creates, inspects, changes and repairs clusters of `raftnode` processes, and reads and writes their keys.
[Conventions](conventions.md) describes what all commands share: output, exit codes, contexts and the environment.

```text
raftctl [COMMON OPTIONS] COMMAND [ARGUMENTS] [OPTIONS]
raftctl COMMAND --help
raftctl --version
```

`docs/build` generates this page from the help of the commands. Each command's `--help` has an example."""

TIMEOUT: Final = Command("").timeout

COMMON: Final = f"""\
These options may also come before the command. Every command that connects to a cluster accepts `--timeout` and the
options that select a cluster. The timeout is {format_duration(TIMEOUT)}, unless the command lists another default.
When a command lists, exports, imports or deletes many keys, or reads a log, it applies to each page or batch.
Without `--timeout`, a command [waits as long as](conventions.md#timeouts) a snapshot or a new member advances."""

SHARED: Final = {
    "--dry-run": "Show what would happen, and [change nothing](conventions.md#changes).",
    "-y, --yes": "Do not ask for confirmation. This is the only way to confirm without a terminal.",
    "--hex": "Keys, prefixes and values are in hexadecimal.",
}
"""Options that mean the same in many commands, though their help differs."""

SHARED_COMMANDS_MIN: Final = 5
"""An option is also shared if this many commands have the same help for it."""

OBVIOUS: Final = (
    "The key.",
    "The lock's key.",
    "The program to run, and its arguments.",
    "The cluster file, or its directory.",
    "The context's name.",
    "The first index.",
    "The member's name, id or address.",
    "The member's new address.",
    "The new member's name.",
    "The new member's address.",
    "A file that snapshot save wrote.",
)
"""The help of required parameters that the synopsis explains well enough."""

PLAIN_ARGUMENTS: Final = re.compile(r"(?: \w[\w./]*){0,3}(?: (?:-f|-o|--address|--timeout) \S+| --yes| --dry-run)*")
"""An example with such arguments shows no more than the synopsis."""

REPEATED_WORDS_MAX: Final = 16
"""Descriptions of up to so many words together are repeated, because a link would be hardly shorter."""

OPTION: Final = re.compile(r"(`[^`]*`)|((?<![\w-])--[a-z][a-z-]*[a-z])")
"""A code span, or an option outside of one."""


def page() -> str:
    """Return the page."""
    blocks = [INTRODUCTION, "## Commands", _overview(), "## Common options", COMMON]
    blocks.append("\n".join(map(option, COMMON_PARAMS)))
    blocks.append("`MEMBER` is a member's name, id or address.")
    blocks.append("A command accepts these options if its synopsis has them:")
    blocks.append("\n".join([*(f"- `{names}`: {text}" for names, text in SHARED.items()), *_frequent_options()]))
    for group in ("", *registry.GROUPS):
        blocks += [f"## raftctl {group}", f"{registry.GROUPS[group]}."] if group else ["## Top-level commands"]
        commands = [registry.load(path) for path in _paths(group)]
        for position, command in enumerate(commands):
            blocks += _command(command, commands[:position])
    return "\n\n".join(blocks) + "\n"


def list_items(text: str) -> list[tuple[str, str]] | None:
    """Return (term, text) for each "- term: text" of a paragraph that is a list; None for any other paragraph."""
    if not text.startswith("- "):
        return None
    items = [" ".join(item.split()) for item in text.removeprefix("- ").split("\n- ")]
    pairs = [(term, meaning) for term, _, meaning in (item.partition(": ") for item in items)]
    assert all(meaning for _, meaning in pairs), f"a list item has no text: {text}"
    return pairs


def option(param: Param) -> str:
    """Return the list item of an argument or an option."""
    default = _default(param)
    return _prose(f"`{spellings(param)}`: {param.help}" + (f" Default: {default}." if default else ""), "- ")


def options(command: Command, earlier: Sequence[Command]) -> list[str]:
    """Return the list items of a command's arguments and options. Those of `earlier` commands become links."""
    own = [param for param in command.shown_params if not is_shared(param) and not is_obvious(param)]
    links = []
    for other in earlier:
        described = set(map(option, other.own_params))
        shared = [param for param in own if option(param) in described]
        if sum(len(param.help.split()) for param in shared) > REPEATED_WORDS_MAX:
            own = [param for param in own if param not in shared]
            names = ", ".join(f"`{long_name(param)}`" for param in shared)
            links.append(paragraph(f"{names}: As in {_link(other.path, other.path)}.", "- "))
    items = [*map(option, own), *links]
    if command.timeout != TIMEOUT:
        items.append(f"- `--timeout DURATION`: Default: {format_duration(command.timeout)}.")
    return items


def long_name(param: Param) -> str:
    """Return the last spelling of a parameter, without its value."""
    return spellings(param).split(", ")[-1].split()[0]


def is_obvious(param: Param) -> bool:
    """Whether a parameter needs no description."""
    return param.required and param.help in OBVIOUS


def is_shared(param: Param) -> bool:
    """Whether the top of the page describes an option, so that a synopsis only names it."""
    return spellings(param) in SHARED or option(param) in _frequent_options()


@cache
def _frequent_options() -> list[str]:
    params = (param for path in registry.COMMANDS for param in registry.load(path).own_params)
    counts = Counter(option(it) for it in params if isinstance(it.declaration, Opt) and spellings(it) not in SHARED)
    return [item for item, count in counts.items() if count >= SHARED_COMMANDS_MIN]


def _default(param: Param) -> str:
    if param.declaration.default_text:
        return param.declaration.default_text
    if isinstance(param.default, bool) or param.default in (None, (), ""):
        return ""
    if isinstance(param.default, float):
        return format_duration(param.default)
    return f"`{param.default}`" if isinstance(param.default, str) else str(param.default)


def _paths(group: str) -> list[str]:
    return [path for path in registry.COMMANDS if path.rpartition(" ")[0] == group]


def _link(text: str, path: str) -> str:
    return f"[`{text}`](#{'-'.join(['raftctl', *path.split()])})"


def _overview() -> str:
    rows = ["| Group | Commands |", "| --- | --- |"]
    for group in ("", *registry.GROUPS):
        links = ", ".join(_link(path.rpartition(" ")[2], path) for path in _paths(group))
        rows.append(f"| {f'`{group}`' if group else 'Top level'} | {links} |")
    return "\n".join(rows)


def _command(command: Command, earlier: Sequence[Command]) -> Iterator[str]:
    yield f"### raftctl {command.path}"
    shared = "".join(f" [{spellings(param).split(', ')[-1]}]" for param in command.own_params if is_shared(param))
    synopsis = usage(command).removesuffix(" [OPTIONS]") + shared
    if synopsis != f"raftctl {command.path}":
        yield f"`{synopsis} [OPTIONS]`"
    for text in paragraphs(command):
        items = list_items(text)
        yield "\n".join(_prose(f"`{term}`: {meaning}", "- ") for term, meaning in items) if items else _prose(text)
    if listed := options(command, earlier):
        # Without a label, the options would continue a list that ends the description.
        if list_items(paragraphs(command)[-1]):
            yield "Arguments and options:"
        yield "\n".join(listed)
    example = examples(command)[-1]
    if not PLAIN_ARGUMENTS.fullmatch(example.removeprefix(f"raftctl {command.path}")):
        yield fenced("sh", example)


def _prose(text: str, marker: str = "") -> str:
    return paragraph(link_citations(OPTION.sub(lambda found: found[1] or f"`{found[2]}`", text)), marker)
