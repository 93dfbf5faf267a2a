"""A second opinion about feature level 4 and the upgrade to it: keys and leases in plain dicts.

It shares the structs of the wire with the product, and none of the machine's code. Its only limit is `deleted_max`.
"""

import re
from dataclasses import dataclass, field, replace
from typing import NamedTuple, Self

from msgspec import structs

from raftnode.wire import kv
from raftnode.wire.leases import Grant, Revoke
from raftnode.wire.replay import Record
from raftnode.wire.txn import Aborted, Assign, Cause, Compare, Decided, DeleteRange, RequireRevision, Step, Txn

OWN = b"\0etcd/"
RETIRED = re.compile(rb"\0etcd/(lease|of|member)/")


def name_of(lease: int) -> bytes:
    return OWN + b"lease/%d" % lease


class Lease(NamedTuple):
    owner: str
    granted: int
    has_ended: bool = False
    """It has ended with more keys than one entry deletes."""


class Undone(Exception):
    """A command changes nothing. The argument is its result."""


@dataclass
class Model:
    """The state after one entry. `after()` and `raised()` return the next state, and leave this one as it is."""

    deleted_max: int
    level: int = 1
    index: int = 0
    revision: int = 0
    clock_ms: int = 0
    keys: dict[bytes, Record] = field(default_factory=dict)
    leases: dict[int, Lease] = field(default_factory=dict)
    ttls: dict[bytes, tuple[int, int]] = field(default_factory=dict)
    """The TTL and the deadline of keys, and of leases by their names."""
    changes: list[Record] = field(default_factory=list)
    """What this entry has changed, in order."""

    def records(self, prefix: bytes = b"") -> list[Record]:
        return [self.keys[key] for key in sorted(self.keys) if key.startswith(prefix)]

    def items(self, prefix: bytes = b"") -> list[kv.KeyValue]:
        return [kv.KeyValue(*structs.astuple(record)[:5]) for record in self.records(prefix)]

    def revisions(self, name: bytes) -> tuple[int, int]:
        """Return when a key or a lease was created, and when it was last written."""
        if record := self.keys.get(name):
            return record.create_revision, record.mod_revision
        return next(((each.granted,) * 2 for lease, each in self.leases.items() if name_of(lease) == name), (0, 0))

    def renewal(self, lease: int, owner: str | None) -> int:
        """Return the answer to a renewal."""
        if lease not in self.leases or self.leases[lease].has_ended:
            return 0
        return self.ttls[name_of(lease)][0] if owner in (None, self.leases[lease].owner) else -1

    def after(self, index: int, command: kv.KvCommand) -> tuple[Self, kv.KvResult]:
        """Return the state after a command, and its result without words."""
        new = self._copy(index)
        try:
            return new, new._apply(command, self)
        except Undone as undone:
            return self._copy(index), undone.args[0]

    def raised(self, index: int, level: int) -> Self:
        """Return the state after a LEVEL entry."""
        new = self._copy(index)
        if self.level < 4 <= level:
            new._convert()
        new.level = max(self.level, level)
        return new

    def _copy(self, index: int) -> Self:
        return replace(self, index=index, keys={**self.keys}, leases={**self.leases}, ttls={**self.ttls}, changes=[])

    def _apply(self, command: kv.KvCommand, before: Self) -> kv.KvResult:
        match command:
            case kv.Put() | kv.PutExpiring():
                previous = self.keys[command.key].mod_revision if command.key in self.keys else 0
                if command.expected_revision not in (None, previous):
                    return kv.ConflictResult("", self.items(command.key)[0] if previous else None)
                self._put(command.key, command.value, 0, getattr(command, "ttl_ms", None))
                return kv.PutResult(self.index, previous)
            case kv.Delete(key, None):
                count = self._delete([key] if key in self.keys else [])
                return kv.DeleteResult(self.revision, count == 1)
            case kv.Transact([], puts, []):
                return kv.Transacted(self.index, True, [self._apply(put, before) for put in puts])
            case Txn():
                return self._transact(command, before)
            case DeleteRange():
                return self._deleted(self._delete_first(self._range(command)))
            case Grant(lease, ttl_ms, owner):
                if lease in self.leases:
                    return Aborted(Cause.LEASE_EXISTS)
                self.leases[lease] = Lease(owner, self.index)
                self._start(name_of(lease), ttl_ms)
            case Revoke(lease, owner):
                self._require_lease(lease, owner)
                return self._deleted(self._end(lease))
            case kv.Expire(names):
                self._expire(names, before)
                return self._deleted(False)
            case kv.Renew(names):
                for name in (name for name, created in names if self.revisions(name)[0] == created):
                    self._start(name, None)
            case kv.Clock(ms):
                self.clock_ms += ms
            case _:
                raise NotImplementedError(f"no test sends {command}")
        return kv.PutResult(self.revision)

    # Keys.

    def _range(self, part: Compare | DeleteRange) -> list[bytes]:
        end = part.key + b"\0" if part.end is None else part.end
        return [key for key in sorted(self.keys) if part.key <= key and (key < end or not end) and key[:6] != OWN]

    def _put(self, key: bytes, value: bytes, lease: int, ttl_ms: int | None) -> None:
        if self.level >= 4 and RETIRED.match(key):
            raise Undone(kv.BadCommand(""))
        old = self.keys.get(key, Record(key, b"", self.index, 0, 0))
        self.keys[key] = Record(key, value, old.create_revision, self.index, old.version + 1, lease)
        self.changes.append(self.keys[key])
        self.revision = self.index
        self._start(key, ttl_ms)

    def _start(self, name: bytes, ttl_ms: int | None) -> None:
        """Begin a TTL; None: the present one."""
        present, _ = self.ttls.pop(name, (0, 0))
        if ttl_ms := present if ttl_ms is None else ttl_ms:
            self.ttls[name] = ttl_ms, self.clock_ms + ttl_ms + 60_000 if ttl_ms > 600_000 else 0

    def _delete(self, keys: list[bytes]) -> int:
        for key in keys:
            del self.keys[key]
            self.ttls.pop(key, None)
            self.changes.append(Record(key, b"", 0, self.index, 0))
            self.revision = self.index
        return len(keys)

    def _delete_first(self, keys: list[bytes]) -> bool:
        """Return whether keys are left."""
        return self._delete(keys[: self.deleted_max]) < len(keys)

    def _deleted(self, more: bool) -> kv.Deleted:
        return kv.Deleted(self.revision, len(self.changes), more)

    # Leases.

    def _require_lease(self, lease: int, owner: str | None) -> None:
        if (ttl_ms := self.renewal(lease, owner)) <= 0:
            raise Undone(Aborted(Cause.FOREIGN_LEASE if ttl_ms else Cause.LEASE_NOT_FOUND))

    def _end(self, lease: int) -> bool:
        ended = self.leases.pop(lease)._replace(has_ended=True)
        if more := self._delete_first([record.key for record in self.records() if record.lease == lease]):
            self.leases[lease] = ended
        self._start(name_of(lease), 1 if more else 0)
        return more

    def _expire(self, names: list[tuple[bytes, int]], before: Self) -> None:
        for name, revision in dict(names).items():
            if 0 < revision == before.revisions(name)[1] and before.ttls.get(name, (0, 0))[1] <= self.clock_ms:
                if name in before.keys:
                    self._delete([name])
                else:
                    self._end(int(name.rpartition(b"/")[2]))

    def _convert(self) -> None:
        for own in self.records(OWN + b"lease/"):
            self.leases[int(own.key.split(b"/")[2])] = Lease(own.value.decode().partition(" ")[2], own.mod_revision)
            ttl = self.ttls[own.key]
            self._delete([own.key])
            self.ttls[own.key] = ttl
        for mark in self.records(OWN + b"of/"):
            _, _, number, key = mark.key.split(b"/", 3)
            self._delete([mark.key])
            if self.revisions(key)[1] != mark.mod_revision:
                continue
            if 0 < self.revisions(name_of(int(number)))[0] < mark.mod_revision:
                self.keys[key] = structs.replace(self.keys[key], lease=int(number))
            else:
                self._delete([key])
        for member in self.records(OWN + b"member/"):
            self._delete([member.key])
            self._put(member.key.replace(b"member", b"gateway"), member.value, 0, None)

    # Transactions.

    def _transact(self, txn: Txn, before: Self) -> Decided:
        path: list[bool] = []
        steps, counts, covered = before._chosen(txn, path), [], 0
        for step in steps:
            if isinstance(step, Assign):
                self._assign(step, before.keys.get(step.key), txn.owner)
                counts.append(1)
            elif isinstance(step, DeleteRange):
                if (covered := covered + len(before._range(step))) > self.deleted_max:
                    raise Undone(Aborted(Cause.TOO_MANY_KEYS))
                counts.append(self._delete(self._range(step)))
        compacted = int(record.value) if (record := before.keys.get(OWN + b"compacted")) else 0
        for step in steps:
            if isinstance(step, RequireRevision) and not compacted <= step.revision <= before.revision:
                raise Undone(Aborted(Cause.FUTURE_REVISION if step.revision > before.revision else Cause.COMPACTED))
        previous = [before.revisions(step.key)[1] for step in steps if txn.with_previous and isinstance(step, Assign)]
        return Decided(self.revision, path, counts, previous)

    def _assign(self, step: Assign, old: Record | None, owner: str | None) -> None:
        if old is None and None in (step.value, step.lease):
            raise Undone(Aborted(Cause.KEY_NOT_FOUND))
        if step.lease:
            self._require_lease(step.lease, owner)
        lease = old.lease if step.lease is None else step.lease
        self._put(step.key, old.value if step.value is None else step.value, lease, 0 if lease else None)

    def _chosen(self, txn: Txn, path: list[bool]) -> list[Step]:
        path.append(all(self._holds(compare) for compare in txn.when))
        branch = txn.then if path[-1] else txn.otherwise
        return [leaf for step in branch for leaf in (self._chosen(step, path) if isinstance(step, Txn) else [step])]

    def _holds(self, compare: Compare) -> bool:
        name = {"CREATE": "create_revision", "MOD": "mod_revision"}.get(
            compare.target.name, compare.target.name.lower()
        )
        found = [getattr(self.keys[key], name) for key in self._range(compare)]
        if not found and name == "value":
            return False
        signs = {(each > compare.operand) - (each < compare.operand) for each in found or [0]}
        return signs <= {"EQUAL": {0}, "GREATER": {1}, "LESS": {-1}, "NOT_EQUAL": {1, -1}}[compare.relation.name]
