"""A plugin of pytest that holds the JSON that raftctl prints in the tests against what each release printed.

It looks at every test that runs commands through the fixture `cli`. Such a test fails if a field has another type than
in a release, or is missing where it never was. Some fields are printed only sometimes: whether one of them is gone is
known when all tests of raftctl have run. tests/run checks that with `--require-fields`.
"""

import json
from collections import Counter
from collections.abc import Generator
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

from tests.compatibility.fields import Seen, changed, fields, gone, summary, unannounced

ALL: Seen = Counter()
"""What this run has printed so far."""


def watch(patch: pytest.MonkeyPatch, seen: Seen) -> None:
    """Add every object that a test reads as JSON to `seen`, and the data of every table."""
    output = import_module("raftctl.output")
    # 0.1.0 has all of its output in one module.
    writer = output.Output if hasattr(output, "Output") else import_module("raftctl.output.output").Output
    emit, read = writer.emit, pytest.CaptureFixture.readouterr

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

    patch.setattr(writer, "emit", watched_emit)
    patch.setattr(pytest.CaptureFixture, "readouterr", watched_read)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, Any, Any]:
    """Check what the test prints."""
    if "cli" not in getattr(item, "fixturenames", ()):
        return (yield)
    seen: Seen = Counter()
    with pytest.MonkeyPatch.context() as patch:
        watch(patch, seen)
        result = yield
    ALL.update(seen)
    if found := unannounced(changed, seen):
        pytest.fail("\n".join(found), pytrace=False)
    return result


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--fields", metavar="FILE", help="write the fields that raftctl printed to FILE")
    parser.addoption("--require-fields", action="store_true", help="fail if no test printed a field of a release")


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any) -> None:
    """Take over what a worker of pytest-xdist has seen. One that crashed has no output."""
    ALL.update(getattr(node, "workeroutput", {}).get("fields", {}))


def pytest_sessionfinish(session: pytest.Session) -> None:
    """Write or check the fields. A test that failed has not printed all of its fields."""
    config = session.config
    if hasattr(config, "workeroutput"):
        config.workeroutput["fields"] = dict(ALL)
    elif config.getoption("--fields"):
        Path(config.getoption("--fields")).write_text(json.dumps(summary(ALL)), encoding="utf-8")
    elif config.getoption("--require-fields") and not session.exitstatus and (lost := unannounced(gone, ALL)):
        pytest.exit("\n".join(lost), pytest.ExitCode.TESTS_FAILED)
