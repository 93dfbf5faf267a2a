"""The machines of helpers.py, as a fixture."""

import pytest

from tests.daemon.boot.helpers import Site


@pytest.fixture
def site(tmp_path):
    made = Site(tmp_path)
    yield made
    for process in made.processes.values():
        process.kill()
        process.wait()
