"""revoked.json: a node's copy of the shared revocations, and the certificates that it has seen of the members."""

import posixpath
from collections.abc import Iterable
from typing import Final, Literal

import msgspec

from raftnode.config import data_files
from raftnode.core.errors import StorageError
from raftnode.storage.data_dir import DataDirError, read_document, write_document
from raftnode.storage.filesystem import Filesystem
from raftnode.wire.revocations import Revocation, ShownCertificates

REPAIR_ADVICE: Final = (
    f"without its revocations, the node would admit revoked clients; copy {data_files.REVOKED} from the data "
    "directory of another member; if there is none, delete the file, start the node, and repeat each revocation"
)


class RevocationsDamaged(StorageError):
    """The file cannot be read."""


class RevocationFile(msgspec.Struct, frozen=True):
    """The content of the file."""

    format_version: Literal[1]
    revocations: tuple[Revocation, ...] = ()
    certificates: tuple[ShownCertificates, ...] = ()


def read_revocations(fs: Filesystem, data_dir: str) -> RevocationFile:
    """Return the content of a data directory's file; without one, it is empty. Raises RevocationsDamaged."""
    try:
        return read_document(fs, data_dir, data_files.REVOKED, RevocationFile, RevocationFile(1))
    except DataDirError as error:
        raise RevocationsDamaged(error.reason) from error


def write_revocations(
    fs: Filesystem, data_dir: str, revocations: Iterable[str], certificates: Iterable[ShownCertificates] = ()
) -> None:
    """Replace a data directory's file. Raises StorageError."""
    content = RevocationFile(1, tuple(sorted(set(revocations))), tuple(certificates))
    write_document(fs, posixpath.join(data_dir, data_files.REVOKED), content)
