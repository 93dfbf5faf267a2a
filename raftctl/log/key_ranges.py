"""Decides which log entries may have changed a key, or the keys of a prefix."""

from collections.abc import Sequence
from typing import NamedTuple

from raftctl.log.source import PART_ENTRIES, LogSource, from_first
from raftctl.offline.log_entries import command_of
from raftctl.output.output import note
from raftnode.cli_common.errors import CommandError
from raftnode.wire import kv
from raftnode.wire.leases import Grant, Revoke, lease_named
from raftnode.wire.txn import Assign, DeleteRange, Txn
lazy from raftctl.offline.snapshot_contents import read_records


class KeyRange(NamedTuple):
    """The keys from `start` up to but not including `end`. An empty `end` is no limit."""

    start: bytes
    end: bytes

    @classmethod
    def of_key(cls, key: bytes) -> KeyRange:
        return cls(key, key + b"\0")

    @classmethod
    def of_prefix(cls, prefix: bytes) -> KeyRange:
        return cls(prefix, kv.prefix_end(prefix))

    def has(self, key: bytes) -> bool:
        return self.start <= key and (key < self.end or not self.end)

    def overlaps(self, other: KeyRange) -> bool:
        first = max(self.start, other.start)
        return self.has(first) and other.has(first)

    def is_named_by(self, command: kv.KvCommand) -> bool:
        """Return whether a command may set, change or delete one of the keys. The end of a lease names none."""
        if type(command) is kv.Put:
            return self.has(command.key)
        return any(map(self.has, kv.written_keys(command))) or any(map(self.overlaps, deleted_ranges(command)))


def deleted_ranges(command: kv.KvCommand) -> list[KeyRange]:
    """Return the keys that a client's command asks to delete, in any branch."""
    found = []
    for operation in kv.operations_of(command):
        match operation:
            case kv.DeletePrefix(prefix):
                found.append(KeyRange.of_prefix(prefix))
            case DeleteRange(key, bytes(end)):
                found.append(KeyRange(key, end))
            case kv.Delete(key) | DeleteRange(key):
                found.append(KeyRange.of_key(key))
    return found


def ended_leases(command: kv.KvCommand) -> list[int]:
    """Return the leases that a command revokes or expires."""
    if type(command) is kv.Expire:
        return [lease for name, _ in command.keys if (lease := lease_named(name))]
    return [command.lease] if type(command) is Revoke else []


class LeaseEnds:
    """Finds the entries that end the lease of one of some keys. It reads the log only if it is asked.

    It begins at the snapshot before the first entry that it is asked about. For an earlier entry, it reads the log from
    its beginning, which costs less than a snapshot for each step backward.
    """

    def __init__(self, source: LogSource, ranges: Sequence[KeyRange], *, has_snapshots: bool) -> None:
        self._source = source
        self._from_beginning = _Attachments(source, ranges, has_snapshots=has_snapshots)
        self._from_base = _Attachments(source, ranges, has_snapshots=has_snapshots)
        self._base: int | None = None if has_snapshots else 0
        """The snapshot that `_from_base` has loaded; 0: none; None: not chosen yet."""

    def __contains__(self, index: int) -> bool:
        """Raises CommandError."""
        if self._base is None:
            self._base = self._load_base(index)
        if 0 < self._base < index:
            return self._from_base.is_end(index)
        return self._from_beginning.is_end(index)

    def _load_base(self, index: int) -> int:
        try:
            base = max((each for each in self._source.bases() if each < index), default=0)
            if base:
                self._from_base.begin_after(base)
        except CommandError:
            # The log has the same facts.
            return 0
        return base


class _Attachments:
    """Follows the leases of some keys through a log, and reads each entry once.

    The log has no results. So a conditional write may have attached its key, and may have left it attached.
    """

    def __init__(self, source: LogSource, ranges: Sequence[KeyRange], *, has_snapshots: bool) -> None:
        self._source = source
        self._ranges = ranges
        self._has_snapshots = has_snapshots
        self._leases: dict[bytes, set[int]] = {}
        """The leases that each key may have."""
        self._keys: dict[int, set[bytes]] = {}
        """The same, by lease."""
        self._ended: set[int] = set()
        self._found: set[int] = set()
        self._next = 0

    def begin_after(self, base: int) -> None:
        """Take the leases from a snapshot instead of the entries that it covers. Raises CommandError."""
        for record in read_records(self._source.snapshot_chunks(base)):
            if record.lease:
                self._attach(record.key, record.lease)
        self._next = base + 1

    def is_end(self, index: int) -> bool:
        """Return whether an entry ends the lease of one of the keys. Raises CommandError."""
        if index >= self._next:
            from_first([self._source], lambda first: self._read(first, index))
        return index in self._found

    def _read(self, first: int, index: int) -> None:
        source = self._source
        if not self._next and first > 1 and self._has_snapshots:
            self._attach_older_keys(first)
        ahead = min(index + PART_ENTRIES, source.last_index)
        for view in source.read(max(first, self._next), max(index, ahead)):
            command = command_of(view)
            if command is not None and (type(command) is not kv.Put or command.key in self._leases):
                self._follow(view.entry.index, command)
            self._next = view.entry.index + 1

    def _attach_older_keys(self, first: int) -> None:
        """Take the keys that were written before entry `first` from the oldest snapshot."""
        try:
            if base := min(self._source.bases(), default=0):
                for record in read_records(self._source.snapshot_chunks(base)):
                    if record.lease and record.mod_revision < first:
                        self._attach(record.key, record.lease)
        except CommandError as error:
            note(f"warning: the end of a lease from before entry {first} may be missing: {error.what}")

    def _follow(self, index: int, command: kv.KvCommand) -> None:
        # The keys stay attached here, because a lease with many keys takes several entries to end.
        if ended := [lease for lease in ended_leases(command) if self._keys.get(lease)]:
            self._found.add(index)
            self._ended.update(ended)
        if type(command) is Grant and command.lease in self._ended:
            self._ended.remove(command.lease)
            self._keys[command.lease].clear()
        for key in self._detached_by(command):
            for lease in self._leases.pop(key, ()):
                self._keys[lease].discard(key)
        for operation in kv.operations_of(command):
            if type(operation) is Assign and operation.lease:
                self._attach(operation.key, operation.lease)

    def _detached_by(self, command: kv.KvCommand) -> list[bytes]:
        match command:
            case kv.Put(key, _, None) | kv.PutExpiring(key, _, _, None) | kv.Delete(key, None) | DeleteRange(key, None):
                return [key]
            case Txn([], [Assign(key, bytes(), int())]):
                return [key]
        return []

    def _attach(self, key: bytes, lease: int) -> None:
        if any(each.has(key) for each in self._ranges):
            self._leases.setdefault(key, set()).add(lease)
            self._keys.setdefault(lease, set()).add(key)
