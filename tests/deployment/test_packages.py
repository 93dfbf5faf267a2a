"""Which of the kept packages a machine gets."""

from pathlib import Path

import pytest

from raftctl.deploy.facts import Platform
from raftctl.deploy.packages import Packages

PLATFORM = Platform("wheels", "3.11", "x86_64")


@pytest.mark.parametrize(
    ("older", "newer"),
    [
        ("0.9.0+20270102000000.level4.ffffffff", "0.10.0+20270101000000.level4.00000000"),
        ("0.10.0+20270101000000.level4.ffffffff", "0.10.0+20270102000000.level4.00000000"),
        ("0.4.0", "0.4.0+1"),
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
    package = tmp_path / "0.10.0/deb-3.11-x86_64/raftctl.deb"
    package.parent.mkdir(parents=True)
    package.touch()
    packages = Packages(None, tmp_path)
    assert packages.kept_copy(PLATFORM._replace(format="deb"), "") == package
    assert packages.kept_copy(PLATFORM, "") is None
