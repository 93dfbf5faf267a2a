"""A cache of the store and its recent changes, without I/O. It answers reads, and feeds the watches."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping
from heapq import merge
from operator import attrgetter
from typing import Final

import msgspec

from raftnode.gateway.errors import still_copying
from raftnode.gateway.keys import Span
from raftnode.gateway.messages import KeyValue
from raftnode.wire.gateway import COMPACTED, GATEWAY, OWN, compacted_revision, registered_gateways
from raftnode.wire.replay import Record

CHANGE_OVERHEAD_BYTES: Final = 256
"""The approximate memory of a change, without its key and values."""
SORTED_ONE_BY_ONE: Final = 128
"""Up to so many new and deleted keys, the sorted list changes key by key. For more, a part of it is sorted again."""

_revision_of: Final = attrgetter("revision")
_key_of: Final = attrgetter("key")


class Change(msgspec.Struct, frozen=True, gc=False):
    """A key after a change, and before the change's revision. A deleted key has version 0."""

    revision: int
    new: KeyValue
    old: KeyValue | None

    @property
    def size(self) -> int:
        """The bytes that it counts in the history."""
        return (
            CHANGE_OVERHEAD_BYTES + len(self.new.key) + len(self.new.value) + (len(self.old.value) if self.old else 0)
        )


class Mirror:
    """All keys at `revision`, and their changes after `readable_from`."""

    def __init__(self, records: Iterable[Record], revision: int) -> None:
        self.revision = self.readable_from = revision
        self.compacted = 0
        """The revision that the last Compact named."""
        self.keys: dict[bytes, KeyValue] = {}
        self._urls: dict[bytes, tuple[bytes, bytes, int]] = {}
        self._attached: dict[int, set[bytes]] = {}
        self.fill(records)
        self._sorted = sorted(self.keys)
        self._log: list[Change] = []
        self._log_bytes = 0
        self._is_dropped = False

    # Loading.

    def fill(self, records: Iterable[Record]) -> None:
        """Take records of any revision. The mirror cannot be read until `rewind()`."""
        for record in records:
            self._store(record)

    def rewind(self, revision: int, later: Iterable[Record], former: Iterable[Record]) -> None:
        """Go back to a revision, given all `later` changes and the `former` records that they have replaced."""
        self.fill(Record(record.key, b"", 0, 0, 0) for record in later if record.mod_revision > revision)
        self.fill(record for record in former if record.mod_revision <= revision)
        self._sorted = sorted(self.keys)
        self.revision = self.readable_from = revision

    def drop(self) -> None:
        """Free the keys and the changes, to make room for another mirror. Reads of keys then raise EtcdError."""
        self.keys, self._attached, self._sorted, self._log = {}, {}, [], []
        self._is_dropped, self._log_bytes, self.readable_from = True, 0, self.revision

    def _require_keys(self) -> None:
        if self._is_dropped:
            raise still_copying()

    # Changes.

    def apply(self, records: Iterable[Record], through: int, history_bytes: int) -> list[Change]:
        """Apply the changes up to `through` that the mirror lacks. Return the changes of the clients' keys."""
        self._trim(history_bytes)
        changes: list[Change] = []
        latest: dict[bytes, Change] = {}
        moved: set[bytes] = set()
        for record in records:
            key, revision = record.key, record.mod_revision
            old = self.keys.get(key)
            if revision <= self.revision or (new := self._store(record)) is None:
                continue
            if old is None or not new.version:
                moved.add(key)
            if (earlier := latest.get(key)) and earlier.revision == revision:
                old = earlier.old
            latest[key] = change = Change(revision, new, old)
            changes.append(change)
            self._log_bytes += change.size
        self._sort(moved)
        self._log += changes
        self.revision = max(self.revision, through)
        return changes

    def _store(self, record: Record) -> KeyValue | None:
        """Set or delete a key, and return it as clients see it; None for a key of the gateways."""
        key = record.key
        if key.startswith(OWN):
            if key.startswith(GATEWAY):
                self._urls[key] = key, record.value, record.mod_revision
            elif key == COMPACTED:
                self.compacted = compacted_revision(record.value)
            return None
        if (old := self.keys.pop(key, None)) is not None and old.lease:
            self._attached[old.lease].remove(key)
            if not self._attached[old.lease]:
                del self._attached[old.lease]
        new = KeyValue(key, record.create_revision, record.mod_revision, record.version, record.value, record.lease)
        if new.version:
            self.keys[key] = new
            if new.lease:
                self._attached.setdefault(new.lease, set()).add(key)
        return new

    def _sort(self, moved: set[bytes]) -> None:
        """Update the sorted list for keys that were created or deleted."""
        names = self._sorted
        if len(moved) > SORTED_ONE_BY_ONE:
            start, end = bisect_left(names, min(moved)), bisect_right(names, max(moved))
            others = [key for key in names[start:end] if key not in moved]
            names[start:end] = sorted(others + [key for key in moved if key in self.keys])
            return
        for key in moved:
            names[bisect_left(names, key) : bisect_right(names, key)] = (key,) if key in self.keys else ()

    def _trim(self, history_bytes: int) -> None:
        """Discard the oldest revisions, many at a time. The newest one stays, because calls and watches may need it."""
        if self._log_bytes <= history_bytes * 17 // 16:
            return
        count, newest = 0, self._log[-1].revision
        for change in self._log:
            if change.revision == newest or (self._log_bytes <= history_bytes and change.revision > self.readable_from):
                break
            count += 1
            self._log_bytes -= change.size
            self.readable_from = change.revision
        del self._log[:count]

    # Reads. The caller must not wait while it uses one of their iterators.

    def urls(self, restored_index: int = 0) -> dict[int, str]:
        """Return the URL of each gateway that has registered after this index, by the id of its node."""
        return registered_gateways(self._urls.values(), restored_index)

    def attached(self, lease: int, revision: int = 0) -> list[KeyValue]:
        """Return the keys of a lease in their order: now, or at a revision from `readable_from` on."""
        self._require_keys()
        revision = revision or self.revision
        items = [self.keys[key] for key in self._attached.get(lease, ())]
        items += (old for change in self.changes_after(revision) if (old := change.old) and old.lease == lease)
        return sorted({item.key: item for item in items if item.mod_revision <= revision}.values(), key=_key_of)

    def count_changes_after(self, revision: int) -> int:
        """Return the number of later changes."""
        return 0 if revision >= self.revision else len(self._log) - bisect_right(self._log, revision, key=_revision_of)

    def changes_after(self, revision: int) -> Iterator[Change]:
        """Iterate over the later changes, oldest first."""
        if revision >= self.revision:
            return iter(())
        log = self._log
        return map(log.__getitem__, range(len(log) - self.count_changes_after(revision), len(log)))

    def positions(self, span: Span) -> range:
        """Return where the present keys of a span are in the order of all keys."""
        names = self._sorted
        return range(bisect_left(names, span.start), bisect_left(names, span.end) if span.end else len(names))

    def scan(
        self, span: Span, revision: int, written: Mapping[bytes, KeyValue | None], *, reverse: bool = False
    ) -> tuple[int, Iterator[KeyValue]]:
        """Return the number of keys in a span, and these keys in order, at a revision from `readable_from` on.

        `written` overrides keys, and None deletes one. Only the keys that the caller takes are read.
        """
        self._require_keys()
        different = {key: item for key, item in written.items() if span.has(key)}
        for change in self.changes_after(revision):
            if span.has(change.new.key):
                different.setdefault(change.new.key, change.old)
        positions = self.positions(span)
        names = map(self._sorted.__getitem__, reversed(positions) if reverse else positions)
        if not different:
            return len(positions), map(self.keys.__getitem__, names)
        others = sorted(filter(None, different.values()), key=_key_of, reverse=reverse)
        count = len(positions) - sum(key in self.keys for key in different) + len(others)
        return count, merge(
            (self.keys[key] for key in names if key not in different), others, key=_key_of, reverse=reverse
        )
