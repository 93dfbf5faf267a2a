"""The keys of a lock. With one slot it uses KEY, and with several slots KEY/1, KEY/2 and so on.

Hosts may disagree about the number of slots, for example while it is changed. So at most two of the three keys KEY,
KEY/1 and KEY/2 are held at a time. Then a lock never has more holders than the largest number of slots in use.
"""

from typing import Final

from raftnode.wire.one_key import KEY_BYTES_MAX

SLOTS_MAX: Final = 1000


def slot_keys(key: bytes, slots: int) -> list[bytes]:
    """Return the keys that a lock with so many slots uses."""
    return [key] if slots == 1 else [b"%b/%d" % (key, number) for number in range(1, slots + 1)]


def rivals(key: bytes, slot: bytes) -> list[bytes]:
    """Return the other two of KEY, KEY/1 and KEY/2, if `slot` is one of the three. One of them must be free."""
    three = [key, *slot_keys(key, 2)]
    if slot not in three or not 0 < len(key) <= KEY_BYTES_MAX - len(b"/1"):
        return []
    return [other for other in three if other != slot]
