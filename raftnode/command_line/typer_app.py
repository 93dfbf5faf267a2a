"""The typer application, built from a program's commands: it says what is wrong with a command line.

Its commands have the parameters of ours, but do nothing. So it is safe to pass it only a part of a line.
"""

import inspect
from collections.abc import Callable, Iterable, Sequence
from typing import Annotated, Any

import typer
from typer.core import TyperGroup
from typer.exceptions import TyperException

from raftnode.cli_common.errors import EXIT_INTERRUPTED, UsageError
from raftnode.command_line.command import Arg, BaseCommand, Param


class _Group(TyperGroup):
    """A group whose error names an unknown command with all its words, and has none of typer's suggestions."""

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        if self.get_command(ctx, args[0]) is None:
            name = " ".join([*ctx.command_path.split()[1:], args[0]])
            raise UsageError(f"no such command {name!r}", "nothing was done", f"see: {ctx.command_path} --help")
        return super().resolve_command(ctx, args)


def build(commands: Iterable[BaseCommand], group_names: Iterable[str]) -> typer.Typer:
    """Return the application with these commands and groups."""
    settings: dict[str, Any] = {
        "cls": _Group,
        "add_completion": False,
        "rich_markup_mode": None,
        "pretty_exceptions_enable": False,
        "context_settings": {"help_option_names": []},
    }
    app = typer.Typer(**settings)
    app.callback()(lambda: None)
    groups = {name: typer.Typer(**settings) for name in group_names}
    for name, group in groups.items():
        app.add_typer(group, name=name)
    for command in commands:
        home, _, name = command.path.rpartition(" ")
        groups.get(home, app).command(name)(_callback(command))
    return app


def _callback(command: BaseCommand) -> Callable[..., None]:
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


def usage_error(program: str, groups: Iterable[str], arguments: Sequence[str], *commands: BaseCommand) -> UsageError:
    """Return the error for a command line that has no known command, or that `parser.parse` has refused.

    raftctl passes only the command that the line names, because loading all takes longer than loading typer.
    """
    group = typer.main.get_command(build(commands, groups))
    try:
        # typer catches KeyboardInterrupt, and returns this exit code.
        if group.main(list(arguments), prog_name=program, standalone_mode=False) == EXIT_INTERRUPTED:
            raise KeyboardInterrupt
    except UsageError as error:
        return error
    except TyperException as error:
        context = getattr(error, "ctx", None)
        path = context.command_path if context is not None else program
        return UsageError(_problem_text(error), "nothing was done", f"see: {path} --help")
    return UsageError("the command line is not valid", "nothing was done", f"see: {program} --help")


def _problem_text(error: TyperException) -> str:
    """Return what is wrong with a command line, without typer's similar options: most of them mean something else."""
    describe = getattr(error, "format_message", None)
    message = str(error if describe is None or getattr(error, "possibilities", None) else describe())
    return message[:1].lower() + message[1:].rstrip(".")
