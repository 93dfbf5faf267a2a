"""How the key-value machine stores a key: as one bytes object. Such records sort as their keys do.

    name ... | 0 0 | value ... | create_revision | mod_revision | version | lease        each number takes 8 bytes

The name is the key with a 2 after each byte 0, so the first two zeros end it. Separate objects for the key and the
value would take 75 bytes more, and a KeyValue with its numbers as objects another 100.
"""

import struct
from typing import Final

from raftnode.wire.digests import KeyFields
from raftnode.wire.kv import KeyValue
from raftnode.wire.replay import Record

ZERO: Final = b"\0"
ESCAPED_ZERO: Final = b"\0\2"
NAME_END: Final = b"\0\0"
ABOVE: Final = b"\0\1"
"""A name with this ending sorts after the record of its key, and before those of all higher keys."""

_NUMBERS: Final = struct.Struct("<QQQ8x")
"""It writes the lease as 0 and does not read it, so keys without a lease take no time for it."""
_ALL_NUMBERS: Final = struct.Struct("<QQQq")
NO_LEASE: Final = bytes(8)
"""The end of a record without a lease."""
NUMBERS_BYTES: Final = _NUMBERS.size
NUMBERS_AT: Final = -NUMBERS_BYTES
"""Where the value ends and the numbers begin, counted from the end of a record."""
pack_numbers: Final = _NUMBERS.pack
numbers_at: Final = _NUMBERS.unpack_from
all_numbers_at: Final = _ALL_NUMBERS.unpack_from


def name_of(key: bytes) -> bytes:
    """Return what a key's record begins with. For a prefix: what the records of just its keys begin with."""
    return key.replace(ZERO, ESCAPED_ZERO)


def pack(record: KeyValue | Record, lease: int = 0) -> bytes:
    """Return `record` as it is stored. Raises struct.error for a negative number, which no record has."""
    numbers = _ALL_NUMBERS.pack(record.create_revision, record.mod_revision, record.version, lease)
    return b"".join((name_of(record.key), NAME_END, record.value, numbers))


def unpack(packed: bytes) -> KeyValue:
    """Return what `pack()` was given."""
    return KeyValue(*fields_of(packed))


def fields_of(packed: bytes) -> KeyFields:
    """Return the fields of a record as a tuple, which is made faster than a KeyValue."""
    end = packed.index(NAME_END)
    created, modified, version = numbers_at(packed, NUMBERS_AT)
    return packed[:end].replace(ESCAPED_ZERO, ZERO), packed[end + 2 : NUMBERS_AT], created, modified, version


def key_of(packed: bytes) -> bytes:
    """Return the key of a record."""
    return packed[: packed.index(NAME_END)].replace(ESCAPED_ZERO, ZERO)


def value_bytes(packed: bytes) -> int:
    """Return the length of a record's value."""
    return len(packed) - packed.index(NAME_END) - len(NAME_END) - NUMBERS_BYTES


def mod_revision(packed: bytes) -> int:
    """Return the revision of the change that led to a record."""
    revision: int = numbers_at(packed, NUMBERS_AT)[1]
    return revision


def lease_of(packed: bytes) -> int:
    """Return the lease of a record; 0: none."""
    lease: int = all_numbers_at(packed, NUMBERS_AT)[3]
    return lease


def with_lease(packed: bytes, lease: int) -> bytes:
    """Return a record with another lease."""
    return packed[:NUMBERS_AT] + _ALL_NUMBERS.pack(*numbers_at(packed, NUMBERS_AT), lease)


def whole_record(packed: bytes) -> Record:
    """Return all fields of a record."""
    end = packed.index(NAME_END)
    key = packed[:end].replace(ESCAPED_ZERO, ZERO)
    return Record(key, packed[end + 2 : NUMBERS_AT], *all_numbers_at(packed, NUMBERS_AT))
