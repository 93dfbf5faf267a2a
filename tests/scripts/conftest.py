from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.scripts.machine import Machine, link_stubs


@pytest.fixture(scope="session")
def stubs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return link_stubs(tmp_path_factory.mktemp("stubs"))


@pytest.fixture
def machine(tmp_path: Path, stubs: Path) -> Iterator[Machine]:
    with Machine(tmp_path / "machine", stubs) as made:
        yield made
