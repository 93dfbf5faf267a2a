"""The typer application, built from the command table: it says what is wrong with a command line.

Its commands have the parameters of ours, but do nothing. So it is safe to pass it only a part of a line.
"""

import inspect
from collections.abc import Callable, Iterable, Sequence
from typing import Annotated, Any

import typer
from typer.core import TyperGroup
from typer.exceptions import TyperException

from raftctl.cli import registry
from raftctl.cli.command import Arg, Command, Param
from raftnode.cli_common.errors import EXIT_INTERRUPTED, UsageError
from raftnode.cli_common.usage import problem_text


class _Group(TyperGroup):
    """A group whose error names an unknown command with all its words, and has none of typer's suggestions."""

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        if self.get_command(ctx, args[0]) is None:
            name = " ".join([*ctx.command_path.split()[1:], args[0]])
            raise UsageError(f"no such command {name!r}", "nothing was done", f"see: {ctx.command_path} --help")
        return super().resolve_command(ctx, args)


def build(paths: Iterable[str]) -> typer.Typer:
    """Return the application with these commands and every group."""
    settings: dict[str, Any] = {
        "cls": _Group,
        "add_completion": False,
        "rich_markup_mode": None,
        "pretty_exceptions_enable": False,
        "context_settings": {"help_option_names": []},
    }
    app = typer.Typer(**settings)
    app.callback()(lambda: None)
    groups = {name: typer.Typer(**settings) for name in registry.GROUPS}
    for name, group in groups.items():
        app.add_typer(group, name=name)
    for path in paths:
        home, _, name = path.rpartition(" ")
        groups.get(home, app).command(name)(_callback(registry.load(path)))
    return app


def _callback(command: Command) -> Callable[..., None]:
    def callback(**_given: Any) -> None:
        pass

    parameters = [_parameter(param) for param in command.params]
    callback.__signature__ = inspect.Signature(parameters)  # type: ignore[attr-defined]  # typer reads it
    callback.__annotations__ = {p.name: p.annotation for p in parameters}
    return callback


def _parameter(param: Param) -> inspect.Parameter:
    annotation: Any = str | None
    default: Any = None
    if param.kind is bool:
        annotation, default = bool, param.default
    elif param.many:
        annotation, default = list[str] | None, None
    if param.required:
        annotation, default = list[str] if param.many else str, inspect.Parameter.empty
    return inspect.Parameter(
        param.name,
        inspect.Parameter.KEYWORD_ONLY,
        default=default,
        annotation=Annotated[annotation, _declared(param)],
    )


def _declared(param: Param) -> Any:
    declaration = param.declaration
    if isinstance(declaration, Arg):
        return typer.Argument(metavar=declaration.metavar)
    names = list(declaration.names)
    if declaration.negative:
        names[-1] += f"/{declaration.negative}"
    metavar = None if param.kind is bool else declaration.metavar
    return typer.Option(*names, metavar=metavar)


def usage_error(arguments: Sequence[str]) -> UsageError:
    """Return the error for a command line that has no known command, or that `parser.parse` has refused."""
    found = registry.find(arguments)
    # Loading the modules of all commands would take longer than loading typer.
    group = typer.main.get_command(build([found[0]] if found else []))
    try:
        # typer catches KeyboardInterrupt, and returns this exit code.
        if group.main(list(arguments), prog_name="raftctl", standalone_mode=False) == EXIT_INTERRUPTED:
            raise KeyboardInterrupt
    except UsageError as error:
        return error
    except TyperException as error:
        context = getattr(error, "ctx", None)
        path = context.command_path if context is not None else "raftctl"
        return UsageError(problem_text(error), "nothing was done", f"see: {path} --help")
    return UsageError("the command line is not valid", "nothing was done", "see: raftctl --help")
