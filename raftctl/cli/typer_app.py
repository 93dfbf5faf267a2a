"""The typer application, built from the command table: it explains mistakes, and suggests the right command."""

import inspect
from collections.abc import Callable, Iterable, Sequence
from typing import Annotated, Any, Final

import typer
from typer.core import TyperGroup
from typer.exceptions import TyperException

from raftctl.cli import registry
from raftctl.cli.command import Arg, Command, Param, RawValue
from raftctl.cli.parser import leading_options
from raftnode.cli_common.errors import EXIT_INTERRUPTED, UsageError
from raftnode.cli_common.text import nearest

_OTHER_GROUPS: Final = {"endpoint": "cluster", "node": "member", "peer": "member", "key": "kv", "event": "events"}
_OTHER_NAMES: Final = {
    "kv put": ("set", "write", "insert", "store", "update"),
    "kv get": ("read", "cat", "show"),
    "kv delete": ("del", "rm", "remove", "unset"),
    "kv list": ("ls", "keys", "scan", "range"),
    "kv cas": ("swap",),
    "kv txn": ("transaction", "multi", "batch"),
    "kv incr": ("inc", "increment"),
    "kv watch": ("subscribe", "follow", "tail"),
    "kv usage": ("du", "size"),
    "lease show": ("timetolive",),
    "kv history": ("versions", "revisions"),
    "kv export": ("dump",),
    "kv import": ("load",),
    "cluster init": ("create", "new"),
    "cluster up": ("start", "run"),
    "cluster down": ("stop",),
    "cluster list": ("ls", "members"),
    "member list": ("ls",),
    "member remove": ("rm", "delete", "del"),
    "member transfer": ("move-leader", "step-down", "switchover", "failover"),
    "snapshot save": ("create", "take", "backup"),
    "snapshot list": ("ls",),
    "snapshot inspect": ("status", "info", "show"),
    "log range": ("list", "ls", "show", "get"),
    "log tail": ("follow", "watch"),
    "events list": ("ls", "show"),
    "events tail": ("follow", "watch"),
    "bundle create": ("save", "make"),
    "context list": ("ls",),
    "context set": ("add", "create", "new"),
    "context delete": ("rm", "remove", "del"),
    "context use": ("switch", "select"),
    "config effective": ("show", "list", "get"),
}
"""The names of these commands in other tools."""


def command_meant(words: Sequence[str]) -> str | None:
    """Return the command or group that these words may mean, such as "kv put"; None if none is similar."""
    first, second = (*words[:2], "", "")[:2]
    group = _group(first)
    if group is None:
        if (found := _called(first, registry.COMMANDS)) is not None:
            return found
        found = nearest(first, [*registry.GROUPS, *(path for path in registry.COMMANDS if " " not in path)])
        if found not in registry.GROUPS:
            return found or _misspelled(first, registry.COMMANDS)
        group = found
    if not second or second.startswith("-"):
        return group
    own = [path for path in registry.COMMANDS if path.startswith(f"{group} ")]
    alone = second if second in registry.COMMANDS else None
    return _called(second, own) or alone or _misspelled(second, own) or _called(second, registry.COMMANDS)


def _group(word: str) -> str | None:
    one = word.removesuffix("s")
    return next((group for group in (word, one, _OTHER_GROUPS.get(one)) if group in registry.GROUPS), None)


def _called(verb: str, paths: Iterable[str]) -> str | None:
    """Return the first of these commands with this name, here or in other tools, those for settings last."""
    settings = ("context ", "config ")
    ordered = sorted(paths, key=lambda path: not path.startswith("kv "))
    for part in (
        [path for path in ordered if not path.startswith(settings)],
        [path for path in ordered if path.startswith(settings)],
    ):
        here = (path for path in part if path.split()[-1] == verb)
        elsewhere = (path for path in part if verb in _OTHER_NAMES.get(path, ()))
        if (found := next(here, None) or next(elsewhere, None)) is not None:
            return found
    return None


def _misspelled(verb: str, paths: Iterable[str]) -> str | None:
    found = nearest(verb, [path.split()[-1] for path in paths])
    return None if found is None else _called(found, paths)


class _UnknownCommand(Exception):
    """A word stands where a command's name must be. `path` is the command line before it."""

    def __init__(self, word: str, path: str) -> None:
        super().__init__(f"no such command {word!r}")
        self.path = path


class _Group(TyperGroup):
    """A group that raises _UnknownCommand, because typer's own error has the word only inside a sentence."""

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        if self.get_command(ctx, args[0]) is None:
            raise _UnknownCommand(args[0], ctx.command_path)
        return super().resolve_command(ctx, args)


def build(
    paths: Iterable[str], runner: Callable[[Command, dict[str, RawValue]], None], listed: Iterable[str] = ()
) -> typer.Typer:
    """Return the application with these commands and every group; `runner` runs a command.

    Commands in `listed` have only a name, to correct misspelled ones. They cannot run.
    """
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
    callbacks = {path: _callback(registry.load(path), runner) for path in paths} | dict.fromkeys(listed, _listed_only)
    for path, callback in callbacks.items():
        home, _, name = path.rpartition(" ")
        groups.get(home, app).command(name)(callback)
    return app


def _listed_only() -> None:
    raise AssertionError("a command line that runs a command begins with its name")


def concerned(arguments: Sequence[str]) -> tuple[list[str], list[str]]:
    """Return the commands that a command line may run, and those that the user may have meant.

    Loading the modules of all commands would take longer than loading typer.
    """
    if (found := registry.find(arguments)) is not None:
        return [found[0]], []
    named = {word for word in arguments if word in registry.GROUPS}
    paths = [path for path in registry.COMMANDS if " " not in path or path.split()[0] in named]
    # Typer also finds a command behind "--".
    return (paths, []) if "--" in arguments else ([], paths)


def _callback(command: Command, runner: Callable[[Command, dict[str, RawValue]], None]) -> Callable[..., None]:
    def callback(**given: Any) -> None:
        runner(command, {name: value for name, value in given.items() if value not in (None, [])})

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


def run_typer(arguments: Sequence[str], runner: Callable[[Command, dict[str, RawValue]], None]) -> None:
    """Run a command line through typer. Raises UsageError if it is invalid."""
    paths, listed = concerned(arguments)
    group = typer.main.get_command(build(paths, runner, listed))
    try:
        # typer catches KeyboardInterrupt, and returns this exit code.
        if group.main(list(arguments), prog_name="raftctl", standalone_mode=False) == EXIT_INTERRUPTED:
            raise KeyboardInterrupt
    except _UnknownCommand as error:
        what, path = str(error), error.path
        if (meant := command_meant(leading_options(arguments)[1])) is not None:
            what, path = f"{what}. Did you mean '{meant}'?", f"raftctl {meant}"
        raise UsageError(what, "nothing was done", f"see: {path} --help") from error
    except TyperException as error:
        context = getattr(error, "ctx", None)
        path = context.command_path if context is not None else "raftctl"
        describe = getattr(error, "format_message", None)
        message = str(describe()) if describe is not None else str(error)
        raise UsageError(
            message[:1].lower() + message[1:].rstrip("."), "nothing was done", f"see: {path} --help"
        ) from error
