"""On a terminal, each command of an advice has its own line. A pipe and JSON get the advice as one sentence."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from raftctl.cluster.problems import Problem
from raftctl.diagnosis.findings import Finding, Severity
from raftctl.diagnosis.remedies import Embedded, Target
from raftctl.main import report
from raftctl.output.shell_commands import wrap_error, wrap_message
from raftnode import main as raftnode_main
from raftnode.cli_common.advice import ShellCommand, advise, completed, join, raftctl, split_commands
from raftnode.cli_common.errors import NotFound
from tests.provisioning.helpers import lost, peer_record
from tests.raftctl.conftest import Cli
from tests.support.fake_node import FakeCluster

ENDPOINTS = "127.0.0.1:1,127.0.0.1:2"
WAY_BACK = (
    "first start n2: raftctl cluster up -f cluster.toml --node n2; then bring it back as a new member: "
    "put its certificate into data/n3/tls (on the machine that has the CA: raftctl tls node n3); "
    f"then: raftctl member remove n3 --yes --keep-certificate -e {ENDPOINTS} --credentials data/n3/tls; "
    f"then: raftnode join --cluster {ENDPOINTS} --name n3 --address 127.0.0.1:3 --data-dir data/n3"
)

WAY_BACK_LINES = [
    "  first start n2:",
    "    raftctl cluster up -f cluster.toml --node n2",
    "  then bring it back as a new member: put its certificate into data/n3/tls; on the machine that has the CA:",
    "    raftctl tls node n3",
    "  then:",
    f"    raftctl member remove n3 --yes --keep-certificate -e {ENDPOINTS} --credentials data/n3/tls",
    "  then:",
    f"    raftnode join --cluster {ENDPOINTS} --name n3 --address 127.0.0.1:3 --data-dir data/n3",
]


@pytest.fixture
def error(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> NotFound:
    monkeypatch.chdir(tmp_path)
    found = replace(lost(peer_record(1), peer_record(2, runs=False)), needs_tls=True)
    return NotFound("no data", "", found.way_back)


def test_each_command_stands_below_its_reason(error: NotFound) -> None:
    assert list(wrap_error(error, 120))[1:] == WAY_BACK_LINES


@pytest.mark.parametrize("width", [50, 80])
def test_only_commands_are_continued_with_backslashes(error: NotFound, width: int) -> None:
    lines = list(wrap_error(error, width))
    assert max(map(len, lines)) <= width
    joined = "\n".join(lines).replace(" \\\n      ", " ").splitlines()
    assert [line for line in joined if line.startswith("    ")] == WAY_BACK_LINES[1::2]
    assert not any("\\" in line for line in joined)


def test_raftnode_gives_each_command_its_line(
    error: NotFound, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    with pytest.raises(SystemExit):
        raftnode_main._fail(error)
    assert capsys.readouterr().err.splitlines()[1:] == WAY_BACK_LINES


def test_a_pipe_and_json_get_one_sentence(error: NotFound, capsys: pytest.CaptureFixture[str]) -> None:
    error.next_step = completed(error.next_step, lambda words: ("-e", "other", *words))
    report(error, as_json=False)
    with pytest.raises(SystemExit):
        raftnode_main._fail(error)
    assert capsys.readouterr().err == f"error: no data  [E_NOT_FOUND, exit 3]\n  {WAY_BACK}\n" * 2
    report(error, as_json=True)
    assert json.loads(capsys.readouterr().err)["next"] == WAY_BACK
    assert wrap_message(error.next_step, 0) == [WAY_BACK]
    finding = Finding(Severity.NOTE, "code", "", "text", "a b", evidence=(error.next_step,))
    assert finding.lines() == ["  note      text", f"            - {WAY_BACK}", "            next: a b"]


@pytest.mark.parametrize(
    ("advice", "lines"),
    [
        (advise("see why", "doctor"), ["see why:", "  raftctl doctor"]),
        (advise("list", "member list") + "; then repeat", ["list:", "  raftctl member list", "then repeat"]),
        (advise("a", "top") + advise(", or", "status"), ["a:", "  raftctl top", "or:", "  raftctl status"]),
        ("see " + join("; ", [raftctl("top"), raftctl("status")]), ["see:", "  raftctl top", "  raftctl status"]),
        (advise("a", "top") + ShellCommand(" | ") + raftctl("status"), ["a:", "  raftctl top | raftctl status"]),
        ("  " + raftctl("top"), ["  raftctl top"]),
        (advise("reason: a", "top") + "; b", ["reason: a:", "    raftctl top", "  b"]),
        (advise("a\x1b", "kv get", "b;  c") + "; d\n", ["a\\x1b:", "  raftctl kv get 'b;  c'", "d\\n"]),
    ],
)
def test_the_lines_of_a_note(advice: str, lines: list[str]) -> None:
    assert wrap_message(advice, 80) == lines


def test_a_next_command_leaves_the_line_of_its_label_only_if_it_is_too_long() -> None:
    finding = Finding(Severity.NOTE, "code", "", "text", "raftctl doctor --data-dir /var/lib/n3", "n3")
    assert finding.lines(100)[1:] == [f"            next, on the machine of n3: {finding.next}"]
    assert finding.lines(50)[1:] == ["    next, on the machine of n3:", f"      {finding.next}"]


def test_an_instruction_is_not_a_command() -> None:
    advice = Embedded().start(Target("n1", "data")).advice("start it")
    assert split_commands(advice) == [("start it: run the program that embeds the node, on data", "")]


def test_a_problem_keeps_the_command_in_its_advice() -> None:
    text = Problem("code", "", "it ends", advise("renew", "tls renew") + "; then wait").text
    assert split_commands(text) == [("it ends; renew:", "raftctl tls renew"), ("then wait", "")]


def test_a_command_gets_its_options_once() -> None:
    inner = completed(advise("see", "status"), lambda words: ("-e", "inner", *words))
    outer = completed(inner, lambda words: ("-e", "outer", *words))
    assert split_commands(outer) == [("see:", "raftctl -e inner status")]


@pytest.mark.parametrize(
    ("command", "shown"),
    [
        ("lock nobodys", "raftctl lock nobodys -- COMMAND"),
        ("cluster bench --compare /dev/null", "raftctl cluster bench -o json >FILE"),
    ],
)
def test_the_words_of_the_shell_stay_in_their_command(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch, command: str, shown: str
) -> None:
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    assert cli(command).err.splitlines()[-1] == f"    {shown}"
