"""Packs and unpacks the data that the releases stored. Each release has one archive, which README.md describes.

A name such as `0.9.0/data/backup.snap` is a release, followed by a path in its archive.
"""

import functools
import gzip
import io
import tarfile
from pathlib import Path, PurePosixPath

from tests.compatibility.releases import HERE

ARCHIVE = "stored.tar.gz"
RELEASES = sorted(archive.parent.name for archive in HERE.glob(f"*/{ARCHIVE}"))


def pack(folder: Path, archive: Path) -> None:
    """Write the folder's contents to a new archive. Times, owners and the umask do not affect its bytes."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.PAX_FORMAT) as tar:
        for path in sorted(folder.rglob("*")):
            if path.is_symlink() or not (path.is_file() or path.is_dir()):
                raise ValueError(f"{path} is neither a regular file nor a directory")
            member = tarfile.TarInfo(path.relative_to(folder).as_posix())
            member.mode = 0o755 if path.stat().st_mode & 0o100 else 0o644
            if path.is_dir():
                member.type = tarfile.DIRTYPE
                tar.addfile(member)
            else:
                member.size = path.stat().st_size
                tar.addfile(member, io.BytesIO(path.read_bytes()))
    with archive.open("xb") as file, gzip.GzipFile(filename="", mode="wb", fileobj=file, mtime=0) as compressed:
        compressed.write(buffer.getvalue())


@functools.cache
def _names_of(release: str) -> list[PurePosixPath]:
    with tarfile.open(HERE / release / ARCHIVE) as tar:
        return [PurePosixPath(release, name) for name in tar.getnames()]


def find(pattern: str) -> list[str]:
    """Return the names that match a pattern such as `*/data/*.snap`, without unpacking anything."""
    names = [name for release in RELEASES for name in _names_of(release)]
    found = [str(name) for name in names if ("/" / name).match(f"/{pattern}")]
    # pytest would skip a test that has no parameters.
    assert found, f"no release has stored {pattern}"
    return found


def unpack(name: str, target: Path) -> Path:
    """Unpack the folder with this name as `target`, and return that. The files are new, and belong to this user."""
    release, _, folder = name.partition("/")
    with tarfile.open(HERE / release / ARCHIVE) as tar:
        assert tar.getmember(folder).isdir(), f"{name} is not a folder"
        # extractall() would date the files to 1970.
        for member in tar:
            if not PurePosixPath(member.name).is_relative_to(folder):
                continue
            path = target / PurePosixPath(member.name).relative_to(folder)
            if member.isdir():
                path.mkdir(parents=True, exist_ok=True)
            else:
                path.write_bytes(tar.extractfile(member).read())
                path.chmod(member.mode)
    return target
