"""revoked.json: a node's copy of the shared revocations, and the certificates that it has seen of the members."""

import posixpath
from collections.abc import Iterable
from typing import Final

import msgspec

from raftnode.config import data_files
from raftnode.core.errors import StorageError
from raftnode.storage.filesystem import Filesystem, read_whole, write_atomically
from raftnode.wire.frame import UNREADABLE
from raftnode.wire.revocations import Revocation, ShownCertificates, digest_of

FORMAT: Final = 1


class RevocationsDamaged(StorageError):
    """The file cannot be read. Without it, a node would admit revoked clients."""


class _Format(msgspec.Struct, frozen=True):
    format: int


class RevocationFile(_Format, frozen=True):
    """The contents of the file."""

    revocations: tuple[Revocation, ...]
    certificates: tuple[ShownCertificates, ...]
    digest: str
    """Of both lists. A changed digit would otherwise end a revocation unnoticed."""


def read_revocations(fs: Filesystem, data_dir: str) -> RevocationFile:
    """Return the contents of a data directory's file; without one, they are empty. Raises StorageError."""
    path = posixpath.join(data_dir, data_files.REVOKED)
    if not fs.exists(path):
        return _contents((), ())
    data = read_whole(fs, path)
    try:
        if (format := msgspec.json.decode(data, type=_Format).format) != FORMAT:
            raise RevocationsDamaged(f"{path} has format {format}, and this version reads format {FORMAT}")
        found = msgspec.json.decode(data, type=RevocationFile)
    except UNREADABLE as error:
        raise RevocationsDamaged(f"{path} is damaged: {error}") from error
    if found != _contents(found.revocations, found.certificates):
        raise RevocationsDamaged(f"{path} is damaged or was edited: its contents do not match its digest")
    return found


def write_revocations(
    fs: Filesystem, data_dir: str, revocations: Iterable[str], certificates: Iterable[ShownCertificates] = ()
) -> None:
    """Replace a data directory's file. Raises StorageError."""
    data = msgspec.json.encode(_contents(revocations, certificates))
    write_atomically(fs, posixpath.join(data_dir, data_files.REVOKED), msgspec.json.format(data, indent=1) + b"\n")


def _contents(revocations: Iterable[str], certificates: Iterable[ShownCertificates]) -> RevocationFile:
    listed, shown = tuple(sorted(set(revocations))), tuple(certificates)
    return RevocationFile(FORMAT, listed, shown, digest_of((*listed, msgspec.json.encode(shown).decode())))
