"""The fast parser reads what typer reads, so typer can explain every line that it refuses."""

import re
from typing import Any

import pytest
import typer
from typer.exceptions import TyperException

from raftctl.cli import registry
from raftctl.cli.words import leading_options
from raftnode.cli_common.errors import UsageError
from raftnode.command_line import typer_app as app
from raftnode.command_line.command import Param
from raftnode.command_line.parser import fill_bare, parse
from tests.raftctl.conftest import Cli


def by_typer(path: str, words: list[str]) -> dict[str, Any]:
    """Return what typer makes of a command line. Raises TyperException."""
    command: Any = typer.main.get_command(app.build([registry.load(path)], registry.GROUPS))
    for name in path.split():
        command = command.commands[name]
    with command.make_context(path, list(words)) as context:
        given = {name: list(value) if isinstance(value, tuple) else value for name, value in context.params.items()}
    return registry.load(path).bind({name: value for name, value in given.items() if value not in (None, [])})


@pytest.mark.parametrize(
    ("line", "dropped"),
    [
        ("cluster init d --base-port 8001 --base-port 9001 --dry-run", "'--base-port 8001'"),
        ("cluster init d --no-tls --tls --dry-run", "--no-tls"),
        ("kv put k v --expected-revision 1 --expected-revision 2", "'--expected-revision 1'"),
    ],
)
def test_of_two_values_of_an_option_the_last_one_counts_and_the_other_is_named(
    cli: Cli, line: str, dropped: str
) -> None:
    """Scripts add options to replace others. What a typo drops was dropped in silence."""
    assert f"{dropped} is ignored" in cli(line).err


@pytest.mark.parametrize("options", ["-o name -o json", "--output=yaml -ojson", "--color always --color never -o json"])
def test_options_that_all_commands_have_are_replaced_in_silence(cli: Cli, options: str) -> None:
    """An alias may give them as defaults."""
    done = cli(f"context list {options}")
    assert (done.code, done.err) == (0, "")
    assert done.json == cli("context list -o json").json


@pytest.mark.parametrize(
    "line",
    [
        "kv get|key",
        "kv get|key --raw -o json",
        "kv get|-ojson key",
        "kv get|--output=json -- -key",
        "kv get|key --consistency local --timeout 1.5s -e a:1 -e b:2,c:3",
        "kv put|key value",
        "kv put|key --file -",
        "kv put|key -- --value",
        "kv put|key value --expected-revision 0",
        "kv put|key -",
        "kv incr|key --by -5",
        "status|",
        "status|-o json --color never",
        "status|--watch=5s",
        "wait|--leader --lag <10 --members 3",
        "wait|--timeout=2s --health healthy",
        "version|-o yaml",
        "completion|offer kv ge",
        "completion|bash",
        "cluster up|-f demo/cluster.toml --node n1 --node n2 --no-wait",
        "cluster up|--wait --cluster-file=x",
        "member remove|n4 -y --dry-run",
        "log range|1 20",
        "log tail|-f -n 3",
        "log tail|-fn 3",
        "log tail|-ffn3",
        "member remove|-ye a:1 n4",
        "kv get|--context -fn3 -- -fn3",
        "events list|--type member.*",
        "snapshot trigger|--all",
        "context set|prod -e a:1 --use",
        "cluster init|dir --nodes 5 --base-port 9000",
    ],
)
def test_both_parsers_read_a_command_line_the_same(line: str) -> None:
    """One table drives the fast path and typer."""
    path, _, rest = line.partition("|")
    words = rest.split()
    command = registry.load(path)
    raw = parse(command, words)
    assert raw is not None
    assert command.bind(raw) == by_typer(path, words)


@pytest.mark.parametrize(
    "line",
    [
        "kv get|",
        "kv get|a b",
        "kv get|a --bogus",
        "kv get|a --timeout",
        "kv get|a --raw=yes",
        "wait|--leader=x",
        "log diff|n1",
        "version|extra",
        "member add|n4",
        "kv get|a -x",
        "log tail|-fx",
        "log tail|-f-",
        "log tail|-fn",
    ],
)
def test_what_the_fast_path_does_not_understand_typer_refuses(line: str) -> None:
    """The fast path gives None, and typer says what is wrong."""
    path, _, rest = line.partition("|")
    assert parse(registry.load(path), rest.split()) is None
    with pytest.raises(TyperException):
        by_typer(path, rest.split())


NUMBERS = [
    (path, param) for path in registry.COMMANDS for param in registry.load(path).params if param.kind in (int, float)
]


@pytest.mark.parametrize(("path", "param"), NUMBERS, ids=lambda value: getattr(value, "name", value))
def test_every_number_has_bounds_that_its_error_names(path: str, param: Param) -> None:
    """Exit 2 instead of an OverflowError; the bounds themselves are taken."""
    above = str(max(2**63, param.declaration.bounds[1] + 1))
    for text in ("nan", "inf", "1e999", "1_0", "", above, str(2**64), "1" + "0" * 400, "9" * 5000, f"-{2**64}"):
        with pytest.raises(UsageError) as caught:
            param.convert(text)
        assert re.search("from -?[0-9]+ to [0-9]+|below [0-9]+ s", caught.value.why)
        assert len(caught.value.what) < 100
    if param.kind is int:
        for bound in param.declaration.bounds:
            assert param.convert(str(bound)) == bound


def test_a_bare_watch_gets_its_value() -> None:
    """`--watch` stands for `--watch=2s`, but not behind `--`."""
    status = registry.load("status")
    assert fill_bare(status, ["--watch", "-o", "json"]) == ["--watch=2s", "-o", "json"]
    assert fill_bare(status, ["--", "--watch"]) == ["--", "--watch"]


def test_common_options_may_stand_before_the_command() -> None:
    """As in other tools: raftctl -o json -e a:1 status."""
    assert leading_options(["-o", "json", "-ea:1", "--timeout=1s", "status", "-o", "x"]) == (
        ["-o", "json", "-ea:1", "--timeout=1s"],
        ["status", "-o", "x"],
    )
