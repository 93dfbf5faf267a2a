"""The text of a command's `--help`, which fits on one screen if it can. The manual page has the details."""

import ast
import inspect
import re
import textwrap
from collections.abc import Iterator, Sequence
from typing import Final

from raftnode.command_line.command import Arg, BaseCommand, Opt, Param
from raftnode.command_line.parser import sort_words
from raftnode.config.values import format_duration

WIDTH: Final = 80
INDENT: Final = "  "
NO_BREAK: Final = "\N{NO-BREAK SPACE}"
HEIGHT: Final = 23
"""The lines of a terminal, without the line of the next prompt."""

NAMES_MAX: Final = 30
"""The greatest width of the column of names. The text of a longer name starts on the next line."""

HELP: Final = Param("help", Opt("-h/--help", "Show this help."), bool, default=False)


def asks_for_help(params: Sequence[Param], arguments: Sequence[str]) -> bool:
    """Return whether -h or --help is an option among these words, and not the value of another."""
    return HELP.name in sort_words((*params, HELP), arguments).raw


def command_help(command: BaseCommand) -> str:
    """Return what a command does, its example, and its options with their defaults.

    Common and minor options are explained only if there is room.
    """
    first, *more = (line for example in examples(command) for line in _continued(example))
    head = [
        f"Usage: {usage(command)}",
        *(line for text in paragraphs(command)[: command.help_paragraphs] for line in ("", *_wrapped(text))),
        f"{INDENT}Example: {first}",
        *(f"{INDENT}         {line}" for line in more),
        "",
    ]
    common = (*command.common_params, HELP)
    minor = [param for param in command.own_params if isinstance(param.declaration, Opt) and param.declaration.minor]
    for named in ((), common, (*minor, *common)):
        names = ", ".join((spellings(param) + _default(command, param)).replace(" ", NO_BREAK) for param in named)
        others = _wrapped(names)
        table = columns(_rows(command, [param for param in (*command.shown_params, *common) if param not in named]))
        lines = [*head, *table, *(line.replace(NO_BREAK, " ") for line in others), command.manual]
        if len(lines) <= HEIGHT:
            break
    return "\n".join(lines) + "\n"


def _wrapped(text: str) -> list[str]:
    text = text.replace("\n", " ")
    return textwrap.wrap(text, WIDTH, initial_indent=INDENT, subsequent_indent=INDENT, break_on_hyphens=False)


def usage(command: BaseCommand) -> str:
    """Return a command with its arguments and its required options."""
    return " ".join([command.program, command.path, *filter(None, map(_place, command.shown_params)), "[OPTIONS]"])


def docstring(command: BaseCommand) -> str:
    """Return the docstring of a command's function. `python -OO` drops docstrings, so then the source is read."""
    if (text := inspect.getdoc(command.function)) is not None:
        return text
    # ast.parse() would drop them too.
    module = compile(inspect.getsource(command.function), command.path, "exec", ast.PyCF_ONLY_AST, optimize=0)
    (function,) = ast.iter_child_nodes(module)
    assert isinstance(function, ast.FunctionDef), f"{command.path} is a function"
    return ast.get_docstring(function) or ""


def paragraphs(command: BaseCommand) -> list[str]:
    """Return the docstring's paragraphs without the example, with their line breaks."""
    text = docstring(command).partition("Example: ")[0]
    return [paragraph for paragraph in text.strip().split("\n\n") if paragraph]


def examples(command: BaseCommand) -> list[str]:
    """Return the command lines of the example."""
    return [line.strip() for line in docstring(command).partition("Example: ")[2].splitlines()]


def _continued(example: str) -> Iterator[str]:
    """Give a command line in lines that fit. All but the last end with a backslash."""
    room = WIDTH - len(f"{INDENT}Example: ")
    *lines, last = (
        [example]
        if len(example) <= room
        else textwrap.wrap(example, room - 2, break_long_words=False, break_on_hyphens=False)
    )
    yield from (f"{line} \\" for line in lines)
    yield last


def _place(param: Param) -> str:
    """Return a parameter's text in the usage line; empty for options that are not required."""
    if isinstance(param.declaration, Opt):
        return f"{param.declaration.names[0]} {param.declaration.metavar}" if param.required else ""
    word = param.declaration.metavar + ("..." if param.many else "")
    return word if param.required else f"[{word}]"


def spellings(param: Param) -> str:
    """Return how a parameter is typed, such as "-o, --output FORMAT"."""
    declaration = param.declaration
    if isinstance(declaration, Arg):
        return declaration.metavar
    names = ", ".join([*declaration.names, *filter(None, [declaration.negative])])
    if param.kind is bool:
        return names
    return f"{names}[={declaration.metavar}]" if declaration.bare else f"{names} {declaration.metavar}"


def short_help(param: Param) -> str:
    """Return the first sentence of a parameter's help, and its choices."""
    text = re.split(r"[.;](?: |$)", param.declaration.help, maxsplit=1)[0]
    return text + (f": {', '.join(param.unnamed_choices)}" if param.unnamed_choices else "")


def _default(command: BaseCommand, param: Param) -> str:
    """Return a parameter's default in brackets, after a space; empty if it has none, or is a flag."""
    default = command.shown_default(param)
    if isinstance(default, bool) or default in (None, (), ""):
        return ""
    return f" [{format_duration(default) if isinstance(default, float) else default}]"


def _rows(command: BaseCommand, params: Sequence[Param]) -> list[tuple[str, str]]:
    return [(spellings(param), short_help(param) + _default(command, param)) for param in params]


def columns(rows: Sequence[tuple[str, str]]) -> Iterator[str]:
    """Give the lines of two columns, and an empty one."""
    width = max(len(names) for names, _ in rows if len(names) <= NAMES_MAX)
    for names, text in rows:
        if len(names) > width:
            yield f"{INDENT}{names}"
        first, *rest = textwrap.wrap(text, WIDTH - width - 4)
        yield f"{INDENT}{names if len(names) <= width else '':{width}}  {first}"
        yield from (f"{INDENT}{'':{width}}  {line}" for line in rest)
    yield ""
