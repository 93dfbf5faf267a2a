"""Keeps the leftovers of earlier builds out of this one. pyproject.toml has the project's settings."""

from pathlib import Path
from tempfile import TemporaryDirectory

from setuptools import setup

if __name__ == "__main__":
    # setuptools would add the files of this list to the new one.
    Path("raftctl.egg-info/SOURCES.txt").unlink(missing_ok=True)
    # It also ships everything in its build directory, where a former package can hide a module of the same name.
    with TemporaryDirectory() as directory:
        setup(options={"build": {"build_base": directory}})
