"""Which of the kept packages a machine gets."""

import sys
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from raftctl.deploy.facts import Platform
from raftctl.deploy.packages import Packages, Wanted
from raftctl.deploy.versions import programs_of
from raftnode.cli_common.errors import UsageError
from tests.support.paths import ROOT

PLATFORM = Platform("wheels", "3.11", "x86_64")


@pytest.mark.parametrize(
    ("older", "newer"),
    [
        ("0.99.0+20270102000000.level4.ffffffff", "0.100.0+20270101000000.level4.00000000"),
        ("0.100.0+20270101000000.level4.ffffffff", "0.100.0+20270102000000.level4.00000000"),
        ("0.14.0", "0.14.0+1"),
    ],
)
def test_the_newest_package_is_taken_if_no_version_is_recorded(tmp_path: Path, older: str, newer: str) -> None:
    packages = Packages(None, tmp_path / "kept")
    wheels = tmp_path / "wheels"
    wheels.mkdir()
    kept = {}
    for version in (newer, older):
        (wheels / "VERSION").write_text(version)
        kept[version] = packages.keep(PLATFORM, wheels)
    assert packages.kept_copy(PLATFORM, "") == kept[newer]
    assert packages.kept_copy(PLATFORM, older) == kept[older]


def test_only_a_machine_with_dpkg_gets_a_kept_debian_package(tmp_path: Path) -> None:
    package = tmp_path / "0.14.0/deb-3.11-x86_64/raftctl.deb"
    package.parent.mkdir(parents=True)
    package.touch()
    packages = Packages(None, tmp_path)
    assert packages.kept_copy(PLATFORM._replace(format="deb"), "") == package
    assert packages.kept_copy(PLATFORM, "") is None


@pytest.mark.parametrize(("version", "fits"), [("0.14.0+1+py3.11", False), ("0.15.0+1.cp315", True)])
def test_only_a_package_of_the_last_release_depends_on_the_systems_python(tmp_path: Path, version, fits) -> None:
    """A new machine may have a newer Debian than the others."""
    (tmp_path / "wheels").mkdir()
    (tmp_path / "wheels/VERSION").write_text(version)
    packages, newer = Packages(None, tmp_path / "kept"), PLATFORM._replace(python="3.13")
    report = SimpleNamespace(package=version, platform=PLATFORM, can_export=True)
    facts, wanted = SimpleNamespace(package="", asked={"m1": "n1"}), programs_of(version)
    with patch("raftctl.deploy.packages.related_reports", return_value={"m1": report}):
        assert packages.origin(Wanted(newer, wanted), facts) == ("n1" if fits else None)
        kept = packages.keep(PLATFORM, tmp_path / "wheels")
        assert packages.origin(Wanted(newer, wanted), facts) == (kept if fits else None)
        assert packages.origin(Wanted(PLATFORM._replace(machine="aarch64"), wanted), facts) is None


def test_a_kept_package_has_its_own_version_and_not_that_of_the_checkout(tmp_path):
    """A restore on machines without Python 3.15 may install the kept package of 0.14.0."""
    (tmp_path / "wheels").mkdir()
    (tmp_path / "wheels/VERSION").write_text("0.14.0+1")
    packages, wanted = Packages(None, tmp_path / "kept"), Wanted(PLATFORM, "")
    assert packages.version_of(wanted, packages.keep(PLATFORM, tmp_path / "wheels")) == "0.14.0+1"


@pytest.mark.parametrize(("version", "option"), [("0.14.0+1+py3.15", True), ("0.15.0+1.cp315", False)])
def test_only_a_checkout_of_the_last_release_builds_for_the_systems_python(tmp_path, monkeypatch, version, option):
    monkeypatch.delenv("PYTHON", raising=False)
    (tmp_path / "raftnode").mkdir()
    script = tmp_path / "packaging/build.sh"
    script.parent.mkdir()
    script.write_text(f'#!/bin/sh\nif [ "$1" = --print-version ]; then echo {version}; else echo "$PYTHON $*"; fi\n')
    script.chmod(0o755)
    words = str(Packages(str(tmp_path), tmp_path).get(PLATFORM, tmp_path, None))
    assert (words.startswith(f"{sys.executable} "), "--python-version 3.11" in words) == (True, option)


def test_macos_builds_no_package(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.platform", "darwin")
    monkeypatch.chdir(ROOT)
    facts = SimpleNamespace(state=SimpleNamespace(package=""))
    for needs_build in (
        lambda: Packages(".", tmp_path),
        lambda: Packages(None, tmp_path).version(),
        lambda: Packages(None, tmp_path).origin(Wanted(PLATFORM, ""), facts),
    ):
        with pytest.raises(UsageError) as caught:
            needs_build()
        assert caught.value.code == "E_NEEDS_LINUX"
        assert caught.value.next_step.startswith("run packaging/build.sh on a Linux machine")


@pytest.mark.parametrize(("system", "advises_checkout"), [("linux", True), ("darwin", False)])
def test_only_linux_is_advised_to_pass_a_checkout(
    system: str, advises_checkout: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.platform", system)
    (tmp_path / "VERSION").write_text("0.14.0+1+py3.13")
    for mistake in (
        lambda: Packages(str(tmp_path / "missing"), tmp_path),
        lambda: Packages(str(tmp_path), tmp_path).origin(Wanted(PLATFORM, ""), SimpleNamespace()),
    ):
        with pytest.raises(UsageError) as caught:
            mistake()
        assert (caught.value.code, "checkout" in caught.value.next_step) == ("E_USAGE", advises_checkout)


def test_without_dpkg_a_debian_package_must_keep_its_name(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    for name in ("raftctl_0.14.0+1_amd64.deb", "new.deb"):
        (tmp_path / name).touch()
    assert Packages(str(tmp_path / "raftctl_0.14.0+1_amd64.deb"), tmp_path).version() == "0.14.0+1"
    with pytest.raises(UsageError) as caught:
        Packages(str(tmp_path / "new.deb"), tmp_path).version()
    assert "raftctl_VERSION_ARCH.deb" in caught.value.next_step


def test_no_source_gives_a_package_that_is_too_old(tmp_path: Path) -> None:
    """The kept one would be the default for a restore on new machines."""
    for version in ("0.11.0+1", "0.14.0+1"):
        (tmp_path / version).mkdir()
        (tmp_path / version / "VERSION").write_text(version)
    given_old = Packages(str(tmp_path / "0.11.0+1"), tmp_path / "kept")
    given_old.keep(PLATFORM, given_old.source)
    facts = SimpleNamespace(state=SimpleNamespace(package="0.11.0+1"))
    with pytest.raises(UsageError) as caught:
        given_old.origin(Wanted(PLATFORM, ""), facts)
    assert caught.value.code == "E_VERSION"
    assert Packages(None, tmp_path / "kept").origin(Wanted(PLATFORM, ""), facts) == ROOT
