"""A command is a function whose annotated parameters declare its arguments and options.

    @command("kv get", connects=True)
    def get(ctx: CommandContext, key: Annotated[str, Arg("KEY", "The key.")], *,
            raw: Annotated[bool, Opt("--raw", "Write the bytes as they are.")] = False) -> None:
        '''Print a key's value.

        Example: raftctl kv get greeting
        '''

parser.py reads a command line by these parameters, and `Command.bind()` converts its texts to values. typer gets
the same parameters to explain a mistake (typer_app.py).
"""

import re
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import cached_property
from typing import Any, Final, NamedTuple, get_args, get_origin

from raftctl.output.text import duration
from raftnode.cli_common.errors import UsageError, linux_error
from raftnode.config.values import WHOLE_MAX, parse_whole
from raftnode.wire.files import expand_home

RawValue = str | bool | list[str]
"""A parameter as it was typed: a text, a flag, or all texts of a repeated option."""

SHOWN_MAX: Final = 40
"""How many characters of a wrong number an error shows."""

FILES: Final = ("FILE", "DIR", "SNAPSHOT", "A", "B")
"""The metavars of parameters that are, or may be, files."""

FORMATS: Final = ("table", "wide", "json", "jsonl", "yaml", "name")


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
            return expand_home(text)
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


class Command:
    """A command. `path` is its words; `connects`: it talks to a cluster; `timed`: it has --timeout without that.

    `timeout` is the default of --timeout, in seconds. `from_bundle`: it can read from a bundle. `from_file`: it finds
    the nodes in the cluster file if nothing else names any. `runs_nodes`: it starts or stops nodes on this machine.
    """

    function: Callable[..., None]

    def __init__(
        self,
        path: str,
        *,
        connects: bool = False,
        from_bundle: bool = False,
        from_file: bool = False,
        runs_nodes: bool = False,
        timed: bool = False,
        prints: bool = True,
        timeout: float = 5.0,
    ) -> None:
        self.path = path
        self.connects = connects
        self.from_bundle = from_bundle
        self.from_file = from_file
        self.runs_nodes = runs_nodes
        self.timed = timed
        self.prints = prints
        self.timeout = timeout

    def __call__(self, function: Callable[..., None]) -> Command:
        """Decorate the command's function. It is called with a CommandContext, and its parameters by name."""
        self.function = function
        return self

    @cached_property
    def own_params(self) -> tuple[Param, ...]:
        """The function's own parameters."""
        return tuple(_read_params(self.function))

    @property
    def shown_params(self) -> tuple[Param, ...]:
        """The function's own parameters that the help and the manual describe."""
        return tuple(param for param in self.own_params if param.declaration.help)

    @cached_property
    def common_params(self) -> tuple[Param, ...]:
        """The parameters that commands have in common; their values are in the CommandContext."""
        connect = CONNECT_PARAMS if self.connects else ()
        bundle = (BUNDLE_PARAM,) if self.from_bundle else ()
        timeout = (TIMEOUT_PARAM,) if self.connects or self.timed else ()
        return (*connect, *bundle, *timeout, *(PRINT_PARAMS if self.prints else PRINT_PARAMS[1:]))

    @property
    def params(self) -> tuple[Param, ...]:
        """Every parameter, the common ones last."""
        return (*self.own_params, *self.common_params)

    @property
    def runs_program(self) -> bool:
        """Whether the command can run a program."""
        return any(param.is_program for param in self.own_params)

    def bind(self, raw: Mapping[str, RawValue]) -> dict[str, Any]:
        """Return every parameter's value, defaults included. Raises UsageError."""
        return {p.name: p.convert(raw[p.name]) if p.name in raw else p.default for p in self.params}


command = Command
"""Turns the function below it into a command."""


def _read_params(function: Callable[..., None]) -> list[Param]:
    function = getattr(function, "__wrapped__", function)
    code = function.__code__
    names = code.co_varnames[1 : code.co_argcount + code.co_kwonlyargcount]
    positional = code.co_varnames[: code.co_argcount]
    defaults = dict(zip(reversed(positional), reversed(function.__defaults__ or ()), strict=False))
    defaults |= function.__kwdefaults__ or {}
    params = []
    for name in names:
        annotated, declaration = get_args(function.__annotations__[name])
        many = get_origin(annotated) is tuple
        parts = [part for part in get_args(annotated) if part not in (type(None), Ellipsis)]
        kind = parts[0] if parts else annotated
        params.append(Param(name, declaration, kind, name not in defaults, many, defaults.get(name)))
    return params


ENDPOINT_FLAGS: Final = "-e/--endpoints/--endpoint"
"""The plural is etcdctl's spelling. Messages use the last one."""

CREDENTIALS: Final = Opt("--credentials", "The directory with your TLS files.", "DIR")

CONNECT_PARAMS: Final = (
    Param(
        "endpoint",
        Opt(ENDPOINT_FLAGS, "A node to ask. May be repeated or comma-separated.", "HOST:PORT"),
        str,
        many=True,
        default=(),
    ),
    Param("context", Opt("--context", "The saved context to use.", "CONTEXT"), str),
    Param("cluster_id", Opt("--cluster-id", "Talk to this cluster only.", "ID"), str),
    Param("credentials", CREDENTIALS, str),
)

BUNDLE_PARAM: Final = Param("bundle", Opt("--bundle", "Read this bundle instead of asking nodes.", "FILE"), str)

TIMEOUT_PARAM: Final = Param(
    "timeout", Opt("--timeout", "The command's time limit.", "DURATION", convert=duration), float
)

PRINT_PARAMS: Final = (
    Param("output", Opt("-o/--output", "Output format.", "FORMAT", FORMATS), str),
    Param(
        "color",
        Opt(
            "--color",
            "When to use color. Every color is also spelled out as a word.",
            "WHEN",
            ("auto", "always", "never"),
        ),
        str,
        default="auto",
    ),
)

COMMON_PARAMS: Final = (*CONNECT_PARAMS, BUNDLE_PARAM, TIMEOUT_PARAM, *PRINT_PARAMS)


_NO_NODE: Final = "a bundle contains recorded responses, so no node is contacted"
_NO_NEWS: Final = "nothing in a bundle changes"
_OTHER_FILES: Final = "a command reads only one source"

EXCLUDED: Final = {
    "endpoint": _NO_NODE,
    "context": _NO_NODE,
    "cluster_id": _NO_NODE,
    "credentials": _NO_NODE,
    "data_dir": _OTHER_FILES,
    "pki": _OTHER_FILES,
    "watch": _NO_NEWS,
    "follow": _NO_NEWS,
}
"""The parameters that cannot be used with --bundle, each with the reason."""


def check_bundle_option(command: Command, values: Mapping[str, Any]) -> None:
    """Raise UsageError if an option cannot be used with --bundle."""
    if values.get(BUNDLE_PARAM.name) is None:
        return
    for param in command.params:
        if param.name in EXCLUDED and values[param.name] != param.default:
            name = param.declaration.names[-1]  # type: ignore[union-attr]  # all of them are options
            raise UsageError(
                f"--bundle and {name} cannot be used together", EXCLUDED[param.name], "use only one of them"
            )


def check_system(command: Command, raw: Mapping[str, RawValue]) -> None:
    """Raise UsageError if the command would start or stop processes on a system other than Linux."""
    if sys.platform == "linux":
        return
    advice = "run it on a Linux machine, or in a Linux container"
    if command.runs_nodes:
        raise linux_error(command.path, "it starts or stops nodes on this machine, and a node needs Linux", advice)
    if any(param.is_program and raw.get(param.name) for param in command.own_params):
        why = "on this system, raftctl cannot find and stop all processes of the program"
        raise linux_error(f"{command.path} with a COMMAND", why, advice)


def explain_bundle_option(command: Command, words: Sequence[str], error: UsageError) -> None:
    """If the mistake is --bundle with a command that cannot read bundles, say so in the error."""
    options = words[: words.index("--")] if "--" in words else words
    if command.connects and not command.from_bundle and any(w.partition("=")[0] == "--bundle" for w in options):
        error.what = f"{command.path} does not take --bundle"
        error.why = "it needs the running cluster, and a bundle is read-only"
