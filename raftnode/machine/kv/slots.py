"""Finds the free slots of a lock, by the rule in `raftnode.wire.slots`."""

from array import array
from collections.abc import Container, Sequence
from typing import NamedTuple

from raftnode.machine.kv.machine import KvMachine
from raftnode.wire.kv import CHANGED_KEY_BYTES_MAX, SHORT_TTL_MS_MAX, KeyValue
from raftnode.wire.slots import Origin, rivals, slot_key, slot_numbers


class FreeSlot(NamedTuple):
    """A key that a contender may create, on the condition that `guard` still holds."""

    key: bytes
    guard: tuple[bytes, int] | None
    """A rival that is not a lock, with its create_revision. Acquiring a lock creates its key, which changes that."""


class Slots:
    """The state of one lock, for contenders with `count` slots. It is valid until one of the lock's keys changes."""

    def __init__(self, machine: KvMachine, key: bytes, count: int) -> None:
        self._machine = machine
        self._key = key
        numbers: Sequence[int] = slot_numbers(count)
        # Numbers take less memory than keys, and the leader keeps this object while contenders wait.
        self._absent = array("H", (number for number in numbers if not self._revisions(number)[0]))
        if count == 1 and self._absent and self.find_free(()) is None:
            # Its rivals block it. Only a caller with one slot may read them all: others may have KEY/ alone.
            numbers = (1, 2)
        self._taken = array("H", (number for number in numbers if self._revisions(number)[0]))
        self._revision = max((self._revisions(number)[1] for number in self._taken), default=0)

    def _revisions(self, number: int) -> tuple[int, int]:
        return self._machine.revisions(slot_key(self._key, number))

    def find_free(self, reserved: Container[bytes]) -> FreeSlot | None:
        """Return the first free slot, if there is one. The `reserved` keys count as held."""
        for number in self._absent:
            if (slot := slot_key(self._key, number)) in reserved:
                continue
            if not (others := rivals(self._key, slot)):
                return FreeSlot(slot, None)
            for rival in others:
                if rival not in reserved and not self._is_lock(rival):
                    return FreeSlot(slot, (rival, self._machine.revisions(rival)[0]))
        return None

    def _is_lock(self, key: bytes) -> bool:
        """Return whether a holder of this lock has the key, or may have it."""
        origin = self._machine.times.origin(key)
        if origin == Origin.UNKNOWN:
            return self._machine.times.find(key)[0] <= SHORT_TTL_MS_MAX
        return origin == (Origin.LOCK if key == self._key else Origin.SLOT)

    def holders(self, seen_revision: int) -> list[KeyValue]:
        """Return the keys that are taken, as many as fit into an answer; none if all are as old as `seen_revision`."""
        found: list[KeyValue] = []
        size = 0
        for number in self._taken if self._revision > seen_revision else ():
            if size < CHANGED_KEY_BYTES_MAX and (item := self._machine.record(slot_key(self._key, number))) is not None:
                found.append(item)
                size += len(item.key) + len(item.value)
        return found
