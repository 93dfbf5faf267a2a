"""The raftctl commands in messages get the options that they need here, and can be pasted as they are shown."""

import shlex

import pytest

from raftctl.cli import registry
from raftctl.cli.context import CommandContext
from raftctl.main import report
from raftctl.output.shell_commands import wrap, wrap_advice, wrap_error
from raftctl.store.revisions import in_the_log
from raftnode.cli_common.advice import advise, advise_shell, render
from raftnode.cli_common.errors import NotFound
from tests.raftctl.conftest import Cli
from tests.support.fake_node import FakeCluster

COMMAND = "raftctl -e 10.0.0.1:7001,10.0.0.2:7001 member update 'a name' --address \"10.0.0.3:7001\" --dry-run"

KEYS = (
    "howto/raftctl status",
    "raftctl",
    "a; raftctl status",
    "it's; raftctl status",
    "x -e y",
    "-dash raftctl status",
    "grüße $(raftctl status) `raftctl top`",
    "esc\x1b' raftctl status",
)


def test_options_are_added_to_commands_and_not_to_the_text() -> None:
    advice = "not raftctl top; " + advise("read it", "kv get", "a; raftctl top") + advise("; or", "status -o wide")
    assert advice == "not raftctl top; read it: raftctl kv get 'a; raftctl top'; or: raftctl status -o wide"
    assert render(advice, lambda words: ("-x", *words)) == (
        "not raftctl top; read it: raftctl -x kv get 'a; raftctl top'; or: raftctl -x status -o wide"
    )


@pytest.mark.parametrize("key", ["it's raftctl status now", "it's raftctl tls renew n1 now"])
def test_a_key_that_looks_like_a_command_is_not_altered(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch, key: str
) -> None:
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    monkeypatch.setenv("COLUMNS", "300")
    assert cli("kv put", key, "v").code == 0
    missed = cli("kv get -e", cluster.endpoints, key[:-1], has_lookalike=True)
    assert f"did you mean '{key}'?" in missed.err
    assert f"raftctl -e {cluster.endpoints} kv list" in missed.err


@pytest.mark.parametrize("key", KEYS)
def test_a_printed_command_keeps_its_key(cluster: FakeCluster, cli: Cli, key: str) -> None:
    """The condition fails, and the command in the error finds the key, whatever stands in it."""
    endpoint = cluster.endpoints.split(",")[0]
    assert cli("kv put -e", endpoint, "--", key, "v").code == 0
    refused = cli("kv put --expected-revision 0 -e", endpoint, "--", key, "w", has_lookalike=True)
    command = refused.err.partition("read it again: ")[2].strip()
    assert command.startswith(f"raftctl -e {endpoint} kv get ")
    if key.isprintable():
        assert key in shlex.split(command)
        assert cli(command.removeprefix("raftctl ")).json["key"] == key


@pytest.mark.parametrize("width", range(30, 120, 7))
@pytest.mark.parametrize("inside", [False, True])
def test_a_wrapped_command_is_the_same_command(width: int, inside: bool) -> None:
    """Also if it stands in a sentence. Words stay whole at every width."""
    text, command = "the whole way, on the machine of n3: ", COMMAND
    advice = advise_shell(text.removesuffix(": "), command)
    lines = list(wrap_advice("- ", advice, width, "  ") if inside else wrap("- ", text, width, "  ", command=command))
    shown = "\n".join(lines)
    # A shell drops a backslash at the end of a line with that end.
    assert shlex.split(shown[shown.index("raftctl") :].replace("\\\n", "")) == shlex.split(COMMAND)
    assert all(len(line) <= width or len(line.split()) <= 2 for line in lines)
    assert shown.replace(" \\\n", " ").split() == f"- {text}{COMMAND}".split()


def test_a_command_in_a_plain_next_step_stays_on_one_line() -> None:
    command = "iconv -f UTF-16 -t UTF-8 'my keys.json'"
    lines = list(wrap_error(NotFound("no", "", f"convert it back: {command}"), 40))
    assert lines[1:] == ["  convert it back:", f"    {command}"]


def test_wrapping_keeps_the_blanks_in_a_key() -> None:
    assert list(wrap("", "there is no key 'a  b' at revision 7", 25)) == ["there is no key 'a  b' at", "revision 7"]


def test_a_missing_key_is_not_wrapped_like_a_command(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    monkeypatch.setattr("raftctl.main.terminal_width", lambda _: 60)
    report(NotFound("there is no key 'howto: raftctl status  twice'", "at revision 7", ""), as_json=False)
    assert [line.rstrip() for line in capsys.readouterr().err.splitlines()] == [
        "error: there is no key 'howto: raftctl status  twice'",
        "  [E_NOT_FOUND, exit 3]",
        "  at revision 7",
    ]


def test_a_key_that_looks_like_a_time_stays_on_a_terminal(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("_pytest.capture.CaptureIO.isatty", lambda _: True, raising=False)
    key, history = "2026-01-02T03:04:05.000Z", registry.load("kv history")
    CommandContext(history, history.bind({"key": key})).note(in_the_log(key.encode()))
    assert f"--key {key}\n" in capsys.readouterr().err


def test_lines_stay_whole_where_there_is_no_terminal() -> None:
    """And where they fit."""
    assert list(wrap("", "two  words", 0)) == list(wrap("", "two  words", 10)) == ["two  words"]


def test_a_suggested_key_is_not_wrapped_like_a_command(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    monkeypatch.setattr("raftctl.output.output.terminal_width", lambda _: 60)
    key = "howto: raftctl status  twice"
    assert cli("kv put", key, "v").code == 0
    missed = cli("kv get -e", cluster.endpoints, key[:-1], has_lookalike=True)
    assert f"did you mean '{key}'?" in missed.err
    *_, command = missed.err.replace("\\\n", "").partition("keys:")
    assert command.split() == ["raftctl", "-e", cluster.endpoints, "kv", "list", "--keys-only"]
