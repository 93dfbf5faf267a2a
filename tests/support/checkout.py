"""Copies the checkout for a test that builds it, because a build leaves files in its source."""

import shutil
from pathlib import Path

from tests.support.paths import ROOT


def copy_checkout(target: Path) -> Path:
    """Copy the files that a build reads, without the results of earlier builds."""
    ignored = shutil.ignore_patterns(".*", "tests", "build", "dist", "demo", "*.egg-info", "__pycache__")
    return shutil.copytree(ROOT, target, ignore=ignored, symlinks=True)
