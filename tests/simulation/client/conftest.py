"""A test that fails inside a `World` shows the end of its trace."""

import pytest

from tests.simulation.client.world import World

TRACE_LINES = 80


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(call):
    report = yield
    if report.failed and call.excinfo is not None:
        variables = [value for entry in call.excinfo.traceback for value in entry.locals.values()]
        for world in {value for value in variables if isinstance(value, World)}:
            report.sections.append(("end of the trace", "\n".join(world.trace().splitlines()[-TRACE_LINES:])))
    return report
