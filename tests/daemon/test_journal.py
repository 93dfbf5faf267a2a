"""Lines for the journal of systemd have a priority."""

import io
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from raftctl.main import run
from raftnode.daemon.log import LEVELS, LogWriter, background_stderr

BUG = "import raftnode.main as program; program.dispatch = None; program.main()"


def stream_of(found: os.stat_result) -> str:
    return f"{found.st_dev}:{found.st_ino}"


def test_a_log_line_has_a_priority_and_all_fields() -> None:
    """The lines that the node keeps for raftctl do not change."""
    stream = io.StringIO()
    log = LogWriter("n1", level="debug", wall_clock=lambda: 0.0, stream=stream, is_journal=True)
    for level in LEVELS:
        log.line(level, "x", text="a\nb")
    assert stream.getvalue().splitlines() == [
        f'<{priority}>ts=1970-01-01T00:00:00.000Z level={level} node=n1 event=x text="a\\nb"'
        for priority, level in zip("7643", LEVELS, strict=True)
    ]
    assert log.newest(1)[0].startswith("ts=1970-")


def test_a_json_line_keeps_all_fields() -> None:
    stream = io.StringIO()
    LogWriter("n1", format="json", wall_clock=lambda: 0.0, stream=stream, is_journal=True).line("warn", "x")
    assert stream.getvalue()[:3] == "<4>"
    assert list(json.loads(stream.getvalue()[3:])) == ["ts", "level", "node", "event"]


def test_pythons_own_output_in_a_node_is_an_error(
    capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """It may be written in pieces, with a log line between them."""
    monkeypatch.setenv("JOURNAL_STREAM", stream_of(os.fstat(2)))
    with background_stderr() as log:
        sys.stderr.write("Traceback\n  in ")
        log.write("<6>event=x\n")
        sys.stderr.write("a thread\n")
    assert capfd.readouterr().err == "<3>Traceback\n<6>event=x\n<3>  in a thread\n"


@pytest.mark.parametrize("is_journal", [True, False])
def test_every_line_of_an_error_of_raftctl_has_the_priority(
    capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path, is_journal: bool
) -> None:
    """But not if the process has only inherited the variable."""
    monkeypatch.setenv("JOURNAL_STREAM", stream_of(os.fstat(2) if is_journal else tmp_path.stat()))
    assert run(["kv", "get"]) == 2
    assert {line.startswith("<3>") for line in capfd.readouterr().err.splitlines()} == {is_journal}


@pytest.mark.long
@pytest.mark.parametrize(
    ("program", "first"), [(("-m", "raftnode"), "<3>error: "), (("-c", BUG), "<3>Traceback")], ids=["error", "bug"]
)
def test_every_line_of_a_failed_start_has_the_priority(tmp_path: Path, program: tuple[str, str], first: str) -> None:
    with (tmp_path / "journal").open("wb") as journal:
        environment = os.environ | {"JOURNAL_STREAM": stream_of(os.fstat(journal.fileno()))}
        words = [sys.executable, *program, "run", "--data-dir", str(tmp_path / "missing")]
        assert subprocess.run(words, env=environment, stderr=journal).returncode
    lines = (tmp_path / "journal").read_text().splitlines()
    assert lines[0].startswith(first)
    assert len(lines) >= 3
    assert {line[:3] for line in lines} == {"<3>"}
