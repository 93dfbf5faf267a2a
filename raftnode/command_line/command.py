"""A command is a function whose annotated parameters declare its arguments and options.

    @command("kv get", connects=True)
    def get(ctx: CommandContext, key: Annotated[str, Arg("KEY", "The key.")], *,
            raw: Annotated[bool, Opt("--raw", "Write the bytes as they are.")] = False) -> None:
        '''Print a key's value.

        Example: raftctl kv get greeting
        '''

parser.py reads a command line by these parameters, and `BaseCommand.bind()` converts its texts to values. typer gets
the same parameters to explain a mistake (typer_app.py).
"""

import re
from collections.abc import Callable, Mapping
from functools import cached_property
from typing import Annotated, Any, ClassVar, Final, NamedTuple, Self, get_args, get_origin

from raftnode.cli_common.errors import UsageError
from raftnode.config.values import WHOLE_MAX, parse_whole
from raftnode.wire.files import expand_home

RawValue = str | bool | list[str]
"""A parameter as it was typed: a text, a flag, or all texts of a repeated option."""

SHOWN_MAX: Final = 40
"""How many characters of a wrong number an error shows."""

FILES: Final = ("FILE", "DIR", "SNAPSHOT", "A", "B")
"""The metavars of parameters that are, or may be, files."""

Bounds = tuple[int, int]
"""The least and the greatest value of a whole number."""


class Arg(NamedTuple):
    """A positional argument. `is_program`: it is the second and last one, a program to run that follows `--`.

    `default_text`, `convert` and `too_low` are as in `Opt`. The `internal` choices are for our own scripts: they are
    accepted, but never shown. An argument without `help` is not shown either.
    """

    metavar: str
    help: str
    choices: tuple[str, ...] = ()
    bounds: Bounds = (0, WHOLE_MAX)
    is_program: bool = False
    default_text: str = ""
    internal: tuple[str, ...] = ()
    convert: Callable[[str], Any] | None = None
    too_low: str = ""


class Opt(NamedTuple):
    """An option. `flags` is like "-e/--endpoint"; `negative` turns off a flag that is on by default.

    `bare` is the value of the option if it is given without one (`--watch` means `--watch=2s`). `once`: a second value
    is an error. Otherwise the last value counts. `default_text` describes a default that the command finds at run time.
    If --help does not fit on a screen, it only names the `minor` options. `too_low` is the advice for a number below
    the `bounds`.
    """

    flags: str
    help: str
    metavar: str = "TEXT"
    choices: tuple[str, ...] = ()
    negative: str = ""
    bare: str = ""
    convert: Callable[[str], Any] | None = None
    bounds: Bounds = (0, WHOLE_MAX)
    once: bool = False
    default_text: str = ""
    minor: bool = False
    too_low: str = ""

    @property
    def names(self) -> list[str]:
        """Every spelling, without the negative one."""
        return self.flags.split("/")


class Param(NamedTuple):
    """One parameter of a command: its declaration, and what its annotation says."""

    name: str
    declaration: Arg | Opt
    kind: type
    required: bool = False
    many: bool = False
    default: Any = None

    @property
    def help(self) -> str:
        """What the parameter is for, and which values it takes."""
        text = self.declaration.help
        least, most = self.declaration.bounds
        if self.unnamed_choices:
            text += f" One of: {', '.join(self.unnamed_choices)}."
        elif self.kind is int and most < WHOLE_MAX:
            text += f" From {least} to {most}."
        return text

    @property
    def unnamed_choices(self) -> tuple[str, ...]:
        """The choices to append to the help text; none if the text already lists them."""
        choices = self.declaration.choices
        return () if ", ".join(choices) in self.declaration.help else choices

    @property
    def is_program(self) -> bool:
        """Whether its words are a program to run, and the program's arguments."""
        return isinstance(self.declaration, Arg) and self.declaration.is_program

    def convert(self, value: RawValue) -> Any:
        """Return the value that the function gets. Raises UsageError."""
        if isinstance(value, bool):
            return value
        if isinstance(value, list):
            # This -- is the second one: the first comes before an argument that begins with a dash.
            return tuple(map(self._convert_one, value[1:] if self.is_program and value[:1] == ["--"] else value))
        return self._convert_one(value)

    def _convert_one(self, text: str) -> Any:
        declaration = self.declaration
        label = declaration.metavar if isinstance(declaration, Arg) else declaration.names[-1]
        is_internal = isinstance(declaration, Arg) and text in declaration.internal
        if declaration.choices and text not in declaration.choices and not is_internal:
            raise UsageError(
                f"{label} cannot be {text!r}",
                "it is not one of the choices",
                f"use one of {', '.join(declaration.choices)}",
            )
        if declaration.convert is not None:
            return declaration.convert(text)
        if declaration.metavar in FILES:
            return self.kind(expand_home(text))
        if self.kind is int:
            return whole_number(label, text, declaration.bounds, declaration.too_low)
        return text


def whole_number(label: str, text: str, bounds: Bounds, too_low: str = "") -> int:
    """Return the number that was typed for `label`. Raises UsageError. `too_low` is as in `Opt`."""
    least, most = bounds
    try:
        return parse_whole(text, least, most)
    except ValueError as error:
        if not re.fullmatch(r"[+-]?[0-9]+", text):
            advice = "use digits only"
        elif float(text) <= least:  # int() refuses thousands of digits.
            advice = too_low or f"use {least} or more"
        else:
            advice = f"use {most} or less"
        shown = text if len(text) <= SHOWN_MAX else f"{text[:SHOWN_MAX]}..."
        raise UsageError(f"{label} cannot be {shown!r}", f"it {error}", advice) from None


class BaseCommand:
    """A command, whose words are `path`. Each program has a subclass."""

    program: ClassVar[str]
    manual: ClassVar[str]
    """The last line of --help."""
    help_paragraphs: ClassVar[int | None] = None
    """How many paragraphs of the function's docstring --help shows; None: all."""

    function: Callable[..., Any]

    def __init__(self, path: str) -> None:
        self.path = path

    def __call__(self, function: Callable[..., Any]) -> Self:
        """Decorate the command's function. It is called with its parameters by name."""
        self.function = function
        return self

    @cached_property
    def own_params(self) -> tuple[Param, ...]:
        """The parameters that the function declares."""
        return tuple(_read_params(self.function))

    @property
    def shown_params(self) -> tuple[Param, ...]:
        """The function's own parameters that the help and the manual describe."""
        return tuple(param for param in self.own_params if param.declaration.help)

    @cached_property
    def common_params(self) -> tuple[Param, ...]:
        """The parameters that the program's commands have in common. The function does not get them."""
        return ()

    @property
    def params(self) -> tuple[Param, ...]:
        """Every parameter, the common ones last."""
        return (*self.own_params, *self.common_params)

    def shown_default(self, param: Param) -> Any:
        """Return the default that --help shows for a parameter."""
        return param.declaration.default_text or param.default

    def bind(self, raw: Mapping[str, RawValue]) -> dict[str, Any]:
        """Return every parameter's value, defaults included. Raises UsageError."""
        return {p.name: p.convert(raw[p.name]) if p.name in raw else p.default for p in self.params}


def _read_params(function: Callable[..., Any]) -> list[Param]:
    function = getattr(function, "__wrapped__", function)
    code = function.__code__
    positional = code.co_varnames[: code.co_argcount]
    defaults = dict(zip(reversed(positional), reversed(function.__defaults__ or ()), strict=False))
    defaults |= function.__kwdefaults__ or {}
    params = []
    for name, annotation in function.__annotations__.items():
        if get_origin(annotation) is not Annotated:
            continue
        annotated, declaration = get_args(annotation)
        many = get_origin(annotated) is tuple
        parts = [part for part in get_args(annotated) if part not in (type(None), Ellipsis)]
        kind = parts[0] if parts else annotated
        params.append(Param(name, declaration, kind, name not in defaults, many, defaults.get(name)))
    return params
