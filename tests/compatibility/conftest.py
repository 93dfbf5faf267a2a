"""Installs the releases from the history of this repository."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.compatibility.releases import COMMITS, LAST
from tests.support.git import NoHistoryError, git_output

PYTHON = os.environ.get("RAFT_TEST_RELEASE_PYTHON", sys.executable)
"""The Python of the releases, which may be older than that of this version."""


@pytest.fixture(scope="module", params=[LAST])
def release(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Install a release in a new environment; return the folder with its programs."""
    folder = tmp_path_factory.mktemp("release") / request.param
    try:
        archive = git_output("archive", COMMITS[request.param])
    except NoHistoryError as error:
        pytest.skip(f"the source of {request.param} is missing: {error}")
    (folder / "source").mkdir(parents=True)
    subprocess.run(["tar", "--extract", "--directory", folder / "source"], input=archive, check=True)
    subprocess.run([PYTHON, "-m", "venv", folder], check=True)
    subprocess.run([folder / "bin" / "pip", "install", "--quiet", folder / "source"], check=True)
    return folder / "bin"
