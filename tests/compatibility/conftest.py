"""Installs the releases from the history of this repository."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.compatibility.releases import RELEASES, ROOT


@pytest.fixture(scope="module", params=RELEASES)
def release(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Install a release in a new environment; return the folder with its programs."""
    folder = tmp_path_factory.mktemp("release") / request.param
    commit = RELEASES[request.param]["commit"]
    archive = subprocess.run(["git", "-C", ROOT, "archive", commit], capture_output=True)
    if archive.returncode != 0:
        pytest.skip(f"the source of {request.param} is not in this clone: {archive.stderr.decode().strip()}")
    (folder / "source").mkdir(parents=True)
    subprocess.run(["tar", "--extract", "--directory", folder / "source"], input=archive.stdout, check=True)
    subprocess.run([sys.executable, "-m", "venv", folder], check=True)
    subprocess.run([folder / "bin" / "pip", "install", "--quiet", folder / "source"], check=True)
    return folder / "bin"
