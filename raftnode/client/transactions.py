"""The conditions and operations of `txn()`. They take str or bytes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple, TypeAlias, TypeVar

from raftnode.client.arguments import Text, as_bytes, as_ttl_ms, require_integer
from raftnode.wire import kv

T = TypeVar("T")


class Value(NamedTuple):
    """The condition that a key has this value."""

    key: Text
    value: Text

    def encoded(self) -> kv.Condition:
        """Return it as the nodes read it. Raises TypeError, ValueError, Refused."""
        return kv.ValueIs(as_bytes("key", self.key), as_bytes("value", self.value))


class Absent(NamedTuple):
    """The condition that a key does not exist."""

    key: Text

    def encoded(self) -> kv.Condition:
        """Return it as the nodes read it. Raises TypeError, ValueError, Refused."""
        return kv.ValueIs(as_bytes("key", self.key), None)


class Unchanged(NamedTuple):
    """The condition that a key was not written after this revision, which is its `mod_revision`."""

    key: Text
    revision: int

    def encoded(self) -> kv.Condition:
        """Return it as the nodes read it. Raises TypeError, ValueError, Refused."""
        require_integer("revision", self.revision, least=0)
        return kv.ModRevisionIs(as_bytes("key", self.key), self.revision)


class Put(NamedTuple):
    """Set a key to a value. `ttl` is the same as in `put()`."""

    key: Text
    value: Text
    ttl: float | None = None

    def encoded(self) -> kv.Operation:
        """Return it as the nodes read it. Raises TypeError, ValueError, Refused."""
        key, value = as_bytes("key", self.key), as_bytes("value", self.value)
        return kv.Put(key, value) if self.ttl is None else kv.PutExpiring(key, value, as_ttl_ms(self.ttl))


class Delete(NamedTuple):
    """Remove a key."""

    key: Text

    def encoded(self) -> kv.Operation:
        """Return it as the nodes read it. Raises TypeError, ValueError, Refused."""
        return kv.Delete(as_bytes("key", self.key))


class Increment(NamedTuple):
    """Add to the decimal number at a key. A missing key counts as 0."""

    key: Text
    by: int = 1

    def encoded(self) -> kv.Operation:
        """Return it as the nodes read it. Raises TypeError, ValueError, Refused."""
        require_integer("by", self.by)
        return kv.Increment(as_bytes("key", self.key), self.by)


class Get(NamedTuple):
    """Read a key, as it was before the transaction."""

    key: Text

    def encoded(self) -> kv.Operation:
        """Return it as the nodes read it. Raises TypeError, ValueError, Refused."""
        return kv.GetKey(as_bytes("key", self.key))


Condition: TypeAlias = Value | Absent | Unchanged
Operation: TypeAlias = Put | Delete | Increment | Get


def transaction(when: Iterable[Condition], then: Iterable[Operation], otherwise: Iterable[Operation]) -> kv.Transact:
    """Return the command of a transaction. Raises TypeError, ValueError, Refused."""
    conditions = [each.encoded() for each in _checked("when", when, Condition, "Value or Absent")]
    operations = [
        [each.encoded() for each in _checked(name, given, Operation, "Put or Get")]
        for name, given in (("then", then), ("otherwise", otherwise))
    ]
    return kv.Transact(conditions, *operations)


def _checked(name: str, items: Iterable[T], kinds: Any, examples: str) -> Iterator[T]:
    # A single condition or operation is a tuple, and so it is iterable too.
    if not isinstance(items, Iterable) or isinstance(items, Condition | Operation):
        raise TypeError(f"{name} must be a list, not {type(items).__name__}")
    for item in items:
        if not isinstance(item, kinds):
            raise TypeError(f"{name} must have items such as {examples}, not {type(item).__name__}")
        yield item
