"""A build ships the present source, whatever earlier builds have left in the checkout."""

import subprocess
import sys
import sysconfig
import tarfile
import zipfile
from pathlib import Path

import pytest

from tests.support.checkout import copy_checkout

STALE = b"# left by an earlier version\n"
LEFTOVERS = (
    "build/lib/raftctl/commands/lock/__init__.py",  # as after 0.5.0; it would hide lock.py
    "build/lib/raftctl/main.py",  # newer than its source, so setuptools would not replace it
    f"build/bdist.{sysconfig.get_platform()}/wheel/raftnode/gone.py",  # after an interrupted build
    "examples/clusters/three-node/pki/ca.key",
    "examples/clusters/three-node/deployed/state.json",
)


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    checkout = copy_checkout(tmp_path / "checkout")
    for name in LEFTOVERS:
        (checkout / name).parent.mkdir(parents=True, exist_ok=True)
        (checkout / name).write_bytes(STALE)
    # setuptools adds the files of the former list to the new one.
    (checkout / "raftctl/former.txt").write_bytes(STALE)
    (checkout / "raftctl.egg-info").mkdir()
    (checkout / "raftctl.egg-info/SOURCES.txt").write_text("raftctl/former.txt\n")
    return checkout


def build(checkout: Path, kind: str) -> Path:
    """Call the build backend as pip does, and return the file that it has written."""
    script = f"from setuptools import build_meta; build_meta.build_{kind}('dist')"
    subprocess.run([sys.executable, "-P", "-c", script], cwd=checkout, stdout=subprocess.DEVNULL, check=True)
    (built,) = (checkout / "dist").iterdir()
    return built


def test_a_wheel_has_each_module_and_script_and_no_leftover(checkout: Path) -> None:
    with zipfile.ZipFile(build(checkout, "wheel")) as wheel:
        assert [name for name in wheel.namelist() if wheel.read(name) == STALE] == []
        for package in ("raftctl", "raftnode"):
            for path in (checkout / package).rglob("*"):
                if path.suffix in (".py", ".sh", ".bash", ".typed"):
                    assert wheel.read(str(path.relative_to(checkout))) == path.read_bytes()
    assert (checkout / LEFTOVERS[0]).exists(), "build/ may have the user's files, such as the site"


def test_a_source_distribution_has_no_leftover(checkout: Path) -> None:
    with tarfile.open(build(checkout, "sdist")) as tar:
        files = {each.name.partition("/")[2]: tar.extractfile(each).read() for each in tar if each.isfile()}
    assert [name for name, content in files.items() if content == STALE] == []
    assert {"setup.py", "raftctl/pki/__init__.py", "raftctl/deploy/machine/steps.sh"} <= files.keys()


def test_an_editable_installation_is_the_path_of_the_checkout(checkout: Path) -> None:
    with zipfile.ZipFile(build(checkout, "editable")) as wheel:
        (link,) = (name for name in wheel.namelist() if name.endswith(".pth"))
        assert Path(wheel.read(link).decode().strip()) == checkout
