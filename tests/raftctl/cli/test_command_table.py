"""The command table, the commands' functions and the help agree."""

import inspect
import re
import shlex

import pytest

from raftctl.cli import command_lists, registry
from raftctl.main import run
from raftnode.cli_common.errors import UsageError
from raftnode.command_line import help_screen
from raftnode.command_line.command import Opt
from raftnode.command_line.parser import sort_words

ALL = sorted(registry.COMMANDS)


@pytest.mark.parametrize("path", ALL)
def test_every_function_takes_what_its_table_says(path: str) -> None:
    """Each parameter is annotated; a wrong value is a usage error, never a traceback."""
    command = registry.load(path)
    assert command.path == path
    names = list(inspect.signature(command.function).parameters)[1:]
    assert names == [p.name for p in command.own_params]
    for param in command.params:
        if param.declaration.choices:
            with pytest.raises(UsageError):
                param.convert("not a choice")


@pytest.mark.parametrize("path", ALL)
def test_the_help_of_every_command_fits_on_one_screen(path: str) -> None:
    """What it does in at most three lines, its example, which can be pasted, and all options with their defaults."""
    command = registry.load(path)
    shown = help_screen.command_help(command)
    lines = shown.splitlines()
    assert len(lines) <= 23
    assert max(map(len, lines)) <= 80
    text, _, rest = shown.partition("  Example: ")
    assert 1 <= len(text.splitlines()[2:]) <= 3
    pasted = shlex.split(rest.partition("\n\n")[0].replace("\\\n", ""))
    assert pasted == shlex.split(" ".join(help_screen.examples(command)))
    assert f"raftctl {path}" in " ".join(pasted)
    for param in (*command.shown_params, *command.common_params):
        names = param.declaration.names if isinstance(param.declaration, Opt) else [param.declaration.metavar]
        assert all(re.search(rf"(?<!\S){re.escape(name)}(?![\w-])", shown) for name in names), names
        if not isinstance(param.default, bool) and param.default not in (None, (), ""):
            default = f"{param.default:g}s" if param.kind is float else param.default
            assert f"[{default}]" in " ".join(shown.split())
    assert lines[-1] == "The whole manual: man raftctl"


@pytest.mark.parametrize("group", ["", *sorted(registry.GROUPS)])
def test_a_list_of_commands_fits_on_one_screen(group: str, capsys: pytest.CaptureFixture[str]) -> None:
    """Each command's summary takes one line."""
    assert run([*group.split(), "--help"]) == 0
    shown = capsys.readouterr().out
    assert len(shown.splitlines()) <= (23 if group else 28)
    # Scripts find the options and the commands by these lines.
    assert "\n  -h, --help  " in shown.partition("\nCommands:\n")[0]
    assert "\nCommands:\n" in shown
    assert max(map(len, shown.splitlines())) <= 80
    rows = [line.split(maxsplit=1) for line in shown.splitlines()]
    for path, entry in registry.COMMANDS.items():
        head, _, name = path.rpartition(" ")
        if head == group:
            assert [name, entry.summary] in rows


@pytest.mark.parametrize("group", ["", *sorted(registry.GROUPS)])
def test_a_missing_command_and_all_choices_fit_on_one_screen(group: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(group.split()) == 2
    shown = capsys.readouterr().err
    assert len(shown.splitlines()) <= 23
    assert max(map(len, shown.splitlines())) <= 80
    names = {path.removeprefix(group).split()[0] for path in registry.COMMANDS if group in ("", path.split()[0])}
    table = shown.partition("Commands:")[2].partition("error:")[0]
    without_summaries = re.sub(r"[A-Z].*", "", table)
    assert sorted(without_summaries.replace(",", "").split()) == sorted(names)


def test_the_help_of_log_range_names_the_method_of_the_core_and_explains_where() -> None:
    shown = help_screen.command_help(registry.load("log range"))
    assert "log_entries_range" in shown
    assert re.search(r"--where KIND  .*kind=noop", shown)


def test_the_first_help_begins_with_the_commands_that_inspect_a_cluster() -> None:
    names = [line.split()[0] for line in command_lists.group_help("").partition("Commands:\n")[2].splitlines()]
    assert names[:9] == ["status", "top", "clients", "doctor", "member", "log", "snapshot", "events", "cluster"]
    assert sorted(names) == sorted({path.split()[0] for path in registry.COMMANDS})


def test_the_first_help_says_how_to_name_a_cluster(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["--help"]) == 0
    shown = capsys.readouterr().out
    assert all(way in shown for way in ("-e HOST:PORT", "--context", "RAFTCTL_ENDPOINTS"))


@pytest.mark.parametrize("path", ALL)
def test_endpoints_is_accepted_wherever_endpoint_is(path: str) -> None:
    for param in registry.load(path).params:
        if param.name == "endpoint":
            assert sort_words([param], ["--endpoints=a:1", "--endpoint", "b:2"]).raw == {"endpoint": ["a:1", "b:2"]}
