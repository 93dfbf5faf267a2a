"""One report in every format."""

import re
import time

import pytest
import yaml
from hypothesis import example, given
from hypothesis import strategies as st

from raftctl.output.formats import yaml_text
from raftctl.output.output import Output
from raftctl.output.report import Column, Highlight, Report
from raftctl.output.text import shown_time
from tests.wire.strategies import CHARACTERS

REPORT = Report(
    "thing.list",
    {"things": [{"name": "a[b]", "id": 1}], "note": ""},
    "a title",
    [Column("NAME"), Column("ID"), Column("MORE", wide=True)],
    [["a[b]", "1", None]],
    items="things",
    item_schema="thing",
    names=["a[b]"],
)


@pytest.mark.parametrize(
    ("form", "text"),
    [
        ("table", "a title\nNAME  ID\na[b]  1\n"),
        ("wide", "a title\nNAME  ID  MORE\na[b]  1   -\n"),
        ("json", '{"schema":"raftctl.thing.list/1","things":[{"name":"a[b]","id":1}],"note":""}\n'),
        ("jsonl", '{"schema":"raftctl.thing/1","name":"a[b]","id":1}\n'),
        ("yaml", 'schema: "raftctl.thing.list/1"\nthings:\n  - name: "a[b]"\n    id: 1\nnote: ""\n'),
        ("name", "a[b]\n"),
    ],
)
def test_a_report_in_every_form(capsys: pytest.CaptureFixture[str], form: str, text: str) -> None:
    """Ids are the same text in every format."""
    Output(form).emit(REPORT)
    assert capsys.readouterr().out == text


def test_a_colour_table_reads_no_markup(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    """Brackets in data stay, and a word stands beside every color."""
    monkeypatch.setenv("TERM", "xterm")
    Output("table", "always").emit(REPORT)
    text = capsys.readouterr().out
    assert "a[b]" in text
    assert "\x1b[" in text


def test_a_title_has_color_only_at_its_highlights(capsys: pytest.CaptureFixture[str]) -> None:
    """A name may look like a verdict."""
    highlights = [Highlight("cluster HEALTHY  ", "DEGRADED")]
    report = Report("status", {}, "cluster HEALTHY  DEGRADED  2/3", highlights=highlights).after("started: n1\n")
    Output("table", "always").emit(report)
    assert capsys.readouterr().out == "started: n1\ncluster HEALTHY  \x1b[1;33mDEGRADED\x1b[0m  2/3\n"
    Output("table", "never").emit(report)
    assert capsys.readouterr().out == "started: n1\ncluster HEALTHY  DEGRADED  2/3\n"


def test_no_color_switches_colour_off(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    """NO_COLOR, in any non-empty value."""
    monkeypatch.setenv("NO_COLOR", "1")
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    Output("table").emit(REPORT)
    assert "\x1b[" not in capsys.readouterr().out


TEXTS = st.text(CHARACTERS) | st.sampled_from(["no", "On", "NULL", "~", "1e3", "a: b", "- a", "a #b", "<<", "\x85"])
"""Any text, and some that mean something else in YAML if they are not quoted."""


@pytest.mark.long
@given(
    st.recursive(
        st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | TEXTS,
        lambda inner: st.lists(inner) | st.dictionaries(TEXTS, inner),
        max_leaves=10,
    )
)
@example({"seconds": [1e-05, 1e16], "no": 1e-07})
def test_a_yaml_parser_reads_the_same_value(value: object) -> None:
    assert yaml.safe_load(yaml_text(value)) == value


def test_a_terminal_shows_local_time(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    """People expect their own time. What a program reads, and what only looks like a time, stays as it is."""
    utc = "2026-11-23T23:10:12.677Z"
    report = Report(
        "event",
        {"ts": utc},
        f"the key {utc}",
        [Column("TIME", is_time=True), Column("VALUE")],
        [[utc, utc], [None, "-"]],
    )
    monkeypatch.setenv("TZ", "Asia/Tehran")
    time.tzset()
    try:
        Output("table").emit(report)
        assert capsys.readouterr().out.count(utc) == 3
        assert shown_time(utc) == utc
        monkeypatch.setattr("sys.stdout.isatty", lambda: True)
        assert shown_time(utc) == "2026-11-24 02:40:12"
        Output("json").emit(report)
        assert utc in capsys.readouterr().out
        for color in ("never", "always"):
            Output("table", color).emit(report)
            title, _, row, _ = re.sub(r"\x1b\[[0-9;]*m", "", capsys.readouterr().out).splitlines()
            assert title == f"the key {utc}"
            assert row == f"2026-11-24 02:40:12  {utc}"
    finally:
        monkeypatch.undo()
        time.tzset()
