"""The recent changes of the key-value machine, and the watches that wait for the next ones.

lost_before        since(after_revision)
    |                     |
----+--[ change  change  change  change ]   revisions grow to the right
    forgotten            kept

One revision may have several changes. They are kept, forgotten and returned together.
"""

from bisect import bisect_right
from collections.abc import Callable, Sequence
from itertools import islice
from typing import Final

from raftnode.machine.kv.record import NAME_END, NUMBERS_BYTES, key_of, mod_revision, name_of, pack, unpack
from raftnode.machine.kv.watch_index import WatchIndex
from raftnode.wire.kv import ANSWER_BYTES_MAX, LIST_ITEMS_MAX, Change, Changes, ChangesResult, KeyValue, encode

CHANGES_MAX: Final = 32_768
CHANGES_BYTES_MAX: Final = 32 * 1024 * 1024
CHANGE_OVERHEAD_BYTES: Final = 128
"""The approximate overhead of a kept change, without its key and value."""

SCANNED_MAX: Final = 4096
"""How many changes one query scans at most: this bounds its time even if no key matches."""

_PACKED_OVERHEAD_BYTES: Final = CHANGE_OVERHEAD_BYTES - NUMBERS_BYTES - len(NAME_END)


def deletion(key: bytes, revision: int) -> bytes:
    """Return the packed record of a deleted key in the history. Only these have version 0."""
    return pack(KeyValue(key, b"", 0, revision, 0))


class ChangeHistory:
    """The newest changes in order. Not part of the machine's state.

    It keeps the last `changes_max`, or as many as fit into `bytes_max`, and up to a sixteenth more.

    `lost_before` is the highest revision whose change may be forgotten, 0 for none.
    """

    def __init__(self, changes_max: int, bytes_max: int) -> None:
        self._changes_max = changes_max
        self._bytes_max = bytes_max
        # Many are forgotten at once, which is faster than one for each write.
        self._changes_full, self._bytes_full = (limit + limit // 16 for limit in (changes_max, bytes_max))
        self._records: list[bytes] = []
        """Each key's state after a change: the machine's own packed records, which take no further memory."""
        self._bytes = 0
        self.lost_before = 0
        self.waiting = WatchIndex()

    def __len__(self) -> int:
        return len(self._records)

    def append(self, packed: bytes) -> None:
        """Keep the change of a key to this record, the only one of its revision, which is above all others."""
        self._records.append(packed)
        self._bytes += len(packed) + _PACKED_OVERHEAD_BYTES
        if self._bytes > self._bytes_full or len(self._records) > self._changes_full:
            self._forget()
        if self.waiting.lengths:
            self.waiting.wake(key_of(packed), mod_revision(packed))

    def extend(self, changes: Sequence[bytes]) -> None:
        """Keep all changes of one revision, which is above all others."""
        self._records += changes
        self._bytes += _size(changes)
        if self._bytes > self._bytes_full or len(self._records) > self._changes_full:
            self._forget()
        if self.waiting.lengths:
            for packed in changes:
                self.waiting.wake(key_of(packed), mod_revision(packed))

    def restart(self, revision: int) -> None:
        """Forget everything: the state was replaced by that of `revision`."""
        self._records.clear()
        self._bytes = 0
        self.lost_before = revision
        self.waiting.wake_all(revision)

    @property
    def revision(self) -> int:
        """The revision of the newest change, 0 for none."""
        return mod_revision(self._records[-1]) if self._records else self.lost_before

    def changes(self, query: Changes) -> ChangesResult:
        """Answer a query."""
        limit = min(query.limit, LIST_ITEMS_MAX)
        found, looked_to = self.since(query.prefix, query.after_revision, limit, ANSWER_BYTES_MAX)
        through = max(query.after_revision, self.revision) if looked_to is None else looked_to
        return ChangesResult(found, through, self.lost_before if self.lost_before > query.after_revision else 0)

    def since(self, prefix: bytes, after_revision: int, limit: int, bytes_max: int) -> tuple[list[Change], int | None]:
        """Return the changes of keys with `prefix` after `after_revision`, oldest first, and where the scan ended.

        The end is a revision up to which all changes were scanned, or None if there are no later ones. The limits never
        cut within a revision: the first one that has matching changes is returned with all of them.
        """
        records, name = self._records, name_of(prefix)
        start = bisect_right(records, after_revision, key=mod_revision)
        end = min(len(records), start + SCANNED_MAX)
        if end < len(records):
            end = bisect_right(records, mod_revision(records[end - 1]), end, key=mod_revision)
        found: list[Change] = []
        size = 0
        earlier = 0
        """How many of the changes found belong to revisions before that of the last one."""
        for packed in records[start:end]:
            if not packed.startswith(name):
                continue
            record = unpack(packed)
            revision = record.mod_revision
            if found and found[-1].revision < revision:
                earlier = len(found)
            size += len(packed) + _PACKED_OVERHEAD_BYTES
            if earlier and (len(found) >= limit or size > bytes_max):
                return found[:earlier], revision - 1
            found.append(Change(revision, record.key, record.value if record.version else None))
        return found, None if end == len(records) else mod_revision(records[end - 1])

    def may_concern(self, prefix: bytes, after_revision: int) -> bool:
        """Return whether `since()` may find something. Fast if little is new."""
        if self.lost_before > after_revision:
            return True
        name = name_of(prefix)
        for packed in islice(reversed(self._records), SCANNED_MAX):
            if mod_revision(packed) <= after_revision:
                return False
            if packed.startswith(name):
                return True
        return len(self) > SCANNED_MAX

    def _forget(self) -> None:
        """Forget the oldest revisions, down to the limits."""
        records = self._records
        forgotten = max(0, len(records) - self._changes_max)
        self._bytes -= _size(records[:forgotten])
        while forgotten < len(records) and self._bytes > self._bytes_max:
            self._bytes -= len(records[forgotten]) + _PACKED_OVERHEAD_BYTES
            forgotten += 1
        self.lost_before = mod_revision(records[forgotten - 1])
        while forgotten < len(records) and mod_revision(records[forgotten]) == self.lost_before:
            self._bytes -= len(records[forgotten]) + _PACKED_OVERHEAD_BYTES
            forgotten += 1
        del records[:forgotten]


def _size(records: Sequence[bytes]) -> int:
    return sum(map(len, records)) + len(records) * _PACKED_OVERHEAD_BYTES


class KvWatch:
    """A Changes query that waits for a change. See `raftnode.machine.protocol.MachineWatch`."""

    __slots__ = ("_after", "_history", "_limit", "_sleeps", "_wake", "prefix")

    def __init__(self, history: ChangeHistory, query: Changes, wake: Callable[[], None]) -> None:
        self.prefix, self._after, self._limit = query.prefix, query.after_revision, query.limit
        self._history = history
        self._wake = wake
        self._sleeps = False

    def look(self) -> bytes | None:
        """Return the answer, or None if no change that it asks for has come yet. Only new changes are scanned."""
        self.end()
        history = self._history
        if self._after < history.revision:
            if history.may_concern(self.prefix, self._after):
                # If a part of the changes was scanned without a match, this says where the next watch starts.
                return self._answer()
            self._after = history.revision
        history.waiting.add(self)
        self._sleeps = True
        return None

    def give_up(self) -> bytes:
        """Return the answer as it is now."""
        self.end()
        return self._answer()

    def end(self) -> None:
        """Wait no longer."""
        if self._sleeps:
            self._sleeps = False
            self._history.waiting.remove(self)
            self._after = max(self._after, self._history.revision)

    def wake(self, revision: int) -> None:
        """See `IndexedWatch`. No earlier change concerned it, so the next look need not scan them."""
        self._sleeps = False
        self._after = max(self._after, revision - 1)
        self._wake()

    def _answer(self) -> bytes:
        return encode(self._history.changes(Changes(self.prefix, self._after, self._limit)))
