"""What is installed with the programs: pyproject.toml lists the documents, the manual pages and the examples."""

import re
import tomllib
from pathlib import Path

import pytest

from tests.support.paths import ROOT

INSTALLED = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["setuptools"]["data-files"]


def files(folder: str) -> list[Path]:
    return [path for path in (ROOT / folder).rglob("*") if path.is_file() and "__pycache__" not in path.parts]


PAGES = [path for path in (*ROOT.glob("*.md"), *files("docs")) if path.suffix in (".md", ".svg")]


@pytest.mark.parametrize("path", [*files("examples"), *files("man"), *PAGES], ids=lambda path: path.name)
def test_a_file_is_installed_where_others_look_for_it(path: Path) -> None:
    """The examples keep their folders, because the scripts read each other; man(1) wants a folder for each section."""
    folder = path.relative_to(ROOT).parent
    target = f"share/man/man{path.suffix[1:]}" if folder.name == "man" else str("share/doc/raftctl" / folder)
    assert any(path in ROOT.glob(pattern) for pattern in INSTALLED[target])


@pytest.mark.parametrize(
    "script", ["examples/clusters/docker/Dockerfile", "examples/clusters/machine.bash", "packaging/build.sh"]
)
def test_what_a_build_needs_is_copied_for_it(script: str) -> None:
    """They build from a copy of a part of the checkout. If a file is missing there, pip ends with an error."""
    text = (ROOT / script).read_text()
    copied = {
        name
        for line in re.findall(r"^ *(?:COPY |cp -R |sources=)(.+)$", text, re.MULTILINE)
        for name in re.split(r"[\s{},()]+", line)
    }
    named = {pattern.split("/")[0] for patterns in INSTALLED.values() for pattern in patterns}
    needed = {"pyproject.toml", "LICENSE", "raftnode", "raftctl", *named}
    assert needed - copied == set()
