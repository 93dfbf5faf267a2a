"""A node's data directory: its identity, a lock, its log and its snapshots.

    identity.json        cluster, node, first configuration, random instance id, and the feature level
    instances.json       the instance id under which each other node was first seen
    boots.json           how often the node was started
    watermark-boot.json  the number of the last start that kept the log's watermark; starts of 0.1.0 keep none
    LOCK                 flock(2) of the running process, with its process id
    wal/ snapshots/      the log and the snapshots
    events/              what happened on the node

Each JSON file carries a checksum of its content and is replaced as a whole.
"""

import os
import posixpath
import re
import time
import zlib
from collections.abc import Callable, Iterable
from functools import partial
from hashlib import sha256
from os import fspath
from typing import Final

import msgspec
from msgspec.structs import replace

from raftnode.config import data_files
from raftnode.config.values import rfc3339
from raftnode.core.arguments import ID_MAX
from raftnode.core.errors import RaftError, SerializationError, StorageError
from raftnode.core.membership import Configuration, check_configuration
from raftnode.core.types import FEATURE_LEVEL
from raftnode.storage.damage import DAMAGE_ADVICE, damage_advice
from raftnode.storage.filesystem import (
    PART_SUFFIX,
    FileLock,
    Filesystem,
    LockHeldError,
    NoSpaceError,
    RealFilesystem,
    StrPath,
    read_whole,
    write_atomically,
)
from raftnode.storage.guard import GuardedFilesystem
from raftnode.storage.snapshots import SnapshotStore
from raftnode.storage.wal import Wal
from raftnode.storage.watermark import FILE_NAME as WATERMARK

FORMAT_VERSION: Final = 1
FORMAT_LATER: Final = 2
"""The format of identity.json from feature level 2 on. Version 0.1.0 does not start on it."""
FORMAT_EMBEDDED: Final = 3
"""The format of identity.json with a machine. Earlier versions would run the key-value store on its log."""
CAPACITIES: Final = ("voter", "learner", "observer")

MOUNT: Final = "if its disk is not mounted, mount it"
IF_REPLACED: Final = (
    "if that is a node that has replaced this one, as after a recovery, leave it running, and never start this "
    "one again"
)
"""Must precede the advice to free a node's address, because the node may have data that a restore has discarded."""
_CHECK_PATH: Final = "check the path, and whether its disk is mounted"

_ORIGIN_INDEX: Final = re.compile(r"[0-9]{1,19}")

StoredMachine = tuple[str, int, tuple[int, ...]]
"""An embedded node's machine: its name, its version, and the shapes of the versions that the program can run."""


class DataDirError(RaftError):
    """A data directory cannot be used. `reason` says why, `advice` what to do.

    `is_newer_format`: nothing is damaged, but this version does not know the format.
    """

    def __init__(self, path: str, reason: str, advice: str, *, is_newer_format: bool = False) -> None:
        self.is_newer_format = is_newer_format
        self.path = path
        self.reason = reason
        self.advice = advice
        super().__init__(f"data directory {path}: {reason}; {advice}")


class NoDataDir(DataDirError):
    """There is no data directory here, or none that this version can use."""


class DataDirDamaged(DataDirError):
    """A data directory has missing or damaged data."""

    def __init__(self, path: str, reason: str) -> None:
        super().__init__(path, reason, DAMAGE_ADVICE)


class NodeIdentity(msgspec.Struct, frozen=True, omit_defaults=True):
    """A node's identity. Only its feature level, its machine and `wants_vote` change in its data directory.

    `address` is the "host:port" at which others reach it. `configuration` is the cluster's first one; later ones are in
    the log or a snapshot. `instance_id` is random; after a restore it also names the snapshot, see `origin_of()`.
    """

    format_version: int
    cluster_id: str
    cluster_name: str
    node_id: int
    node_name: str
    instance_id: str
    address: str
    capacity: str
    configuration: Configuration
    created_at: str
    level: int = 1
    """The highest feature level that this node has promised to know. Format 1 has no such field."""
    machine: StoredMachine | None = None
    """The machine of the program that last ran here; None: the key-value store."""
    declarations: tuple[dict[str, str], ...] = ()
    """The types and defaults of each version of that machine. Version 0.2.0 ignores them."""
    wants_vote: bool = False
    """Whether the boot line has joined as a learner that is to become a voter, and the node has had no vote yet."""


def origin_of(instance_id: str) -> str:
    """Return which snapshot the directory with this instance id was restored from; "" if it began empty.

    If the node has joined a restored cluster, the origin has only the snapshot's index.
    """
    return instance_id.partition(".")[2]


def restored_index_of(identity: NodeIdentity, known_instances: Iterable[str]) -> int:
    """Return the index at which this node's cluster was restored; 0: it began empty, or the node does not know.

    A node that joined before 0.8.0 has no origin, so it uses those of the members that it has met.
    """
    instances = [identity.instance_id]
    if identity.capacity != "voter" and not origin_of(identity.instance_id):
        instances += known_instances
    indexes = []
    for instance in instances:
        if found := _ORIGIN_INDEX.match(origin_of(instance)):
            indexes.append(int(found[0]))
    # They differ only if a member was restored from the wrong file. A higher index would hide this cluster's writes.
    return min(indexes, default=0)


def public_instance(instance_id: str) -> str:
    """Return a hash of an instance id, which anyone may see. Only the other nodes may see the id itself."""
    return sha256(instance_id.encode()).hexdigest()[:32]


def format_data_dir(
    path: StrPath,
    *,
    cluster_id: str,
    cluster_name: str,
    node_id: int,
    node_name: str,
    address: str,
    capacity: str,
    configuration: Configuration,
    fs: Filesystem | None = None,
    instance_id: str | None = None,
    origin: str = "",
    level: int = 1,
    machine: StoredMachine | None = None,
    wants_vote: bool = False,
    wall_clock: Callable[[], float] = time.time,
) -> NodeIdentity:
    """Make a node's data directory. Raises DataDirError if it already holds data, and StorageError.

    `origin` names the snapshot that a restored log begins with. It is the same for all first members of a cluster.
    `level` is the feature level of that snapshot.
    """
    if capacity not in CAPACITIES:
        raise ValueError(f"capacity is {capacity!r}: it is one of {', '.join(CAPACITIES)}")
    fs, path = fs or RealFilesystem(), fspath(path)
    check_unused(fs, path)
    identity = NodeIdentity(
        _format_of(level, machine),
        cluster_id,
        cluster_name,
        node_id,
        node_name,
        instance_id or fs.entropy(16).hex() + (f".{origin}" if origin else ""),
        address,
        capacity,
        configuration,
        rfc3339(wall_clock()),
        level,
        machine,
        wants_vote=wants_vote,
    )
    fs = guarded(fs, path, identity)
    try:
        _write_new(fs, path, identity)
    finally:
        # If another directory has taken the path, any other error is only a symptom.
        fs.check()
    return identity


def _write_new(fs: Filesystem, path: str, identity: NodeIdentity) -> None:
    fs.make_directory(path)
    fs.make_directory(posixpath.join(path, data_files.SNAPSHOTS))
    # The first segment is made now: from here on a missing log is a lost log, never a new one.
    Wal.open(posixpath.join(path, data_files.WAL), fs).close()
    write_document(fs, posixpath.join(path, data_files.WATERMARK_BOOT), 0)
    # The guard does not notice a late volume whose identity is missing or damaged. Its log must not get this one.
    check_unused(fs, path)
    write_document(fs, posixpath.join(path, data_files.IDENTITY), identity)


def _format_of(level: int, machine: StoredMachine | None) -> int:
    if machine is not None:
        return FORMAT_EMBEDDED
    return FORMAT_VERSION if level == 1 else FORMAT_LATER


def read_identity(path: StrPath, fs: Filesystem | None = None) -> NodeIdentity:
    """Return a data directory's identity. Raises DataDirError; the directory need not be locked."""
    fs, path = fs or RealFilesystem(), fspath(path)
    if not fs.is_directory(path):
        there = "it is not a directory" if fs.exists(path) else "it does not exist"
        raise NoDataDir(path, there, _CHECK_PATH)
    file = posixpath.join(path, data_files.IDENTITY)
    if not fs.exists(file):
        raise NoDataDir(
            path,
            f"it is not a data directory: it has no {data_files.IDENTITY}",
            _CHECK_PATH,
        )
    content = _read_content(fs, path, data_files.IDENTITY)
    version = _decode(path, data_files.IDENTITY, content, _Version).format_version
    if version not in (FORMAT_VERSION, FORMAT_LATER, FORMAT_EMBEDDED):
        raise _too_new(path, f"has format {version}, and this program reads {FORMAT_VERSION} to {FORMAT_EMBEDDED}")
    identity = _decode(path, data_files.IDENTITY, content, NodeIdentity)
    if identity.level > FEATURE_LEVEL:
        raise _too_new(path, f"has feature level {identity.level}, and this program knows {FEATURE_LEVEL}")
    if reason := _impossible(identity):
        raise DataDirDamaged(path, f"{data_files.IDENTITY} is invalid: {reason}")
    return identity


def _too_new(path: str, reason: str) -> NoDataDir:
    advice = "run the version of raftnode that wrote it, or a newer one"
    return NoDataDir(path, f"{data_files.IDENTITY} {reason}", advice, is_newer_format=True)


def guarded(fs: Filesystem, path: str, identity: NodeIdentity) -> GuardedFilesystem:
    """Return `fs` for writing into the data directory that has this identity, or is about to get it."""
    return GuardedFilesystem(fs, path, partial(_describe_other, fs, path, identity))


def _describe_other(fs: Filesystem, path: str, own: NodeIdentity) -> str:
    """Say whose identity is at `path`; empty if it is `own`, missing, damaged or unreadable."""
    try:
        found = read_identity(path, fs)
    except DataDirError as error:
        # This process cannot have written a newer format.
        return f"its {error.reason}" if error.is_newer_format else ""
    except StorageError:
        return ""
    if (found.cluster_id, found.node_id, found.instance_id) == (own.cluster_id, own.node_id, own.instance_id):
        return ""
    return (
        f"its {data_files.IDENTITY} belongs to another node: {found.node_name} with the id {found.node_id} "
        f"of cluster {found.cluster_name}, created at {found.created_at}"
    )


def read_instances(path: StrPath, fs: Filesystem | None = None) -> dict[int, str]:
    """Return the instance ids of the other nodes that this one has met. Raises DataDirError; no lock is needed."""
    return read_document(fs or RealFilesystem(), fspath(path), data_files.INSTANCES, dict[int, str], {})


def read_boots(path: StrPath, fs: Filesystem | None = None) -> int:
    """Return how often the node was started. Raises DataDirError; no lock is needed."""
    try:
        return read_document(fs or RealFilesystem(), fspath(path), data_files.BOOTS, int, 0)
    except DataDirDamaged as error:
        raise DataDirError(error.path, error.reason, "start the node: it rewrites this file") from error


def older_version_ran(path: StrPath, fs: Filesystem | None = None) -> bool:
    """Return whether version 0.1.0 has used the directory since the last start of this version.

    That version does not call `Wal.expect_snapshot()`. So the newest snapshot may be ahead of a log that has lost
    nothing. False if it is not known; no lock is needed.
    """
    fs, path = fs or RealFilesystem(), fspath(path)
    try:
        boots = read_boots(path, fs)
        return read_document(fs, path, data_files.WATERMARK_BOOT, int, boots) < boots
    except DataDirError:
        return False


class DataDir:
    """A data directory that this process has locked. Open it with `DataDir.open`."""

    def __init__(self, path: str, fs: GuardedFilesystem, lock: FileLock, identity: NodeIdentity) -> None:
        self.fs = fs
        """Every write into the directory must use this."""
        self._lock = lock
        self._instances = read_instances(path, fs)
        self.path = path
        self.identity = identity
        self.wal_path = posixpath.join(path, data_files.WAL)
        self.snapshots_path = posixpath.join(path, data_files.SNAPSHOTS)
        self.events_path = posixpath.join(path, data_files.EVENTS)
        self.older_version_ran = older_version_ran(path, fs)
        """Whether version 0.1.0 has used the directory between the last start of this version and this one."""
        self.uncounted = ""
        """Why starts are not counted correctly; empty if they are."""

    @classmethod
    def open(cls, path: StrPath, fs: Filesystem | None = None) -> DataDir:
        """Lock a data directory and read its identity. Raises DataDirError and StorageError."""
        fs, path = fs or RealFilesystem(), fspath(path)
        fs = guarded(fs, path, read_identity(path, fs))
        try:
            lock = fs.lock(posixpath.join(path, data_files.LOCK), f"{os.getpid()}\n")
        except LockHeldError as error:
            raise DataDirError(
                path,
                f"it is in use by process {error.holder or '(unknown)'}",
                "stop that process first, or use another directory",
            ) from error
        try:
            data_dir = cls(path, fs, lock, read_identity(path, fs))
            # The lock and the identity must be of one directory.
            fs.check()
            data_dir._check_log()
            # A process that died after a rename may leave names that are visible but not durable.
            fs.sync_directory(path)
        except BaseException:
            lock.release()
            raise
        return data_dir

    def known_instances(self) -> dict[int, str]:
        """Return the instance ids of the other nodes that this one has met."""
        return dict(self._instances)

    def remember_instance(self, node_id: int, instance_id: str) -> None:
        """Keep a node's instance id. It is durable when this returns."""
        if self._instances.get(node_id) != instance_id:
            instances = {**self._instances, node_id: instance_id}
            write_document(self.fs, posixpath.join(self.path, data_files.INSTANCES), instances)
            self._instances = instances

    def raise_level(self, level: int) -> None:
        """Promise to know a feature level. Durable when this returns: an older version does not start here any more."""
        if level > self.identity.level:
            self._rewrite(replace(self.identity, level=level))

    def keep_machine(self, machine: StoredMachine, declarations: tuple[dict[str, str], ...] = ()) -> None:
        """Record the machine of an embedded node. Durable when this returns."""
        if (identity := replace(self.identity, machine=machine, declarations=declarations)) != self.identity:
            self._rewrite(identity)

    def finish_join(self) -> None:
        """Record that the node has had its vote, and must not ask for one again. Durable when this returns."""
        self._rewrite(replace(self.identity, wants_vote=False))

    def _rewrite(self, identity: NodeIdentity) -> None:
        identity = replace(identity, format_version=_format_of(identity.level, identity.machine))
        write_document(self.fs, posixpath.join(self.path, data_files.IDENTITY), identity)
        self.identity = identity

    def admit_snapshot(self, wal: Wal, snapshots: SnapshotStore) -> None:
        """Let the log end before the newest snapshot if version 0.1.0 may have stored that snapshot.

        Call it before `next_boot()`: if this start is interrupted in between, the next one does the same. Raises
        StorageError.
        """
        if self.older_version_ran and (newest := snapshots.latest()) is not None:
            wal.expect_snapshot(newest.index)

    def next_boot(self) -> int:
        """Count one more start, durably, and return its number: 1 at the first.

        The node starts even if the disk is full or the count is damaged; `uncounted` then says why. After a full disk,
        the next start gets the same number, and numbers its events after the last saved one: a cursor of an unsaved
        event may skip some of them. A damaged count continues from the last known number.
        """
        boots = self._boots_before() + 1
        try:
            # The order matters: a crash between the two must not look like a start of an older version.
            for name in (data_files.WATERMARK_BOOT, data_files.BOOTS):
                write_document(self.fs, posixpath.join(self.path, name), boots)
        except NoSpaceError as error:
            self.uncounted = str(error)
        return boots

    def _boots_before(self) -> int:
        try:
            return read_boots(self.path, self.fs)
        except DataDirError as error:
            self.uncounted = error.reason
        try:
            return read_document(self.fs, self.path, data_files.WATERMARK_BOOT, int, 0)
        except DataDirError:
            return 0

    def close(self) -> None:
        """Release the lock. It is idempotent."""
        self._lock.release()

    def _check_log(self) -> None:
        for name in (data_files.WAL, data_files.SNAPSHOTS):
            if not self.fs.is_directory(posixpath.join(self.path, name)):
                raise DataDirDamaged(self.path, f"its directory {name} is missing")
        if not any(name.endswith(".wal") for name in self.fs.list_directory(self.wal_path)):
            raise DataDirDamaged(self.path, f"its log is missing: {data_files.WAL} holds no segment")


class _Version(msgspec.Struct):
    format_version: int


def _impossible(identity: NodeIdentity) -> str | None:
    """Return why this identity is impossible although its checksum is right; None if it is possible."""
    if not 1 <= identity.node_id <= ID_MAX or identity.capacity not in CAPACITIES:
        return f"it describes a {identity.capacity!r} with the node id {identity.node_id}"
    configuration = identity.configuration
    try:
        check_configuration(configuration)
    except SerializationError as error:
        return str(error)
    # It may be joint: a node that joins in the middle of a change gets both sets of voters.
    both = {*configuration.voters_outgoing} & {*configuration.learners, *configuration.observers}
    return f"a configuration lists a node as two kinds of member: {sorted(both)}" if both else None


def check_unused(fs: Filesystem, path: str) -> None:
    """Raise DataDirError unless the directory is missing, empty, or left by a format that did not finish."""
    if not fs.exists(path):
        return
    if not fs.is_directory(path):
        raise DataDirError(path, "it is not a directory", "choose another path")
    names = fs.list_directory(path)
    if data_files.IDENTITY in names:
        try:
            owner = read_identity(path, fs)
            text = f"it already belongs to node {owner.node_id} ({owner.node_name}) of cluster {owner.cluster_name}"
        except DataDirError as error:
            text = f"it already holds {data_files.IDENTITY}, which cannot be read: {error.reason}"
        raise DataDirError(path, text, "use it as it is, or choose another directory")
    # Look for data first, because the other files of a node that has lost its identity must not be moved away.
    for name in (data_files.WAL, data_files.SNAPSHOTS, data_files.EVENTS):
        directory = posixpath.join(path, name)
        # A link may lead to a disk that is not mounted.
        if name in names and not (fs.is_directory(directory) and _log_untouched(fs, directory)):
            raise DataDirError(
                path,
                f"it holds data in {name} without {data_files.IDENTITY}",
                f"check the path, or bring back its identity.json; if that file is lost, {DAMAGE_ADVICE}",
            )
    for name in names:
        # Settings and certificates are not data: an operator may put them there before formatting.
        if name not in (
            data_files.IDENTITY + PART_SUFFIX,
            data_files.WATERMARK_BOOT,
            data_files.WATERMARK_BOOT + PART_SUFFIX,
            data_files.WAL,
            data_files.SNAPSHOTS,
            data_files.EVENTS,
            data_files.SETTINGS,
            data_files.SETTINGS + PART_SUFFIX,
            data_files.TLS,
            "lost+found",
        ):
            raise DataDirError(
                path, f"it contains the unexpected file {name}", "move it away, or choose another directory"
            )


def _log_untouched(fs: Filesystem, directory: str) -> bool:
    """Return whether a directory holds at most the empty log that an unfinished format leaves."""
    names = fs.list_directory(directory)
    if not all(name.startswith("segment-") or name == WATERMARK for name in names):
        return False
    if not names:
        return True
    wal = Wal.open(directory, fs, read_only=True)
    try:
        return wal.last_index == 0 and wal.load_hard_state().current_term == 0
    finally:
        wal.close()


def write_document(fs: Filesystem, path: str, value: object) -> None:
    """Replace a JSON file that has a checksum. Raises StorageError."""
    content = msgspec.json.encode(value)
    write_atomically(fs, path, _ENVELOPE % zlib.crc32(content) + content + b"}\n")


def read_document[T](fs: Filesystem, path: str, name: str, kind: type[T], default: T) -> T:
    """Return the content of the file `name` in the directory `path`, or else `default`. Raises DataDirError."""
    if not fs.exists(posixpath.join(path, name)):
        return default
    return _decode(path, name, _read_content(fs, path, name), kind)


def _read_content(fs: Filesystem, path: str, name: str) -> bytes:
    """Return a document's content, after checking its checksum."""
    try:
        data = read_whole(fs, posixpath.join(path, name))
    except StorageError as error:
        raise DataDirError(path, str(error), damage_advice(error) or "check the permissions and the disk") from error
    content = data[len(_ENVELOPE % 0) : -2]
    if data != _ENVELOPE % zlib.crc32(content) + content + b"}\n":
        raise DataDirDamaged(path, f"{name} is damaged: it does not match its checksum")
    return content


def _decode[T](path: str, name: str, content: bytes, kind: type[T]) -> T:
    try:
        return msgspec.json.decode(content, type=kind)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise DataDirDamaged(path, f"{name} is invalid: {error}") from error


_ENVELOPE: Final = b'{"checksum":"%08x","content":'
