"""Tables for people, from which nothing is cut off."""

import re

import pytest

from raftctl.output.output import Output
from raftctl.output.report import Column, Report
from raftctl.output.table import fit, fold, plain_lines
from tests.raftctl.conftest import Cli


def test_a_terminal_size_that_is_none_is_ignored(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """Whatever the variable holds, the table is shown."""
    for size in ("0", "-1", "²", "1" * 5000, "nan"):
        monkeypatch.setenv("COLUMNS", size)
        assert cli("context list --color always").code == 0, size


def test_columns_stand_under_each_other() -> None:
    """Two spaces apart, nothing cut, no blanks at the end."""
    report = Report("x", {}, "", [Column("A"), Column("LONG")], [["wider", "x"]])
    assert plain_lines(report, wide=False) == ["A      LONG", "wider  x"]


def test_a_long_cell_does_not_fill_its_column_with_blanks() -> None:
    """One key of 65 KB among a thousand short ones made the table of 30 KB one of 65 MB."""
    columns = [Column("KEY"), Column("REVISION")]
    rows = [*([f"user/{number}", str(number)] for number in range(1000)), ["x" * 65_000, "1000"]]
    lines = plain_lines(Report("x", {}, "", columns, rows), wide=False)
    assert lines[1] == "user/0    0"
    assert lines[-1] == "x" * 65_000 + "  1000"
    few = plain_lines(Report("x", {}, "", columns, [["a", "1"], ["x" * 200, "2"]]), wide=False)
    assert few[1] == "a" + " " * 201 + "1", "where it costs little, all columns stand under each other"


def test_a_long_text_is_broken_between_words() -> None:
    """Or anywhere if it has no blank; a wide character takes two cells."""
    assert fold("one two three", 8) == ["one two", "three"]
    assert fold("abcdef", 4) == ["abcd", "ef"]
    assert fold("\u96ea\u96ea\u96ea", 5) == ["\u96ea\u96ea", "\u96ea"]
    assert fold("", 5) == [""]


@pytest.mark.parametrize("columns", [20, 60, 78, 80, 81, 82, 86, 90, 200])
def test_nothing_is_left_out_on_a_terminal_however_narrow(
    columns: int, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """A long cell goes on in the next line, and where that is not enough the terminal breaks the line."""
    monkeypatch.setenv("COLUMNS", str(columns))
    row = [
        "entry 596297 \u4e2d\u6587",
        "1",
        "11675232",
        "100.0%",
        "596297",
        'put "c/003/0000263" (100 bytes) [session 583811 #264]',
        "x" * 64,
    ]
    header = ["WHAT", "ENTRIES", "BYTES", "SHARE", "FIRST", "SUMMARY", "DIGEST"]
    report = Report("x", {}, "", [Column(name) for name in header], [row])
    Output("table", "always").emit(report)
    shown = re.sub(r"\x1b\[[0-9;]*m|\s", "", capsys.readouterr().out)
    assert sorted(shown) == sorted("".join([*header, *row]).replace(" ", ""))


def test_columns_shrink_from_the_widest_and_short_ones_not_at_all() -> None:
    """An id or a time is never broken; what cannot fit is left as wide as it must be."""
    assert fit([5, 10], 17) == [5, 10]
    assert fit([5, 60, 40], 80) == [5, 34, 35]
    assert fit([26, 30], 20) == [26, 13]
    assert fit([], 80) == []
