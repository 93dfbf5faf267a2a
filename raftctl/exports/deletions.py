"""Finds what clients have deleted under a prefix in a part of the log, with the values.

The log has commands but no results. So this replays it, and compares the keys before and after each command that asks
for a deletion. A deletion counts only if it removed a key that may come back: the release of a lock does not.

A *deletion* is what the log proves to be one: a single entry, or the batches of one command for a range. The result of
such a batch says that keys are left, and the next batch repeats the command in the same session. Neither the size of a
transaction nor the time between two entries proves anything.
"""

from collections.abc import Iterable, Iterator
from itertools import islice, takewhile
from typing import NamedTuple

import msgspec

from raftctl.cli.context import CommandContext
from raftctl.exports.export_file import Item
from raftctl.exports.export_sources import read_marks
from raftctl.log.batches import is_for_range
from raftctl.log.key_ranges import KeyRange, deleted_ranges
from raftctl.log.reach import Past
from raftctl.log.replay import Replay, lister
from raftctl.offline.log_entries import command_of, session_of, stamp, timestamp
from raftctl.output.text import escape_text, shown_time
from raftctl.store.paging import TimedKey, all_keys, timed_keys
from raftnode.machine.sessions.machine import Result
from raftnode.wire import kv
from raftnode.wire.client import LogEntryView
from raftnode.wire.counted import counted
from raftnode.wire.entries import Stamp
from raftnode.wire.gateway import OWN
from raftnode.wire.leases import LEASE_LEVEL
from raftnode.wire.txn import DELETED_KEYS_MAX


class RangeCall(NamedTuple):
    """What the batches of one deletion have in common. The clients of a gateway share its session."""

    session: int
    author: str
    command: kv.KvCommand


def range_call(view: LogEntryView, command: kv.KvCommand | None) -> RangeCall | None:
    """Return the call of which an entry is a batch; None if its command always takes a single entry."""
    if command is None or not is_for_range(command):
        return None
    return RangeCall(session_of(view), stamp(view).author, command)


class Batch(msgspec.Struct, gc=False):
    """What one entry has removed under the prefix."""

    revision: int
    stamp: Stamp
    call: RangeCall | None
    has_more: bool
    """Whether keys were left in the range of the call."""
    items: list[Item]
    skipped: int = 0
    """How many locks and leased keys it has also removed."""
    is_empty: bool = False
    """Whether it found no key in its range. It only ends its call."""
    is_routine: bool = True
    """Whether it has only ended a `keep()` or released locks under the prefix. It is then not chosen by default."""


class Deletion(msgspec.Struct, gc=False):
    """The batches of one deletion, oldest first. There is at least one."""

    batches: list[Batch]
    may_begin_earlier: bool
    """Whether it is for a range, and the entries that were read do not show that it began here."""
    is_finished: bool = True

    @property
    def first_revision(self) -> int:
        return self.batches[0].revision

    @property
    def last_revision(self) -> int:
        return self.batches[-1].revision

    @property
    def has_keys(self) -> bool:
        """Whether it has removed a key that may come back."""
        return any(batch.items for batch in self.batches)

    @property
    def key_count(self) -> int:
        """How many of its keys may come back."""
        return len({item.key for batch in self.batches for item in batch.items})

    def has_revision_in(self, first: int, last: int) -> bool:
        """Return whether one of its batches has one of the revisions `first`..`last`."""
        return any(first <= batch.revision <= last for batch in self.batches)


def group_batches(batches: Iterable[Batch]) -> list[Deletion]:
    """Return the deletions that consecutive batches form, by their first revision. Some may have no keys."""
    deletions = []
    unfinished: dict[RangeCall, Deletion] = {}
    seen: set[RangeCall] = set()
    for batch in batches:
        call = batch.call
        if call is None:
            deletions.append(Deletion([batch], may_begin_earlier=False))
            continue
        deletion = unfinished.pop(call, None)
        if deletion is None:
            deletion = Deletion([], may_begin_earlier=call not in seen)
        seen.add(call)
        deletion.is_finished = not batch.has_more
        if batch.has_more:
            unfinished[call] = deletion
        if batch.is_empty:
            continue
        if not deletion.batches:
            deletions.append(deletion)
        deletion.batches.append(batch)
    return deletions


class Removed:
    """What some deletions have removed together. A key has the value that it had when it was last deleted."""

    def __init__(self, deletions: list[Deletion]) -> None:
        batches = [batch for deletion in deletions for batch in deletion.batches]
        batches.sort(key=lambda batch: batch.revision)
        self.deletion_count = len(deletions)
        self.first_revision, self.last_revision = batches[0].revision, batches[-1].revision
        self.items = {item.key: item for batch in batches for item in batch.items}
        self.skipped = sum(batch.skipped for batch in batches)
        self.stamp = batches[-1].stamp
        """That of the last batch. It names no author if there are several."""
        if any(batch.stamp.author != self.stamp.author for batch in batches):
            self.stamp = Stamp(time_ms=self.stamp.time_ms)

    def __str__(self) -> str:
        keys = counted(len(self.items) + self.skipped, "key")
        if self.deletion_count == 1:
            text, when = f"{escape_text(self.stamp.author) or 'a client'} deleted {keys}", "at"
        else:
            text, when = f"{self.deletion_count} deletions removed {keys}", "until"
        if ts := timestamp(self.stamp.time_ms):
            text += f" {when} {shown_time(ts)}"
        if self.first_revision == self.last_revision:
            return f"{text} (revision {self.first_revision})"
        return f"{text} (revisions {self.first_revision} to {self.last_revision})"


def asks_to_delete(command: kv.KvCommand, keys: KeyRange) -> bool:
    """Return whether any branch of a command deletes one of these keys if it exists."""
    return any(map(keys.overlaps, deleted_ranges(command)))


def _ends_keep(command: kv.KvCommand, key: TimedKey) -> bool:
    """Return whether a command is the one with which the holder of a key with a TTL gives it up."""
    name, token = key.record.key, key.record.create_revision
    return bool(key.ttl_ms) and command == kv.Transact([kv.CreateRevisionIs(name, token)], [kv.Delete(name)])


def _is_etcd_lock(key: TimedKey) -> bool:
    """Return whether a key is named after its lease, as those of etcd's locks and elections are."""
    return bool(key.lease) and key.record.key.endswith(b"/%x" % key.lease)


class Mentions:
    """Records the last entry that names each key under a prefix, other than a plain put.

    A deleted key cannot be created and removed again without such an entry, because only these give a TTL or a lease.
    """

    def __init__(self, prefix: bytes) -> None:
        self._prefix = prefix
        self._last: dict[bytes, int] = {}

    def add(self, keys: Iterable[bytes], index: int) -> None:
        """Record the keys of an entry. Entries may come in any order."""
        for key in keys:
            if key.startswith(self._prefix) and index > self._last.get(key, 0):
                self._last[key] = index

    def has_after(self, key: bytes, index: int) -> bool:
        """Return whether a later entry names the key."""
        return self._last.get(key, 0) > index


def removed_again(ctx: CommandContext, past: Past, deleted_at: dict[bytes, int]) -> set[bytes]:
    """Return the keys that were created after their deletion, and then removed in any way. Raises CommandError."""
    if not deleted_at:
        return set()
    replay = Replay(ctx, past, past.base_of(min(deleted_at.values())))
    first_created: dict[bytes, int] = {}
    for view in replay.entries(past.source.committed_to):
        replay.apply(view)
        index, command = view.entry.index, command_of(view)
        for key in () if command is None else kv.written_keys(command):
            if deleted_at.get(key, index) < index and replay.store.revisions(key)[0] == index:
                first_created.setdefault(key, index)
    return {key for key, index in first_created.items() if replay.store.revisions(key)[0] != index}


class BatchFinder:
    """Replays a log from a base, and adds to `mentions`. Any call may raise CommandError."""

    def __init__(self, ctx: CommandContext, past: Past, prefix: bytes, base: int, mentions: Mentions) -> None:
        self._prefix, self._wanted = prefix, KeyRange.of_prefix(prefix)
        self._mentions = mentions
        self._replay = Replay(ctx, past, base)
        self._list = lister(self._replay.store)
        self._marks: dict[tuple[bytes, int], int] = {}

    def batches(self, to: int) -> Iterator[Batch]:
        """Replay the next entries up to `to`, and yield the batch of each entry that belongs to a deletion."""
        replay = self._replay
        for view in replay.entries(to):
            command = command_of(view)
            if command is None or type(command) is kv.Put:
                replay.apply(view)
                continue
            self._mentions.add(kv.written_keys(command), view.entry.index)
            if not asks_to_delete(command, self._wanted):
                replay.apply(view)
            elif batch := self._apply(view, command):
                yield batch

    def _apply(self, view: LogEntryView, command: kv.KvCommand) -> Batch | None:
        store, index, call = self._replay.store, view.entry.index, range_call(view, command)
        if store.level < LEASE_LEVEL:
            self._marks |= read_marks(self._list)
        before = {key.record.key: key for key in self._keys_at_risk(command)}
        outcome = self._replay.apply(view)
        result = None
        if call is not None and isinstance(outcome, Result):
            result = kv.decode_result(outcome.result)
        if isinstance(result, kv.Deleted) and not result.count:
            return Batch(index, stamp(view), call, has_more=False, items=[], is_empty=True)
        if store.revision != index:
            # The entry changed nothing. It may be the retry of a batch.
            return None
        batch = Batch(index, stamp(view), call, has_more=isinstance(result, kv.Deleted) and result.more, items=[])
        for name, key in before.items():
            if store.revisions(name)[0]:
                continue
            self._mentions.add([name], index)
            # A gateway of 0.3.0 ends a lease with ordinary deletions of its marked keys.
            is_held = key.may_be_lock or _is_etcd_lock(key) or (name, key.record.mod_revision) in self._marks
            if not (is_held or _ends_keep(command, key)):
                batch.is_routine = False
            if is_held or key.lease:
                batch.skipped += 1
            else:
                batch.items.append(Item(name, key.record.value, key.ttl_ms))
        if call is None and batch.is_routine and not batch.items:
            return None
        return batch

    def _keys_at_risk(self, command: kv.KvCommand) -> Iterator[TimedKey]:
        """Give the keys under the prefix that one entry with this command can delete."""
        most = kv.CHANGED_KEYS_MAX if type(command) is kv.DeletePrefix else DELETED_KEYS_MAX
        for keys in deleted_ranges(command):
            yield from islice(self._keys_in(keys), most)

    def _keys_in(self, keys: KeyRange) -> Iterator[TimedKey]:
        if keys == KeyRange.of_key(keys.start):
            listed = timed_keys(self._list(kv.List(self._prefix, keys.start, 1)))
        else:
            listed = all_keys(self._list, kv.List(self._prefix, keys.start, 100))
        found = takewhile(lambda key: keys.has(key.record.key), listed)
        return (key for key in found if not key.record.key.startswith(OWN))
