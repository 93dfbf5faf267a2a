"""The recent changes of the key-value machine. They serve watches, reads of past revisions, and the gateways' mirrors.

         lost_before      readable_from                 revision
    new       [ record  record | record  record  record ]
    former                     [ record  record  record ]

Each row has half of the history's bytes. So a deletion of large values, whose former records do not fit, opens no gap
for watches. One revision may have several changes. They are kept and forgotten together.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from heapq import merge
from itertools import accumulate, islice
from typing import Final, NamedTuple

from raftnode.machine.kv.record import (
    NAME_END,
    NUMBERS_AT,
    NUMBERS_BYTES,
    key_of,
    mod_revision,
    name_of,
    numbers_at,
    pack_numbers,
    unpack,
    whole_record,
)
from raftnode.machine.kv.watch_index import WatchIndex
from raftnode.wire.kv import ANSWER_BYTES_MAX, LIST_ITEMS_MAX, Change, Changes, ChangesResult
from raftnode.wire.replay import Replay, Replayed

CHANGES_BYTES_MAX: Final = 64 * 1024 * 1024
CHANGES_MAX: Final = 262_144
"""Bounds the time of a read at a past revision, whose first page looks at all later changes."""
CHANGE_OVERHEAD_BYTES: Final = 128
"""The approximate overhead of a kept change, without its key and value."""

SCANNED_MAX: Final = 4096
"""How many changes one query scans at most: this bounds its time even if no key matches."""

CACHED_LISTS_MAX: Final = 256
CACHED_COPIES_MAX: Final = 16
"""How many lists of past revisions keep their sorted records, and how often these may refer to the whole history."""

_PACKED_OVERHEAD_BYTES: Final = CHANGE_OVERHEAD_BYTES - NUMBERS_BYTES - len(NAME_END)


def deletion(key: bytes, revision: int) -> bytes:
    """Return the packed record of a deleted key in the history. Only these have version 0."""
    return name_of(key) + NAME_END + pack_numbers(0, revision, 0)


class _Replaced(NamedTuple):
    """The sorted records of a list, from the name `first` on, that the changes up to `through` have replaced."""

    first: bytes
    through: int
    records: list[bytes]


class ChangeHistory:
    """The newest changes in order. Not part of the machine's state.

    It keeps the last `changes_max`, or as many as fit into `bytes_max`, and up to a sixteenth more.

    `lost_before` is the highest revision whose change may be forgotten, 0 for none. `readable_from` is the oldest
    revision whose keys are known.
    """

    def __init__(self, changes_max: int, bytes_max: int) -> None:
        self._changes_max = changes_max
        self._row_bytes = bytes_max // 2
        # Many are forgotten at once, which is faster than one for each write.
        self._changes_full, self._row_full = (limit + limit // 16 for limit in (changes_max, self._row_bytes))
        self._records: list[bytes] = []
        """Each key's state after a change: the machine's own packed records, which take no further memory."""
        self._former: list[bytes] = []
        """For the last of these changes, the key's record before; empty: it did not exist."""
        self._former_ttls: dict[int, int] = {}
        """The TTLs that former records had, by their id()."""
        self._replaced: dict[tuple[int, bytes], _Replaced] = {}
        """An LRU cache for the next pages of lists, by their revision and the end of their range."""
        self._bytes = self._former_bytes = 0
        self._forgotten = self._forgotten_bytes = 0
        self.lost_before = self.readable_from = 0
        self.leases_from = 0
        """Records from before this revision may lack their leases, which were separate keys then."""
        self.waiting = WatchIndex()

    def __len__(self) -> int:
        return len(self._records)

    def append(self, packed: bytes, former: bytes) -> None:
        """Keep the only change of a revision, which is above all others."""
        self._records.append(packed)
        self._former.append(former)
        self._bytes += len(packed) + _PACKED_OVERHEAD_BYTES
        self._former_bytes += len(former)
        full = self._row_full
        if self._bytes > full or self._former_bytes > full or len(self._records) > self._changes_full:
            self._forget()
        if self.waiting.lengths:
            self.waiting.wake(key_of(packed), mod_revision(packed))

    def extend(self, changes: Sequence[bytes], former: Sequence[bytes]) -> None:
        """Keep all changes of one revision, which is above all others."""
        if len(changes) == 1:
            self.append(changes[0], former[0])
            return
        self._records += changes
        self._former += former
        self._bytes += _size(changes)
        self._former_bytes += sum(map(len, former))
        if max(self._bytes, self._former_bytes) > self._row_full or len(self._records) > self._changes_full:
            self._forget()
        for packed in changes:
            if not self.waiting.lengths:
                break
            self.waiting.wake(key_of(packed), mod_revision(packed))

    def note_ttl(self, former: bytes, ttl_ms: int) -> None:
        """Remember the TTL of a former record of the next revision, so that an undo does not make the key permanent."""
        self._former_ttls[id(former)] = ttl_ms

    def former_ttl(self, former: bytes) -> int:
        """Return the TTL of a former record from `records_at()` or `records_of()`."""
        return self._former_ttls.get(id(former), 0)

    def restart(self, revision: int) -> None:
        """Forget everything: the state was replaced by that of `revision`."""
        self._forgotten += len(self._records)
        self._forgotten_bytes += self._bytes
        self._records, self._former, self._former_ttls, self._replaced = [], [], {}, {}
        self._bytes = self._former_bytes = self.leases_from = 0
        self.lost_before = self.readable_from = revision
        self.waiting.wake_all(revision)

    @property
    def revision(self) -> int:
        """The revision of the newest change, 0 for none."""
        return mod_revision(self._records[-1]) if self._records else self.lost_before

    @property
    def turnover(self) -> float:
        """How often all changes so far would fill the history: by their number, plus by their size. It never falls."""
        count, size = self._forgotten + len(self._records), self._forgotten_bytes + self._bytes
        return count / (self._changes_max or 1) + size / (self._row_bytes or 1)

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
        start = self._position_after(after_revision)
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

    def records_of(self, changes: Sequence[Change], prefix: bytes) -> list[bytes]:
        """Return the record of each change from `since()`. If a revision changed a key twice, both get the last."""
        if not changes:
            return []
        start, end = self._position_after(changes[0].revision - 1), self._position_after(changes[-1].revision)
        name = name_of(prefix)
        found = {(key_of(each), mod_revision(each)): each for each in self._records[start:end] if each.startswith(name)}
        return [found[change.key, change.revision] for change in changes]

    def records_at(self, revision: int, start: bytes, end: bytes, present: Iterable[bytes]) -> Iterator[bytes]:
        """Return the records of a range at a revision from `readable_from` on, given its `present` ones.

        These are the records that were written by then, and that still exist or were replaced later.
        """
        first = name_of(start) or b"\0"
        replaced = self._replaced_since(revision, first, name_of(end))
        unread = map(replaced.__getitem__, range(bisect_left(replaced, first), len(replaced)))
        # Filtering after the merge reads the present records only up to the end of the page.
        return (packed for packed in merge(present, unread) if numbers_at(packed, NUMBERS_AT)[1] <= revision)

    def _replaced_since(self, revision: int, first: bytes, last: bytes) -> list[bytes]:
        """Return the records of a revision that were replaced later, in order. Some may lie before `first`."""
        cache = self._replaced
        known = cache.pop((revision, last), None)
        if known is None or first < known.first:
            known = _Replaced(first, revision, [])
        first, through, records = known
        later = self._former[len(self._former) - len(self._records) + self._position_after(through) :]
        in_range = [packed for packed in later if packed >= first and (packed < last or not last)]
        if added := [packed for packed in in_range if numbers_at(packed, NUMBERS_AT)[1] <= revision]:
            records = sorted(records + added)
        cache[revision, last] = _Replaced(first, self.revision, records)
        size = sum(len(each.records) for each in cache.values())
        while len(cache) > CACHED_LISTS_MAX or size > CACHED_COPIES_MAX * len(self._former):
            size -= len(cache.pop(next(iter(cache))).records)
        return records

    def replay(self, query: Replay, lease_count: int) -> Replayed:
        """Answer a query. The answer ends within a revision only if it has no other revision."""
        oldest = max(self.readable_from if query.former else self.lost_before, self.leases_from)
        lost_before = oldest if oldest > query.after_revision else 0
        after, skip = (oldest, 0) if lost_before else (query.after_revision, query.skip)
        start = self._position_after(after) + skip
        row = self._former if query.former else self._records
        at = start + len(row) - len(self._records)
        found = row[at : at + SCANNED_MAX]
        count = bisect_right(list(accumulate(map(len, found))), ANSWER_BYTES_MAX) or min(len(found), 1)
        through, skip = max(after, self.revision), 0
        if start + count < len(self._records):
            through = mod_revision(self._records[start + count]) - 1
            if (whole := self._position_after(through) - start) > 0:
                count = whole
            else:
                skip = count - whole
        records = [whole_record(packed) for packed in found[:count] if packed]
        return Replayed(records, through, skip, lost_before, self.revision, lease_count, 2 * self._row_bytes)

    def _position_after(self, revision: int) -> int:
        """Return the number of changes up to a revision."""
        return len(self) if revision >= self.revision else bisect_right(self._records, revision, key=mod_revision)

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
        records, former = self._records, self._former
        surplus = _covering(records, self._bytes - self._row_bytes, _PACKED_OVERHEAD_BYTES)
        if (count := max(surplus, len(records) - self._changes_max)) > 0:
            self.lost_before = mod_revision(records[count - 1])
        if count := _covering(former, self._former_bytes - self._row_bytes, 0):
            self.readable_from = mod_revision(records[count - 1 - len(former)])
        self.readable_from = max(self.readable_from, self.lost_before)
        self._replaced = {key: known for key, known in self._replaced.items() if key[0] >= self.readable_from}

        count = self._position_after(self.readable_from) + len(former) - len(records)
        self._former_bytes -= sum(map(len, former[:count]))
        for packed in former[:count] if self._former_ttls else ():
            self._former_ttls.pop(id(packed), None)
        del former[:count]

        count = self._position_after(self.lost_before)
        size = _size(records[:count])
        self._bytes -= size
        self._forgotten += count
        self._forgotten_bytes += size
        del records[:count]


def _covering(records: Sequence[bytes], size: int, overhead: int) -> int:
    """Return how many of the first records make up at least `size` bytes."""
    count = 0
    # Whole slices first, because a step for each record would make every write slower.
    for step in (256, 1):
        while (part := records[count : count + step]) and (taken := sum(map(len, part)) + len(part) * overhead) < size:
            count, size = count + len(part), size - taken
    return min(count + (size > 0), len(records))


def _size(records: Sequence[bytes]) -> int:
    return sum(map(len, records)) + len(records) * _PACKED_OVERHEAD_BYTES
