"""The archives with the data of the releases."""

import gzip
import os
from pathlib import Path

import pytest

from tests.compatibility.releases import HERE
from tests.compatibility.stored import ARCHIVE, RELEASES, find, pack, unpack


@pytest.mark.long
@pytest.mark.parametrize("release", RELEASES)
def test_unpacked_data_packs_to_the_same_archive(release: str, tmp_path: Path) -> None:
    """It compares them decompressed, because the output of zlib depends on its version."""
    for name in find(f"{release}/*"):
        unpack(name, tmp_path / name)
    pack(tmp_path / release, tmp_path / ARCHIVE)
    recorded, packed = (gzip.decompress((folder / ARCHIVE).read_bytes()) for folder in (HERE / release, tmp_path))
    assert packed == recorded


def test_an_archive_depends_neither_on_times_nor_on_the_umask(tmp_path: Path) -> None:
    folder = unpack("0.1.0/data/n1", tmp_path / "n1")
    pack(folder, tmp_path / "first")
    for path in folder.rglob("*"):
        path.chmod(path.stat().st_mode & 0o700)
        os.utime(path, (1, 1))
    pack(folder, tmp_path / "second")
    assert (tmp_path / "first").read_bytes() == (tmp_path / "second").read_bytes()


def test_a_pattern_matches_whole_names_and_must_match_some() -> None:
    with pytest.raises(AssertionError):
        find("*/n1")
