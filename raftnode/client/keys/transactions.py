"""The conditions and operations of `txn()`. They take str or bytes."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple, SupportsInt

from msgspec import Struct

from raftnode.client.arguments import Duration, Text, as_bytes, as_ttl_ms, require_integer
from raftnode.wire import kv


class Condition(Struct, frozen=True):
    """A condition of a transaction: Value, Absent or Unchanged."""

    def encoded(self) -> kv.Condition:
        """Return the wire form. Raises TypeError, ValueError, Refused."""
        raise NotImplementedError


class Operation(Struct, frozen=True):
    """An operation of a transaction: Put, Delete, Increment or Get."""

    def encoded(self) -> kv.Operation:
        """Return the wire form. Raises TypeError, ValueError, Refused."""
        raise NotImplementedError


class Value(Condition, frozen=True):
    """The condition that a key has this value."""

    key: Text
    value: Text

    def encoded(self) -> kv.Condition:
        """Return the wire form. Raises TypeError, ValueError, Refused."""
        return kv.ValueIs(as_bytes("key", self.key), as_bytes("value", self.value))


class Absent(Condition, frozen=True):
    """The condition that a key does not exist."""

    key: Text

    def encoded(self) -> kv.Condition:
        """Return the wire form. Raises TypeError, ValueError, Refused."""
        return kv.ValueIs(as_bytes("key", self.key), None)


class Unchanged(Condition, frozen=True):
    """The condition that a key was not written after this revision, which is its `mod_revision`."""

    key: Text
    revision: int

    def encoded(self) -> kv.Condition:
        """Return the wire form. Raises TypeError, ValueError, Refused."""
        require_integer("revision", self.revision, least=0)
        return kv.ModRevisionIs(as_bytes("key", self.key), self.revision)


class Put(Operation, frozen=True):
    """Set a key to a value. `ttl` and `lease` are the same as in `put()`."""

    key: Text
    value: Text
    ttl: Duration | None = None
    lease: SupportsInt | None = None

    def encoded(self) -> kv.Operation:
        """Return the wire form. Raises TypeError, ValueError, Refused."""
        key, value = as_bytes("key", self.key), as_bytes("value", self.value)
        return kv.Put(key, value) if self.ttl is None else kv.PutExpiring(key, value, as_ttl_ms(self.ttl))


class Delete(Operation, frozen=True):
    """Remove a key."""

    key: Text

    def encoded(self) -> kv.Operation:
        """Return the wire form. Raises TypeError, ValueError, Refused."""
        return kv.Delete(as_bytes("key", self.key))


class Increment(Operation, frozen=True):
    """Add to the decimal number at a key. A missing key counts as 0."""

    key: Text
    by: int = 1

    def encoded(self) -> kv.Operation:
        """Return the wire form. Raises TypeError, ValueError, Refused."""
        require_integer("by", self.by)
        return kv.Increment(as_bytes("key", self.key), self.by)


class Get(Operation, frozen=True):
    """Read a key, as it was before the transaction."""

    key: Text

    def encoded(self) -> kv.Operation:
        """Return the wire form. Raises TypeError, ValueError, Refused."""
        return kv.GetKey(as_bytes("key", self.key))


class Attachments(NamedTuple):
    """The leases of the puts in each branch of a transaction, by their positions."""

    then: dict[int, SupportsInt]
    otherwise: dict[int, SupportsInt]


def transaction(
    when: Iterable[Condition], then: Iterable[Operation], otherwise: Iterable[Operation]
) -> tuple[kv.Transact, Attachments | None]:
    """Return the command of a transaction, and its leases if it has any. Raises TypeError, ValueError, Refused."""
    conditions = [each.encoded() for each in _checked("when", when, Condition, "Value or Absent")]
    branches = [
        list(_checked(name, given, Operation, "Put or Get"))
        for name, given in (("then", then), ("otherwise", otherwise))
    ]
    leases = [
        {at: each.lease for at, each in enumerate(branch) if isinstance(each, Put) and each.lease is not None}
        for branch in branches
    ]
    command = kv.Transact(conditions, *([each.encoded() for each in branch] for branch in branches))
    return command, Attachments(*leases) if any(leases) else None


def _checked[T](name: str, items: Iterable[T], kind: type[T], examples: str) -> Iterator[T]:
    if not isinstance(items, Iterable):
        raise TypeError(f"{name} must be a list, not {type(items).__name__}")
    for item in items:
        if not isinstance(item, kind):
            raise TypeError(f"{name} must have items such as {examples}, not {type(item).__name__}")
        yield item
