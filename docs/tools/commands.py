"""The reference of raftctl, from the command table.

A command's section has its docstring, its options with their defaults, and its example. In a docstring, a paragraph
whose lines begin with "- term: text" is a list.
"""

import re
from collections.abc import Iterator
from typing import Final

from docs.tools.manual import link_citations
from docs.tools.pages import DOCS, anchors, fenced, paragraph
from raftctl.cli import registry
from raftctl.cli.command import COMMON_PARAMS, Command, Param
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

COMMON: Final = """\
These options may also come before the command. Every command that connects to a cluster accepts the options that
select a cluster."""

OPTION: Final = re.compile(r"(`[^`]*`)|((?<![\w-])--[a-z][a-z-]*[a-z])")
"""A code span, or an option outside of one."""


def page() -> str:
    """Return the page."""
    blocks = [INTRODUCTION, "## Commands", _overview(), "## Common options", COMMON]
    blocks.append("\n".join(map(option, COMMON_PARAMS)))
    for group in ("", *registry.GROUPS):
        blocks += [f"## raftctl {group}", f"{registry.GROUPS[group]}."] if group else ["## Top-level commands"]
        for path in _paths(group):
            blocks += _command(registry.load(path))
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


def _overview() -> str:
    paths = [path for group in ("", *registry.GROUPS) for path in _paths(group)]
    rows = (
        f"| [`raftctl {path}`](#{anchor}) | {registry.COMMANDS[path].summary} |"
        for path, anchor in zip(paths, anchors([f"raftctl {path}" for path in paths]), strict=True)
    )
    return "\n".join(["| Command | Purpose |", "| --- | --- |", *rows])


def _command(command: Command) -> Iterator[str]:
    yield f"### raftctl {command.path}"
    yield fenced("text", usage(command))
    for text in paragraphs(command):
        items = list_items(text)
        yield "\n".join(_prose(f"`{term}`: {meaning}", "- ") for term, meaning in items) if items else _prose(text)
    options = [option(param) for param in command.own_params]
    if command.connects or command.timed:
        options.append(f"- `--timeout DURATION`: Default: {format_duration(command.timeout)}.")
    if options:
        yield from ("Arguments and options:", "\n".join(options))
    yield from ("Example:", fenced("sh", "\n".join(examples(command))))


def _prose(text: str, marker: str = "") -> str:
    return paragraph(link_citations(OPTION.sub(lambda found: found[1] or f"`{found[2]}`", text)), marker)
