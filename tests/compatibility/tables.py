"""The headings of the tables that raftctl prints into a pipe, and how they differ from the recorded ones."""

import json
import sys
from collections.abc import Sequence
from typing import Any

import pytest

from raftctl.output.output import Output
from tests.compatibility.releases import HERE, LAST

FILE = "tables.json"
UNRELEASED = "unreleased_tables.json"

Table = tuple[str, tuple[str, ...]]
"""The schema of a report, and its headings. A schema has several tables if its columns depend on options or data."""


def as_record(tables: set[Table]) -> dict[str, list[list[str]]]:
    """Return the headings by schema, as they are recorded for a release."""
    record: dict[str, list[list[str]]] = {}
    for schema, headings in sorted(tables):
        record.setdefault(schema, []).append(list(headings))
    return record


def read_recorded() -> set[Table]:
    """Return the released and the unreleased tables."""
    tables = set()
    for file in (HERE / LAST / FILE, HERE / UNRELEASED):
        for schema, variants in json.loads(file.read_text(encoding="utf-8")).items():
            tables.update((schema, tuple(headings)) for headings in variants)
    return tables


RECORDED = read_recorded()


def watch_tables(patch: pytest.MonkeyPatch, printed: set[Table]) -> None:
    """Add every table for a pipe to `printed`, except under -o wide. Its report counts also if a test asks for JSON."""
    print_report, emit_list, emit_row = Output._print, Output.emit_list, Output.emit_row

    def add(output: Output, schema: str, columns: Sequence[Any]) -> None:
        if output.format != "wide" and not sys.stdout.isatty() and (headings := output._writer(columns).header):
            printed.add((schema, tuple(headings)))

    def watched_print(self: Output, report: Any) -> None:
        add(self, report.schema, report.columns)
        print_report(self, report)

    def watched_list(self: Output, listing: Any, parts: Any) -> bool:
        add(self, listing.around.schema, listing.around.columns)
        return emit_list(self, listing, parts)

    def watched_row(self: Output, schema: str, record: Any, columns: Any, row: Any, name: str) -> None:
        add(self, schema, columns)
        emit_row(self, schema, record, columns, row, name)

    patch.setattr(Output, "_print", watched_print)
    patch.setattr(Output, "emit_list", watched_list)
    patch.setattr(Output, "emit_row", watched_row)


def unrecorded_tables(printed: set[Table]) -> list[str]:
    """Return a message for each table that is new, or has other columns than before."""
    return [
        f"{schema} has the headings {json.dumps(headings)}, but recorded are {as_record(RECORDED).get(schema, [])}. "
        f"Give a new column wide=True, or add a new table to tests/compatibility/{UNRELEASED}."
        for schema, headings in sorted(printed - RECORDED)
    ]


def lost_tables(printed: set[Table]) -> list[str]:
    """Return a message for each recorded table that no test has printed."""
    return [f"no test printed {schema} with {json.dumps(headings)}" for schema, headings in sorted(RECORDED - printed)]
