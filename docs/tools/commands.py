"""The reference of raftctl, from the command table.

A command's section has its docstring, its options with their defaults, and its example. In a docstring, a paragraph
whose lines begin with "- term: text" is a list. Options that an earlier command of the group has described are only
named, with a link to that command.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final

from docs.tools.manual import link_citations
from docs.tools.pages import DOCS, fenced, paragraph
from raftctl.cli import registry
from raftctl.cli.command import COMMON_PARAMS, Command, Opt, Param
from raftctl.cli.help_screen import examples, paragraphs, spellings, usage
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

`docs/build` generates this page from the help of the commands."""

TIMEOUT: Final = Command("").timeout

COMMON: Final = f"""\
These options may also come before the command. Every command that connects to a cluster accepts `--timeout` and the
options that select a cluster. The timeout is {format_duration(TIMEOUT)}, unless the command lists another default."""

SHARED: Final = {
    "--dry-run": "Show what would happen, and [change nothing](conventions.md#changes).",
    "-y, --yes": "Do not ask for confirmation.",
    "--hex": "Keys, prefixes and values are in hexadecimal.",
}
"""Options that mean the same in many commands. The page describes them once, and names them in each synopsis."""

REPEATED_WORDS_MAX: Final = 16
"""Descriptions of up to so many words together are repeated, because a link would be hardly shorter."""

OPTION: Final = re.compile(r"(`[^`]*`)|((?<![\w-])--[a-z][a-z-]*[a-z])")
"""A code span, or an option outside of one."""


def page() -> str:
    """Return the page."""
    blocks = [INTRODUCTION, "## Commands", _overview(), "## Common options", COMMON]
    blocks.append("\n".join(map(option, COMMON_PARAMS)))
    blocks.append("A command accepts these options if its synopsis has them:")
    blocks.append("\n".join(f"- `{names}`: {text}" for names, text in SHARED.items()))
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
    own = [param for param in command.own_params if spellings(param) not in SHARED]
    links = []
    for other in earlier:
        described = set(map(option, other.own_params))
        shared = [param for param in own if isinstance(param.declaration, Opt) and option(param) in described]
        if sum(len(param.help.split()) for param in shared) > REPEATED_WORDS_MAX:
            own = [param for param in own if param not in shared]
            names = ", ".join(f"`{spellings(param)}`" for param in shared)
            links.append(paragraph(f"{names}: As in {_link(other.path, other.path)}.", "- "))
    items = [*map(option, own), *links]
    if command.timeout != TIMEOUT:
        items.append(f"- `--timeout DURATION`: Default: {format_duration(command.timeout)}.")
    return items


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
    shared = "".join(f" [{names.split()[-1]}]" for names in map(spellings, command.own_params) if names in SHARED)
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
    if (example := "\n".join(examples(command))) != f"raftctl {command.path}":
        yield fenced("sh", example)


def _prose(text: str, marker: str = "") -> str:
    return paragraph(link_citations(OPTION.sub(lambda found: found[1] or f"`{found[2]}`", text)), marker)
