"""Finds the free slots of a lock, by the rule in `raftnode.wire.slots`."""

from collections.abc import Container
from typing import NamedTuple

from raftnode.machine.kv.machine import KvMachine
from raftnode.wire.kv import CHANGED_KEY_BYTES_MAX, SHORT_TTL_MS_MAX, KeyValue
from raftnode.wire.slots import rivals, slot_keys


class FreeSlot(NamedTuple):
    """A key that a contender may create, on the condition that `guard` still holds."""

    key: bytes
    guard: tuple[bytes, int] | None
    """A rival that is not a lock, with its create_revision. It cannot become a lock without being created anew."""


class Slots:
    """The state of one lock, for contenders with `count` slots. It is valid until one of the lock's keys changes."""

    def __init__(self, machine: KvMachine, key: bytes, count: int) -> None:
        self._machine = machine
        keys = slot_keys(key, count)
        self._absent = [slot for slot in keys if not machine.revisions(slot)[0]]
        self._rivals = {slot: rivals(key, slot) for slot in keys[:2]}
        # The caller with one slot may read its rivals. A caller with several may have the rights for KEY/ alone.
        blocking = self._rivals[key] if count == 1 and self._absent and self.find_free(()) is None else keys
        self._taken = [slot for slot in blocking if machine.revisions(slot)[0]]
        self._revision = max((machine.revisions(slot)[1] for slot in self._taken), default=0)

    def find_free(self, reserved: Container[bytes]) -> FreeSlot | None:
        """Return the first free slot, if there is one. The `reserved` keys count as held."""
        for slot in self._absent:
            if slot in reserved:
                continue
            if not self._rivals.get(slot):
                return FreeSlot(slot, None)
            for rival in self._rivals[slot]:
                if rival not in reserved and not self._is_lock(rival):
                    return FreeSlot(slot, (rival, self._machine.revisions(rival)[0]))
        return None

    def _is_lock(self, key: bytes) -> bool:
        return 0 < self._machine.times.find(key)[0] <= SHORT_TTL_MS_MAX

    def holders(self, seen_revision: int) -> list[KeyValue]:
        """Return the keys that are taken, as many as fit into an answer; none if all are as old as `seen_revision`."""
        found: list[KeyValue] = []
        size = 0
        for key in self._taken if self._revision > seen_revision else ():
            if size < CHANGED_KEY_BYTES_MAX and (item := self._machine.record(key)) is not None:
                found.append(item)
                size += len(item.key) + len(item.value)
        return found
