"""Runs raftnode's command line in the test's process, and checks its errors."""

import re
import sys
from pathlib import Path

import pytest

from raftnode.main import main


class Command:
    """Runs raftnode in this process; keeps what it printed."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
        self._monkeypatch, self._capsys = monkeypatch, capsys
        self.out = ""
        self.err = ""

    def __call__(self, *arguments: str | Path) -> int:
        self._monkeypatch.setattr(sys, "argv", ["raftnode", *map(str, arguments)])
        try:
            main()
            code = 0
        except SystemExit as exit:
            code = int(exit.code or 0)
        self.out, self.err = self._capsys.readouterr()
        assert "Traceback" not in self.err
        return code


def assert_problem(command: Command, code: str, *said: str) -> None:
    """Standard error holds the three lines with this code and texts; standard output nothing."""
    lines = command.err.splitlines()
    assert len(lines) == 3
    assert re.fullmatch(rf"error: .*  \[{code}, exit \d+\]", lines[0])
    assert lines[1].startswith("  ")
    assert lines[2].startswith("  ")
    for text in said:
        assert text in command.err
    assert command.out == ""
