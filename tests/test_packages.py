"""What is installed with the programs: the documents, the manual pages, the examples and the pinned libraries."""

import os
import re
import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from raftnode import __version__
from raftnode.core.types import FEATURE_LEVEL
from tests.support.paths import ROOT
from tests.support.scale import DEEP

PYPROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
PINS = "packaging/requirements.txt"
INSTALLED = PYPROJECT["tool"]["setuptools"]["data-files"]


def files(folder: str) -> list[Path]:
    return [path for path in (ROOT / folder).rglob("*") if path.is_file() and "__pycache__" not in path.parts]


PAGES = [path for path in (*ROOT.glob("*.md"), *files("docs")) if path.suffix in (".md", ".svg")]


@pytest.mark.parametrize("path", [*files("examples"), *files("man"), *PAGES], ids=lambda path: path.name)
def test_a_file_is_installed_where_others_look_for_it(path: Path) -> None:
    """The examples keep their folders, because the scripts read each other; man(1) wants a folder for each section."""
    folder = path.relative_to(ROOT).parent
    target = f"share/man/man{path.suffix[1:]}" if folder.name == "man" else str("share/doc/raftctl" / folder)
    assert any(path.resolve() in ROOT.glob(pattern) for pattern in INSTALLED[target])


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


def test_each_dependency_is_pinned_with_hashes_and_without_an_index() -> None:
    text = (ROOT / PINS).read_text()
    assert "://" not in text
    assert not re.search(r"python_(full_)?version|platform_machine", text), "pip evaluates markers for the build's host"
    pins = {}
    for line in text.replace("\\\n", "").splitlines():
        if not line.lstrip().startswith("#"):
            pin = re.fullmatch(r"([\w-]+)==(\S+)( ;[^-]+)?( +--hash=sha256:\w{64})+", line)
            assert pin, line
            pins[pin[1]] = pin[2]
    project = PYPROJECT["project"]
    extras = [line for extra in ("speed", "etcd") for line in project["optional-dependencies"][extra]]
    for wanted in map(Requirement, [*project["dependencies"], *extras, *PYPROJECT["dependency-groups"]["installer"]]):
        assert pins[wanted.name] in wanted.specifier, wanted


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    ignored = shutil.ignore_patterns(".*", "tests", "build", "dist", "demo", "__pycache__")
    return shutil.copytree(ROOT, tmp_path / "checkout", ignore=ignored)


def build(checkout: Path, *options: str) -> str:
    return subprocess.check_output([checkout / "packaging/build.sh", *options], text=True).strip()


@pytest.mark.long
def test_the_version_has_the_feature_level_the_libraries_and_the_python(checkout: Path) -> None:
    def version() -> str:
        os.utime(checkout / PINS, (0, 0))
        return build(checkout, "--print-version")

    first = version()
    assert re.fullmatch(rf"{__version__}\+\d{{14}}\.level{FEATURE_LEVEL}\.\w{{8}}\.cp315", first)
    (checkout / PINS).write_text((ROOT / PINS).read_text().replace("protobuf==", "protobuf==1"))
    assert version() != first


@pytest.mark.skipif(not DEEP, reason="the deep run does this: it downloads packages")
@pytest.mark.parametrize("flaw", [r"(?<=sha256:)\w{8}", r"\nprotobuf==[^#]+"], ids=["wrong hashes", "no protobuf"])
def test_a_build_takes_no_library_that_the_list_lacks(checkout: Path, flaw: str, capfd) -> None:
    (checkout / PINS).write_text(re.sub(flaw, "00000000", (ROOT / PINS).read_text()))
    with pytest.raises(subprocess.CalledProcessError):
        build(checkout, "--wheels")
    assert "hashes" in capfd.readouterr().err
    assert list((checkout / "dist").iterdir()) == []
