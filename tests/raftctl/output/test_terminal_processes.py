"""raftctl and raftnode in a terminal: columns, Ctrl-C and questions."""

import signal
from contextlib import ExitStack
from pathlib import Path

import pytest
from rich.cells import cell_len

from raftnode.cli_common.text import printable
from raftnode.wire import kv
from tests.raftctl.scripted import event, fill
from tests.support.fake_node import FakeCluster
from tests.support.processes import ProcessCluster, python_module
from tests.support.terminal import Terminal

ODD = ("雪[b]🎉", "n\n\x1b[2J", "[red]x[/red]")
"""Wide characters, control characters, and what rich would take for markup."""


@pytest.mark.parametrize(
    ("columns", "environment"), [(40, {"COLUMNS": "what"}), (80, {"NO_COLOR": "1"}), (200, {"TERM": "dumb"})]
)
def test_columns_stand_under_each_other(cluster: FakeCluster, columns: int, environment: dict[str, str]) -> None:
    """Whatever is in them, with and without color. Only a terminal that is to have color gets control sequences."""
    for key in ODD:
        cluster.machine.apply(1, kv.encode(kv.Put(key.encode(), b"value")))
    with Terminal("kv", "list", columns=columns, environment=environment) as terminal:
        assert terminal.end() == 0
        header, *rows = terminal.text.splitlines()
        assert sorted(row.split()[0] for row in rows) == sorted(map(printable, ODD))
        assert {cell_len(row.partition("value")[0]) for row in rows} == {header.index("VALUE")}
        assert (b"\x1b" in terminal.output) == (columns == 40)


def test_ctrl_c_ends_whatever_goes_on(cluster: FakeCluster) -> None:
    """At once, without a traceback, and the terminal is as it was."""
    fill(cluster, 2)
    cluster.events = [event(1, 1)]
    lines = (
        "top",
        "status --watch",
        "status --watch -o json",
        "log tail -f",
        "kv watch --after 0",
        "events tail -f",
        "wait --members 4 --timeout 60s",
        "cluster bench --connections 1 --seconds 60 --timeout 60s",
    )
    with ExitStack() as stack:
        terminals = {line: stack.enter_context(Terminal(*line.split())) for line in lines}
        for terminal in terminals.values():
            terminal.wait_for(lambda text: text)
            terminal.type("\x03")
        for line, terminal in terminals.items():
            assert terminal.end() == -signal.SIGINT, line
            # Not in the text: it may begin in the middle of a line, and the screen wraps it then.
            assert b"interrupted" in terminal.output, line
            assert "Traceback" not in terminal.text, line


def test_a_question_takes_only_yes_for_yes(cluster: FakeCluster) -> None:
    """Not Enter, the end of the input or Ctrl-C."""
    answers = {"\r": 2, "\x04": 2, "yn\r": 2, "\x03": -signal.SIGINT, "y\r": 0}
    with ExitStack() as stack:
        terminals = {answer: stack.enter_context(Terminal("member", "remove", "3")) for answer in answers}
        for terminal in terminals.values():
            terminal.wait_for("[y/N]")
        for answer, terminal in terminals.items():
            assert len(cluster.members) == 3
            terminal.type(answer)
            assert terminal.end() == answers[answer]
    assert len(cluster.members) == 2


def test_a_node_in_a_terminal_ends_with_ctrl_c(tmp_path: Path) -> None:
    """As SIGTERM ends it."""
    data_dir = ProcessCluster(tmp_path, 1).data_dir("n1")
    with Terminal(program=python_module("raftnode", "run", "--data-dir", str(data_dir)), columns=200) as terminal:
        terminal.wait_for("event=node.listening")
        terminal.type("\x03")
        assert terminal.end() == 0
        assert "event=node.stopped" in terminal.text
