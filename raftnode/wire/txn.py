"""Transactions with the rules of etcd, as on the wire and in the log. They need feature level 4.

A range has the keys from `key` up to but not including `end`. An empty `end` is no limit, and None means only `key`.
Ranges leave out the gateways' own keys.
"""

from enum import IntEnum
from typing import Final, final

import msgspec

from raftnode.wire.leases import LeaseId

PARTS_MAX: Final = 512
"""The most comparisons and steps of a transaction, including those of nested transactions."""
DEPTH_MAX: Final = 32
DELETED_KEYS_MAX: Final = 10_000
"""The most keys that the ranges of one command, or one lease, lose in one log entry."""
COMPARED_KEYS_MAX: Final = 100_000


class Target(IntEnum):
    """What a comparison looks at. The numbers are etcd's."""

    VERSION = 0
    CREATE = 1
    MOD = 2
    VALUE = 3
    LEASE = 4


class Relation(IntEnum):
    """How the target must relate to the operand. The numbers are etcd's."""

    EQUAL = 0
    GREATER = 1
    LESS = 2
    NOT_EQUAL = 3


@final
class Compare(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """True if it holds for every key of the range. Without a key, numbers count as 0, and a value compares false."""

    key: bytes
    end: bytes | None
    target: Target
    relation: Relation
    operand: int | bytes


@final
class Assign(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """Set a key's value and its lease (0: none). None keeps the present one, and the key must then exist."""

    key: bytes
    value: bytes | None
    lease: LeaseId | None = 0


@final
class RequireRevision(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2):
    """Abort if this revision is in the future, or before the last Compact of a gateway."""

    revision: int


@final
class DeleteRange(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=12):
    """Delete a range. As a command, it deletes as many of the first keys as one entry can, and returns `Deleted`."""

    key: bytes
    end: bytes | None = None

    def has(self, key: bytes) -> bool:
        """Return whether a key lies in the range."""
        return key == self.key if self.end is None else self.key <= key and (not self.end or key < self.end)


@final
class Txn(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=11):
    """Run `then` if every comparison holds, else `otherwise`: all at one revision, or not at all.

    All comparisons, also nested ones, see the state before the transaction. The steps run in order. A step can attach
    a key only to a lease of the outermost transaction's `owner`; None allows every lease.
    """

    when: list[Compare]
    then: list[Assign | RequireRevision | DeleteRange | Txn]
    otherwise: list[Assign | RequireRevision | DeleteRange | Txn] = []
    owner: str | None = None
    with_previous: bool = False


Step = Assign | RequireRevision | DeleteRange | Txn


class Decided(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=12):
    """The result of a Txn. `revision` is the store's latest.

    `path` says for each transaction that ran, outermost first, whether its comparisons held. `counts` says for each
    Assign and DeleteRange that ran how many keys it changed. The history has these changes in the same order.

    If the outermost Txn says `with_previous`, `previous` has the former mod_revision for each Assign that ran.
    """

    revision: int
    path: list[bool]
    counts: list[int]
    previous: list[int] = []


class Cause(IntEnum):
    """Why a command of feature level 4 changed nothing."""

    KEY_NOT_FOUND = 1
    LEASE_NOT_FOUND = 2
    LEASE_EXISTS = 3
    FOREIGN_LEASE = 4
    FUTURE_REVISION = 5
    COMPACTED = 6
    TOO_MANY_KEYS = 7


class Aborted(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=13):
    """The command changed nothing."""

    cause: Cause


def parts_of(txn: Txn) -> list[Compare | Step]:
    """Return a transaction with the comparisons and steps of both branches, including nested ones."""
    parts: list[Compare | Step] = [txn]
    for part in parts:
        if type(part) is Txn:
            parts += (*part.when, *part.then, *part.otherwise)
    return parts
