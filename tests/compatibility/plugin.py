"""A plugin of pytest that compares the JSON and tables that raftctl prints in the tests with those of the last release.

It looks at every test that runs commands through the fixture `cli`. Such a test fails if a field has another type than
in that release, or is missing where it never was, or if a table's headings are not recorded. Whether a rare field or a
table is gone is known when all tests of raftctl have run. `tests/run --all` checks that with `--require-fields`.
"""

import json
from collections import Counter
from collections.abc import Generator
from pathlib import Path
from typing import Any

import pytest

from raftctl.output.output import Output
from tests.compatibility.fields import Seen, changed, fields, gone, summary, unannounced
from tests.compatibility.tables import Table, as_record, lost_tables, unrecorded_tables, watch_tables

ALL: Seen = Counter()
"""What this run has printed so far."""
ALL_TABLES: set[Table] = set()


def watch(patch: pytest.MonkeyPatch, seen: Seen) -> None:
    """Add every object that a test reads as JSON to `seen`, and the data of every table."""
    emit, read = Output.emit, pytest.CaptureFixture.readouterr

    def add(printed: dict[str, Any]) -> None:
        seen.update((printed["schema"], path, kind) for path, kind in fields(printed))

    def watched_emit(self: Any, report: Any) -> None:
        add({"schema": f"raftctl.{report.schema}/1", **json.loads(json.dumps(report.data))})
        emit(self, report)

    def watched_read(self: pytest.CaptureFixture[str]) -> Any:
        captured = read(self)
        for line in f"{captured.out}\n{captured.err}".splitlines():
            if line.startswith('{"schema":'):
                add(json.loads(line))
        return captured

    patch.setattr(Output, "emit", watched_emit)
    patch.setattr(pytest.CaptureFixture, "readouterr", watched_read)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, Any, Any]:
    """Check what the test prints."""
    if "cli" not in getattr(item, "fixturenames", ()):
        return (yield)
    seen: Seen = Counter()
    tables: set[Table] = set()
    with pytest.MonkeyPatch.context() as patch:
        watch(patch, seen)
        watch_tables(patch, tables)
        result = yield
    ALL.update(seen)
    ALL_TABLES.update(tables)
    if found := unannounced(changed, seen) + unrecorded_tables(tables):
        pytest.fail("\n".join(found), pytrace=False)
    return result


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--fields", metavar="FILE", help="write the fields and tables that raftctl printed to FILE")
    parser.addoption("--require-fields", action="store_true", help="fail if no test printed a recorded field or table")


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any) -> None:
    """Take over what a worker of pytest-xdist has seen. One that crashed has no output."""
    ALL.update(getattr(node, "workeroutput", {}).get("fields", {}))
    ALL_TABLES.update(getattr(node, "workeroutput", {}).get("tables", ()))


def pytest_sessionfinish(session: pytest.Session) -> None:
    """Write or check the fields and tables. A test that failed has not printed all of them."""
    config = session.config
    if hasattr(config, "workeroutput"):
        config.workeroutput["fields"] = dict(ALL)
        config.workeroutput["tables"] = list(ALL_TABLES)
    elif config.getoption("--fields"):
        printed = {"json": summary(ALL), "tables": as_record(ALL_TABLES)}
        Path(config.getoption("--fields")).write_text(json.dumps(printed), encoding="utf-8")
    elif config.getoption("--require-fields") and not session.exitstatus:
        lost = unannounced(gone, ALL) + lost_tables(ALL_TABLES)
        if lost:
            pytest.exit("\n".join(lost), pytest.ExitCode.TESTS_FAILED)
