"""Replaces python:3.15-slim with this machine's /usr and this Python, whose pip needs no network.

So an image has no file of the checkout that its Dockerfile does not copy. But it has more programs than the real one.
"""

import shutil
import subprocess
import sys
import tomllib
import zipfile
from importlib.metadata import distribution
from pathlib import Path

from packaging.requirements import Requirement

from tests.support.paths import ROOT

NAME = "python:3.15-slim"
PREFIX = Path(sys.base_prefix).resolve()
ENVIRONMENT = {"PATH": "/base/bin:/usr/sbin:/usr/bin", "LANG": "C.UTF-8"}
FILES = {
    "etc/passwd": "root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/nonexistent:/usr/sbin/nologin\n",
    "etc/group": "root:x:0:\nnogroup:x:65534:\n",
    "etc/pip.conf": "[global]\nno-index = true\nfind-links = /wheels\n",
    "etc/hosts": "",
}


def system_options() -> list[str]:
    """Return the options of bubblewrap that add the base's programs to a root directory."""
    binds = [word for path in ("/usr", str(PREFIX)) for word in ("--ro-bind", path, path)]
    return [*binds, "--dev", "/dev", "--proc", "/proc", "--unshare-pid", "--unshare-uts", "--clearenv"]


def make_base(root: Path) -> None:
    for folder in ("etc", "root", "tmp", PREFIX.relative_to("/")):
        (root / folder).mkdir(parents=True, exist_ok=True)
    (root / "tmp").chmod(0o1777)
    for name, text in FILES.items():
        (root / name).write_text(text)
    for name in ("bin", "sbin", "lib", "lib64"):
        (root / name).symlink_to(f"usr/{name}")
    if Path("/etc/alternatives").exists():
        shutil.copytree("/etc/alternatives", root / "etc/alternatives", symlinks=True)
    python = Path(sys.executable).resolve()
    subprocess.run(["bwrap", "--bind", root, "/", *system_options(), python, "-m", "venv", "/base"], check=True)


def make_wheels(folder: Path) -> None:
    """Pack the installed libraries that a build may ask for."""
    pyproject = tomllib.loads((ROOT / "pyproject.toml").read_text())
    project, extras = pyproject["project"], pyproject["project"]["optional-dependencies"]
    wanted = [*pyproject["build-system"]["requires"], *project["dependencies"], *extras["speed"], *extras["etcd"]]
    folder.mkdir()
    while wanted:
        requirement = Requirement(wanted.pop())
        if requirement.marker is not None and not requirement.marker.evaluate({"extra": ""}):
            continue
        library = distribution(requirement.name)
        wanted += library.requires or ()
        name = f"{library.name.replace('-', '_')}-{library.version}-py3-none-any.whl"
        with zipfile.ZipFile(folder / name, "w") as wheel:
            for file in library.files:
                if file.parts[0] != ".." and file.suffix != ".pyc":
                    wheel.write(file.locate(), str(file))
