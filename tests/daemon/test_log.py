"""Standard error that never holds up the node."""

import io
import os
import subprocess
import sys

import pytest

from raftnode.daemon.log import WAITING_MAX, BackgroundStream, LogWriter, RepeatedLog, traceback_of

LINE = "x" * 999 + "\n"


def test_repeats_of_a_debug_line_are_no_warning() -> None:
    now, stream = 0.0, io.StringIO()
    log = RepeatedLog(LogWriter("n1", wall_clock=lambda: now, stream=stream), lambda: now)
    for level in ("debug", "debug", "warn", "warn"):
        log.line(level, f"{level}.event", "", ("cause", "test"))
    now += 61
    log.log_suppressed()
    assert (stream.getvalue().count("debug.event"), stream.getvalue().count("warn.event")) == (0, 2)


def test_a_reader_that_hangs_costs_lines_and_no_time() -> None:
    """All that is missing is counted, in the place where it is missing."""
    read, write = os.pipe()
    stream = BackgroundStream(write)
    stream.notice = lambda count: f"missing {count}\n"
    total = 3 * WAITING_MAX // len(LINE)
    for _ in range(total):
        stream.write(LINE)
    got = b""
    while b"missing" not in got:
        got += os.read(read, 1 << 20)
    stream.write("after\n")
    while not got.endswith(b"after\n"):
        got += os.read(read, 1 << 20)
    *lines, notice, last = got.decode().splitlines(keepends=True)
    assert set(lines) == {LINE}
    assert (notice, last) == (f"missing {total - len(lines)}\n", "after\n")
    os.close(read)
    os.close(write)


def test_a_reader_that_is_gone_is_no_trouble() -> None:
    """Lines are lost without anyone waiting; if there is a reader again, it is told how many."""
    read, write = os.pipe()
    stream = BackgroundStream(write)
    stream.notice = lambda count: f"missing {count}\n"
    os.close(read)
    for _ in range(3):
        stream.write(LINE)
        stream.drain(10)
    read, other = os.pipe()
    os.dup2(other, write)
    stream.write("after\n")
    assert os.read(read, 100) == b"missing 3\nafter\n"
    for descriptor in (read, write, other):
        os.close(descriptor)


def test_a_closed_standard_error_is_not_the_next_file_that_is_opened() -> None:
    """Log lines would be written into the node's data."""
    code = (
        "import os; from raftnode.cli_common.streams import occupy_standard_descriptors as occupy; os.closerange(0, 3);"
        "occupy(); os._exit(os.open('/', os.O_RDONLY))"
    )
    assert subprocess.run([sys.executable, "-c", code]).returncode == 3


def test_a_traceback_has_each_error_once_with_its_calls() -> None:
    def fail() -> None:
        raise ValueError("inner") from KeyError("cause")

    with pytest.raises(ValueError) as raised:
        fail()
    group = ExceptionGroup("outer", [raised.value])
    group.__context__, raised.value.__cause__.__context__ = OSError("context"), group
    first, inner, _, call, *causes = traceback_of(group).splitlines()
    assert (first, inner) == ("ExceptionGroup: outer (1 sub-exception)", "ValueError: inner")
    assert call == f'  File "{__file__}", line {fail.__code__.co_firstlineno + 1}, in fail'
    assert causes == ["OSError: context", "KeyError: 'cause'"]
