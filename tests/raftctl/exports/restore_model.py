"""What `kv restore` must do, without a log: the clients say which entries belong to one deletion."""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple


class Key(NamedTuple):
    value: bytes
    ttl_ms: int = 0
    lease: int = 0
    is_lock: bool = False

    @property
    def may_come_back(self) -> bool:
        return not (self.lease or self.is_lock)


Keys = dict[bytes, Key]


class Entry(NamedTuple):
    """The keys that one entry has deleted. The entries of one deletion have the same number."""

    revision: int
    deletion: int
    keys: Keys
    ends_keep: bool


def restorable(keys: Keys, prefix: bytes) -> Keys:
    return {name: key for name, key in keys.items() if name.startswith(prefix) and key.may_come_back}


@dataclass
class Model:
    keys: Keys = field(default_factory=dict)
    entries: list[Entry] = field(default_factory=list)
    last_removal: dict[bytes, int | None] = field(default_factory=dict)
    """The deletion that last removed each key, if the value may come back. None after any other end."""

    def put(self, name: bytes, value: bytes, ttl_ms: int = 0) -> None:
        """A key loses its lease. It keeps its TTL unless it gets another one, and stays a lock."""
        old = self.keys.get(name, Key(b""))
        self.keys[name] = Key(value, ttl_ms or old.ttl_ms, 0, old.is_lock)

    def delete(self, names: Iterable[bytes], revision: int, deletion: int, *, ends_keep: bool = False) -> None:
        removed = {name: self.keys.pop(name) for name in names if name in self.keys}
        if removed:
            self.entries.append(Entry(revision, deletion, removed, ends_keep))
        self.last_removal |= {name: deletion if key.may_come_back else None for name, key in removed.items()}

    def expire(self, name: bytes) -> Key:
        self.last_removal[name] = None
        return self.keys.pop(name)

    def latest(self, prefix: bytes) -> set[int]:
        """Return the deletion that is chosen by default, if there is one."""
        for entry in reversed(self.entries):
            if not entry.ends_keep and any(
                name.startswith(prefix) and not key.is_lock for name, key in entry.keys.items()
            ):
                return {entry.deletion}
        return set()

    def between(self, prefix: bytes, first: int, last: int) -> set[int]:
        """Return the deletions that have one of these revisions, and a key to restore in any of their entries."""
        named = {entry.deletion for entry in self.entries if first <= entry.revision <= last}
        return named & self.seen_in(prefix, 0, 2**63)

    def seen_in(self, prefix: bytes, first: int, last: int) -> set[int]:
        """Return the deletions that have removed a key to restore at one of these revisions."""
        return {e.deletion for e in self.entries if first <= e.revision <= last and restorable(e.keys, prefix)}

    def removed_by(self, prefix: bytes, deletions: set[int]) -> Keys:
        removed: Keys = {}
        for entry in self.entries:
            if entry.deletion in deletions:
                removed |= restorable(entry.keys, prefix)
        return removed

    def restored_by_default(self, prefix: bytes) -> Keys:
        chosen = self.latest(prefix)
        return {name: key for name, key in self.removed_by(prefix, chosen).items() if self.last_removal[name] in chosen}

    def restore(self, wanted: Keys, *, overwrite: bool, dry_run: bool) -> dict[str, int]:
        """Return the counts of the report."""
        counts = Counter(written=0, unchanged=0, kept_newer=0)
        for name, key in wanted.items():
            present = self.keys.get(name)
            differs = present is None or (present.value, present.ttl_ms) != (key.value, key.ttl_ms)
            if present is None or (overwrite and present.may_come_back and (differs or key.ttl_ms)):
                counts["written"] += 1
                if not dry_run:
                    self.put(name, key.value)
                    self.keys[name] = self.keys[name]._replace(ttl_ms=key.ttl_ms)
            elif not overwrite:
                counts["unchanged"] += 1
                counts["kept_newer"] += differs or bool(present.lease)
            elif not present.is_lock and present.value == key.value and (key.ttl_ms or not present.lease):
                counts["unchanged"] += 1
        return dict(counts)
