"""The key-value machine's commands, queries and results, as on the wire and in the log.

Keys and values are bytes. A revision is the log index of the entry that made the change, so revisions grow
over the whole store and are the same on every node. Revision 0 stands for "the key does not exist".

txn.py, leases.py and replay.py have what came with feature level 4.
"""

from bisect import bisect_left
from collections.abc import Callable, Sequence
from typing import Annotated, Final, final

import msgspec

from raftnode.core.errors import SerializationError
from raftnode.wire.counted import counted
from raftnode.wire.frame import decode_as
from raftnode.wire.leases import LEASE_LEVEL, Grant, LeaseList, ListAttached, ListLeases, Revoke, lease_named
from raftnode.wire.replay import Replay, Replayed, Scan, Scanned
from raftnode.wire.txn import Aborted, Assign, Decided, DeleteRange, RequireRevision, Step, Txn, parts_of
from raftnode.wire.usage import Measured, MeasureKeys

KEY_BYTES_MAX: Final = 64 * 1024
VALUE_BYTES_MAX: Final = 8 * 1024 * 1024
LIST_ITEMS_MAX: Final = 10_000
"""The most pairs that one List or Changes answer holds; ask again from where it ended."""
ANSWER_BYTES_MAX: Final = 8 * 1024 * 1024
"""About the most bytes of keys and values in one List or Changes answer. The first pair is always in it."""
DESCRIBED_BYTES_MAX: Final = 80
"""The most bytes of a key in a description."""
DESCRIBED_MAX: Final = 3
"""How many operations or keys of one command a description names."""

LATER_LEVEL: Final = 2
"""The feature level that the commands in Level2Command need."""
RANGE_LEVEL: Final = 3
"""The feature level that a Transact with a RangeIs needs."""

TTL_MS_MAX: Final = 100 * 365 * 24 * 3600 * 1000
SHORT_TTL_MS_MAX: Final = 10 * 60 * 1000
"""Up to this time to live, only the leader's memory has the end of a key. Longer ones end by the cluster clock."""
CLOCK_STEP_MS_MAX: Final = 60 * 1000
"""The most that one log entry advances the cluster clock."""
CHANGED_KEYS_MAX: Final = 1000
CHANGED_KEY_BYTES_MAX: Final = 1024 * 1024
"""The most keys, and bytes of keys, that an Expire, a DeletePrefix or a Renew looks at. It leaves the rest as it is."""
OPERATIONS_MAX: Final = 128
"""The most conditions, and the most operations on each side, of a Transact."""
RANGE_KEYS_MAX: Final = 1000
"""The highest sum of the counts in the RangeIs conditions of a Transact."""
TRANSACT_BYTES_MAX: Final = VALUE_BYTES_MAX + 2 * KEY_BYTES_MAX
"""The most bytes of a whole Transact or Txn, and of the keys and values that a command of level 4 changes."""
TRANSACT_READ_BYTES_MAX: Final = 64 * 1024
"""The most bytes that a Transact reads, because a session remembers them."""

INTEGER_MIN: Final = -(2**63)
INTEGER_MAX: Final = 2**63 - 1


class KeyValue(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A key's current state. `version` counts its writes since it was created (1 at creation)."""

    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int


# Commands: log entries that change the machine.


class Put(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """Set `key` to `value`; with `expected_revision`, only if that is the key's mod_revision (0 for an absent key)."""

    key: bytes
    value: bytes
    expected_revision: int | None = None


@final
class CompareAndSet(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2):
    """Set `key` to `value` only if its present value is `expected` (None: the key does not exist)."""

    key: bytes
    expected: bytes | None
    value: bytes


class Delete(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=3):
    """Remove `key`. With `expected_revision`, only if that is the key's mod_revision."""

    key: bytes
    expected_revision: int | None = None


@final
class Increment(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=4):
    """Add `delta` to the integer at `key` (an absent key counts as 0); the value is ASCII digits, perhaps
    after a `-`.

    Neither the value nor the sum may leave the range of a signed 64-bit integer: that is a BadCommand.
    """

    key: bytes
    delta: int = 1


BasicCommand = Put | CompareAndSet | Delete | Increment
"""The commands of feature level 1. Each is about one key."""


@final
class PutExpiring(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=5):
    """A Put that also sets the key's time to live, in milliseconds; 0: it lives until it is deleted.

    The key is deleted this long after its last write or renewal, or later. Each other write keeps the time to live, and
    starts it again.
    """

    key: bytes
    value: bytes
    ttl_ms: int
    expected_revision: int | None = None


def whole_ms(ttl: float) -> int:
    """Return a time to live, given in seconds, as a `ttl_ms`. A very short time does not become 0, which is none."""
    return max(1, round(ttl * 1000)) if ttl else 0


@final
class Expire(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=6):
    """Delete each key that still has this mod_revision. Only a leader writes this."""

    keys: list[tuple[bytes, int]]


@final
class DeletePrefix(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=7):
    """Delete the first keys that begin with `prefix`, in byte order, CHANGED_KEYS_MAX at most."""

    prefix: bytes
    limit: int = CHANGED_KEYS_MAX


# Conditions of a transaction.


@final
class ValueIs(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """The key has this value (None: the key does not exist)."""

    key: bytes
    value: bytes | None


@final
class ModRevisionIs(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2):
    """The key's last write has this revision (0: the key does not exist)."""

    key: bytes
    revision: int


@final
class CreateRevisionIs(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=3):
    """The key was created at this revision (0: the key does not exist)."""

    key: bytes
    revision: int


@final
class RangeIs(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=4):
    """There are `count` keys from `key` up to but not including `end`, and none was written after `revision`.

    So a range that had `count` keys at that revision still has the same keys and values. An empty `end` is no limit.
    """

    key: bytes
    end: bytes
    count: int
    revision: int


Condition = ValueIs | ModRevisionIs | CreateRevisionIs | RangeIs


def prefix_end(prefix: bytes) -> bytes:
    """Return the end of the range of all keys that begin with `prefix`; empty if it has no limit."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1]) if stem else b""


def range_prefix(key: bytes, end: bytes) -> bytes:
    """Return the longest prefix of `key` that all keys from `key` up to `end` have. An empty `end` is no limit."""

    def is_too_long(length: int) -> bool:
        limit = prefix_end(key[:length])
        return bool(limit) and not b"" < end <= limit

    return key[: bisect_left(range(len(key) + 1), True, key=is_too_long) - 1]


@final
class GetKey(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=0):
    """Read one key within a transaction, as it was before the transaction."""

    key: bytes


Operation = GetKey | Put | Delete | Increment | PutExpiring


@final
class Transact(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=8):
    """If every condition in `when` holds, do what is in `then`, else what is in `otherwise`: all at one revision.

    Each side changes a key once at most. If one operation cannot be done, nothing changes. The operations have no
    `expected_revision`: conditions belong in `when`.
    """

    when: list[Condition]
    then: list[Operation]
    otherwise: list[Operation] = []

    @property
    def only_reads(self) -> bool:
        """Whether neither branch can change a key. It then needs no log entry, and no right to write."""
        return all(type(operation) is GetKey for operation in (*self.then, *self.otherwise))


@final
class Renew(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=9):
    """Start the time to live again for each key that still has this create_revision. Only a leader writes this.

    It is used for times above SHORT_TTL_MS_MAX.
    """

    keys: list[tuple[bytes, int]]


@final
class Clock(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=10):
    """Advance the cluster clock by this many milliseconds, CLOCK_STEP_MS_MAX at most. Only a leader writes this."""

    ms: int


Level2Command = PutExpiring | Expire | DeletePrefix | Transact | Renew | Clock
"""The commands that need feature level 2."""

Level4Command = Txn | DeleteRange | Grant | Revoke

KvCommand = BasicCommand | Level2Command | Level4Command


# Queries: they read.


class Get(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """Read one key."""

    key: bytes


class List(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2):
    """Read the keys that begin with `prefix`, in byte order, from `start` on (empty: from the first).

    With a `revision` that the history still has, the result shows the keys as they were then, and otherwise as they are
    now. Its revision says which.
    """

    prefix: bytes
    start: bytes = b""
    limit: int = 1000
    keys_only: bool = False
    revision: int | None = None


class Changes(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=3):
    """Read the changes of keys that begin with `prefix` after revision `after_revision`, oldest first.

    The changes of one revision are never separated, so an answer may have more than `limit` changes.
    """

    prefix: bytes
    after_revision: int
    limit: int = 1000


class WithTtls(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=4):
    """Answer a List or a Changes, and add the time to live of each key in the result.

    With `keys`, a List may leave out all other keys.
    """

    query: List | Changes
    keys: Annotated[list[bytes], msgspec.Meta(max_length=LIST_ITEMS_MAX)] | None = None


KvQuery = Get | List | Changes | WithTtls | Scan | Replay | ListLeases | MeasureKeys | ListAttached


# Results.


class PutResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """The write was applied. `previous_revision` is the mod_revision before it (0: the key was absent)."""

    revision: int
    previous_revision: int = 0


class DeleteResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2):
    """`deleted` is False if there was nothing to delete (not an error).

    `revision` is the store's latest revision.
    """

    revision: int
    deleted: bool


class IncrementResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=3):
    """The integer after the increment."""

    revision: int
    value: int


class ConflictResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=4):
    """The condition did not hold; nothing changed. `current` is the key's state (None: absent)."""

    reason: str
    current: KeyValue | None


class GetResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=5):
    """`item` is None if the key does not exist. `revision` is the store's latest revision."""

    item: KeyValue | None
    revision: int


class ListResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=6):
    """`more` says that a limit cut the list. With `keys_only` the values are empty.

    To continue, ask again with `start` just after the last key (that key followed by a zero byte).
    """

    items: list[KeyValue]
    more: bool
    revision: int


class Change(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One change: `value` is None for a deletion."""

    revision: int
    key: bytes
    value: bytes | None


class ChangesResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=7):
    """The changes up to revision `through`. Use that as the next `after_revision`, even if `changes` is empty.

    If `lost_before` is not 0, changes after the asked revision and up to this one are lost: read the keys again, and
    continue from the revision of that read.
    """

    changes: list[Change]
    through: int
    lost_before: int = 0


class BadCommand(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=8):
    """The command cannot be applied (an increment of a value that is not an integer); nothing changed."""

    reason: str


class Deleted(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=9):
    """How many keys were deleted. `more` says that a limit left some keys. `revision` is the store's latest."""

    revision: int
    count: int
    more: bool


class Transacted(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=10):
    """The results of the operations of a transaction: of `then` if the conditions `held`, else of `otherwise`.

    `revision` is the store's latest revision. In an `if`, it is true if the conditions held.
    """

    revision: int
    held: bool
    results: list[PutResult | DeleteResult | IncrementResult | GetResult]

    def __bool__(self) -> bool:
        return self.held


class TtlsResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=11):
    """A result, and the time to live and the lease of each item or change. `revision` is the machine's latest.

    A time is in milliseconds; 0: the key had none, or did not exist. A leased key has that of its lease.

    `origins` has each `raftnode.wire.slots.Origin`. It is UNKNOWN for a value that was replaced.
    """

    result: ListResult | ChangesResult
    ttls_ms: list[int]
    revision: int
    # A node always sends these. The defaults serve old pickles.
    leases: list[int] | None = None
    origins: list[int] | None = None


KvResult = (
    PutResult
    | DeleteResult
    | IncrementResult
    | ConflictResult
    | GetResult
    | ListResult
    | ChangesResult
    | BadCommand
    | Deleted
    | Transacted
    | TtlsResult
    | Decided
    | Aborted
    | Scanned
    | Replayed
    | LeaseList
    | Measured
)

encode: Final[Callable[[msgspec.Struct], bytes]] = msgspec.msgpack.Encoder().encode
"""Return a command, query or result as bytes."""

_results: msgspec.msgpack.Decoder[KvResult] = msgspec.msgpack.Decoder(KvResult)

read_command: Final[Callable[[bytes], BasicCommand]] = msgspec.msgpack.Decoder(BasicCommand).decode
"""A faster decode_command() for the commands of level 1. Raises the exceptions in UNREADABLE."""

_commands: msgspec.msgpack.Decoder[KvCommand] = msgspec.msgpack.Decoder(KvCommand)
_queries: msgspec.msgpack.Decoder[KvQuery] = msgspec.msgpack.Decoder(KvQuery)


def decode_command(data: bytes) -> KvCommand:
    """Return the command in `data`. Raises SerializationError; limits are checked by the machine."""
    return decode_as(_commands, data, "a key-value command")


def decode_query(data: bytes) -> KvQuery:
    """Return the query in `data`. Raises SerializationError."""
    return decode_as(_queries, data, "a key-value query")


def decode_result(data: bytes) -> KvResult:
    """Return the result in `data`. Raises SerializationError."""
    return decode_as(_results, data, "a key-value result")


_MAY_HOLD_VALUE: Final = (
    msgspec.msgpack.encode(ConflictResult.__struct_config__.tag),
    msgspec.msgpack.encode(Transacted.__struct_config__.tag),
)


def holds_value(data: bytes) -> bool:
    """Return whether the result of a command has a key's stored value. Other bytes have none."""
    # The tag follows the array's header. Checking it first spares most writes the decoding.
    if data[1:2] not in _MAY_HOLD_VALUE:
        return False
    try:
        result = decode_result(data)
    except SerializationError:
        return False
    if isinstance(result, Transacted):
        return any(isinstance(each, GetResult) and each.item is not None for each in result.results)
    return isinstance(result, ConflictResult) and result.current is not None


def may_return_value(data: bytes) -> bool:
    """Return whether this command may return a key's stored value. It is False if the bytes are not a command."""
    try:
        command = decode_command(data)
    except SerializationError:
        return False
    if isinstance(command, Put | PutExpiring | Delete):
        return command.expected_revision is not None
    return any(isinstance(each, CompareAndSet | GetKey) for each in operations_of(command))


def incremented(record: KeyValue | None, delta: int) -> bytes | BadCommand:
    """Return the value of a key after an Increment, or why there is none."""
    text = b"0" if record is None else record.value
    digits = text.removeprefix(b"-")
    if len(digits) > 19 or not digits.isdigit():
        return BadCommand(f"the value is not a decimal integer of at most 19 digits ({len(text)} bytes)")
    number = int(text) + delta
    if not INTEGER_MIN <= number <= INTEGER_MAX:
        return BadCommand(f"the sum {number} is outside the range of a signed 64-bit integer")
    return b"%d" % number


def level_of(command: KvCommand) -> int:
    """Return the feature level that `command` needs, which is not a BasicCommand."""
    if isinstance(command, Level4Command):
        return LEASE_LEVEL
    has_range = isinstance(command, Transact) and RangeIs in map(type, command.when)
    return RANGE_LEVEL if has_range else LATER_LEVEL


def written_keys(command: KvCommand) -> tuple[bytes, ...]:
    """Return the keys that `command` may change, in its order. A prefix, a range and a lease name none."""
    match command:
        case Transact(then=then, otherwise=otherwise):
            return tuple(operation.key for operation in (*then, *otherwise) if type(operation) is not GetKey)
        case Expire(keys=keys):
            return tuple(key for key, _ in keys)
        case Txn() | DeleteRange():
            steps = operations_of(command)
            return tuple(s.key for s in steps if type(s) is Assign or (type(s) is DeleteRange and s.end is None))
        case DeletePrefix() | Renew() | Clock() | Grant() | Revoke():
            return ()
    return (command.key,)


def values_written(command: KvCommand) -> list[tuple[bytes, bytes]]:
    """Return the keys that `command` may set to a value that it contains, with these values."""
    writes = (each for each in operations_of(command) if isinstance(each, Put | PutExpiring | CompareAndSet | Assign))
    return [(each.key, each.value) for each in writes if each.value is not None]


def operations_of(command: KvCommand) -> tuple[KvCommand | GetKey | Assign, ...]:
    """Return the operations on all sides of a transaction, or else the command itself."""
    if isinstance(command, Txn):
        return tuple(part for part in parts_of(command) if isinstance(part, Assign | DeleteRange))
    return (*command.then, *command.otherwise) if isinstance(command, Transact) else (command,)


def derives_value(command: KvCommand, key: bytes) -> bool:
    """Return whether `command` may give `key` a value that it does not contain: a sum, or the present value."""
    return any(
        each.key == key
        for each in operations_of(command)
        if isinstance(each, Increment) or (isinstance(each, Assign) and each.value is None)
    )


def describe_command(command: bytes, show_key: Callable[[bytes], str] | None = None) -> str:
    """Return one printable line for an operator, such as `put "key" (256 bytes)`. It never raises."""
    try:
        return _describe(decode_command(command), show_key or printable)
    except SerializationError:
        return f"not a key-value command ({counted(len(command), 'byte')})"


def _describe(command: KvCommand | GetKey | Step, show: Callable[[bytes], str]) -> str:
    match command:
        case Put(key=key, value=value, expected_revision=revision):
            return f"put {show(key)} ({counted(len(value), 'byte')}){_if_revision(revision)}"
        case PutExpiring(key=key, value=value, ttl_ms=ttl_ms, expected_revision=revision):
            ttl = f"a TTL of {ttl_ms / 1000:.13g} s" if ttl_ms else "no TTL"
            return f"put {show(key)} ({counted(len(value), 'byte')}) with {ttl}{_if_revision(revision)}"
        case CompareAndSet(key=key, expected=expected, value=value):
            condition = "absent" if expected is None else f"it has a given value ({counted(len(expected), 'byte')})"
            return f"compare-and-set {show(key)} ({counted(len(value), 'byte')}) if {condition}"
        case Delete(key=key, expected_revision=revision):
            return f"delete {show(key)}{_if_revision(revision)}"
        case Increment(key=key, delta=delta):
            return f"increment {show(key)} by {delta}"
        case GetKey(key=key):
            return f"get {show(key)}"
        case Expire(keys=keys):
            return f"expire {_timed(keys, show)}"
        case Renew(keys=keys):
            return f"renew {_timed(keys, show)}"
        case DeletePrefix(prefix=prefix, limit=limit):
            return f"delete up to {counted(limit, 'key')} that begin with {show(prefix)}"
        case Clock(ms=ms):
            return f"advance the cluster clock by {ms / 1000:g} s"
        case Transact() | Txn():
            condition = f" ({counted(len(command.when), 'condition')})" if command.when else ""
            text = f"transaction{condition}: {_branch(command.then, show)}"
            return f"{text}; else {_branch(command.otherwise, show)}" if command.otherwise else text
        case _:
            return _describe_level4(command, show)


def _describe_level4(
    part: Assign | DeleteRange | RequireRevision | Grant | Revoke, show: Callable[[bytes], str]
) -> str:
    match part:
        case Assign(key=key, value=value, lease=lease):
            size = "its present value" if value is None else counted(len(value), "byte")
            return f"put {show(key)} ({size})" + (f" with lease {lease:x}" if lease else "")
        case DeleteRange(key=key, end=end):
            if end is None:
                return f"delete {show(key)}"
            return f"delete the keys from {show(key)} " + (f"up to {show(end)}" if end else "on")
        case RequireRevision(revision=revision):
            return f"require revision {revision}"
        case Grant(lease=granted, ttl_ms=ttl_ms):
            return f"grant lease {granted:x} with a TTL of {ttl_ms / 1000:.13g} s"
        case Revoke(lease=revoked):
            return f"revoke lease {revoked:x}"


def _branch(operations: Sequence[Operation | Step], show: Callable[[bytes], str]) -> str:
    return _some(["a transaction" if type(o) is Txn else _describe(o, show) for o in operations], "operation")


def _timed(keys: list[tuple[bytes, int]], show: Callable[[bytes], str]) -> str:
    """Name keys and leases. Leases are in hexadecimal, as etcdctl shows them."""
    return _some([f"lease {lease:x}" if (lease := lease_named(key)) else show(key) for key, _ in keys], "key")


def _if_revision(revision: int | None) -> str:
    return "" if revision is None else f" if revision {revision}"


def _some(texts: list[str], noun: str) -> str:
    """Return the first few texts, and how many more there are."""
    if not texts:
        return "nothing"
    rest = len(texts) - DESCRIBED_MAX
    return ", ".join(texts[:DESCRIBED_MAX]) + (f" and {counted(rest, f'more {noun}')}" if rest > 0 else "")


def printable(text: bytes) -> str:
    """Return `text` in double quotes, with bytes that are not printable ASCII escaped, shortened if it is long."""
    # With a double quote in it, repr() uses single quotes, and escapes those.
    shown = repr(b'"' + text[:DESCRIBED_BYTES_MAX])[3:-1].replace('"', '\\"').replace("\\'", "'")
    return f'"{shown}"' + ("..." if len(text) > DESCRIBED_BYTES_MAX else "")
