"""Makes the data directory of a new cluster's node from a snapshot.

The new node begins where the snapshot ends, as if it had taken part in everything before:

    snapshots/   the same state, with the new cluster's members as its configuration
    wal/         no entries; compacted to the snapshot's (index, term), which is the log's end
    hard state   the snapshot's term, no vote: a later term follows with the first election
    revoked.json the revocations, if there are any; it replaces the old node's file

Every member of the new cluster is restored from the same file, so all logs end at the same point and any of
them may be elected. The instance id names that snapshot, and nodes restored from different ones refuse each other.

The target directory may exist already, for example as a mount point. So everything is made in a `restore-*.part`
directory in it, which no other process uses, and moved into place once it is durable. The identity is moved last, so a
directory that has one is complete.
"""

import os
import posixpath
import shutil
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from os import fspath
from typing import Final

import msgspec

from raftnode.config import data_files
from raftnode.core.errors import StorageError
from raftnode.core.membership import make_configuration
from raftnode.core.types import HardState
from raftnode.storage.data_dir import DataDirError, NodeIdentity, StoredMachine, format_data_dir
from raftnode.storage.filesystem import PART_SUFFIX, RealFilesystem, StrPath
from raftnode.storage.revocation_file import write_revocations
from raftnode.storage.snapshot_file import FORMAT_EXACT, StoredSnapshot, read_chunks
from raftnode.storage.snapshots import SnapshotStore
from raftnode.storage.wal import Wal

INDEX_MAX: Final = 2**62

_PART_PREFIX: Final = "restore-"
_NAMED_MAX: Final = 3
"""How many of the files in a used directory an error names."""

_MADE: Final = (
    data_files.SNAPSHOTS,
    data_files.WAL,
    data_files.WATERMARK_BOOT,
    data_files.REVOKED,
    data_files.IDENTITY,
)
"""The contents of a new directory, in the order in which they are moved there."""


def restore_data_dir(
    path: StrPath,
    source: StoredSnapshot,
    *,
    cluster_id: str,
    cluster_name: str,
    node_id: int,
    node_name: str,
    address: str,
    voters: Mapping[int, bytes],
    skip_indexes: int = 0,
    level: int = 1,
    machine: StoredMachine | None = None,
    bumped: Iterable[bytes] | None = None,
    progress: Callable[[int], None] = lambda size: None,
) -> tuple[NodeIdentity, StoredSnapshot]:
    """Make a new data directory from `source`; return its identity and its snapshot.

    `voters` are the new cluster's members, each with its context. The log continues `skip_indexes` after the snapshot's
    index. `level` is the snapshot's feature level, and `machine` its machine. `bumped` replaces its chunks with those
    that have the new index as their revision. `progress` is called with how many bytes of state were written.
    `source.revocations` must include those of a revoked.json that the directory has already.

    Raises DataDirError as `check_unused()` does, SnapshotDamaged, StorageError; then nothing is left behind.
    """
    fs, path = RealFilesystem(), posixpath.normpath(fspath(path))
    check_unused(path)
    index = source.index + skip_indexes
    if index > INDEX_MAX:
        raise ValueError(f"the log would begin after entry {index}: the limit is {INDEX_MAX}")
    configuration = make_configuration(voters, contexts=dict(voters))
    made = not fs.exists(path)
    fs.make_directory(path)
    part = posixpath.join(path, f"{_PART_PREFIX}{fs.entropy(8).hex()}{PART_SUFFIX}")
    try:
        identity = format_data_dir(
            part,
            cluster_id=cluster_id,
            cluster_name=cluster_name,
            node_id=node_id,
            node_name=node_name,
            address=address,
            capacity="voter",
            configuration=configuration,
            fs=fs,
            level=level,
            machine=machine,
            # A node that an earlier release restored from the same file has another revision, and must be refused.
            origin=f"{index}-{_mark_of(source)}" + ("" if bumped is None else "+bumped"),
        )
        store = SnapshotStore(posixpath.join(part, data_files.SNAPSHOTS), fs, cluster_id=cluster_id)
        writer = store.writer(index, source.term, configuration, is_exact=source.format_version == FORMAT_EXACT)
        for chunk in read_chunks(source, fs) if bumped is None else bumped:
            writer.write(chunk)
            progress(writer.size_bytes)
        stored = writer.finish()
        wal = Wal.open(posixpath.join(part, data_files.WAL), fs)
        wal.save_hard_state(HardState(source.term, None))
        wal.compact(index, source.term)
        wal.sync()
        wal.close()
        # The old node's file also has its members' certificates, by ids that now mean other nodes.
        if source.revocations or fs.exists(posixpath.join(path, data_files.REVOKED)):
            write_revocations(fs, part, source.revocations)
        check_unused(path)
        _move(fs, part, path)
        _discard(part)
    except BaseException:
        _discard(part)
        if made:
            # Unless another process has put something there.
            with suppress(OSError):
                os.rmdir(path)
        raise
    return identity, msgspec.structs.replace(stored, path=path + stored.path.removeprefix(part))


def is_origin(origin: str, source: StoredSnapshot) -> bool:
    """Return whether a first member with this origin was restored from `source`, at any index."""
    return origin.removesuffix("+bumped").partition("-")[2] == _mark_of(source)


def _mark_of(source: StoredSnapshot) -> str:
    return f"{source.term}-{source.checksum:08x}"


def check_unused(path: StrPath) -> None:
    """Raise DataDirError unless this is a free name or an empty directory.

    It counts as empty if it has only a node.toml, a revoked.json, the certificates in tls, the lost+found of a mount
    point, and the remains of killed restores.
    """
    fs, path = RealFilesystem(), fspath(path)
    if not fs.exists(path):
        return
    advice = f"move {path} away, or choose another directory: a restore overwrites nothing"
    if not fs.is_directory(path):
        raise DataDirError(path, "it is not a directory", advice)
    found = [
        name
        for name in fs.list_directory(path)
        if name not in (data_files.SETTINGS, data_files.REVOKED, data_files.TLS, "lost+found")
        and not (name.startswith(_PART_PREFIX) and name.endswith(PART_SUFFIX))
    ]
    if found:
        more = f" and {len(found) - _NAMED_MAX} more" if len(found) > _NAMED_MAX else ""
        raise DataDirError(path, f"it is not empty: it has {', '.join(sorted(found)[:_NAMED_MAX])}{more}", advice)


def _move(fs: RealFilesystem, part: str, path: str) -> None:
    """Move the contents of `part` to `path`, all or nothing. If two restores race, one fails at the first name."""
    pairs = [(posixpath.join(part, name), posixpath.join(path, name)) for name in _MADE]
    pairs = [(made, place) for made, place in pairs if fs.exists(made)]
    # A revoked.json that has replaced the old node's must stay, because it is the only copy of those revocations.
    undone = [(made, place) for made, place in pairs if not (place.endswith(data_files.REVOKED) and fs.exists(place))]
    try:
        for made, place in pairs:
            fs.rename(made, place)
        fs.sync_directory(path)
    except BaseException:
        for made, place in reversed(undone):
            if not fs.exists(made):
                fs.rename(place, made)
        raise


def _discard(part: str) -> None:
    """Remove the `.part` directory of this restore, if it was made."""
    if os.path.lexists(part):
        try:
            shutil.rmtree(part)
        except OSError as error:
            raise StorageError(f"cannot remove {part}: {error}") from error
