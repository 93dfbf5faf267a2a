"""Reads a node's log from its data directory, and rebuilds its state from it, whether the node runs or not.

Nothing is locked or changed. The files show up to which entry the log was committed about a second ago. Later entries
may be committed or not.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, Final

from raftctl.output.output import note
from raftctl.output.progress import reading_reporter
from raftctl.output.text import format_bytes
from raftnode import __version__
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError, ConditionFalse, NotFound, RefusedError, UsageError
from raftnode.machine.sessions.machine import SessionMachine
from raftnode.provisioning.ownership import denials_explained
from raftnode.storage.data_dir import NodeIdentity
from raftnode.storage.filesystem import (
    CountingFilesystem,
    MissingFileError,
    NoSpaceError,
    RealFilesystem,
    UncachedFilesystem,
)
from raftnode.storage.page_cache import can_uncache
from raftnode.storage.snapshot_file import StoredSnapshot, read_chunks
from raftnode.wire.client import LogEntryView
from raftnode.wire.describe import describe_entries
from raftnode.wire.entries import stamp_of
from raftnode.wire.frame import FrameError
from raftnode.wire.peer import MemberContext, decode_member_context
lazy from raftctl.offline.log_entries import call_of, timestamp
lazy from raftnode.machine.kv.machine import KvMachine
lazy from raftnode.storage.inspect import (
    DataDirError,
    DataDirReader,
    LogCompacted,
    SnapshotDamaged,
    StorageError,
    WalDamaged,
)
lazy from raftnode.storage.replay import find_extent, replay

PROGRESS_BYTES: Final = 256 * 1024


@dataclass(frozen=True)
class OfflineLog:
    """The log in a data directory. It is empty if `first_index` is above `last_index`."""

    data_dir: str
    node: str
    identity: NodeIdentity | None
    id: int | None
    cluster_id: str | None
    term: int
    first_index: int
    last_index: int
    snapshot_index: int
    snapshot_term: int
    snapshots: tuple[StoredSnapshot, ...]
    """Newest first."""
    known_committed: int
    """The last entry that the files prove to be committed."""
    committed_to: int
    """The last entry of this log that is known to be committed. A snapshot may have replaced the later ones."""
    past_damage: tuple[str, ...]
    """Damage that costs only the retained past. The log begins after it."""
    damage: tuple[str, ...]
    is_newer_format: bool
    """Whether the unreadable part is not damaged, but was written by a later version."""
    read: Callable[[int, int], Iterator[LogEntryView]]
    """Gives the existing entries from one index to another. Raises CommandError, with E_COMPACTED as a member does."""
    check: Callable[[int, int], None]
    """Looks for damage of the past in the entries from one index to another. Raises CommandError."""
    begins_at: Callable[[], int]
    """Returns `first_index`, or a later one if `read` or `check` has found damage of the past since."""

    def damaged(self) -> CommandError:
        """Return the error for a directory that can be shown only in part."""
        reasons = "; ".join(self.damage)
        if self.is_newer_format:
            return of_later_version(f"the data directory {self.data_dir}", reasons)
        return ConditionFalse(
            f"the data directory {self.data_dir} is damaged: not all damage could be shown",
            reasons,
            advise("see all of it", "log verify --data-dir", self.data_dir),
            code="E_DAMAGED",
        )


def warn_if_cached(warn: Callable[[str], None]) -> None:
    """Call `warn` if this system does not let a check for damage read past its cache."""
    if not can_uncache():
        warn(
            "warning: this system may have read from its cache, which can hide damage on the disk; "
            "on macOS, `sudo purge` empties the cache"
        )


def with_progress(data_dir: str, *, is_uncached: bool = False) -> CountingFilesystem:
    """Return a file system that shows on a terminal how much of a data directory was read."""
    report, done = reading_reporter(), 0

    def count(size: int) -> None:
        nonlocal done
        before, done = done, done + size
        # A log may be read in millions of small pieces.
        if done // PROGRESS_BYTES > before // PROGRESS_BYTES:
            report(f"reading {data_dir}: {format_bytes(done)}")

    return UncachedFilesystem(count) if is_uncached else CountingFilesystem(count)


class _PastReader:
    """Reads a log that may have damage in its past, and warns of that damage once."""

    def __init__(self, look: DataDirReader) -> None:
        self._look = look
        self._warned = 0

    def warn(self) -> None:
        for damage in self._look.past_damage[self._warned :]:
            note(f"warning: the retained past is damaged: {damage}")
        self._warned = len(self._look.past_damage)

    def check(self, first: int, last: int) -> None:
        with storage_errors():
            self._look.check_entries(first, last)
        self.warn()

    def read(self, first: int, last: int) -> Iterator[LogEntryView]:
        look = self._look
        self._require(first)
        with storage_errors():
            try:
                for view in describe_entries(look.entries(first, last), None, look.members_before):
                    first = view.entry.index + 1
                    yield view
            except WalDamaged, LogCompacted:
                look.check_past()
                self.warn()
                self._require(first)
                raise
        self.warn()

    def _require(self, index: int) -> None:
        """Raise NotFound if an entry was discarded."""
        look = self._look
        if index <= (compacted_to := look.wal.archive.start.index):
            raise NotFound(
                f"entry {index} was compacted; the log begins at entry {compacted_to + 1}",
                f"the oldest available entry is {look.first_index}",
                advise("read from there", "log tail --from", look.first_index, "--data-dir", look.path),
                code="E_COMPACTED",
            )


@contextmanager
def open_log(data_dir: str, *, checks_past: bool = True, checks_snapshots: bool = False) -> Iterator[OfflineLog]:
    """Read a data directory's log, and the snapshots' heads. Raises UsageError if it is not a data directory.

    Without `checks_past`, damage in the archive is found only where it is read.
    """
    with storage_errors(), DataDirReader(data_dir, with_progress(data_dir)) as look:
        if checks_past:
            look.check_past()
        if checks_snapshots:
            look.check_snapshots()
        past = _PastReader(look)
        past.warn()
        newest = look.snapshots[0] if look.snapshots else None
        identity = look.identity
        yield OfflineLog(
            data_dir=data_dir,
            node=identity.node_name if identity else "?",
            identity=identity,
            id=identity.node_id if identity else None,
            cluster_id=identity.cluster_id if identity else None,
            term=look.wal.load_hard_state().current_term,
            first_index=look.first_index,
            last_index=look.wal.last_index,
            snapshot_index=newest.index if newest else 0,
            snapshot_term=newest.term if newest else 0,
            snapshots=tuple(look.snapshots),
            known_committed=look.known_committed,
            committed_to=committed_to(look),
            past_damage=tuple(map(str, look.past_damage)),
            damage=tuple(map(str, look.damage)),
            is_newer_format=any(damage.is_newer_format for damage in look.damage),
            read=past.read,
            check=past.check,
            begins_at=lambda: look.first_index,
        )


def committed_to(look: DataDirReader) -> int:
    """Return the last entry in the log that is known to be committed.

    A snapshot proves this only for a log that has the snapshot's last entry. If a node ended right after it received a
    snapshot, its log may still have the uncommitted entries of a deposed leader.
    """
    wal = look.wal
    for snapshot in look.snapshots:
        at_snapshot = look.entries(snapshot.index, snapshot.index)
        if snapshot.index > wal.commit_index and any(entry.term == snapshot.term for entry in at_snapshot):
            return snapshot.index
    return min(wal.commit_index, wal.last_index)


@contextmanager
def storage_errors() -> Iterator[None]:
    """Turn errors of raftnode.storage into errors for the user."""
    with denials_explained():
        try:
            yield
        except DataDirError as error:
            raise UsageError(
                f"cannot use the data directory {error.path}", error.reason, error.advice, code="E_DATA_DIR"
            ) from error
        except WalDamaged as error:
            raise damaged(
                error.file, error.offset, error.reason, error.advice, is_newer_format=error.is_newer_format
            ) from error
        except SnapshotDamaged as error:
            advice = "use another copy of the snapshot"
            raise damaged(
                error.file, error.offset, error.reason, advice, is_newer_format=error.is_newer_format
            ) from error
        except NoSpaceError as error:
            raise RefusedError(
                str(error), "the disk is full", "free some space, or use another disk", code="E_NO_SPACE"
            ) from error
        except StorageError as error:
            raise UsageError(
                str(error), "the operating system reported it", "check the path and its permissions", code="E_FILE"
            ) from error


def chunks_of(stored: StoredSnapshot) -> Iterator[bytes]:
    """Give the checked chunks of a snapshot. Raises StorageError."""
    return read_chunks(stored, RealFilesystem())


def damaged(file: str, offset: int, reason: str, advice: str, *, is_newer_format: bool) -> ConditionFalse:
    """Return the error for a damaged file. If `is_newer_format` is true, it says that a later version wrote it."""
    if is_newer_format:
        return of_later_version(file, reason)
    return ConditionFalse(f"{file} is damaged at byte {offset}", reason, advice, code="E_DAMAGED")


def of_later_version(what: str, reason: str) -> ConditionFalse:
    """Return the error for data that a later version of raftnode wrote.

    Nothing is lost in that case, and the advice for damage would delete good data.
    """
    return ConditionFalse(
        f"{what} was written by a version newer than {__version__}",
        reason,
        "nothing is damaged: use the version that wrote it, or a newer one",
        code="E_VERSION",
    )


def members_record(configuration: Any) -> dict[str, Any]:
    """Return a Configuration as JSON, with each member's name and address."""

    def member(node: int) -> dict[str, Any]:
        try:
            context = decode_member_context(configuration.contexts.get(node))
        except FrameError:
            # The core accepts any bytes here. Like the nodes, show a member without a name by its id.
            context = MemberContext("", "")
        return {"id": node, "name": context.name, "address": context.address}

    groups = ("voters", "voters_outgoing", "learners", "learners_next", "observers")
    return {group: [member(node) for node in getattr(configuration, group)] for group in groups}


READ_ATTEMPTS: Final = 3
"""How often to start again if a running node removes a file before it is read."""


@dataclass(frozen=True)
class Rebuilt:
    """The state after entry `index`."""

    node: str
    cluster_id: str
    index: int
    term: int
    members: Any
    """A Configuration of the core, which raftctl does not import."""
    machine: SessionMachine
    committed_index: int
    """The last entry that the directory proves to be committed."""
    last_index: int
    """The last entry that could be applied."""
    damage: tuple[str, ...]
    written_at: str | None
    """The time of the last command in the state, or of its snapshot, as RFC 3339; None if it is unknown."""


def read_again[T](read: Callable[[], T], holds: Callable[[T], bool] = lambda found: True) -> T:
    """Return the result of `read` in a data directory. If the node removes files at the same time, start again.

    This is also done if the result does not satisfy `holds`, because files may have been removed. The last result
    always counts.
    """
    for _ in range(READ_ATTEMPTS - 1):
        try:
            found = read()
        except MissingFileError, NotFound:
            continue
        if holds(found):
            return found
    return read()


def rebuild(
    data_dir: str,
    *,
    uncommitted: bool = False,
    damaged: bool = False,
    progress: Callable[[int, int], None] = lambda index, to: None,
) -> Rebuilt:
    """Return the state after the last committed entry; `uncommitted`: after the last entry there is.

    `damaged`: use the part before the damage, which is an error otherwise. `progress` is called with the applied index
    and the last one. Raises CommandError.
    """
    with storage_errors():
        return read_again(lambda: _rebuild(data_dir, uncommitted, damaged, progress))


def _rebuild(data_dir: str, uncommitted: bool, damaged: bool, progress: Callable[[int, int], None]) -> Rebuilt:
    with DataDirReader(data_dir, with_progress(data_dir)) as reader:
        found = reader.verify_state()
        damage = tuple(map(str, found.damage))
        if damage and not damaged:
            if any(one.is_newer_format for one in found.damage):
                raise of_later_version(data_dir, "; ".join(damage))
            raise ConditionFalse(
                f"{data_dir} is damaged",
                "; ".join(damage),
                "use another node's directory, if there is one; to save the intact part of this one: --accept-damage",
                code="E_DAMAGED",
            )
        extent = find_extent(reader, found)
        if extent is None or not extent.last.index:
            raise NotFound(
                f"{data_dir} contains no state",
                "its log is empty"
                if extent
                else "the log does not begin at entry 1, and no intact snapshot covers the rest",
                advise("use another node's directory; compare them", "recover DIR..."),
                code="E_EMPTY",
            )
        to = extent.last.index if uncommitted else extent.committed_index
        if not to:
            raise NotFound(
                f"no entry in {data_dir} is known to be committed",
                f"its log has the entries 1 to {extent.last.index}",
                "include them: omit --entries committed",
                code="E_EMPTY",
            )
        _check_has_keys(reader, found.identity, extent.base, to)
        machine = SessionMachine(KvMachine())
        covers = replay(reader, extent, to, machine, lambda index: progress(index, to))
        identity = found.identity
        return Rebuilt(
            node=identity.node_name if identity else "?",
            cluster_id=identity.cluster_id if identity else extent.base.cluster_id if extent.base else "",
            index=covers.index,
            term=covers.term,
            members=covers.configuration,
            machine=machine,
            committed_index=extent.committed_index,
            last_index=extent.last.index,
            damage=damage,
            written_at=_written_at(reader, extent.base, to),
        )


def _written_at(reader: DataDirReader, base: StoredSnapshot | None, to: int) -> str | None:
    for index in range(to, base.index if base else 0, -1):
        for entry in reader.entries(index, index):
            if entry.is_command:
                return timestamp(stamp_of(entry.data).time_ms)
    return base.created_at if base else None


def _check_has_keys(reader: DataDirReader, identity: NodeIdentity | None, base: StoredSnapshot | None, to: int) -> None:
    """Refuse the directory of an embedded machine, because the key-value store would ignore its commands."""
    if identity is not None:
        is_embedded = identity.machine is not None
    else:
        # The key-value store refuses the snapshot of a machine, so only a log without a snapshot needs a look.
        is_embedded = base is None and any(entry.is_command and call_of(entry.data) for entry in reader.entries(1, to))
    if is_embedded:
        name = identity.node_name if identity else "NAME"
        newest = f", or copy its newest snapshot, which ends at entry {base.index}: {base.path}" if base else ""
        raise RefusedError(
            f"cannot build a snapshot from {reader.path}",
            "it belongs to an embedded machine, and only its own program can run the commands in the log",
            f"start the program, and pass --from {name} instead of --data-dir{newest}",
            code="E_MACHINE",
        )
