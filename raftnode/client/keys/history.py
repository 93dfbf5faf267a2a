"""The recent changes of one key: the result of `history()`."""

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from raftnode.client.arguments import require_integer
from raftnode.wire import kv
from raftnode.wire.kv import Change, KeyValue


class History(NamedTuple):
    """The changes of one key after revision `lost_before` and up to `revision`, oldest first. None is missing there.

    A node keeps the newest changes of all keys, up to `limits.history_bytes`; after a restart, those since its last
    snapshot. The write that set the current value is always known. If `lost_before` is 0, the key has never had other
    changes. `current` is the key at `revision`, or None if it does not exist.
    """

    changes: list[Change]
    lost_before: int
    revision: int
    current: KeyValue | None

    def value_at(self, revision: int) -> bytes | None:
        """Return the key's value at a revision; None: it did not exist. Raises LookupError if that is not known."""
        require_integer("revision", revision, least=0)
        if revision > self.revision:
            raise LookupError(f"revision {revision} is in the future: the newest is {self.revision}")
        for change in reversed(self.changes):
            if change.revision <= revision:
                return change.value
        if not self.lost_before:
            return None
        # Without changes the key is absent now. If the first change created it, it was absent until then.
        # A transaction may also have deleted it and created it again, which are two changes of one revision.
        created = self.current.create_revision if self.current else 0
        is_absent = not self.changes or [c.revision for c in self.changes if c.revision <= created] == [created]
        if is_absent and revision >= self.lost_before:
            return None
        raise LookupError(f"the value at revision {revision} was compacted with the changes up to {self.lost_before}")


async def read_history(
    key: bytes, present: kv.GetResult, read: Callable[[kv.Changes], Awaitable[kv.ChangesResult]]
) -> History:
    """Return the history of a key up to its `present` state. `read` must not answer from an earlier state than that."""
    changes: list[Change] = []
    after = lost_before = 0
    while after < present.revision:
        found = await read(kv.Changes(key, after, kv.LIST_ITEMS_MAX))
        if found.lost_before > after:
            # Also in a later answer: the node has forgotten more in the meantime, or it is another node.
            changes, lost_before = [], min(found.lost_before, present.revision)
        changes += (change for change in found.changes if change.key == key and change.revision <= present.revision)
        after = found.through
    if (current := present.item) is not None and current.mod_revision <= lost_before:
        changes, lost_before = [Change(current.mod_revision, key, current.value)], current.mod_revision - 1
    return History(changes, lost_before, present.revision, current)
