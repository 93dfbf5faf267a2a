"""A command gets the cluster that its line names, or a usage error. So does a suggested command."""

import json
import random
from typing import Any

import pytest

from tests.raftctl.conftest import Cli

Runs = list[dict[str, Any]]

LINES = (
    "status --watch",
    "kv delete --prefix a/ --yes",
    "kv delete --prefix a/ -yojson",
    "kv put k v",
    "log tail -fn3",
    "member remove n4",
    "kv del k",
    "put k v",
    "membr list",
    "kv get k --rwa",
)
OPTIONS = (
    ("--context staging", "context", "staging"),
    ("--context=drill", "context", "drill"),
    ("-e 127.0.0.1:1", "endpoint", ("127.0.0.1:1",)),
    ("--cluster-id a", "cluster_id", "a"),
    ("--cluster-id=b", "cluster_id", "b"),
    ("--credentials pki/admin", "credentials", "pki/admin"),
    ("--timeout 9s", "timeout", 9.0),
)
"""Shared options as they are typed, each with its parameter and value."""


@pytest.fixture
def runs(monkeypatch: pytest.MonkeyPatch) -> Runs:
    """The values of each command that would have run."""
    found: Runs = []
    monkeypatch.setattr("raftctl.main.run_command", lambda _, values: found.append(values))
    return found


def random_line(rng: random.Random) -> tuple[str, dict[str, Any]]:
    """Return a line with shared options and separators at random places, and the last value of each option."""
    parts = rng.choice(LINES).split()
    meanings = {typed: (name, value) for typed, name, value in rng.sample(OPTIONS, rng.randint(1, 3))}
    for extra in [*["--"] * rng.randint(0, 3), *meanings]:
        parts.insert(rng.choice([0, len(parts), rng.randint(0, len(parts))]), extra)
    return " ".join(parts), dict(meanings[part] for part in parts if part in meanings)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_no_option_is_dropped_wherever_it_and_the_separators_stand(cli: Cli, runs: Runs, seed: int) -> None:
    rng = random.Random(seed)
    checked = set()
    for _ in range(100):
        line, expected = random_line(rng)
        runs.clear()
        done = cli(line)
        assert (done.code, len(runs)) in ((0, 1), (2, 0)), line
        for advice in done.advice:
            cli(advice)
        for values in runs:
            # After the command's own --, a word that looks like an option is an argument.
            if not str(values.get("member")).startswith("-"):
                assert {name: values[name] for name in expected} == expected, line
                checked.add(done.code)
    assert checked == {0, 2}, "both commands and suggestions were checked"


@pytest.mark.parametrize(
    ("line", "plain"),
    [
        ("-- kv delete --prefix a/ --yes", "kv delete --prefix a/ --yes"),
        ("kv -- delete k", "kv delete k"),
        ("-- kv -- put -- k --", "kv put -- k --"),
        ("-- -o json -- status --watch", "status -o json --watch=2s"),
        ("-- lock k -- job --context prod -- x", "lock k -- job --context prod -- x"),
        ("-- status --watch n1", "status n1 --watch=2s"),
        ("-- log tail -fn 3", "log tail -f -n 3"),
    ],
)
def test_a_separator_before_the_command_changes_nothing(cli: Cli, runs: Runs, line: str, plain: str) -> None:
    """A wrapper has this form: raftctl --context staging -- "$@"."""
    assert cli(f"--context staging {line}").code == cli(f"--context staging {plain}").code == 0
    assert runs[0] == runs[1]
    assert runs[0]["context"] == "staging"


def test_a_separator_before_the_command_changes_no_error(cli: Cli, runs: Runs) -> None:
    assert cli("-- lock -- job now").code == 125
    assert cli("-- doctor --check --bogus").code == 3
    assert json.loads(cli("kv -- get -o json").err)["code"] == "E_USAGE"
    assert not runs


def test_a_line_that_only_typer_accepts_is_not_run(cli: Cli, runs: Runs, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftctl.main.parse", lambda *_: None)
    assert (cli("kv delete k").code, runs) == (2, [])


@pytest.mark.parametrize("line", ["kv put -- k", "lock k -- job", "kv delete k --context", "-o json -- kv delete --"])
def test_help_runs_no_command(cli: Cli, runs: Runs, line: str) -> None:
    """At the end of these lines, --help would be a value."""
    assert "Usage: " in cli(f"help {line}").out
    assert not runs


@pytest.mark.parametrize(
    "line",
    [
        "--context prod kv del k --context staging",
        "--context prod del k --contxt=staging",
        "kv --context prod delete k -context staging",
        "--context prod kv --context staging delete k",
    ],
)
def test_a_suggestion_keeps_the_order_of_a_repeated_option(cli: Cli, line: str) -> None:
    """An alias may give the first value, and the last one counts."""
    assert cli(line).advice == ["kv delete k --context prod --context staging"]


def test_a_long_option_with_one_dash_does_not_ask_for_help(cli: Cli, runs: Runs) -> None:
    """Exit code 0 would mean that the cluster is healthy."""
    assert (cli("wait -health healthy").code, runs) == (2, [])
