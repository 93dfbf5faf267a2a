"""The keys of a lock. With one slot it uses KEY, and with several slots KEY/1, KEY/2 and so on.

Hosts may disagree about the number of slots, for example while it is changed. So at most two of the three keys KEY,
KEY/1 and KEY/2 are held at a time. Then a lock never has more holders than the largest number of slots in use.

Other keys may have these names. Only a key that was created by the guarded transaction of this lock counts as held.
"""

from enum import IntEnum
from typing import Final

from raftnode.wire.kv import KEY_BYTES_MAX, CreateRevisionIs, KvCommand, PutExpiring, Transact

SLOTS_MAX: Final = 1000
SLOT_KEYS_BYTES_MAX: Final = 1024 * 1024
"""The limit of a key's length times its slots in a queue, because the leader looks up the key of each slot."""


class Origin(IntEnum):
    """How a key with a time to live was created."""

    UNKNOWN = 0
    """It was loaded from a snapshot of a version before 0.4.0."""
    ORDINARY = 1
    LOCK = 2
    """As KEY, by a holder with one slot."""
    SLOT = 3
    """As KEY/1, KEY/2 and so on, by a holder with several slots."""


HOLDERS: Final = (Origin.LOCK, Origin.SLOT)
"""The origins of keys whose value names a lock's holder. A message shows no other value."""


def slot_key(key: bytes, number: int) -> bytes:
    """Return the key of a slot. Number 0 stands for KEY itself."""
    return b"%b/%d" % (key, number) if number else key


def slot_numbers(slots: int) -> range:
    """Return the numbers of a lock's slots."""
    return range(1) if slots == 1 else range(1, slots + 1)


def slot_keys(key: bytes, slots: int) -> list[bytes]:
    """Return the keys that a lock with so many slots uses."""
    return [slot_key(key, number) for number in slot_numbers(slots)]


def slots_over_limit(key: bytes, slots: int) -> str:
    """Return why the keys of these slots are too long together; "": they are not."""
    if slots == 1 or len(key) * slots <= SLOT_KEYS_BYTES_MAX:
        return ""
    return f"{slots} slots of a key of {len(key)} bytes exceed {SLOT_KEYS_BYTES_MAX} bytes: use a shorter key"


def rivals(key: bytes, slot: bytes) -> list[bytes]:
    """Return the other two of KEY, KEY/1 and KEY/2, if `slot` is one of the three. One of them must be free."""
    three = [key, *slot_keys(key, 2)]
    if slot not in three or not 0 < len(key) <= KEY_BYTES_MAX - len(b"/1"):
        return []
    return [other for other in three if other != slot]


def origin_of(command: KvCommand) -> Origin:
    """Return the origin of the keys that a command creates. A holder's transaction has a rival as its guard."""
    if type(command) is not Transact:
        return Origin.ORDINARY
    match command:
        case Transact([CreateRevisionIs(key, 0), CreateRevisionIs(guard)], [PutExpiring(put)], []) if put == key:
            if guard in rivals(key, key):
                return Origin.LOCK
            if guard in rivals(key.rpartition(b"/")[0], key):
                return Origin.SLOT
        case Transact([CreateRevisionIs(key, 0)], [PutExpiring(put)], []) if put == key:
            # The slots from the third on have no rivals.
            _, slash, number = key.rpartition(b"/")
            if slash and number.isdigit() and len(number) <= len(str(SLOTS_MAX)) and 2 < int(number) <= SLOTS_MAX:
                return Origin.SLOT
    return Origin.ORDINARY
