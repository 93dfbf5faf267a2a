"""A plugin of pytest that names the tests which may need the marker `long`, and records the time of each file."""

import os
from collections import Counter
from collections.abc import Iterable

import pytest

LONG_SECONDS = 2


def unmarked_long_tests(reports: Iterable[pytest.TestReport]) -> list[tuple[str, float]]:
    """Return the functions and their seconds, longest first. All unmarked cases count, with setup and teardown."""
    seconds = Counter()
    for report in reports:
        if "long" not in report.keywords:
            seconds[report.nodeid.partition("[")[0]] += report.duration
    return [(name, total) for name, total in seconds.most_common() if total > LONG_SECONDS]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--list-unmarked", action="store_true", help=f"list unmarked tests over {LONG_SECONDS} seconds")


def seconds_by_file(reports: Iterable[pytest.TestReport]) -> Counter[str]:
    seconds = Counter()
    for report in reports:
        seconds[report.nodeid.partition("::")[0]] += report.duration
    return seconds


def pytest_terminal_summary(terminalreporter, config: pytest.Config) -> None:
    """A busy machine makes the list longer. .ci/run reads the file that RAFT_TEST_DURATIONS names."""
    reports = [each for kind in terminalreporter.stats.values() for each in kind if isinstance(each, pytest.TestReport)]
    # The workers of xdist get here too.
    if (path := os.environ.get("RAFT_TEST_DURATIONS")) and not hasattr(config, "workerinput"):
        with open(path, "a") as file:
            file.writelines(f"{seconds:6.0f} s  {name}\n" for name, seconds in seconds_by_file(reports).items())
    if config.getoption("--list-unmarked") and (found := unmarked_long_tests(reports)):
        terminalreporter.section(f"over {LONG_SECONDS} seconds, but without @pytest.mark.long")
        for name, seconds in found:
            terminalreporter.line(f"{seconds:5.1f} s  {name}")
