"""A table in a pipe keeps its columns, and every table in the source is recorded."""

import ast
from collections.abc import Iterator
from types import SimpleNamespace

import pytest

from raftctl.output.output import Output
from raftctl.output.report import Column, Report, StreamedList
from tests.compatibility import plugin
from tests.compatibility.releases import ROOT
from tests.compatibility.tables import RECORDED, Table, unrecorded_tables, watch_tables

SOURCES = {
    str(file.relative_to(ROOT)): ast.parse(file.read_text(encoding="utf-8")) for file in ROOT.glob("raftctl/**/*.py")
}

COMPUTED_SCHEMAS = [
    "raftctl/commands/cluster/bench.py",
    "raftctl/commands/log/compare.py",
    "raftctl/commands/tls/issued.py",
    "raftctl/output/report.py",
]
"""Each of these has one table whose schema is not a literal. Add a file only if a test prints its table."""

KEY, VALUE, REVISION = map(Column, ("KEY", "VALUE", "REVISION"))


def differences(columns: list[Column], *, schema: str = "kv.list", form: str = "table") -> list[int]:
    """Print a table whole, in parts and as a stream. Return the number of complaints about each."""
    output, report = Output(form), Report(schema, {"items": []}, columns=columns, items="items")
    counts = []
    for show in (
        lambda: output.emit(report),
        lambda: output.emit_list(StreamedList(report, dict, list, str), []),
        lambda: output.emit_row(schema, {}, columns, [""] * len(columns), ""),
    ):
        printed: set[Table] = set()
        with pytest.MonkeyPatch.context() as patch:
            watch_tables(patch, printed)
            show()
        counts.append(len(unrecorded_tables(printed)))
    return counts


@pytest.mark.parametrize("columns", [[KEY, VALUE, REVISION, Column("NEW")], [KEY, VALUE], [KEY, REVISION, VALUE]])
def test_a_column_that_is_added_dropped_or_moved_is_found(columns: list[Column]) -> None:
    assert differences(columns) == [1, 1, 1]


def test_a_new_table_is_found_even_if_the_test_asks_for_json() -> None:
    assert differences([KEY, VALUE, REVISION], schema="kv.new", form="json") == [1, 1, 1]


@pytest.mark.parametrize("form", ["table", "wide"])
def test_a_wide_column_is_no_difference(form: str) -> None:
    assert differences([KEY, Column("NEW", wide=True), VALUE, REVISION], form=form) == [0, 0, 0]


def test_a_run_fails_if_no_test_printed_a_table(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise a table could take the columns of another one with the same schema."""
    session = SimpleNamespace(exitstatus=0, config=SimpleNamespace(getoption=lambda name: name == "--require-fields"))
    monkeypatch.setattr(plugin, "unannounced", lambda *_: [])
    monkeypatch.setattr(plugin, "ALL_TABLES", RECORDED - {("kv.list", ("KEY", "REVISION"))})
    with pytest.raises(pytest.exit.Exception, match=r"kv\.list"):
        plugin.pytest_sessionfinish(session)


def schemas_of_tables(tree: ast.AST) -> Iterator[ast.expr]:
    """Give the schema of each call that makes a report with columns, or prints a row."""
    for call in ast.walk(tree):
        if not isinstance(call, ast.Call):
            continue
        name = ast.unparse(call.func).rpartition(".")[2]
        arguments = dict(zip(Report._fields, call.args, strict=False)) | {k.arg: k.value for k in call.keywords}
        if name in ("list_report", "emit_row") or (name == "Report" and "columns" in arguments):
            yield arguments["schema"]


@pytest.mark.long
def test_every_table_in_the_source_is_recorded() -> None:
    """The plugin sees only what the tests print. Once a table is recorded, a test must print it."""
    named, computed = set(), []
    for file, tree in sorted(SOURCES.items()):
        for schema in schemas_of_tables(tree):
            if isinstance(schema, ast.Constant):
                named.add(schema.value)
            else:
                computed.append(file)
    assert named - {schema for schema, _ in RECORDED} == set(), "add these to unreleased_tables.json"
    assert computed == COMPUTED_SCHEMAS


@pytest.mark.long
def test_every_column_in_the_source_is_recorded_or_wide() -> None:
    """This finds a column that appears only in a case that no test has."""
    named = set()
    for tree in SOURCES.values():
        for call in ast.walk(tree):
            if isinstance(call, ast.Call) and ast.unparse(call.func) == "Column":
                arguments = dict(zip(Column._fields, call.args, strict=False)) | {k.arg: k.value for k in call.keywords}
                if "wide" not in arguments and isinstance(arguments["name"], ast.Constant):
                    named.add(arguments["name"].value)
    assert named - {heading for _, headings in RECORDED for heading in headings} == set()
