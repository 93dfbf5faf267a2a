"""How the key-value machine stores a key's record: as one bytes object, with the numbers after the value.

    value ... | create_revision | mod_revision | version        each number takes 8 bytes

A KeyValue with its numbers as objects takes 100 bytes more for each key, and more time to read them all.
"""

import struct
from typing import Final

from raftnode.wire.kv import KeyValue

_NUMBERS: Final = struct.Struct("<QQQ")
NUMBERS_BYTES: Final = _NUMBERS.size
NUMBERS_AT: Final = -NUMBERS_BYTES
"""Where the value ends and the numbers begin, counted from the end of a record."""
pack_numbers: Final = _NUMBERS.pack
numbers_at: Final = _NUMBERS.unpack_from


def pack(record: KeyValue) -> bytes:
    """Return `record` without its key. Raises struct.error for a negative number, which no record has."""
    return record.value + pack_numbers(record.create_revision, record.mod_revision, record.version)


def unpack(key: bytes, packed: bytes) -> KeyValue:
    """Return the record of `key`."""
    created, modified, version = numbers_at(packed, NUMBERS_AT)
    return KeyValue(key, packed[:NUMBERS_AT], created, modified, version)


def mod_revision(packed: bytes) -> int:
    """Return the revision of the change that led to a record."""
    revision: int = numbers_at(packed, NUMBERS_AT)[1]
    return revision
