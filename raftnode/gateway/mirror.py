"""A copy of the store with its recent changes. It answers ranges and past reads, and feeds the watches. It does no I/O.

    watchable_after        readable_from            revision
          |                      |                      |
    ------+--[ from the node's history | applied here ]-+

The first part of the log is older than the copy. A node's history has only keys and values, so some of the versions in
that part are UNKNOWN.
"""

import re
from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterator
from itertools import groupby
from operator import attrgetter
from typing import Final, NamedTuple

import msgspec

from raftnode.gateway.keys import COMPACTED, TRANSIENT, Span
from raftnode.gateway.messages import KeyValue
from raftnode.wire import kv
from raftnode.wire.gateway import LEASE, MARK, MEMBER, OWN

CHANGES_KEPT: Final = 32_768
BYTES_KEPT: Final = 64 * 1024 * 1024
UNKNOWN: Final = -1

# A client of the nodes can write anything under OWN. The gateway ignores the keys that it would not have written.
_ID: Final = rb"(-?[1-9][0-9]{0,18})"
_LEASE: Final = re.compile(LEASE + _ID)
_MARK: Final = re.compile(MARK + _ID + rb"/(.+)", re.DOTALL)
_MEMBER: Final = re.compile(MEMBER + _ID)
_NUMBER: Final = re.compile(rb"[0-9]{1,18}")

_read_transient: Final = msgspec.msgpack.Decoder(list[tuple[bytes, bytes, int]]).decode
_revision_of: Final = attrgetter("revision")


class Change(NamedTuple):
    """A key after and before a revision. A deleted key has version 0."""

    revision: int
    new: KeyValue
    old: KeyValue | None

    @property
    def size(self) -> int:
        """The bytes of its key and values."""
        return len(self.new.key) + len(self.new.value) + (len(self.old.value) if self.old else 0)


class Lease(NamedTuple):
    """A lease, with the create_revision of its key."""

    ttl: int
    owner: bytes
    created: int


class Mirror:
    """All keys and leases at `revision`."""

    def __init__(self, items: list[kv.KeyValue], revision: int) -> None:
        """`items` are all keys of the store, in their order."""
        self.revision = self.readable_from = self.watchable_after = revision
        self.compacted = self.compacted_at = 0
        """The revision that the last Compact named, and the revision at which it was stored."""
        self.transient_at = 0
        """The mod_revision of the key TRANSIENT."""
        self.leases: dict[int, Lease] = {}
        self.marks: dict[int, dict[bytes, int]] = {}
        """For each lease, the keys that were put with it, and the revisions of their marks."""
        self.urls: dict[int, str] = {}
        self.keys: dict[bytes, KeyValue] = {}
        for item in items:
            if item.key.startswith(OWN):
                self._apply_own(item.key, item.value, item.mod_revision)
        attached = {mark: lease for lease, marks in self.marks.items() for mark in marks.items()}
        for item in items:
            if not (key := item.key).startswith(OWN):
                lease = attached.get((key, item.mod_revision), 0)
                self.keys[key] = KeyValue(key, item.create_revision, item.mod_revision, item.version, item.value, lease)
        self.size = sum(len(key) + len(item.value) for key, item in self.keys.items())
        self.ended = {lease for lease in self.marks if self.orphans(lease)}
        """The leases that have ended, and may still have keys."""
        self._sorted = list(self.keys)
        self._log: list[Change] = []
        self._log_bytes = 0

    def add_history(self, changes: list[kv.Change], after: int) -> None:
        """Begin the log of a new mirror with all changes after revision `after`, up to its own revision."""
        attached = _attached(changes)
        after = max((each.revision for each in changes if each.key == TRANSIENT and each.value), default=after)
        changes = [change for change in changes if change.revision > after and not change.key.startswith(OWN)]
        later: dict[bytes, int] = {}
        versions: list[KeyValue] = []
        for change in reversed(changes):
            key, revision, present = change.key, change.revision, self.keys.get(change.key)
            if change.value is None:
                versions.append(KeyValue(key, 0, revision))
            elif present is None or present.create_revision > revision:
                versions.append(KeyValue(key, 0, revision, UNKNOWN))
            else:
                version = later[key] = later.get(key, present.version + 1) - 1
                lease = attached.get((key, revision), 0)
                versions.append(KeyValue(key, present.create_revision, revision, version, change.value, lease))
        earlier: dict[bytes, KeyValue] = {}
        for new in reversed(versions):
            old = None if new.version == 1 else earlier.get(new.key, KeyValue(version=UNKNOWN))
            self._append(Change(new.mod_revision, new, old))
            earlier[new.key] = new
        self.watchable_after = after

    # Changes.

    def apply(self, result: kv.ChangesResult) -> list[Change]:
        """Apply the changes that are newer than the mirror, and return those of the clients' keys."""
        self._trim()
        begin = len(self._log)
        for revision, group in groupby(result.changes, _revision_of):
            if revision <= self.revision:
                continue
            changes = list(group)
            attached = _attached(changes)
            self._log_transient(changes)
            for change in changes:
                if change.key.startswith(OWN):
                    self._apply_own(change.key, change.value, revision)
                else:
                    self._apply_key(change.key, change.value, revision, attached.get((change.key, revision), 0))
        self.revision = max(self.revision, result.through)
        return self._log[begin:]

    def _log_transient(self, changes: list[kv.Change]) -> None:
        """Log the puts that their own revision undoes. The store has a deletion only if the key existed before."""
        if (record := next((each for each in changes if each.key == TRANSIENT), None)) is None or not record.value:
            return
        try:
            puts = _read_transient(record.value)
        except msgspec.DecodeError:
            return
        revision, deleted = record.revision, {each.key for each in changes if each.value is None}
        for key, value, lease in puts:
            old = self.keys.get(key)
            if old is None or key in deleted:
                self._append(Change(revision, written(old, key, value, revision, lease), old))
            if old is None:
                self._append(Change(revision, KeyValue(key, 0, revision), None))

    def _apply_key(self, key: bytes, value: bytes | None, revision: int, lease: int) -> None:
        old = self.keys.get(key)
        if old is not None:
            self.size -= len(key) + len(old.value)
        if value is None:
            new = KeyValue(key, 0, revision)
            del self.keys[key], self._sorted[bisect_left(self._sorted, key)]
        else:
            new = self.keys[key] = written(old, key, value, revision, lease)
            self.size += len(key) + len(value)
            if old is None:
                insort(self._sorted, key)
        self._append(Change(revision, new, old))

    def _apply_own(self, key: bytes, value: bytes | None, revision: int) -> None:
        if found := _MARK.fullmatch(key):
            marks = self.marks.setdefault(int(found[1]), {})
            marks[found[2]] = revision
            if value is None:
                del marks[found[2]]
            if not marks:
                del self.marks[int(found[1])]
        elif found := _LEASE.fullmatch(key):
            ttl, _, owner = (value or b"").partition(b" ")
            if _NUMBER.fullmatch(ttl):
                self.leases[int(found[1])] = Lease(int(ttl), owner, revision)
            elif self.leases.pop(int(found[1]), None) and int(found[1]) in self.marks:
                self.ended.add(int(found[1]))
        elif found := _MEMBER.fullmatch(key):
            self.urls[int(found[1])] = (value or b"").decode(errors="replace")
        elif key == TRANSIENT:
            self.transient_at = 0 if value is None else revision
        elif key == COMPACTED:
            self.compacted = int(value) if value and _NUMBER.fullmatch(value) else 0
            self.compacted_at = 0 if value is None else revision

    def _append(self, change: Change) -> None:
        self._log.append(change)
        self._log_bytes += change.size

    def _trim(self) -> None:
        """Discard the oldest revisions, many at a time."""
        log = self._log
        if len(log) <= CHANGES_KEPT * 17 // 16 and self._log_bytes <= BYTES_KEPT * 17 // 16:
            return
        count = 0
        for change in log:
            is_enough = len(log) - count <= CHANGES_KEPT and self._log_bytes <= BYTES_KEPT
            if is_enough and change.revision > self.watchable_after:
                break
            count += 1
            self._log_bytes -= change.size
            self.watchable_after = change.revision
        del log[:count]
        self.readable_from = max(self.readable_from, self.watchable_after)

    # Reads.

    def changes_after(self, revision: int) -> Iterator[Change]:
        """Iterate over the later changes, oldest first. The caller must not wait in between."""
        log = self._log
        return map(log.__getitem__, range(bisect_right(log, revision, key=_revision_of), len(log)))

    def scan(self, span: Span, revision: int) -> list[KeyValue]:
        """Return the keys of a span in their order, as they were at a revision from `readable_from` on."""
        names = self._sorted
        end = bisect_left(names, span.end) if span.end else len(names)
        found = [self.keys[name] for name in names[bisect_left(names, span.start) : end]]
        former: dict[bytes, KeyValue | None] = {}
        for change in self.changes_after(revision):
            if span.has(change.new.key):
                former.setdefault(change.new.key, change.old)
        return overlaid(found, former)

    def attached(self, lease: int) -> list[KeyValue]:
        """Return the keys that are attached to a lease, in their order."""
        found = map(self.keys.get, sorted(self.marks.get(lease, ())))
        return [item for item in found if item is not None and item.lease == lease]

    def orphans(self, lease: int) -> list[KeyValue]:
        """Return the keys that an ended lease with this id has left."""
        present = self.leases.get(lease)
        return [item for item in self.attached(lease) if present is None or item.mod_revision < present.created]

    def stale_marks(self) -> Iterator[tuple[int, bytes, int]]:
        """Iterate over the lease, key and revision of each mark whose key was deleted or written again."""
        for lease, marks in self.marks.items():
            for key, revision in marks.items():
                if (item := self.keys.get(key)) is None or item.mod_revision != revision:
                    yield lease, key, revision


def written(old: KeyValue | None, key: bytes, value: bytes, revision: int, lease: int) -> KeyValue:
    """Return a key after a put."""
    created, version = (revision, 0) if old is None else (old.create_revision, old.version)
    return KeyValue(key, created, revision, version + 1, value, lease)


def overlaid(items: list[KeyValue], changed: dict[bytes, KeyValue | None]) -> list[KeyValue]:
    """Return sorted keys after some changes. None deletes a key."""
    if not changed:
        return items
    merged = {item.key: item for item in items} | changed
    return sorted((item for item in merged.values() if item is not None), key=attrgetter("key"))


def _attached(changes: list[kv.Change]) -> dict[tuple[bytes, int], int]:
    """Return the lease for each key and revision that these changes mark."""
    marks = ((_MARK.fullmatch(change.key), change.revision) for change in changes if change.value is not None)
    return {(found[2], revision): int(found[1]) for found, revision in marks if found}
