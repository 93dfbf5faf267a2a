"""Finds or builds the package for a machine. A copy is kept, so that a later node gets the same version."""

import os
import shutil
import subprocess
from pathlib import Path
from typing import Final

from raftctl.deploy.facts import Platform
from raftnode.cli_common.errors import UsageError

BUILD: Final = "packaging/build.sh"
ADVICE: Final = f"run this in a checkout, or pass --package with a checkout or with a result of its {BUILD}"


class Packages:
    """The source of packages: --package, else the kept copies unless this is an upgrade, else a checkout.

    The methods raise UsageError.
    """

    def __init__(self, given: str | None, kept: Path, *, upgrade: bool) -> None:
        self._kept = kept
        self._prefers_kept = given is None and not upgrade
        checkouts = filter(_is_checkout, (Path(__file__).parents[2], Path.cwd()))
        self._source = next(checkouts, None) if given is None else Path(given).absolute()
        if given is not None and not os.path.exists(given):
            raise UsageError(f"there is no package {given}", "the path does not exist", ADVICE)

    @property
    def source(self) -> Path:
        if self._source is None:
            raise UsageError("there is no package to install", "there is no checkout to build it from", ADVICE)
        return self._source

    def version(self) -> str:
        """Return the version to upgrade to. Nothing is built."""
        return _output(self.source / BUILD, "--print-version") if _is_checkout(self.source) else _version(self.source)

    def origin(self, platform: Platform) -> Path:
        """Return the package for a platform, or the checkout to build it from."""
        if self._prefers_kept and (kept := next(self._kept.glob(f"*/{'-'.join(platform)}/raftctl*"), None)):
            return kept
        if not _is_checkout(self.source):
            _version(self.source)
        if self.source.is_file() and platform.format != "deb":
            why = "it has no dpkg or another Python, or its programs came from wheels"
            raise UsageError("a machine cannot install a Debian package", why, f"pass the result of {BUILD} --wheels")
        return self.source

    def get(self, platform: Platform) -> Path:
        """Return the package for a platform, and build it if necessary."""
        origin = self.origin(platform)
        if not _is_checkout(origin):
            return origin
        output = (origin if os.access(origin, os.W_OK) else self._kept.parent) / "dist"
        options = ["--python-version", platform.python, "--machine", platform.machine, "--output", str(output)]
        if platform.format != "deb" or not shutil.which("dpkg-deb"):
            options.append("--wheels")
        return Path(_output(origin / BUILD, *options))

    def keep(self, platform: Platform, package: Path) -> None:
        """Keep a copy of an installed package, in place of all other versions."""
        target = self._kept / _version(package) / "-".join(platform)
        if not target.exists():
            part = target.with_name("part")
            if part.exists():
                shutil.rmtree(part)
            part.mkdir(parents=True)
            if package.is_dir():
                shutil.copytree(package, part / "raftctl_wheels")
            else:
                shutil.copy(package, part / f"raftctl_{target.parent.name}_{platform.machine}.deb")
            part.rename(target)
        for other in self._kept.iterdir():
            if other != target.parent and other.is_dir():
                shutil.rmtree(other)


def _is_checkout(path: Path) -> bool:
    return os.path.isfile(path / BUILD) and os.path.isdir(path / "raftnode")


def _version(package: Path) -> str:
    if os.path.isfile(package / "VERSION"):
        return (package / "VERSION").read_text().partition(" ")[0]
    if package.is_file() and shutil.which("dpkg-deb"):
        name, _, version = _output("dpkg-deb", "--show", package).partition("\t")
    else:
        name, _, version = package.name.rpartition("_")[0].partition("_")
    if name != "raftctl" or not version or not package.is_file():
        raise UsageError(f"cannot install {package}", "it is not a package of raftctl", ADVICE)
    return version


def _output(*command: str | Path) -> str:
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    if done.returncode:
        error = UsageError("cannot get the package", f"{command[0]} exited with {done.returncode}", ADVICE)
        error.details = done.stderr.splitlines()[-12:]
        raise error
    return done.stdout.strip()
